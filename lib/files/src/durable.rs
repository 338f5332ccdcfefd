//! Creates, replaces, renames and removes files so that the change survives a power cut.
//!
//! A new file is written under a temporary name and synced, then it gets its name, and then its folder is synced. So a
//! crash leaves the old or the whole new content, and a call that has returned is on the disk. All functions block.
//!
//! Temporary files are named `.peat-new.0`, `.peat-new.1` and so on, and their writer holds a lock on them. A writer
//! takes the first name that is free or whose file is not locked, so those of killed processes do not pile up.

use rustix::fs::{self as at, AtFlags, FileType, OFlags, RawMode, RenameFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

#[cfg(test)]
mod tests;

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
    /// The umask alone decides, as for [`File::create`].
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
/// [`ErrorKind::AlreadyExists`], and those of the file system.
pub fn create(path: &Path, mode: Mode, content: &[u8]) -> Result<(), WriteError> {
    let mut new = NewFile::begin(path, mode)?;
    new.file().write_all(content).map_err(failed(path))?;
    new.create()
}

/// Gives its name to a complete file that was written in another way, such as by another program.
///
/// # Errors
/// Those of the file system.
pub fn publish(from: &Path, to: &Path) -> Result<(), WriteError> {
    File::open(from).and_then(|file| file.sync_all()).map_err(failed(from))?;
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
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path).map_err(failed(path))?;
    // A folder whose own name is lost takes all its files with it.
    for folder in missing {
        sync_parent(folder)?;
    }
    Ok(())
}

/// Makes the names in a folder durable, after files were created, renamed or removed there in another way.
///
/// # Errors
/// Those of the file system.
pub fn sync_folder(path: &Path) -> Result<(), WriteError> {
    open_folder(path).and_then(|folder| sync_names(&folder)).map_err(failed(path))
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

/// A file that is being written, and has no name yet. Dropping it removes it.
#[derive(Debug)]
pub struct NewFile {
    folder: File,
    /// Locked, where the file system has locks.
    file: File,
    /// Its name in `folder` while it is written.
    temporary: String,
    /// The name that it gets in `folder`.
    name: OsString,
    /// For errors.
    path: PathBuf,
}

impl NewFile {
    /// Begins a file in a folder that exists.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn begin(path: &Path, mode: Mode) -> Result<Self, WriteError> {
        let folder = open_folder(parent(path)).map_err(failed(path))?;
        Self::begin_in(folder, path, mode)
    }

    /// Begins a file in an open folder, so that no link can lead elsewhere. It gets the last part of `path` as its name.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn begin_in(folder: File, path: &Path, mode: Mode) -> Result<Self, WriteError> {
        let name = match path.file_name() {
            Some(name) if !path.as_os_str().as_encoded_bytes().ends_with(b"/") => name,
            _ => return Err(failed(path)(ErrorKind::IsADirectory.into())),
        };
        if is_temporary(name) {
            // The next writer would take the finished file for an abandoned one, and remove it.
            let reason = format!("names that begin with {TEMPORARY} are reserved for temporary files");
            return Err(failed(path)(io::Error::new(ErrorKind::InvalidFilename, reason)));
        }
        let (Mode::Masked(bits) | Mode::Exact(bits)) = mode;
        let (temporary, file) = create_temporary(&folder, bits).map_err(failed(path))?;
        let new = Self { folder, file, temporary, name: name.to_owned(), path: path.to_owned() };
        if let Mode::Exact(bits) = mode {
            new.file.set_permissions(Permissions::from_mode(bits)).map_err(failed(path))?;
        }
        Ok(new)
    }

    /// The open file, to write its content, to read that again, or to set its owner.
    pub const fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Chooses another name in the same folder.
    pub fn set_name(&mut self, name: &OsStr) {
        self.name = name.to_owned();
        self.path.set_file_name(name);
    }

    /// Gives the file its name, in place of any file that has it.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn replace(self) -> Result<(), WriteError> {
        self.finish(|folder, from, to| at::renameat(folder, from, folder, to)).map_err(failed(&self.path))
    }

    /// Gives the file its name, unless that is taken.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`], and those of the file system.
    pub fn create(self) -> Result<(), WriteError> {
        self.finish(rename_unless_taken).map_err(failed(&self.path))
    }

    /// The order of these steps is what makes the file durable.
    fn finish(&self, rename: fn(&File, &str, &OsStr) -> Result<(), Errno>) -> io::Result<()> {
        // A name that reaches the disk before the content would be that of an empty file after a power cut.
        self.file.sync_all()?;
        // If somebody has cleaned up the folder, the temporary name may now be that of another writer's file.
        if !has_name(&self.folder, &self.temporary, &self.file)? {
            return Err(io::Error::new(ErrorKind::NotFound, "its temporary file was removed"));
        }
        rename(&self.folder, &self.temporary, &self.name)?;
        sync_names(&self.folder)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // After the rename, another writer may use the temporary name.
        if has_name(&self.folder, &self.temporary, &self.file).unwrap_or(false) {
            // If this fails, the next writer removes it.
            let _ = at::unlinkat(&self.folder, &self.temporary, AtFlags::empty());
        }
    }
}

