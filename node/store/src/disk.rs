//! The store on disk. A commit is one journal write and one `fdatasync`, whatever its size. Memory is bounded by the
//! constants in `db`, not by the data.
//!
//! The database is fjall, a log-structured merge tree. It appends each batch to a *journal*, keeps it in *memtables*,
//! and later writes those to files called *tables*. The store gives each change that readers can see a *sequence
//! number*, its position in the change log.
//!
//! A failed write may leave the journal torn, so fjall then refuses all writes until the database is opened again. It
//! calls that state *poisoned*. This module reopens the database at once. If that fails, it tries again at each
//! following commit, so that a full disk needs no restart of the process.
//!
//! To *quarantine* a damaged row, or a whole damaged store, is to move it to a place where reads do not find it. The
//! *ledger* holds the sync engine's own records, such as its index of keys.

mod backup_readers;
mod moment;

use crate::damage::{DamagedParts, DamagedRecords, MarkedForRepair, fits_twice, has_space_for_copy, needs_rebuild};
use crate::db::{FjallStore, Incarnations, OpenError, Written, history, is_damage, is_disk_failure, ledger};
use crate::disk_space::{free_bytes, probe_write};
use crate::encryption::at_rest::StoreKeys;
use crate::error::Source;
use crate::fail_point::{FailPoint, reach};
use crate::fjall_files::{Batches, Extent, Scrubber, journal};
use crate::high_water;
use crate::losses::{LossRecord, Losses};
use crate::rebuild::{self, finish_interrupted, remove_leftovers};
use crate::usage::UsageCounter;
use crate::{
    BackupEntries, FOLDER, Footprint, Incarnation, Moment, Position, Present, Quarantine, Row, RowScanner, RowVisitor,
    Seq, Store, StoreError, StoreId, Usage,
};
use backup_readers::BackupReaders;
use fjall::{KvPair, Slice};
use moment::DiskMoment;
use peat_node_core::event::{LedgerChanges, StorageFault, Write};
use peat_node_core::ids::Key;
use peat_node_core::rows::LedgerVisitor;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tracing::{error, warn};

/// A start replays a journal of this many bytes in about ten milliseconds. The store does not empty such a short
/// journal, because it would first have to write all memtables to tables.
const SHORT_JOURNAL: u64 = 1024 * 1024;

/// How long closing waits for tables to be written. A timeout loses nothing, because the journal still has the rows.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the store waits for tables to be written when it frees disk space, or closes with a damaged file.
const WRITE_OUT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("the store was opened again after a failed write: try again")]
struct Reopened;

#[derive(Debug, thiserror::Error)]
#[error("the directory of the store was removed or replaced while the node ran")]
struct Displaced;

/// A [`Store`] in a folder of its own.
pub struct DiskStore {
    folder: PathBuf,
    keys: StoreKeys,
    /// The size limit of the data directory in bytes. With `None`, only the file system limits it.
    limit: Option<u64>,
    /// The fjall database. `None` between a failed commit and the next successful opening.
    db: RwLock<Option<FjallStore>>,
    /// The id of the store. It has its own lock, so that [`Store::id`] does not wait while the database is opened
    /// again.
    id: Mutex<Option<StoreId>>,
    /// Set from a failed write until the database has been opened again.
    is_closed: AtomicBool,
    /// See [`Store::is_displaced`].
    is_displaced: AtomicBool,
    /// Why the last attempt to reopen the database has failed.
    read_only_reason: Mutex<Option<String>>,
    /// The last sequence number that a commit has assigned.
    last: AtomicU64,
    /// See [`Store::seq_at_opening`].
    seq_at_opening: Option<Seq>,
    /// A file outside the store's directory that records `last`. If somebody replaces the store by an older copy, this
    /// file stays, and so reveals the loss at the next start.
    high_water: high_water::InDataDir,
    /// Which process assigned which sequence numbers. An *incarnation* is the random id of one process. A restored
    /// store assigns old numbers again, so only the two together identify a change.
    incarnations: Incarnations,
    usage: UsageCounter,
    /// See [`Footprint::garbage`].
    garbage: AtomicU64,
    backup_readers: BackupReaders,
    /// Single rows and histories that reads have found damaged.
    damaged_records: DamagedRecords,
    /// Whether fjall's own files are damaged, which only a copy of the store repairs.
    damaged_parts: DamagedParts,
    /// Reads the files of the store to find damage.
    scrubber: Scrubber,
    /// Whether the disk has failed a read of a table since the last verification.
    has_failed_read: AtomicBool,
    losses: LossRecord,
    quarantined_rows: AtomicU64,
    quarantined_stores: AtomicU64,
}

