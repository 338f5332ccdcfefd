//! Acknowledgements of a neighbour: when to request them, and for which documents.
//!
//! A write concern, a shutdown, and a collection that flows one way need the peer to acknowledge what it has stored.
//! [`crate::sync::one_way`] handles the answers.

use super::Neighbour;
use crate::capability::Capability;
use crate::ids::Key;
use crate::local::Local;
use crate::sync::scope::Scope;
use crate::unsent::Obstacle;
use std::time::Duration;

/// Most refused documents that are asked about again with each comparison.
const MAX_REPEATED: usize = 256;

impl Neighbour {
    pub(super) fn needs_ack(&self, key: &Key) -> bool {
        self.must_ack_everything() || self.flow.sends_only(key)
    }

    /// A caller starts or stops waiting until the peer has everything.
    pub(crate) fn set_awaited(&mut self, wanted: bool) {
        if self.is_awaited != wanted {
            self.is_awaited = wanted;
            self.restart_acks();
        }
    }

    /// Whether the peer is asked to acknowledge everything: what was sent to it says nothing about frames lost with an
    /// earlier connection. A peer that holds less than this node is not asked.
    pub(crate) const fn must_ack_everything(&self) -> bool {
        self.is_awaited && self.covers()
    }

    /// Whether the peer can be asked about everything by digests. An earlier release is asked about each document.
    const fn can_probe_all(&self) -> bool {
        self.supports_version_3 && (self.flow.is_all() || self.capabilities.has(Capability::Terms))
    }

    /// Whether to request the acknowledgement of `key` directly after its content.
    pub(super) fn needs_ack_at_once(&self, key: &Key) -> bool {
        self.is_awaited && self.one_way.needs_ack_at_once(key)
    }

    /// What the peer is asked to acknowledge; none: everything.
    pub(super) fn ack_scope(&self) -> Option<&Scope> {
        if self.probes_all() { self.flow.confirmable_there() } else { Some(self.flow.probed_there()) }
    }

    /// Starts over, as if the peer had acknowledged nothing.
    pub(crate) fn restart_acks(&mut self) {
        self.receipts.must_list_all = self.must_ack_everything() && !self.can_probe_all();
        self.one_way.restart(!self.receipts.must_list_all && self.ack_scope().is_none_or(|out| !out.is_empty()));
        self.deletes.restart(self.has_receipts());
    }

    /// Whether to request an acknowledgement of every document now. True once.
    pub(super) fn take_must_list_all(&mut self) -> bool {
        std::mem::take(&mut self.receipts.must_list_all)
    }

    /// How many questions the peer has not answered, while a caller waits for that.
    pub(super) fn unacknowledged(&self) -> usize {
        let pending = self.one_way.pending_count() + self.deletes.pending_count();
        if self.is_awaited { pending + usize::from(self.receipts.must_list_all) } else { 0 }
    }

    /// The queued answers no longer describe the local rows. The peer asks again.
    pub(super) fn drop_answers(&mut self) {
        self.one_way.drop_answers();
        self.deletes.probes.drop_answers();
        self.receipts.drop_answers();
    }

    /// The local state of `key` was reverted, so queued acknowledgements of it are dropped. A peer that does not
    /// replicate it back must acknowledge it again, because such a collection is not compared by digests.
    pub(super) fn invalidate_acks(&mut self, key: &Key) {
        for acks in &mut self.acks {
            acks.remove(key);
        }
        self.one_way.unmark_merged(key);
        self.drop_answers();
        if self.flow.sends(key) && self.needs_ack(key) {
            self.one_way.require_ack(key);
        }
    }

    /// Handles the timers of one-way replication.
    pub(super) fn handle_ack_timers(&mut self, uptime: Duration) {
        let is_busy = !self.is_settled() || !self.ack_requests.is_empty();
        self.one_way.answer_delay = self.link.answer_delay();
        self.deletes.handle_timers(uptime, self.link.answer_delay(), self.is_awaited);
        while let Some(lost) = self.receipts.sent.take_lost(uptime) {
            lost.documents.iter().for_each(|(key, _)| self.ask_about(key));
        }
        // A peer whose disk fails would request every document again.
        let most = if self.disk_fault().is_some() { 1 } else { usize::MAX };
        for key in self.one_way.handle_timers(uptime, is_busy, self.is_awaited).take(most) {
            self.ack_requests.add(key.clone(), self.queue.priority(key));
        }
    }

    /// Asks the peer to acknowledge `key` once its present state has been sent, if the peer supports that.
    pub(crate) fn request_ack(&mut self, key: &Key) {
        if self.supports_version_2 && self.flow.may_ask(key) {
            self.ack_requests.add(key.clone(), self.queue.priority(key));
        }
    }

    /// Asks the peer about `key` until it acknowledges or refuses it.
    pub(crate) fn ask_about(&mut self, key: &Key) {
        if self.flow.confirms(key) {
            self.one_way.require_ack(key);
            self.request_ack(key);
        }
    }

    /// Like [`Neighbour::ask_about`], but also for a leftover that may not flow. An earlier release cannot refuse that,
    /// so it is asked only once.
    pub(crate) fn ask_at_least_once(&mut self, key: &Key) {
        if self.flow.confirms(key) {
            self.one_way.require_ack(key);
        }
        self.request_ack(key);
    }

    /// Asks again about some refused documents. Those that expired there expire here too in the end. The others are
    /// asked about only while a caller waits, because the peer may have got them from another node.
    pub(super) fn repeat_refused(&mut self) {
        let due = self.one_way.refusals().filter(|(_, obstacle)| self.is_awaited || *obstacle == Obstacle::Clock);
        let keys: Vec<Key> = due.map(|(key, _)| key.clone()).take(MAX_REPEATED).collect();
        keys.iter().for_each(|key| self.request_ack(key));
    }

    /// `key` may have left the send queue, so its acknowledgement can be requested.
    pub(super) fn release_ack_request(&mut self, key: &Key) {
        self.ack_requests.release(key, || self.queue.priority(key));
    }

    /// Asks about the documents for which a write concern lacks the peer's receipt.
    pub(crate) fn request_concerns(&mut self, local: &Local) {
        if self.next_ack_repeat <= local.uptime {
            let peer = self.peer;
            local.custody.concerns.missing_at(&peer).for_each(|key| self.request_ack(key));
        }
    }
}