/// The folder that contains `path`, which may be a bare name.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder.as_os_str().is_empty() => Path::new("."),
        Some(folder) => folder,
        None => path,
    }
}

fn open_folder(path: &Path) -> io::Result<File> {
    match File::open(path) {
        // A drop folder lets a user add files, but not list them.
        #[cfg(target_os = "linux")]
        Err(error) if error.kind() == ErrorKind::PermissionDenied => open_unreadable_folder(path),
        opened => opened,
    }
}

#[cfg(target_os = "linux")]
fn open_unreadable_folder(path: &Path) -> io::Result<File> {
    Ok(at::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, at::Mode::empty())?.into())
}

fn sync_names(folder: &File) -> io::Result<()> {
    match folder.sync_all() {
        // Some network file systems cannot sync a folder, and offer no other way.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
        // Nor can a folder be synced that may not be read. A power cut may then lose the new name, but leaves no part of a file.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::BADF) => Ok(()),
        synced => synced,
    }
}

fn rename_unless_taken(folder: &File, from: &str, to: &OsStr) -> Result<(), Errno> {
    match at::renameat_with(folder, from, folder, to, RenameFlags::NOREPLACE) {
        // NFS lacks that flag. A new hard link does not replace a file either, and `Drop` removes the other name.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => at::linkat(folder, from, folder, to, AtFlags::empty()),
        renamed => renamed,
    }
}

/// Creates and locks an empty file under the first temporary name that no other writer uses.
fn create_temporary(folder: &File, mode: u32) -> io::Result<(String, File)> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut number = 0_u64;
    loop {
        let name = format!("{TEMPORARY}{number}");
        number += 1;
        remove_if_abandoned(folder, &name);
        let file = match at::openat(folder, &name, flags, at::Mode::from_bits_truncate(mode as RawMode)) {
            Err(Errno::EXIST) => continue,
            opened => File::from(opened?),
        };
        let is_ours = match file.try_lock() {
            // Until now, another writer could take the file for an abandoned one, and remove it.
            Ok(()) => has_name(folder, &name, &file)?,
            Err(TryLockError::WouldBlock) => false,
            // The file system has no locks, so no other writer can lock and remove the file either.
            Err(TryLockError::Error(_)) => true,
        };
        if is_ours {
            return Ok((name, file));
        }
    }
}

/// Removes a temporary file whose writer has been killed. In any doubt the file stays.
fn remove_if_abandoned(folder: &File, name: &str) {
    // A container may have put a link, a pipe or a device there.
    let Ok(found) = at::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) else { return };
    if FileType::from_raw_mode(found.st_mode) != FileType::RegularFile {
        return;
    }
    // NFS locks only a file that is open for writing.
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(file) = at::openat(folder, name, flags, at::Mode::empty()).map(File::from) else { return };
    // Its writer may have finished since it was opened, and another one may use the name now.
    if file.try_lock().is_ok() && has_name(folder, name, &file).unwrap_or(false) {
        let _ = at::unlinkat(folder, name, AtFlags::empty());
    }
}

fn has_name(folder: &File, name: &str, file: &File) -> io::Result<bool> {
    let open = at::fstat(file)?;
    match at::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(named) => Ok(named.st_ino == open.st_ino),
        Err(Errno::NOENT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
