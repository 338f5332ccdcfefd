//! Simulated disks: how long commits take, and how they fail.
//!
//! After a batch that is durable, late or lost, the same happens as in the node's driver.

use super::copies::Rows;
use super::unsent::Cause;
use super::{Event, Node, SimNode, World};
use peat_node_core::event::{LedgerChanges, NetworkAction, Outputs, RequestError, StorageFault, Write};
use peat_node_core::ids::Key;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Probability that a commit stalls on a disk that does so at times.
const STALL: f64 = 0.1;

/// How often the driver retries while commits fail.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// How much the duration of commits varies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// Always a few milliseconds.
    Even,
    /// Sometimes half a second.
    Stalling,
}

/// The outcome of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Durable.
    Durable,
    /// Reported as failed, and not stored.
    Lost,
    /// Reported as failed, but stored, which can be seen at once.
    Kept,
    /// Reported as failed, but visible once the store has been reopened.
    Late,
}

/// The commits of a node's disk.
#[derive(Debug)]
pub(super) struct Commits {
    pace: Pace,
    /// Rows that become visible when the store is reopened, by the next commit or the next process.
    late: BTreeMap<Key, Write>,
    late_ledger: Arc<LedgerChanges>,
    /// Keys of failed batches of which it is not known yet whether the disk stored them.
    doubtful: BTreeSet<Key>,
    /// Keys of all failed batches.
    pub(super) failed: BTreeSet<Key>,
    full_until: Duration,
    /// Until then, the disk budget is used up. Commits succeed, unless the disk is full too.
    pub(super) over_budget_until: Duration,
}

impl Commits {
    pub(super) fn new(stalls: bool) -> Self {
        let pace = if stalls { Pace::Stalling } else { Pace::Even };
        Self {
            pace,
            late: BTreeMap::new(),
            late_ledger: Arc::default(),
            doubtful: BTreeSet::new(),
            failed: BTreeSet::new(),
            full_until: Duration::ZERO,
            over_budget_until: Duration::ZERO,
        }
    }

    pub(super) const fn fill_until(&mut self, end: Duration) {
        self.full_until = end;
    }

    /// Whether the outcome of a failed batch is still open.
    pub(super) fn is_in_doubt(&self) -> bool {
        !self.doubtful.is_empty() || !self.late_ledger.is_empty()
    }
}

impl World {
    /// Duration of the next commit of `node`.
    pub(super) fn commit_takes(&mut self, node: Node) -> Duration {
        let usual = Duration::from_micros(self.rng.random_range(100..8_000));
        match self.nodes[node].commits.pace {
            Pace::Stalling if self.second_rng.random_bool(STALL) => {
                Duration::from_millis(self.second_rng.random_range(8..500))
            }
            Pace::Stalling | Pace::Even => usual,
        }
    }

    /// Persists, then sends, then answers.
    pub(super) fn finish(&mut self, node: Node, mut outputs: Outputs) {
        self.check_handoff(node, &outputs.writes);
        let dropped = outputs.writes.iter().filter(|(_, write)| write.row.is_empty());
        let rows = &self.nodes[node].disk.rows;
        let dropped: Rows = dropped.filter_map(|(key, _)| Some((key.clone(), rows.get(key)?.clone()))).collect();
        if !dropped.is_empty() {
            self.record_lost_copies(node, &dropped, Cause::Handoff);
        }
        self.record_collections(node, &outputs.writes);
        let is_durable = !outputs.ledger.is_empty() && self.commit(node, &mut outputs);
        outputs.actions.into_iter().for_each(|action| self.send(node, action));
        outputs.answers.into_iter().for_each(|(request, answer)| self.answer(node, request, answer));
        self.check_unsent(node, is_durable);
        self.save_time(node);
        self.write_checkpoint_at_times(node);
    }

    /// Returns whether it has succeeded.
    fn commit(&mut self, node: Node, outputs: &mut Outputs) -> bool {
        let ledger = std::mem::take(&mut outputs.ledger);
        match self.fate(node) {
            Fate::Durable => {
                self.dropped += outputs.writes.values().filter(|write| write.row.is_empty()).count();
                self.nodes[node].disk.commit(std::mem::take(&mut outputs.writes));
                self.nodes[node].disk.commit_ledger(&ledger);
                self.recover(node);
                return true;
            }
            Fate::Lost => {}
            Fate::Kept => {
                self.nodes[node].disk.commit(outputs.writes.clone());
                self.nodes[node].disk.commit_ledger(&ledger);
            }
            Fate::Late => {
                self.nodes[node].commits.late.clone_from(&outputs.writes);
                self.nodes[node].commits.late_ledger = ledger;
            }
        }
        self.fail(node, outputs);
        false
    }

