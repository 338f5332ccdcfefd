//! Turns the answers of a neighbour into receipts, and asks for those that are overdue. [`Custody`](crate::custody)
//! uses the receipts to track which rows of this node are stored on another disk.
//!
//! The node asks in three ways: for all recently sent documents, for a single document, or for a whole *bucket*. A
//! bucket is a subtree of the hash tree of documents.
//!
//! - A *receipt* is a peer's confirmation that it has committed a row to its disk. One `Frame::Receipt` covers all
//!   recently sent documents: both nodes add up the versions of those documents, and the sender compares the two sums.
//! - A *question* asks about a single document or a bucket. The peer answers for a document with an *acknowledgement*,
//!   which counts as a receipt, or with a *refusal*.
//! - A *mark* is a value of a logical clock that advances with each change and each request. A request carries its
//!   mark, and the answer confirms only the changes up to that mark.
//! - A *probe* is a question about a bucket.
//! - The *terms* of a node state which documents it replicates, and what its neighbour may read and write there.
//! - The *flow* is the set of documents that are replicated with the peer, in each direction. It follows from the terms
//!   of both nodes.
//! - A *leftover* is a row that this node no longer replicates, and keeps only until a peer has stored it. The node
//!   then drops the row, which is called a *handoff*.
//! - A *drain* waits until peers have stored all rows of this node, so that the node can be removed.

use super::{Event, Neighbour};
use crate::base::ids::Key;
use crate::custody::{Answers, Pending, Proof, Receipt, RowFilter, Unconfirmed};
use crate::event::Outputs;
use crate::neighbour::local::Local;
use crate::replica::Replica;
use crate::replica::batch::PendingRows;
use crate::sync::digest::Bucket;
use crate::sync::frame::{Frame, ProbeOutcome, Stage};
use crate::sync::scope::Scope;
use crate::sync::send_queue::Since;
use crate::sync::unsent::{Mark, Obstacle};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum number of overdue documents that a neighbour is asked about at a time: on a thin (slow or metered) link,
/// and on any other.
const MAX_OVERDUE_THIN: usize = 1 << 8;
const MAX_OVERDUE: usize = 1 << 14;

/// Asking.
impl Neighbour {
    /// Sets whether a caller waits until the peer has stored everything. If that changes, the questions start over.
    pub(crate) fn set_awaited(&mut self, is_awaited: bool) {
        if self.confirmation.is_awaited() != is_awaited {
            self.confirmation.set_awaited(is_awaited);
            self.restart_acks();
        }
    }

    /// Starts over, as if the peer had acknowledged nothing.
    pub(crate) fn restart_acks(&mut self) {
        self.confirmation.restart(&self.connection);
        // A peer that runs a release without receipts cannot be asked about deletes.
        self.deletes.restart(self.connection.has_receipts());
    }

    /// Asks the peer to acknowledge `key` once its present state has been sent.
    pub(crate) fn request_ack(&mut self, key: &Key) {
        self.confirmation.request_ack(key, &self.connection, &self.queue);
    }

    /// Asks the peer about `key` until it acknowledges or refuses it.
    pub(crate) fn ask_about(&mut self, key: &Key) {
        self.confirmation.ask_about(key, &self.connection, &self.queue);
    }

    /// Like [`Neighbour::ask_about`], but also asks about a leftover that this node may not send to the peer.
    pub(crate) fn ask_at_least_once(&mut self, key: &Key) {
        self.confirmation.ask_at_least_once(key, &self.connection, &self.queue);
    }

    /// Asks about the documents for which a write concern lacks the peer's receipt.
    pub(crate) fn request_concerns(&mut self, local: &Local) {
        self.confirmation.request_concerns(local, &self.connection, &self.queue);
    }

    /// Requests a receipt for the content that was sent since the last request.
    pub(super) fn receipt_request_frame(&mut self, local: &mut Local) -> Frame {
        let mark = local.custody.next_mark();
        let is_everything = self.is_only_receipt_missing(local.uptime);
        self.receipts.request_frame(mark, is_everything, self.connection.link(), local.uptime)
    }

    /// Repeats the questions that have had no answer for too long.
    pub(super) fn repeat_questions(&mut self, uptime: Duration) {
        let is_busy = !self.is_settled() || self.confirmation.has_ack_requests();
        self.deletes.handle_timers(uptime, self.connection.link(), self.confirmation.is_awaited());
        // A lost request for a receipt cannot be repeated, because each request resets the sums of versions on both
        // sides. So this node asks about each document instead.
        while let Some(lost) = self.receipts.take_lost(uptime) {
            for (key, _) in &lost.documents {
                self.ask_about(key);
            }
        }
        let must_limit_repeats = self.status.disk_fault().is_some() || self.connection.is_rationed();
        self.confirmation.handle_timers(uptime, is_busy, must_limit_repeats, self.connection.link(), &self.queue);
    }

