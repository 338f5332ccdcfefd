//! Passes each received frame to the `Neighbour` that represents its sender, and handles the resulting events, which
//! concern the other neighbours or the whole node.

use super::broadcast::Upstream;
use super::{MeshEngine, unconfirmed};
use crate::base::ids::{ConnId, PeerId};
use crate::custody::Findings;
use crate::event::CloseReason;
use crate::neighbour::Event;
use crate::replica::batch::PendingRows;
use bytes::Bytes;

impl MeshEngine {
    /// Handles a frame of `peer`. This is step 4 of [a sync](super::broadcast).
    pub(super) fn receive(&mut self, conn: ConnId, peer: PeerId, frame: Bytes, batch: &mut PendingRows<'_>) {
        let is_sync_active = self.neighbours.is_sync_active();
        let Some(neighbour) = self.neighbours.on_connection(&peer, conn) else { return };
        // A `Neighbour` has no access to the other `Neighbour` values, so it returns events for the engine to apply.
        for event in neighbour.on_frame(&mut self.local, frame, is_sync_active, batch) {
            self.on_event(conn, peer, event, batch);
        }
    }

    fn on_event(&mut self, conn: ConnId, peer: PeerId, event: Event, batch: &mut PendingRows<'_>) {
        let uptime = self.local.uptime;
        match event {
            Event::Content { key, version, changed, author } => {
                if changed.is_some() {
                    self.broadcast.on_new_content(&key, version, peer);
                } else {
                    self.local.counters.docs_redundant += 1;
                    self.broadcast.on_redundant_content(&key, version, peer, &mut self.neighbours);
                }
                self.broadcast.forward(&key, changed, Upstream { peer, author }, &mut self.neighbours, uptime);
            }
            // This tombstone only records that the document's lifetime has ended. Every node expires the document by
            // its own clock, so the tombstone need not be forwarded.
            Event::Delete { key, .. } if self.local.replica.is_dispensable(&key) => {}
            // This node has stored the tombstone as garbage-collected, like the peer, so it is not in the index of
            // documents. Neighbours compare such tombstones separately (`neighbour/deletes.rs`), and `offer_delete`
            // repeats that comparison.
            Event::Delete { key, .. } if self.local.replica.is_collected(&key) => {
                for (other, neighbour) in self.neighbours.iter_mut() {
                    if *other != peer {
                        neighbour.offer_delete(&key);
                    }
                }
            }
            Event::Delete { key, changed } => {
                self.broadcast.forward(&key, changed, Upstream { peer, author: None }, &mut self.neighbours, uptime);
            }
            Event::Bulk => self.first_sync.on_bulk(uptime),
            Event::Refused(key) => unconfirmed::on_refusal(&peer, &key, &mut self.local, &self.neighbours),
            Event::Lacks(keys) => self.local.custody.on_missing_rows(&peer, &keys, &self.local.replica),
            Event::LacksMost => {
                // The peer lacks too many rows to list them. If this node already suspects that the peer's disk has
                // lost data, it now treats that disk as new, and stops trusting what the peer confirmed earlier.
                self.local.custody.on_new_store(&peer);
                self.review.resolve_doubt(&peer, Findings::Incomplete, &mut self.local, &self.neighbours);
            }
            Event::Discarded(rows) => self.on_discarded(peer, &rows, batch),
            Event::NewFlow => self.on_new_flows(),
            Event::HubReport => self.hub_reports.on_report(&peer, &mut self.local, &self.neighbours),
            Event::Clock => self.clock.on_report(&peer, &mut self.local, &mut self.neighbours),
            Event::FormatHeldBack => self.hold_back_format(),
            Event::Leave => self.on_leave(peer),
            Event::Malformed => {
                // This node closes the connection, and dials the peer again later.
                self.local.counters.frames_malformed += 1;
                self.peers.on_disconnected(conn, peer, false, uptime, &mut self.local.rng);
                self.detach(peer, conn, CloseReason::Malformed, batch.outputs);
            }
        }
    }
}
