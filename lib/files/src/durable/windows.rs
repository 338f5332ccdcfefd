//! New files and folders on Windows, where only `kubectl peat` runs.
//!
//! Windows has no modes: a file gets the access rights of its folder. Nor can a folder be synced, so a power cut may
//! lose a new name, but leaves no part of a file.

use super::{Mode, TEMPORARY, WriteError, failed, parent};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

pub(super) fn create_folders(path: &Path, _mode: u32) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    fs::metadata(path).map(drop)
}

/// A file that is being written, and has no name yet. Dropping it removes it.
#[derive(Debug)]
pub struct NewFile {
    file: NamedTempFile,
    path: PathBuf,
}

impl NewFile {
    /// Begins a file in a folder that exists.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn begin(path: &Path, _mode: Mode) -> Result<Self, WriteError> {
        let file = NamedTempFile::with_prefix_in(TEMPORARY, parent(path)).map_err(failed(path))?;
        Ok(Self { file, path: path.to_owned() })
    }

    /// The open file, to write its content or to read that again.
    pub fn file(&mut self) -> &mut File {
        self.file.as_file_mut()
    }

    /// Gives the file its name, in place of any file that has it.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn replace(self) -> Result<(), WriteError> {
        self.file.as_file().sync_all().map_err(failed(&self.path))?;
        self.file.persist(&self.path).map(drop).map_err(|error| failed(&self.path)(error.error))
    }

    /// Gives the file its name, unless that is taken.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`], and those of the file system.
    pub fn create(self) -> Result<(), WriteError> {
        self.file.as_file().sync_all().map_err(failed(&self.path))?;
        self.file.persist_noclobber(&self.path).map(drop).map_err(|error| failed(&self.path)(error.error))
    }
}