    /// Whether nothing waits to be sent to the peer, and it can store documents.
    pub(super) fn is_ready_for_questions(&self) -> bool {
        self.is_settled() && self.obstacle().is_none() && !self.status.refuses_deferred()
    }

    /// Asks about the unconfirmed writes that a comparison of hash trees would not find. Call it whenever the flow to
    /// the neighbour has been set or has changed.
    pub(super) fn offer_unsent(&mut self, local: &Local) {
        let keys = if !self.connection.has_receipts() {
            // The peer runs an earlier release, which does not compare garbage-collected tombstones.
            self.unconfirmed_at(local, Mark::MAX, |key| local.replica.is_collected(key))
        } else if self.covers() && !self.flow().is_unrestricted() {
            // This node may not send some documents to the peer, but another node may deliver them there.
            self.unconfirmed_at(local, Mark::MAX, |key| !self.flow().sends(key))
        } else {
            return;
        };
        for key in &keys {
            self.enqueue(key, Since::Start);
            self.ask_about(key);
        }
    }

    /// Asks about writes whose receipts are overdue: they may have reached the neighbour before this connection, or
    /// through another node. This runs whenever a comparison of hash trees is due.
    pub(super) fn ask_about_overdue(&mut self, local: &Local) {
        // This node remembers only a limited number of refusals, and the others are *unlisted*. Once the node can
        // remember more, it asks about every document again, to find the unlisted ones.
        if self.confirmation.has_room_for_unlisted() {
            self.restart_acks();
        }
        self.confirmation.repeat_refused(&self.connection, &self.queue);
        // A peer in its first sync fetches everything by itself. The end of that sync confirms all writes at once, so
        // this node does not ask about single ones.
        if self.stage() != Some(Stage::Done) && local.stage == Stage::Done && self.flow().is_all() {
            return;
        }
        let Some(as_of) = self.receipts.on_comparison(local.custody.mark()) else { return };
        if !self.is_ready_for_questions() {
            return;
        }
        // The receipts of a peer that shuts down do not count, because its disk may vanish with it.
        if local.custody.is_leaving(&self.connection.peer()) {
            return;
        }
        for key in &self.unconfirmed_at(local, as_of, |key| self.may_be_stored(key)) {
            self.ask_about(key);
        }
    }

    /// Whether the peer may store `key`, so that a question about it is worthwhile.
    ///
    /// If the peer has refused more documents than this node can remember, this node asks only about documents that it
    /// may send. Otherwise it would ask about the forgotten refusals again and again.
    fn may_be_stored(&self, key: &Key) -> bool {
        !self.confirmation.has_unlisted_refusals() || self.flow().sends(key)
    }

    /// Returns a limited number of documents that changed at or before the mark `as_of`, lack the peer's receipt, and
    /// have no open question.
    fn unconfirmed_at(&self, local: &Local, as_of: Mark, includes: impl Fn(&Key) -> bool) -> Vec<Key> {
        let questions = self.confirmation.questions();
        let most = if self.connection.link().is_thin() { MAX_OVERDUE_THIN } else { MAX_OVERDUE };
        let room = most.saturating_sub(questions.pending_count());
        let unconfirmed = self.unconfirmed(local);
        let keys = unconfirmed.search(self.flow().confirmable_there());
        keys.filter(|key| !questions.awaits_ack(key) && includes(key) && unconfirmed.is_due(key, as_of))
            .take(room)
            .collect()
    }

    /// The writes that wait for a receipt of the peer.
    fn unconfirmed<'a>(&self, local: &'a Local) -> Unconfirmed<'a> {
        match local.custody.not_at_hub() {
            Some(not_at_hub) if self.is_hub() => not_at_hub,
            Some(_) | None => local.custody.unsent(),
        }
    }
}

/// The answers of the peer, and what else proves that it has a row.
impl Neighbour {
    /// The peer has stored the documents that it was asked about.
    pub(super) fn on_acks(&mut self, local: &mut Local, acks: Vec<(Key, Mark)>, outputs: &mut Outputs) {
        for (key, number) in acks {
            self.confirmation.on_ack(&key, number);
            self.accept_key(local, &key, number, outputs);
        }
        self.check_complete(local);
    }

