//! Reports changes and receipts to [`Custody`](crate::custody), and asks for receipts that are overdue.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::custody::{Extent, Ledger, Receipt};
use crate::docs::row::Version;
use crate::event::Outputs;
use crate::ids::{Key, PeerId};
use crate::replica::RowSummary;
use crate::sync::digest::Digest;
use crate::sync::frame::Stage;
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use crate::unsent::{Mark, Obstacle};
use std::time::Duration;

/// Most overdue documents that a neighbour is asked about at a time: on a thin link, and on any other.
const MAX_OVERDUE_THIN: usize = 1 << 8;
const MAX_OVERDUE: usize = 1 << 14;

/// Shortest time between two searches of all unsent writes for a refused one.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// What the previous process knew: see the fields of [`Config`](super::Config) with these names.
#[derive(Debug)]
pub(super) struct Earlier {
    pub(super) replicated_digest: Option<Digest>,
    pub(super) unsent_since: Option<Duration>,
    pub(super) not_at_hub_since: Option<Duration>,
}

impl MeshEngine {
    /// Counts the stored rows for which the previous process may have had no receipt.
    pub(super) fn restore_ledgers(&mut self, rows: &[RowSummary]) {
        let ledger = |since: Duration| {
            let mut ledger = Ledger::default();
            let later = rows.iter().filter_map(RowSummary::written).filter(|(_, written)| since <= *written);
            later.for_each(|(key, written)| ledger.add(key, written, 0));
            ledger
        };
        self.custody.not_at_hub = self.earlier.not_at_hub_since.map(ledger);
        self.custody.unsent = ledger(self.earlier.unsent_since.unwrap_or_default());
    }

    /// A peer may have had exactly the stored documents. Their digest says nothing about collected deletes.
    pub(super) fn restore_replication(&mut self) {
        let root = self.replica.index.root();
        let is_known = self.earlier.replicated_digest == Some(root);
        if is_known {
            self.custody.unsent.retain(|key| self.replica.is_collected(key));
        }
        let is_replicated = self.replica.is_empty() || is_known && self.custody.unsent.is_empty();
        if !is_replicated {
            self.custody.void_complete_copy();
        }
    }

    /// The row of `key` has changed: by a local write, or by the merge of a version `from` a peer.
    pub(super) fn record_change(&mut self, key: &Key, from: Option<(PeerId, Version)>, batch: &PendingRows<'_>) {
        let sender = from.and_then(|(peer, _)| self.neighbours.get(&peer));
        let is_from_hub =
            sender.is_some_and(Neighbour::is_hub) && from.map(|it| it.1) == self.replica.index.version(key);
        // A peer that holds less may hold even less after its next start.
        if !sender.is_some_and(Neighbour::covers) {
            self.custody.void_complete_copy();
        }
        let written = || self.replica.stored_revision(key, batch).ok().flatten().map(|revision| revision.written());
        match from {
            None => self.custody.record_write(key, self.replica.wall()),
            Some((peer, _)) if self.custody.is_leaving(&peer) => {
                self.custody.record_write(key, written().unwrap_or_default());
                self.custody.doubt_complete_copy();
            }
            Some(_) => {}
        }
        if self.custody.not_at_hub.is_some() && !is_from_hub && self.border.sends(key.collection()) {
            self.custody.record_for_hub(key, written().unwrap_or_default());
        }
        if from.is_none() {
            self.review_refusals(Some(key));
        }
    }

    /// `peer` names the stage of its first sync. If its store is new, the receipts of the earlier one are void. Custody
    /// does not know which rows they covered, so all rows need a new one.
    pub(super) fn void_receipts_if_empty(&mut self, peer: PeerId, stage: Stage) {
        let has_lost_store = self.custody.has_lost_store(peer, stage == Stage::Done);
        let is_new = |it: &&Neighbour| stage != Stage::Done && (has_lost_store || it.is_hub() && it.stage().is_none());
        let Some(neighbour) = self.neighbours.get(&peer).filter(is_new) else { return };
        let (wall, mark) = (self.replica.wall(), self.custody.next_mark());
        let held = || self.replica.keys().filter(|key| neighbour.flow.theirs().hold.has(key));
        if let Some(ledger) = self.custody.not_at_hub.as_mut().filter(|_| neighbour.is_hub()) {
            ledger.add_undated(held().filter(|key| self.border.sends(key.collection())), wall, mark);
        }
        let has_all =
            |(peer, it): (&PeerId, &Neighbour)| it.was_equal && it.flow.is_all() && !self.custody.is_leaving(peer);
        if has_lost_store && !self.replica.is_empty() && !self.neighbours.iter().any(has_all) {
            self.custody.unsent.add_undated(held(), wall, mark);
            self.custody.void_complete_copy();
        }
        self.next_review = Duration::ZERO;
    }

