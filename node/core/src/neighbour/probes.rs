//! Probes: questions about buckets of documents that flow one way, or about all of them while a caller drains the node.

use super::compare::MAX_LISTED;
use super::send::MAX_BUCKETS;
use super::{Event, Neighbour};
use crate::custody::{Extent, Receipt};
use crate::event::Outputs;
use crate::local::Local;
use crate::sync::digest::Bucket;
use crate::sync::frame::{Frame, ProbeOutcome};
use crate::sync::scope::Scope;
use crate::sync::send_queue::Since;

impl Neighbour {
    /// Answers or asks about buckets that flow one way.
    pub(super) fn one_way_frame(&mut self, local: &Local) -> Option<Frame> {
        let answers = self.one_way.take_answers(MAX_BUCKETS);
        if !answers.is_empty() {
            return Some(Frame::ProbeResult(answers));
        }
        // While content is on its way, the digests differ for a known reason.
        if self.probes_all() && !self.queue.is_empty() {
            return None;
        }
        let scope = self.ack_scope().cloned();
        let view = local.replica.index.view(scope.as_ref());
        let probes = self.one_way.take_probes(MAX_BUCKETS, |bucket| view.short_digest(bucket));
        let is_of_all = self.probes_all() && scope.is_some();
        (!probes.is_empty()).then(|| if is_of_all { Frame::ProbeAll(probes) } else { Frame::Probe(probes) })
    }

    /// A neighbour asks about buckets that flow from there to here only. If everything is shared, or the probe
    /// `is_of_all`, it asks about all that flows to here.
    pub(super) fn on_probe(
        &mut self,
        local: &mut Local,
        buckets: Vec<(Bucket, u64)>,
        is_of_all: bool,
        outputs: &mut Outputs,
    ) {
        if self.awaits_terms {
            return;
        }
        let is_of_all = is_of_all || self.flow.is_all();
        let inbound = if is_of_all { self.flow.confirmable_here() } else { Some(self.flow.probed_here()) }.cloned();
        // If nothing flows in, the neighbour does not know its permissions yet. It asks again.
        if inbound.as_ref().is_some_and(Scope::is_empty) {
            return;
        }
        let (view, mut has_equal_rows) = (local.replica.index.view(inbound.as_ref()), false);
        for (bucket, theirs) in buckets {
            let outcome = ProbeOutcome::of(view.short_digest(bucket), view.count(bucket), theirs);
            if bucket == Bucket::ROOT {
                has_equal_rows |= outcome == ProbeOutcome::Same;
                self.plan_audit(outcome != ProbeOutcome::Differs);
            }
            let sends_deletes = is_of_all || self.has_receipts();
            if outcome == ProbeOutcome::Differs && !sends_deletes && view.is_listable(bucket, MAX_LISTED) {
                // The only way to learn of tombstones that an earlier release has collected is to request the
                // documents, as far as it may read them.
                view.below(bucket, None).for_each(|(key, _)| self.request_visible(key));
            }
            self.one_way.queue_answer(bucket, theirs, outcome);
        }
        if has_equal_rows {
            let extent = Extent::Scope(inbound.as_ref(), &|key| !local.replica.is_collected(key));
            local.custody.accept(&Receipt { peer: self.peer, extent, as_of: local.custody.mark() }, outputs);
        }
    }

    /// A neighbour answers for buckets that it was asked about.
    pub(super) fn on_probe_result(
        &mut self,
        local: &mut Local,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) -> Option<Event> {
        let is_leaving = local.custody.is_leaving(&self.peer);
        let scope = self.ack_scope().cloned();
        let (view, mut stored) = (local.replica.index.view(scope.as_ref()), Vec::new());
        let mut missing = Vec::new();
        for (bucket, digest, outcome) in results {
            if !self.one_way.probe_answered(bucket, digest) {
                continue;
            }
            if outcome == ProbeOutcome::Empty {
                missing.extend(view.below(bucket, None).map(|(key, _)| key.clone()).filter(|key| self.flow.sends(key)));
            }
            match outcome {
                ProbeOutcome::Same if local.custody.handoff.count == 0 => {}
                ProbeOutcome::Same => stored.extend(view.below(bucket, None).map(|(key, _)| key.clone())),
                ProbeOutcome::Empty if is_leaving => self.one_way.retry_bucket_later(bucket),
                ProbeOutcome::Empty if !self.probes_all() => {
                    view.below(bucket, None).for_each(|(key, _)| self.enqueue(key, Since::Start));
                }
                // One more probe after all documents costs less than an acknowledgement for each.
                ProbeOutcome::Empty if self.one_way.mark_filled(bucket) => {
                    let keys = view.below(bucket, None).filter(|(key, _)| self.flow.sends(key));
                    keys.for_each(|(key, _)| self.queue.add(key, Since::Start));
                    self.one_way.probe_bucket(bucket);
                }
                ProbeOutcome::Differs if !view.is_listable(bucket, MAX_LISTED) => {
                    let children = bucket.children().filter(|child| view.count(*child) > 0);
                    children.for_each(|child| self.one_way.probe_bucket(child));
                }
                // A bucket that is empty although everything was sent: the neighbour may know deletes that are
                // forgotten here.
                ProbeOutcome::Empty | ProbeOutcome::Differs => {
                    view.below(bucket, None).for_each(|(key, _)| self.ask_at_least_once(key));
                }
            }
        }
        self.accept_leftovers(local, stored, outputs);
        self.check_complete(local, outputs);
        Event::lacks(missing)
    }
}
