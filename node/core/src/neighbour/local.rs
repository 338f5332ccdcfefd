//! The state of this node that every connection reads and changes.

use crate::base::ids::{Key, PeerId};
use crate::base::memory::MemoryPressure;
use crate::custody::Custody;
use crate::docs::row::Revision;
use crate::event::StorageFault;
use crate::policies::access::Border;
use crate::policies::site_budget::SiteBudgets;
use crate::replica::Replica;
use crate::replica::batch::PendingRows;
use crate::sync::frame::Stage;
use crate::sync::newest::Newest;
use crate::sync::transactions::Transactions;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// Events since the process started; see the fields of [`Stats`](crate::Stats) with these names.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) frames_malformed: u64,
    pub(crate) frames_unknown: u64,
    pub(crate) merges_failed: u64,
    pub(crate) docs_received: u64,
    pub(crate) docs_redundant: u64,
    pub(crate) docs_refused: u64,
}

/// The neighbour from which a change came.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) peer: PeerId,
    /// Whether it holds all that this node holds.
    pub(crate) covers: bool,
    /// Whether it is the hub, and has the row as it is here now.
    pub(crate) is_hub_with_row: bool,
}

/// The engine lends this to one neighbour at a time.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) me: PeerId,
    pub(crate) replica: Replica,
    pub(crate) custody: Custody,
    pub(crate) transactions: Transactions,
    pub(crate) newest: Newest,
    pub(crate) border: Border,
    /// Empty unless this node belongs to a hub.
    pub(crate) site_budgets: SiteBudgets,
    /// The stage of this node's first sync.
    pub(crate) stage: Stage,
    /// Whether the process shuts down soon.
    pub(crate) is_leaving: bool,
    /// Why commits fail, if they do.
    pub(crate) disk_fault: Option<StorageFault>,
    /// Whether the disk budget is used up.
    pub(crate) is_disk_full: bool,
    /// Whether the data directory ends with its pod.
    pub(crate) is_ephemeral: bool,
    /// See [`Config::has_operator`](crate::Config::has_operator).
    pub(crate) has_operator: bool,
    /// Whether this process has ever reported the state of its disk. From then on, each connection repeats that report.
    pub(crate) has_disk_failed: bool,
    /// Uptime of the present input or flush.
    pub(crate) uptime: Duration,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) counters: Counters,
}

impl Local {
    /// The state of the disk that this node reports to its neighbours.
    pub(crate) fn disk_state(&self) -> Option<StorageFault> {
        match self.disk_fault {
            None if self.is_disk_full => Some(StorageFault::DiskFull),
            None if self.is_memory_exhausted() => Some(StorageFault::MemoryFull),
            fault => fault,
        }
    }

    pub(crate) fn is_memory_exhausted(&self) -> bool {
        self.replica.memory.usage().pressure == MemoryPressure::Exhausted
    }

    /// Whether a budget is used up, so that peers must pause.
    pub(crate) fn is_full(&self) -> bool {
        self.is_disk_full || self.is_memory_exhausted()
    }

    /// Records that the tombstone of `key` was collected.
    pub(crate) fn record_collection(&mut self, key: &Key) {
        self.transactions.forget(key);
        if self.replica.is_dispensable(key) {
            self.custody.forget(key);
        } else {
            self.custody.record_collection(key);
        }
    }

    /// Counts the row of `key` as a new write, so that no earlier receipt confirms it.
    pub(crate) fn record_unconfirmed(&mut self, key: &Key) {
        let now = self.replica.clock().time();
        self.custody.record_write(key, now);
        if self.border.sends(key.collection()) {
            self.custody.record_for_hub(key, now);
        }
    }

    /// Records that the row of `key` has changed: by a local write, or by a merge.
    pub(crate) fn record_change(&mut self, key: &Key, sender: Option<Sender>, batch: &PendingRows<'_>) {
        if self.replica.is_dispensable(key) {
            // No other disk needs such a row, although an earlier release passes it on.
            self.custody.forget(key);
            return;
        }
        // Only a sender that holds all that this node holds is sure to keep the change. One that holds less may hold
        // even less after its next start.
        if !sender.is_some_and(|sender| sender.covers) {
            self.custody.void_complete_copy();
        }
        let revision = self.replica.stored_revision(key, batch).ok().flatten();
        if let Some(revision) = &revision {
            self.newest.record(key, revision.newest());
        }
        let written = revision.as_ref().map(Revision::written).unwrap_or_default();
        match sender {
            // This node has the only copy of a local write.
            None => self.custody.record_write(key, self.replica.clock().time()),
            // It may soon have the only copy, because the sender shuts down.
            Some(Sender { peer, .. }) if self.custody.is_leaving(&peer) => {
                self.custody.record_write(key, written);
                self.custody.doubt_complete_copy();
            }
            // The sender has a copy.
            Some(_) => {}
        }
        // In a site, every change waits for the hub, whichever node wrote it.
        let is_at_hub = sender.is_some_and(|sender| sender.is_hub_with_row);
        if self.custody.not_at_hub().is_some() && !is_at_hub && self.border.sends(key.collection()) {
            self.custody.record_for_hub(key, written);
        }
    }
}
