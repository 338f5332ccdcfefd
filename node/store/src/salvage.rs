//! Reads quarantined documents, for `peat-node salvage`. Changes nothing.
//!
//! There are two kinds of places: quarantined stores, which are read as far as possible, and the keyspace of
//! quarantined rows and histories in the current store.

use crate::db::{FjallStore, ROWS};
use crate::encryption::at_rest::StoreKeys;
use crate::encryption::documents::DocumentCipher;
use crate::rebuild::{JOURNALS, QUARANTINED, ReadableCopy};
use crate::{FOLDER, StoreError, codec, fjall_files};
use peat_node_core::docs::row::RowView;
use peat_node_core::ids::Key;
use std::borrow::Borrow as _;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Folder of the temporary copy that is read, beside the place.
const TEMPORARY: &str = "store.salvage";

/// The stores in `data_dir` that were quarantined as a whole, and what a killed salvage has left.
///
/// # Errors
/// The folder cannot be read.
pub fn quarantined_folders(data_dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let prefix = format!("{}.{}", crate::FOLDER, crate::rebuild::QUARANTINED);
    let is_one = |name: &str| name == TEMPORARY || name.starts_with(&prefix);
    let entries = std::fs::read_dir(data_dir)?.flatten();
    Ok(entries.filter(|entry| is_one(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect())
}

/// What one place contained.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SalvageReport {
    /// Intact documents.
    pub documents: u64,
    /// Documents that were deleted when they were quarantined.
    pub deleted: u64,
    /// Rows with a wrong checksum or invalid content.
    pub damaged: u64,
    /// Documents with quarantined histories. Only their current text is salvaged.
    pub histories: u64,
    /// Keyspaces of which only the journals were read, and `journals` if batches are missing.
    pub missing_parts: Vec<&'static str>,
}

impl SalvageReport {
    /// Whether all rows could be read.
    pub fn has_all_rows(&self) -> bool {
        ![ROWS, JOURNALS].iter().any(|part| self.missing_parts.contains(part))
    }
}

/// A place could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// A file could not be read or made, or the caller failed to take a document.
    #[error("{}", path.display())]
    Io {
        /// The place.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The place does not allow to make a copy that opens.
    #[error("{}: the store cannot be read", path.display())]
    Closed {
        /// The place.
        path: PathBuf,
    },
    /// The store has another key or format.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A node is running on the store.
    #[error("{}: in use by a node: stop the node to salvage quarantined rows", path.display())]
    InUse {
        /// The place.
        path: PathBuf,
    },
}

/// Called with each document and its JSON text; an error ends the reading.
pub type OnDocument<'a> = dyn FnMut(&Key, &str) -> io::Result<()> + 'a;

/// The quarantined stores in `data_dir`, oldest first, then the current store if there is one.
///
/// # Errors
/// The folder cannot be read.
pub fn salvageable_stores(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let quarantined = format!("{FOLDER}.{QUARANTINED}");
    let mut found = Vec::new();
    for entry in fs::read_dir(data_dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(&quarantined) {
            found.push(path);
        }
    }
    // The times in the names have the same number of digits for another two centuries.
    found.sort();
    found.extend(Some(data_dir.join(FOLDER)).filter(|store| store.is_dir()));
    Ok(found)
}

/// How to read a place.
#[derive(Debug)]
pub struct SalvageOptions {
    /// Keys of the store.
    pub keys: StoreKeys,
    /// Keys of documents.
    pub document_cipher: DocumentCipher,
    /// Also returns documents with a wrong checksum whose text is still JSON. They count as damaged.
    pub include_damaged: bool,
}

/// Passes every document in `place` to `take`.
///
/// # Errors
/// [`SalvageError`]. The documents found until then were passed.
pub fn read(place: &Path, options: &SalvageOptions, take: &mut OnDocument<'_>) -> Result<SalvageReport, SalvageError> {
    let path = place.to_owned();
    let lock = match fjall_files::lock(place) {
        Ok(Some(lock)) => lock,
        Ok(None) => return Err(SalvageError::InUse { path }),
        Err(source) => return Err(SalvageError::Io { path, source }),
    };
    // A name of its own: a starting node may be copying the same store.
    let Some(copy) = ReadableCopy::create(place, &place.with_file_name(TEMPORARY), &options.keys)? else {
        return Err(SalvageError::Closed { path });
    };
    drop(lock);
    let is_current = place.file_name().is_some_and(|name| name == FOLDER);
    let report = SalvageReport { missing_parts: copy.missing.clone(), ..SalvageReport::default() };
    let mut reader = Reader { options, report, histories: BTreeSet::new(), take };
    reader.read(copy.borrow(), is_current).map_err(|source| SalvageError::Io { path, source })?;
    Ok(SalvageReport { histories: reader.histories.len() as u64, ..reader.report })
}

struct Reader<'a, 'b> {
    options: &'a SalvageOptions,
    report: SalvageReport,
    /// Raw keys of documents with quarantined histories.
    histories: BTreeSet<Vec<u8>>,
    take: &'a mut OnDocument<'b>,
}

impl Reader<'_, '_> {
    fn read(&mut self, engine: &FjallStore, is_current: bool) -> io::Result<()> {
        let mut read_all = true;
        if !is_current {
            read_all &= engine.salvage(&engine.rows, &mut |(raw, value)| self.row(engine, &raw, &value))?;
        }
        read_all &= engine.salvage(&engine.quarantine, &mut |(raw, value)| match codec::document_of_record(&raw) {
            Some(document) => {
                self.histories.insert(document.to_vec());
                Ok(())
            }
            None => self.row(engine, &raw, &value),
        })?;
        if !read_all && !self.report.missing_parts.contains(&ROWS) {
            self.report.missing_parts.push(ROWS);
        }
        Ok(())
    }

    fn row(&mut self, engine: &FjallStore, raw: &[u8], value: &[u8]) -> io::Result<()> {
        let intact = engine.codec.decode(raw, value).ok().map(|(_, row)| row);
        let row = intact.as_deref().or_else(|| codec::unchecked_body(value).filter(|_| self.options.include_damaged));
        let (Ok(key), Some(Ok(view))) = (Key::decode(raw), row.map(RowView::parse)) else {
            self.report.damaged += 1;
            return Ok(());
        };
        let document = view.document();
        match &intact {
            Some(_) if matches!(document, Ok(Some(_))) => self.report.documents += 1,
            Some(_) if matches!(document, Ok(None)) => self.report.deleted += 1,
            Some(_) | None => self.report.damaged += 1,
        }
        match document {
            Ok(Some(document)) => {
                // Printed again, since a damaged text may not be canonical JSON.
                let decrypted = view.envelope().and_then(|_| self.options.document_cipher.text(&key, &view));
                (self.take)(&key, &decrypted.unwrap_or_else(|| document.to_json().into()))
            }
            Ok(None) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
