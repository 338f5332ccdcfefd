//! The store of a node whose disk takes no writes, so that its documents can still be read and sent to peers.
//!
//! fjall cannot open a store without writing to it. This store reads the files as a recovery does, so it also skips
//! their damage, and needs no space anywhere.

use crate::db::ledger;
use crate::disk_space::{free_bytes, probe_write};
use crate::encryption::at_rest::StoreKeys;
use crate::fjall_files::{Batches, Extent, Scrubber, Space};
use crate::recovery::Recovered;
use crate::{
    BackupEntries, BackupEntry, DiskStore, FOLDER, Footprint, Incarnation, Losses, Position, Quarantine, Row,
    RowScanner, RowVisitor, Seq, Store, StoreError, StoreId, Usage,
};
use fjall::KvPair;
use peat_node_core::event::{LedgerChanges, StorageFault, Write};
use peat_node_core::ids::Key;
use peat_node_core::rows::LedgerVisitor;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::error;

/// Space that must have become free before a start on a full disk is tried again.
const FREED_BYTES: u64 = 4 << 20;

/// Time between two starts on a disk that fails only some requests. It leaves time for a rescue.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// Opens the store in `data_dir` as [`DiskStore::open_encrypted`] does. If the disk is read-only, full or failing, opens
/// it for reading only. `limit`: most bytes of `data_dir`.
///
/// # Errors
/// Those of [`DiskStore::open_encrypted`].
pub fn open(data_dir: &Path, keys: &StoreKeys, limit: Option<u64>) -> Result<Arc<dyn Store>, StoreError> {
    let opened = match DiskStore::open_encrypted(data_dir, keys) {
        // One failed request does not show that the disk is broken.
        Err(error) if error.disk_error().is_some() && error.fault() != StorageFault::DiskFull => {
            DiskStore::open_encrypted(data_dir, keys)
        }
        opened => opened,
    };
    let error = match opened {
        Ok(mut store) => {
            store.set_limit(limit);
            return Ok(Arc::new(store));
        }
        Err(error) => error,
    };
    let folder = data_dir.join(FOLDER);
    let Some(cause) = error.disk_error() else { return Err(error) };
    if !Space::Rows.folder(&folder).exists() {
        return Err(error);
    }
    let store = ReadOnlyStore::open(folder, keys, io::Error::new(cause.kind(), cause.to_string()))?;
    let error: &dyn std::error::Error = &error;
    error!(error, "the store is open for reading only: the node serves and sends its data, and refuses writes");
    Ok(Arc::new(store))
}

struct ReadOnlyStore {
    folder: PathBuf,
    _lock: File,
    recovered: Arc<Recovered>,
    /// Why the store could not be opened for writing.
    cause: io::Error,
    /// New, since rows may be missing without a log entry.
    id: StoreId,
    loaded: OnceLock<Loaded>,
    scrubber: Scrubber,
    retry: Retry,
    has_disk_recovered: AtomicBool,
    /// See [`Store::report_unnamed_loss`].
    has_reported_loss: AtomicBool,
}

/// What [`Store::load`] has found.
#[derive(Default)]
struct Loaded {
    /// Made from the rows, if the stored log may not match them.
    log: Option<BTreeMap<Seq, Key>>,
    /// Rows that a store with a working disk would quarantine.
    corrupt: BTreeSet<Vec<u8>>,
    usage: Usage,
}

/// When another start may open the store for writing, provided that the disk takes a small write.
enum Retry {
    AtOnce,
    WithFreeBytes(u64),
    /// The disk took a small write when the store failed, so that shows nothing.
    At(Instant),
}