impl std::fmt::Debug for DiskStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskStore").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl DiskStore {
    /// As [`DiskStore::open_encrypted`], without keys.
    ///
    /// # Errors
    /// As for `open_encrypted`.
    pub fn open(data_dir: &Path) -> Result<Self, StoreError> {
        Self::open_encrypted(data_dir, &StoreKeys::default())
    }

    /// Sets the size limit of the data directory. `renew_options` skips its optional copy of the store if the copy
    /// would exceed this limit.
    pub(crate) const fn set_limit(&mut self, limit: Option<u64>) {
        self.limit = limit;
    }

    /// Opens the store in `data_dir`, or creates it. With `keys`, its values are encrypted; those of a plain store are
    /// encrypted now. A damaged store is quarantined, and its readable rows are copied to a new one. Blocks. Other
    /// processes are locked out until the value is dropped.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if another process uses the store, [`StoreError::Format`] if another release wrote it,
    /// [`StoreError::Key`] if it is encrypted with another key, [`StoreError::Open`] if the disk fails.
    pub fn open_encrypted(data_dir: &Path, keys: &StoreKeys) -> Result<Self, StoreError> {
        let folder = data_dir.join(FOLDER);
        finish_interrupted(&folder)?;
        let mut db = match FjallStore::verify_and_open(&folder, keys) {
            Ok(db) => db,
            Err(OpenError::Fatal(error)) => return Err(error),
            Err(OpenError::Damaged(source)) => {
                let error: &dyn std::error::Error = &*source;
                error!(error, "the store is damaged: quarantining it and copying what is readable to a new one");
                rebuild::rebuild(&folder, keys)?
            }
        };
        if !keys.is_empty() && !db.codec.encrypts() {
            db = rebuild::encrypt(db, &folder, keys)?;
        }
        remove_leftovers(&folder);
        // Raising the count to at least 0 changes nothing, so this call only reads it.
        let quarantined_stores = db.raise_quarantined_stores(0).map_err(StoreError::read)?;
        let seq_at_opening = db.last_seq().ok();
        Ok(Self {
            keys: keys.clone(),
            limit: None,
            id: Mutex::new(Some(db.id)),
            is_closed: AtomicBool::new(false),
            is_displaced: AtomicBool::new(false),
            read_only_reason: Mutex::default(),
            // `load` finds and repairs what cannot be read here.
            last: AtomicU64::new(seq_at_opening.unwrap_or(0)),
            seq_at_opening,
            high_water: high_water::InDataDir::new(data_dir),
            incarnations: Incarnations::load(&db),
            usage: UsageCounter::default(),
            garbage: AtomicU64::default(),
            backup_readers: BackupReaders::default(),
            damaged_records: DamagedRecords::default(),
            damaged_parts: DamagedParts::new(folder.clone()),
            scrubber: Scrubber::new(folder.clone()),
            has_failed_read: AtomicBool::new(false),
            losses: LossRecord::new(folder.clone()),
            quarantined_rows: AtomicU64::new(db.quarantined_rows().unwrap_or(0)),
            quarantined_stores: AtomicU64::new(quarantined_stores),
            db: RwLock::new(Some(db)),
            folder,
        })
    }

    /// Runs `work` with the open database. Records any damage that an error of `work` reveals.
    fn with_db<T>(&self, work: impl FnOnce(&FjallStore) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        self.note_damage(work(db.as_ref().ok_or(StoreError::Closed)?))
    }

    fn note_damage<T>(&self, done: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(StoreError::Read { source } | StoreError::Commit { source, .. }) = &done
            && let Some(error) = source.downcast_ref()
        {
            if is_damage(error) {
                self.damaged_parts.report();
            } else if is_disk_failure(error) && matches!(error, fjall::Error::Storage(_)) {
                self.has_failed_read.store(true, Ordering::Release);
            }
        }
        done
    }

    fn decode_row(&self, db: &FjallStore, key: &Key, value: Option<Slice>) -> Result<Option<Row>, StoreError> {
        let corrupt = |source| {
            self.damaged_records.add_row(key.as_bytes());
            StoreError::Corrupt { key: key.clone(), source: Box::new(source) }
        };
        value.map(|value| db.decode(key.as_bytes(), &value).map_err(corrupt)).transpose()
    }

    /// Sets the result of [`Store::id`]. The caller must hold the write lock of `db`.
    fn set_id(&self, id: Option<StoreId>) {
        *self.id.lock().unwrap_or_else(PoisonError::into_inner) = id;
        self.is_closed.store(id.is_none(), Ordering::Release);
    }

    /// Closes the database and opens it again, which removes the torn end of its journal.
    ///
    /// After a failed `fsync`, Linux may count pages as written that are not on disk. So the first step writes a marker
    /// file, which makes the next opening rewrite and sync the journal. On a disk that has become read-only that step
    /// fails, and the old database stays open for readers. They do not see the failed batch, because it is in neither
    /// the memtables nor the tables.
    fn reopen(&self) -> Result<(), StoreError> {
        let reopened = self.close_and_open();
        let reason = reopened.as_ref().err().map(|error| match error.disk_error() {
            Some(cause) => cause.to_string(),
            None => error.to_string(),
        });
        *self.read_only_reason.lock().unwrap_or_else(PoisonError::into_inner) = reason;
        reopened
    }

    /// Fails once the store's directory is found to have been [removed or replaced](FjallStore::is_displaced). The
    /// database must not be opened again then: it would create an empty store, or continue another one, and hide the
    /// loss.
    fn check_in_place(&self) -> Result<(), Displaced> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        if db.as_ref().is_some_and(FjallStore::is_displaced) {
            self.is_displaced.store(true, Ordering::Release);
        }
        if self.is_displaced() { Err(Displaced) } else { Ok(()) }
    }

    fn close_and_open(&self) -> Result<(), StoreError> {
        self.check_in_place().map_err(|error| StoreError::open(&self.folder, io::Error::other(error)))?;
        self.is_closed.store(true, Ordering::Release);
        // The marker is written before taking the lock, which a reader that waits for the disk may hold for a long
        // time.
        journal::mark_unsynced(&self.folder).map_err(|source| StoreError::open(&self.folder, source))?;
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        self.backup_readers.end_all();
        self.set_id(None);
        *db = None;
        self.open_db(&mut db)?;
        warn!("the store is open again after a failed write");
        Ok(())
    }

    fn open_db(&self, db: &mut Option<FjallStore>) -> Result<(), StoreError> {
        let opened = FjallStore::open(&self.folder, &self.keys).map_err(|error| {
            if matches!(error, OpenError::Damaged(_)) {
                self.damaged_parts.report();
            }
            error.into_store_error(&self.folder)
        })?;
        self.replace_db(db, opened)
    }

    fn has_long_journal(&self) -> bool {
        journal::used_bytes(&self.folder).is_ok_and(|bytes| bytes > SHORT_JOURNAL)
    }

    /// Closes the database. Its journals are emptied if it writes all their rows to tables in time.
    fn close_db(&self, closing: FjallStore, limit: Duration) {
        if closing.is_displaced() {
            // The journals in the folder are those of another store.
            return;
        }
        // The memtables still have the rows that a damaged journal has lost, so writing them to tables saves those
        // rows.
        let is_worth_it = self.has_long_journal() || self.scrubber.damaged_file().is_some();
        let is_written_out = !closing.is_poisoned() && is_worth_it && closing.write_out(limit).unwrap_or(false);
        if closing.is_poisoned() {
            // The error is ignored. It means that the disk takes no writes, which the next start detects by itself.
            return journal::mark_unsynced(&self.folder).unwrap_or_default();
        }
        drop(closing);
        reach(FailPoint::BeforeRenewal);
        if is_written_out && let Err(error) = journal::replace_with_empty(&self.folder) {
            let error: &dyn std::error::Error = &error;
            warn!(error, "the journal could not be emptied: the next start replays it");
        }
    }

    /// Replaces a damaged store by a copy of what is readable.
    fn rebuild(&self, damage: &(dyn std::error::Error + 'static)) -> Result<(), StoreError> {
        error!(damage, "a part of the store cannot be read: copying the rest to a new store");
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        self.backup_readers.end_all();
        self.set_id(None);
        *db = None;
        let rebuilt = rebuild::rebuild(&self.folder, &self.keys)?;
        let stores = rebuilt.raise_quarantined_stores(0);
        self.quarantined_stores.store(stores.map_err(StoreError::read)?, Ordering::Release);
        self.replace_db(&mut db, rebuilt)
    }

    /// Replaces the store by a copy if the table options of an earlier release [slow it
    /// down](FjallStore::has_outgrown_its_options), and the disk has space for the copy. fjall cannot change those
    /// options in place.
    fn renew_options(&self) -> Result<(), StoreError> {
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        let Some(old) = db.as_ref().filter(|old| old.has_outgrown_its_options()) else { return Ok(()) };
        if !has_space_for_copy(&self.folder) || self.limit.is_some_and(|limit| !fits_twice(&self.folder, limit)) {
            return Ok(());
        }
        if let Err(error) = rebuild::copy_with_new_options(old, &self.folder, &self.keys) {
            let error: &dyn std::error::Error = &error;
            warn!(error, "the store could not be copied: it stays as it is, and the next start tries again");
            return Ok(());
        }
        *db = None;
        let copy = rebuild::replace_by_copy(&self.folder, &self.keys).inspect_err(|_| self.set_id(None))?;
        self.replace_db(&mut db, copy)
    }

    /// The number and size of the stored documents, as the last batch has recorded them in its *seal*. The seal is a
    /// record which shows that the ledger matches the rows. Returns `None` if there is no valid seal, for example
    /// because an earlier release wrote last. `load` must then read all rows.
    fn sealed_usage(&self) -> Option<Usage> {
        self.with_db(|db| Ok(db.sealed_usage(self.last_seq()))).ok()?
    }

    /// See [`FjallStore::verify`].
    fn verify_rows(&self, visit: &RowVisitor<'_>) -> Result<(Vec<KvPair>, Usage), StoreError> {
        match self.with_db(|db| Ok(db.verify(visit)))? {
            Ok(found) => Ok(found),
            // One failed read is no proof of damage, so the store is not replaced. The next start reads each sector
            // several times, and so can tell whether the store is damaged.
            Err(source) if !is_damage(&source) => Err(StoreError::read(source)),
            Err(source) => {
                self.rebuild(&source)?;
                // `visit` sees some rows a second time here.
                self.with_db(|db| db.verify(visit).map_err(StoreError::read))
            }
        }
    }

    fn replace_db(&self, db: &mut Option<FjallStore>, new: FjallStore) -> Result<(), StoreError> {
        let last = new.last_seq().map_err(StoreError::read)?;
        // The last sequence number never decreases, because a reader may have seen it already.
        self.last.fetch_max(last, Ordering::AcqRel);
        self.incarnations.reload(&new);
        // The disk may have kept a batch that has failed.
        if let Some(usage) = new.sealed_usage(self.last_seq()) {
            self.usage.set(usage);
        }
        self.set_id(Some(new.id));
        *db = Some(new);
        Ok(())
    }

    fn quarantine_rows(&self, corrupt: Vec<KvPair>) -> Result<(), StoreError> {
        let rows = corrupt.len();
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        let db = db.as_mut().ok_or(StoreError::Closed)?;
        let keys: Vec<Key> = corrupt.iter().filter_map(|(raw, _)| Key::decode(raw).ok()).collect();
        let moved = db.quarantine_rows(corrupt, self.last_seq());
        moved.map_err(|source| StoreError::Commit { rows, source: Box::new(source) })?;
        self.set_id(Some(db.id));
        self.losses.add(keys, |name| db.ledger_record(name));
        self.quarantined_rows.fetch_add(rows as u64, Ordering::AcqRel);
        Ok(())
    }

    fn needs_reopening(&self) -> bool {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        db.as_ref().is_none_or(FjallStore::is_poisoned)
    }
}

