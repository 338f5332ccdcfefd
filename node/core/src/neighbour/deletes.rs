//! Passes on deletes whose tombstones are collected.
//!
//! Once for each connection, and for each drain, a node asks its neighbour about the
//! [set of deletes](crate::replica::Replica::deletes) from the root down, as it does for documents that flow one way.
//! It sends the collected tombstones of the buckets that differ. Equal sets cost one question and one answer. A node
//! that gets a new delete in this way asks its other neighbours again.

use super::send::MAX_BUCKETS;
use super::{Event, Neighbour};
use crate::batch::PendingRows;
use crate::custody::{Extent, Receipt};
use crate::docs::row::Revision;
use crate::event::Outputs;
use crate::ids::Key;
use crate::local::Local;
use crate::replica::{Containment, ReplicaError};
use crate::sync::digest::{Bucket, DEPTH};
use crate::sync::frame::{Frame, Payload, ProbeOutcome};
use crate::sync::send_queue::Since;
use std::time::Duration;

/// Buckets with at most this many deletes are sent instead of compared further. Another level costs as much.
const MAX_LISTED: usize = 8;

/// The usual size of a tombstone in a frame, and the most tombstones in one. The longest keys must fit too.
const TOMBSTONE_BYTES: usize = 64;
const MAX_TOMBSTONES: usize = 512;

impl Neighbour {
    /// The next answer, question or content.
    pub(super) fn deletes_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let answers = self.deletes.probes.take_answers(MAX_BUCKETS);
        if !answers.is_empty() {
            return Some(Frame::DeletesResult(answers));
        }
        if self.deletes.has_prompted == Some(false) {
            self.deletes.has_prompted = Some(true);
            return Some(Frame::ProbeDeletes(Vec::new()));
        }
        if !self.may_probe_deletes(local.uptime) {
            return None;
        }
        let summary = |bucket| local.replica.deletes.summary(bucket, self.flow.confirmable_there());
        let probes = self.deletes.probes.take_probes(MAX_BUCKETS, |bucket| summary(bucket).0);
        if let Some(&(Bucket::ROOT, digest)) = probes.first() {
            self.deletes.as_of = local.custody.mark();
            if digest == 0 {
                self.deletes.restart(false);
                return self.first_sync_frame(local.stage);
            }
        }
        if probes.is_empty() { self.tombstones_frame(local, batch) } else { Some(Frame::ProbeDeletes(probes)) }
    }

    /// The collected tombstones of some buckets. The neighbour is asked about the other deletes in them one by one.
    fn tombstones_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let (scope, deletes) = (self.flow.confirmable_there().cloned(), &local.replica.deletes);
        let most = (self.frame_bytes() / TOMBSTONE_BYTES).clamp(MAX_LISTED, MAX_TOMBSTONES);
        let (mut buckets, mut keys) = (Vec::new(), Vec::new());
        while keys.len() < most
            && buckets.len() < MAX_BUCKETS
            && let Some(bucket) = self.deletes.to_send.pop_last()
        {
            if deletes.summary(bucket, scope.as_ref()).1 > most && bucket.level < DEPTH {
                self.deletes.probes.forget_bucket(bucket);
                bucket.children().for_each(|child| self.deletes.send_later(child));
                continue;
            }
            keys.extend(deletes.below(bucket, scope.as_ref()).filter_map(|record| record.key()));
            let number = local.custody.next_mark();
            self.deletes.probes.bucket_sent(bucket, number);
            buckets.push((bucket, number));
        }
        let mut tombstones = Vec::new();
        for key in keys {
            let is_sent = self.flow.sends(&key) && local.replica.index.version(&key).is_none();
            match is_sent.then(|| local.replica.payload(&key, &Since::Start, 0, batch)) {
                Some(Ok(Some((payload, _)))) => tombstones.push((key, payload)),
                Some(Ok(None) | Err(_)) | None => self.ask_about(&key),
            }
        }
        (!buckets.is_empty()).then_some(Frame::Deletes { buckets, tombstones })
    }

    /// A neighbour asks about buckets of its deletes. It has had the documents of this node, or waits for that.
    pub(super) fn on_probe_deletes(&mut self, local: &Local, buckets: Vec<(Bucket, u64)>) {
        if self.awaits_terms {
            return;
        }
        self.deletes.begins = Duration::ZERO;
        for (bucket, theirs) in buckets {
            let (ours, count) = local.replica.deletes.summary(bucket, self.flow.confirmable_here());
            let outcome = ProbeOutcome::of(ours, count, theirs);
            self.deletes.probes.queue_answer(bucket, theirs, outcome);
        }
    }

    /// A neighbour answers for buckets of deletes.
    pub(super) fn on_deletes_result(
        &mut self,
        local: &mut Local,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) {
        let (scope, deletes) = (self.flow.confirmable_there(), &local.replica.deletes);
        let (mut stored, mut has_answer) = (Vec::new(), false);
        for (bucket, digest, outcome) in results {
            if !self.deletes.probes.probe_answered(bucket, digest) {
                continue;
            }
            has_answer = true;
            match outcome {
                ProbeOutcome::Same if local.custody.handoff.count == 0 => {}
                ProbeOutcome::Same => stored.extend(deletes.below(bucket, scope).filter_map(|record| record.key())),
                ProbeOutcome::Differs if bucket.level < DEPTH && deletes.summary(bucket, scope).1 > MAX_LISTED => {
                    let children = bucket.children().filter(|child| deletes.summary(*child, scope).1 > 0);
                    children.for_each(|child| self.deletes.probes.probe_bucket(child));
                }
                ProbeOutcome::Differs | ProbeOutcome::Empty => self.deletes.send_later(bucket),
            }
        }
        let is_stored = |key: &Key| local.replica.is_collected(key) && !self.one_way.awaits_ack(key);
        stored.retain(is_stored);
        if has_answer && self.deletes.is_complete() {
            let (extent, as_of) = (Extent::Scope(scope, &is_stored), self.deletes.as_of);
            local.custody.accept(&Receipt { peer: self.peer, extent, as_of }, outputs);
        }
        self.accept_leftovers(local, stored, outputs);
        self.check_complete(local, outputs);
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
            let result = self.store_delete(local, &key, payload, batch, events);
            are_stored &= matches!(result, Ok(true));
            local.counters.merges_failed += u64::from(result.is_err());
        }

        for (bucket, number) in buckets.into_iter().filter(|_| are_stored) {
            self.deletes.probes.queue_answer(bucket, number, ProbeOutcome::Same);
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
        let is_deleted = |ours: Revision| ours.newest() == theirs.newest();
        if local.replica.stored_revision(key, batch).ok().flatten().is_some_and(is_deleted) {
            let mark = local.custody.mark();
            self.accept_key(local, key, mark, batch.outputs);
        }
    }

    /// This node has got the collected delete of `key` from another neighbour.
    pub(crate) fn offer_delete(&mut self, key: &Key) {
        if self.has_receipts() && self.flow.confirms(key) {
            self.deletes.probes.retry_bucket_later(Bucket::ROOT);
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
