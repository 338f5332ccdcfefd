//! Opens files below a root or an inbox, so that no link leads out of it, even one that is made meanwhile.
//!
//! All functions block.

use super::documents::is_distribution_id;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, renameat};
use nix::sys::stat::{Mode, mkdirat};
use nix::sys::statvfs::statvfs;
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

/// Without `O_NONBLOCK`, opening a named pipe would wait for its other end.
const FLAGS: OFlag = OFlag::O_NOFOLLOW.union(OFlag::O_NONBLOCK).union(OFlag::O_CLOEXEC);

/// Begins the name of a file in the inbox until it is whole.
const TEMPORARY: &str = ".peat-";

/// The directories in which a receiver writes.
#[derive(Debug, Clone)]
pub(super) struct Folders {
    pub(super) inbox: PathBuf,
    pub(super) contents: PathBuf,
    /// The file with the id of the last distribution that was about to get its name in the inbox.
    pub(super) journal: PathBuf,
}

impl Folders {
    /// Empties the journal. Returns whether it now names no attachment, as is also true of one that is missing.
    fn clear_journal(&self) -> bool {
        self.record("").is_ok() || fs::read(&self.journal).is_ok_and(|id| id.is_empty()) || !self.journal.exists()
    }

    /// Whether both take their space from one disk. Subvolumes and overlays have device numbers of their own, but
    /// report the same free space.
    pub(super) fn share_disk(&self) -> bool {
        let measure = |folder: &Path| {
            let device = fs::metadata(folder).ok()?.dev();
            let disk = statvfs(folder).ok()?;
            Some((device, u128::from(disk.blocks_available()) * u128::from(disk.fragment_size())))
        };
        let both = measure(&self.inbox).zip(measure(&self.contents));
        both.is_some_and(|(inbox, contents)| inbox.0 == contents.0 || inbox.1.abs_diff(contents.1) < 1 << 20)
    }

    /// Removes the incomplete files that a killed node has left in the inbox. Returns the id of the last distribution
    /// that was delivered: it may lack its receipt, and an application may have taken the file meanwhile.
    pub(super) fn recover(&self) -> Option<String> {
        let mut last = fs::read_to_string(&self.journal).ok().map(|id| id.trim_end().to_owned());
        let mut folders = vec![self.inbox.clone()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.push(entry.path());
                } else if let Some(id) = entry.file_name().to_string_lossy().strip_prefix(TEMPORARY)
                    && is_distribution_id(id)
                    && (last.take_if(|last| last == id).is_none() || self.record("").is_ok())
                {
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
        last
    }

    /// Overwrites the journal in place, which needs no space on a disk that has filled up since.
    fn record(&self, id: &str) -> io::Result<()> {
        let mut file = File::options().create(true).write(true).truncate(false).open(&self.journal)?;
        file.write_all(format!("{id:128}").as_bytes()).and_then(|()| file.sync_data())
    }
}

/// Opens a regular file for reading. Links may lead to other places below `root`.
pub(super) fn open_below(root: &Path, path: &str) -> io::Result<File> {
    let root = root.canonicalize()?;
    let resolved = root.join(path).canonicalize()?;
    let path = resolved.strip_prefix(&root).map_err(|_| io::Error::other("a link leads out of the root"))?;
    let (folder, name) = open_parent(&root, path, false)?;
    open_regular(&folder, name)
}

/// A file's place in the inbox.
#[derive(Debug)]
pub(super) struct Place {
    folder: File,
    name: OsString,
    /// That of its distribution, which names the file until it is whole.
    id: String,
}

impl Place {
    /// Creates the folders of `path`. `id` makes the temporary name unique.
    pub(super) fn new(inbox: &Path, path: &str, id: &str) -> io::Result<Self> {
        fs::create_dir_all(inbox)?;
        let (folder, name) = open_parent(inbox, Path::new(path), true)?;
        if openat(&folder, name, FLAGS | OFlag::O_DIRECTORY, Mode::empty()).is_ok() {
            return Err(io::Error::other("a directory has its name: move that directory out of the inbox"));
        }
        Ok(Self { folder, name: name.to_owned(), id: id.to_owned() })
    }