impl std::fmt::Debug for ReadOnlyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadOnlyStore").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl ReadOnlyStore {
    fn open(folder: PathBuf, keys: &StoreKeys, cause: io::Error) -> Result<Self, StoreError> {
        let retry = if cause.kind() == io::ErrorKind::StorageFull {
            Retry::WithFreeBytes(free_bytes(&folder).unwrap_or(0).saturating_add(FREED_BYTES))
        } else if probe_write(&folder).is_ok() {
            Retry::At(Instant::now() + RETRY_AFTER)
        } else {
            Retry::AtOnce
        };
        Ok(Self {
            _lock: crate::rebuild::wait_for_lock(&folder)?,
            recovered: Arc::new(Recovered::read(&folder, keys)?),
            cause,
            id: uuid::Uuid::new_v4().into_bytes(),
            loaded: OnceLock::new(),
            scrubber: Scrubber::new(folder.clone()),
            retry,
            has_disk_recovered: AtomicBool::new(false),
            has_reported_loss: AtomicBool::new(false),
            folder,
        })
    }

    fn may_be_writable(&self) -> bool {
        let is_due = match self.retry {
            Retry::AtOnce => true,
            Retry::WithFreeBytes(needed) => free_bytes(&self.folder).is_ok_and(|free| free >= needed),
            Retry::At(due) => Instant::now() >= due,
        };
        is_due && probe_write(&self.folder).is_ok()
    }

    /// Whether damage has cost no row, and no record about one.
    fn is_intact(&self) -> bool {
        let files = &self.recovered.files;
        files.has_all_journal_entries()
            && [Space::Rows, Space::Log, Space::Meta].into_iter().all(|it| files.has_all_blocks(it))
    }

    fn sealed_usage(&self) -> Option<Usage> {
        let meta = |name: &str| self.recovered.files.get(Space::Meta, name.as_bytes()).ok()?;
        if self.is_intact() { ledger::sealed_usage(meta, self.recovered.last_seq) } else { None }
    }

    fn stored_log(
        &self,
        bounds: &(Bound<Vec<u8>>, Bound<Vec<u8>>),
        is_descending: bool,
        limit: usize,
    ) -> Result<Vec<(Seq, Key)>, StoreError> {
        let mut entries = Vec::new();
        for entry in self.recovered.files.range(Space::Log, bounds, is_descending).take(limit) {
            let (raw, value) = entry.map_err(StoreError::read)?;
            entries.extend(crate::codec::unchecked_seq(&raw).zip(Key::decode(&value).ok()));
        }
        Ok(entries)
    }

    /// None for a row that must not be used.
    fn decode(&self, key: &[u8], value: &[u8]) -> Option<Row> {
        let is_corrupt = self.loaded.get().is_some_and(|loaded| loaded.corrupt.contains(key));
        if is_corrupt || self.recovered.is_outdated(Space::Rows, key) {
            return None;
        }
        let (seq, bytes) = self.recovered.codec.decode(key, value).ok()?;
        Some(Row { seq, bytes: bytes.into_owned() })
    }

    /// The entries of a keyspace. Each is looked up by itself, because the iterator cannot borrow from the store.
    fn backup_entries(
        &self,
        space: Space,
        entry: fn(Vec<u8>, Vec<u8>) -> BackupEntry,
    ) -> impl Iterator<Item = Result<BackupEntry, StoreError>> + use<> {
        let recovered = Arc::clone(&self.recovered);
        let mut rest = (Bound::Unbounded, Bound::Unbounded);
        std::iter::from_fn(move || {
            loop {
                let (key, value): KvPair = match recovered.files.range(space, &rest, false).next()? {
                    Ok(found) => found,
                    Err(error) => return Some(Err(StoreError::read(error))),
                };
                rest.0 = Bound::Excluded(key.to_vec());
                if !recovered.is_outdated(space, &key) {
                    return Some(Ok(entry(key.to_vec(), value.to_vec())));
                }
            }
        })
    }
}

impl Store for ReadOnlyStore {
    fn id(&self) -> Result<StoreId, StoreError> {
        Ok(self.id)
    }

    fn is_closed(&self) -> bool {
        true
    }

    fn read_only_reason(&self) -> Option<String> {
        Some(self.cause.to_string())
    }

