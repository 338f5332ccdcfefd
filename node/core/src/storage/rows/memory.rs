//! An in-memory store for the simulator and for tests of the core.

use super::{LedgerVisitor, Loader, ReadError, RowSummary, Rows, StoredLedger};
use crate::base::ids::Key;
use crate::storage::ledger::{LedgerChanges, Table};
use crate::storage::write::{History, Write};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::rc::Rc;

/// Small, so that tests have several pages.
const PAGE_ROWS: usize = 16;

/// The rows and history records of one node.
#[derive(Debug, Default)]
pub struct MemoryRows {
    /// Encoded rows.
    pub rows: BTreeMap<Key, Vec<u8>>,
    /// History records by document and number.
    pub history: BTreeMap<(Key, u16), Vec<u8>>,
    /// See [`Loader::is_ledger_current`].
    pub is_ledger_current: bool,
    records: Rc<Records>,
}

/// A copy of the disk, which shares nothing with it.
impl Clone for MemoryRows {
    fn clone(&self) -> Self {
        Self {
            rows: self.rows.clone(),
            history: self.history.clone(),
            is_ledger_current: self.is_ledger_current,
            records: Rc::new(Records::clone(&self.records)),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Records {
    values: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
    is_unreadable: Cell<bool>,
    /// The number of a single read that fails.
    failing_read: Cell<Option<usize>>,
    reads: Cell<usize>,
}

impl Records {
    fn count_read(&self) -> Result<(), ReadError> {
        let number = self.reads.replace(self.reads.get() + 1);
        let fails = self.is_unreadable.get() || self.failing_read.get() == Some(number);
        if fails { Err(ReadError("no answer".into())) } else { Ok(()) }
    }
}

impl StoredLedger for Records {
    fn record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.count_read()?;
        Ok(self.values.borrow().get(name).cloned())
    }

    fn records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), ReadError> {
        self.count_read()?;
        for (name, value) in self.values.borrow().range::<[u8], _>((Included(first), Excluded(end))) {
            self.count_read()?;
            if visit(name, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Loads an engine from [`MemoryRows`].
struct MemoryLoader<'a> {
    disk: &'a mut MemoryRows,
    after: Option<Key>,
}

fn summaries<'a>(rows: impl Iterator<Item = (&'a Key, &'a Vec<u8>)>) -> Result<Vec<RowSummary>, ReadError> {
    rows.map(|(key, row)| RowSummary::read(key.clone(), row).map_err(|error| ReadError(error.into()))).collect()
}

impl Loader for MemoryLoader<'_> {
    fn is_ledger_current(&self) -> bool {
        self.disk.is_ledger_current
    }

    fn recent_rows(&self, most: usize) -> Result<Vec<RowSummary>, ReadError> {
        let mut rows = summaries(self.disk.rows.iter())?;
        rows.sort_by_key(|row| Reverse(row.written));
        rows.truncate(most);
        Ok(rows)
    }

    fn next_rows(&mut self) -> Result<Vec<RowSummary>, ReadError> {
        let first = self.after.as_ref().map_or(Unbounded, Excluded);
        let rows = summaries(self.disk.rows.range::<Key, _>((first, Unbounded)).take(PAGE_ROWS))?;
        if let Some(last) = rows.last() {
            self.after = Some(last.key.clone());
        }
        Ok(rows)
    }

    fn commit(&mut self, changes: &LedgerChanges) -> bool {
        self.disk.commit_ledger(changes);
        true
    }
}

impl MemoryRows {
    /// The ledger, for a new engine.
    pub fn ledger(&self) -> Rc<dyn StoredLedger> {
        self.records.clone()
    }

    /// What loads such an engine.
    pub fn loader(&mut self) -> impl Loader {
        MemoryLoader { disk: self, after: None }
    }

    /// The records that follow from the rows alone. None unless they are valid.
    pub fn key_records(&self) -> Option<BTreeMap<Vec<u8>, Vec<u8>>> {
        use Table::{Summary, Waiting, WaitingSince, WaitingTotals};
        let is_of_keys = |table: &Table| !matches!(table, Summary | Waiting | WaitingSince | WaitingTotals);
        let tables: Vec<u8> = Table::DERIVED.into_iter().filter(is_of_keys).map(|table| table as u8).collect();
        let mut values = self.records.values.borrow().clone();
        let is_valid = self.is_ledger_current && values.contains_key(&[Summary as u8][..]);
        values.retain(|name, _| tables.contains(&name[0]));
        is_valid.then_some(values)
    }

    /// Makes reads of the ledger fail, or work again.
    pub fn set_ledger_unreadable(&self, is_unreadable: bool) {
        self.records.is_unreadable.set(is_unreadable);
    }

    /// Makes one read of the ledger fail, after so many that succeed.
    pub fn fail_ledger_read_after(&self, reads: usize) {
        self.records.failing_read.set(Some(self.ledger_reads() + reads));
    }

    /// How many records were read or searched for.
    pub fn ledger_reads(&self) -> usize {
        self.records.reads.get()
    }

    /// Commits the records of a batch.
    pub fn commit_ledger(&mut self, changes: &LedgerChanges) {
        let mut values = self.records.values.borrow_mut();
        for (name, value) in changes.iter() {
            self.is_ledger_current = true;
            match value {
                Some(value) => values.insert(name.to_vec(), value.to_vec()),
                None => values.remove(name),
            };
        }
    }

    /// Commits a batch and returns the bytes of history in it.
    pub fn commit(&mut self, writes: BTreeMap<Key, Write>) -> usize {
        let mut written = 0;
        for (key, Write { row, history, .. }) in writes {
            match history {
                Some(History::Append { number, record }) => {
                    written += record.len();
                    self.history.insert((key.clone(), number), record);
                }
                Some(History::Replace { saved, records }) => {
                    (0..records).for_each(|number| drop(self.history.remove(&(key.clone(), number))));
                    written += saved.len();
                    if !saved.is_empty() {
                        self.history.insert((key.clone(), 0), saved);
                    }
                }
                None => {}
            }
            if row.is_empty() {
                self.rows.remove(&key)
            } else {
                self.rows.insert(key, row)
            };
        }
        written
    }
}

impl Rows for MemoryRows {
    fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(self.rows.get(key).cloned())
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, ReadError> {
        let records = (0..count).map(|number| self.history.get(&(key.clone(), number)).map(Vec::as_slice));
        Ok(records.collect::<Option<Vec<_>>>().map(|records| records.concat()))
    }
}

/// A store that cannot be read.
#[derive(Debug)]
pub struct Unreadable;

impl Rows for Unreadable {
    fn read(&self, _: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        Err(ReadError("no answer".into()))
    }

    fn history(&self, _: &Key, _: u16) -> Result<Option<Vec<u8>>, ReadError> {
        Err(ReadError("no answer".into()))
    }
}
