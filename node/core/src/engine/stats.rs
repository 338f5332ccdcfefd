//! Statistics of a node, and whether its documents have copies elsewhere.

use super::MeshEngine;
use super::first_sync::FirstSync;
use crate::ids::PeerId;
use crate::sync::digest::Bucket;
use crate::sync::neighbour::Neighbour;
use crate::sync::unsent::UnsentWrites;
use std::time::Duration;

/// Whether all documents of this node have copies on another one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Replication {
    /// A peer that stays had everything that is here. Ends with a local write, or when a peer announces its shutdown.
    #[default]
    Replicated,
    /// As before, but a peer has announced its shutdown since: possibly that one. Ends when another has everything, or
    /// with a local write.
    PeerLeaving,
    /// There is a local write that no peer is known to have. Ends when a peer has everything.
    Unreplicated,
}

/// Events since the process started; see the fields of [`Stats`] with these names.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) frames_malformed: u64,
    pub(super) frames_unknown: u64,
    pub(super) merges_failed: u64,
    pub(super) docs_received: u64,
    pub(super) docs_redundant: u64,
    pub(super) docs_refused: u64,
}

/// Statistics for metrics and health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Rows, including tombstones that are not collected.
    pub rows: usize,
    /// Peers with a live connection.
    pub connected_peers: usize,
    /// Documents that wait to be sent, over all neighbours.
    pub backlog: usize,
    /// Whether synchronisation is switched on.
    pub sync_active: bool,
    /// Whether a peer is known to have everything.
    pub replication: Replication,
    /// How far the first sync is.
    pub first_sync: FirstSync,
    /// Local writes that have not left this node.
    pub unsent: UnsentWrites,
    /// Wall time of the oldest local write that is unsent or in flight. The next process counts from there.
    pub unconfirmed_since: Option<Duration>,
    /// Whether an unsent write may go to no neighbour. Known only while the node drains.
    pub withholds: bool,
    /// Whether a neighbour holds all that this node holds.
    pub is_covered: bool,
    /// Rows that this node holds no longer, and keeps until a neighbour that holds them has acknowledged them.
    pub leftovers: usize,
    /// Undecodable frames, since start.
    pub frames_malformed: u64,
    /// Skipped frames of kinds that this release does not know, since start.
    pub frames_unknown: u64,
    /// Documents from peers that could not be merged, since start.
    pub merges_failed: u64,
    /// Documents received with content, since start.
    pub docs_received: u64,
    /// Those of them that contained nothing new, since start.
    pub docs_redundant: u64,
    /// Documents whose damaged history was replaced by their text, since start.
    pub histories_repaired: u64,
    /// Histories that were compacted here, since start.
    pub histories_compacted: u64,
    /// Documents rejected because the peer may not write them, since start.
    pub docs_refused: u64,
    /// Documents from peers with timestamps so far ahead that the local clock does not follow, since start.
    pub timestamps_ahead: u64,
    /// Estimated memory of loaded documents.
    pub cache_bytes: usize,
    /// Documents that were needed and cached, since start.
    pub cache_hits: u64,
    /// Documents that were needed and whose history had to be read, since start.
    pub cache_misses: u64,
    /// Root of the hash tree: equal on nodes with equal rows.
    pub digest: u128,
}

impl MeshEngine {
    /// The present statistics.
    pub fn stats(&self) -> Stats {
        let (cache_hits, cache_misses) = self.replica.hits_and_misses();
        Stats {
            rows: self.replica.index.count(Bucket::ROOT),
            connected_peers: self.neighbours.len(),
            backlog: self.neighbours.values().map(|neighbour| neighbour.backlog(self.uptime)).sum(),
            sync_active: self.sync_active,
            replication: self.replication,
            first_sync: self.first_sync(),
            unsent: self.unsent.count(),
            unconfirmed_since: self.unsent.oldest_unconfirmed(),
            withholds: self.draining_callers > 0 && self.withholds(),
            is_covered: self.neighbours.values().any(Neighbour::covers),
            leftovers: self.leftovers.count,
            frames_malformed: self.counters.frames_malformed,
            frames_unknown: self.counters.frames_unknown,
            merges_failed: self.counters.merges_failed,
            docs_received: self.counters.docs_received,
            docs_redundant: self.counters.docs_redundant,
            docs_refused: self.counters.docs_refused,
            timestamps_ahead: self.replica.timestamps_ahead(),
            histories_repaired: self.replica.repairs(),
            histories_compacted: self.replica.compactions(),
            cache_bytes: self.replica.cached_bytes(),
            cache_hits,
            cache_misses,
            digest: self.replica.index.root(),
        }
    }

    fn withholds(&self) -> bool {
        let flows = || self.neighbours.values().map(|neighbour| &neighbour.flow);
        !flows().any(|flow| flow.is_all()) && self.unsent.keys().any(|key| !flows().any(|flow| flow.sends(key)))
    }

    /// Whether a neighbour holds every row that is here.
    pub(super) fn is_covered_by(&self, neighbour: &Neighbour) -> bool {
        neighbour.covers() && (self.leftovers.count == 0 || neighbour.flow.theirs().hold.is_all())
    }

    /// Whether every row that is here flows to a neighbour.
    pub(super) fn shares_all_with(&self, neighbour: &Neighbour) -> bool {
        self.is_covered_by(neighbour) && neighbour.flow.is_unrestricted()
    }

    /// A neighbour has all that flows to it. That counts if it is everything, and the neighbour is not shutting down.
    pub(super) fn mark_replicated(&mut self, peer: &PeerId) {
        let shares_all = self.neighbours.get(peer).is_some_and(|neighbour| self.shares_all_with(neighbour));
        if shares_all && !self.leaving_peers.contains(peer) {
            self.replication = Replication::Replicated;
        }
    }

    /// Checks whether a neighbour that was asked to acknowledge everything has done so.
    pub(super) fn check_replicated(&mut self, peer: &PeerId) {
        let has_everything = |neighbour: &Neighbour| neighbour.must_ack_everything() && neighbour.unacknowledged() == 0;
        if let Some(neighbour) = self.neighbours.get(peer).filter(|neighbour| has_everything(neighbour)) {
            self.unsent.confirm(neighbour.flow.sent());
            self.mark_replicated(peer);
        }
    }

    /// A neighbour announces its shutdown. Its copies may soon be gone.
    pub(super) fn on_leave(&mut self, peer: PeerId) {
        self.leaving_peers.retain(|peer| self.peers.is_candidate(peer) || self.neighbours.contains_key(peer));
        let is_new = self.leaving_peers.insert(peer);
        if is_new && self.replica.index.root() != 0 {
            self.unmark_replicated();
        }
    }

    /// The copies of a neighbour that shuts down no longer count.
    pub(super) fn unmark_replicated(&mut self) {
        if self.replication == Replication::Replicated {
            self.replication = Replication::PeerLeaving;
        }
    }
}
