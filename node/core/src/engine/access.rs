//! Terms: applies changes of the access policy, exchanges terms with neighbours, and filters what they send.
//!
//! Every key that is named to a neighbour, or requested from it, passes the checks of
//! [`Neighbour`]. Everything that a neighbour sends passes [`MeshEngine::filter`].

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::ids::PeerId;
use crate::sync::frame::Frame;
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use crate::sync::terms::Terms;
use std::sync::Arc;
use std::time::Duration;

impl MeshEngine {
    /// The terms of this node for a neighbour.
    pub(super) fn terms_for(&self, peer: &PeerId, neighbour: &Neighbour) -> Terms {
        let permissions = self.access_policy.permissions_at(&self.border, peer, &neighbour.origin);
        Terms { permissions, hold: Arc::clone(&self.hold), has_leftovers: self.custody.handoff.is_offered }
    }

    /// The access policy or the border changed. That applies immediately.
    pub(super) fn apply_permissions(&mut self, uptime: Duration) {
        let all = self.neighbours.iter().map(|(peer, neighbour)| (*peer, self.terms_for(peer, neighbour)));
        for (peer, terms) in all.collect::<Vec<_>>() {
            if self.neighbours.get_mut(&peer).is_some_and(|neighbour| neighbour.set_our_terms(terms)) {
                self.on_new_flow(peer, uptime);
            }
        }
    }

    /// A neighbour sent its terms.
    pub(super) fn on_terms(&mut self, peer: PeerId, terms: Terms, uptime: Duration) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        if !neighbour.set_their_terms(terms) {
            return;
        }
        // It may be the peer that had everything, and is about to drop some of that.
        if neighbour.flow.theirs().has_leftovers {
            self.custody.void_complete_copy();
        }
        self.on_new_flow(peer, uptime);
    }

    /// Other documents flow now. Opens a comparison immediately, on the side that opens most of them.
    fn on_new_flow(&mut self, peer: PeerId, uptime: Duration) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        neighbour.restart_first_sync(uptime);
        if self.me < peer {
            neighbour.next_root = uptime;
        }
        self.prepare_flow(&peer);
    }

    /// A neighbour sent the fingerprint of this node's terms as it knows them.
    pub(super) fn on_known_terms(&mut self, peer: PeerId, known: u64) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.check_known_terms(known);
        }
    }

    /// Builds the digests for comparisons with a neighbour that does not share everything.
    pub(super) fn prepare_flow(&mut self, peer: &PeerId) {
        let Some(neighbour) = self.neighbours.get(peer).filter(|neighbour| !neighbour.awaits_terms) else { return };
        self.replica.index.build_partial_trees(neighbour.flow.scopes());
        self.replica.index.drop_unused_trees(|| self.neighbours.values().flat_map(|other| other.flow.scopes()));
        self.offer_unsent(peer);
        self.next_review = Duration::ZERO;
    }

    /// Removes everything from a frame that its sender may not say, because the document does not flow that way.
    pub(super) fn filter(&mut self, peer: PeerId, mut frame: Frame, batch: &PendingRows<'_>) -> Frame {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| !neighbour.flow.is_all()) else {
            return frame;
        };
        let flow = &neighbour.flow;
        match &mut frame {
            Frame::Docs(docs) => {
                let all = docs.len();
                docs.retain(|(key, _, _)| flow.may_write(key));
                self.counters.docs_refused += (all - docs.len()) as u64;
            }
            Frame::Keys { rows, .. } => rows.retain(|(key, _)| flow.shares(key)),
            Frame::Want(keys) => {
                keys.retain(|(key, _)| flow.sends(key));
                // This node may not request the peer's document in return, so it sends its collected tombstone at once.
                for (key, theirs) in keys.iter().filter(|(key, _)| flow.sends_only(key)) {
                    if theirs.is_some() && self.replica.collected_version(key, batch).is_some() {
                        neighbour.outbox.set(key, Since::Start);
                    }
                }
            }
            Frame::Announce(rows) | Frame::Collected(rows) => rows.retain(|(key, _)| flow.receives(key)),
            Frame::AckRequest(requests) => requests.retain(|(key, _, _)| flow.may_answer(key)),
            Frame::Ack(acks) => acks.retain(|(key, _)| flow.may_ask(key)),
            Frame::Refusal(refusals) => refusals.retain(|(key, _, _)| flow.may_ask(key)),
            // The buckets are not confirmed, because some of their deletes are not stored.
            Frame::Deletes { buckets, tombstones } if tombstones.iter().any(|(key, _)| !flow.may_write(key)) => {
                tombstones.retain(|(key, _)| flow.may_write(key));
                buckets.clear();
            }
            // A receipt confirms only documents that this node has sent.
            Frame::Deletes { .. } | Frame::Receipt { .. } => {}
            // These name no documents.
            Frame::ReceiptRequest(_) | Frame::Disk(_) | Frame::HubReport(_) => {}
            Frame::ProbeDeletes(_) | Frame::DeletesResult(_) => {}
            Frame::Root(_) | Frame::Children(_) | Frame::SetPushMode(_) | Frame::PartialRoot(..) => {}
            Frame::KnownPermissions(_) | Frame::Permissions(_) | Frame::Terms(_) => {}
            Frame::Probe(_)
            | Frame::ProbeAll(_)
            | Frame::ProbeResult(_)
            | Frame::Leave
            | Frame::Clock(_)
            | Frame::FirstSync { .. }
            | Frame::Paused => {}
            // The frame that pieces make is filtered when it is complete.
            Frame::Piece(_) | Frame::PiecesReceived(..) => {}
        }
        frame
    }
}