    /// Handles the peer's receipt. This node then asks the peer about each document that the receipt does not confirm.
    pub(super) fn on_receipt(
        &mut self,
        local: &mut Local,
        number: Mark,
        sum: u64,
        differing: Vec<Key>,
        outputs: &mut Outputs,
    ) {
        let findings = self.receipts.on_receipt(number, sum, differing, self.connection.link(), local.uptime);
        for (key, sent_at) in &findings.stored {
            self.confirmation.on_ack(key, *sent_at);
            self.accept_key(local, key, *sent_at, outputs);
        }
        for (key, _) in &findings.doubtful {
            self.ask_about(key);
        }
        self.check_complete(local);
    }

    /// The peer answers for buckets that it was asked about.
    pub(super) fn on_probe_results(
        &mut self,
        local: &mut Local,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) -> Option<Event> {
        self.status.on_probe_result();
        let findings = self.confirmation.on_probe_results(results, &self.connection, &mut self.queue, local);
        self.accept_leftovers(local, &findings.stored, outputs);
        self.check_complete(local);
        Event::lacks(findings.missing)
    }

    /// The peer will not store the documents that it was asked about.
    pub(super) fn on_refusals(
        &mut self,
        local: &mut Local,
        refusals: Vec<(Key, Mark, Obstacle)>,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) {
        for (key, number, obstacle) in refusals {
            let before = local.replica.index.version(&key);
            if obstacle == Obstacle::Clock {
                // The peer refuses because the document has expired by its clock. It may have expired by this node's
                // clock too. If the row cannot be read now, the next scan for expired documents handles it.
                local.replica.expire(&key, batch).unwrap_or_default();
            }
            if local.replica.index.version(&key) == before {
                self.confirmation.on_refusal(&key, number, obstacle, self.connection.flow());
                events.push(Event::Refused(key));
            } else {
                // The document has now expired here too, so this node asks the peer to confirm the expired state.
                self.ask_about(&key);
            }
        }
        self.check_complete(local);
    }

    /// The peer has shown that it has the version of `key` that is here, so nothing of it is pending.
    pub(super) fn on_equal_version(&mut self, local: &mut Local, key: &Key, outputs: &mut Outputs) {
        self.queue.remove(key);
        self.push.forget(key);
        self.wants.on_equal_version(key);
        self.confirmation.on_dequeued(key, &self.queue);
        self.confirmation.on_equal_version(key);
        if let Some(catch_up) = self.first_sync.catch_up_mut() {
            catch_up.on_document(key);
        }
        self.accept_key(local, key, local.custody.mark(), outputs);
    }

    /// The peer has stored `key` as it was at the mark `as_of`.
    pub(super) fn accept_key(&self, local: &mut Local, key: &Key, as_of: Mark, outputs: &mut Outputs) {
        // This node drops a leftover only if the peer is permitted to send it back. Otherwise the document could never
        // return, even if this node were later configured to replicate it again.
        let may_hand_over = self.is_leftover(key) && self.flow().may_take_over(key);
        let is_leftover = may_hand_over && self.is_receipt_verified(local, key);
        local.custody.accept_key(self.connection.peer(), key, as_of, is_leftover, outputs);
    }

    /// Whether the peer's receipt for `key` is reliable enough for a handoff.
    ///
    /// A peer checks its disk for damage before it answers its first probe. Until then it may confirm a row that its
    /// disk has damaged since the commit, because it answers from memory. So this node waits for a probe to confirm the
    /// row again. Probes do not cover garbage-collected tombstones, so any receipt is accepted for those.
    fn is_receipt_verified(&self, local: &Local, key: &Key) -> bool {
        self.status.has_verified_store() || local.replica.is_collected(key)
    }

    /// Records that the peer has the present state of all indexed rows in `scope`, other than those in `except`.
    /// Collected tombstones are not in the index, so the receipt does not cover them.
    pub(super) fn accept_indexed(&self, local: &mut Local, proof: Proof, scope: Option<&Scope>, except: BTreeSet<Key>) {
        let rows = RowFilter::new(move |key, replica| !except.contains(key) && !replica.is_collected(key));
        let as_of = local.custody.mark();
        local.custody.accept(
            Receipt { peer: self.connection.peer(), proof, scope: scope.cloned(), rows, as_of },
            &local.replica,
        );
    }

    /// Records that the peer has stored the leftovers among `keys`. The receipt counts for the present state of each
    /// row. That is safe, because the probes start over whenever a leftover changes.
    pub(super) fn accept_leftovers(&self, local: &mut Local, keys: &[Key], outputs: &mut Outputs) {
        let mark = local.custody.mark();
        for key in keys {
            if self.is_leftover(key) {
                self.accept_key(local, key, mark, outputs);
            }
        }
    }

