//! The state of comparing deletes with a neighbour. `deletes.rs` has the steps.

use super::MAX_BUCKETS;
use crate::base::ids::Key;
use crate::connection::link::Link;
use crate::custody::Custody;
use crate::sync::digest::{Bucket, DEPTH, DeletesView};
use crate::sync::frame::{Frame, ProbeOutcome};
use crate::sync::one_way::OneWay;
use crate::sync::unsent::Mark;
use std::collections::BTreeSet;
use std::time::Duration;

/// Buckets with at most this many deletes are sent instead of compared further. Another level costs as much.
const MAX_LISTED: usize = 8;

/// The usual size of a tombstone in a frame, and the most tombstones in one. The longest keys must fit too.
const TOMBSTONE_BYTES: usize = 64;
const MAX_TOMBSTONES: usize = 512;

/// The deletes that the neighbour has not confirmed.
#[derive(Debug, Default)]
pub(super) struct DeleteProbes {
    /// Only its buckets are used.
    questions: OneWay,
    /// Buckets whose deletes are to be sent.
    to_send: BTreeSet<Bucket>,
    /// The mark at which the root was last asked about.
    as_of: Mark,
    /// The uptime at which the probes begin although the documents still differ.
    begins: Duration,
    prompt: Prompt,
}

/// Whether the neighbour was asked to begin its own probes. It is asked at most once.
#[derive(Debug, Default, PartialEq, Eq)]
enum Prompt {
    #[default]
    NotNeeded,
    Due,
    Sent,
}

/// The content of one [`Frame::Deletes`], before the tombstones are read.
#[derive(Debug, Default)]
pub(super) struct DeletesToSend {
    /// Each with the number that the answer repeats.
    pub(super) buckets: Vec<(Bucket, Mark)>,
    /// All deletes in these buckets.
    pub(super) keys: Vec<Key>,
}

impl DeleteProbes {
    #[inline]
    pub(super) const fn questions(&self) -> &OneWay {
        &self.questions
    }

    /// The mark for which the answers hold.
    pub(super) const fn as_of(&self) -> Mark {
        self.as_of
    }

    #[inline]
    pub(super) fn has_tombstones(&self) -> bool {
        !self.to_send.is_empty()
    }

    #[inline]
    pub(super) fn is_prompt_due(&self) -> bool {
        self.prompt == Prompt::Due
    }

    /// Whether the probes have waited long enough for the comparison of documents.
    pub(super) fn has_waited(&self, uptime: Duration) -> bool {
        self.begins <= uptime
    }

    /// The probes wait for the comparison of documents at most until this uptime.
    pub(super) const fn wait_until(&mut self, uptime: Duration) {
        self.begins = uptime;
    }

    /// Starts over with no delete confirmed. `is_needed`: whether there is anything to ask the neighbour.
    pub(super) fn restart(&mut self, is_needed: bool) {
        self.questions.restart(is_needed);
        self.to_send.clear();
    }

    /// This node has got a new delete. The neighbour is asked again when the timer ends.
    pub(super) fn on_new_delete(&mut self) {
        self.questions.retry_bucket_later(Bucket::ROOT);
    }

    /// Asks the neighbour to begin its own probes, unless it was asked before.
    pub(super) fn prompt(&mut self) {
        if self.prompt == Prompt::NotNeeded {
            self.prompt = Prompt::Due;
        }
    }

    pub(super) const fn prompt_frame(&mut self) -> Frame {
        self.prompt = Prompt::Sent;
        Frame::ProbeDeletes(Vec::new())
    }

    /// Takes the next buckets to ask about. None if there are no `deletes`: then the probes are complete.
    pub(super) fn probe_frame(&mut self, deletes: DeletesView<'_>, mark: Mark) -> Option<Frame> {
        let probes = self.questions.take_probes(MAX_BUCKETS, |bucket| deletes.short_digest(bucket));
        if let Some(&(Bucket::ROOT, digest)) = probes.first() {
            self.as_of = mark;
            if digest == 0 {
                self.restart(false);
                return None;
            }
        }
        Some(Frame::ProbeDeletes(probes))
    }

    /// Takes as many buckets as fit into a frame. One that is too large by itself is replaced by its children.
    pub(super) fn take_to_send(
        &mut self,
        deletes: DeletesView<'_>,
        frame_bytes: usize,
        custody: &mut Custody,
    ) -> DeletesToSend {
        let most = (frame_bytes / TOMBSTONE_BYTES).clamp(MAX_LISTED, MAX_TOMBSTONES);
        let mut taken = DeletesToSend::default();
        while taken.keys.len() < most && taken.buckets.len() < MAX_BUCKETS {
            let Some(bucket) = self.to_send.pop_last() else { break };
            if deletes.count(bucket) > most && bucket.level < DEPTH {
                self.questions.forget_bucket(bucket);
                for child in bucket.children() {
                    self.send_later(child);
                }
                continue;
            }
            taken.keys.extend(deletes.keys(bucket));
            let number = custody.next_mark();
            self.questions.bucket_sent(bucket, number);
            taken.buckets.push((bucket, number));
        }
        taken
    }

    /// The neighbour answers for buckets. Returns None if it answers no open question. Otherwise returns the deletes
    /// that it has, which are listed only if this node `has_leftovers`.
    pub(super) fn on_results(
        &mut self,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        deletes: DeletesView<'_>,
        has_leftovers: bool,
    ) -> Option<Vec<Key>> {
        let mut stored = Vec::new();
        let mut has_answer = false;
        for (bucket, digest, outcome) in results {
            if !self.questions.probe_answered(bucket, digest) {
                continue;
            }
            has_answer = true;
            match outcome {
                ProbeOutcome::Same => {
                    // Only a handoff needs a receipt for each row.
                    if has_leftovers {
                        stored.extend(deletes.keys(bucket));
                    }
                }
                ProbeOutcome::Differs if bucket.level < DEPTH && deletes.count(bucket) > MAX_LISTED => {
                    for child in bucket.children() {
                        if deletes.count(child) > 0 {
                            self.questions.probe_bucket(child);
                        }
                    }
                }
                ProbeOutcome::Differs | ProbeOutcome::Empty => self.send_later(bucket),
            }
        }
        has_answer.then_some(stored)
    }

    /// Repeats the probes that have had no answer for too long. `is_awaited`: a caller waits, so sooner.
    pub(super) fn handle_timers(&mut self, uptime: Duration, link: &Link, is_awaited: bool) {
        let is_busy = self.has_tombstones();
        self.questions.answer_delay = link.answer_delay();
        // There are no questions about single documents to repeat.
        drop(self.questions.handle_timers(uptime, is_busy, is_awaited));
    }

    /// Queues the deletes of a bucket. It stays open until the neighbour has confirmed them.
    fn send_later(&mut self, bucket: Bucket) {
        self.questions.retry_bucket_later(bucket);
        self.to_send.insert(bucket);
    }
}
