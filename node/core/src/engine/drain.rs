//! Gathers the receipts of all connections for the verdict of a drain.

use super::MeshEngine;
use crate::custody::{Copies, Pending};
use crate::event::Source;
use crate::ids::{ADDRESS_COLLECTION, Key, PeerId};
use crate::peers::PeerView;
use crate::sync::neighbour::Neighbour;
use crate::unsent::Obstacle;

impl MeshEngine {
    /// What the receipts show. None unless a caller [waits](crate::Input::AwaitPeers), because only then neighbours are
    /// asked about every row. Call it after the batch is committed.
    pub fn copies(&mut self) -> Option<Copies> {
        if self.draining_callers == 0 {
            return None;
        }
        let mut uncovered = self.uncovered.take();
        let mut cover = |includes: &dyn Fn(&PeerId) -> bool| {
            let peers = self.neighbours.iter().filter(|(peer, it)| includes(peer) && it.must_ack_everything());
            let peers: Vec<&Neighbour> = peers.map(|(_, it)| it).collect();
            (!peers.is_empty()).then(|| self.cover(&peers, &mut uncovered))
        };
        let staying = cover(&|peer| !self.custody.is_leaving(peer));
        let lasting = cover(&|peer| self.custody.is_lasting(peer));
        let leaving = cover(&|peer| self.custody.is_leaving(peer));
        self.uncovered = uncovered;
        let candidates: Vec<PeerView> = self.peers.views().filter(|peer| !peer.sources.is_empty()).collect();
        let staying_candidates = || candidates.iter().filter(|view| !self.custody.is_leaving(&view.peer));
        Some(Copies {
            sync_active: self.sync_active,
            is_empty: self.replica.is_empty(),
            replication: self.custody.replication(),
            staying,
            lasting,
            leaving,
            files: self.custody.files_without_copy(),
            has_partial_peer: self.neighbours.values().any(|neighbour| !neighbour.covers()),
            has_candidate: !candidates.is_empty(),
            has_staying_candidate: staying_candidates().next().is_some(),
            has_staying_member: staying_candidates().any(|peer| peer.sources.contains(&Source::Membership)),
        })
    }

    /// Whether `peers` have every row between them. `uncovered`: a row to try first, and the one that was found.
    fn cover(&self, peers: &[&Neighbour], uncovered: &mut Option<Key>) -> Result<(), Pending> {
        let (done, busy): (Vec<&Neighbour>, Vec<&Neighbour>) = peers.iter().partition(|it| it.unacknowledged() == 0);
        if !done.is_empty() {
            *uncovered = self.find_uncovered(&done, uncovered.take());
            let Some(key) = uncovered else { return Ok(()) };
            if busy.is_empty() {
                return Err(self.why_uncovered(&done, key));
            }
        }
        Err(if busy.iter().all(|it| it.disk_fault().is_some()) {
            Pending::PeerDisk
        } else if busy.iter().all(|it| it.backlog(self.uptime) > 0) {
            Pending::Unsent
        } else {
            Pending::Unacknowledged
        })
    }

    /// A row or a delete that none of `peers` has confirmed. They have answered every question.
    fn find_uncovered(&self, peers: &[&Neighbour], first: Option<Key>) -> Option<Key> {
        let (index, deletes) = (&self.replica.index, &self.replica.deletes);
        let has_all = |it: &&Neighbour| {
            it.flow.is_all() && !it.one_way.has_refusals() && (it.has_receipts() || deletes.is_empty())
        };
        if peers.iter().any(has_all) {
            return None;
        }
        let is_uncovered = |key: &Key| {
            let has =
                |it: &&Neighbour| it.refusal(key).is_none() && (it.has_receipts() || !self.replica.is_collected(key));
            key.collection() != ADDRESS_COLLECTION && !peers.iter().any(has)
        };
        let first = first.filter(|key| (index.version(key).is_some() || deletes.has(key)) && is_uncovered(key));
        first.or_else(|| self.replica.keys().find(is_uncovered))
    }

    fn why_uncovered(&self, peers: &[&Neighbour], key: &Key) -> Pending {
        let reason = |it: &&Neighbour| match it.refusal(key) {
            Some(Obstacle::Policy) if !it.has_receipts() && it.flow.may_read(key) && it.flow.receives(key) => {
                Pending::EarlierRelease
            }
            None | Some(Obstacle::EarlierRelease) => Pending::EarlierRelease,
            Some(Obstacle::Clock) => Pending::Clock,
            Some(Obstacle::NotHeld) => Pending::NotCovered,
            Some(_) => Pending::Withheld,
        };
        peers.iter().map(reason).find(|reason| *reason != Pending::NotCovered).unwrap_or(Pending::NotCovered)
    }
}
