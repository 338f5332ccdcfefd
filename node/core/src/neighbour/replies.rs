//! The answers to a neighbour's questions about what this node has stored, until they are sent.
//!
//! The neighbour repeats unanswered questions. So an answer may be dropped at any time, and must be dropped when it
//! may have become untrue.

use super::{MAX_BUCKETS, MAX_REQUESTS};
use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::event::Priority;
use crate::sync::digest::Bucket;
use crate::sync::flow::Flow;
use crate::sync::frame::{Frame, ProbeOutcome};
use crate::sync::tally::Received;
use crate::sync::unsent::{Mark, Obstacle};
use std::collections::BTreeMap;

/// Most answers of each kind that may wait for one neighbour.
const MAX_ANSWERS: usize = 1 << 14;

/// Most merged versions that are remembered. A forgotten version is sent once more.
const MAX_MERGED: usize = 1 << 14;

/// Most refusals in one frame.
const MAX_REFUSALS_IN_FRAME: usize = 256;

/// The answers that one neighbour waits for.
#[derive(Debug, Default)]
pub(super) struct Replies {
    /// By priority: acknowledgements, with the numbers of their requests.
    acks: [BTreeMap<Key, Mark>; 2],
    refusals: BTreeMap<Key, Refusal>,
    /// The content that has arrived since the last request for a receipt, and the receipts to send.
    received: Received,
    probes: ProbeAnswers,
    delete_probes: ProbeAnswers,
    /// Versions that the neighbour sent and that are completely merged here, although the rows do not show it.
    merged: BTreeMap<Key, Version>,
}

#[derive(Debug)]
struct Refusal {
    /// The number of the request.
    number: Mark,
    obstacle: Obstacle,
}

/// Outcomes by the bucket and the digest that the neighbour asked about.
#[derive(Debug, Default)]
struct ProbeAnswers(BTreeMap<(Bucket, u64), ProbeOutcome>);

impl ProbeAnswers {
    fn add(&mut self, bucket: Bucket, digest: u64, outcome: ProbeOutcome) {
        if self.0.len() < MAX_ANSWERS {
            self.0.insert((bucket, digest), outcome);
        }
    }

    /// Takes the answers for one frame.
    fn take(&mut self) -> Vec<(Bucket, u64, ProbeOutcome)> {
        let mut answers = Vec::new();
        while answers.len() < MAX_BUCKETS {
            let Some(((bucket, digest), outcome)) = self.0.pop_first() else { break };
            answers.push((bucket, digest, outcome));
        }
        answers
    }
}

/// What was received and asked.
impl Replies {
    /// This version of `key` has arrived. `is_stored`: whether the row has exactly that version now.
    pub(super) fn on_content(&mut self, key: &Key, version: &Version, is_stored: bool) {
        self.received.add(key, version, is_stored);
    }

    /// The neighbour sent this version, and nothing of it is missing here.
    pub(super) fn mark_merged(&mut self, key: &Key, version: Version) {
        if self.merged.len() >= MAX_MERGED {
            self.merged.clear();
        }
        self.merged.insert(key.clone(), version);
    }

    /// The row shows what was received last of `key`, or some of it is missing here.
    pub(super) fn unmark_merged(&mut self, key: &Key) {
        self.merged.remove(key);
    }

    /// Whether nothing of this version is missing here.
    pub(super) fn is_merged(&self, key: &Key, version: Version) -> bool {
        self.merged.get(key) == Some(&version)
    }

    pub(super) fn queue_receipt(&mut self, number: Mark) {
        self.received.answer(number);
    }

    pub(super) fn queue_ack(&mut self, key: Key, number: Mark, priority: Priority) {
        let acks = &mut self.acks[priority as usize];
        if acks.len() < MAX_ANSWERS {
            acks.insert(key, number);
        }
    }

    pub(super) fn queue_refusal(&mut self, key: Key, number: Mark, obstacle: Obstacle) {
        if self.refusals.len() < MAX_ANSWERS {
            self.refusals.insert(key, Refusal { number, obstacle });
        }
    }

    pub(super) fn queue_probe_result(&mut self, bucket: Bucket, digest: u64, outcome: ProbeOutcome) {
        self.probes.add(bucket, digest, outcome);
    }

