//! Decides what a store gives back once writes have paused or its documents are gone, also if its disk has room.

use peat_store::Usage;
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;

/// A store rests when its journals have grown by less than so many bytes in this time.
const REST: (u64, Duration) = (MIB / 4, Duration::from_secs(30));

/// Smaller gains are not worth a pause of all calls, or the wear of flash.
const MIN_GAIN: u64 = 8 * MIB;

/// A drained store is tidied at most so often.
const DRAINED_INTERVAL: Duration = Duration::from_secs(30);

/// What a resting or drained store does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Chores {
    pub(super) compacts: bool,
    pub(super) empties_journals: bool,
}

#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Since when the journals have had about this size.
    quiet: Option<(Instant, u64)>,
    /// The most bytes of documents since the last compaction.
    peak: u64,
    /// When it was last tidied because it was drained.
    drained: Option<Instant>,
}

impl Rest {
    /// Only a store that has shrunk by a third is compacted. Updates leave garbage too, but the engine removes that while
    /// they go on, and rewriting all rows after each burst would wear the disk.
    pub(super) fn chores(&mut self, usage: Usage, journals: u64, tables: u64, now: Instant) -> Chores {
        let stored = usage.bytes + usage.deleted_bytes;
        self.peak = self.peak.max(stored);
        // A store that passes messages on may never rest. With so little left in it, the pause is short.
        let is_drained = stored < self.peak.min(journals) / 4 && tables < 2 * journals;
        if is_drained && journals > MIN_GAIN && self.drained.is_none_or(|last| now >= last + DRAINED_INTERVAL) {
            *self = Self { quiet: None, peak: stored, drained: Some(now) };
            return Chores { compacts: true, empties_journals: true };
        }
        self.quiet.take_if(|(_, before)| before.abs_diff(journals) >= REST.0);
        let (since, _) = *self.quiet.get_or_insert((now, journals));
        if now < since + REST.1 {
            return Chores::default();
        }
        let compacts = self.peak - stored > MIN_GAIN.max(self.peak / 3);
        self.quiet = Some((now, journals));
        self.peak = if compacts { stored } else { self.peak };
        Chores { compacts, empties_journals: compacts || journals > MIN_GAIN.max(tables / 4) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_is_tidied_only_at_rest_or_drained_and_only_for_a_large_gain() {
        let (mut rest, start) = (Rest::default(), Instant::now());
        // Seconds; MiB of documents, journals and tables; whether it compacts, and empties the journals.
        for (second, stored, journals, tables, expected) in [
            (0, 40, 30, 40, (false, false)),
            (40, 60, 50, 60, (false, false)),
            (69, 60, 50, 60, (false, false)),
            (70, 60, 50, 60, (false, true)),
            (80, 50, 10, 70, (false, false)),
            (110, 50, 10, 70, (false, false)),
            (120, 30, 12, 70, (false, false)),
            (150, 30, 12, 70, (true, true)),
            (160, 30, 0, 30, (false, false)),
            (200, 30, 0, 30, (false, false)),
            (201, 1, 7, 10, (false, false)),
            (201, 1, 9, 30, (false, false)),
            (202, 1, 9, 10, (true, true)),
            (210, 8, 9, 8, (false, false)),
            (220, 1, 10, 8, (false, false)),
            (232, 1, 11, 8, (true, true)),
            // Updates of a few documents are never paused.
            (300, 1, 60, 8, (false, false)),
        ] {
            let usage = Usage { bytes: stored * MIB, ..Usage::default() };
            let chores = rest.chores(usage, journals * MIB, tables * MIB, start + Duration::from_secs(second));
            assert_eq!((chores.compacts, chores.empties_journals), expected, "at {second}");
        }
    }
}
