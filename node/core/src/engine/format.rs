//! Decides whether documents may go over to [format](crate::docs::format) 2.

use super::{FirstSync, MeshEngine};
use crate::docs::format::FormatChoice;

impl MeshEngine {
    /// Call this before each input.
    pub(super) fn review_format(&mut self) {
        self.local.replica.begins_format_2 = self.writes_format_2();
    }

    pub(super) fn writes_format_2(&self) -> bool {
        match self.local.replica.format {
            FormatChoice::On => true,
            // Until its first sync is done, a new node does not know whether its mesh has nodes that lack format 2.
            FormatChoice::New => matches!(self.first_sync(), FirstSync::Done | FirstSync::Alone),
            FormatChoice::Waiting | FormatChoice::Off => false,
        }
    }

    /// A peer does not write format 2. A new node then waits for an administrator too, and notifies its neighbours.
    pub(super) fn hold_back_format(&mut self) {
        if self.local.replica.format == FormatChoice::New {
            self.local.replica.format = FormatChoice::Waiting;
            for neighbour in self.neighbours.values_mut() {
                neighbour.hold_back_format();
            }
        }
    }
}
