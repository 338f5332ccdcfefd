//! The pending receipts for the content that was sent to a neighbour. [`crate::sync::tally`] has the method.

use super::connection::PeerConnection;
use crate::base::ids::Key;
use crate::connection::link::Link;
use crate::docs::row::Version;
use crate::event::Priority;
use crate::sync::frame::Frame;
use crate::sync::tally::{Batch, Sent};
use crate::sync::unsent::Mark;
use std::collections::BTreeSet;
use std::time::Duration;

/// A question without an answer counts as lost after this time, on a fast link.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The content that was sent on one connection and has no receipt.
#[derive(Debug, Default)]
pub(super) struct AwaitedReceipts {
    sent: Sent,
    /// Whether an earlier release, which gives no receipts, was sent documents since the roots were equal.
    awaits_equal_roots: bool,
    /// How many receipts have confirmed all that was pending when they were requested.
    complete: u64,
    /// The mark at the last comparison. Older writes should have a receipt by the next one.
    compared: Option<Mark>,
}

/// The documents that one receipt is about, each with the mark at which it left.
#[derive(Debug, Default)]
pub(super) struct ReceiptFindings {
    pub(super) stored: Vec<(Key, Mark)>,
    /// The receipt proves nothing about these.
    pub(super) doubtful: Vec<(Key, Mark)>,
}

impl AwaitedReceipts {
    /// Whether all content has had an answer.
    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_idle() && !self.awaits_equal_roots
    }

    /// How many receipts have confirmed all that was pending when they were requested.
    pub(super) const fn complete_count(&self) -> u64 {
        self.complete
    }

    #[inline]
    pub(super) fn is_request_due(&self, uptime: Duration) -> bool {
        self.sent.is_due(uptime)
    }

    /// When a request is due, if it `can_leave`, or counts as lost.
    #[inline]
    pub(super) fn deadline(&self, can_leave: bool) -> Option<Duration> {
        self.sent.deadline(can_leave)
    }

    /// All of this version of `key` has left at `mark`.
    pub(super) fn on_content_sent(
        &mut self,
        key: &Key,
        version: &Version,
        mark: Mark,
        priority: Priority,
        connection: &PeerConnection,
        uptime: Duration,
    ) {
        if !connection.has_receipts() {
            // Equal roots say nothing about documents that are not shared.
            if connection.flow().shares(key) {
                self.awaits_equal_roots = true;
            }
            return;
        }
        let not_before = match priority {
            Priority::Normal => uptime,
            // The request travels on the normal stream, and must not overtake an urgent document.
            Priority::Urgent => uptime + connection.link().receipt_interval(),
        };
        self.sent.add(key, version, mark, not_before);
    }

    /// The peer has every shared row. `is_first`: the roots were not equal before.
    pub(super) fn on_equal_roots(&mut self, is_first: bool, link: &Link) {
        self.awaits_equal_roots = false;
        // On a costly link, the next request would wait for a whole interval of comparisons.
        if is_first && link.is_costly() {
            self.sent.on_caught_up();
        }
    }

    /// Requests a receipt at `mark`. `is_everything`: nothing else is pending for the peer.
    pub(super) fn request_frame(&mut self, mark: Mark, is_everything: bool, link: &Link, uptime: Duration) -> Frame {
        self.sent.ask(mark, is_everything, uptime + link.receipt_interval(), answer_timeout(link, uptime));
        Frame::ReceiptRequest(mark)
    }

    /// The peer answers the request `number` with its `sum`, and with the keys that it has stored in another version.
    pub(super) fn on_receipt(
        &mut self,
        number: Mark,
        sum: u64,
        differing: Vec<Key>,
        link: &Link,
        uptime: Duration,
    ) -> ReceiptFindings {
        let mut findings = ReceiptFindings::default();
        let Some(batch) = self.sent.take_answered(number, answer_timeout(link, uptime)) else {
            // The request was answered before, or counted as lost.
            return findings;
        };
        let differing = BTreeSet::from_iter(differing);
        for (key, mark) in batch.documents {
            // With another sum, a frame or a commit was lost, and any document may be missing.
            if batch.sum == sum && !differing.contains(&key) {
                findings.stored.push((key, mark));
            } else {
                findings.doubtful.push((key, mark));
            }
        }
        if batch.is_everything && findings.doubtful.is_empty() {
            self.complete += 1;
        }
        findings
    }

    /// Takes the documents of a request that has waited too long.
    pub(super) fn take_lost(&mut self, uptime: Duration) -> Option<Batch> {
        self.sent.take_lost(uptime)
    }

    /// A comparison is due at `mark`. Returns the mark up to which writes without a receipt are overdue. None are at
    /// the first comparison.
    pub(super) fn on_comparison(&mut self, mark: Mark) -> Option<Mark> {
        let previous = self.compared.replace(mark)?;
        match self.sent.oldest_mark() {
            // A receipt is still expected for the content that left from then on.
            Some(oldest) => Some(previous.min(oldest.saturating_sub(1))),
            None => Some(previous),
        }
    }
}

/// The uptime at which an answer that is expected from now on counts as lost.
fn answer_timeout(link: &Link, uptime: Duration) -> Duration {
    uptime + ANSWER_LIMIT + link.answer_delay() * 2
}
