//! Begins and ends connections, and follows the changes of their links.

use super::MeshEngine;
use super::neighbours::Neighbours;
use crate::base::ids::{ConnId, PeerId, RequestId};
use crate::connection::link::Link;
use crate::custody::{ConnectedPeer, Findings};
use crate::event::{CloseReason, DialFailure, NetworkAction, Outputs, Priority, Reply};
use crate::neighbour::{Neighbour, PeerConnection};
use crate::peers::PeerTable;
use crate::policies::access::Place;
use std::time::Duration;

impl MeshEngine {
    /// Closes the connection to a peer of an earlier release. That does not know `--hold`, and would assume that this
    /// node has every document.
    pub(super) fn refuse_earlier_release(&mut self, conn: ConnId, peer: PeerId, outputs: &mut Outputs) {
        let reason = "it runs an earlier release, which cannot sync with a node that has --hold: upgrade it";
        let failure = DialFailure::Refused(reason.to_owned());
        self.peers.dial_failed(peer, failure, self.local.uptime, &mut self.local.rng, &mut outputs.answers);
        outputs.actions.push(NetworkAction::Close { conn, peer, reason: CloseReason::EarlierRelease });
    }

    /// Makes a neighbour of a connection that the peer table has accepted.
    pub(super) fn accept(&mut self, peer: PeerId, connection: PeerConnection) {
        let uptime = self.local.uptime;
        // If this connection replaces another one to the same peer, it continues the work of that one.
        self.keep_unfinished(peer, uptime);
        let unfinished = self.broadcast.take_unfinished(&peer, uptime);
        let most_queued = self.local.replica.memory.budget().queued_documents();
        self.attach(peer, Neighbour::new(connection, unfinished, most_queued));
    }

    /// Introduces a new neighbour to custody and to the budgets of sites, and begins the exchange.
    fn attach(&mut self, peer: PeerId, mut neighbour: Neighbour) {
        let has_volume = !neighbour.may_be_ephemeral(self.local.has_operator);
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
        self.broadcast.open(&mut neighbour, terms, &mut self.local, &self.neighbours);
        self.neighbours.insert(peer, neighbour);
        self.on_new_flows();
    }

    /// Every connection ends here.
    fn remove_neighbour(&mut self, peer: &PeerId) -> Option<Neighbour> {
        self.review.resolve_doubt(peer, Findings::Incomplete, &mut self.local, &self.neighbours);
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
            self.broadcast.keep_unfinished(peer, unfinished, uptime);
        }
    }

    /// A neighbour announces its shutdown. Its copies may soon be gone.
    pub(super) fn on_leave(&mut self, peer: PeerId) {
        let is_news = self.local.custody.record_leaving(peer, |other| is_known(other, &self.peers, &self.neighbours));
        if is_news && !self.local.replica.is_empty() {
            self.local.custody.doubt_complete_copy();
        }
    }

    pub(super) fn on_link(&mut self, conn: ConnId, peer: PeerId, link: Link, uptime: Duration) {
        if let Some(neighbour) = self.neighbours.on_connection(&peer, conn) {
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

    /// A caller bans `peer`.
    pub(super) fn on_disconnect(&mut self, request: RequestId, peer: PeerId, outputs: &mut Outputs) {
        let closed = self.peers.ban(peer, &mut outputs.answers);
        if let Ok(Some(conn)) = closed {
            self.detach(peer, conn, CloseReason::Requested, outputs);
        }
        outputs.answers.push((request, closed.map(|_| Reply::Done)));
    }

    /// Releases `bytes` of a neighbour's window, because frames of [`NetworkAction::Send`] were sent or dropped.
    pub(super) fn release_window(&mut self, conn: ConnId, peer: PeerId, priority: Priority, bytes: usize) {
        if let Some(neighbour) = self.neighbours.on_connection(&peer, conn) {
            neighbour.release_window(priority, bytes);
        }
    }
}

/// Whether `peer` is a dial candidate or a neighbour. Custody forgets the shutdown of any other peer, so that its set
/// of leaving peers stays bounded.
fn is_known(peer: &PeerId, peers: &PeerTable, neighbours: &Neighbours) -> bool {
    peers.is_candidate(peer) || neighbours.contains(peer)
}