    fn has_disk_recovered(&self) -> bool {
        self.has_disk_recovered.load(Ordering::Acquire)
    }

    fn is_damaged(&self) -> bool {
        false
    }

    fn has_format_2(&self) -> bool {
        self.recovered.has_format_2
    }

    fn last_seq(&self) -> Seq {
        self.recovered.last_seq
    }

    fn incarnation(&self, _: Seq) -> Option<Incarnation> {
        Some(Incarnation::default())
    }

    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        let value = self.recovered.files.get(Space::Rows, key.as_bytes()).map_err(StoreError::read)?;
        Ok(value.and_then(|value| self.decode(key.as_bytes(), &value)))
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, StoreError> {
        self.recovered.history(key, count).map_err(StoreError::read)
    }

    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let value = self.recovered.files.get(Space::Meta, &ledger::key(name)).map_err(StoreError::read)?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn ledger_records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), StoreError> {
        let bounds = (Bound::Included(ledger::key(first)), Bound::Excluded(ledger::key(end)));
        for entry in self.recovered.files.range(Space::Meta, &bounds, false) {
            let (key, value) = entry.map_err(StoreError::read)?;
            if visit(ledger::name_of(&key), &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn is_ledger_current(&self) -> bool {
        self.sealed_usage().is_some()
    }

    fn commit_with_ledger(&self, writes: &BTreeMap<Key, Write>, _: &LedgerChanges) -> Result<Seq, StoreError> {
        self.has_disk_recovered.store(self.may_be_writable(), Ordering::Release);
        let source = Box::new(io::Error::new(self.cause.kind(), self.cause.to_string()));
        Err(StoreError::Commit { rows: writes.len(), source })
    }

    fn scan(&self, position: &Position, visit: &mut RowScanner<'_>) -> Result<Option<Position>, StoreError> {
        for entry in self.recovered.files.range(Space::Rows, &position.bounds(), position.is_descending) {
            let (key, value) = entry.map_err(StoreError::read)?;
            if let Some(row) = self.decode(&key, &value)
                && visit(&key, row.seq, &row.bytes).is_break()
            {
                return Ok(Some(position.after(&key)));
            }
        }
        Ok(None)
    }

    fn log(&self, after: Seq, until: Seq, limit: usize) -> Result<Vec<(Seq, Key)>, StoreError> {
        let Some(log) = &self.loaded.get().ok_or(StoreError::Closed)?.log else {
            let bounds = (Bound::Excluded(after.to_be_bytes().to_vec()), Bound::Included(until.to_be_bytes().to_vec()));
            return self.stored_log(&bounds, false, limit);
        };
        let entries = log.range((Bound::Excluded(after), Bound::Unbounded)).take_while(|(seq, _)| **seq <= until);
        Ok(entries.take(limit).map(|(seq, key)| (*seq, key.clone())).collect())
    }

    fn last_written(&self, limit: usize) -> Result<Vec<Key>, StoreError> {
        let entries = self.stored_log(&(Bound::Unbounded, Bound::Unbounded), true, limit)?;
        Ok(entries.into_iter().map(|(_, key)| key).collect())
    }

    fn load(&self, visit: &RowVisitor<'_>) -> Result<(), StoreError> {
        let mut loaded = Loaded::default();
        if let Some(usage) = self.sealed_usage() {
            self.loaded.get_or_init(|| Loaded { usage, ..loaded });
            return Ok(());
        }
        if !self.is_intact() {
            loaded.log = Some(BTreeMap::new());
        }
        for entry in self.recovered.entries(Space::Rows) {
            let (raw, value) = entry.map_err(StoreError::read)?;
            if let (Ok(key), Some(row)) = (Key::decode(&raw), self.decode(&raw, &value))
                && visit(key.clone(), &row.bytes)
            {
                loaded.usage.add(Usage::of_row(&row.bytes));
                if let Some(log) = &mut loaded.log {
                    log.insert(row.seq, key);
                }
            } else {
                loaded.corrupt.insert(raw.to_vec());
            }
        }
        self.loaded.get_or_init(|| loaded);
        Ok(())
    }

    fn quarantine_damaged(&self, _: &BTreeMap<Key, Write>) -> Result<Vec<Key>, StoreError> {
        Ok(Vec::new())
    }

    fn quarantine_history(&self, _: &Key) {}

    fn entries(&self) -> Result<BackupEntries, StoreError> {
        let data_key = self.recovered.data_key.as_ref().map(|key| Ok(BackupEntry::DataKey(key.bytes().to_vec())));
        let rows = self.backup_entries(Space::Rows, BackupEntry::Row);
        Ok(Box::new(data_key.into_iter().chain(rows).chain(self.backup_entries(Space::History, BackupEntry::History))))
    }

    fn close(&self) {}

    fn usage(&self) -> Usage {
        self.loaded.get().map(|loaded| loaded.usage).unwrap_or_default()
    }

    fn footprint(&self) -> Footprint {
        Footprint::default()
    }

    fn compact(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn empty_journals(&self, _: bool) -> Result<(), StoreError> {
        Ok(())
    }

    fn verify(&self, extent: Extent) -> Result<bool, StoreError> {
        self.scrubber.verify(extent, Batches::default).map_err(StoreError::read)
    }

    fn damaged_file(&self) -> Option<PathBuf> {
        self.scrubber.damaged_file()
    }

    fn losses(&self) -> Arc<Losses> {
        let mut losses = self.recovered.losses.clone();
        if let Some(loaded) = self.loaded.get() {
            losses.documents.extend(loaded.corrupt.iter().filter_map(|raw| Key::decode(raw).ok()));
        }
        losses.has_unnamed |= self.has_reported_loss.load(Ordering::Acquire);
        losses.into()
    }

    fn report_unnamed_loss(&self) {
        self.has_reported_loss.store(true, Ordering::Release);
    }

    fn quarantined(&self) -> Quarantine {
        Quarantine { rows: 0, stores: self.recovered.quarantined_stores }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::tests::key;
    use crate::recovery::tests::{Sample, files, flip, newest_table};

    fn read_only(data: &Path) -> ReadOnlyStore {
        ReadOnlyStore::open(data.join(FOLDER), &StoreKeys::default(), io::ErrorKind::ReadOnlyFilesystem.into()).unwrap()
    }

    #[test]
    fn reads_equal_those_of_a_writable_store() {
        let sample = Sample::new();
        let [one, other] = [(); 2].map(|()| sample.copy());
        let reads = |store: &dyn Store| {
            assert_eq!(sample.missing_in(store), Default::default());
            let middle = Position::first().after(key("050").as_bytes());
            let beyond = Position::first().after(&[0xff; 2]);
            let pages =
                [Position::first(), middle.clone(), middle.descending(), beyond].map(|at| store.page(&at).unwrap());
            let backup: Vec<_> = store.entries().unwrap().map(Result::unwrap).collect();
            (pages, backup, store.log(100, 200, 50).unwrap(), store.last_seq(), store.usage())
        };
        assert!(reads(&read_only(one.path())) == reads(&DiskStore::open(other.path()).unwrap()));
    }

    #[test]
    fn damage_is_skipped_and_no_file_changes() {
        let sample = Sample::new();
        let data = sample.copy();
        flip(&newest_table(&data, Space::Rows), 1000);
        let contents = || files(data.path()).iter().map(|path| std::fs::read(path).unwrap()).collect::<Vec<_>>();
        let before = contents();
        let store = read_only(data.path());
        let lost = sample.missing_in(&store).rows;
        assert!(!lost.is_empty() && store.losses().documents == lost);
        assert!(store.commit(&sample.writes).unwrap_err().disk_error().is_some());
        assert!(!store.has_disk_recovered() && contents() == before);
    }
}
