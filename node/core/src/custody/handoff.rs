//! Handoff: rows that this node held in an earlier process, and holds no longer. The code calls them leftovers.

use crate::ids::Key;

/// Most rows that are dropped in one batch.
const MAX_DROPPED: usize = 1024;

/// The rows that wait for a holder.
#[derive(Debug, Default)]
pub(crate) struct Handoff {
    /// Whether there were any at the start. The terms say so.
    pub(crate) is_offered: bool,
    /// How many there are, with collected deletes.
    pub(crate) count: usize,
    /// Those with a receipt of a holder.
    released: Vec<Key>,
}

impl Handoff {
    pub(super) fn release(&mut self, key: &Key) {
        self.released.push(key.clone());
    }

    pub(crate) fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Takes the rows to drop in the next batch.
    pub(crate) fn take_released(&mut self) -> Vec<Key> {
        let keys = self.released.split_off(self.released.len().saturating_sub(MAX_DROPPED));
        if self.released.is_empty() {
            self.released.shrink_to_fit();
        }
        keys
    }

    /// Forgets the receipts. Returns whether there were any.
    pub(crate) fn cancel(&mut self) -> bool {
        !std::mem::take(&mut self.released).is_empty()
    }
}
