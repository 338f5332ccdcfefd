//! Acknowledgements of a neighbour: when to request them, and for which documents.
//!
//! A write concern, a shutdown, and a collection that flows one way need the peer to acknowledge what it has stored.
//! [`crate::sync::one_way`] and [`crate::sync::last_ack`] handle the answers.

use super::Neighbour;
use crate::capability::Capability;
use crate::docs::row::Version;
use crate::event::Priority;
use crate::ids::Key;
use crate::sync::last_ack::LastAck;
use crate::sync::scope::Scope;
use std::time::Duration;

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

    /// Whether the peer is asked to acknowledge everything, from the root of the hash tree down: what was sent to it
    /// says nothing about frames lost with an earlier connection. If it holds less than this node, or does not
    /// support this, the acknowledgement of the last sent document counts instead.
    pub(crate) const fn must_ack_everything(&self) -> bool {
        let can_probe = self.flow.is_all() || self.covers() && self.capabilities.has(Capability::Terms);
        self.is_awaited && self.supports_version_3 && can_probe
    }

    /// Whether only equal roots can show that the peer has the shared documents from before this connection. That is so
    /// under an access policy, for a release that does not know `ProbeAll`.
    const fn awaits_equal_roots(&self) -> bool {
        self.covers() && !self.flow.is_all() && !self.must_ack_everything() && !self.was_equal
    }

    /// Whether to request the acknowledgement of `key` directly after its content.
    pub(crate) fn needs_ack_at_once(&self, key: &Key) -> bool {
        self.is_awaited && self.one_way.needs_ack_at_once(key)
    }

    /// What the peer is asked to acknowledge; none: everything.
    pub(crate) fn ack_scope(&self) -> Option<&Scope> {
        if self.must_ack_everything() { self.flow.sent() } else { Some(self.flow.probed_there()) }
    }

    /// Starts over, as if the peer had acknowledged nothing.
    pub(crate) fn restart_acks(&mut self) {
        self.one_way.restart(self.ack_scope().is_none_or(|out| !out.is_empty()));
        let is_wanted = self.is_awaited && !self.must_ack_everything();
        self.last_acks.iter_mut().for_each(|last| last.set_wanted(is_wanted));
    }

    /// How much the peer has not acknowledged, while a caller waits for that.
    pub(crate) fn unacknowledged(&self) -> usize {
        let missing = self.last_acks.iter().filter(|last| last.is_missing()).count();
        if self.is_awaited {
            self.one_way.pending_count() + missing + usize::from(self.awaits_equal_roots())
        } else {
            0
        }
    }

    /// The local state of `key` was reverted, so queued acknowledgements of it are dropped. A peer that does not
    /// replicate it back must acknowledge it again, because such a collection is not compared by digests.
    pub(crate) fn invalidate_acks(&mut self, key: &Key) {
        for acks in &mut self.acks {
            acks.remove(key);
        }
        self.one_way.unmark_merged(key);
        self.one_way.drop_answers();
        if self.flow.sends(key) && self.needs_ack(key) {
            self.one_way.require_ack(key);
        }
    }

    /// Handles the timers of one-way replication.
    pub(crate) fn handle_ack_timers(&mut self, uptime: Duration) {
        let is_busy = !self.is_settled() || self.has_ack_requests();
        self.one_way.answer_delay = self.link.answer_delay();
        for key in self.one_way.handle_timers(uptime, is_busy, self.is_awaited) {
            self.ack_requests[self.outbox.priority(key) as usize].insert(key.clone());
        }
    }

    /// Asks the peer to acknowledge `key` once its present state has been sent, if the peer supports that.
    pub(crate) fn request_ack(&mut self, key: &Key) {
        if self.supports_version_2 && self.flow.may_ask(key) {
            self.ack_requests[self.outbox.priority(key) as usize].insert(key.clone());
        }
    }

    pub(super) fn has_ack_requests(&self) -> bool {
        self.ack_requests.iter().any(|keys| !keys.is_empty())
    }

    /// Records the last document that was sent at this priority. A peer that does not support acknowledgements is never
    /// asked.
    pub(crate) fn record_sent(&mut self, priority: Priority, key: &Key, version: Version) {
        if self.supports_version_2 {
            self.last_acks[priority as usize].sent(key, version);
        }
    }

    /// Whether `key` was sent last at its priority, and its acknowledgement, which covers all before it, is due.
    pub(crate) fn is_last_sent(&self, key: &Key) -> bool {
        self.last_acks.iter().any(|last| last.due() == Some(key))
    }

    /// Requests acknowledgements of the last documents once nothing more is pending.
    pub(crate) fn request_last_acks(&mut self) {
        if self.outbox.is_empty() {
            for key in self.last_acks.iter().filter_map(LastAck::due).filter(|key| self.flow.sends(key)) {
                self.ack_requests[self.outbox.priority(key) as usize].insert(key.clone());
            }
        }
    }

    /// Takes up to `most` documents whose acknowledgement can be requested now, because their content has been sent.
    pub(crate) fn take_ack_requests(&mut self, priority: Priority, most: usize) -> Vec<Key> {
        let ack_requests = &mut self.ack_requests[priority as usize];
        let sent: Vec<Key> = ack_requests.iter().filter(|key| !self.outbox.contains(key)).take(most).cloned().collect();
        for key in &sent {
            ack_requests.remove(key);
        }
        sent
    }
}
