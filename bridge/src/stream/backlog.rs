//! The decisions of one writer about its epochs for one site: what to number, join, drop, repair and delete.
//!
//! Another process of the same name may still run, and reuse its slots. So a delete of its batch names the version, which
//! spares a later batch on every node, and a promotion of its batch is only a copy.

use super::epoch::{Epoch, Pending, Stored};
use super::format::{BATCH_BYTES, BATCH_MESSAGES, Content, Extent, Head, Loss, Part, Receipt};
use super::window::{self, OWN_SLOTS, Promotion, SUCCESSOR_SLOTS};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

/// If an epoch gets no new batch for this long, its writer is assumed to have exited, even if it ran on another node.
pub(super) const WRITER_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long the writer waits for the missing batches of an earlier epoch before it reports them as a gap. A new node
/// receives those batches in any order, so some are missing for a while.
pub(super) const GAP_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of small batches that the writer joins into one. With 16, it rewrites each message at most three times.
const BATCHES_PER_JOIN: usize = 16;

/// An edit that the writer should make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    PutHead {
        epoch: String,
        head: Head,
    },
    /// Writes the last receipt of an epoch with a time to live. `status` goes on showing what went wrong, and a head
    /// that another process has written meanwhile finds the epoch delivered.
    ArchiveReceipt {
        epoch: String,
        receipt: Receipt,
    },
    /// `version`: the one that a batch must still have.
    Delete {
        epoch: String,
        part: Part,
        version: Option<Vec<u8>>,
    },
}

#[derive(Debug, Default)]
struct WriterEpoch {
    documents: Epoch,
    /// The uptime at which a new batch was last seen. None: not since the session began.
    last_write: Option<Duration>,
    /// The receipt with the highest `next`. The present one may be behind, after a restore or with two consumers.
    furthest: Receipt,
    /// The end that an earlier session of this process has seen.
    remembered_end: u64,
    /// Why batches without a receipt are gone.
    loss: Loss,
}

impl WriterEpoch {
    /// Whether this session has seen no new batch for `timeout`.
    fn is_idle_for(&self, timeout: Duration, now: Duration) -> bool {
        now >= self.last_write.unwrap_or_default() + timeout
    }

    /// Whether the process knows of messages that no receipt mentions, whatever its node has.
    const fn is_remembered(&self) -> bool {
        self.remembered_end > self.furthest.next
    }

    /// Whether the consumer of a restored node has overwritten the last receipt of an epoch that has ended.
    fn has_outdated_archive(&self) -> bool {
        let Epoch { head: None, receipt: Some(receipt), batches } = &self.documents else { return false };
        batches.is_empty() && receipt.next < self.furthest.next
    }

    /// Whether its own writer is at work, and so will free and promote its batches.
    fn is_active(&self, now: Duration) -> bool {
        self.last_write.is_some() && !self.is_idle_for(GAP_TIMEOUT, now)
    }
}

/// The batch that a full backlog gives up next.
pub(super) struct Oldest {
    pub(super) epoch: String,
    pub(super) steps: Vec<Step>,
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

#[derive(Debug)]
pub(super) struct Backlog {
    /// The epoch of this session.
    own: String,
    /// The endpoint id of its node.
    node: String,
    /// The number of its next message.
    next: u64,
    /// How often the batch in each of its slots was joined.
    joins: BTreeMap<u32, u8>,
    epochs: BTreeMap<String, WriterEpoch>,
    /// The sum over all epochs, until one of them changes.
    pending: OnceLock<Pending>,
}

impl Backlog {
    pub(super) fn new(own: &str, node: &str) -> Self {
        Self {
            own: own.to_owned(),
            node: node.to_owned(),
            next: 0,
            joins: BTreeMap::new(),
            epochs: BTreeMap::new(),
            pending: OnceLock::new(),
        }
    }

