//! Turns the answers of a neighbour into receipts for [`Custody`](crate::custody), and asks for those that are overdue.

use super::Neighbour;
use crate::custody::{Answers, Extent, Pending, Receipt, Unconfirmed};
use crate::event::Outputs;
use crate::ids::Key;
use crate::local::Local;
use crate::replica::Replica;
use crate::sync::frame::Stage;
use crate::sync::send_queue::Since;
use crate::unsent::{Mark, Obstacle};
use std::time::Duration;

/// Most overdue documents that a neighbour is asked about at a time: on a thin link, and on any other.
const MAX_OVERDUE_THIN: usize = 1 << 8;
const MAX_OVERDUE: usize = 1 << 14;

impl Neighbour {
    /// The peer has stored `key` as it was at the mark `as_of`.
    pub(super) fn accept_key(&self, local: &mut Local, key: &Key, as_of: Mark, outputs: &mut Outputs) {
        let extent = Extent::Key(key, !self.flow.ours().hold.has(key) && self.flow.may_take_over(key));
        local.custody.accept(&Receipt { peer: self.peer, extent, as_of }, outputs);
    }

    /// The peer has stored the leftovers among `keys`. A leftover is never written, so the receipt is for its present state.
    pub(super) fn accept_leftovers(&self, local: &mut Local, mut keys: Vec<Key>, outputs: &mut Outputs) {
        keys.retain(|key| !self.flow.ours().hold.has(key));
        let mark = local.custody.mark();
        keys.iter().for_each(|key| self.accept_key(local, key, mark, outputs));
    }

    /// The peer has shown that it has the version of `key` that is here.
    pub(super) fn on_equal_version(&mut self, local: &mut Local, key: &Key, outputs: &mut Outputs) {
        self.mark_equal(key);
        self.one_way.forget(key);
        let mark = local.custody.mark();
        self.accept_key(local, key, mark, outputs);
    }

    /// The peer has shown that it has exactly the shared rows of the index.
    pub(super) fn on_equal_roots(&mut self, local: &mut Local, outputs: &mut Outputs) {
        self.record_equal_roots();
        let is_indexed = |key: &Key| !local.replica.is_collected(key);
        self.record_equal_rows(is_indexed);
        let extent = Extent::Scope(self.flow.shared(), &is_indexed);
        local.custody.accept(&Receipt { peer: self.peer, extent, as_of: local.custody.mark() }, outputs);
        if local.custody.handoff.count == 0 {
            self.record_complete_copy(local);
        }
    }

    pub(super) fn on_receipt(
        &mut self,
        local: &mut Local,
        number: u64,
        sum: u64,
        differing: Vec<Key>,
        outputs: &mut Outputs,
    ) {
        for (key, as_of) in self.take_confirmed(number, sum, differing, local.uptime) {
            self.accept_key(local, &key, as_of, outputs);
        }
        self.check_complete(local, outputs);
    }

    /// A neighbour that has answered every probe has all rows that it was asked about and has not refused.
    pub(super) fn check_complete(&mut self, local: &mut Local, outputs: &mut Outputs) {
        if !self.one_way.is_complete() || self.unacknowledged() > 0 {
            return;
        }
        let is_all = self.must_ack_everything();
        let scope = if is_all { self.ack_scope() } else { Some(self.flow.outbound()) };
        if scope.is_some_and(|scope| scope.is_empty()) {
            return;
        }
        let is_stored = |key: &Key| !self.one_way.awaits_ack(key) && !local.replica.is_collected(key);
        let extent = Extent::Scope(scope, &is_stored);
        local.custody.accept(&Receipt { peer: self.peer, extent, as_of: local.custody.mark() }, outputs);
        if is_all && !self.one_way.has_refusals() {
            self.record_complete_copy(local);
        }
    }

    /// A neighbour has all documents that flow to it. That counts if it is everything, and it has the deletes too.
    fn record_complete_copy(&self, local: &mut Local) {
        let holds_leftovers = local.custody.handoff.count == 0 || self.flow.theirs().hold.is_all();
        let has_deletes = self.deletes.is_complete() || local.replica.deletes.is_empty();
        if self.covers() && holds_leftovers && self.flow.is_unrestricted() && has_deletes {
            local.custody.record_complete_copy(&self.peer);
        }
    }

