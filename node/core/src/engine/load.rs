//! Loads the ledger at the start, and again after a failed read. A ledger that is not valid is built from the rows.

use super::first_sync::FirstSyncTracker;
use super::{FirstSync, MeshEngine};
use crate::base::timestamp::Now;
use crate::custody::EarlierCounts;
use crate::event::Outputs;
use crate::storage::ledger::Table;
use crate::storage::rows::{Loader, ReadError, RowSummary};
use crate::sync::frame::Stage;
use crate::sync::newest::{Newest, REMEMBERED};
use std::cmp::Reverse;
use std::time::Duration;

/// A new ledger is committed in batches of so many records.
const BATCH_RECORDS: usize = 1 << 14;

/// The rows from which a process learns the time and its [`Newest`], while all rows pass.
#[derive(Default)]
struct Recent {
    rows: Vec<RowSummary>,
    /// The last one whose date the clock believes. All of `rows` may be from the future.
    believed: Option<RowSummary>,
}

impl Recent {
    fn add(&mut self, row: RowSummary, is_believed: bool) {
        if is_believed && self.believed.as_ref().is_none_or(|last| last.written < row.written) {
            self.believed = Some(row.clone());
        }
        self.rows.push(row);
        if self.rows.len() >= 2 * REMEMBERED {
            self.rows.select_nth_unstable_by_key(REMEMBERED, |row| Reverse(row.newest));
            self.rows.truncate(REMEMBERED);
        }
    }
}

impl MeshEngine {
    /// Loads the ledger. Call once, before the first [`MeshEngine::handle`]. It reads all rows only after an upgrade, a
    /// restore or a repair.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn restore(&mut self, store: &mut dyn Loader, now: Now) -> Result<(), ReadError> {
        let mut earlier = std::mem::take(&mut self.earlier);
        let stored = if store.is_ledger_current() {
            self.local.replica.stored_summary().zip(self.local.custody.stored())
        } else {
            None
        };
        self.ledger.check()?;
        let recent = match stored {
            Some((summary, custody)) => {
                let recent = store.recent_rows(REMEMBERED)?;
                self.local.replica.load_keys(Some(summary));
                self.local.replica.start_clock(&recent, Some(summary), now);
                self.local.custody.continue_from(custody, &self.local.replica);
                recent
            }
            None => {
                self.local.custody.load_peers(false);
                let recent = self.build_keys(store, now.wall, &earlier)?;
                let set_back = self.local.replica.start_clock(&recent, None, now);
                if set_back.as_secs() > 0 && earlier.unsent_since.or(earlier.not_at_hub_since).is_some() {
                    // The time has gone back, so writes after the checkpoint may be dated before it.
                    earlier.unsent_since = None;
                    self.local.custody.recount_all(&self.local.replica);
                }
                self.local.custody.end_count(&earlier, &self.local.replica);
                while self.local.custody.has_sweeps() {
                    self.local.custody.advance_sweeps(&self.local.replica);
                    self.commit_if_due(store);
                }
                recent
            }
        };
        if self.local.replica.is_empty() {
            self.first_sync = FirstSyncTracker::new(FirstSync::Waiting);
            self.local.stage = Stage::New;
        }
        self.local.newest = Newest::of(recent.iter().filter_map(RowSummary::replicated));
        self.local.transactions.load();
        self.local.replica.load_quarantine(&self.hold);
        self.local.replica.reload_policies();
        self.local.custody.restore_replication(&earlier, &self.local.replica);
        self.local.custody.begin_handoff(self.unheld_rows());
        self.clock.set_time(now, &mut self.local, &mut self.neighbours);
        self.count_memory();
        self.ledger.on_loaded();
        self.ledger.check()
    }

    /// The records in the store may have changed without a commit, so the ledger must be reloaded.
    pub fn invalidate_ledger(&mut self) {
        self.ledger.fail(ReadError("the store was opened again".into()));
    }

    /// Forgets all that the store lacks, and loads the ledger again. Closes all connections, because the answers
    /// and questions that were sent on them may be wrong.
    ///
    /// # Errors
    /// The store still cannot be read.
    pub fn reload(&mut self, store: &mut dyn Loader, now: Now, outputs: &mut Outputs) -> Result<(), ReadError> {
        self.to_reconnect.extend(self.neighbours.iter().map(|(peer, _)| *peer));
        self.reconnect(outputs);
        self.ledger.reset();
        self.local.custody.unload();
        let summary = if store.is_ledger_current() { self.local.replica.stored_summary() } else { None };
        self.ledger.check()?;
        if summary.is_some() {
            self.local.replica.load_keys(summary);
            self.local.custody.reload(&self.local.replica);
        } else if let Err(error) = self.build_keys(store, now.wall, &EarlierCounts::default()) {
            self.ledger.fail(error);
        }
        self.local.transactions.load();
        self.local.replica.load_quarantine(&self.hold);
        self.local.replica.reload_policies();
        self.count_leftovers();
        self.ledger.on_loaded();
        self.ledger.check()
    }

    /// Builds the tables that follow from the rows. They become valid with the next flush. Returns the newest rows.
    fn build_keys(
        &mut self,
        store: &mut dyn Loader,
        wall: Duration,
        earlier: &EarlierCounts,
    ) -> Result<Vec<RowSummary>, ReadError> {
        for table in Table::DERIVED {
            for record in self.ledger.scan(table, &[], None) {
                self.ledger.set(table, &record.name, None);
                self.commit_if_due(store);
            }
        }
        self.local.replica.load_keys(None);
        let mut recent = Recent::default();
        let mut rows = store.next_rows()?;
        if !rows.is_empty() {
            self.local.custody.begin_ledger(earlier);
        }
        while !rows.is_empty() {
            self.ledger.check()?;
            for row in rows {
                self.local.replica.add_stored(&row);
                self.local.custody.count_stored(&row, earlier);
                let is_believed = self.local.replica.clock().believes(row.written, wall);
                recent.add(row, is_believed);
            }
            self.commit_if_due(store);
            rows = store.next_rows()?;
        }
        recent.rows.extend(recent.believed);
        Ok(recent.rows)
    }

    /// If the disk refuses a batch, the ledger stays in memory until a later commit succeeds.
    fn commit_if_due(&mut self, store: &mut dyn Loader) {
        if self.ledger.pending() >= BATCH_RECORDS
            && !self.ledger.has_failed()
            && !store.commit(&self.ledger.take_batch())
        {
            self.ledger.revert_batch();
            self.ledger.on_loaded();
        }
    }
}