    /// `peer` has stored `key` as it was at the mark `as_of`.
    pub(super) fn accept_key(&mut self, peer: PeerId, key: &Key, as_of: Mark, outputs: &mut Outputs) {
        let Some(neighbour) = self.neighbours.get(&peer) else { return };
        let extent = Extent::Key(key, !self.hold.has(key) && neighbour.flow.may_take_over(key));
        self.custody.accept(&Receipt { peer, extent, as_of }, outputs);
    }

    /// `peer` has stored the leftovers among `keys`. A leftover is never written, so the receipt is for its present state.
    pub(super) fn accept_leftovers(&mut self, peer: PeerId, mut keys: Vec<Key>, outputs: &mut Outputs) {
        keys.retain(|key| !self.hold.has(key));
        keys.iter().for_each(|key| self.accept_key(peer, key, self.custody.mark(), outputs));
    }

    /// `peer` has shown that it has the version of `key` that is here.
    pub(super) fn on_equal_version(&mut self, peer: PeerId, key: &Key, outputs: &mut Outputs) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        neighbour.mark_equal(key);
        neighbour.one_way.forget(key);
        self.accept_key(peer, key, self.custody.mark(), outputs);
    }

    /// `peer` has shown that it has exactly the shared rows of the index.
    pub(super) fn on_equal_roots(&mut self, peer: PeerId, outputs: &mut Outputs) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let is_indexed = |key: &Key| !self.replica.is_collected(key);
        neighbour.record_equal_rows(is_indexed);
        let extent = Extent::Scope(neighbour.flow.shared(), &is_indexed);
        self.custody.accept(&Receipt { peer, extent, as_of: self.custody.mark() }, outputs);
        if self.custody.handoff.count == 0 {
            self.record_complete_copy(&peer);
        }
    }

    pub(super) fn on_receipt_request(&mut self, peer: PeerId, number: u64) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        if self.is_leaving {
            // Before the answer, because the neighbour relies on that.
            neighbour.announce_shutdown();
        }
        neighbour.on_receipt_request(number);
    }

    pub(super) fn on_receipt(
        &mut self,
        peer: PeerId,
        number: u64,
        sum: u64,
        differing: Vec<Key>,
        outputs: &mut Outputs,
    ) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        for (key, as_of) in neighbour.on_receipt(number, sum, differing) {
            self.accept_key(peer, &key, as_of, outputs);
        }
        self.check_complete(peer, outputs);
    }

    /// A neighbour that has answered every probe has all rows that it was asked about and has not refused.
    pub(super) fn check_complete(&mut self, peer: PeerId, outputs: &mut Outputs) {
        let has_answered = |it: &&Neighbour| it.one_way.is_complete() && it.unacknowledged() == 0;
        let Some(neighbour) = self.neighbours.get(&peer).filter(has_answered) else { return };
        let is_all = neighbour.must_ack_everything();
        let scope = if is_all { neighbour.ack_scope() } else { Some(neighbour.flow.outbound()) };
        if scope.is_some_and(|scope| scope.is_empty()) {
            return;
        }
        let is_stored = |key: &Key| !neighbour.one_way.awaits_ack(key) && !self.replica.is_collected(key);
        let extent = Extent::Scope(scope, &is_stored);
        self.custody.accept(&Receipt { peer, extent, as_of: self.custody.mark() }, outputs);
        if is_all && !neighbour.one_way.has_refusals() {
            self.record_complete_copy(&peer);
        }
    }

    /// A neighbour has all documents that flow to it. That counts if it is everything, and it has the deletes too.
    fn record_complete_copy(&mut self, peer: &PeerId) {
        let has_all = |it: &Neighbour| {
            let holds_leftovers = self.custody.handoff.count == 0 || it.flow.theirs().hold.is_all();
            it.covers()
                && holds_leftovers
                && it.flow.is_unrestricted()
                && (it.deletes.is_complete() || self.replica.deletes.is_empty())
        };
        if self.neighbours.get(peer).is_some_and(has_all) {
            self.custody.record_complete_copy(peer);
        }
    }

    /// The flow to a neighbour is new. Asks about the writes without a receipt that no comparison finds: those that the
    /// neighbour accepts only from other nodes, and collected deletes if it is an earlier release.
    pub(super) fn offer_unsent(&mut self, peer: &PeerId) {
        let Some(neighbour) = self.neighbours.get(peer) else { return };
        if neighbour.has_receipts() && (neighbour.flow.is_unrestricted() || !neighbour.covers()) {
            return;
        }
        let is_missed = |key: &Key| {
            if neighbour.has_receipts() { !neighbour.flow.sends(key) } else { self.replica.is_collected(key) }
        };
        let keys = self.unconfirmed_at(neighbour, Mark::MAX, is_missed);
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        for key in &keys {
            neighbour.enqueue(key, Since::Start);
            neighbour.ask_about(key);
        }
    }

    /// Asks about writes whose receipts are overdue. They may have reached the neighbour before this connection, or
    /// through another node.
    pub(super) fn ask_about_overdue(&mut self, peer: &PeerId) {
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        neighbour.repeat_refused();
        let as_of = neighbour.overdue_mark(self.custody.mark()).filter(|_| !self.custody.is_leaving(peer));
        let keys = as_of.zip(self.neighbours.get(peer)).map(|(as_of, it)| self.unconfirmed_at(it, as_of, |_| true));
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        keys.iter().flatten().for_each(|key| neighbour.ask_about(key));
    }

    /// Some documents that were changed by the mark `as_of`, need a receipt of `neighbour`, and are not asked about.
    fn unconfirmed_at(&self, neighbour: &Neighbour, as_of: Mark, includes: impl Fn(&Key) -> bool) -> Vec<Key> {
        let most = if neighbour.link.is_thin() { MAX_OVERDUE_THIN } else { MAX_OVERDUE };
        let keys = self.ledger_for(neighbour).within(neighbour.flow.confirmable_there(), as_of);
        let keys = keys.filter(|key| !neighbour.one_way.awaits_ack(key) && includes(key));
        keys.take(most.saturating_sub(neighbour.one_way.pending_count())).cloned().collect()
    }

    /// The writes that wait for a receipt of `neighbour`.
    fn ledger_for(&self, neighbour: &Neighbour) -> &Ledger {
        self.custody.not_at_hub.as_ref().filter(|_| neighbour.is_hub()).unwrap_or(&self.custody.unsent)
    }

    /// Looks for a write that every neighbour refuses, or that the hub does: only at `changed` if that is given.
    pub(super) fn review_refusals(&mut self, changed: Option<&Key>) {
        if changed.is_none() {
            if self.uptime < self.next_review {
                return;
            }
            self.next_review = self.uptime + REVIEW_INTERVAL;
        }
        let ledgers = [(Some(&mut self.custody.unsent), false), (self.custody.not_at_hub.as_mut(), true)];
        for (ledger, is_for_hub) in ledgers.into_iter().filter_map(|(ledger, flag)| Some((ledger?, flag))) {
            let peers = || self.neighbours.values().filter(move |it| !is_for_hub || it.is_hub());
            let accepts_all = |it: &Neighbour| it.flow.is_all() && !it.one_way.has_refusals();
            if peers().next().is_none() || peers().any(accepts_all) {
                ledger.forget_refused();
                continue;
            }
            // A peer that does not hold the document has the least interesting reason.
            let better = |known: Obstacle, other| if known == Obstacle::NotHeld { other } else { known };
            ledger.find_refused(changed, |key| {
                peers().try_fold(Obstacle::NotHeld, |known, it| Some(better(known, it.refusal(key)?)))
            });
        }
    }

    /// What keeps all of `peers` from storing anything.
    pub(super) fn common_obstacle<'a>(&self, mut peers: impl Iterator<Item = &'a Neighbour>) -> Option<Obstacle> {
        if self.sync_active {
            peers.try_fold(Obstacle::Offline, |_, it| it.obstacle())
        } else {
            Some(Obstacle::SyncOff)
        }
    }

    /// Whether a neighbour has confirmed all that it should have. It should not have what this node keeps from it.
    pub(super) fn is_up_to_date(&self, neighbour: &Neighbour) -> bool {
        let ledger = self.ledger_for(neighbour);
        let is_refused = ledger.refused().is_some_and(|(key, _)| neighbour.flow.may_read(key));
        let lacks_writes = !ledger.is_empty() && (neighbour.flow.is_all() || neighbour.is_hub());
        neighbour.is_up_to_date(self.uptime) && !is_refused && !lacks_writes
    }
}