    /// The flow to a neighbour is new. Asks about the writes without a receipt that no comparison finds: those that the
    /// neighbour accepts only from other nodes, and collected deletes if it is an earlier release.
    pub(super) fn offer_unsent(&mut self, local: &Local) {
        if self.has_receipts() && (self.flow.is_unrestricted() || !self.covers()) {
            return;
        }
        let is_missed = |key: &Key| {
            if self.has_receipts() { !self.flow.sends(key) } else { local.replica.is_collected(key) }
        };
        let keys = self.unconfirmed_at(local, Mark::MAX, is_missed);
        for key in &keys {
            self.enqueue(key, Since::Start);
            self.ask_about(key);
        }
    }

    /// Asks about writes whose receipts are overdue. They may have reached the neighbour before this connection, or
    /// through another node.
    pub(super) fn ask_about_overdue(&mut self, local: &Local) {
        self.repeat_refused();
        // A new peer fetches everything by itself, and the end of that confirms all writes at once.
        if self.stage() != Some(Stage::Done) && local.stage == Stage::Done && self.flow.is_all() {
            return;
        }
        let as_of = self.overdue_mark(local.custody.mark()).filter(|_| !local.custody.is_leaving(&self.peer));
        let keys = as_of.map(|as_of| self.unconfirmed_at(local, as_of, |_| true));
        keys.iter().flatten().for_each(|key| self.ask_about(key));
    }

    /// Some documents that were changed by the mark `as_of`, need a receipt of the peer, and are not asked about.
    fn unconfirmed_at(&self, local: &Local, as_of: Mark, includes: impl Fn(&Key) -> bool) -> Vec<Key> {
        let most = if self.link.is_thin() { MAX_OVERDUE_THIN } else { MAX_OVERDUE };
        let keys = self.unconfirmed(local).within(self.flow.confirmable_there(), as_of);
        let keys = keys.filter(|key| !self.one_way.awaits_ack(key) && includes(key));
        keys.take(most.saturating_sub(self.one_way.pending_count())).cloned().collect()
    }

    /// The writes that wait for a receipt of the peer.
    fn unconfirmed<'a>(&self, local: &'a Local) -> &'a Unconfirmed {
        local.custody.not_at_hub.as_ref().filter(|_| self.is_hub()).unwrap_or(&local.custody.unsent)
    }

    /// Whether a neighbour has confirmed all that it should have. It should not have what this node keeps from it.
    /// False also while this node may lack documents because of its own disk.
    pub(super) fn is_up_to_date(&self, local: &Local) -> bool {
        let unconfirmed = self.unconfirmed(local);
        let is_refused = unconfirmed.refused().is_some_and(|(key, _)| self.flow.may_read(key));
        let lacks_writes = !unconfirmed.is_empty() && (self.flow.is_all() || self.is_hub());
        let may_be_behind = self.may_lack_documents || local.disk_state().is_some();
        self.has_confirmed_all(local.uptime) && !is_refused && !lacks_writes && !may_be_behind
    }
}

/// A neighbour that [must acknowledge everything](Neighbour::must_ack_everything), and the uptime.
impl Answers for (&Neighbour, Duration) {
    fn open(&self) -> Option<Pending> {
        let (neighbour, uptime) = *self;
        (neighbour.unacknowledged() > 0).then(|| match neighbour.obstacle() {
            Some(Obstacle::SyncOff) => Pending::PeerSyncOff,
            Some(_) => Pending::PeerDisk,
            None if neighbour.backlog(uptime) > 0 => Pending::Unsent,
            None => Pending::Unacknowledged,
        })
    }

    fn confirm_all(&self, replica: &Replica) -> bool {
        self.0.accepts_all() && (self.0.has_receipts() || replica.deletes.is_empty())
    }

    fn gap(&self, key: &Key, replica: &Replica) -> Option<Pending> {
        let (is_earlier, flow) = (!self.0.has_receipts(), &self.0.flow);
        Some(match self.0.refusal(key) {
            None if is_earlier && replica.is_collected(key) => Pending::EarlierRelease,
            None => return None,
            Some(Obstacle::Policy) if is_earlier && flow.may_read(key) && flow.receives(key) => Pending::EarlierRelease,
            Some(Obstacle::EarlierRelease) => Pending::EarlierRelease,
            Some(Obstacle::Clock) => Pending::Clock,
            Some(Obstacle::NotHeld) => Pending::NotCovered,
            Some(_) => Pending::Withheld,
        })
    }
}
