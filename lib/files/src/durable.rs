//! Creates, replaces, renames and removes files so that the change survives a power cut.
//!
//! A new file is written under a temporary name and synced, then it gets its name, and then its folder is synced. So a
//! crash leaves the old or the whole new content, and a call that has returned is on the disk. All functions block.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

#[cfg(test)]
mod tests;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub use system::NewFile;

/// Begins the name of a temporary file. No workload and no file of a compose project can have such a name.
const TEMPORARY: &str = ".peat-new.";

/// The permissions of a new file. It has them before it has any content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// These, without the bits of the umask.
    Masked(u32),
    /// These, whatever the umask is.
    Exact(u32),
}

impl Mode {
    /// Only the owner can read the file.
    pub const PRIVATE: Self = Self::Masked(0o600);
    /// The umask alone decides, as for [`fs::File::create`].
    pub const DEFAULT: Self = Self::Masked(0o666);
}

/// The permissions that [`fs::create_dir_all`] gives a folder, for [`create_folder`].
pub const DEFAULT_FOLDER_MODE: u32 = 0o777;

/// A change that failed, or that may not be on the disk.
///
/// A caller whose own error names the path takes [`Self::source`].
#[derive(Debug, thiserror::Error)]
#[error("write {}", path.display())]
pub struct WriteError {
    /// The file or folder.
    pub path: PathBuf,
    /// The error of the system.
    pub source: io::Error,
}

impl From<WriteError> for io::Error {
    /// Keeps the kind, so that callers still recognise a full disk.
    fn from(error: WriteError) -> Self {
        Self::new(error.source.kind(), format!("{error}: {}", error.source))
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> WriteError {
    |source| WriteError { path: path.to_owned(), source }
}

/// Creates or replaces a file in a folder that exists. A symbolic link at `path` is replaced, not followed.
///
/// # Errors
/// Those of the file system.
pub fn replace(path: &Path, mode: Mode, content: &[u8]) -> Result<(), WriteError> {
    let mut new = NewFile::begin(path, mode)?;
    new.file().write_all(content).map_err(failed(path))?;
    new.replace()
}

/// Creates a file in a folder that exists. It never replaces one, not even one that another process creates meanwhile.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`], and those of the file system.
pub fn create(path: &Path, mode: Mode, content: &[u8]) -> Result<(), WriteError> {
    let mut new = NewFile::begin(path, mode)?;
    new.file().write_all(content).map_err(failed(path))?;
    new.create()
}

/// Gives its name to a complete file that was written in another way, such as by another program.
///
/// # Errors
/// Those of the file system.
#[cfg(unix)]
pub fn publish(from: &Path, to: &Path) -> Result<(), WriteError> {
    fs::File::open(from).and_then(|file| file.sync_all()).map_err(failed(from))?;
    rename(from, to)
}

/// Renames a file or folder whose content is on the disk already. Only the folder of `to` is synced.
///
/// # Errors
/// Those of the file system.
pub fn rename(from: &Path, to: &Path) -> Result<(), WriteError> {
    fs::rename(from, to).map_err(failed(to))?;
    sync_parent(to)
}

/// Removes a file.
///
/// # Errors
/// Those of the file system, also if there is no such file.
pub fn remove(path: &Path) -> Result<(), WriteError> {
    fs::remove_file(path).map_err(failed(path))?;
    sync_parent(path)
}

/// Creates a folder and those above it that are missing, each with `mode` without the bits of the umask.
///
/// # Errors
/// Those of the file system.
pub fn create_folder(path: &Path, mode: u32) -> Result<(), WriteError> {
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    system::create_folders(path, mode).map_err(failed(path))?;
    // A folder whose own name is lost takes all its files with it.
    for folder in missing {
        sync_parent(folder)?;
    }
    Ok(())
}

/// The last ancestor of a relative path is empty. It stands for the working directory, which exists.
fn is_missing(folder: &&Path) -> bool {
    !folder.as_os_str().is_empty() && !folder.exists()
}

/// Makes the names in a folder durable, after files were created, renamed or removed there in another way.
///
/// # Errors
/// Those of the file system.
pub fn sync_folder(path: &Path) -> Result<(), WriteError> {
    system::sync_folder(path).map_err(failed(path))
}

/// The same for the folder that contains `path`.
///
/// # Errors
/// Those of the file system.
pub fn sync_parent(path: &Path) -> Result<(), WriteError> {
    sync_folder(parent(path))
}

/// Whether a name in a folder is that of a temporary file, which a crash may have left.
pub fn is_temporary(name: impl AsRef<OsStr>) -> bool {
    name.as_ref().as_encoded_bytes().starts_with(TEMPORARY.as_bytes())
}

/// The folder that contains `path`, which may be a bare name.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder.as_os_str().is_empty() => Path::new("."),
        Some(folder) => folder,
        None => path,
    }
}
