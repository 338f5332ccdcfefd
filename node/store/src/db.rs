//! The fjall database of the disk store: keyspaces, batches and scans of raw keys and values.
//!
//! The database has five keyspaces:
//! - `rows` maps the key of each document to its row and sequence number.
//! - `history` has the Automerge histories of documents.
//! - `log` is the change log. It maps a sequence number to the key of the document that changed.
//! - `meta` has the store's id and format, and the sync engine's own records (its *ledger*).
//! - `quarantine` keeps damaged rows and histories.
//!
//! What to do about damage is decided in `disk` and `rebuild`.

mod compaction;
mod create;
mod data_key;
mod error;
pub(crate) mod history;
mod incarnations;
pub(crate) mod ledger;
mod options;
mod quarantine;
mod verify;

pub(crate) use data_key::{META_DATA_KEY, data_key_copies};
pub(crate) use error::{OpenError, is_damage, is_disk_failure};
pub(crate) use incarnations::Incarnations;

use crate::codec::{self, BackupEntry, Codec, DecodeError};
use crate::damage::DamagedRecords;
use crate::encryption::at_rest::{StoreKeys, WrappedKey};
use crate::fail_point::{FailPoint, is_armed, reach};
use crate::fjall_files::{self, Batches, Space, journal};
use crate::format::{self, Format};
use crate::{Position, Row, RowScanner, Seq, StoreError, StoreId, Usage, high_water};
use error::{BatchSkipped, EnginePanicked};
use fjall::{
    AbstractTree as _, CompressionType, Database, Guard, Keyspace, OwnedWriteBatch, PersistMode, Readable as _, Slice,
};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use peat_node_core::docs::row;
use peat_node_core::event::{LedgerChanges, Write, in_feed_order};
use peat_node_core::ids::Key;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::{error, info};

/// Bytes of blocks cached in memory, over all keyspaces.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;

/// Limit for the total size of full journals. It is fjall's minimum, the size of one journal. At this limit fjall
/// flushes the memtables that keep a full journal from being deleted. So one full journal and the current one may
/// exist: 128 MiB.
const JOURNAL_BYTES: u64 = 64 * 1024 * 1024;

/// fjall's worker threads. The first one flushes memtables. It passes compactions on to the others, and spins while all
/// of them are busy. With two threads, that spinning takes a fifth of the CPU time of an import, so the store uses
/// three.
const WORKERS: usize = 3;

/// Open files kept for reuse.
const OPEN_FILES: usize = 256;

/// While a store is copied, a batch ends once it has this many rows, or `COPY_BATCH_BYTES` bytes.
const COPY_BATCH_ROWS: usize = 1024;
const COPY_BATCH_BYTES: usize = 4 << 20;

pub(crate) const META_FORMAT: &str = "format";
const META_ID: &str = "id";
pub(crate) const META_LAST: &str = "last";
pub(crate) const META_STORES: &str = "stores-set-aside";

/// Result of [`FjallStore::write`].
pub(crate) struct Written {
    /// The last sequence number assigned.
    pub(crate) last: Seq,
    pub(crate) added: Usage,
    pub(crate) removed: Usage,
}

/// An open fjall database.
pub(crate) struct FjallStore {
    pub(crate) id: StoreId,
    pub(crate) codec: Codec,
    /// The format that the keyspace `meta` recorded when the store was opened.
    format: Format,
    /// Whether [`FjallStore::raise_to_format_2`] has raised the format since then.
    is_format_raised: AtomicBool,
    folder: PathBuf,
    /// The device and inode of the lock file that fjall keeps open. `is_displaced` compares them with those of the file
    /// that is in the folder now.
    lock_file: Option<(u64, u64)>,
    /// The number that the folder's file `high-water` had when this process last read or wrote it.
    high_water: AtomicU64,
    pub(crate) database: Database,
    pub(crate) rows: Keyspace,
    pub(crate) history: Keyspace,
    pub(crate) log: Keyspace,
    pub(crate) meta: Keyspace,
    pub(crate) quarantine: Keyspace,
}

