//! Neighbours come and go, and their links change.

use super::MeshEngine;
use crate::custody::Standing;
use crate::event::{CloseReason, NetworkAction, Outputs};
use crate::ids::{ConnId, PeerId};
use crate::link::Link;
use crate::sync::absent::Absent;
use crate::sync::catch_up::CatchUp;
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use rand::Rng as _;
use std::time::Duration;

/// On a fast link, the node with the larger id compares this many times less often.
const LARGER_ID_INTERVALS: u32 = 4;

impl MeshEngine {
    /// Adds a neighbour. What was in flight on an earlier connection is found again by comparing roots.
    pub(super) fn attach(&mut self, peer: PeerId, mut neighbour: Neighbour, uptime: Duration) {
        neighbour.next_root = self.next_root(&peer, &neighbour.link, uptime);
        neighbour.outbox.set_classes(&self.classes);
        neighbour.set_our_terms(self.terms_for(&peer, &neighbour));
        // On a fast link the root is sent before pending documents, so that both sides find at once what they lack.
        neighbour.must_send_root = self.me < peer && neighbour.can_compare();
        neighbour.first_sync.catch_up = (!self.first_sync.is_done()).then(|| CatchUp::new(uptime));
        neighbour.set_awaited(self.draining_callers > 0);
        neighbour.restart_acks();
        if self.is_leaving {
            neighbour.announce_shutdown();
        }
        self.custody.concerns.missing_at(&peer).for_each(|key| neighbour.request_ack(key));
        neighbour.deletes.begins = uptime + neighbour.link.comparison_interval();
        if self.disk_fault.is_some() {
            neighbour.report_disk(self.disk_fault);
        }
        if self.sync_active {
            // Queued at once, so that callers that wait for the peer see what it lacks.
            for (key, since) in self.written_alone.take_documents() {
                if neighbour.flow.sends(&key) {
                    // On a fast link the whole document costs less than a request for what the peer lacks.
                    neighbour.enqueue(&key, if neighbour.link.is_thin() { since } else { Since::Start });
                } else {
                    self.written_alone.add(&key, since);
                }
            }
        }
        let is_weaker = !self.is_ephemeral && neighbour.may_be_ephemeral(self.has_operator);
        self.custody.connect(peer, Standing { conn: neighbour.conn, is_hub: neighbour.is_hub(), is_weaker });
        self.neighbours.insert(peer, neighbour);
        self.prepare_flow(&peer);
    }

    /// Every connection ends here.
    fn remove_neighbour(&mut self, peer: &PeerId) -> Option<Neighbour> {
        self.custody.disconnect(peer);
        self.next_review = Duration::ZERO;
        self.neighbours.remove(peer)
    }

    /// Removes a neighbour whose connection has ended, and keeps what the next one can continue.
    pub(super) fn keep_unfinished(&mut self, peer: PeerId, uptime: Duration) {
        if let Some(unfinished) = self.remove_neighbour(&peer).and_then(Neighbour::into_unfinished) {
            self.absent.insert(peer, unfinished, uptime);
        }
    }

    /// A neighbour announces its shutdown. Its copies may soon be gone.
    pub(super) fn on_leave(&mut self, peer: PeerId) {
        let is_known = |peer: &PeerId| self.peers.is_candidate(peer) || self.neighbours.contains_key(peer);
        if self.custody.record_leaving(peer, is_known) && !self.replica.is_empty() {
            self.custody.doubt_complete_copy();
        }
    }

    pub(super) fn on_link(&mut self, conn: ConnId, peer: PeerId, link: Link, uptime: Duration) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.conn == conn) {
            neighbour.link = link;
            let latest = uptime + link.comparison_interval() * (LARGER_ID_INTERVALS + 1);
            neighbour.next_root = neighbour.next_root.min(latest);
            self.peers.remember_link(peer, &link);
        }
    }

    /// Closes a connection.
    pub(super) fn detach(&mut self, peer: PeerId, conn: ConnId, reason: CloseReason, outputs: &mut Outputs) {
        self.remove_neighbour(&peer);
        if reason == CloseReason::Revoked && !self.replica.is_empty() {
            self.custody.doubt_complete_copy();
        }
        outputs.actions.push(NetworkAction::Close { conn, peer, reason });
    }

    pub(super) fn switch_sync(&mut self, active: bool, uptime: Duration) {
        let starts = active && !self.sync_active;
        self.sync_active = active;
        if !active {
            self.absent = Absent::default();
        }
        for neighbour in self.neighbours.values_mut() {
            if starts {
                neighbour.next_root = uptime;
                neighbour.restart_first_sync(uptime);
            } else if !active {
                neighbour.clear();
            }
        }
    }

    /// When to open the next comparison of roots. The smaller id opens most, so that a pair compares once and not
    /// twice. The other one opens some, because only the receiver of a root learns that both are equal. On a thin
    /// link both are as ready, since each opens one only if its root has changed.
    pub(super) fn next_root(&mut self, peer: &PeerId, link: &Link, uptime: Duration) -> Duration {
        let intervals = if self.me < *peer || link.is_thin() { 1 } else { LARGER_ID_INTERVALS };
        let interval = link.comparison_interval() * intervals;
        uptime + self.rng.random_range(interval * 4 / 5..=interval * 6 / 5)
    }
}