    pub(super) fn is_leftover(&self, key: &Key) -> bool {
        !self.flow().ours().hold.has(key)
    }

    /// Records that the peer has all rows that flow both ways, because the two hash trees have the same root. That
    /// proves nothing about garbage-collected tombstones, which are not in the trees.
    pub(super) fn accept_shared_rows(&mut self, local: &mut Local) {
        let flow = self.connection.flow();
        self.confirmation.on_equal_rows(|key| flow.shares(key) && !local.replica.is_collected(key));
        self.accept_indexed(local, Proof::EqualRoots, flow.shared(), BTreeSet::new());
        // Leftovers are not shared, so the roots say nothing about them.
        if local.custody.handoff().count() == 0 {
            self.record_complete_copy(local);
        }
    }

    /// Once the neighbour has answered every probe, records that it has all rows that it was asked about, except those
    /// that it has refused.
    pub(super) fn check_complete(&self, local: &mut Local) {
        let questions = self.confirmation.questions();
        if !questions.is_complete() || self.unacknowledged() > 0 || self.confirmation.has_unlisted_refusals() {
            return;
        }
        let is_of_all = self.must_ack_everything();
        let scope = if is_of_all { self.confirmation.scope(&self.connection) } else { Some(self.flow().outbound()) };
        if scope.is_some_and(|scope| scope.is_empty()) {
            return;
        }
        // Refused documents still count as awaited, so excluding the awaited ones keeps them out of the receipt.
        self.accept_indexed(local, Proof::Answers, scope, questions.awaited().cloned().collect());
        if is_of_all && !self.confirmation.has_refusals() {
            self.record_complete_copy(local);
        }
    }

    /// The neighbour has all documents that flow to it. Records it as a complete copy of this node if that flow
    /// includes every document, and the neighbour has also confirmed the deletes.
    fn record_complete_copy(&self, local: &mut Local) {
        let holds_leftovers = local.custody.handoff().count() == 0 || self.flow().theirs().hold.is_all();
        let has_answered = self.deletes.questions().is_complete() || local.replica.deletes.binding().is_empty();
        if self.covers() && holds_leftovers && self.flow().is_unrestricted() && has_answered {
            local.custody.record_complete_copy(&self.connection.peer(), self.can_confirm_deletes(&local.replica));
        }
    }

    /// A peer that runs a release without receipts cannot confirm garbage-collected tombstones.
    fn can_confirm_deletes(&self, replica: &Replica) -> bool {
        self.connection.has_receipts() || replica.deletes.binding().is_empty()
    }
}

/// What the answers so far show.
impl Neighbour {
    /// Whether the peer is asked to acknowledge everything, because a caller waits.
    pub(crate) const fn must_ack_everything(&self) -> bool {
        self.confirmation.must_ack_everything(&self.connection)
    }

    /// The answers of a peer that must acknowledge everything. A drain uses them to decide whether it is complete.
    pub(crate) fn answers(&self, uptime: Duration) -> impl Answers {
        DrainAnswers { neighbour: self, uptime }
    }

    /// How many questions the peer has not answered, while a caller waits for that.
    pub(super) fn unacknowledged(&self) -> usize {
        if !self.confirmation.is_awaited() {
            return 0;
        }
        self.confirmation.open_count() + self.deletes.questions().pending_count()
    }

    /// Why the peer will not confirm `key`.
    pub(crate) fn refusal(&self, key: &Key) -> Option<Obstacle> {
        // Until the peer's terms have come, the flow is only a guess.
        if self.connection.awaits_terms() || self.flow().confirms(key) {
            self.confirmation.refusal(key, self.flow())
        } else if self.flow().theirs().hold.has(key) {
            Some(Obstacle::Policy)
        } else {
            Some(Obstacle::NotHeld)
        }
    }

    /// Whether the peer does not let this node write `key`.
    pub(crate) fn forbids(&self, key: &Key) -> bool {
        !self.flow().theirs().permissions.at(key.collection(), key.partition()).write
    }

    pub(crate) fn has_refused_by_policy(&self, key: &Key) -> bool {
        self.confirmation.refusal(key, self.flow()) == Some(Obstacle::Policy)
    }

    /// Whether the peer has refused more documents than [`Neighbour::refused_by_policy`] can name.
    pub(crate) const fn has_unlisted_refusals(&self) -> bool {
        self.confirmation.has_unlisted_refusals()
    }