impl FjallStore {
    /// As [`Self::open`], but verifies the tables first.
    pub(crate) fn verify_and_open(folder: &Path, keys: &StoreKeys) -> Result<Self, OpenError> {
        // The files of another release would look damaged.
        format::check(folder).map_err(OpenError::Fatal)?;
        fjall_files::verify_tables(folder).map_err(|error| OpenError::new(folder, error.into()))?;
        let db = Self::open(folder, keys)?;
        // A journal that has lost its end looks intact. The file `high-water` records the last committed sequence
        // number outside the journal, and so reveals the loss.
        if db.last_seq().is_ok_and(|last| last < high_water::read(folder)) {
            return Err(OpenError::Damaged(Box::new(io::Error::other(
                "the journal lacks acknowledged writes at its end",
            ))));
        }
        Ok(db)
    }

    pub(crate) fn open(folder: &Path, keys: &StoreKeys) -> Result<Self, OpenError> {
        // fjall panics on some damaged files. That must not end the process.
        match std::panic::catch_unwind(|| Self::open_checked(folder, keys)) {
            Ok(opened) => opened,
            Err(_) => Err(OpenError::Damaged(Box::new(EnginePanicked))),
        }
    }

    fn open_checked(folder: &Path, keys: &StoreKeys) -> Result<Self, OpenError> {
        let fatal = |source: io::Error| OpenError::Fatal(StoreError::open(folder, source));
        if !folder.exists() {
            create::create(folder, |new| Self::open_unchecked(new, &StoreKeys::default()).is_ok());
        }
        durable::create_folder(folder, DEFAULT_FOLDER_MODE).map_err(|error| fatal(error.source))?;
        format::check_and_repair(folder).map_err(OpenError::Fatal)?;
        fjall_files::remove_nfs_leftovers(folder);
        let resynced = journal::resync(folder);
        // An unreadable sector makes both `resync` and `verify` fail. The error of `verify` is returned first, because
        // it reports damage, which can be repaired. An error of `resync` is fatal.
        let first_rows = fjall_files::verify(folder).map_err(|error| OpenError::new(folder, error.into()))?;
        resynced.map_err(fatal)?;
        let db = Self::open_unchecked(folder, keys)?;
        // fjall silently skips the journal's first batch if damage has lowered its sequence number. So the open store
        // must be checked for the rows of that batch.
        for (key, seq) in first_rows {
            let row = db.rows.get(key).map_err(|error| OpenError::new(folder, error))?;
            if row.and_then(|row| codec::unchecked_seq(&row)).is_none_or(|found| found < seq) {
                return Err(OpenError::Damaged(Box::new(BatchSkipped)));
            }
        }
        Ok(db)
    }

    fn open_unchecked(folder: &Path, keys: &StoreKeys) -> Result<Self, OpenError> {
        let failed = |error| OpenError::new(folder, error);
        let builder = Database::builder(folder).cache_size(CACHE_BYTES).worker_threads(WORKERS);
        let builder = builder.max_cached_files(Some(OPEN_FILES)).max_journaling_size(JOURNAL_BYTES);
        // The journal is not compressed, because this crate must be able to parse a damaged one without fjall.
        let builder = builder.manual_journal_persist(true).journal_compression(CompressionType::None);
        let database = builder.open().map_err(failed)?;
        // A keyspace that exists keeps its options.
        let keyspace = |space: Space| database.keyspace(space.name(), || options::of(space)).map_err(failed);
        let mut db = Self {
            id: StoreId::default(),
            codec: Codec::default(),
            format: Format::NEW,
            is_format_raised: AtomicBool::new(false),
            folder: folder.to_owned(),
            lock_file: lock_file(folder).ok(),
            high_water: AtomicU64::new(high_water::read(folder)),
            rows: keyspace(Space::Rows)?,
            history: keyspace(Space::History)?,
            log: keyspace(Space::Log)?,
            meta: keyspace(Space::Meta)?,
            quarantine: keyspace(Space::Quarantine)?,
            database,
        };
        if let Some(found) = db.meta.get(META_FORMAT).map_err(failed)? {
            db.format = Format::parse(&found, folder).map_err(OpenError::Fatal)?;
        }
        db.id = db.read_or_create_id().map_err(failed)?;
        db.unlock(keys)?;
        format::record(folder, db.format().number());
        // fjall keeps a journal until all memtables with its data are written to tables. `meta` and `quarantine` may
        // change so seldom that they would keep an old journal for long, so their memtables are written out here.
        //
        // For `meta` that happens only once. Each process adds its random id to `meta`, so every start would otherwise
        // have to write a table, perhaps on a full disk.
        if db.meta.table_count() == 0 {
            db.meta.rotate_memtable().map_err(failed)?;
        }
        db.quarantine.rotate_memtable().map_err(failed)?;
        Ok(db)
    }

