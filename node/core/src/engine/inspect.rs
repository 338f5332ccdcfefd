//! What only the simulator may see or change of an engine.

use super::MeshEngine;
use crate::base::ids::{ConnId, Key, PeerId};
use crate::docs::row::Revision;
use crate::event::{LedgerChanges, Outputs};
use crate::replica::Containment;
use crate::replica::batch::PendingRows;
use crate::storage::disk_history::Commit;
use crate::storage::rows::Rows;
use std::sync::Arc;

impl MeshEngine {
    /// Makes this node merge as release `4a55359` does: without corrections and merge rules.
    pub const fn merge_as_released(&mut self) {
        self.local.replica.corrects_merges = false;
    }

    /// Makes this node treat a few unconfirmed rows as it treats very many: `most_listed` of them are in memory, and a
    /// batch visits `page_rows`.
    pub const fn limit_unconfirmed(&mut self, most_listed: usize, page_rows: usize) {
        self.local.custody.set_limits(most_listed, page_rows);
    }

    /// The records that the next batch would commit if no row changed.
    pub fn unsaved_ledger(&mut self) -> Arc<LedgerChanges> {
        self.local.replica.save_keys();
        self.ledger.take_batch()
    }

    /// Whether `conn` is the present connection to `peer`.
    pub fn has_connection(&self, peer: &PeerId, conn: ConnId) -> bool {
        self.neighbours.get(peer).is_some_and(|neighbour| neighbour.conn() == conn)
    }

    /// What this node names to its peers.
    pub const fn present_commit(&self) -> Commit {
        self.local.custody.history().present()
    }

    /// What `peer` has named on its present connection.
    pub fn commit_of(&self, peer: &PeerId) -> Option<Commit> {
        self.local.custody.named_by(peer)
    }

    /// Whether a comparison is looking for the rows that `peer` has lost.
    pub fn looks_for_lost_rows(&self, peer: &PeerId) -> bool {
        self.local.custody.has_gone_back(peer)
    }

    /// Whether the present connection to `peer` has had a complete comparison that includes `key`.
    pub fn has_compared(&self, peer: &PeerId, key: &Key) -> bool {
        self.neighbours.get(peer).is_some_and(|it| it.has_compared_everything() && it.flow().sends(key))
    }

    /// Whether `key` counts as unsent.
    pub fn is_unsent(&self, key: &Key) -> bool {
        self.local.custody.counts(key, false, &self.local.replica)
    }

    /// Whether `key` counts as not at the hub.
    pub fn is_missing_at_hub(&self, key: &Key) -> bool {
        self.local.custody.not_at_hub().is_some() && self.local.custody.counts(key, true, &self.local.replica)
    }

    /// Whether the terms of this node say that it has leftovers.
    pub const fn offers_leftovers(&self) -> bool {
        self.local.custody.handoff().is_offered()
    }

    /// Whether the local row contains everything in `theirs`, or has expired it.
    pub fn contains(&mut self, key: &Key, theirs: &Revision, rows: &dyn Rows) -> bool {
        let batch = PendingRows { rows, outputs: &mut Outputs::default() };
        self.local.replica.containment(key, theirs, &batch).is_ok_and(|containment| containment != Containment::Lacks)
    }

    /// How many keys the questions to all neighbours keep in memory.
    pub fn awaited_keys(&self) -> usize {
        self.neighbours.values().map(crate::neighbour::Neighbour::awaited_count).sum()
    }

    /// A neighbour that has not answered every question, and one of these questions.
    pub fn unacknowledged(&self) -> Option<(PeerId, String)> {
        self.neighbours.iter().find_map(|(peer, neighbour)| {
            let question = neighbour.first_pending()?;
            Some((*peer, format!("{question} (obstacle: {:?})", neighbour.obstacle())))
        })
    }
}