impl Store for DiskStore {
    fn id(&self) -> Result<StoreId, StoreError> {
        self.id.lock().unwrap_or_else(PoisonError::into_inner).ok_or(StoreError::Closed)
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    fn read_only_reason(&self) -> Option<String> {
        self.read_only_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn is_damaged(&self) -> bool {
        self.damaged_parts.needs_restart()
    }

    fn is_displaced(&self) -> bool {
        self.is_displaced.load(Ordering::Acquire)
    }

    fn has_format_2(&self) -> bool {
        // A closed store cannot read its format. The method answers whether the store *may* have rows that older
        // releases cannot read, so it returns true in doubt.
        self.with_db(|db| Ok(db.format().has_format_2)).unwrap_or(true)
    }

    fn last_seq(&self) -> Seq {
        self.last.load(Ordering::Acquire)
    }

    fn seq_at_opening(&self) -> Option<Seq> {
        self.seq_at_opening
    }

    fn incarnation(&self, seq: Seq) -> Option<Incarnation> {
        self.incarnations.of_seq(seq)
    }

    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        self.with_db(|db| self.decode_row(db, key, db.rows.get(key.as_bytes()).map_err(StoreError::read)?))
    }

    fn at_one_moment(&self, read: &mut dyn FnMut(&dyn Moment)) {
        let done = self.with_db(|db| {
            read(&DiskMoment { store: self, db, snapshot: db.database.snapshot() });
            Ok(())
        });
        if done.is_err() {
            // Each read reports that the store is closed.
            read(&Present(self));
        }
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, StoreError> {
        self.with_db(|db| history::read(db, key, count, &self.damaged_records).map_err(StoreError::read))
    }

    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.with_db(|db| db.ledger_record(name).map_err(StoreError::read))
    }

    fn ledger_records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), StoreError> {
        self.with_db(|db| db.ledger_records(first, end, visit).map_err(StoreError::read))
    }

