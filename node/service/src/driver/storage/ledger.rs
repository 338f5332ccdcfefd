//! The store as the engine reads and builds its ledger.

use peat_node_core::event::LedgerChanges;
use peat_node_core::ids::Key;
use peat_node_core::rows::{LedgerVisitor, Loader, StoredLedger};
use peat_node_core::{ReadError, RowSummary};
use peat_store::{Position, Store, StoreError};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// Most bytes of recent rows that a start reads.
const RECENT_BYTES: usize = 16 << 20;

/// Rows of one page while the ledger is built.
const PAGE_ROWS: usize = 1024;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Free space that a record needs while a new ledger is written: in the journal, in a table, and in a compaction.
const RECORD_BYTES: u64 = 200;

/// Records of the ledger for each document.
const RECORDS_PER_DOCUMENT: u64 = 3;

/// Whether so many `records` of a new ledger leave space for deletes.
pub(super) fn has_space_for(records: u64, store: &dyn Store) -> bool {
    store.free_bytes() >= records * RECORD_BYTES
}

fn failed(error: StoreError) -> ReadError {
    ReadError(Box::new(error))
}

pub(crate) struct StoreLedger(pub(crate) Arc<dyn Store>);

impl StoredLedger for StoreLedger {
    fn record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.ledger_record(name).map_err(failed)
    }

    fn records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), ReadError> {
        self.0.ledger_records(first, end, visit).map_err(failed)
    }
}

pub(super) struct StoreLoader<'a> {
    store: &'a dyn Store,
    /// None at the end of the rows.
    rest: Option<Position>,
    rows: u64,
    reported: Instant,
    has_commit_failed: bool,
    /// Whether the free space was compared with the size of the whole ledger.
    has_checked_space: bool,
}

impl<'a> StoreLoader<'a> {
    pub(super) fn new(store: &'a dyn Store) -> Self {
        Self {
            store,
            rest: Some(Position::first()),
            rows: 0,
            reported: Instant::now(),
            has_commit_failed: false,
            has_checked_space: false,
        }
    }

    pub(super) const fn has_read_rows(&self) -> bool {
        self.rows > 0
    }
}

impl Loader for StoreLoader<'_> {
    fn is_ledger_current(&self) -> bool {
        self.store.is_ledger_current()
    }

    fn recent_rows(&self, most: usize) -> Result<Vec<RowSummary>, ReadError> {
        let mut keys = self.store.last_written(most).map_err(failed)?;
        // The newest come first, in case the bytes end. Among those, the order of the store saves reads.
        keys.chunks_mut(PAGE_ROWS).for_each(<[Key]>::sort_unstable);
        let mut rows = Vec::new();
        let mut bytes = 0;
        for key in keys {
            // The store notes a damaged row or block, and repairs it.
            if let Ok(Some(row)) = self.store.read(&key) {
                bytes += row.bytes.len();
                rows.extend(RowSummary::read(key, &row.bytes));
            }
            if bytes >= RECENT_BYTES {
                break;
            }
        }
        Ok(rows)
    }

    fn next_rows(&mut self) -> Result<Vec<RowSummary>, ReadError> {
        let Some(position) = self.rest.take() else { return Ok(Vec::new()) };
        let mut rows = Vec::new();
        self.rest = self.store.scan(&position, &mut |key, _, row| add_summary(&mut rows, key, row)).map_err(failed)?;
        self.rows += rows.len() as u64;
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            self.reported = Instant::now();
            let documents = self.store.usage().documents;
            info!(
                rows = self.rows,
                documents, "building the ledger of keys, once after an upgrade, a restore or a repair"
            );
        }
        Ok(rows)
    }

    fn commit(&mut self, changes: &LedgerChanges) -> bool {
        // A further attempt would repeat all records so far.
        if self.has_commit_failed {
            return false;
        }
        let is_first = !std::mem::replace(&mut self.has_checked_space, true);
        if is_first && !has_space_for(self.store.usage().documents * RECORDS_PER_DOCUMENT, self.store) {
            self.has_commit_failed = true;
        } else if let Err(error) = self.store.commit_with_ledger(&BTreeMap::new(), changes) {
            let error: &dyn std::error::Error = &error;
            warn!(
                error,
                "the ledger of keys cannot be stored, so it stays in memory: check the disk and its free space"
            );
            self.has_commit_failed = true;
        }
        !self.has_commit_failed
    }
}

/// Adds the summary of a readable row, and ends the scan when the page is full.
fn add_summary(rows: &mut Vec<RowSummary>, key: &[u8], row: &[u8]) -> ControlFlow<()> {
    rows.extend(Key::decode(key).ok().and_then(|key| RowSummary::read(key, row).ok()));
    if rows.len() < PAGE_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}
