//! What only the simulator may see or change of an engine.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::Outputs;
use crate::ids::{Key, PeerId};
use crate::replica::Containment;
use crate::rows::Rows;

impl MeshEngine {
    /// Makes this node merge as release `4a55359` does: without corrections and merge rules.
    pub const fn merge_as_released(&mut self) {
        self.local.replica.corrects_merges = false;
    }

    /// Whether the terms of this node say that it has leftovers.
    pub const fn offers_leftovers(&self) -> bool {
        self.local.custody.handoff.is_offered
    }

    /// Whether the local row contains everything in `theirs`, or has expired it.
    pub fn contains(&mut self, key: &Key, theirs: &Revision, rows: &dyn Rows) -> bool {
        let batch = PendingRows { rows, outputs: &mut Outputs::default() };
        self.local.replica.containment(key, theirs, &batch).is_ok_and(|containment| containment != Containment::Lacks)
    }

    /// A neighbour that has not answered every question, and one of these questions.
    pub fn unacknowledged(&self) -> Option<(PeerId, String)> {
        self.neighbours.iter().find_map(|(peer, neighbour)| Some((*peer, neighbour.first_pending()?)))
    }
}