    fn encrypt_record(&self, name: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        self.with_db(|db| Ok(db.codec.encode(&ledger::key(name), 0, value).ok())).ok()?
    }

    fn decrypt_record(&self, name: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let (_, plain) = self.with_db(|db| Ok(db.codec.decode(&ledger::key(name), value).ok())).ok()??;
        Some(plain.into_owned())
    }

    fn is_ledger_current(&self) -> bool {
        self.sealed_usage().is_some()
    }

    fn commit_with_ledger(&self, writes: &BTreeMap<Key, Write>, ledger: &LedgerChanges) -> Result<Seq, StoreError> {
        if writes.is_empty() && ledger.is_empty() {
            return Ok(self.last_seq());
        }
        let failed = |source: Source| StoreError::Commit { rows: writes.len(), source };
        // A commit to an older copy would raise its sequence number, and so hide the loss from the next start.
        self.check_in_place().map_err(|error| failed(Box::new(error)))?;
        if self.needs_reopening() {
            // A failed commit reopens the database at once. If the database is unusable here, either that attempt has
            // failed, or a background thread of fjall has failed.
            self.damaged_parts.report_db_failure();
            self.reopen().map_err(|error| failed(Box::new(error)))?;
            // Opening may have recovered the rows of a failed commit. The engine made this batch without knowing them,
            // so the store refuses it.
            return Err(failed(Box::new(Reopened)));
        }
        self.backup_readers.end_abandoned(Instant::now());
        let before = self.last_seq();
        let written = self.with_db(|db| {
            let written =
                db.write(before, self.usage.read(), writes, ledger, &self.damaged_records, &self.incarnations);
            written.map_err(|source| failed(Box::new(source)))
        });
        if written.is_err() && self.needs_reopening() {
            // The database is reopened at once, so that the next read sees what is on disk. If that fails, the next
            // commit tries again.
            if let Err(error) = self.reopen() {
                let error: &dyn std::error::Error = &error;
                warn!(error, "the store could not be opened again after a failed write");
            }
        }
        let Written { last, added, removed } = written?;
        // This check follows the write, so that a successful commit proves that the write went into the store's
        // directory.
        self.check_in_place().map_err(|error| failed(Box::new(error)))?;
        if last > before {
            // Two files record the last sequence number, so that the next start can detect lost commits. The file in
            // the store's directory reveals a journal that has lost its end. The file outside it reveals a store that
            // was replaced by an older copy.
            if let Some(db) = &*self.db.read().unwrap_or_else(PoisonError::into_inner) {
                db.write_high_water(last);
            }
            self.high_water.write(last);
        }
        self.incarnations.committed(before + 1);
        self.damaged_records.remove_histories(writes);
        self.losses.on_commit(writes);
        self.usage.replace(removed, added);
        self.garbage.fetch_add(removed.bytes + removed.deleted_bytes, Ordering::AcqRel);
        self.last.store(last, Ordering::Release);
        Ok(last)
    }