    fn read_or_create_id(&self) -> fjall::Result<StoreId> {
        if let Some(id) = self.meta.get(META_ID)?.and_then(|found| StoreId::try_from(&*found).ok()) {
            return Ok(id);
        }
        let id = uuid::Uuid::new_v4().into_bytes();
        self.set_meta([(META_FORMAT, &self.format.number().to_be_bytes()), (META_ID, &id)])?;
        Ok(id)
    }

    /// The present format.
    pub(crate) fn format(&self) -> Format {
        let has_format_2 = self.format.has_format_2 || self.is_format_raised.load(Ordering::Acquire);
        Format { is_encrypted: self.codec.encrypts(), has_format_2, ..self.format }
    }

    /// Raises the store's format durably, so that earlier releases refuse the store. Document format 2 adds value types
    /// that they cannot read, so they would quarantine such rows as damaged.
    pub(crate) fn raise_to_format_2(&self) -> fjall::Result<()> {
        if self.format().has_format_2 {
            return Ok(());
        }
        let number = Format { has_format_2: true, ..self.format() }.number();
        // The file `format` is written before `meta`, because an earlier release checks that file before it changes
        // anything in the store.
        format::write(&self.folder, number)?;
        self.set_meta([(META_FORMAT, &number.to_be_bytes())])?;
        self.is_format_raised.store(true, Ordering::Release);
        Ok(())
    }

