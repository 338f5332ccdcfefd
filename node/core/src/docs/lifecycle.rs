//! The timestamps that decide whether a `full` document is live.
//!
//! Each of them only grows when rows are merged, so messages may arrive in any order.

use super::generation::Generation;
use crate::base::timestamp::Timestamp;
use std::cmp::Ordering;
use std::num::NonZeroU32;
use std::time::Duration;

/// Time to live after the last write, in whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ttl(NonZeroU32);

impl Ttl {
    /// Documents with this time never expire.
    pub const LONGEST: Self = Self(NonZeroU32::MAX);

    /// `seconds` must be between one and some 136 years; none otherwise.
    pub fn from_secs(seconds: u64) -> Option<Self> {
        u32::try_from(seconds).ok().and_then(NonZeroU32::new).map(Self)
    }

    /// The time as a duration.
    pub const fn duration(self) -> Duration {
        Duration::from_secs(self.0.get() as u64)
    }

    /// Encodes a time for rows and frames; 0 means none.
    pub(crate) fn encode(ttl: Option<Self>) -> u32 {
        ttl.map_or(0, |ttl| ttl.0.get())
    }

    pub(crate) fn decode(seconds: u32) -> Option<Self> {
        NonZeroU32::new(seconds).map(Self)
    }
}

/// History, last edit and last delete of a `full` document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lifecycle {
    /// Which history it has.
    pub generation: Generation,
    /// Timestamp of the last edit, unless that has kept the time to live of an earlier one.
    pub edited: Option<Timestamp>,
    /// Timestamp of the last delete. It stays when the document is written again.
    pub tombstone: Option<Timestamp>,
    /// Time to live, from `edited` on.
    pub ttl: Option<Ttl>,
}

impl Lifecycle {
    /// Whether readers see a document: a delete beats earlier edits and loses to later ones.
    pub fn is_live(self) -> bool {
        self.edited > self.tombstone
    }

    /// The timestamp of the delete that hides the document. None if it is live, or has expired.
    pub(crate) fn deleted(self) -> Option<Timestamp> {
        self.tombstone.filter(|tombstone| !self.is_live() && !tombstone.is_expiry())
    }

    /// The newest timestamp.
    pub fn newest(self) -> Timestamp {
        self.edited.max(self.tombstone).unwrap_or_default()
    }

    /// The merge of both.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let ttl = match self.edited.cmp(&other.edited) {
            Ordering::Less => other.ttl,
            Ordering::Greater => self.ttl,
            // Two edits of the same moment: a node that knew only the shorter time may have expired the document
            // already.
            Ordering::Equal => self.ttl.into_iter().chain(other.ttl).min(),
        };
        Self {
            generation: self.generation.max(other.generation),
            edited: self.edited.max(other.edited),
            tombstone: self.tombstone.max(other.tombstone),
            ttl,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_beats_earlier_edits_and_loses_to_later_ones() {
        let is_live = |edited: Option<u64>, tombstone: Option<u64>| {
            Lifecycle { edited: edited.map(Timestamp), tombstone: tombstone.map(Timestamp), ..Lifecycle::default() }
                .is_live()
        };
        assert!(!is_live(Some(1), Some(2)));
        assert!(!is_live(Some(2), Some(2)));
        assert!(is_live(Some(3), Some(2)));
        assert!(is_live(Some(1), None));
        assert!(!is_live(None, None));
    }

    #[test]
    fn last_edit_sets_the_time_to_live() {
        let edit = |edited, ttl| Lifecycle {
            edited: Some(Timestamp(edited)),
            ttl: Ttl::from_secs(ttl),
            ..Lifecycle::default()
        };
        assert_eq!(edit(1, 60).join(edit(2, 0)).ttl, None);
        assert_eq!(edit(2, 60).join(edit(1, 90)).ttl, Ttl::from_secs(60));
        for (one, other) in [(60, 90), (90, 60), (60, 0), (0, 60)] {
            assert_eq!(edit(1, one).join(edit(1, other)).ttl, Ttl::from_secs(60));
        }
        assert_eq!((Ttl::from_secs(0), Ttl::from_secs(1 << 32)), (None, None));
    }
}