    fn scan(&self, position: &Position, visit: &mut RowScanner<'_>) -> Result<Option<Position>, StoreError> {
        self.with_db(|db| db.scan(position, &self.damaged_records, visit).map_err(StoreError::read))
    }

    fn log(&self, after: Seq, until: Seq, limit: usize) -> Result<Vec<(Seq, Key)>, StoreError> {
        if after >= until {
            return Ok(Vec::new());
        }
        self.with_db(|db| db.log(after, until, limit).map_err(StoreError::read))
    }

    fn last_written(&self, limit: usize) -> Result<Vec<Key>, StoreError> {
        self.with_db(|db| db.last_written(limit).map_err(StoreError::read))
    }

    fn load(&self, visit: &RowVisitor<'_>) -> Result<(), StoreError> {
        if needs_rebuild(&self.folder)
            && let Err(error) = self.rebuild(&MarkedForRepair)
        {
            let error: &dyn std::error::Error = &error;
            error!(error, "a damaged store could not be copied: continuing with what can be read of it");
            finish_interrupted(&self.folder)?;
            self.reopen()?;
        }
        self.renew_options()?;
        let (corrupt, usage) = match self.sealed_usage() {
            Some(usage) => (Vec::new(), usage),
            None => self.verify_rows(visit)?,
        };
        self.usage.set(usage);
        self.losses.load(|key| matches!(self.read(key), Ok(Some(_))));
        let rows = corrupt.len();
        if rows > 0 {
            error!(rows, "quarantining corrupt rows; peers will send these documents again");
            let keys: Vec<_> = corrupt.iter().map(|(raw, _)| raw.clone()).collect();
            match self.quarantine_rows(corrupt) {
                // The corrupt rows can stay for now: no read returns them, and `quarantine_damaged` retries the move.
                Err(error) if error.fault() == StorageFault::DiskFull => {
                    keys.iter().for_each(|raw| self.damaged_records.add_row(raw));
                }
                moved => moved?,
            }
        }
        Ok(())
    }

