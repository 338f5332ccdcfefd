//! Used and free disk space.

use crate::fjall_files::journal::BLOCK_BYTES;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Bytes allocated for all files below `folder`; for a sparse file that is less than its length.
///
/// # Errors
/// Those of the file system.
pub fn allocated_bytes(folder: PathBuf) -> io::Result<u64> {
    let mut bytes = 0;
    let mut folders = vec![folder];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            match entry.metadata() {
                Ok(found) if found.is_dir() => folders.push(entry.path()),
                Ok(found) => bytes += found.blocks() * BLOCK_BYTES,
                // fjall removes files while they are counted.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(bytes)
}

/// Bytes allocated for the journals of the store in `folder`.
///
/// # Errors
/// Those of the file system.
pub fn journal_bytes(folder: &Path) -> io::Result<u64> {
    crate::fjall_files::journal::used_bytes(folder)
}

/// Bytes that an unprivileged process can still write to the file system of `folder`. A pod's volume may have a lower
/// limit, which no system call reports.
///
/// # Errors
/// Those of the file system.
pub fn free_bytes(folder: &Path) -> io::Result<u64> {
    let found = nix::sys::statvfs::statvfs(folder)?;
    let bytes = u128::from(found.blocks_available()) * u128::from(found.fragment_size());
    Ok(u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// Checks that the disk of `folder` takes a small write.
pub(crate) fn probe_write(folder: &Path) -> io::Result<()> {
    let path = folder.join("probe");
    let written = fs::write(&path, [1]).and_then(|()| fs::File::open(&path)?.sync_all());
    let removed = fs::remove_file(path);
    written.and(removed)
}
