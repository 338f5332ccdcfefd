//! The first sync: a new store has got everything that the mesh had.
//!
//! It is done when this node has [caught up](crate::sync::catch_up) with a neighbour whose own first sync is done. Other
//! new nodes prove nothing, since they may be just as empty. A mesh begins when new nodes have reached all peers that
//! they know or expect, have caught up with each, and each of those says the same.
//!
//! Only neighbours that hold all that this node holds can complete its first sync.

use super::neighbours::Neighbours;
use crate::neighbour::Neighbour;
use crate::peers::{PeerState, PeerTable, PeerView};
use crate::policies::access::Origin;
use crate::policies::hold::Hold;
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

/// Decides the [`Stage`] of this node's first sync. `Local` has the present stage, because neighbours report it.
#[derive(Debug)]
pub(super) struct FirstSyncTracker {
    /// The stage before the present batch, whose commit may fail.
    committed: Stage,
    /// The uptime at which new documents last arrived in bulk.
    last_bulk: Duration,
    /// Whether a neighbour whose first sync is done has sent something.
    has_met_mesh: bool,
    /// See [`Input::ExpectPeers`](crate::event::Input::ExpectPeers).
    expects_peers: bool,
}

impl FirstSyncTracker {
    /// `earlier`: how far the previous process was.
    pub(super) const fn new(earlier: FirstSync) -> Self {
        let committed = if matches!(earlier, FirstSync::Done) { Stage::Done } else { Stage::New };
        let has_met_mesh = matches!(earlier, FirstSync::Running);
        Self { committed, last_bulk: Duration::ZERO, has_met_mesh, expects_peers: false }
    }

    /// The stage to which the node returns if the commit of the present batch fails.
    pub(super) const fn committed(&self) -> Stage {
        self.committed
    }

    pub(super) const fn on_bulk(&mut self, uptime: Duration) {
        self.last_bulk = uptime;
    }

    pub(super) const fn expect_peers(&mut self, are_expected: bool) {
        self.expects_peers = are_expected;
    }

    /// How far the first sync is, for a node at this `stage`.
    pub(super) fn status(&self, stage: Stage, neighbours: &Neighbours, peers: &PeerTable) -> FirstSync {
        if stage == Stage::Done {
            return FirstSync::Done;
        }
        if peers.views().all(|peer| peer.state == PeerState::Banned) {
            return FirstSync::Alone;
        }
        let has_begun = self.has_met_mesh || neighbours.values().any(Neighbour::is_sending_first_sync);
        if neighbours.is_sync_active() && has_begun { FirstSync::Running } else { FirstSync::Waiting }
    }

    /// Whether this node, whose first sync is not done, has caught up with all nodes of its site that it expects and can
    /// reach. Those may still wait for a hub, or for an external node.
    pub(super) fn has_met_own_site(&self, stage: Stage, neighbours: &Neighbours, peers: &PeerTable) -> bool {
        let own = || neighbours.values().filter(|neighbour| *neighbour.origin() == Origin::OwnSite);
        stage != Stage::Done
            && !self.expects_peers
            && own().any(Neighbour::covers)
            && own().all(Neighbour::had_caught_up)
            && !peers.views().any(|peer| is_missed(&peer) && peer.failures == 0)
    }

    /// Decides on the `stage`, and asks neighbours what is left to know. Call once for each batch.
    pub(super) fn advance(
        &mut self,
        stage: &mut Stage,
        neighbours: &mut Neighbours,
        peers: &PeerTable,
        hold: &Hold,
        uptime: Duration,
    ) {
        if std::mem::replace(&mut self.committed, *stage) == Stage::Done {
            return;
        }
        if *stage == Stage::Done {
            // The batch that completed the first sync is committed, so the neighbours need their progress no longer.
            neighbours.values_mut().for_each(Neighbour::end_first_sync);
            return;
        }
        if !neighbours.is_sync_active() {
            return;
        }
        for neighbour in neighbours.values_mut() {
            self.has_met_mesh |= neighbour.advance_first_sync(self.last_bulk, uptime);
        }
        let has_met_all = self.has_met_all(neighbours, peers);
        let has_joined_mesh = neighbours.covering().any(|neighbour| has_caught_up_at(neighbour, Stage::Done));
        *stage = if has_joined_mesh || (has_met_all && begins_mesh(neighbours, hold)) {
            Stage::Done
        } else if has_met_all {
            Stage::HasMetAll
        } else {
            Stage::New
        };
    }

    /// Whether this node has reached every peer that it knows or expects, and has caught up with each.
    fn has_met_all(&self, neighbours: &Neighbours, peers: &PeerTable) -> bool {
        !neighbours.is_empty()
            && !self.expects_peers
            && neighbours.values().all(Neighbour::had_caught_up)
            && !peers.views().any(|peer| is_missed(&peer))
    }

    /// When [`Self::advance`] has a question.
    pub(super) fn deadline(&self, neighbours: &Neighbours) -> Option<Duration> {
        if self.committed == Stage::Done {
            return None;
        }
        neighbours.values().filter_map(|neighbour| neighbour.first_sync_deadline(self.last_bulk)).min()
    }
}

/// Whether a node that has met all of its peers may conclude that there was no mesh before.
fn begins_mesh(neighbours: &Neighbours, hold: &Hold) -> bool {
    if neighbours.covering().next().is_none() {
        // A full node among new partial ones begins the mesh by itself. One that is done shows that there was a mesh.
        return hold.is_all() && neighbours.values().all(|neighbour| neighbour.stage() != Some(Stage::Done));
    }
    // A neighbour that holds more may know that there was a mesh, so it alone decides.
    neighbours
        .covering()
        .all(|neighbour| has_caught_up_at(neighbour, Stage::HasMetAll) && hold.covers(&neighbour.flow().theirs().hold))
}

/// Whether `neighbour` has reached `stage`, and this node has all that it had then.
fn has_caught_up_at(neighbour: &Neighbour, stage: Stage) -> bool {
    neighbour.has_caught_up() && neighbour.stage() >= Some(stage)
}

/// Whether `peer` may have documents, and is not connected. Anybody can announce a peer, so a discovered one counts
/// only until its first dial fails.
fn is_missed(peer: &PeerView) -> bool {
    let is_configured = peer.sources.iter().any(|source| !source.is_discovered());
    let is_offline = !matches!(peer.state, PeerState::Connected(_) | PeerState::Banned);
    is_offline && !peer.is_leaving && (is_configured || peer.failures == 0)
}