    /// Remembers how far the undelivered epochs of `earlier` go, so that what the node has lost becomes a gap.
    pub(super) fn succeed(&mut self, earlier: &Self) {
        for (name, before) in &earlier.epochs {
            let end = earlier.end(name, before);
            if end > before.furthest.next {
                let tracked = self.epochs.entry(name.clone()).or_default();
                tracked.remembered_end = end;
                tracked.furthest.catch_up(&before.furthest);
            }
        }
    }

    pub(super) fn pending(&self) -> Pending {
        *self.pending.get_or_init(|| self.epochs.values().map(|tracked| tracked.documents.pending()).sum())
    }

    /// Takes the present state of a document, whether it was read or has just been written.
    ///
    /// `now` is none while the session reads what was stored at its start.
    pub(super) fn apply(&mut self, epoch: &str, part: Part, document: Option<Stored<Content>>, now: Option<Duration>) {
        let tracked = self
            .epochs
            .entry(epoch.to_owned())
            .or_insert_with(|| WriterEpoch { last_write: now, ..WriterEpoch::default() });
        match document.as_ref().map(|document| &document.content) {
            Some(Content::Batch(extent)) => {
                if !matches!(part, Part::Batch(slot) if SUCCESSOR_SLOTS.contains(&slot)) {
                    tracked.last_write = now;
                }
                if epoch == self.own {
                    self.next = self.next.max(extent.numbers().end);
                }
            }
            Some(Content::Receipt(receipt)) if receipt.next >= tracked.furthest.next => {
                tracked.furthest = Receipt { held: None, ..receipt.clone() };
            }
            Some(Content::Head(head)) => {
                tracked.furthest.catch_up(&head.furthest());
                if head.loss == Loss::Dropped {
                    tracked.loss = Loss::Dropped;
                }
                // The consumer waits for these epochs, also if this node has nothing of them.
                let awaited: Vec<String> = head.after.keys().cloned().collect();
                for earlier in awaited {
                    self.epochs
                        .entry(earlier)
                        .or_insert_with(|| WriterEpoch { last_write: now, ..WriterEpoch::default() });
                }
            }
            Some(Content::Receipt(_)) | None => {}
        }
        if let (Part::Batch(slot), None, true) = (part, &document, epoch == self.own) {
            self.joins.remove(&slot);
        }
        if let Some(tracked) = self.epochs.get_mut(epoch) {
            tracked.documents.apply(part, document);
        }
        self.forget_empty_epochs();
        self.pending.take();
    }

    fn forget_empty_epochs(&mut self) {
        let empty = self.epochs.iter().filter(|(name, tracked)| tracked.documents.is_empty() && !self.is_needed(name));
        for name in empty.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.epochs.remove(&name);
        }
    }

    /// Whether the writer must track an epoch even if it has no documents. It may still have to tell the consumer that
    /// the messages of that epoch are lost.
    fn is_needed(&self, name: &str) -> bool {
        let mut heads = self.epochs.values().filter_map(|tracked| tracked.documents.head.as_ref());
        name == self.own || self.epochs[name].is_remembered() || heads.any(|head| head.after.contains_key(name))
    }

    /// Whether this session has a batch in `slot`.
    pub(super) fn has_batch(&self, slot: u32) -> bool {
        self.epochs.get(&self.own).is_some_and(|own| own.documents.batches.contains_key(&slot))
    }

    /// The first number of the next batch.
    pub(super) const fn next_number(&self) -> u64 {
        self.next
    }

    /// The slot of the next batch.
    pub(super) fn next_slot(&self) -> u32 {
        let is_behind_spool = self.epochs.values().any(|tracked| window::has_spool(&tracked.documents));
        let none = Epoch::default();
        window::new_slot(self.epochs.get(&self.own).map_or(&none, |own| &own.documents), is_behind_spool)
    }

