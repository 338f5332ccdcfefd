//! Decides which of the readable entries of a damaged store may be used, and names the documents that are lost.
//!
//! Behind a lost entry, an older one of the same key may show. Using it would undo an edit or a delete without notice.
//! The change log has the number of each document's last write, in other blocks than the rows, so it reveals both
//! missing and outdated rows. A row in turn has the length of its history, which reveals outdated records.

use crate::codec::{self, Codec};
use crate::db::{META_DATA_KEY, META_FORMAT, META_LAST, META_STORES, data_key_copies, ledger};
use crate::encryption::at_rest::{Cipher, StoreKeyError, StoreKeys, WrappedKey};
use crate::fjall_files::{ReadableFiles, Space};
use crate::format::{self, Format};
use crate::{Losses, Seq, StoreError, high_water};
use fjall::KvPair;
use peat_node_core::docs::row::{RowView, has_format_2};
use peat_node_core::ids::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// What is left of a store. Its files are never changed.
pub(crate) struct Recovered {
    pub(crate) files: ReadableFiles,
    pub(crate) codec: Codec,
    pub(crate) data_key: Option<WrappedKey>,
    /// With those of earlier damage.
    pub(crate) losses: Losses,
    /// The last sequence number that is known to be assigned.
    pub(crate) last_seq: Seq,
    pub(crate) quarantined_stores: u64,
    /// Whether either record of its format says so, or a row has it. Damage may have cost the others.
    pub(crate) has_format_2: bool,
    /// Documents whose readable row is not their last one.
    outdated_rows: BTreeSet<Vec<u8>>,
    /// Documents whose readable records do not belong to their row. They continue from their text.
    outdated_histories: BTreeSet<Vec<u8>>,
}

impl Recovered {
    /// Reads the store in `folder`, which no process may have open.
    ///
    /// # Errors
    /// [`StoreError::Key`]; [`StoreError::Format`] for a store of another release; [`StoreError::Open`].
    pub(crate) fn read(folder: &Path, keys: &StoreKeys) -> Result<Self, StoreError> {
        let failed = |source: io::Error| StoreError::open(folder, source);
        let refused = |source| StoreError::Key { path: folder.to_owned(), source };
        format::check(folder)?;
        let files = ReadableFiles::open(folder).map_err(failed)?;
        let meta = |name: &str| files.get(Space::Meta, name.as_bytes()).map_err(failed);
        let number = |name| meta(name).map(|value| value.and_then(|value| codec::unchecked_seq(&value)).unwrap_or(0));
        let format = meta(META_FORMAT)?.map(|found| Format::parse(&found, folder)).transpose()?;
        let copies = data_key_copies(folder, meta(META_DATA_KEY)?.as_deref());
        let in_file = format::recorded(folder).and_then(Format::of);
        let mut recovered = Self {
            has_format_2: format.into_iter().chain(in_file).any(|format| format.has_format_2),
            codec: Codec::default(),
            data_key: None,
            losses: Losses::read(folder),
            last_seq: number(META_LAST)?,
            quarantined_stores: number(META_STORES)?,
            outdated_rows: BTreeSet::new(),
            outdated_histories: BTreeSet::new(),
            files,
        };
        if !copies.is_empty() {
            let (cipher, wrapped) = Cipher::open(keys, &copies).map_err(refused)?;
            recovered.codec = Codec::encrypted(cipher);
            recovered.data_key = Some(wrapped);
        } else if format.is_some_and(|format| format.is_encrypted) {
            return Err(refused(StoreKeyError::Damaged));
        }
        recovered.find_losses().map_err(failed)?;
        let acknowledged = high_water::read(folder);
        if recovered.last_seq < acknowledged {
            recovered.losses.has_unnamed = true;
            recovered.last_seq = acknowledged;
        }
        Ok(recovered)
    }

    /// The entries of a keyspace that may be used.
    pub(crate) fn entries(&self, space: Space) -> impl Iterator<Item = io::Result<KvPair>> {
        self.files.all(space).filter(move |entry| !entry.as_ref().is_ok_and(|(key, _)| self.is_outdated(space, key)))
    }

