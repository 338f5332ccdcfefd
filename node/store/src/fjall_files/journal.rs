//! fjall's journal as files, while the store is closed: rewriting it after a failed `fsync`, and emptying it.
//!
//! After a failed `fsync` Linux may count pages as written that are not on disk, and reports that only once. A later
//! `fsync` succeeds and leaves a hole; after a power cut, everything behind it is lost, acknowledged or not. So
//! [`mark_unsynced`] leaves a mark beside such a journal, and [`resync`] writes all of its pages once more, in place,
//! and syncs them before the journal is used again. This is safe because
//! - it writes what fjall will read: pages that the kernel still has become durable now, others come from the disk, and
//!   fjall's checksums find where the journal ends;
//! - acknowledged batches were synced before the failure, so rewriting them changes nothing, whenever the power fails;
//! - a batch whose commit failed may become durable this way, as [`crate::Store::commit`] says;
//! - it needs no space on a full disk, since the pages are allocated already.
//!
//! If it fails, the mark stays and the store stays closed until an attempt succeeds. Failed writes of tables need no
//! such care: a table is valid once a synced manifest names it, and the journal keeps its rows until then. Source: "Can
//! applications recover from fsync failures?", USENIX ATC 2020.

use super::lock;
use crate::fail_point::{FailPoint, reach};
use peat_files::durable;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Unit of [`MetadataExt::blocks`](std::os::unix::fs::MetadataExt::blocks) on every file system.
pub(crate) const BLOCK_BYTES: u64 = 512;

/// Extension of the journals; their names are numbers.
const EXTENSION: &str = "jnl";

/// Exists beside a journal in which a write failed.
const UNSYNCED_MARK: &str = "unsettled";

/// The kernel's page size.
const PAGE: usize = 4096;

/// Pages that are read at once.
const PAGES: usize = 64;

/// Length of a new journal, as fjall preallocates it.
const PREALLOCATED: u64 = 64 * 1024 * 1024;

/// Remembers that a write to the journal in `folder` failed.
///
/// # Errors
/// When the mark cannot be written, unless the disk is only full.
pub(crate) fn mark_unsynced(folder: &Path) -> io::Result<()> {
    match File::create(folder.join(UNSYNCED_MARK)).and_then(|mark| mark.sync_all()) {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            warn!(error = &error as &dyn std::error::Error, "a journal with a failed write could not be marked");
            Ok(())
        }
        marked => marked,
    }
}

/// Rewrites and syncs the journals in `folder` if they are marked and no process has the store open.
pub(crate) fn resync(folder: &Path) -> io::Result<()> {
    let mark = folder.join(UNSYNCED_MARK);
    if !mark.exists() {
        return Ok(());
    }
    let Some(_lock) = lock(folder)? else { return Ok(()) };
    warn!("a write to the journal failed earlier: writing and syncing it again");
    for path in list(folder)? {
        rewrite(&path)?;
    }
    fs::remove_file(mark)
}

/// Replaces the journals in `folder` by an empty one, if no process has the store open, so that the next start has
/// nothing to replay. All of their rows must be in tables.
pub(crate) fn replace_with_empty(folder: &Path) -> io::Result<()> {
    let Some(_lock) = lock(folder)? else { return Ok(()) };
    let old = list(folder)?;
    let next = old.last().and_then(|path| number(path)).map_or(0, |number| number + 1);
    let empty = File::create_new(folder.join(format!("{next}.{EXTENSION}")))?;
    empty.set_len(PREALLOCATED)?;
    empty.sync_all()?;
    // fjall replays all journals and skips what tables have, so a crash from here on costs nothing.
    durable::sync_folder(folder)?;
    reach(FailPoint::InRenewal);
    old.into_iter().try_for_each(fs::remove_file)
}

/// About how many bytes the journals of `folder` contain, without preallocated space.
pub(crate) fn used_bytes(folder: &Path) -> io::Result<u64> {
    list(folder)?.into_iter().map(|path| Ok(fs::metadata(path)?.blocks() * BLOCK_BYTES)).sum()
}

/// The journals, ascending by number.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if let Some(number) = number(&path) {
            journals.push((number, path));
        }
    }
    journals.sort_unstable();
    Ok(journals.into_iter().map(|(_, path)| path).collect())
}

/// The number of a journal; `None` for other files.
pub(crate) fn number(path: &Path) -> Option<u64> {
    if path.extension()? != EXTENSION {
        return None;
    }
    path.file_stem()?.to_str()?.parse().ok()
}

fn rewrite(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut buffer = vec![0; PAGE * PAGES];
    let mut offset = 0;
    loop {
        let length = file.read_at(&mut buffer, offset)?;
        if length == 0 {
            return file.sync_all();
        }
        for (page, at) in buffer[..length].chunks(PAGE).zip((offset..).step_by(PAGE)) {
            if page.iter().any(|byte| *byte != 0) {
                file.write_all_at(page, at)?;
            }
        }
        offset += length as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn resync_rewrites_pages_and_keeps_file_sparse() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("3.jnl");
        let file = File::create(&path).unwrap();
        file.set_len(PREALLOCATED).unwrap();
        let content: Vec<u8> = (0..3 * PAGE + 100).map(|number| (number % 251) as u8).collect();
        file.write_all_at(&content, 0).unwrap();
        file.write_all_at(b"far", (PAGE * PAGES * 2 + 7) as u64).unwrap();
        file.sync_all().unwrap();
        let before = (fs::read(&path).unwrap(), file.metadata().unwrap().blocks());
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        mark_unsynced(folder.path()).unwrap();
        let held = lock(folder.path()).unwrap();
        resync(folder.path()).unwrap();
        assert!(folder.path().join(UNSYNCED_MARK).exists(), "the store is in use");
        drop(held);
        resync(folder.path()).unwrap();
        assert_ne!(fs::metadata(&path).unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH, "it was written");
        assert!(before == (fs::read(&path).unwrap(), fs::metadata(&path).unwrap().blocks()));
        assert!(!folder.path().join(UNSYNCED_MARK).exists());
    }

    #[test]
    fn failed_resync_keeps_the_mark() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("0.jnl")).unwrap();
        mark_unsynced(folder.path()).unwrap();
        resync(folder.path()).unwrap_err();
        assert!(folder.path().join(UNSYNCED_MARK).exists());
    }

    #[test]
    fn empty_journal_replaces_all_others() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("9.jnl"), [1; PAGE]).unwrap();
        fs::write(folder.path().join("10.jnl"), [1; PAGE]).unwrap();
        fs::write(folder.path().join("version"), "").unwrap();
        assert_eq!(used_bytes(folder.path()).unwrap(), 2 * PAGE as u64);
        replace_with_empty(folder.path()).unwrap();
        assert_eq!(list(folder.path()).unwrap(), [folder.path().join("11.jnl")]);
        assert_eq!(used_bytes(folder.path()).unwrap(), 0);
    }
}
