//! When to compare documents with a neighbour.
//!
//! On a fast link, roots are exchanged every few seconds. On a thin one a root is sent only if it has changed, and only
//! after the documents that were pending: a comparison would find them again, at a higher price than sending them.

use super::Neighbour;
use crate::capability::Capability;
use crate::link::Link;
use crate::local::Local;
use crate::sync::catch_up::CatchUp;
use crate::sync::digest::{Bucket, Digest};
use rand::Rng as _;
use std::time::Duration;

/// Most comparisons that are skipped in a row because content is on its way.
const MAX_SKIPPED: u8 = 6;

/// On a thin link, an unchanged root is repeated after this many intervals.
const UNCHANGED_INTERVALS: u32 = 10;

/// On a fast link, the node with the larger id compares this many times less often.
const LARGER_ID_INTERVALS: u32 = 4;

/// The state of comparisons with one neighbour.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// Comparisons skipped since the last one.
    skipped: u8,
    /// The root that was sent last, and when. None if a difference was found since.
    last_root: Option<(Digest, Duration)>,
    /// Documents to send before the pending comparison begins.
    documents_first: Option<usize>,
    /// Whether the children of the root were found equal before the roots were.
    had_equal_children: bool,
}

impl Neighbour {
    /// Whether digests can be compared with the peer.
    pub(super) const fn can_compare(&self) -> bool {
        !self.awaits_terms && (self.supports_version_3 || self.flow.is_all())
    }

    /// Whether a comparison is under way: requests, key lists or digests wait to be sent.
    pub(super) fn is_comparing(&self) -> bool {
        !(self.requests.is_empty() && self.key_lists.is_empty() && self.digests.is_empty())
    }

    /// Whether a due comparison of `root` can find something new. While content is on its way, roots differ for a known
    /// reason. But a comparison must not wait for it for ever: other documents may be missing for another reason.
    pub(super) fn is_worth_comparing(&mut self, root: Digest, uptime: Duration) -> bool {
        let repeat = self.link.comparison_interval() * UNCHANGED_INTERVALS;
        let is_known = |(last, at): (Digest, Duration)| last == root && uptime < at + repeat;
        if self.link.is_thin() && self.comparisons.last_root.is_some_and(is_known) {
            return false;
        }
        let skipped = self.comparisons.skipped;
        let is_worth = self.can_compare() && !self.is_comparing() && (self.queue.is_empty() || skipped >= MAX_SKIPPED);
        self.comparisons.skipped = if is_worth { 0 } else { skipped.saturating_add(1) };
        is_worth
    }

    pub(super) const fn record_root_sent(&mut self, root: Digest, uptime: Duration) {
        self.comparisons.last_root = Some((root, uptime));
    }

    /// The peer has sent the root that this node has. It learns that only from an answer, so the first gets one.
    pub(super) fn record_equal_roots(&mut self) {
        (self.may_lack_documents, self.has_lost_rows) = (false, false);
        let is_first = !std::mem::replace(&mut self.was_equal, true);
        self.must_send_root |= is_first && self.capabilities.has(Capability::FirstSync);
        if is_first && self.link.is_costly() {
            self.receipts.sent.on_caught_up();
        }
        self.first_sync.catch_up.iter_mut().for_each(CatchUp::on_equal_roots);
    }

    /// The roots differed only by documents that were on their way. The peer learns that from another root, which on a
    /// thin link would otherwise be minutes away.
    pub(super) fn on_equal_children(&mut self) {
        let is_first = !std::mem::replace(&mut self.comparisons.had_equal_children, true);
        self.must_send_root |= is_first && !self.was_equal && self.link.is_thin();
    }

    /// The two nodes may differ. The next comparison shows whether that was repaired.
    pub(super) const fn compare_again(&mut self) {
        self.comparisons.last_root = None;
    }

    /// The peer is in the middle of a comparison. On a thin link, a second one would repeat its frames.
    pub(super) fn postpone_comparison(&mut self, uptime: Duration) {
        if self.link.is_thin() {
            self.next_root = self.next_root.max(uptime + self.link.answer_delay() * 2);
        }
    }

    /// Whether the first frame of a comparison must wait for documents that were pending before it.
    pub(super) fn comparison_waits(&mut self) -> bool {
        let root = &Bucket::ROOT;
        let begins = self.must_send_root || self.digests.contains(root) || self.key_lists.contains_key(root);
        let first = &mut self.comparisons.documents_first;
        let pending = self.queue.small_len();
        *first = (begins && self.link.is_costly()).then(|| first.unwrap_or(pending).min(pending));
        first.is_some_and(|documents| documents > 0)
    }

    /// A pending comparison also waits for the documents that were queued just now.
    pub(super) const fn compare_after_documents(&mut self) {
        self.comparisons.documents_first = None;
        self.compare_again();
    }

    /// A document was taken from the send queue.
    pub(super) fn count_for_comparison(&mut self) {
        self.comparisons.documents_first.iter_mut().for_each(|first| *first = first.saturating_sub(1));
    }

    /// Sets the time of the next comparison of roots. The smaller id opens most, so that a pair compares once and not
    /// twice. The other one opens some, because only the receiver of a root learns that both are equal. On a thin
    /// link both are as ready, since each opens one only if its root has changed.
    pub(super) fn schedule_comparison(&mut self, local: &mut Local) {
        let intervals = if local.me < self.peer || self.link.is_thin() { 1 } else { LARGER_ID_INTERVALS };
        let interval = self.link.comparison_interval() * intervals * self.pause_factor();
        self.next_root = local.uptime + local.rng.random_range(interval * 4 / 5..=interval * 6 / 5);
    }

    /// The transport has measured the link again.
    pub(crate) fn set_link(&mut self, link: Link, uptime: Duration) {
        self.link = link;
        let longest = link.comparison_interval() * (LARGER_ID_INTERVALS + 1) * self.pause_factor();
        self.next_root = self.next_root.min(uptime + longest);
    }
}
