//! The decisions of a consumer: which messages are next, which to give up, and which receipts to write.

use super::epoch::{Epoch, Pending, Stored};
use super::format::{Content, EpochId, Gap, Part, Receipt};
use super::window;
use std::collections::BTreeMap;
use std::ops::Range;

/// The consumer treats a spool as stalled when none of its batches has arrived for this many ticks.
pub(super) const SPOOL_IDLE_TICKS: u64 = 15;

/// Two consumers may hold different batches. Each corrects the other's receipt only once in this many ticks.
pub(super) const CORRECTION_INTERVAL: u64 = 60;

/// What to do next for an epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    /// Deliver these messages of the batch in this slot.
    Deliver {
        slot: u32,
        numbers: Range<u64>,
    },
    /// These messages were given up. Ask again.
    Skipped(Gap),
    Wait,
}

#[derive(Debug, Default)]
struct ConsumerEpoch {
    documents: Epoch,
    /// What this consumer knows to be delivered. It is never behind the stored receipt.
    progress: Receipt,
    is_unsaved: bool,
    /// The tick at which a spooled batch has last arrived.
    spool_arrival: Option<u64>,
}

impl ConsumerEpoch {
    /// See [`Receipt::held`].
    fn held(&self, ticks: u64) -> Option<Vec<Range<u64>>> {
        let has_stopped = self.spool_arrival.is_none_or(|tick| ticks >= tick + SPOOL_IDLE_TICKS);
        has_stopped.then(|| window::held(&self.documents, self.progress.next))
    }
}

#[derive(Debug, Default)]
pub(super) struct Inbox {
    epochs: BTreeMap<EpochId, ConsumerEpoch>,
    ticks: u64,
}

impl Inbox {
    /// Takes the present state of a document.
    pub(super) fn apply(&mut self, id: &EpochId, part: Part, document: Option<Stored<Content>>) {
        let tracked = self.epochs.entry(id.clone()).or_default();
        if document.is_some() && matches!(part, Part::Batch(slot) if window::is_spooled(slot)) {
            tracked.spool_arrival = Some(self.ticks);
        }
        tracked.documents.apply(part, document);
        // Another consumer, or an earlier process, may have come further.
        if let Some(receipt) = &tracked.documents.receipt {
            tracked.progress.catch_up(receipt);
        }
        if let Some(head) = &tracked.documents.head {
            tracked.progress.catch_up(&head.furthest());
        }
        if tracked.documents.is_empty() {
            self.epochs.remove(id);
        }
    }

    /// The epochs of the same writer, which may wait for `id`, and `id` itself.
    pub(super) fn siblings(&self, id: &EpochId) -> Vec<EpochId> {
        let from_first = self.epochs.range(id.sibling("")..).map(|(other, _)| other);
        from_first.take_while(|other| other.site == id.site && other.writer == id.writer).cloned().collect()
    }

    pub(super) fn next(&mut self, id: &EpochId) -> Next {
        if self.waits_for_earlier_epoch(id) {
            return Next::Wait;
        }
        let Some(ConsumerEpoch { documents: Epoch { head: Some(head), batches, .. }, progress, is_unsaved, .. }) =
            self.epochs.get_mut(id)
        else {
            return Next::Wait;
        };
        let batches = || batches.iter().map(|(slot, batch)| (*slot, batch.content.numbers()));
        let late = batches().filter_map(|(slot, numbers)| Some((slot, progress.first_skipped(&numbers)?)));
        if let Some((slot, numbers)) = late.min_by_key(|(_, numbers)| numbers.start) {
            return Next::Deliver { slot, numbers };
        }
        let with_next = batches().filter(|(_, numbers)| numbers.contains(&progress.next));
        if let Some((slot, numbers)) = with_next.max_by_key(|(_, numbers)| numbers.end) {
            return Next::Deliver { slot, numbers: progress.next..numbers.end };
        }
        if head.begin <= progress.next {
            return Next::Wait;
        }
        // A batch that the writer has dropped may have arrived before.
        let later = batches().map(|(_, numbers)| numbers.start).filter(|start| *start > progress.next);
        let end = later.fold(head.begin, u64::min);
        *is_unsaved = true;
        Next::Skipped(progress.skip_to(end, head.loss))
    }