    fn fate(&mut self, node: Node) -> Fate {
        if self.reopen_store(node) {
            // The engine built this batch on a state without those rows.
            return Fate::Lost;
        }
        if self.is_full(node) {
            return Fate::Lost;
        }
        if !self.second_rng.random_bool(self.scenario.failing) {
            return Fate::Durable;
        }
        [Fate::Lost, Fate::Kept, Fate::Late][self.second_rng.random_range(0..3)]
    }

    fn is_full(&self, node: Node) -> bool {
        self.uptime < self.nodes[node].commits.full_until
    }

    /// Reopens the store of `node`. Returns whether that revealed rows that were taken for lost.
    pub(super) fn reopen_store(&mut self, node: Node) -> bool {
        let SimNode { disk, commits, .. } = &mut self.nodes[node];
        let late = std::mem::take(&mut commits.late);
        let has_revealed = !late.is_empty();
        disk.commit(late);
        let ledger: Arc<LedgerChanges> = std::mem::take(&mut commits.late_ledger);
        disk.commit_ledger(&ledger);
        has_revealed
    }

    /// Ends all disk faults, and reveals what the disks had stored.
    pub(super) fn heal_disks(&mut self) {
        self.scenario.failing = 0.0;
        for node in 0..self.nodes.len() {
            self.nodes[node].commits.full_until = Duration::ZERO;
            self.nodes[node].commits.over_budget_until = Duration::ZERO;
            // A batch in progress was built on a state without those rows, and fails.
            if !self.nodes[node].writing {
                self.reopen_store(node);
                self.report_outcomes(node);
            }
        }
    }

    /// Retries some time after a failed commit. Otherwise the driver would notice only at the next write that the disk
    /// works again.
    pub(super) fn retry_commit(&mut self, node: Node, boot: u32) {
        if !self.runs(node, boot) {
            return;
        }
        if self.nodes[node].writing || self.is_full(node) {
            return self.after(RETRY_EVERY, Event::RetryCommit { node, boot });
        }
        self.reopen_store(node);
        self.recover(node);
    }

    /// A commit has succeeded.
    fn recover(&mut self, node: Node) {
        self.nodes[node].core.iter_mut().for_each(|core| core.set_disk_fault(None));
        self.report_outcomes(node);
        // A reverted document may have a deadline of its own.
        self.wake(node);
    }

    /// Tells the engine the outcome of failed batches, as far as the disk shows it.
    fn report_outcomes(&mut self, node: Node) {
        let SimNode { core, disk, commits, .. } = &mut self.nodes[node];
        if !commits.doubtful.is_empty()
            && let Some(core) = core.as_mut()
        {
            // Every row can be read here, but late ones are not visible yet.
            core.revert(&mut commits.doubtful.clone(), disk);
        }
        if commits.late.is_empty() {
            commits.doubtful.clear();
        }
    }

    /// The engine reverts the batch, no frame leaves, and callers get an error.
    fn fail(&mut self, node: Node, outputs: &mut Outputs) {
        self.failed += 1;
        let fault = if self.is_full(node) { StorageFault::DiskFull } else { StorageFault::Failed };
        self.nodes[node].core.iter_mut().for_each(|core| core.set_disk_fault(Some(fault)));
        self.nodes[node].commits.failed.extend(outputs.writes.keys().cloned());
        self.nodes[node].commits.doubtful.extend(outputs.writes.keys().cloned());
        self.report_outcomes(node);
        for action in &outputs.actions {
            if let NetworkAction::Send { conn, priority, frame, .. } = action {
                self.in_flight.give_back(node, *conn, *priority, frame.len());
            }
        }
        let failure = RequestError::Storage { fault, reason: "the disk failed".into() };
        self.nodes[node].core.iter_mut().for_each(|core| core.abort(outputs, &failure));
        self.wake(node);
        let boot = self.nodes[node].boot;
        self.after(RETRY_EVERY, Event::RetryCommit { node, boot });
    }
}