    /// The next batch for the window, with its epoch.
    pub(super) fn next_promotion(&self, now: Duration) -> Option<(String, Promotion)> {
        self.epochs.iter().find_map(|(name, tracked)| {
            let is_own = *name == self.own;
            if !is_own && tracked.is_active(now) {
                return None;
            }
            let held = match &tracked.documents.receipt {
                Some(receipt) => receipt.held.as_deref()?,
                None if self.follows_undelivered(tracked) => return None,
                None => &[],
            };
            let slots = if is_own { OWN_SLOTS } else { SUCCESSOR_SLOTS };
            Some((name.clone(), window::next_promotion(&tracked.documents, held, slots)?))
        })
    }

    fn follows_undelivered(&self, tracked: &WriterEpoch) -> bool {
        let mut earlier = tracked.documents.head.iter().flat_map(|head| &head.after);
        earlier.any(|(name, end)| self.epochs.get(name).is_some_and(|it| it.documents.next() < *end))
    }

    /// The head that must be written before the next batch, if there is none.
    pub(super) fn missing_head(&self) -> Option<Step> {
        let head = match self.epochs.get(&self.own) {
            Some(own) if own.documents.head.is_some() => return None,
            Some(own) if self.next > 0 => self.restored_head(own),
            Some(_) | None => {
                Head { node: self.node.clone(), after: self.latest_undelivered_epochs(), ..Head::default() }
            }
        };
        Some(Step::PutHead { epoch: self.own.clone(), head })
    }

    /// Another process has taken this session's epoch for ended, or somebody has deleted its head.
    fn restored_head(&self, own: &WriterEpoch) -> Head {
        let begin = first_kept(&own.documents).unwrap_or(self.next);
        Head { node: self.node.clone(), begin, loss: own.loss, ..Head::default() }.with_furthest(&own.furthest)
    }

    /// Each with its end. An epoch for which another one waits is implied.
    fn latest_undelivered_epochs(&self) -> BTreeMap<String, u64> {
        let mut undelivered = BTreeMap::new();
        for (name, tracked) in &self.epochs {
            let end = self.end(name, tracked);
            if end > tracked.documents.next() {
                undelivered.insert(name.clone(), end);
            }
        }
        let mut latest = undelivered.clone();
        for name in undelivered.keys() {
            for (earlier, end) in self.epochs[name].documents.head.iter().flat_map(|head| &head.after) {
                if latest.get(earlier).is_some_and(|known| known <= end) {
                    latest.remove(earlier);
                }
            }
        }
        latest
    }

    /// Up to where another epoch, whose delivery has not begun, waits for this one.
    fn awaited_end(&self, name: &str) -> Option<u64> {
        let waiting = self.epochs.values().filter(|tracked| tracked.documents.next() == 0);
        waiting.filter_map(|tracked| tracked.documents.head.as_ref()?.after.get(name).copied()).max()
    }

    /// The number after the last message of which anything is known.
    fn end(&self, name: &str, tracked: &WriterEpoch) -> u64 {
        if name == self.own {
            return self.next;
        }
        let batches = tracked.documents.batches.values().map(|batch| batch.content.numbers().end);
        let begin = tracked.documents.head.as_ref().map(|head| head.begin);
        batches
            .chain(begin)
            .chain(self.awaited_end(name))
            .fold(tracked.furthest.next.max(tracked.remembered_end), u64::max)
    }

    /// Whether the epoch needs its head and its receipt no more. A writer that still runs writes its head again.
    fn has_ended(&self, tracked: &WriterEpoch, now: Duration) -> bool {
        let is_on_this_node = tracked.documents.head.as_ref().is_some_and(|head| head.node == self.node);
        // A copy of this node's disk has its id too, and shows by its writes.
        (is_on_this_node && tracked.last_write.is_none()) || tracked.is_idle_for(WRITER_IDLE_TIMEOUT, now)
    }

