//! Tracks a damaged history from its discovery until the engine broadcasts the repaired document.

use crate::base::ids::Key;
use std::collections::BTreeSet;

/// The work that damaged histories leave for the end of the batch.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// Documents whose damaged history was found where nothing could be written.
    damaged: BTreeSet<Key>,
    /// Documents that a write has repaired and that were not sent to neighbours yet.
    unsent: BTreeSet<Key>,
    /// The repairs since start.
    count: u64,
}

impl Repairs {
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn on_damage(&mut self, key: &Key) {
        self.damaged.insert(key.clone());
    }

    pub(super) const fn count_repair(&mut self) {
        self.count += 1;
    }

    /// A write could not wait for the end of the batch, and has repaired `key`.
    pub(super) fn on_early_repair(&mut self, key: &Key) {
        self.damaged.remove(key);
        self.unsent.insert(key.clone());
    }

    pub(super) fn take_damaged(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.damaged)
    }

    pub(super) fn take_unsent(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.unsent)
    }
}
