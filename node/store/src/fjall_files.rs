//! The only module that reads and writes fjall's own files, in the one version that it knows ([`VERSION`]).
//!
//! fjall refuses a whole store for one damaged file, and drops or truncates a journal with one wrong checksum, so
//! documents that no peer has would be lost. Quarantining the store and starting with an empty one is therefore not
//! enough: the tests `faults::damaged` and `salvage` compare what a node without peers still has.
//!
//! Only `scrub` works on an open store. The other modules take its [`lock`], or leave the store alone.
//! A new version of fjall's format needs [`VERSION`] and all these modules to be revised together.

mod batch;
pub(crate) mod journal;
mod journal_salvage;
mod journal_scan;
mod manifest;
mod readable;
mod scrub;
mod sections;
mod table;

pub(crate) use journal_scan::FirstRows;
pub(crate) use manifest::verify_tables;
pub(crate) use readable::ReadableFiles;
pub use scrub::Extent;
pub(crate) use scrub::{Batches, Scrubber};

use crate::error::is_disk_error;
use crate::sectors::read_if_exists;
use peat_files::durable::{self, Mode};
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// Content of fjall's file `version` for the format that this module knows.
const VERSION: [u8; 4] = *b"FJL\x03";
const VERSION_FILE: &str = "version";

/// Not a file of fjall. It is written last when a store is created.
pub(crate) const FORMAT_FILE: &str = "format";

pub(crate) const LOCK_FILE: &str = "lock";

/// Folder of the keyspaces, each with a folder named by its number.
const KEYSPACES: &str = "keyspaces";

/// A keyspace, with the number that fjall gives it: every store creates them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    Rows = 1,
    History,
    Log,
    Meta,
    Quarantine,
}

impl Space {
    pub(crate) const ALL: [Self; 5] = [Self::Rows, Self::History, Self::Log, Self::Meta, Self::Quarantine];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::History => "history",
            Self::Log => "log",
            Self::Meta => "meta",
            Self::Quarantine => "set-aside",
        }
    }

    /// Its position in [`Self::ALL`].
    pub(crate) const fn index(self) -> usize {
        self as usize - 1
    }

    pub(crate) fn folder(self, store: &Path) -> PathBuf {
        store.join(KEYSPACES).join((self as u64).to_string())
    }

    fn of_id(id: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|space| *space as u64 == id)
    }
}

/// What the file `version` of a store says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// The known version, or there is no store yet.
    Known,
    /// Another version of fjall, or damage that looks like one.
    Other(u8),
    /// The file is missing or is not a version.
    Damaged,
}

/// Reads the version of the store in `folder`.
pub(crate) fn version(folder: &Path) -> io::Result<Version> {
    let found = read_if_exists(&folder.join(VERSION_FILE))?.unwrap_or_default();
    Ok(match found.as_slice() {
        _ if found == VERSION || !folder.join(KEYSPACES).exists() => Version::Known,
        [b'F', b'J', b'L', version] => Version::Other(*version),
        _ => Version::Damaged,
    })
}

/// Writes the known version to a store that has it and whose file is damaged.
pub(crate) fn repair_version(folder: &Path) -> io::Result<()> {
    Ok(durable::replace(&folder.join(VERSION_FILE), Mode::DEFAULT, &VERSION)?)
}

/// Takes fjall's own lock for as long as the file lives; `None` while another process has it.
pub(crate) fn lock(folder: &Path) -> io::Result<Option<File>> {
    let path = folder.join(LOCK_FILE);
    // NFS locks only files that are open for writing.
    let lock = match OpenOptions::new().write(true).create(true).truncate(false).open(&path) {
        // If it is missing, no process has it, and none can create it on this disk.
        Err(error) if is_disk_error(&error) => File::open(path).or_else(|_| File::open(folder))?,
        lock => lock?,
    };
    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// NFS renames a file that is removed while it is open, and a power cut leaves it. fjall would refuse its folder.
pub(crate) fn remove_nfs_leftovers(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_nfs_leftovers(&entry.path());
        } else if entry.file_name().as_encoded_bytes().starts_with(b".nfs") {
            // If it stays, fjall reports it.
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// Finds damage that fjall would not survive or not report, before it opens the store; removes torn journal ends.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] for damage; then nothing was changed.
pub(crate) fn verify(folder: &Path) -> io::Result<FirstRows> {
    manifest::verify(folder)?;
    journal_scan::verify(folder)
}

/// Whether `folder` has a database or a part of one, unless the disk cannot tell. A folder that was emptied has none.
pub(crate) fn has_database(folder: &Path) -> bool {
    [KEYSPACES, FORMAT_FILE].into_iter().any(|name| folder.join(name).try_exists().unwrap_or(true))
}

/// Whether the creation of the store has ended, so that a missing keyspace or journal is damage.
fn is_complete(folder: &Path) -> bool {
    folder.join(FORMAT_FILE).exists()
}

fn damaged(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} is missing or does not match its checksum", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskStore, FOLDER};
    use std::fs;

    #[test]
    fn file_that_nfs_has_left_is_no_damage() {
        let data = tempfile::tempdir().unwrap();
        drop(DiskStore::open(data.path()).unwrap());
        let leftover = Space::Rows.folder(&data.path().join(FOLDER)).join("tables/.nfs000000000123abcd00000001");
        fs::write(&leftover, "a table").unwrap();
        drop(DiskStore::open(data.path()).unwrap());
        assert!(!leftover.exists() && crate::salvage::quarantined_folders(data.path()).unwrap().is_empty());
    }

    /// Fails when an update of fjall brings another format: see the module.
    #[test]
    fn fjall_writes_the_known_version() {
        let data = tempfile::tempdir().unwrap();
        drop(DiskStore::open(data.path()).unwrap());
        assert_eq!(fs::read(data.path().join(FOLDER).join(VERSION_FILE)).unwrap(), VERSION);
    }
}