    fn quarantine_damaged(&self, pending: &BTreeMap<Key, Write>) -> Result<Vec<Key>, StoreError> {
        let noted = self.damaged_records.take_rows();
        if noted.is_empty() {
            return Ok(Vec::new());
        }
        let is_pending = |raw: &[u8]| Key::decode(raw).is_ok_and(|key| pending.contains_key(&key));
        let corrupt = self.with_db(|db| {
            let noted = noted.into_iter().filter(|raw| !is_pending(raw));
            noted.filter_map(|raw| read_if_corrupt(db, raw).transpose()).collect::<Result<Vec<KvPair>, _>>()
        })?;
        let removed = Usage::of_damaged(corrupt.iter().map(|(_, value)| &**value));
        let keys: Vec<Key> = corrupt.iter().filter_map(|(raw, _)| Key::decode(raw).ok()).collect();
        let rows = corrupt.len();
        if rows > 0 {
            error!(rows, "quarantining corrupt rows; asking peers for these documents");
            self.quarantine_rows(corrupt)?;
            self.usage.replace(removed, Usage::default());
        }
        Ok(keys)
    }

    fn quarantine_history(&self, key: &Key) {
        self.damaged_records.add_history(key);
    }

    fn entries(&self) -> Result<BackupEntries, StoreError> {
        self.with_db(|db| Ok(self.backup_readers.add(db.entries())))
    }

    fn close(&self) {
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        self.backup_readers.end_all();
        self.set_id(None);
        let limit = if self.scrubber.damaged_file().is_some() { WRITE_OUT_TIMEOUT } else { CLOSE_TIMEOUT };
        db.take().into_iter().for_each(|closing| self.close_db(closing, limit));
    }

