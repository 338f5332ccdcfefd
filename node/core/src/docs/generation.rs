//! Identifies which history of a document a node has.
//!
//! A document gets a new history when it is recreated after a collected delete, and when its history is compacted.
//! Nodes can exchange changes only within one generation. Generations are ordered, and the higher one wins: a node with
//! the lower one carries over what the higher one lacks, see [`super::compaction`].

use crate::base::timestamp::Timestamp;
use automerge::ChangeHash;
use std::num::NonZeroU32;

/// How a history begins: with a new document, a recreated one, or a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Generation {
    /// Timestamp of the collected delete after which the document was recreated; none: it never was.
    pub recreated_after: Option<Timestamp>,
    /// The snapshot with which the history begins; none: it begins with an empty document.
    pub compaction: Option<Compaction>,
}

/// A compaction of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Compaction {
    /// How often the history was compacted.
    pub number: NonZeroU32,
    /// Hash of the snapshot change.
    pub snapshot: ChangeHash,
}

impl Generation {
    /// The generation of a document that is created after a collected delete, or for the first time (none).
    pub const fn recreated_after(delete: Option<Timestamp>) -> Self {
        Self { recreated_after: delete, compaction: None }
    }

    /// The generation that begins with this snapshot after the present one; none after four billion compactions.
    pub(crate) fn next(self, snapshot: ChangeHash) -> Option<Self> {
        let number = self.compaction.map_or(Some(NonZeroU32::MIN), |compaction| compaction.number.checked_add(1))?;
        Some(Self { compaction: Some(Compaction { number, snapshot }), ..self })
    }

    /// Whether no generation can follow.
    pub(crate) fn is_last(self) -> bool {
        self.compaction.is_some_and(|compaction| compaction.number == NonZeroU32::MAX)
    }

    /// Hash of the snapshot change with which the history begins.
    pub(crate) fn snapshot(self) -> Option<ChangeHash> {
        self.compaction.map(|compaction| compaction.snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generations_order_by_recreation_then_number_then_hash() {
        let (low, high) = (ChangeHash([1; 32]), ChangeHash([2; 32]));
        let first = Generation::default().next(high).unwrap();
        let second = first.next(low).unwrap();
        let recreated = Generation::recreated_after(Some(Timestamp(1)));
        assert!(
            Generation::default() < first
                && first < second
                && second < recreated
                && recreated < recreated.next(low).unwrap()
        );
        assert!(Generation::default().next(low) < Some(first));
        assert_eq!((second.snapshot(), recreated.snapshot()), (Some(low), None));
    }
}