    /// The file that is there now.
    pub(super) fn present(&self) -> Option<File> {
        open_regular(&self.folder, &self.name).ok()
    }

    /// Replaces what is there by the `size` bytes that `fill` writes, at once and durably.
    ///
    /// Once the journal has its id, only the temporary file shows that it was not delivered.
    pub(super) fn write(
        &self,
        folders: &Folders,
        size: u64,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let temporary = &*format!("{TEMPORARY}{}", self.id);
        let remove = || unlinkat(&self.folder, temporary, UnlinkatFlags::NoRemoveDir);
        // A node that was killed may have left one.
        let _ = remove();
        let flags = FLAGS | OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL;
        let mut file = File::from(openat(&self.folder, temporary, flags, Mode::from_bits_truncate(0o666))?);
        let written = allocate(&file, size).and_then(|()| fill(&mut file)).and_then(|()| file.sync_all());
        written.and_then(|()| self.folder.sync_all()).inspect_err(|_| _ = remove())?;
        let renamed =
            folders.record(&self.id).and_then(|()| Ok(renameat(&self.folder, temporary, &self.folder, &*self.name)?));
        // While the journal has the id, the temporary file must stay: its absence would mean a delivery.
        if renamed.is_err() && folders.clear_journal() {
            let _ = remove();
        }
        renamed?;
        self.folder.sync_all()
    }
}

/// Takes the space at once, where the file system supports that.
fn allocate(file: &File, size: u64) -> io::Result<()> {
    match peat_files::portable::reserve(file, size) {
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Opens the folder of `path` without following a link. Returns it with the last part.
fn open_parent<'a>(base: &Path, path: &'a Path, creates: bool) -> io::Result<(File, &'a OsStr)> {
    let is_below = path.components().all(|part| matches!(part, Component::Normal(_)));
    let name = match path.file_name() {
        Some(name) if is_below => name,
        Some(_) | None => return Err(io::Error::other("it is not a file below the directory")),
    };
    let mut folder = File::open(base)?;
    for part in path.parent().into_iter().flatten() {
        if creates && mkdirat(&folder, part, Mode::from_bits_truncate(0o777)).map(|()| true).or_else(exists)? {
            folder.sync_all()?;
        }
        folder = match openat(&folder, part, FLAGS | OFlag::O_DIRECTORY, Mode::empty()) {
            Err(Errno::ENOTDIR | Errno::ELOOP) => {
                let name = part.display();
                return Err(io::Error::other(format!(
                    "`{name}` is a file or link, and must be a directory: move it elsewhere"
                )));
            }
            opened => opened?.into(),
        };
    }
    Ok((folder, name))
}

fn exists(error: Errno) -> Result<bool, Errno> {
    if error == Errno::EEXIST { Ok(false) } else { Err(error) }
}

fn open_regular(folder: &File, name: &OsStr) -> io::Result<File> {
    let file = File::from(openat(folder, name, FLAGS, Mode::empty())?);
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_as_delivered_once_it_has_had_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let [inbox, contents, journal] = ["inbox", "files", "journal"].map(|name| folder.path().join(name));
        let (folders, id) = (Folders { inbox, contents, journal }, "0123456789-0123456789abcdef");
        assert!(is_distribution_id(id));
        Place::new(&folders.inbox, "a/b", id).unwrap().write(&folders, 1, |file| file.write_all(b"x")).unwrap();
        let taken = folder.path().join("taken");
        fs::rename(folders.inbox.join("a/b"), &taken).unwrap();
        assert_eq!(folders.recover().as_deref(), Some(id));
        // As after a kill just before the rename.
        fs::rename(taken, folders.inbox.join(format!("a/{TEMPORARY}{id}"))).unwrap();
        assert_eq!([folders.recover(), folders.recover()].map(|last| last.as_deref() == Some(id)), [false; 2]);
        assert_eq!(fs::read_dir(folders.inbox.join("a")).unwrap().count(), 0);
    }
}