    /// Deletes what was delivered, and keeps the consumer from waiting for what is gone.
    pub(super) fn tidy(&self, now: Duration) -> Vec<Step> {
        let mut steps = Vec::new();
        for (name, tracked) in &self.epochs {
            let is_own = *name == self.own;
            // Another process that is still writing frees its own batches.
            if is_own || !tracked.is_active(now) {
                steps.extend(delete_delivered(name, &tracked.documents));
            }
            let end = self.end(name, tracked);
            if !is_own && self.is_delivered(name, tracked, end) && self.has_ended(tracked, now) {
                steps.extend(close_epoch(name, &tracked.documents));
            } else if !is_own && tracked.has_outdated_archive() {
                steps.push(Step::ArchiveReceipt { epoch: name.clone(), receipt: tracked.furthest.clone() });
            } else if self.may_report_gaps(name, tracked, now)
                && let Some(head) = self.repaired_head(name, tracked, end)
            {
                steps.push(Step::PutHead { epoch: name.clone(), head });
            }
        }
        steps
    }

    /// Whether the consumer has passed all messages of an epoch up to `end`, and no later epoch waits for it.
    fn is_delivered(&self, name: &str, tracked: &WriterEpoch, end: u64) -> bool {
        let documents = &tracked.documents;
        documents.batches.is_empty() && documents.next() >= end && self.awaited_end(name).is_none()
    }

    /// Whether the missing batches of an epoch count as gone. The writer knows that of its own epoch, and of batches that
    /// were dropped. Any others may still be on their way to this node, until [`GAP_TIMEOUT`].
    fn may_report_gaps(&self, name: &str, tracked: &WriterEpoch, now: Duration) -> bool {
        name == self.own || tracked.loss == Loss::Dropped || tracked.is_idle_for(GAP_TIMEOUT, now)
    }

    /// A new head, if the consumer would otherwise wait for ever.
    fn repaired_head(&self, name: &str, tracked: &WriterEpoch, end: u64) -> Option<Head> {
        let documents = &tracked.documents;
        let begin = first_kept(documents).unwrap_or(end);
        let loss = tracked.loss;
        match &documents.head {
            Some(head) if begin <= documents.next().max(head.begin) => None,
            Some(head) => Some(Head { begin, loss, ..head.clone() }.with_furthest(&tracked.furthest)),
            None if name == self.own && tracked.furthest.next < self.next => Some(self.restored_head(tracked)),
            None if self.awaited_end(name).is_some() || tracked.is_remembered() => {
                Some(Head { begin, loss, ..Head::default() }.with_furthest(&tracked.furthest))
            }
            None if documents.batches.is_empty() => None,
            // A batch has turned up after its epoch was delivered and deleted.
            None => Some(Head { begin, delivered: begin, ..Head::default() }),
        }
    }

    /// The oldest batch without a receipt.
    pub(super) fn oldest(&self) -> Option<Oldest> {
        let first_batches = self.epochs.iter().filter_map(|(name, tracked)| {
            let (_, batch) = tracked.documents.undelivered().min_by_key(|(_, batch)| batch.content.first)?;
            Some((name, batch))
        });
        let (name, batch) = first_batches.min_by_key(|(name, batch)| (**name == self.own, batch.content.time))?;
        let WriterEpoch { documents, furthest, .. } = &self.epochs[name];
        let end = batch.content.numbers().end;
        let mut steps = Vec::new();
        if documents.batches.values().all(|other| other.content.numbers().end <= end) {
            // Nothing else would show the consumer that the epoch had these messages.
            let head = documents.head.clone().unwrap_or_default();
            let head = Head { begin: end.max(head.begin), loss: Loss::Dropped, ..head }.with_furthest(furthest);
            steps.push(Step::PutHead { epoch: name.clone(), head });
        }
        for (slot, copy) in documents.batches.iter().filter(|(_, it)| it.content == batch.content) {
            steps.push(Step::Delete {
                epoch: name.clone(),
                part: Part::Batch(*slot),
                version: Some(copy.version.clone()),
            });
        }
        Some(Oldest { epoch: name.clone(), steps, messages: batch.content.count, bytes: batch.charged_bytes() })
    }

