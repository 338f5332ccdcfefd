//! The connected peers, and the two switches that apply to all of them.

use crate::base::ids::{ConnId, PeerId};
use crate::neighbour::Neighbour;
use crate::sync::unsent::Obstacle;
use std::collections::BTreeMap;
use std::time::Duration;

/// One [`Neighbour`] for each connected peer, in the order of their ids.
#[derive(Debug)]
pub(super) struct Neighbours {
    by_peer: BTreeMap<PeerId, Neighbour>,
    /// While this is false, the connections stay open and carry no documents.
    is_sync_active: bool,
    /// The callers that wait until peers have everything. While there is one, every neighbour is awaited.
    draining_callers: usize,
}

/// The switches.
impl Neighbours {
    pub(super) const fn new(is_sync_active: bool) -> Self {
        Self { by_peer: BTreeMap::new(), is_sync_active, draining_callers: 0 }
    }

    pub(super) const fn is_sync_active(&self) -> bool {
        self.is_sync_active
    }

    /// Pauses or resumes every neighbour.
    pub(super) fn switch_sync(&mut self, active: bool, uptime: Duration) {
        let starts = active && !self.is_sync_active;
        self.is_sync_active = active;
        for neighbour in self.by_peer.values_mut() {
            if starts {
                neighbour.resume(uptime);
            } else if !active {
                neighbour.pause();
            }
        }
    }

    /// Whether a caller waits until peers have everything.
    pub(super) const fn are_awaited(&self) -> bool {
        self.draining_callers > 0
    }

    /// Counts a caller that `begins` to wait, or that has stopped.
    pub(super) fn count_draining_caller(&mut self, begins: bool) {
        if begins {
            self.draining_callers += 1;
        } else {
            self.draining_callers = self.draining_callers.saturating_sub(1);
        }
        let is_awaited = self.are_awaited();
        for neighbour in self.by_peer.values_mut() {
            neighbour.set_awaited(is_awaited);
        }
    }
}

/// Selections.
impl Neighbours {
    /// The neighbour on the connection `conn`. An input from an earlier connection to the same peer finds none.
    pub(super) fn on_connection(&mut self, peer: &PeerId, conn: ConnId) -> Option<&mut Neighbour> {
        self.by_peer.get_mut(peer).filter(|neighbour| neighbour.conn() == conn)
    }

    /// The neighbours whose copies count: all but restricted pods.
    pub(super) fn custodians(&self) -> impl Iterator<Item = &Neighbour> + Clone {
        self.values().filter(|neighbour| !neighbour.is_restricted_pod())
    }

    /// The neighbours that belong to the hub of this site.
    pub(super) fn hubs(&self) -> impl Iterator<Item = &Neighbour> + Clone {
        self.values().filter(|neighbour| neighbour.is_hub())
    }

    /// The neighbours that hold all that this node holds.
    pub(super) fn covering(&self) -> impl Iterator<Item = &Neighbour> {
        self.values().filter(|neighbour| neighbour.covers())
    }

    /// Why no [custodian](Self::custodians) stores documents. None if one of them does.
    pub(super) fn obstacle_of_custodians(&self) -> Option<Obstacle> {
        self.common_obstacle(self.custodians())
    }

    /// Why no node of the hub stores documents. None if one of them does.
    pub(super) fn obstacle_of_hubs(&self) -> Option<Obstacle> {
        self.common_obstacle(self.hubs())
    }

    /// If all of `peers` have an obstacle, returns that of the last one.
    fn common_obstacle<'a>(&self, peers: impl Iterator<Item = &'a Neighbour>) -> Option<Obstacle> {
        if !self.is_sync_active {
            return Some(Obstacle::SyncOff);
        }
        let mut obstacle = Obstacle::Offline;
        for peer in peers {
            obstacle = peer.obstacle()?;
        }
        Some(obstacle)
    }
}

/// The map.
impl Neighbours {
    pub(super) fn insert(&mut self, peer: PeerId, neighbour: Neighbour) {
        self.by_peer.insert(peer, neighbour);
    }

    pub(super) fn remove(&mut self, peer: &PeerId) -> Option<Neighbour> {
        self.by_peer.remove(peer)
    }

    pub(super) fn get(&self, peer: &PeerId) -> Option<&Neighbour> {
        self.by_peer.get(peer)
    }

    pub(super) fn get_mut(&mut self, peer: &PeerId) -> Option<&mut Neighbour> {
        self.by_peer.get_mut(peer)
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.by_peer.contains_key(peer)
    }

    pub(super) fn len(&self) -> usize {
        self.by_peer.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_peer.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&PeerId, &Neighbour)> {
        self.by_peer.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&PeerId, &mut Neighbour)> {
        self.by_peer.iter_mut()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Neighbour> + Clone {
        self.by_peer.values()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Neighbour> {
        self.by_peer.values_mut()
    }
}
