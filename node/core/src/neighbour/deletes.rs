//! Passes on deletes whose tombstones are collected.
//!
//! Once for each connection, and for each drain, a node asks its neighbour about the
//! [set of deletes](crate::sync::digest::Deletes) from the root down, as it does for documents that flow one way.
//! It sends the collected tombstones of the buckets that differ. Equal sets cost one question and one answer. A node
//! that gets a new delete in this way asks its other neighbours again.

use super::{Event, Neighbour};
use crate::base::ids::Key;
use crate::custody::{Proof, Receipt, RowFilter};
use crate::docs::row::Revision;
use crate::event::Outputs;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::replica::{Containment, Replica, ReplicaError};
use crate::sync::digest::{Bucket, DeletesView};
use crate::sync::frame::{Frame, Payload, ProbeOutcome};
use crate::sync::scope::Scope;
use crate::sync::send_queue::Since;
use std::collections::BTreeSet;
use std::time::Duration;

impl Neighbour {
    /// The deletes in `scope` that are compared with the peer.
    pub(crate) fn deletes_in<'a>(&self, scope: Option<&'a Scope>, replica: &'a Replica) -> DeletesView<'a> {
        self.connection.deletes_in(scope, replica)
    }

    /// A node without deletes has nothing to ask.
    pub(super) fn end_needless_delete_probes(&mut self, local: &Local) {
        if local.replica.deletes.binding().is_empty() && !self.deletes.questions().is_complete() {
            self.deletes.restart(false);
        }
    }

    /// Whether to ask about deletes now. The comparison of documents comes first, because it finds recent deletes too.
    pub(super) fn may_probe_deletes(&self, uptime: Duration) -> bool {
        let questions = self.confirmation.questions();
        let has_documents = if self.must_ack_everything() {
            questions.is_complete()
        } else {
            self.comparison.was_equal() && questions.has_finished_first_pass()
        };
        // Under constant writes, the roots may never be equal.
        has_documents || (self.deletes.has_waited(uptime) && self.is_settled())
    }

    /// Asks about buckets of deletes.
    pub(super) fn probe_deletes_frame(&mut self, local: &Local) -> Option<Frame> {
        let deletes = self.connection.deletes_in(self.connection.flow().confirmable_there(), &local.replica);
        match self.deletes.probe_frame(deletes, local.custody.mark()) {
            Some(frame) => Some(frame),
            // The peer lacks no delete. Its first sync may wait for that news, whose turn has passed.
            None => self.stage_report_frame(local.stage),
        }
    }

