//! Handoff: rows that this node held in an earlier process, and holds no longer. The code calls them leftovers.

use super::Custody;
use crate::base::ids::Key;
use crate::sync::unsent::Mark;

/// Most rows that are dropped in one batch.
const MAX_DROPPED: usize = 1024;

/// The rows that wait for a holder.
#[derive(Debug, Default)]
pub(crate) struct Handoff {
    /// Whether there were any at the start. The terms say so.
    is_offered: bool,
    /// How many there are, with collected deletes.
    count: usize,
    /// Those with a receipt of a holder.
    released: Vec<Key>,
    /// The mark at which one of them has changed last. Earlier receipts do not count.
    changed_at: Mark,
}

impl Handoff {
    pub(crate) const fn is_offered(&self) -> bool {
        self.is_offered
    }

    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    pub(super) fn release(&mut self, key: &Key, as_of: Mark) {
        if as_of >= self.changed_at {
            self.released.push(key.clone());
        }
    }

    pub(crate) fn has_released(&self) -> bool {
        !self.released.is_empty()
    }
}

impl Custody {
    pub(crate) const fn handoff(&self) -> &Handoff {
        &self.handoff
    }

    pub(crate) fn begin_handoff(&mut self, leftovers: usize) {
        self.handoff = Handoff { is_offered: leftovers > 0, count: leftovers, ..Handoff::default() };
        if leftovers > 0 {
            // This node may have confirmed them, and is about to drop them. So peers must count them again.
            self.history.start_over();
        }
    }

    /// Rows were lost or reverted, and this many leftovers remain.
    pub(crate) const fn recount_leftovers(&mut self, leftovers: usize) {
        self.handoff.count = leftovers;
    }

    /// Takes the rows to drop in the next batch.
    pub(crate) fn take_released(&mut self) -> Vec<Key> {
        let released = &mut self.handoff.released;
        let keys = released.split_off(released.len().saturating_sub(MAX_DROPPED));
        if released.is_empty() {
            released.shrink_to_fit();
        }
        keys
    }

    pub(crate) fn record_drop(&mut self, key: &Key) {
        self.handoff.count = self.handoff.count.saturating_sub(1);
        self.forget(key);
    }

    /// A leftover has changed. The peers must be asked again about all of them.
    pub(crate) fn restart_handoff(&mut self) {
        self.handoff.released.clear();
        self.handoff.changed_at = self.mark;
    }

    /// Forgets the receipts for leftovers. Returns whether there were any.
    pub(crate) fn cancel_handoff(&mut self) -> bool {
        !std::mem::take(&mut self.handoff.released).is_empty()
    }
}