    pub(crate) fn is_outdated(&self, space: Space, key: &[u8]) -> bool {
        match space {
            Space::Rows => self.outdated_rows.contains(key),
            Space::History => codec::document_of_record(key).is_some_and(|key| self.outdated_histories.contains(key)),
            Space::Log | Space::Meta | Space::Quarantine => false,
        }
    }

    /// The first `count` history records of a document, concatenated. None if one is missing, damaged or outdated.
    pub(crate) fn history(&self, key: &Key, count: u16) -> io::Result<Option<Vec<u8>>> {
        if self.outdated_histories.contains(key.as_bytes()) {
            return Ok(None);
        }
        let mut history = Vec::new();
        for number in 0..count {
            let raw = codec::record_key(key, number);
            let Some(value) = self.files.get(Space::History, &raw)? else { return Ok(None) };
            let Ok((_, record)) = self.codec.decode(&raw, &value) else { return Ok(None) };
            history.extend_from_slice(&record);
        }
        Ok(Some(history))
    }

    fn find_losses(&mut self) -> io::Result<()> {
        let lacks_row_blocks = !self.files.has_all_blocks(Space::Rows);
        let may_lack_rows = lacks_row_blocks || !self.files.has_all_journal_entries();
        let may_lack_records = !self.files.has_all_blocks(Space::History);
        let mut logged = self.logged_writes()?;
        self.last_seq = logged.values().copied().fold(self.last_seq, Seq::max);
        for entry in self.files.all(Space::Rows) {
            let (raw, value) = entry?;
            let (Ok(key), Ok((seq, row))) = (Key::decode(&raw), self.codec.decode(&raw, &value)) else { continue };
            self.last_seq = self.last_seq.max(seq);
            self.has_format_2 |= has_format_2(&row);
            if may_lack_rows && logged.get(&key).is_some_and(|last| *last > seq) {
                self.outdated_rows.insert(raw.to_vec());
                continue;
            }
            logged.remove(&key);
            self.losses.documents.remove(&key);
            if (may_lack_rows || may_lack_records) && !self.has_history_of(&key, &row)? {
                self.outdated_histories.insert(raw.to_vec());
            }
        }
        // If all rows were read, an entry without a row is itself outdated.
        if may_lack_rows {
            for key in logged.into_keys() {
                self.losses.add(key, |name| ledger_record(&self.files, name));
            }
        }
        let lacks_names = lacks_row_blocks && !self.files.has_all_blocks(Space::Log);
        self.losses.has_unnamed |= lacks_names || self.files.has_journal_gap();
        Ok(())
    }

    /// The number of the last write of each document, according to the change log.
    fn logged_writes(&self) -> io::Result<BTreeMap<Key, Seq>> {
        let mut logged = BTreeMap::new();
        for entry in self.files.all(Space::Log) {
            let (seq, key) = entry?;
            if let (Some(seq), Ok(key)) = (codec::unchecked_seq(&seq), Key::decode(&key)) {
                logged.insert(key, seq);
            }
        }
        Ok(logged)
    }

    fn has_history_of(&self, key: &Key, row: &[u8]) -> io::Result<bool> {
        // An invalid row is quarantined with its history when the store is loaded.
        let Ok(RowView { layout, .. }) = RowView::parse(row) else { return Ok(true) };
        let expected = u64::from(layout.saved) + u64::from(layout.appended);
        Ok(self.history(key, layout.records)?.is_some_and(|history| history.len() as u64 == expected))
    }
}

/// Fails if damage has cost a part of the ledger: the record could then be missing or outdated.
fn ledger_record(files: &ReadableFiles, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
    if !files.has_all_blocks(Space::Meta) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(files.get(Space::Meta, &ledger::key(name))?.map(|value| value.to_vec()))
}

#[cfg(test)]
pub(crate) mod tests;
