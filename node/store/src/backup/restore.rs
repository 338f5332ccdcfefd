//! `peat-node restore`: makes a store from a backup.
//!
//! The store gets the rows, histories, numbers and wrapped data key of the backup, and a new id, so that readers of the
//! change log start again. It gets its name by a rename: it exists completely or not at all.

use super::read::{BackupError, Decoder, open};
use super::{Counts, PART_FILE};
use crate::db::{BatchSize, FjallStore};
use crate::encryption::at_rest::StoreKeys;
use crate::fjall_files::journal;
use crate::{FOLDER, StoreError};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long to wait for fjall's tables once everything is in its journal, where it is durable as well.
const WRITE_OUT_TIMEOUT: Duration = Duration::from_secs(60);

/// Exists in new file systems.
const LOST_AND_FOUND: &str = "lost+found";

/// The file in the data folder with the time of its restore, in milliseconds since 1970.
pub const RESTORED_FILE: &str = "restored-at";

/// Extension of the store's folder while it is being filled.
const UNFINISHED: &str = "restored";

/// A backup could not be restored. Nothing is left behind.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is damaged or cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The data folder has other content.
    #[error("{} is not empty: a backup is restored into an empty directory only", path.display())]
    NotEmpty {
        /// The data folder.
        path: PathBuf,
    },
    /// A folder could not be read or made.
    #[error("use {}", path.display())]
    DataDir {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The store could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Makes the store of `data_dir` from the backup `file`. Blocks.
///
/// # Errors
/// [`RestoreError`]; `data_dir` is then unchanged.
pub fn restore(file: &Path, data_dir: &Path) -> Result<Counts, RestoreError> {
    restore_stream(open(file)?, data_dir)
}

/// As [`restore`], from any source.
///
/// # Errors
/// As [`restore`].
pub fn restore_stream(source: impl io::Read, data_dir: &Path) -> Result<Counts, RestoreError> {
    let unfinished = data_dir.join(FOLDER).with_extension(UNFINISHED);
    let is_new = !exists_and_is_empty(data_dir, &unfinished)?;
    if unfinished.exists() {
        // Left by a killed process.
        fs::remove_dir_all(&unfinished).map_err(|source| failed(&unfinished, source))?;
    }
    let part_file = data_dir.join(PART_FILE);
    let restored = Decoder::new(source).map_err(RestoreError::from).and_then(|mut decoder| {
        durable::create_folder(data_dir, DEFAULT_FOLDER_MODE)?;
        fill(&mut decoder, &unfinished)?;
        // Before the store exists. A killed process may have left the file of another backup.
        match &decoder.part {
            Some(part) => durable::replace(&part_file, Mode::DEFAULT, part)?,
            None if part_file.exists() => durable::remove(&part_file)?,
            None => {}
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        durable::replace(&data_dir.join(RESTORED_FILE), Mode::DEFAULT, now.as_millis().to_string().as_bytes())?;
        durable::rename(&unfinished, &data_dir.join(FOLDER))?;
        Ok(decoder.counts())
    });
    if restored.is_err() {
        // If this fails: a node ignores the folder, and the next attempt removes it.
        let _ = fs::remove_dir_all(&unfinished);
        if !data_dir.join(FOLDER).exists() {
            let _ = fs::remove_file(&part_file);
            let _ = fs::remove_file(data_dir.join(RESTORED_FILE));
        }
        if is_new {
            let _ = fs::remove_dir(data_dir);
        }
    }
    restored
}

/// When `data_dir` was made from a backup, in milliseconds since 1970. None if it was not, or by an earlier release.
pub fn restored_at(data_dir: &Path) -> Option<u64> {
    fs::read_to_string(data_dir.join(RESTORED_FILE)).ok()?.parse().ok()
}

impl From<durable::WriteError> for RestoreError {
    fn from(durable::WriteError { path, source }: durable::WriteError) -> Self {
        Self::DataDir { path, source }
    }
}

fn failed(path: &Path, source: io::Error) -> RestoreError {
    RestoreError::DataDir { path: path.to_owned(), source }
}

/// Whether the folder exists. Fails if it contains anything but what an unfinished restore leaves.
fn exists_and_is_empty(folder: &Path, unfinished: &Path) -> Result<bool, RestoreError> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(source) => return Err(failed(folder, source)),
    };
    for entry in entries {
        let entry = entry.map_err(|source| failed(folder, source))?;
        let is_beside_store =
            [PART_FILE, RESTORED_FILE].iter().any(|name| entry.path().with_extension("") == folder.join(name));
        let is_leftover = entry.path() == unfinished
            || is_beside_store && unfinished.exists()
            || durable::is_temporary(entry.file_name());
        if entry.file_name() != LOST_AND_FOUND && !is_leftover {
            return Err(RestoreError::NotEmpty { path: folder.to_owned() });
        }
    }
    Ok(true)
}

fn fill<R: io::Read>(decoder: &mut Decoder<R>, folder: &Path) -> Result<(), RestoreError> {
    let failed_write = |source: fjall::Error| StoreError::open(folder, source);
    let db = FjallStore::open(folder, &StoreKeys::default()).map_err(|error| error.into_store_error(folder))?;
    if decoder.has_format_2 {
        db.raise_to_format_2().map_err(failed_write)?;
    }
    let mut batch = Vec::new();
    let mut size = BatchSize::default();
    while let Some(entry) = decoder.entry()? {
        let (key, value) = entry.key_and_value();
        let is_full = size.add(key.len() + value.len());
        batch.push(entry);
        if is_full {
            db.import(std::mem::take(&mut batch)).map_err(failed_write)?;
        }
    }
    db.import(batch).map_err(failed_write)?;
    db.sync().map_err(failed_write)?;
    let is_written_out = db.write_out(WRITE_OUT_TIMEOUT).map_err(failed_write)?;
    drop(db);
    if is_written_out {
        journal::replace_with_empty(folder).map_err(|source| failed(folder, source))?;
    }
    Ok(())
}
