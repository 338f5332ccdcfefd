//! A store in memory, for tests of everything above the disk. Its commits can be made to fail or wait.

use crate::codec::{BackupEntry, encode_plain, record_key};
use crate::{
    BackupEntries, Footprint, Incarnation, Position, Quarantine, Row, RowScanner, RowVisitor, Seq, Store, StoreError,
    StoreId, Usage,
};
use peat_node_core::event::{History, LedgerChanges, Write, in_feed_order};
use peat_node_core::ids::Key;
use peat_node_core::rows::LedgerVisitor;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
struct Tables {
    rows: BTreeMap<Key, Row>,
    history: BTreeMap<(Key, u16), Vec<u8>>,
    log: BTreeMap<Seq, Key>,
    last: Seq,
    quarantine: BTreeMap<Key, Row>,
    ledger: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Whether the last commit had records of the ledger.
    is_sealed: bool,
}

impl Tables {
    fn write(&mut self, writes: &BTreeMap<Key, Write>, ledger: &LedgerChanges) -> Seq {
        self.is_sealed = !ledger.is_empty();
        for (name, value) in ledger.iter() {
            match value {
                Some(value) => self.ledger.insert(name.to_vec(), value.to_vec()),
                None => self.ledger.remove(name),
            };
        }
        for (key, write) in in_feed_order(writes) {
            let old = self.rows.get(key).map_or(0, |row| row.seq);
            let seq = if write.visible { self.last + 1 } else { old };
            if write.visible {
                self.last = seq;
                self.log.remove(&old);
                self.log.insert(seq, key.clone());
            }
            self.rows.insert(key.clone(), Row { seq, bytes: write.row.clone() });
            if write.row.is_empty() {
                self.rows.remove(key);
                self.log.remove(&old);
            }
            self.write_history(key, write.history.as_ref());
        }
        self.last
    }

    fn write_history(&mut self, key: &Key, history: Option<&History>) {
        match history {
            None => {}
            Some(History::Append { number, record }) => {
                self.history.insert((key.clone(), *number), record.clone());
            }
            Some(History::Replace { saved, records }) => {
                (0..*records).for_each(|number| drop(self.history.remove(&(key.clone(), number))));
                if !saved.is_empty() {
                    self.history.insert((key.clone(), 0), saved.clone());
                }
            }
        }
    }
}

/// A [`Store`] in memory.
#[derive(Debug)]
pub struct MemoryStore {
    id: StoreId,
    tables: Mutex<Tables>,
    fails_commits: AtomicBool,
    keeps_failed_commits: AtomicBool,
    gate: Gate,
    commits: AtomicUsize,
    log_reads: AtomicUsize,
    free_bytes: AtomicU64,
    /// How the names end at which the ledger cannot be read.
    unreadable: Mutex<Option<Vec<u8>>>,
}

/// Holds commits back while it is closed.
#[derive(Debug, Default)]
struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    waiting: AtomicUsize,
}

