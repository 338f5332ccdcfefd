//! Making file names durable: a file that was made, renamed or removed is so only once its folder is synced.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Syncs the entries of `folder`.
///
/// # Errors
/// Those of the file system.
pub fn folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Syncs the folder that contains `path`.
///
/// # Errors
/// Those of the file system.
pub fn parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), folder)
}

/// Writes the file `name` in `folder` atomically and durably.
///
/// # Errors
/// Those of the file system.
pub fn replace_file(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let unfinished = folder.join(format!("{name}.new"));
    let mut file = File::create(&unfinished)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&unfinished, folder.join(name))?;
    self::folder(folder)
}
