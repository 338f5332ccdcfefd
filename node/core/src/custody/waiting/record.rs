//! The records of the rows that lack a receipt, and of their numbers. All fields are LEB128.
//!
//! Each record begins with the *epoch* in which it was written. An epoch ends with the process, and when the pods have
//! gone that had copies. What was only in pods then counts as unsent, and no record needs to be written for that.

use crate::docs::leb128::{put, take};
use crate::sync::unsent::Mark;

/// The receipts that a row can lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    /// No peer has confirmed it.
    Unsent = 0,
    /// Only pods without a volume have confirmed it, while this node has one.
    OnlyInPods = 1,
    /// The hub of this site has not confirmed it.
    NotAtHub = 2,
}

impl Count {
    pub(crate) const ALL: [Self; 3] = [Self::Unsent, Self::OnlyInPods, Self::NotAtHub];
}

/// The column of a [`Tally`] behind those of the counts: the rows that are unsent in the next epoch.
pub(super) const WITHOUT_VOLUME: usize = 3;
pub(super) const COLUMNS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub(super) struct Epochs {
    /// The first of this process. Earlier marks mean nothing.
    pub(super) first: u64,
    pub(super) present: u64,
}

/// One change of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) mark: Mark,
    /// Its wall time. It is only shown, and decides nothing.
    pub(super) second: u32,
}

/// The first change without a receipt, and the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    first: Change,
    last: Change,
}

/// The receipts that one row lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Waiting {
    entries: [Option<Entry>; 3],
    /// The [round](super::WaitingRows::forget_losses) in which the hub was found to lack it, although it had confirmed it.
    pub(super) lost_in: Option<u64>,
}

impl Waiting {
    pub(crate) const fn has(&self, count: Count) -> bool {
        self.entries[count as usize].is_some()
    }

    /// Whether it has a change at or before the mark `as_of`.
    pub(crate) fn is_due(&self, count: Count, as_of: Mark) -> bool {
        self.entries[count as usize].is_some_and(|entry| entry.first.mark <= as_of)
    }

    pub(super) fn add(&mut self, count: Count, last: Change) {
        let entry = self.entries[count as usize].get_or_insert(Entry { first: last, last });
        entry.first.second = entry.first.second.min(last.second);
        // The row may have been written since a sweep has got its mark.
        if last.mark >= entry.last.mark {
            entry.last = last;
        }
    }

    /// A peer has the row as it was at the mark `as_of`. Returns whether that confirms a change.
    pub(crate) fn confirm(&mut self, count: Count, as_of: Mark) -> bool {
        let Some(Entry { last, .. }) = self.entries[count as usize].take_if(|entry| entry.first.mark <= as_of) else {
            return false;
        };
        if last.mark > as_of {
            // The document stays, but one that changes all the time must not seem to wait since its first write.
            self.entries[count as usize] = Some(Entry { first: last, last });
        }
        if count == Count::NotAtHub {
            self.lost_in = None;
        }
        true
    }

    /// The same for a pod without a volume.
    pub(crate) fn confirm_in_pod(&mut self, as_of: Mark) {
        if self.is_due(Count::Unsent, as_of) {
            self.entries[Count::OnlyInPods as usize] = self.entries[Count::Unsent as usize];
            self.confirm(Count::Unsent, as_of);
        }
    }

    /// The receipts of pods count no longer, unless the row has not changed after the mark `except_as_of`.
    pub(crate) fn void_pods(&mut self, except_as_of: Option<Mark>) {
        let in_pods = self.entries[Count::OnlyInPods as usize].take_if(|entry| Some(entry.last.mark) > except_as_of);
        if let Some(in_pods) = in_pods {
            let unsent = self.entries[Count::Unsent as usize].get_or_insert(in_pods);
            unsent.first.second = unsent.first.second.min(in_pods.first.second);
        }
    }

    /// It needs its receipts as of `mark`.
    pub(crate) fn renew(&mut self, mark: Mark) {
        for entry in self.entries.iter_mut().flatten() {
            entry.last.mark = mark;
        }
    }

    /// The second since which it counts in each column of a tally.
    pub(super) fn since(&self) -> [Option<u32>; COLUMNS] {
        let [unsent, in_pods, not_at_hub] = self.entries.map(|entry| Some(entry?.first.second));
        [unsent, in_pods, not_at_hub, unsent.into_iter().chain(in_pods).min()]
    }