    /// Records why batches of `epoch` are gone, for its next head.
    pub(super) fn record_drop(&mut self, epoch: &str) {
        if let Some(tracked) = self.epochs.get_mut(epoch) {
            tracked.loss = Loss::Dropped;
        }
    }

    /// The slots of consecutive small batches that should become one, in the first of these slots.
    ///
    /// A sender that waits for each acknowledgement makes a batch for each message. Those cost the link many times more.
    pub(super) fn take_joinable(&mut self) -> Option<Vec<u32>> {
        let documents = &self.epochs.get(&self.own)?.documents;
        let mut batches: Vec<(u32, &Extent)> =
            documents.undelivered().map(|(slot, batch)| (slot, &batch.content)).collect();
        batches.retain(|(_, extent)| extent.first >= documents.next());
        batches.sort_by_key(|(_, extent)| extent.first);
        for run in batches.chunk_by(|one, other| self.are_joinable(one, other)) {
            for (start, &(slot, _)) in run.iter().enumerate() {
                let fitting = fitting_into_one(&run[start..]);
                let is_full = start + fitting < run.len();
                if fitting >= BATCHES_PER_JOIN || is_full && fitting >= BATCHES_PER_JOIN / 4 {
                    let slots = run[start..start + fitting].iter().map(|(slot, _)| *slot).collect();
                    let count = self.times_joined(slot).saturating_add(1);
                    self.joins.insert(slot, count);
                    return Some(slots);
                }
            }
        }
        None
    }

    /// Whether two batches, each with its slot, may become one: the second continues the first, and both have been
    /// joined equally often, so that a large batch is not rewritten for every few small ones.
    fn are_joinable(&self, one: &(u32, &Extent), other: &(u32, &Extent)) -> bool {
        self.times_joined(one.0) == self.times_joined(other.0) && one.1.numbers().end == other.1.first
    }

    fn times_joined(&self, slot: u32) -> u8 {
        self.joins.get(&slot).copied().unwrap_or(0)
    }
}

/// The deletes of the batches that a receipt covers. Each names its version, which spares a later batch in that slot.
fn delete_delivered(epoch: &str, documents: &Epoch) -> Vec<Step> {
    let mut steps = Vec::new();
    for (slot, batch) in &documents.batches {
        if documents.is_delivered(&batch.content) {
            let version = Some(batch.version.clone());
            steps.push(Step::Delete { epoch: epoch.to_owned(), part: Part::Batch(*slot), version });
        }
    }
    steps
}

/// The edits that remove an epoch which has ended and is delivered.
fn close_epoch(epoch: &str, documents: &Epoch) -> Vec<Step> {
    let delete = |part| Step::Delete { epoch: epoch.to_owned(), part, version: None };
    let mut steps = Vec::new();
    if documents.head.is_some() {
        steps.push(delete(Part::Head));
        // The receipt stays for a while, because the head of a killed process may still arrive and name this epoch.
        if let Some(receipt) = &documents.receipt {
            steps.push(Step::ArchiveReceipt { epoch: epoch.to_owned(), receipt: receipt.clone() });
        }
    } else if documents.receipt.as_ref().is_some_and(Receipt::is_clean) {
        // Without a head, only the idle timeout ends an epoch. No other head is on its way after that.
        steps.push(delete(Part::Receipt));
    }
    steps
}

/// The first message that the consumer has not passed, and that this node has.
fn first_kept(documents: &Epoch) -> Option<u64> {
    let numbers = documents.batches.values().map(|batch| batch.content.numbers());
    numbers.filter(|numbers| numbers.end > documents.next()).map(|numbers| numbers.start).min()
}

/// How many of the first batches fit into one.
fn fitting_into_one(batches: &[(u32, &Extent)]) -> usize {
    let mut size = 0;
    let mut count = 0;
    for (index, (_, extent)) in batches.iter().enumerate() {
        size += extent.size;
        count += extent.count;
        if size > BATCH_BYTES || count > BATCH_MESSAGES as u64 {
            return index;
        }
    }
    batches.len()
}
