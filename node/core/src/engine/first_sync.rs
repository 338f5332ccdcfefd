//! The first sync: a new store has got everything that the mesh had.
//!
//! It is done when this node has [caught up](crate::sync::catch_up) with a neighbour whose own first sync is done. Other
//! new nodes prove nothing, since they may be just as empty. A mesh begins when new nodes have reached all peers that
//! they know or expect, have caught up with each, and each of those says the same.
//!
//! Only neighbours that hold all that this node holds can complete its first sync.

use super::MeshEngine;
use crate::neighbour::Neighbour;
use crate::peers::{PeerState, PeerView};
use crate::policies::access::Origin;
use crate::sync::frame::Stage;
use std::time::Duration;

/// How far a node is with its first sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirstSync {
    /// It knows no peer. Ends when it learns of one.
    Alone,
    /// Its peers cannot be reached, or are new too and wait for others. Or sync is switched off.
    Waiting,
    /// It has begun to receive the documents of a peer. The link may be down meanwhile.
    Running,
    /// It has had everything that the mesh had. Ends only with the store.
    #[default]
    Done,
}

/// The first sync of this node.
#[derive(Debug)]
pub(super) struct State {
    /// The stage before the present batch, whose commit may fail.
    pub(super) committed: Stage,
    /// When new documents last arrived in bulk.
    pub(super) bulk: Duration,
    /// Whether a neighbour whose first sync is done has sent something.
    has_met_mesh: bool,
    /// See [`Input::ExpectPeers`](crate::event::Input::ExpectPeers).
    pub(super) expects_peers: bool,
}

impl State {
    pub(super) const fn new(earlier: FirstSync) -> Self {
        let committed = if matches!(earlier, FirstSync::Done) { Stage::Done } else { Stage::New };
        let has_met_mesh = matches!(earlier, FirstSync::Running);
        Self { committed, bulk: Duration::ZERO, has_met_mesh, expects_peers: false }
    }
}

impl MeshEngine {
    /// How far the first sync is.
    pub fn first_sync(&self) -> FirstSync {
        if self.local.stage == Stage::Done {
            FirstSync::Done
        } else if !self.peers.views().any(|peer| peer.state != PeerState::Banned) {
            FirstSync::Alone
        } else if self.sync_active
            && (self.first_sync.has_met_mesh || self.neighbours.values().any(Neighbour::is_sending_first_sync))
        {
            FirstSync::Running
        } else {
            FirstSync::Waiting
        }
    }

    /// Whether this node, whose first sync is not done, has caught up with all nodes of its site that it expects and can
    /// reach. Those may still wait for a hub, or for an external node.
    pub(super) fn has_met_own_site(&self) -> bool {
        let own = || self.neighbours.values().filter(|neighbour| *neighbour.origin() == Origin::OwnSite);
        self.local.stage != Stage::Done
            && !self.first_sync.expects_peers
            && own().any(Neighbour::covers)
            && own().all(Neighbour::had_caught_up)
            && !self.peers.views().any(|peer| is_missed(&peer) && peer.failures == 0)
    }

    /// Decides on the stage, and asks neighbours what is left to know. Call once for each batch.
    pub(super) fn advance_first_sync(&mut self, uptime: Duration) {
        if std::mem::replace(&mut self.first_sync.committed, self.local.stage) == Stage::Done {
            return;
        }
        if self.local.stage == Stage::Done {
            self.neighbours.values_mut().for_each(Neighbour::end_first_sync);
            return;
        }
        if !self.sync_active {
            return;
        }
        for neighbour in self.neighbours.values_mut() {
            self.first_sync.has_met_mesh |= neighbour.advance_first_sync(self.first_sync.bulk, uptime);
        }
        let is_caught_up_at =
            |stage| move |neighbour: &Neighbour| neighbour.has_caught_up() && neighbour.stage() >= Some(stage);
        let has_met_all = !self.neighbours.is_empty()
            && !self.first_sync.expects_peers
            && self.neighbours.values().all(Neighbour::had_caught_up)
            && !self.peers.views().any(|peer| is_missed(&peer));
        let covering = || self.neighbours.values().filter(|neighbour| neighbour.covers());
        // A full node among new partial ones begins the mesh by itself. One that is done shows that there was a mesh.
        let is_first = || self.hold.is_all() && self.neighbours.values().all(|it| it.stage() != Some(Stage::Done));
        let may_begin = has_met_all && (covering().next().is_some() || is_first());
        // A neighbour that holds more may know that there was a mesh, so it alone decides.
        let begins_too =
            |it: &Neighbour| is_caught_up_at(Stage::HasMetAll)(it) && self.hold.covers(&it.flow().theirs().hold);
        let is_done = covering().any(is_caught_up_at(Stage::Done)) || (may_begin && covering().all(begins_too));
        self.local.stage = match (is_done, has_met_all) {
            (true, _) => Stage::Done,
            (false, true) => Stage::HasMetAll,
            (false, false) => Stage::New,
        };
    }

    /// When [`MeshEngine::advance_first_sync`] has a question.
    pub(super) fn first_sync_deadline(&self) -> Option<Duration> {
        if self.first_sync.committed == Stage::Done {
            return None;
        }
        self.neighbours.values().filter_map(|neighbour| neighbour.first_sync_deadline(self.first_sync.bulk)).min()
    }
}

/// Whether `peer` may have documents, and is not connected. Anybody can announce a peer, so a discovered one counts
/// only until its first dial fails.
fn is_missed(peer: &PeerView) -> bool {
    let is_configured = peer.sources.iter().any(|source| !source.is_discovered());
    let is_away = !matches!(peer.state, PeerState::Connected(_) | PeerState::Banned);
    is_away && !peer.is_leaving && (is_configured || peer.failures == 0)
}
