//! Creates new stores fast.
//!
//! fjall creates a store in about a hundred steps and waits for the disk after each. So the empty store is created in
//! memory, copied, synced once, and renamed: it exists completely or not at all. This is optional: on any failure fjall
//! creates the store itself and reports what is wrong.

use crate::fjall_files::journal;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::debug;

/// A file system in memory that nearly every container has.
const MEMORY: &str = "/dev/shm";

/// What the names of temporary folders there begin with.
const PREFIX: &str = "peat-store-";

/// Age at which a temporary folder counts as left by a killed process.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// An empty store uses no more than this of its journal; the rest is preallocated.
const JOURNAL_BYTES: u64 = 64 * 1024;

/// Threads that sync files at the same time; the file system merges their requests.
const SYNC_THREADS: usize = 16;

/// Creates the store `folder`. `build` creates it in the folder that it gets, closes it, and returns whether it could.
pub(super) fn create(folder: &Path, build: impl FnOnce(&Path) -> bool) {
    let Ok(temporary) = TemporaryFolder::new() else { return };
    let unfinished = folder.with_extension("new");
    let moved = build(&temporary.0).then(|| move_to_disk(&temporary.0, &unfinished, folder));
    match moved {
        Some(Ok(())) => {}
        Some(Err(error)) => {
            debug!(error = &error as &dyn std::error::Error, "the store was not created in memory");
            // Frees the space; the next attempt removes it as well.
            let _ = fs::remove_dir_all(&unfinished);
        }
        None => debug!("the store was not created in memory"),
    }
}

/// A folder in memory that is removed with the value.
struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    fn new() -> io::Result<Self> {
        remove_abandoned();
        let path = Path::new(MEMORY).join(format!("{PREFIX}{}", uuid::Uuid::new_v4()));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes the temporary folders of killed processes.
fn remove_abandoned() {
    let Ok(entries) = fs::read_dir(MEMORY) else { return };
    for entry in entries.flatten() {
        let age = entry.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
        let is_abandoned = age.is_some_and(|age| age > ABANDONED_AFTER);
        if is_abandoned && entry.file_name().to_string_lossy().starts_with(PREFIX) {
            // Another starting node may be faster.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn move_to_disk(from: &Path, unfinished: &Path, folder: &Path) -> io::Result<()> {
    if unfinished.exists() {
        fs::remove_dir_all(unfinished)?;
    }
    // This may create the data folder too.
    durable::create_folder(unfinished, DEFAULT_FOLDER_MODE)?;
    let mut created = Vec::new();
    copy_folder(from, unfinished, &mut created)?;
    sync_all(&created)?;
    Ok(durable::rename(unfinished, folder)?)
}

/// Copies a folder and adds every file and folder to `created`.
fn copy_folder(from: &Path, to: &Path, created: &mut Vec<PathBuf>) -> io::Result<()> {
    fs::create_dir_all(to)?;
    created.push(to.to_owned());
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target, created)?;
        } else {
            copy_file(&entry.path(), &target)?;
            created.push(target);
        }
    }
    Ok(())
}

/// Does not write the zeros at the end of a file, so that preallocated bytes take no space.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let source = File::open(from)?;
    let length = source.metadata()?.len();
    let is_journal = journal::number(from).is_some();
    let mut bytes = Vec::new();
    source.take(if is_journal { JOURNAL_BYTES } else { length }).read_to_end(&mut bytes)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut target = File::create_new(to)?;
    target.write_all(&bytes[..used])?;
    target.set_len(length)
}

fn sync_all(paths: &[PathBuf]) -> io::Result<()> {
    let share =
        |first: usize| paths.iter().skip(first).step_by(SYNC_THREADS).try_for_each(|path| File::open(path)?.sync_all());
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..SYNC_THREADS).map(|first| scope.spawn(move || share(first))).collect();
        let join =
            |result: std::thread::Result<_>| result.unwrap_or_else(|_| Err(io::Error::other("a thread panicked")));
        threads.into_iter().try_for_each(|thread| join(thread.join()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_store_is_complete_and_temporary_folder_removed() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join("store");
        let leftover = data.path().join("store.new/inner");
        fs::create_dir_all(&leftover).unwrap();
        let mut temporary = PathBuf::new();
        create(&folder, |path| {
            temporary = path.to_owned();
            fs::create_dir_all(path.join("a/b")).unwrap();
            fs::write(path.join("a/file"), "text").unwrap();
            let journal = File::create(path.join("0.jnl")).unwrap();
            (&journal).write_all(b"entry").unwrap();
            journal.set_len(64 << 20).unwrap();
            true
        });
        assert!(folder.join("a/b").is_dir());
        assert_eq!(fs::read_to_string(folder.join("a/file")).unwrap(), "text");
        let journal = fs::read(folder.join("0.jnl")).unwrap();
        assert_eq!((journal.len(), &journal[..6]), (64 << 20, &b"entry\0"[..]));
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1, "nothing is left beside it");
        assert!(temporary.starts_with(MEMORY) && !temporary.exists());
    }

    #[test]
    fn failed_creation_leaves_nothing() {
        let data = tempfile::tempdir().unwrap();
        let mut temporary = PathBuf::new();
        create(&data.path().join("store"), |path| {
            temporary = path.to_owned();
            fs::write(path.join("file"), "text").unwrap();
            false
        });
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
        assert!(temporary.starts_with(MEMORY) && !temporary.exists());
    }
}