    /// The collected tombstones of some buckets. The neighbour is asked about the other deletes in them one by one.
    pub(super) fn tombstones_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let deletes = self.connection.deletes_in(self.connection.flow().confirmable_there(), &local.replica);
        let taken = self.deletes.take_to_send(deletes, self.connection.frame_bytes(), &mut local.custody);
        if taken.buckets.is_empty() {
            return None;
        }
        let mut tombstones = Vec::new();
        for key in taken.keys {
            let is_collected = local.replica.index.version(&key).is_none();
            if is_collected
                && self.flow().sends(&key)
                && let Ok(Some((payload, _))) = local.replica.payload(&key, &Since::Start, 0, batch)
            {
                tombstones.push((key, payload));
            } else {
                self.ask_about(&key);
            }
        }
        Some(Frame::Deletes { buckets: taken.buckets, tombstones })
    }

    /// A neighbour asks about buckets of its deletes.
    pub(super) fn on_probe_deletes(&mut self, local: &Local, buckets: Vec<(Bucket, u64)>) {
        if self.connection.awaits_terms() {
            return;
        }
        // It has had the documents of this node, or waits for that. So the probes of this node need not wait either.
        self.deletes.wait_until(Duration::ZERO);
        let view = self.connection.deletes_in(self.connection.flow().confirmable_here(), &local.replica);
        for (bucket, theirs) in buckets {
            let outcome = ProbeOutcome::of(view.short_digest(bucket), view.count(bucket), theirs);
            self.replies.queue_deletes_result(bucket, theirs, outcome);
        }
    }

    /// A neighbour answers for buckets of deletes.
    pub(super) fn on_deletes_results(
        &mut self,
        local: &mut Local,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) {
        let scope = self.connection.flow().confirmable_there();
        let deletes = self.connection.deletes_in(scope, &local.replica);
        if let Some(mut stored) = self.deletes.on_results(results, deletes, local.custody.handoff().count() > 0) {
            if self.deletes.questions().is_complete() && !self.confirmation.has_unlisted_refusals() {
                let awaited: BTreeSet<Key> = self.confirmation.questions().awaited().cloned().collect();
                let receipt = Receipt {
                    peer: self.connection.peer(),
                    proof: Proof::Deletes,
                    scope: scope.cloned(),
                    rows: RowFilter::new(move |key, replica| replica.is_collected(key) && !awaited.contains(key)),
                    as_of: self.deletes.as_of(),
                };
                local.custody.accept(receipt, &local.replica);
            }
            stored.retain(|key| self.is_confirmed_by_bucket(key, &local.replica));
            self.accept_leftovers(local, &stored, outputs);
        }
        self.check_complete(local);
    }

    /// Whether the answer for a bucket of deletes confirms `key`. Only collected tombstones are sent with their bucket,
    /// and a delete that is asked about by itself needs its own answer.
    fn is_confirmed_by_bucket(&self, key: &Key, replica: &Replica) -> bool {
        replica.is_collected(key)
            && !self.confirmation.questions().awaits_ack(key)
            && self.confirmation.refusal(key, self.flow()).is_none()
    }

    /// A neighbour sent collected tombstones. Its buckets are confirmed if all of them are stored.
    pub(super) fn on_deletes(
        &mut self,
        local: &mut Local,
        buckets: Vec<(Bucket, u64)>,
        tombstones: Vec<(Key, Payload)>,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) {
        let mut are_stored = true;
        for (key, payload) in tombstones {
            match self.store_delete(local, &key, payload, batch, events) {
                Ok(true) => {}
                Ok(false) => are_stored = false,
                Err(_) => {
                    are_stored = false;
                    local.counters.merges_failed += 1;
                }
            }
        }
        if are_stored {
            for (bucket, number) in buckets {
                self.replies.queue_deletes_result(bucket, number, ProbeOutcome::Same);
            }
        }
    }

    /// Returns whether the delete is stored now.
    fn store_delete(
        &self,
        local: &mut Local,
        key: &Key,
        payload: Payload,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) -> Result<bool, ReplicaError> {
        let Some(revision) = tombstone(&payload) else { return Ok(false) };
        let is_known = local.replica.containment(key, &revision, batch)? == Containment::Contains;
        // A node that shuts down accepts no deletes.
        if is_known || local.is_leaving {
            return Ok(is_known);
        }
        let changed = local.replica.merge_collected(key, payload, batch)?;
        if changed.is_some() {
            self.record_change(local, key, revision.version(), batch);
            events.push(Event::Delete { key: key.clone(), changed });
        }
        self.accept_if_equal(local, key, &revision, batch);
        Ok(true)
    }

    /// A delete that came from the peer is its receipt for the row, unless the row has a later write.
    fn accept_if_equal(&self, local: &mut Local, key: &Key, theirs: &Revision, batch: &mut PendingRows<'_>) {
        if let Ok(Some(ours)) = local.replica.stored_revision(key, batch)
            && ours.newest() == theirs.newest()
        {
            self.accept_key(local, key, local.custody.mark(), batch.outputs);
        }
    }

    /// This node has got the collected delete of `key` from another neighbour.
    pub(crate) fn offer_delete(&mut self, key: &Key) {
        if self.connection.has_receipts() && self.flow().confirms(key) {
            self.deletes.on_new_delete();
        }
    }
}

/// The revision of a payload that is a tombstone without history.
fn tombstone(payload: &Payload) -> Option<Revision> {
    match *payload {
        Payload::Changes { lifecycle, ref changes } => {
            (changes.is_empty() && !lifecycle.is_live()).then(|| Revision::Full { heads: Vec::new(), lifecycle })
        }
        Payload::Value { timestamp, writer, ttl, ref text } => {
            text.is_none().then_some(Revision::Latest { timestamp, writer, ttl })
        }
    }
}