    /// The slot and the numbers of each batch of an epoch.
    pub(super) fn batches(&self, id: &EpochId) -> Vec<(u32, Range<u64>)> {
        let batches = self.epochs.get(id).into_iter().flat_map(|tracked| &tracked.documents.batches);
        batches.map(|(slot, batch)| (*slot, batch.content.numbers())).collect()
    }

    fn waits_for_earlier_epoch(&self, id: &EpochId) -> bool {
        // Once an epoch has begun, the writer deletes the earlier ones.
        let Some(tracked) = self.epochs.get(id).filter(|tracked| tracked.progress.next == 0) else { return false };
        let mut earlier = tracked.documents.head.iter().flat_map(|head| &head.after);
        earlier.any(|(name, end)| self.epochs.get(&id.sibling(name)).is_none_or(|it| it.progress.next < *end))
    }

    pub(super) fn delivered(&mut self, id: &EpochId, numbers: &Range<u64>) {
        if let Some(tracked) = self.epochs.get_mut(id) {
            tracked.progress.add_delivered(numbers);
            tracked.is_unsaved |= !numbers.is_empty();
        }
    }

    /// Updates what the receipts say about the spools. Call it once a second, before [`Self::unsaved`].
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        // An epoch without a head has not begun, or has ended.
        for tracked in self.epochs.values_mut().filter(|tracked| tracked.documents.head.is_some()) {
            let held = tracked.held(self.ticks);
            let is_outdated = tracked.documents.receipt.as_ref().is_some_and(|stored| stored.held != held);
            let is_due = held != tracked.progress.held || self.ticks.is_multiple_of(CORRECTION_INTERVAL);
            tracked.is_unsaved |= is_outdated && is_due;
            tracked.progress.held = held;
        }
    }

    /// Counts those of the delivered messages that the destination does not have.
    pub(super) fn count_failures(&mut self, id: &EpochId, rejected: u64, lost: u64) {
        if let Some(tracked) = self.epochs.get_mut(id) {
            tracked.progress.rejected = tracked.progress.rejected.saturating_add(rejected);
            tracked.progress.lost_unlisted = tracked.progress.lost_unlisted.saturating_add(lost);
        }
    }

    /// The receipt of `id`, if it should not wait for the next tick: the window is the only way, and waits for it.
    pub(super) fn urgent_receipt(&mut self, id: &EpochId) -> Option<Receipt> {
        let tracked = self.epochs.get_mut(id).filter(|it| window::is_worth_freeing(&it.documents, it.progress.next))?;
        tracked.progress.held = Some(tracked.held(self.ticks)?);
        Some(tracked.progress.clone())
    }

    /// The receipts to write.
    pub(super) fn unsaved(&self) -> Vec<(EpochId, Receipt)> {
        let mut receipts = Vec::new();
        for (id, ConsumerEpoch { documents, progress, is_unsaved, .. }) in &self.epochs {
            // Two consumers at the same number may differ in their gaps, and must not overwrite each other for ever.
            let is_behind = documents.head.is_some() && documents.next() < progress.next;
            if *is_unsaved || is_behind {
                receipts.push((id.clone(), progress.clone()));
            }
        }
        receipts
    }

    pub(super) fn saved(&mut self, id: &EpochId, receipt: Receipt) {
        if let Some(tracked) = self.epochs.get_mut(id) {
            tracked.is_unsaved = tracked.progress != receipt;
            tracked.documents.receipt = Some(receipt);
        }
    }

    pub(super) fn pending(&self) -> Pending {
        self.epochs.values().map(|tracked| tracked.documents.pending()).sum()
    }
}
