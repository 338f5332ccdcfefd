//! Passes frames to their neighbour, and applies what follows from them to the others.

use super::MeshEngine;
use crate::base::ids::{ConnId, PeerId};
use crate::custody::Findings;
use crate::event::CloseReason;
use crate::neighbour::Event;
use crate::replica::batch::PendingRows;
use bytes::Bytes;

impl MeshEngine {
    pub(super) fn receive(&mut self, conn: ConnId, peer: PeerId, frame: Bytes, batch: &mut PendingRows<'_>) {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|it| it.conn() == conn) else { return };
        for event in neighbour.on_frame(&mut self.local, frame, self.sync_active, batch) {
            match event {
                Event::Content { key, version, changed, author } => {
                    self.record_sender(&key, version, peer, changed.is_some());
                    self.broadcast(&key, changed, Some(peer), author);
                }
                Event::Delete { key, .. } if self.local.replica.is_dispensable(&key) => {}
                Event::Delete { key, .. } if self.local.replica.is_collected(&key) => {
                    let others = self.neighbours.iter_mut().filter(|(other, _)| **other != peer);
                    others.for_each(|(_, other)| other.offer_delete(&key));
                }
                Event::Delete { key, changed } => self.broadcast(&key, changed, Some(peer), None),
                Event::Bulk => self.first_sync.bulk = self.local.uptime,
                Event::Refused(key) => self.on_refusal(&peer, &key),
                Event::Lacks(keys) => self.local.custody.on_missing_rows(&peer, &keys, &self.local.replica),
                Event::LacksMost => {
                    // They are too many to be named.
                    self.local.custody.on_new_store(&peer);
                    self.resolve_doubt(&peer, Findings::Incomplete);
                }
                Event::Discarded(rows) => self.on_discarded(peer, &rows, batch),
                Event::NewFlow => self.on_new_flows(),
                Event::HubReport => self.on_hub_report(&peer),
                Event::Clock => self.on_clock_report(&peer),
                Event::FormatHeldBack => self.hold_back_format(),
                Event::Leave => self.on_leave(peer),
                Event::Malformed => {
                    // The peer table dials the peer again later.
                    self.local.counters.frames_malformed += 1;
                    self.peers.on_disconnected(conn, peer, false, self.local.uptime, &mut self.local.rng);
                    self.detach(peer, conn, CloseReason::Malformed, batch.outputs);
                }
            }
        }
    }
}
