//! What a node has of one epoch, without the messages.

use super::format::{Content, Extent, Head, Part, Receipt};
use crate::health::Route;
use peat_names::stream::WINDOW_SLOTS;
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// What a document takes on a node besides its JSON.
const DOCUMENT_OVERHEAD: u64 = 300;

/// How long the gaps of an epoch are listed after its end.
pub(crate) const ARCHIVE_TIME: Duration = Duration::from_secs(30 * 86_400);

/// A document of a stream, as the node has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored<T> {
    pub(crate) content: T,
    pub(crate) version: Vec<u8>,
    /// The length of its JSON.
    pub(crate) bytes: usize,
}

impl<T> Stored<T> {
    /// What it counts against the limit of a backlog.
    pub(crate) const fn charged_bytes(&self) -> u64 {
        self.bytes as u64 + DOCUMENT_OVERHEAD
    }
}

#[derive(Debug, Default)]
pub(crate) struct Epoch {
    pub(crate) head: Option<Head>,
    pub(crate) receipt: Option<Receipt>,
    /// By slot. They may overlap.
    pub(crate) batches: BTreeMap<u32, Stored<Extent>>,
}

/// The messages that have no receipt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// The bytes of the largest batch.
    pub(crate) largest: u64,
    /// See [`Extent::time`].
    pub(crate) oldest: Option<u64>,
}

impl Pending {
    pub(super) fn report(self, route: &Route) {
        route.backlog.set(self.messages.cast_signed());
        route.backlog_bytes.set(self.bytes.cast_signed());
        route.set_behind_since(self.oldest.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds))));
    }
}

impl std::iter::Sum for Pending {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            messages: sum.messages + part.messages,
            bytes: sum.bytes + part.bytes,
            largest: sum.largest.max(part.largest),
            oldest: sum.oldest.into_iter().chain(part.oldest).min(),
        })
    }
}

impl Epoch {
    /// Takes the present state of a document. None: it does not exist.
    pub(crate) fn apply(&mut self, part: Part, document: Option<Stored<Content>>) {
        match (part, document) {
            (_, Some(Stored { content: Content::Head(head), .. })) => self.head = Some(head),
            (_, Some(Stored { content: Content::Receipt(receipt), .. })) => self.receipt = Some(receipt),
            (Part::Batch(slot), Some(Stored { content: Content::Batch(content), version, bytes })) => {
                self.batches.insert(slot, Stored { content, version, bytes });
            }
            (Part::Batch(slot), None) => drop(self.batches.remove(&slot)),
            (Part::Head, _) => self.head = None,
            (Part::Receipt, _) => self.receipt = None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_none() && self.receipt.is_none() && self.batches.is_empty()
    }

    /// The first message that the receipt does not mention.
    pub(crate) fn next(&self) -> u64 {
        self.receipt.as_ref().map_or(0, |receipt| receipt.next)
    }

    pub(crate) fn is_delivered(&self, batch: &Extent) -> bool {
        self.receipt.as_ref().is_some_and(|receipt| receipt.covers(&batch.numbers()))
    }

    /// A batch that is both in the window and in the spool counts once, with its slot in the window.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = (u32, &Stored<Extent>)> {
        let window: Vec<&Extent> = self.batches.range(..WINDOW_SLOTS).map(|(_, batch)| &batch.content).collect();
        let spool = self.batches.range(WINDOW_SLOTS..).filter(move |(_, batch)| !window.contains(&&batch.content));
        let batches = self.batches.range(..WINDOW_SLOTS).chain(spool);
        batches.filter(|(_, batch)| !self.is_delivered(&batch.content)).map(|(slot, batch)| (*slot, batch))
    }

    /// The batches that are delivered, and that their writer has yet to delete.
    pub(crate) fn unfreed(&self) -> impl Iterator<Item = &Stored<Extent>> {
        self.batches.values().filter(|batch| self.is_delivered(&batch.content))
    }

    pub(crate) fn pending(&self) -> Pending {
        let pending = |(_, batch): (u32, &Stored<Extent>)| Pending {
            messages: batch.content.count,
            bytes: batch.charged_bytes(),
            largest: batch.charged_bytes(),
            oldest: Some(batch.content.time),
        };
        self.undelivered().map(pending).sum()
    }
}
