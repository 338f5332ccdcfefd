//! Which batches of an epoch are in its *window*, and which in its *spool*.
//!
//! Spooled batches cross in any order, and only while the link and the receiving nodes have capacity to spare. So the
//! consumer may lack the oldest one for good. It then says what it holds, and the writer *promotes* the others to the
//! window, oldest first. Those always cross, and take little space at a time.

use super::epoch::Epoch;
use peat_names::stream::WINDOW_SLOTS;
use std::ops::Range;

/// The slots of the window that the epoch's own writer fills.
pub(super) const OWN_SLOTS: Range<u32> = 0..12;

/// Those that a later process fills. It cannot be sure that the first one has ended.
pub(super) const SUCCESSOR_SLOTS: Range<u32> = OWN_SLOTS.end..WINDOW_SLOTS;

/// Fills a satellite link until the next receipt.
const WINDOW_BYTES: usize = 128 << 10;

/// The holes between this many ranges fill the window.
const MAX_HELD_RANGES: usize = WINDOW_SLOTS as usize;

/// A batch that should go from a slot of the spool to one of the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Promotion {
    pub(super) from: u32,
    pub(super) to: u32,
}

/// Where a batch stands among the undelivered ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Oldest,
    Second,
    Later,
}

pub(super) const fn is_spooled(slot: u32) -> bool {
    slot >= WINDOW_SLOTS
}

pub(super) fn has_spool(epoch: &Epoch) -> bool {
    epoch.undelivered().any(|(slot, _)| is_spooled(slot))
}

/// The slot of a new batch. `is_behind_spool`: older batches of its writer are spooled, and come first.
pub(super) fn new_slot(epoch: &Epoch, is_behind_spool: bool) -> u32 {
    if !is_behind_spool && let Some(slot) = free_slot(epoch, OWN_SLOTS, Place::Later) {
        return slot;
    }
    let taken = epoch.batches.range(WINDOW_SLOTS..).zip(WINDOW_SLOTS..).take_while(|((slot, _), place)| *slot == place);
    WINDOW_SLOTS + taken.count() as u32
}

fn free_slot(epoch: &Epoch, slots: Range<u32>, place: Place) -> Option<u32> {
    let bytes: usize = epoch.batches.range(..WINDOW_SLOTS).map(|(_, batch)| batch.bytes).sum();
    let mut free = slots.filter(|slot| !epoch.batches.contains_key(slot));
    let slot = free.next()?;
    let is_last_slot = free.next().is_none();
    let fits = match place {
        // Later batches must not block it.
        Place::Oldest => true,
        // A consumer whose quarantine is full gives up a rejected message only after it has delivered a later one.
        Place::Second => !is_last_slot,
        Place::Later => !is_last_slot && bytes < WINDOW_BYTES,
    };
    fits.then_some(slot)
}

/// The oldest spooled batch that the consumer lacks, if one of `slots` is free for it.
pub(super) fn next_promotion(epoch: &Epoch, held: &[Range<u64>], slots: Range<u32>) -> Option<Promotion> {
    let lacking =
        epoch.undelivered().filter(|(slot, batch)| is_spooled(*slot) && !is_held(held, &batch.content.numbers()));
    let (from, batch) = lacking.min_by_key(|(_, batch)| batch.content.first)?;
    let place = match epoch.undelivered().filter(|(_, other)| other.content.first < batch.content.first).count() {
        0 => Place::Oldest,
        1 => Place::Second,
        _ => Place::Later,
    };
    Some(Promotion { from, to: free_slot(epoch, slots, place)? })
}

/// Whether the consumer has reported that it has all these messages, so that their batch needs no promotion.
fn is_held(held: &[Range<u64>], numbers: &Range<u64>) -> bool {
    held.iter().any(|range| range.start <= numbers.start && numbers.end <= range.end)
}

/// Whether a receipt up to `next` frees so much of the window that its writer should not wait for it.
pub(super) fn is_worth_freeing(epoch: &Epoch, next: u64) -> bool {
    let batches = epoch.batches.range(..WINDOW_SLOTS).map(|(_, batch)| batch);
    let freed = batches.filter(|batch| batch.content.numbers().end <= next && !epoch.is_delivered(&batch.content));
    freed.map(|batch| batch.bytes).sum::<usize>() >= WINDOW_BYTES / 4
}

/// For [`Receipt::held`](super::format::Receipt::held): the first numbers from `next` on that are in the spool.
pub(super) fn held(epoch: &Epoch, next: u64) -> Vec<Range<u64>> {
    let spooled = epoch.batches.range(WINDOW_SLOTS..).map(|(_, batch)| batch.content.numbers());
    let mut batches: Vec<Range<u64>> = spooled.filter(|numbers| numbers.end > next).collect();
    batches.sort_unstable_by_key(|numbers| numbers.start);
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for numbers in batches {
        match ranges.last_mut() {
            Some(last) if numbers.start <= last.end => last.end = last.end.max(numbers.end),
            _ => ranges.push(numbers),
        }
    }
    ranges.truncate(MAX_HELD_RANGES);
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::epoch::Stored;
    use crate::stream::format::Extent;

    #[test]
    fn two_oldest_batches_cross_whatever_their_size() {
        for (bytes, expected) in [(WINDOW_BYTES / 2 - 1, 3), (WINDOW_BYTES / 2, 2), (8 * WINDOW_BYTES, 2)] {
            let mut epoch = Epoch::default();
            for number in 0..5 {
                let content = Extent { first: number.into(), count: 1, size: 10, time: 0 };
                epoch.batches.insert(WINDOW_SLOTS + number, Stored { content, version: Vec::new(), bytes });
            }
            while let Some(Promotion { from, to }) = next_promotion(&epoch, &[], OWN_SLOTS) {
                let batch = epoch.batches.remove(&from).unwrap();
                epoch.batches.insert(to, batch);
            }
            let promoted = epoch.batches.range(..WINDOW_SLOTS).map(|(_, batch)| batch.content.first);
            assert_eq!(Vec::from_iter(promoted), Vec::from_iter(0..expected), "{bytes}");
        }
    }
}
