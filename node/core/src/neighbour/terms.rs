//! The exchange of [`Terms`] with a neighbour.

use super::{Event, Neighbour};
use crate::access::Permissions;
use crate::capability::Capability;
use crate::local::Local;
use crate::sync::flow::Flow;
use crate::sync::frame::{Frame, fingerprint};
use crate::sync::terms::Terms;

impl Neighbour {
    /// Sets the terms of this node. Returns whether that changes anything.
    ///
    /// A peer that does not know partitions gets only whole collections. One that does not support restrictions gets no
    /// permissions at all: otherwise it would compare all its rows with those that it may see, again and again.
    pub(crate) fn set_our_terms(&mut self, mut terms: Terms) -> bool {
        if !self.supports_version_3 && terms.permissions != Permissions::ALL {
            terms.permissions = Permissions::NONE;
        } else if !self.capabilities.has(Capability::Terms) {
            terms.permissions = terms.permissions.with_partitions([]);
        }
        let changes = terms != *self.flow.ours();
        if changes {
            self.must_send_terms = self.supports_version_3;
            self.set_flow(Flow::new(terms, self.flow.theirs().clone(), self.has_receipts()));
        }
        changes
    }

    /// Sets the terms of the peer, unless they contradict its handshake. Returns whether that changes anything.
    fn set_their_terms(&mut self, terms: Terms) -> bool {
        let is_as_announced = terms.hold.is_all() != self.capabilities.has(Capability::Partial);
        let changes = self.supports_version_3 && is_as_announced && terms != *self.flow.theirs();
        if changes {
            self.awaits_terms = false;
            self.set_flow(Flow::new(self.flow.ours().clone(), terms, self.has_receipts()));
        }
        changes
    }

    /// The peer takes the terms with this fingerprint for those of this node.
    pub(super) fn check_known_terms(&mut self, known: u64) {
        self.must_send_terms |= self.supports_version_3 && known != fingerprint(self.flow.ours());
    }

    /// The next frame about terms, if one is due.
    pub(super) fn terms_frame(&mut self) -> Option<Frame> {
        if std::mem::take(&mut self.must_send_terms) {
            let terms = self.flow.ours().clone();
            return Some(if terms.are_plain() { Frame::Permissions(terms.permissions) } else { Frame::Terms(terms) });
        }
        std::mem::take(&mut self.must_send_known_terms)
            .then(|| Frame::KnownPermissions(fingerprint(self.flow.theirs())))
    }

    /// Whether the peer is known to hold all that this node holds.
    pub(crate) const fn covers(&self) -> bool {
        !self.awaits_terms && self.flow.covers()
    }

    /// Drops what may not flow any more. What flows newly is found by comparisons.
    fn set_flow(&mut self, flow: Flow) {
        self.queue.retain(|key| flow.sends(key));
        self.ack_requests.retain(|key| flow.sends(key));
        self.collected.retain(|key, _| flow.sends(key));
        self.requests.retain(|key| flow.receives(key));
        self.acks.iter_mut().for_each(|acks| acks.retain(|key, _| flow.receives(key)));
        self.push.retain(|key| flow.sends(key), |key| flow.receives(key));
        self.digests.clear();
        self.key_lists.clear();
        self.compare_again();
        self.drop_answers();
        (self.flow, self.was_equal) = (flow, false);
        self.restart_acks();
    }

    /// The peer sent its terms.
    pub(super) fn on_terms(&mut self, local: &mut Local, terms: Terms) -> Option<Event> {
        self.set_their_terms(terms).then(|| {
            // It may be the peer that had everything, and is about to drop some of that.
            if self.flow.theirs().has_leftovers {
                local.custody.void_complete_copy();
            }
            self.on_new_flow(local);
            Event::NewFlow
        })
    }

    /// Other documents flow now. Opens a comparison immediately, on the side that opens most of them.
    pub(crate) fn on_new_flow(&mut self, local: &mut Local) {
        self.restart_first_sync(local.uptime);
        if local.me < self.peer {
            self.next_root = local.uptime;
        }
        self.prepare_flow(local);
    }

    /// Builds the digests for comparisons with a peer that does not share everything.
    pub(super) fn prepare_flow(&mut self, local: &mut Local) {
        if !self.awaits_terms {
            local.replica.index.build_partial_trees(self.flow.scopes());
            self.offer_unsent(local);
        }
    }
}