    pub(crate) fn refused_by_policy(&self) -> impl Iterator<Item = &Key> {
        let refusals = self.confirmation.questions().refusals();
        refusals.filter(|(_, obstacle)| *obstacle == Obstacle::Policy).map(|(key, _)| key)
    }

    /// See [`PeerView::lacks_memory`](crate::PeerView::lacks_memory).
    pub(super) fn lacks_memory(&self) -> bool {
        self.obstacle() == Some(Obstacle::Memory) || self.confirmation.has_oversized()
    }

    /// Whether the peer takes every document, as far as is known.
    pub(crate) fn accepts_all(&self) -> bool {
        self.flow().is_all() && !self.confirmation.has_refusals()
    }

    /// Whether this connection has compared all that flows to the peer: shared rows, those that flow one way, and deletes.
    pub(crate) fn has_compared_everything(&self) -> bool {
        self.comparison.was_equal()
            && self.confirmation.questions().has_finished_first_pass()
            && self.deletes.questions().is_complete()
    }

    /// Whether the peer should have everything, although it may not have confirmed that yet. The two nodes have
    /// compared everything on this connection, all later changes were sent, and the peer can store them.
    fn is_only_receipt_missing(&self, uptime: Duration) -> bool {
        self.has_compared_everything()
            && self.is_settled()
            && self.backlog(uptime) == 0
            && !self.confirmation.has_refusals()
            && self.status.disk_fault().is_none()
            && !self.connection.is_rationed()
    }

    /// Whether the neighbour has confirmed all documents that it should have. Documents that it may not read do not
    /// count.
    pub(super) fn is_up_to_date(&self, local: &Local) -> bool {
        // While this node's disk is full, the peer skips documents without queueing them, so an empty backlog proves
        // nothing.
        if self.comparison.may_lack_documents() || self.local_fault(local).is_some() {
            return false;
        }
        // This node has refused a version of a document that it receives from the peer, so the two nodes may differ.
        if local.replica.quarantine.refused_keys().any(|key| self.flow().receives(key)) {
            return false;
        }
        let unconfirmed = self.unconfirmed(local);
        // Only the hub, and a peer that replicates everything with this node, must have every write.
        let should_have_all = self.flow().is_all() || self.is_hub();
        if should_have_all && !unconfirmed.is_empty() {
            return false;
        }
        if unconfirmed.refused().is_some_and(|(key, _)| self.flow().may_read(key)) {
            return false;
        }
        self.is_only_receipt_missing(local.uptime)
            && self.receipts.is_idle()
            && self.confirmation.questions().is_complete()
    }
}

/// A neighbour that [must acknowledge everything](Neighbour::must_ack_everything), at some uptime.
struct DrainAnswers<'a> {
    neighbour: &'a Neighbour,
    uptime: Duration,
}

impl Answers for DrainAnswers<'_> {
    fn open(&self) -> Option<Pending> {
        if self.neighbour.unacknowledged() == 0 {
            return None;
        }
        Some(match self.neighbour.obstacle() {
            Some(Obstacle::SyncOff) => Pending::PeerSyncOff,
            Some(Obstacle::Memory) => Pending::PeerMemory,
            Some(Obstacle::Budget) => Pending::OverBudget,
            Some(Obstacle::LinkBudget) => Pending::LinkBudget,
            Some(_) => Pending::PeerDisk,
            None if self.neighbour.backlog(self.uptime) > 0 => Pending::Unsent,
            None => Pending::Unacknowledged,
        })
    }

    fn confirm_all(&self, replica: &Replica) -> bool {
        self.neighbour.accepts_all() && self.neighbour.can_confirm_deletes(replica)
    }

    fn gap(&self, key: &Key, replica: &Replica) -> Option<Pending> {
        let is_earlier = !self.neighbour.connection.has_receipts();
        let flow = self.neighbour.flow();
        match self.neighbour.refusal(key) {
            None if is_earlier && replica.is_collected(key) => Some(Pending::EarlierRelease),
            None => None,
            // The peer lets this node read the document, but not write it. A current release would confirm its copy of
            // such a document, so the obstacle is the peer's earlier release.
            Some(Obstacle::Policy) if is_earlier && flow.may_read(key) && flow.receives(key) => {
                Some(Pending::EarlierRelease)
            }
            Some(Obstacle::EarlierRelease) => Some(Pending::EarlierRelease),
            Some(Obstacle::Clock) => Some(Pending::Clock),
            Some(Obstacle::Memory) => Some(Pending::PeerMemory),
            Some(Obstacle::NotHeld) => Some(Pending::NotCovered),
            Some(_) => Some(Pending::Withheld),
        }
    }
}
