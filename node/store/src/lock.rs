//! Keeps a command that changes a data directory away from a running node.
//!
//! A node has two locks: that of its store, and that of the directory. The second one stays if the store is removed under
//! the node. Earlier releases take only the first.

use crate::{FOLDER, fjall_files};
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

/// Marks `data_dir` as used by a node while the file is open. None if the directory cannot be locked, which must not keep
/// a node from running.
pub fn share_data_dir(data_dir: &Path) -> Option<File> {
    let directory = File::open(data_dir).ok()?;
    directory.try_lock_shared().ok()?;
    Some(directory)
}

/// Both locks. No node opens the existing store until this is dropped.
#[derive(Debug)]
pub struct Exclusive {
    _directory: File,
    _store: Option<File>,
}

/// None if a node runs on `data_dir`.
///
/// # Errors
/// There is no such directory, or no permission to write its store.
pub fn exclusive(data_dir: &Path) -> io::Result<Option<Exclusive>> {
    let folder = data_dir.join(FOLDER);
    let has_store = folder.exists();
    let directory = File::open(data_dir)?;
    match directory.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        // Some file systems lock no directory. The lock of the store then decides.
        Err(TryLockError::Error(_)) if has_store => {}
        Err(TryLockError::Error(error)) => return Err(error),
    }
    if !has_store {
        return Ok(Some(Exclusive { _directory: directory, _store: None }));
    }
    let Some(store) = fjall_files::lock(&folder)? else { return Ok(None) };
    Ok(Some(Exclusive { _directory: directory, _store: Some(store) }))
}
