//! Answers questions about the state of a node: its statistics, peers, clock, quarantine and unsent writes.

use super::first_sync::FirstSync;
use super::{MeshEngine, hub};
use crate::base::ids::{Key, PeerId};
use crate::base::memory::MemoryUse;
use crate::base::wall_clock::{ClockCheckpoint, ClockState};
use crate::custody::Replication;
use crate::docs::format::FormatChoice;
use crate::event::{UnsentKind, UnsentPage, UnsentQuery};
use crate::neighbour::Neighbour;
use crate::peers::PeerView;
use crate::storage::quarantine::Cause;
use crate::sync::scope::Scope;
use crate::sync::unsent::{Obstacle, UnsentWrites};
use std::time::Duration;

/// Statistics for metrics and health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Rows, including tombstones that are not collected.
    pub rows: usize,
    /// Those tombstones.
    pub tombstones: usize,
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
    /// During the first sync: whether it has had the documents of all nodes of its own site that can be reached.
    pub has_met_own_site: bool,
    /// What the next process must know about document format 2.
    pub format: FormatChoice,
    /// Whether large documents and keyed lists are written in that format now.
    pub writes_format_2: bool,
    /// Whether the data of this node is lost with its pod.
    pub is_ephemeral: bool,
    /// Writes that no peer has confirmed.
    pub unsent: UnsentWrites,
    /// Files whose content has no receipt.
    pub unsent_files: usize,
    /// Writes of this site that the hub has not confirmed. None unless this node belongs to a site.
    pub not_at_hub: Option<UnsentWrites>,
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
    /// What is known about the wall clock.
    pub clock: ClockState,
    /// Grows when the time jumps, or that judgement changes.
    pub clock_changes: u64,
    /// Whether rows wait for the correction of their dates. Until that is done, the last checkpoint must stay, so that
    /// the next process finds the same error.
    pub is_correcting_dates: bool,
    /// The use of the memory budget.
    pub memory: MemoryUse,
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
    fn unsent(&self) -> UnsentWrites {
        let unsent = self.local.custody.unsent().count(self.neighbours.obstacle_of_custodians());
        // Other sites need not take the writes of this one. Those wait for the hub.
        let meets_only_sites = self.neighbours.custodians().all(|neighbour| neighbour.site().is_some());
        if unsent.obstacle == Obstacle::Policy && meets_only_sites && self.local.custody.not_at_hub().is_some() {
            return UnsentWrites { obstacle: Obstacle::Offline, ..unsent };
        }
        unsent
    }

    /// While the ledger cannot be read, a count lacks the rows whose records are missing. So every row counts.
    fn at_worst(&self, counted: UnsentWrites) -> UnsentWrites {
        if !self.ledger.has_failed() {
            return counted;
        }
        // The index may be unloaded too.
        UnsentWrites { documents: counted.documents.max(self.local.replica.index.len()).max(1), ..counted }
    }

    /// The present statistics.
    pub fn stats(&self) -> Stats {
        let (cache_hits, cache_misses) = self.local.replica.hits_and_misses();
        Stats {
            rows: self.local.replica.index.len(),
            tombstones: self.local.replica.tombstones(),
            connected_peers: self.neighbours.len(),
            backlog: self.neighbours.values().map(|neighbour| neighbour.backlog(self.local.uptime)).sum(),
            sync_active: self.neighbours.is_sync_active(),
            replication: self.local.custody.replication(),
            first_sync: self.first_sync(),
            format: self.local.replica.format,
            writes_format_2: self.writes_format_2(),
            has_met_own_site: self.first_sync.has_met_own_site(self.local.stage, &self.neighbours, &self.peers),
            is_ephemeral: self.local.is_ephemeral,
            unsent: self.at_worst(self.unsent()),
            unsent_files: self.local.custody.files_without_copy(&self.local.replica).0.unwrap_or_default(),
            not_at_hub: hub::backlog(&self.local, &self.neighbours).map(|backlog| self.at_worst(backlog.unsent)),
            is_covered: self.neighbours.values().any(Neighbour::covers),
            leftovers: self.local.custody.handoff().count(),
            frames_malformed: self.local.counters.frames_malformed,
            frames_unknown: self.local.counters.frames_unknown,
            merges_failed: self.local.counters.merges_failed,
            docs_received: self.local.counters.docs_received,
            docs_redundant: self.local.counters.docs_redundant,
            docs_refused: self.local.counters.docs_refused,
            timestamps_ahead: self.local.replica.timestamps_ahead(),
            clock: self.local.replica.clock().state(),
            clock_changes: self.clock.changes(),
            is_correcting_dates: self.is_correcting_dates(),
            histories_repaired: self.local.replica.repairs(),
            histories_compacted: self.local.replica.compactions(),
            cache_bytes: self.local.replica.cached_bytes(),
            memory: self.local.replica.memory.usage(),
            cache_hits,
            cache_misses,
            digest: self.local.replica.index.root(),
        }
    }

    /// How far the first sync is.
    pub fn first_sync(&self) -> FirstSync {
        self.first_sync.status(self.local.stage, &self.neighbours, &self.peers)
    }

    /// Every peer, connected or not.
    pub fn peers(&self) -> Vec<PeerView> {
        let views = self.peers.views().map(|view| {
            let is_leaving = self.local.custody.is_leaving(&view.peer);
            let Some(neighbour) = self.neighbours.get(&view.peer) else {
                let queue = self.broadcast.queue_of_absent(&view.peer);
                let (backlog, backlog_bytes) = queue.map_or((0, 0), |queue| (queue.len(), queue.unsent_piece_bytes()));
                return PeerView { backlog, backlog_bytes, is_leaving, ..view };
            };
            neighbour.describe(&self.local, PeerView { is_leaving, ..view })
        });
        views.collect()
    }

    /// Whether any source names `peer` as a dial candidate.
    pub fn is_candidate(&self, peer: &PeerId) -> bool {
        self.peers.is_candidate(peer)
    }

    /// The time of this node at `uptime`, and how far it can be trusted.
    pub fn clock(&self, uptime: Duration) -> ClockCheckpoint {
        let mut clock = self.local.replica.clock().checkpoint().clone();
        clock.advance(uptime.saturating_sub(self.local.uptime));
        clock
    }

    /// See [`Stats::is_correcting_dates`].
    pub fn is_correcting_dates(&self) -> bool {
        self.local.replica.next_correction().is_some()
    }

    pub(super) fn list_unsent(&self, query: &UnsentQuery) -> UnsentPage {
        let custody = &self.local.custody;
        let count = match query.which {
            UnsentKind::Unconfirmed => Some(custody.unsent()),
            UnsentKind::NotAtHub => custody.not_at_hub(),
            UnsentKind::Refused => Some(custody.not_accepted()),
        };
        let scope = query.collection.as_ref().map(|collection| Scope::of_collections([collection.as_str()].into()));
        let Some(count) = count else { return UnsentPage::default() };
        let mut page = count.page(scope.as_ref(), query.after.as_ref(), query.most);
        if query.which == UnsentKind::Refused {
            page.keys.retain(|key| self.is_refused(key));
        }
        page
    }

    /// The documents that are quarantined. Reads the ledger, if there are any.
    pub fn quarantined(&self) -> impl Iterator<Item = (Key, Cause)> {
        self.local.replica.quarantine.documents()
    }

    /// Whether the ledger has [records](crate::quarantine::record_name) of documents that readers lack.
    pub const fn has_quarantine_records(&self) -> bool {
        self.local.replica.quarantine.has_missing()
    }

    /// Grows with each batch that changes those records.
    pub const fn quarantine_changes(&self) -> u64 {
        self.local.replica.quarantine.changes()
    }
}
