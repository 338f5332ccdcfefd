//! Access policies: applies local changes, exchanges permissions with neighbours, and filters what they send.
//!
//! Every key that is named to a neighbour, or requested from it, passes the checks of
//! [`Neighbour`]. Everything that a neighbour sends passes [`MeshEngine::filter`].

use super::MeshEngine;
use crate::access::Permissions;
use crate::batch::PendingRows;
use crate::ids::PeerId;
use crate::sync::digest::CollectionSet;
use crate::sync::frame::Frame;
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use std::collections::BTreeSet;
use std::time::Duration;

impl MeshEngine {
    /// The access policy or the border changed. That applies immediately.
    pub(super) fn apply_permissions(&mut self, uptime: Duration) {
        for (peer, neighbour) in &mut self.neighbours {
            let permissions = self.access_policy.permissions_at(&self.border, peer, &neighbour.origin);
            if neighbour.set_peer_permissions(permissions) {
                compare_soon(neighbour, self.me < *peer, uptime);
            }
        }
        self.build_partial_trees();
    }

    /// A neighbour sent what this node may read and write there.
    pub(super) fn on_permissions(&mut self, peer: PeerId, permissions: Permissions, uptime: Duration) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        if neighbour.set_own_permissions(permissions) {
            self.unsent.restrict(peer, |key| neighbour.flow.sends(key));
            compare_soon(neighbour, self.me < peer, uptime);
            self.build_partial_trees();
        }
    }

    /// A neighbour sent the fingerprint of its permissions as it knows them.
    pub(super) fn on_known_permissions(&mut self, peer: PeerId, known: u64) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.check_known_permissions(known);
        }
    }

    /// Builds the digests for comparisons with neighbours that do not share all collections.
    pub(super) fn build_partial_trees(&mut self) {
        let scopes = self.neighbours.values().flat_map(|neighbour| neighbour.flow.scopes());
        let scopes: BTreeSet<CollectionSet> = scopes.cloned().collect();
        self.replica.index.build_partial_trees(&scopes);
    }

    /// Removes everything from a frame that its sender may not say, because the collection does not flow that way.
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
            Frame::AckRequest(requests) => requests.retain(|(key, _, _)| flow.receives(key)),
            Frame::Ack(acks) => acks.retain(|(key, _)| flow.sends(key)),
            // These name no documents.
            Frame::Root(_) | Frame::Children(_) | Frame::SetPushMode(_) | Frame::PartialRoot(..) => {}
            Frame::KnownPermissions(_) | Frame::Permissions(_) => {}
            Frame::Probe(_)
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

/// Other collections flow now. Opens a comparison immediately, on the side that opens most of them.
fn compare_soon(neighbour: &mut Neighbour, opens: bool, uptime: Duration) {
    neighbour.restart_first_sync(uptime);
    if opens {
        neighbour.next_root = uptime;
    }
}