    /// Writes values to the keyspace `meta`, atomically and durably.
    fn set_meta<const N: usize>(&self, values: [(&str, &[u8]); N]) -> fjall::Result<()> {
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncAll));
        values.into_iter().for_each(|(name, value)| batch.insert(&self.meta, name, value));
        batch.commit()
    }

    #[cfg(test)]
    pub(crate) fn set_format(&self, format: u32) {
        self.set_meta([(META_FORMAT, &format.to_be_bytes())]).unwrap();
    }

    /// Takes over the id of a store that was copied completely.
    pub(crate) fn set_id(&mut self, id: StoreId) -> fjall::Result<()> {
        self.id = id;
        self.set_meta([(META_ID, &id)])
    }

    /// Adds a new store id to `batch`, and records `last` so that no sequence number up to it is assigned again.
    ///
    /// The store needs a new id when it quarantines rows, because the change log does not show that their documents
    /// have disappeared. The new id invalidates the positions of readers in that log.
    pub(crate) fn replace_id(&self, batch: &mut OwnedWriteBatch, last: Seq) -> StoreId {
        let id = uuid::Uuid::new_v4().into_bytes();
        batch.insert(&self.meta, META_ID, id);
        batch.insert(&self.meta, META_LAST, last.to_be_bytes());
        id
    }

    /// Whether the store has the table options of an earlier release, and is so large that they slow it down. With
    /// those options, the index of a large table is one block that does not fit into the cache.
    ///
    /// fjall cannot change the options of a keyspace, so only a copy helps. An uncompressed store is never copied,
    /// because the copy would prevent a rollback to the release that created the store.
    pub(crate) fn has_outgrown_its_options(&self) -> bool {
        let is_partitioned =
            self.rows.config.index_block_partitioning_policy.iter().all(|is_partitioned| *is_partitioned);
        self.format.is_compressed && !is_partitioned && self.rows.disk_space() > 2 * options::TABLE_BYTES
    }

    /// Whether somebody has removed or replaced the folder. Writes to the open files then still succeed, but no later
    /// process finds them. False if the disk cannot tell.
    pub(crate) fn is_displaced(&self) -> bool {
        self.has_other_lock_file() || self.has_older_high_water()
    }

    /// Records `last` in the folder's file `high-water`. The store works without that file, so a failure is ignored.
    pub(crate) fn write_high_water(&self, last: Seq) {
        if high_water::write(&self.folder, last).is_ok() {
            self.high_water.store(last, Ordering::Release);
        }
    }

    /// `cp` and `rsync` can put an older copy into the folder and leave the lock file as it is. A missing or damaged
    /// `high-water` reads as 0, and proves nothing.
    fn has_older_high_water(&self) -> bool {
        let expected = self.high_water.load(Ordering::Acquire);
        (1..expected).contains(&high_water::read(&self.folder))
    }

    fn has_other_lock_file(&self) -> bool {
        match (self.lock_file, lock_file(&self.folder)) {
            (None, _) => false,
            (Some(opened), Ok(found)) => found != opened,
            (Some(_), Err(error)) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Whether fjall refuses writes after a failed one. fjall has no query for that state, so this calls `persist`
    /// without a sync and checks the error.
    pub(crate) fn is_poisoned(&self) -> bool {
        matches!(self.database.persist(PersistMode::Buffer), Err(fjall::Error::Poisoned))
    }

    /// The numbers that fjall has given to the newest batch of rows in the memtables, and to the newest one in the
    /// tables.
    pub(crate) fn batches(&self) -> Batches {
        Batches {
            in_memory: self.rows.tree.get_highest_memtable_seqno(),
            in_tables: self.rows.tree.get_highest_persisted_seqno(),
        }
    }

    /// Counts the rows in the keyspace `quarantine`. The history records in that keyspace do not count.
    pub(crate) fn quarantined_rows(&self) -> fjall::Result<u64> {
        let keys = self.quarantine.iter().map(Guard::key);
        keys.map(|key| key.map(|key| u64::from(codec::document_of_record(&key).is_none()))).sum()
    }

    /// The last sequence number assigned. The last entry of the log normally has it. If the row of that entry was
    /// quarantined or removed, the entry is gone, and `meta` has the number.
    pub(crate) fn last_seq(&self) -> fjall::Result<Seq> {
        let noted = self.meta.get(META_LAST)?.and_then(|value| codec::unchecked_seq(&value)).unwrap_or(0);
        let Some(guard) = self.log.last_key_value() else { return Ok(noted) };
        Ok(codec::unchecked_seq(&guard.key()?).unwrap_or(0).max(noted))
    }

    /// Prevents numbers up to `last` from being assigned again.
    pub(crate) fn set_last_seq(&self, last: Seq) -> fjall::Result<()> {
        self.set_meta([(META_LAST, &last.to_be_bytes())])
    }

    /// Raises the count of quarantined stores to `at_least` and returns it.
    pub(crate) fn raise_quarantined_stores(&self, at_least: u64) -> fjall::Result<u64> {
        let before = self.meta.get(META_STORES)?.and_then(|value| codec::unchecked_seq(&value)).unwrap_or(0);
        if at_least > before {
            self.set_meta([(META_STORES, &at_least.to_be_bytes())])?;
        }
        Ok(before.max(at_least))
    }

    /// Writes all rows and ledger records in one synced batch. `usage` is the store's usage before this batch.
    ///
    /// Each write that readers can see gets the next sequence number after `last`, and an entry in the change log. Any
    /// other write keeps the row's number, which is 0 if the row has no log entry. An empty row removes the key from
    /// the store. A delete is different: it writes a tombstone, which is a row like any other.
    pub(crate) fn write(
        &self,
        last: Seq,
        usage: Usage,
        writes: &BTreeMap<Key, Write>,
        ledger: &LedgerChanges,
        damaged: &DamagedRecords,
        incarnations: &Incarnations,
    ) -> fjall::Result<Written> {
        if !self.format().has_format_2 && writes.values().any(|write| row::has_format_2(&write.row)) {
            self.raise_to_format_2()?;
            info!("the store gets its first document of format 2, so releases up to 753cf511 cannot open it any more");
        }
        // fjall normally writes and syncs in one call. The fail point skips the sync, so that a test can kill the
        // process between the two.
        let durability = if is_armed(FailPoint::BeforeSync) { PersistMode::Buffer } else { PersistMode::SyncData };
        let mut batch = self.database.batch().durability(Some(durability));
        incarnations.record(self, &mut batch, last + 1);
        let mut last = last;
        let mut added = Usage::default();
        let mut removed = Usage::default();
        let mut has_removed = false;
        for (key, write) in in_feed_order(writes) {
            let before = self.rows.get(key.as_bytes())?;
            let old = before.as_ref().and_then(|value| codec::unchecked_seq(value)).unwrap_or(0);
            removed.add(before.as_ref().map(|value| self.usage(key.as_bytes(), value)).unwrap_or_default());
            history::write(self, &mut batch, key, write.history.as_ref(), damaged)?;
            if write.row.is_empty() {
                batch.remove(&self.rows, key.as_bytes());
                batch.remove(&self.log, old.to_be_bytes());
                has_removed = true;
                continue;
            }
            added.add(Usage::of_row(&write.row));
            let seq = if write.visible { last + 1 } else { old };
            if write.visible {
                last = seq;
                // The same batch removes the old entry, so that a document never has two log entries.
                if old != 0 {
                    batch.remove(&self.log, old.to_be_bytes());
                }
                batch.insert(&self.log, seq.to_be_bytes(), key.as_bytes());
            }
            batch.insert(&self.rows, key.as_bytes(), self.encode(key.as_bytes(), seq, &write.row)?);
        }
        // The log may have lost its last entry, whose number must not be assigned again.
        if has_removed {
            batch.insert(&self.meta, META_LAST, last.to_be_bytes());
        }
        self.write_ledger(&mut batch, ledger, incarnations.own, last, usage.replaced(removed, added));
        reach(FailPoint::BeforeJournal);
        batch.commit()?;
        reach(FailPoint::BeforeSync);
        reach(FailPoint::AfterSync);
        if is_armed(FailPoint::WritingTables) && self.rows.sealed_memtable_count() > 0 {
            reach(FailPoint::WritingTables);
        }
        Ok(Written { last, added, removed })
    }

    pub(crate) fn scan(
        &self,
        position: &Position,
        damaged: &DamagedRecords,
        visit: &mut RowScanner<'_>,
    ) -> fjall::Result<Option<Position>> {
        let snapshot = self.database.snapshot();
        let mut rows = snapshot.range(&self.rows, position.bounds());
        while let Some(guard) = if position.is_descending { rows.next_back() } else { rows.next() } {
            let (raw, value) = guard.into_inner()?;
            let Ok((seq, row)) = self.codec.decode(&raw, &value) else {
                error!("a corrupt row is skipped in a scan");
                damaged.add_row(&raw);
                continue;
            };
            if visit(&raw, seq, &row).is_break() {
                return Ok(Some(position.after(&raw)));
            }
        }
        Ok(None)
    }

    pub(crate) fn log(&self, after: Seq, until: Seq, limit: usize) -> fjall::Result<Vec<(Seq, Key)>> {
        let bounds = (Bound::Excluded(after.to_be_bytes()), Bound::Included(until.to_be_bytes()));
        let mut entries = Vec::new();
        for guard in self.log.range(bounds).take(limit) {
            let (raw, value) = guard.into_inner()?;
            // An entry that cannot be decoded identifies no document, so it is skipped.
            if let (Some(seq), Ok(key)) = (codec::unchecked_seq(&raw), Key::decode(&value)) {
                entries.push((seq, key));
            }
        }
        Ok(entries)
    }

    pub(crate) fn last_written(&self, limit: usize) -> fjall::Result<Vec<Key>> {
        let mut keys = Vec::new();
        for guard in self.log.iter().rev().take(limit) {
            keys.extend(Key::decode(&guard.value()?));
        }
        Ok(keys)
    }

    fn usage(&self, key: &[u8], value: &[u8]) -> Usage {
        self.codec.decode(key, value).map_or_else(|_| Usage::of_damaged([value]), |(_, row)| Usage::of_row(&row))
    }

    fn encode(&self, key: &[u8], seq: Seq, body: &[u8]) -> fjall::Result<Vec<u8>> {
        Ok(self.codec.encode(key, seq, body).map_err(io::Error::other)?)
    }

    pub(crate) fn decode(&self, key: &[u8], value: &[u8]) -> Result<Row, DecodeError> {
        self.codec.decode(key, value).map(|(seq, row)| Row { seq, bytes: row.into_owned() })
    }

    /// Returns everything that a backup needs, from a snapshot that is taken now.
    pub(crate) fn entries(&self) -> impl Iterator<Item = fjall::Result<BackupEntry>> + Send + use<> {
        let snapshot = self.database.snapshot();
        let parts = |guard: Guard| guard.into_inner().map(|(key, value)| (key.to_vec(), value.to_vec()));
        let rows =
            snapshot.iter(&self.rows).map(move |guard| parts(guard).map(|(key, value)| BackupEntry::Row(key, value)));
        let history = snapshot.iter(&self.history);
        let history = history.map(move |guard| parts(guard).map(|(key, value)| BackupEntry::History(key, value)));
        let data_key = self.wrapped_data_keys().into_iter().take(1);
        data_key.map(|wrapped| Ok(BackupEntry::DataKey(wrapped.bytes().to_vec()))).chain(rows).chain(history)
    }

    /// Writes entries of a backup; they are durable after [`FjallStore::sync`].
    pub(crate) fn import(&self, entries: Vec<BackupEntry>) -> fjall::Result<()> {
        let mut batch = self.database.batch().durability(Some(PersistMode::Buffer));
        for entry in entries {
            match entry {
                BackupEntry::Row(key, value) => self.insert_row(&mut batch, key, value),
                BackupEntry::History(key, value) => batch.insert(&self.history, key, value),
                BackupEntry::DataKey(bytes) => {
                    WrappedKey::parse(&bytes).map_or(Ok(()), |wrapped| self.write_data_key(&wrapped))?;
                }
            }
        }
        batch.commit()
    }

    /// Inserts an encoded row. Only an intact row gets a log entry, because the sequence number of a damaged row may be
    /// wrong.
    pub(crate) fn insert_row(&self, batch: &mut OwnedWriteBatch, key: impl Into<Slice>, value: impl Into<Slice>) {
        let key: Slice = key.into();
        let value: Slice = value.into();
        let seq = codec::unchecked_seq(&value).filter(|seq| *seq != 0);
        if let Some(seq) = seq
            && codec::is_intact(&key, &value)
        {
            batch.insert(&self.log, seq.to_be_bytes(), key.clone());
        }
        batch.insert(&self.rows, key, value);
    }

    pub(crate) fn sync(&self) -> fjall::Result<()> {
        self.database.persist(PersistMode::SyncAll)
    }

    pub(crate) const fn keyspace(&self, space: Space) -> &Keyspace {
        self.keyspaces()[space.index()]
    }

    const fn keyspaces(&self) -> [&Keyspace; 5] {
        [&self.rows, &self.history, &self.log, &self.meta, &self.quarantine]
    }

    /// Writes all memtables to disk. Returns false if that takes longer than `limit`. Nothing is lost then, because the
    /// journal still has the unwritten rows.
    pub(crate) fn write_out(&self, limit: Duration) -> fjall::Result<bool> {
        let keyspaces = self.keyspaces();
        for keyspace in keyspaces {
            keyspace.rotate_memtable()?;
        }
        let began = Instant::now();
        while keyspaces.iter().any(|keyspace| keyspace.sealed_memtable_count() > 0) {
            if self.is_poisoned() || began.elapsed() > limit {
                return Ok(false);
            }
            // fjall writes on its own threads and offers nothing to wait for.
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(true)
    }
}

/// The device and inode of the lock file in `folder`.
fn lock_file(folder: &Path) -> io::Result<(u64, u64)> {
    let found = std::fs::metadata(folder.join(fjall_files::LOCK_FILE))?;
    Ok((found.dev(), found.ino()))
}

/// Counts rows and bytes of a batch while a store is copied.
#[derive(Default)]
pub(crate) struct BatchSize {
    rows: usize,
    bytes: usize,
}

impl BatchSize {
    /// Counts one more row. Returns whether the batch is full with it, and then starts again.
    pub(crate) fn add(&mut self, bytes: usize) -> bool {
        self.rows += 1;
        self.bytes += bytes;
        let is_full = self.rows >= COPY_BATCH_ROWS || self.bytes >= COPY_BATCH_BYTES;
        if is_full {
            *self = Self::default();
        }
        is_full
    }
}