    fn usage(&self) -> Usage {
        self.usage.read()
    }

    fn footprint(&self) -> Footprint {
        self.with_db(|db| Ok(db.footprint(self.garbage.load(Ordering::Acquire)))).unwrap_or_default()
    }

    fn free_bytes(&self) -> u64 {
        free_bytes(&self.folder).unwrap_or(u64::MAX)
    }

    fn compact(&self) -> Result<(), StoreError> {
        let failed = |source: fjall::Error| StoreError::Commit { rows: 0, source: Box::new(source) };
        let garbage = self.garbage.load(Ordering::Acquire);
        let keyspaces = self.with_db(|db| {
            db.write_out(WRITE_OUT_TIMEOUT).and_then(|_| db.remove_replaced_tables()).map_err(failed)?;
            Ok(db.compactable())
        })?;
        for keyspace in keyspaces {
            // The compaction runs without the database's lock. Otherwise a thread that wants to replace the database
            // would wait for the compaction, and all readers would queue behind that thread.
            keyspace.major_compact().map_err(failed)?;
            self.with_db(|db| db.remove_replaced_tables().map_err(failed))?;
        }
        self.garbage.fetch_sub(garbage, Ordering::AcqRel);
        Ok(())
    }

    fn empty_journals(&self, is_urgent: bool) -> Result<(), StoreError> {
        // Emptying the journals closes the database. On a disk that takes no writes it could not be opened again, and
        // reads would fail too. So a test write comes first.
        if !self.has_long_journal() || probe_write(&self.folder).is_err() || self.check_in_place().is_err() {
            return Ok(());
        }
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        if !is_urgent && self.backup_readers.has_any() {
            return Ok(());
        }
        // A poisoned database is left as it is. The next commit reopens it, and returns an error that makes the driver
        // read the affected rows again.
        let Some(closing) = db.take_if(|db| !db.is_poisoned()) else { return Ok(()) };
        self.backup_readers.end_all();
        self.close_db(closing, WRITE_OUT_TIMEOUT);
        self.open_db(&mut db).inspect_err(|_| self.set_id(None))
    }

    fn verify(&self, mut extent: Extent) -> Result<bool, StoreError> {
        // One failed read is no damage, but a reason to look for an unreadable sector now.
        if self.has_failed_read.swap(false, Ordering::AcqRel) {
            self.scrubber.forget();
            extent = Extent::Everything;
        }
        let is_intact = self
            .scrubber
            .verify(extent, || self.with_db(|db| Ok(expected_batches(db))).unwrap_or_default())
            .map_err(StoreError::read)?;
        if !is_intact && !self.is_closed() {
            self.damaged_parts.report_verified();
        }
        Ok(is_intact && !self.is_damaged())
    }

    fn damaged_file(&self) -> Option<PathBuf> {
        self.scrubber.damaged_file()
    }

    fn losses(&self) -> std::sync::Arc<Losses> {
        self.losses.current()
    }

    fn report_unnamed_loss(&self) {
        self.losses.report_unnamed();
    }

    fn quarantined(&self) -> Quarantine {
        Quarantine {
            rows: self.quarantined_rows.load(Ordering::Acquire),
            stores: self.quarantined_stores.load(Ordering::Acquire),
        }
    }
}

/// Reads the row with the key `raw` again, and returns it if it still cannot be decoded. A commit may have replaced the
/// row since a read found it damaged.
fn read_if_corrupt(db: &FjallStore, raw: Vec<u8>) -> Result<Option<KvPair>, StoreError> {
    let value = db.rows.get(&raw).map_err(StoreError::read)?;
    let corrupt = value.filter(|value| db.decode(&raw, value).is_err());
    Ok(corrupt.map(|value| (raw.into(), value)))
}

/// The numbers of the last committed batches. The scrubber reports damage if the files end before those batches.
fn expected_batches(db: &FjallStore) -> Batches {
    let batches = db.batches();
    // `is_poisoned` takes the lock of fjall's journal, and so waits for a running commit. If that commit fails, the
    // journal may lack its batch, so the scrubber must not expect any batch.
    if db.is_poisoned() { Batches::default() } else { batches }
}

#[cfg(test)]
pub(crate) mod tests;
