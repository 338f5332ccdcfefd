//! Neighbours come and go, and their links change.

use super::MeshEngine;
use crate::base::ids::{ConnId, PeerId};
use crate::connection::link::Link;
use crate::custody::{ConnectedPeer, Findings};
use crate::event::{CloseReason, NetworkAction, Outputs};
use crate::neighbour::Neighbour;
use crate::policies::access::Place;
use crate::sync::absent::Absent;
use std::time::Duration;

impl MeshEngine {
    /// Adds a neighbour.
    pub(super) fn attach(&mut self, peer: PeerId, mut neighbour: Neighbour) {
        let has_volume = !neighbour.may_be_ephemeral(self.has_operator);
        let is_weaker = !self.local.is_ephemeral && !has_volume;
        if neighbour.is_restricted_pod() {
            self.local.custody.connect_restricted(&peer);
        } else {
            let connected = ConnectedPeer {
                conn: neighbour.conn(),
                is_hub: neighbour.is_hub(),
                is_weaker,
                has_volume,
                names_commits: neighbour.names_commits(),
            };
            self.local.custody.connect(peer, connected);
        }
        if self.local.border.place == Some(Place::Hub)
            && let Some(site) = neighbour.site()
        {
            self.local.site_budgets.open(site);
        }
        let terms = self.terms_for(&peer, &neighbour);
        let written_alone = self.sync_active.then_some(&mut self.written_alone);
        neighbour.set_classes(&self.classes);
        neighbour.open(&mut self.local, terms, self.draining_callers > 0, written_alone);
        self.neighbours.insert(peer, neighbour);
        self.on_new_flows();
    }

    /// The neighbours whose copies count: all but restricted pods.
    pub(super) fn custodians(&self) -> impl Iterator<Item = &Neighbour> + Clone {
        self.neighbours.values().filter(|neighbour| !neighbour.is_restricted_pod())
    }

    /// Every connection ends here.
    fn remove_neighbour(&mut self, peer: &PeerId) -> Option<Neighbour> {
        self.resolve_doubt(peer, Findings::Incomplete);
        self.local.custody.disconnect(peer, &self.local.replica);
        let neighbour = self.neighbours.remove(peer)?;
        if self.neighbours.is_empty() {
            self.local.replica.on_alone();
        }
        Some(neighbour)
    }

    /// Removes a neighbour whose connection has ended, and keeps what the next one can continue.
    pub(super) fn keep_unfinished(&mut self, peer: PeerId, uptime: Duration) {
        if let Some(unfinished) = self.remove_neighbour(&peer).and_then(Neighbour::close) {
            self.absent.insert(peer, unfinished, uptime);
        }
    }

    /// A neighbour announces its shutdown. Its copies may soon be gone.
    pub(super) fn on_leave(&mut self, peer: PeerId) {
        let is_known = |peer: &PeerId| self.peers.is_candidate(peer) || self.neighbours.contains_key(peer);
        if self.local.custody.record_leaving(peer, is_known) && !self.local.replica.is_empty() {
            self.local.custody.doubt_complete_copy();
        }
    }

    pub(super) fn on_link(&mut self, conn: ConnId, peer: PeerId, link: Link, uptime: Duration) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.conn() == conn) {
            neighbour.set_link(link, uptime);
            self.peers.remember_link(peer, &link);
        }
    }

    /// Closes the connections that must begin again. The peer table dials as after a lost link.
    pub(super) fn reconnect(&mut self, outputs: &mut Outputs) {
        while let Some(peer) = self.to_reconnect.pop_first() {
            let Some(conn) = self.neighbours.get(&peer).map(Neighbour::conn) else { continue };
            self.peers.on_disconnected(conn, peer, true, self.local.uptime, &mut self.local.rng);
            self.detach(peer, conn, CloseReason::RowsLost, outputs);
        }
    }

    /// Closes a connection.
    pub(super) fn detach(&mut self, peer: PeerId, conn: ConnId, reason: CloseReason, outputs: &mut Outputs) {
        self.remove_neighbour(&peer);
        if reason == CloseReason::Revoked && !self.local.replica.is_empty() {
            self.local.custody.doubt_complete_copy();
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
                neighbour.resume(uptime);
            } else if !active {
                neighbour.pause();
            }
        }
    }
}
