//! Receipts for what was sent on a connection, refusals, and the state of the neighbour's disk.

use super::Neighbour;
use crate::access::{Origin, Place};
use crate::capability::Capability;
use crate::docs::row::Version;
use crate::event::{Priority, StorageFault};
use crate::ids::Key;
use crate::local::Local;
use crate::sync::frame::{Frame, HubReport};
use crate::sync::tally::{Received, Sent};
use crate::unsent::{Mark, Obstacle};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A question without an answer counts as lost after this time, on a fast link.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Most refusals that may wait for the neighbour, and most in one frame. It repeats its requests.
const MAX_REFUSALS: usize = 1 << 14;
const MAX_REFUSALS_IN_FRAME: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Receipts {
    pub(super) sent: Sent,
    received: Received,
    /// Whether an earlier release, which gives no receipts, was sent documents since the roots were equal.
    awaits_equal_roots: bool,
    /// Whether to request an acknowledgement of every document.
    pub(super) must_list_all: bool,
    /// How many receipts have confirmed all that was pending when they were requested.
    complete: u64,
    /// The mark at the last comparison. Older writes should have a receipt by the next one.
    compared: Option<Mark>,
    refusals: BTreeMap<Key, (u64, Obstacle)>,
    their_disk: Option<StorageFault>,
    /// The state of the local disk, if it is to be sent.
    disk_to_send: Option<Option<StorageFault>>,
    their_report: Option<HubReport>,
    report_to_send: Option<HubReport>,
}

impl Receipts {
    pub(super) fn drop_answers(&mut self) {
        self.received.invalidate();
        self.refusals.clear();
    }
}

impl Neighbour {
    /// Whether the peer has [`Capability::Receipts`].
    pub(super) const fn has_receipts(&self) -> bool {
        self.capabilities.has(Capability::Receipts)
    }

    /// Whether the peer is the hub of this site.
    pub(crate) const fn is_hub(&self) -> bool {
        matches!(self.origin, Origin::Other { place: Place::Hub, .. })
    }

    /// Whether the peer's disk may end with its pod. An earlier release does not say, so it counts as such a pod if it
    /// is in the same cluster.
    pub(crate) fn may_be_ephemeral(&self, has_operator: bool) -> bool {
        self.capabilities.has(Capability::Ephemeral)
            || has_operator && !self.has_receipts() && self.origin == Origin::OwnSite
    }

    /// All of this version of `key` has left at `mark`.
    pub(super) fn record_sent(&mut self, priority: Priority, key: &Key, version: &Version, mark: Mark, now: Duration) {
        if !self.has_receipts() {
            self.receipts.awaits_equal_roots |= self.flow.shares(key);
            return;
        }
        // The question travels on the normal stream, and must not overtake an urgent document.
        let wait = if priority == Priority::Urgent { self.link.receipt_interval() } else { Duration::ZERO };
        self.receipts.sent.add(key, version, mark, now + wait);
        self.one_way.content_sent(key, mark);
    }

    /// This version of `key` has arrived. `is_stored`: whether the row has exactly that version now.
    pub(super) fn record_received(&mut self, key: &Key, version: &Version, is_stored: bool) {
        if self.has_receipts() {
            self.receipts.received.add(key, version, is_stored);
        }
    }

    pub(super) fn on_receipt_request(&mut self, number: u64) {
        self.receipts.received.answer(number);
    }

    /// Returns the documents that a receipt confirms, each with the mark at which it left. Asks about the others.
    pub(super) fn take_confirmed(
        &mut self,
        number: u64,
        sum: u64,
        differing: Vec<Key>,
        uptime: Duration,
    ) -> Vec<(Key, Mark)> {
        let Some(batch) = self.receipts.sent.take_answered(number, self.answer_timeout(uptime)) else {
            return Vec::new();
        };
        let differing = BTreeSet::from_iter(differing);
        let is_stored = |(key, _): &(Key, Mark)| batch.sum == sum && !differing.contains(key);
        let (stored, doubtful): (Vec<_>, Vec<_>) = batch.documents.into_iter().partition(is_stored);
        stored.iter().for_each(|(key, mark)| self.one_way.acknowledged(key, *mark));
        doubtful.iter().for_each(|(key, _)| self.ask_about(key));
        self.receipts.complete += u64::from(batch.is_everything && doubtful.is_empty());
        stored
    }

    /// The peer has every shared row for which `is_indexed` holds.
    pub(super) fn record_equal_rows(&mut self, is_indexed: impl Fn(&Key) -> bool) {
        self.receipts.awaits_equal_roots = false;
        let flow = &self.flow;
        self.one_way.forget_all(|key| flow.shares(key) && is_indexed(key));
    }

    /// Whether the peer has confirmed all that it should have.
    pub(super) fn has_confirmed_all(&self, uptime: Duration) -> bool {
        let Receipts { sent, awaits_equal_roots, .. } = &self.receipts;
        self.is_only_receipt_missing(uptime) && sent.is_idle() && !awaits_equal_roots && self.one_way.is_complete()
    }

    fn is_only_receipt_missing(&self, uptime: Duration) -> bool {
        self.has_sent_everything(uptime) && !self.one_way.has_refusals() && self.disk_fault().is_none()
    }

    /// How many receipts have confirmed all that was pending when they were requested.
    pub(super) const fn complete_receipts(&self) -> u64 {
        self.receipts.complete
    }