impl Gate {
    fn pass(&self) {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        let is_closed = self.is_closed.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.opened.wait_while(is_closed, |is_closed| *is_closed));
        self.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self {
            id: uuid::Uuid::new_v4().into_bytes(),
            tables: Mutex::default(),
            fails_commits: AtomicBool::default(),
            keeps_failed_commits: AtomicBool::default(),
            gate: Gate::default(),
            commits: AtomicUsize::default(),
            free_bytes: AtomicU64::new(u64::MAX),
            log_reads: AtomicUsize::default(),
            unreadable: Mutex::default(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("made to fail by the test")]
struct Injected;

impl MemoryStore {
    /// Sets the result of [`Store::free_bytes`].
    pub fn set_free_bytes(&self, bytes: u64) {
        self.free_bytes.store(bytes, Ordering::Release);
    }

    /// Makes reads of the ledger fail whose first name ends like this. None: all work again.
    pub fn fail_ledger_reads(&self, end: Option<&[u8]>) {
        *self.unreadable.lock().unwrap_or_else(PoisonError::into_inner) = end.map(<[u8]>::to_vec);
    }

    fn check_ledger(&self, name: &[u8]) -> Result<(), StoreError> {
        let unreadable = self.unreadable.lock().unwrap_or_else(PoisonError::into_inner);
        if unreadable.as_ref().is_some_and(|end| name.ends_with(end)) {
            Err(StoreError::read(Injected))
        } else {
            Ok(())
        }
    }

    /// Makes all following commits fail, or succeed again.
    pub fn fail_commits(&self, fail: bool) {
        self.fails_commits.store(fail, Ordering::Release);
    }

    /// Whether the rows of failed commits are stored nevertheless, as may happen on a disk.
    pub fn keep_failed_commits(&self, keep: bool) {
        self.keeps_failed_commits.store(keep, Ordering::Release);
    }

    /// Makes all following commits wait, or lets all of them continue.
    pub fn hold_commits(&self, hold: bool) {
        *self.gate.is_closed.lock().unwrap_or_else(PoisonError::into_inner) = hold;
        self.gate.opened.notify_all();
    }

    /// Number of commits that wait.
    pub fn waiting_commits(&self) -> usize {
        self.gate.waiting.load(Ordering::Acquire)
    }

    /// Number of successful commits.
    pub fn commits(&self) -> usize {
        self.commits.load(Ordering::Acquire)
    }

    /// Number of calls of [`Store::log`].
    pub fn log_reads(&self) -> usize {
        self.log_reads.load(Ordering::Acquire)
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store for MemoryStore {
    fn id(&self) -> Result<StoreId, StoreError> {
        // Changes when rows are quarantined, as on a disk.
        let quarantined = self.tables().quarantine.len() as u128;
        Ok(u128::from_be_bytes(self.id).wrapping_add(quarantined).to_be_bytes())
    }

    fn is_closed(&self) -> bool {
        false
    }

    fn read_only_reason(&self) -> Option<String> {
        None
    }

    fn is_damaged(&self) -> bool {
        false
    }

    fn has_format_2(&self) -> bool {
        self.tables().rows.values().any(|row| peat_node_core::docs::row::has_format_2(&row.bytes))
    }

    fn last_seq(&self) -> Seq {
        self.tables().last
    }

    fn incarnation(&self, _: Seq) -> Option<Incarnation> {
        Some(Incarnation::default())
    }

    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        Ok(self.tables().rows.get(key).cloned())
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, StoreError> {
        let tables = self.tables();
        let records = (0..count).map(|number| tables.history.get(&(key.clone(), number)).map(Vec::as_slice));
        Ok(records.collect::<Option<Vec<_>>>().map(|records| records.concat()))
    }

    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.check_ledger(name)?;
        Ok(self.tables().ledger.get(name).cloned())
    }

    fn ledger_records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), StoreError> {
        self.check_ledger(first)?;
        for (name, value) in self.tables().ledger.range::<[u8], _>((Bound::Included(first), Bound::Excluded(end))) {
            if visit(name, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn is_ledger_current(&self) -> bool {
        self.tables().is_sealed
    }

    fn commit_with_ledger(&self, writes: &BTreeMap<Key, Write>, ledger: &LedgerChanges) -> Result<Seq, StoreError> {
        if self.fails_commits.load(Ordering::Acquire) {
            if self.keeps_failed_commits.load(Ordering::Acquire) {
                self.tables().write(writes, ledger);
            }
            return Err(StoreError::Commit { rows: writes.len(), source: Box::new(Injected) });
        }
        self.gate.pass();
        self.commits.fetch_add(1, Ordering::AcqRel);
        Ok(self.tables().write(writes, ledger))
    }

    fn scan(&self, position: &Position, visit: &mut RowScanner<'_>) -> Result<Option<Position>, StoreError> {
        let tables = self.tables();
        let bounds = position.bounds();
        let mut rows: Vec<_> =
            tables.rows.iter().filter(|(key, _)| bounds.contains(&key.as_bytes().to_vec())).collect();
        if position.is_descending {
            rows.reverse();
        }
        let last = rows.into_iter().find(|(key, row)| visit(key.as_bytes(), row.seq, &row.bytes).is_break());
        Ok(last.map(|(key, _)| position.after(key.as_bytes())))
    }

    fn log(&self, after: Seq, until: Seq, limit: usize) -> Result<Vec<(Seq, Key)>, StoreError> {
        self.log_reads.fetch_add(1, Ordering::AcqRel);
        if after >= until {
            return Ok(Vec::new());
        }
        let tables = self.tables();
        let entries = tables.log.range((Bound::Excluded(after), Bound::Included(until)));
        Ok(entries.take(limit).map(|(seq, key)| (*seq, key.clone())).collect())
    }

    fn last_written(&self, limit: usize) -> Result<Vec<Key>, StoreError> {
        Ok(self.tables().log.values().rev().take(limit).cloned().collect())
    }

    fn load(&self, visit: &RowVisitor<'_>) -> Result<(), StoreError> {
        let mut guard = self.tables();
        let tables = &mut *guard;
        let rejected = tables.rows.extract_if(.., |key, row| !visit(key.clone(), &row.bytes));
        for (key, row) in rejected {
            tables.is_sealed = false;
            tables.log.remove(&row.seq);
            tables.quarantine.insert(key, row);
        }
        Ok(())
    }

    fn quarantine_damaged(&self, _: &BTreeMap<Key, Write>) -> Result<Vec<Key>, StoreError> {
        Ok(Vec::new())
    }

    fn quarantine_history(&self, _: &Key) {}

    fn entries(&self) -> Result<BackupEntries, StoreError> {
        let tables = self.tables();
        let rows = tables.rows.iter().map(|(key, row)| {
            let raw = key.as_bytes().to_vec();
            let value = encode_plain(&raw, row.seq, &row.bytes);
            BackupEntry::Row(raw, value)
        });
        let history = tables.history.iter().map(|((key, number), chunk)| {
            let raw = record_key(key, *number);
            let value = encode_plain(&raw, 0, chunk);
            BackupEntry::History(raw, value)
        });
        let entries: Vec<_> = rows.chain(history).map(Ok).collect();
        Ok(Box::new(entries.into_iter()))
    }

    fn close(&self) {}

    fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        self.tables().rows.values().for_each(|row| usage.add(Usage::of_row(&row.bytes)));
        usage
    }

    fn footprint(&self) -> Footprint {
        Footprint::default()
    }

    fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Acquire)
    }

    fn compact(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn empty_journals(&self, _: bool) -> Result<(), StoreError> {
        Ok(())
    }

    fn verify(&self, _: crate::Extent) -> Result<bool, StoreError> {
        Ok(true)
    }

    fn damaged_file(&self) -> Option<std::path::PathBuf> {
        None
    }

    fn losses(&self) -> std::sync::Arc<crate::Losses> {
        std::sync::Arc::default()
    }

    fn report_unnamed_loss(&self) {}

    fn quarantined(&self) -> Quarantine {
        Quarantine { rows: self.tables().quarantine.len() as u64, stores: 0 }
    }
}
