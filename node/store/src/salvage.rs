//! Reads quarantined documents, for `peat-node salvage`. Changes nothing.
//!
//! There are two kinds of places: quarantined stores, which are read as far as possible, and the keyspace of
//! quarantined rows and histories in the current store.

use crate::encryption::at_rest::StoreKeys;
use crate::encryption::documents::DocumentCipher;
use crate::fjall_files::Space;
use crate::rebuild::QUARANTINED;
use crate::recovery::Recovered;
use crate::{FOLDER, StoreError, codec, fjall_files};
use peat_node_core::docs::row::RowView;
use peat_node_core::ids::Key;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Stands for the journals in [`SalvageReport::missing_parts`].
const JOURNALS: &str = "journals";

/// Folder of a temporary copy that the salvage of an earlier release may have left.
const TEMPORARY: &str = "store.salvage";

/// The stores in `data_dir` that were quarantined as a whole, and what a killed salvage has left.
///
/// # Errors
/// The folder cannot be read.
pub fn quarantined_folders(data_dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(data_dir)?.flatten();
    Ok(entries
        .filter(|entry| is_quarantined_folder(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect())
}

/// Whether `name` is that of a quarantined store, or of the folder in which a salvage works.
fn is_quarantined_folder(name: &str) -> bool {
    let prefix = format!("{}.{}", crate::FOLDER, crate::rebuild::QUARANTINED);
    name == TEMPORARY || name.starts_with(&prefix)
}

/// The file that names the documents that the store in `data_dir` has lost. Removing it accepts the loss.
pub fn list_of_losses(data_dir: &Path) -> PathBuf {
    data_dir.join(FOLDER).join(crate::losses::FILE)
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
    /// Keyspaces that may lack blocks, and `journals` if entries of those are missing.
    pub missing_parts: Vec<&'static str>,
}

impl SalvageReport {
    /// Whether all rows could be read.
    pub fn has_all_rows(&self) -> bool {
        ![Space::Rows.name(), JOURNALS].iter().any(|part| self.missing_parts.contains(part))
    }
}

/// A place could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// A file could not be read, or the caller failed to take a document.
    #[error("{}", path.display())]
    Io {
        /// The place.
        path: PathBuf,
        /// The cause.
        source: io::Error,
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
    let _lock = match fjall_files::lock(place) {
        Ok(Some(lock)) => lock,
        Ok(None) => return Err(SalvageError::InUse { path }),
        Err(source) => return Err(SalvageError::Io { path, source }),
    };
    let store = Recovered::read(place, &options.keys)?;
    let is_current = place.file_name().is_some_and(|name| name == FOLDER);
    let incomplete = Space::ALL.into_iter().filter(|space| !store.files.has_all_blocks(*space));
    let mut report = SalvageReport { missing_parts: incomplete.map(Space::name).collect(), ..SalvageReport::default() };
    if !store.files.has_all_journal_entries() {
        report.missing_parts.push(JOURNALS);
    }
    let mut reader = Reader { options, report, histories: BTreeSet::new(), take };
    reader.read(&store, is_current).map_err(|source| SalvageError::Io { path, source })?;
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
    fn read(&mut self, store: &Recovered, is_current: bool) -> io::Result<()> {
        if !is_current {
            // With outdated rows: an earlier version may be all that is left of a document.
            for entry in store.files.all(Space::Rows) {
                let (raw, value) = entry?;
                self.row(store, &raw, &value)?;
            }
        }
        for entry in store.files.all(Space::Quarantine) {
            let (raw, value) = entry?;
            if let Some(document) = codec::document_of_record(&raw) {
                self.histories.insert(document.to_vec());
            } else {
                self.row(store, &raw, &value)?;
            }
        }
        Ok(())
    }

    fn row(&mut self, store: &Recovered, raw: &[u8], value: &[u8]) -> io::Result<()> {
        let intact = store.codec.decode(raw, value).ok().map(|(_, row)| row);
        let row = match intact.as_deref() {
            None if self.options.include_damaged => codec::unchecked_body(value),
            row => row,
        };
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
