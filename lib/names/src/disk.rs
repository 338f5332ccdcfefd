//! What happens as the disk budget of a node fills. `docs/operate/storage.md` has the same table.

use crate::stream;

/// Most bytes by which the documents of peers may exceed the budget.
const MAX_EXCESS: u64 = 512 << 20;

/// A use of the disk budget from which something changes, in rising order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Threshold {
    /// A node that has refused [deferred](DiskPriority::Deferred) documents takes them again only below this, because
    /// that costs its link a comparison.
    HalfFull,
    /// The node compacts its store and garbage-collects tombstones early, so that garbage alone raises no alert.
    Reclaim,
    /// The node refuses deferred documents. Deleted ones add up to a third before the store compacts them.
    RefuseDeferred,
    /// The node warns. A hub also charges sites for what they add to other partitions.
    NearlyFull,
    /// The bridge lets its senders wait. The rest is for documents and receipts.
    PauseSenders,
    /// Indexes give way to documents.
    DropIndexes,
    /// The node refuses writes. It still stores those of peers, so that all copies of what was acknowledged become equal.
    Full,
    /// Peers pause.
    Exhausted,
}

impl Threshold {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::HalfFull,
        Self::Reclaim,
        Self::RefuseDeferred,
        Self::NearlyFull,
        Self::PauseSenders,
        Self::DropIndexes,
        Self::Full,
        Self::Exhausted,
    ];

    /// The used bytes at which it is reached.
    pub fn bytes(self, budget: u64) -> u64 {
        let percent = match self {
            Self::HalfFull => 50,
            Self::Reclaim => 60,
            Self::RefuseDeferred => 70,
            Self::NearlyFull => 80,
            Self::PauseSenders => 90,
            Self::DropIndexes => 95,
            Self::Full => return budget,
            // Half of what the budget leaves of its volume. The other half is for deletes.
            Self::Exhausted => return budget.saturating_add(MAX_EXCESS.min(budget / 30)),
        };
        budget / 100 * percent
    }

    /// Whether so many bytes of a budget reach it.
    pub fn is_reached(self, used: u64, budget: u64) -> bool {
        used >= self.bytes(budget)
    }
}

/// How long a node has space for a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskPriority {
    /// It can wait at its writer. It is sent last, and refused from [`Threshold::RefuseDeferred`] on.
    Deferred,
    /// That of all documents of applications.
    Normal,
    /// Storing it lets others be deleted. So a [full](Threshold::Full) node still takes it.
    Releasing,
}

impl DiskPriority {
    /// That of a document. It follows from the name, so that nodes agree on it before they have exchanged anything.
    pub fn of(collection: &str, id: &str) -> Self {
        if stream::is_spooled(collection, id) {
            Self::Deferred
        } else if stream::is_cursor(collection, id) {
            Self::Releasing
        } else {
            Self::Normal
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_rise_for_any_budget() {
        for budget in [0, 45 << 20, 15 << 30, 1 << 40, u64::MAX] {
            assert!(Threshold::ALL.map(|threshold| threshold.bytes(budget)).is_sorted(), "{budget}");
        }
        assert_eq!([799, 800].map(|used| Threshold::NearlyFull.is_reached(used, 1000)), [false, true]);
        assert_eq!([15 << 30, 1 << 40].map(|budget| Threshold::Exhausted.bytes(budget) - budget), [MAX_EXCESS; 2]);
    }
}
