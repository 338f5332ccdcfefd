//! New files and folders on Linux and macOS.
//!
//! Temporary files are named `.peat-new.0`, `.peat-new.1` and so on, and their writer holds a lock on them. A writer
//! takes the first name that is free or whose file is not locked, so those of killed processes do not pile up.

use super::{Mode, TEMPORARY, WriteError, failed, is_temporary, parent};
use rustix::fs::{self as at, AtFlags, FileType, OFlags, RawMode, RenameFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

pub(super) fn create_folders(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(mode).create(path)
}

pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    sync_names(&open_folder(path)?)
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

fn open_folder(path: &Path) -> io::Result<File> {
    match File::open(path) {
        // A drop folder lets a user add files, but not list them.
        #[cfg(target_os = "linux")]
        Err(error) if error.kind() == ErrorKind::PermissionDenied => open_unreadable_folder(path),
        opened => opened,
    }
}

#[cfg(target_os = "linux")]
pub(super) fn open_unreadable_folder(path: &Path) -> io::Result<File> {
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