    /// The epoch, a bit for each count and one for a loss, and then the fields of those. None if it needs no record.
    pub(super) fn encode(&self, epoch: u64) -> Option<Vec<u8>> {
        let mut flags = u64::from(self.lost_in.is_some()) << Count::ALL.len();
        for count in Count::ALL {
            flags |= u64::from(self.has(count)) << count as usize;
        }
        if flags == 0 {
            return None;
        }
        let mut value = Vec::with_capacity(32);
        put(&mut value, epoch);
        put(&mut value, flags);
        for Entry { first, last } in self.entries.iter().flatten() {
            // The last change is mostly the first, so its difference takes one byte.
            for number in [first.mark, first.second.into(), last.mark ^ first.mark, (last.second ^ first.second).into()]
            {
                put(&mut value, number);
            }
        }
        if let Some(round) = self.lost_in {
            put(&mut value, round);
        }
        Some(value)
    }

    /// Whether a record counts as unsent for a later process.
    pub(crate) fn is_unsent_after_restart(value: &[u8]) -> bool {
        let later = Epochs { first: u64::MAX, present: u64::MAX };
        Self::decode(value, later).is_some_and(|waiting| waiting.has(Count::Unsent))
    }

    /// Gives its state in the present epoch.
    pub(super) fn decode(mut value: &[u8], epochs: Epochs) -> Option<Self> {
        let input = &mut value;
        let epoch = take(input)?;
        let flags = take(input)?;
        let is_of_this_process = epoch >= epochs.first;
        let mut waiting = Self::default();
        for count in Count::ALL.into_iter().filter(|count| flags >> *count as usize & 1 == 1) {
            let mut first = Change { mark: take(input)?, second: take(input)? as u32 };
            let mut last = Change { mark: first.mark ^ take(input)?, second: first.second ^ take(input)? as u32 };
            if !is_of_this_process {
                first.mark = 0;
                last.mark = 0;
            }
            waiting.entries[count as usize] = Some(Entry { first, last });
        }
        if flags >> Count::ALL.len() & 1 == 1 && is_of_this_process {
            waiting.lost_in = Some(take(input)?);
        }
        if epoch != epochs.present {
            waiting.void_pods(None);
        }
        Some(waiting)
    }
}

/// A number for each count, and one for [`WITHOUT_VOLUME`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Tally(pub(super) [u64; COLUMNS]);

impl Tally {
    /// Gives the numbers of rows as they are in the next epoch.
    pub(super) const fn void_pods(&mut self) {
        self.0[Count::Unsent as usize] = self.0[WITHOUT_VOLUME];
        self.0[Count::OnlyInPods as usize] = 0;
    }

    pub(super) fn write(&self, value: &mut Vec<u8>) {
        for number in self.0 {
            put(value, number);
        }
    }

    pub(super) fn read(input: &mut &[u8]) -> Option<Self> {
        Some(Self([take(input)?, take(input)?, take(input)?, take(input)?]))
    }

    /// The record of one second: the epoch, and the numbers. None if it needs no record.
    pub(super) fn encode(&self, epoch: u64) -> Option<Vec<u8>> {
        if *self == Self::default() {
            return None;
        }
        let mut value = Vec::new();
        put(&mut value, epoch);
        self.write(&mut value);
        Some(value)
    }

    pub(super) fn decode(mut value: &[u8], present_epoch: u64) -> Option<Self> {
        let epoch = take(&mut value)?;
        let mut tally = Self::read(&mut value)?;
        if epoch != present_epoch {
            tally.void_pods();
        }
        Some(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_its_bytes_and_a_later_epoch_voids_pods() {
        let mut waiting = Waiting::default();
        waiting.add(Count::Unsent, Change { mark: 3, second: 300 });
        waiting.confirm_in_pod(3);
        waiting.add(Count::NotAtHub, Change { mark: 4, second: 9 });
        let value = waiting.encode(7).unwrap();
        assert_eq!(value, [7, 0b110, 3, 172, 2, 0, 0, 4, 9, 0, 0]);
        assert_eq!(Waiting::decode(&value, Epochs { first: 7, present: 7 }), Some(waiting));

        let voided = Waiting::decode(&value, Epochs { first: 7, present: 8 }).unwrap();
        assert_eq!(voided.since(), [Some(300), None, Some(9), Some(300)]);
        assert!(!voided.is_due(Count::Unsent, 2));
        assert!(Waiting::decode(&value, Epochs { first: 8, present: 8 }).unwrap().is_due(Count::Unsent, 0));
    }
}
