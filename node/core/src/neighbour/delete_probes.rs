//! The progress of comparing deletes with a neighbour. `deletes.rs` has the steps.

use super::Neighbour;
use crate::sync::digest::Bucket;
use crate::sync::one_way::OneWay;
use crate::unsent::Mark;
use std::collections::BTreeSet;
use std::time::Duration;

/// The deletes that the neighbour has not confirmed, and the answers that it waits for.
#[derive(Debug, Default)]
pub(super) struct DeleteProbes {
    /// Only its buckets are used.
    pub(super) probes: OneWay,
    /// Buckets whose deletes are to be sent.
    pub(super) to_send: BTreeSet<Bucket>,
    /// The mark at which the root was last asked about.
    pub(super) as_of: Mark,
    /// The uptime at which the probes begin although the documents still differ.
    pub(super) begins: Duration,
    /// Whether the neighbour was asked to begin its probes. None: there is no reason to.
    pub(super) has_prompted: Option<bool>,
}

impl DeleteProbes {
    /// Starts over with no delete confirmed. `is_needed`: whether there is anything to ask the neighbour.
    pub(super) fn restart(&mut self, is_needed: bool) {
        self.probes.restart(is_needed);
        self.to_send.clear();
    }

    /// Queues the deletes of a bucket.
    pub(super) fn send_later(&mut self, bucket: Bucket) {
        self.probes.retry_bucket_later(bucket);
        self.to_send.insert(bucket);
    }

    pub(super) fn is_complete(&self) -> bool {
        self.probes.is_complete()
    }

    pub(super) fn pending_count(&self) -> usize {
        self.probes.pending_count()
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.probes.deadline()
    }

    pub(super) fn has_work(&self, uptime: Duration) -> bool {
        self.probes.has_work(uptime) || !self.to_send.is_empty() || self.has_prompted == Some(false)
    }

    pub(super) fn handle_timers(&mut self, uptime: Duration, answer_delay: Duration, is_awaited: bool) {
        self.probes.answer_delay = answer_delay;
        drop(self.probes.handle_timers(uptime, !self.to_send.is_empty(), is_awaited));
    }
}

impl Neighbour {
    /// Whether to ask about deletes now. The comparison of documents comes first, because it finds recent deletes too.
    pub(super) fn may_probe_deletes(&self, uptime: Duration) -> bool {
        let has_documents = if self.must_ack_everything() {
            self.one_way.is_complete()
        } else {
            self.was_equal && self.one_way.has_finished_first_pass()
        };
        has_documents || self.deletes.begins <= uptime && self.is_settled()
    }
}