    pub(super) fn queue_deletes_result(&mut self, bucket: Bucket, digest: u64, outcome: ProbeOutcome) {
        self.delete_probes.add(bucket, digest, outcome);
    }
}

/// What makes answers untrue, or late.
impl Replies {
    /// The row of `key` was damaged and is gone.
    pub(super) fn on_row_lost(&mut self, key: &Key) {
        self.unmark_merged(key);
        self.drop_all_but_acks();
    }

    /// The row of `key` was reverted, so it may lack the state that was to be acknowledged.
    pub(super) fn on_row_reverted(&mut self, key: &Key) {
        for acks in &mut self.acks {
            acks.remove(key);
        }
        self.on_row_lost(key);
    }

    /// Other documents flow now.
    pub(super) fn on_new_flow(&mut self, flow: &Flow) {
        for acks in &mut self.acks {
            acks.retain(|key, _| flow.receives(key));
        }
        self.drop_all_but_acks();
    }

    /// Sync was switched off.
    pub(super) fn on_pause(&mut self) {
        self.acks = Default::default();
        self.drop_all_but_acks();
    }

    /// This node announces its shutdown. Acknowledgements must arrive after that, so they use the same stream.
    pub(super) fn on_shutdown(&mut self) {
        let [normal, urgent] = &mut self.acks;
        normal.append(urgent);
    }

    /// These answers may no longer describe the local rows.
    fn drop_all_but_acks(&mut self) {
        self.probes.0.clear();
        self.delete_probes.0.clear();
        self.received.invalidate();
        self.refusals.clear();
    }
}

/// What is due, and its frames.
impl Replies {
    #[inline]
    pub(super) fn has_acks(&self) -> bool {
        self.acks.iter().any(|acks| !acks.is_empty())
    }

    /// None if all acknowledgements have the other priority.
    pub(super) fn ack_frame(&mut self, priority: Priority) -> Option<Frame> {
        let mut acks = Vec::new();
        while acks.len() < MAX_REQUESTS {
            let Some(ack) = self.acks[priority as usize].pop_first() else { break };
            acks.push(ack);
        }
        if acks.is_empty() { None } else { Some(Frame::Ack(acks)) }
    }

    #[inline]
    pub(super) fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    pub(super) fn refusal_frame(&mut self) -> Frame {
        let mut refusals = Vec::new();
        while refusals.len() < MAX_REFUSALS_IN_FRAME {
            let Some((key, Refusal { number, obstacle })) = self.refusals.pop_first() else { break };
            refusals.push((key, number, obstacle));
        }
        Frame::Refusal(refusals)
    }

    #[inline]
    pub(super) fn has_receipt(&self) -> bool {
        self.received.has_answer()
    }

    pub(super) fn receipt_frame(&mut self) -> Option<Frame> {
        let (number, sum, differing) = self.received.take_answer()?;
        Some(Frame::Receipt { number, sum, differing })
    }

    #[inline]
    pub(super) fn has_probe_results(&self) -> bool {
        !self.probes.0.is_empty()
    }

    pub(super) fn probe_result_frame(&mut self) -> Frame {
        Frame::ProbeResult(self.probes.take())
    }

    #[inline]
    pub(super) fn has_deletes_results(&self) -> bool {
        !self.delete_probes.0.is_empty()
    }

    pub(super) fn deletes_result_frame(&mut self) -> Frame {
        Frame::DeletesResult(self.delete_probes.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;

    #[test]
    fn reverted_row_is_confirmed_by_no_queued_answer() {
        let mut replies = Replies::default();
        for id in ["reverted", "other"] {
            replies.queue_ack(key(id), 3, Priority::Normal);
            replies.mark_merged(&key(id), [1; 16]);
        }
        replies.queue_probe_result(Bucket::ROOT, 7, ProbeOutcome::Same);
        replies.queue_deletes_result(Bucket::ROOT, 7, ProbeOutcome::Same);

        replies.on_row_reverted(&key("reverted"));

        assert_eq!(replies.ack_frame(Priority::Normal), Some(Frame::Ack(vec![(key("other"), 3)])));
        assert!(!replies.has_probe_results() && !replies.has_deletes_results());
        assert!(!replies.is_merged(&key("reverted"), [1; 16]));
        assert!(replies.is_merged(&key("other"), [1; 16]) && !replies.is_merged(&key("other"), [2; 16]));
    }
}