    /// A comparison is due at `mark`. Returns the mark up to which writes without a receipt are overdue, if the peer
    /// is ready for questions about them.
    pub(super) fn overdue_mark(&mut self, mark: Mark) -> Option<Mark> {
        let compared = self.receipts.compared.replace(mark)?;
        let in_flight = self.receipts.sent.oldest_mark().map_or(Mark::MAX, |mark| mark.saturating_sub(1));
        (self.is_settled() && self.obstacle().is_none()).then(|| compared.min(in_flight))
    }

    /// Why the peer stores nothing now.
    pub(crate) const fn obstacle(&self) -> Option<Obstacle> {
        match self.receipts.their_disk {
            _ if self.first_sync.is_paused => Some(Obstacle::SyncOff),
            Some(StorageFault::DiskFull) => Some(Obstacle::DiskFull),
            Some(StorageFault::Failed) => Some(Obstacle::DiskFailed),
            None => None,
        }
    }

    /// Why the peer will not confirm `key`.
    pub(crate) fn refusal(&self, key: &Key) -> Option<Obstacle> {
        if self.awaits_terms || self.flow.confirms(key) {
            self.one_way.refusal(key)
        } else {
            Some(if self.flow.theirs().hold.has(key) { Obstacle::Policy } else { Obstacle::NotHeld })
        }
    }

    /// Answers that this node will not store `key` as the peer requested it under `number`.
    pub(super) fn refuse(&mut self, key: Key, number: u64, obstacle: Obstacle) {
        if self.has_receipts() && self.receipts.refusals.len() < MAX_REFUSALS {
            self.receipts.refusals.insert(key, (number, obstacle));
        }
    }

    pub(crate) const fn disk_fault(&self) -> Option<StorageFault> {
        self.receipts.their_disk
    }

    pub(super) fn on_disk(&mut self, local: &Local, fault: Option<StorageFault>) {
        self.receipts.their_disk = fault;
        self.resume_unless_full(local);
    }

    /// The peer's report that it has space again may have been dropped. If it is still full, it repeats that.
    pub(super) fn forget_disk(&mut self) {
        self.receipts.their_disk.take_if(|fault| *fault == StorageFault::DiskFull);
    }

    /// Queues the state of the local disk.
    pub(crate) fn report_disk(&mut self, fault: Option<StorageFault>) {
        self.receipts.disk_to_send = self.has_receipts().then_some(fault);
    }

    /// Whether the peer is in the same site, and exchanges reports about the hub.
    pub(crate) fn is_sibling(&self) -> bool {
        self.origin == Origin::OwnSite && self.has_receipts() && !self.awaits_terms
    }

    /// The peer's last report about the hub.
    pub(crate) const fn hub_report(&self) -> Option<&HubReport> {
        self.receipts.their_report.as_ref()
    }

    pub(super) fn on_hub_report(&mut self, report: HubReport) {
        self.receipts.their_report = self.is_sibling().then_some(report);
    }

    pub(crate) const fn report_hub(&mut self, report: HubReport) {
        self.receipts.report_to_send = Some(report);
    }

    /// The next report or answer.
    pub(super) fn receipt_frame(&mut self) -> Option<Frame> {
        let Receipts { disk_to_send, report_to_send, received, refusals, .. } = &mut self.receipts;
        let frame = disk_to_send.take().map(Frame::Disk).or_else(|| report_to_send.take().map(Frame::HubReport));
        let receipt = |(number, sum, differing)| Frame::Receipt { number, sum, differing };
        frame.or_else(|| received.take_answer().map(receipt)).or_else(|| {
            let some = std::iter::from_fn(|| refusals.pop_first()).take(MAX_REFUSALS_IN_FRAME);
            let some: Vec<_> = some.map(|(key, (number, obstacle))| (key, number, obstacle)).collect();
            (!some.is_empty()).then_some(Frame::Refusal(some))
        })
    }

    /// Requests a receipt, if that is due.
    pub(super) fn receipt_request(&mut self, next_mark: impl FnOnce() -> Mark, uptime: Duration) -> Option<Frame> {
        self.receipts.sent.is_due(uptime).then(|| {
            let (mark, is_everything) = (next_mark(), self.is_only_receipt_missing(uptime));
            let timeout = self.answer_timeout(uptime);
            self.receipts.sent.ask(mark, is_everything, uptime + self.link.receipt_interval(), timeout);
            Frame::ReceiptRequest(mark)
        })
    }

    fn answer_timeout(&self, uptime: Duration) -> Duration {
        uptime + ANSWER_LIMIT + self.link.answer_delay() * 2
    }

    pub(super) fn receipt_deadline(&self) -> Option<Duration> {
        self.receipts.sent.deadline(self.has_room(Priority::Normal) && !self.awaits_terms)
    }

    pub(super) fn has_receipt_work(&self, uptime: Duration) -> bool {
        let Receipts { sent, received, must_list_all, refusals, disk_to_send, report_to_send, .. } = &self.receipts;
        sent.is_due(uptime)
            || self.receipt_deadline().is_some_and(|deadline| deadline <= uptime)
            || received.has_answer()
            || *must_list_all
            || !refusals.is_empty()
            || disk_to_send.is_some()
            || report_to_send.is_some()
    }

    /// Whether the peer takes every document, as far as is known.
    pub(crate) fn accepts_all(&self) -> bool {
        self.flow.is_all() && !self.one_way.has_refusals()
    }

    /// Whether the peer shares everything with this node, and had the same documents on this connection.
    pub(crate) const fn was_full_copy(&self) -> bool {
        self.was_equal && self.flow.is_all()
    }
}
