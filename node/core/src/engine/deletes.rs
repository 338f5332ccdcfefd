//! Passes on deletes whose tombstones are collected.
//!
//! Once for each connection, and for each drain, a node asks its neighbour about the
//! [set of deletes](crate::replica::Replica::deletes) from the root down, as it does for documents that flow one way.
//! It sends the collected tombstones of the buckets that differ. Equal sets cost one question and one answer. A node
//! that gets a new delete in this way asks its other neighbours again.

use super::MeshEngine;
use super::flush::MAX_BUCKETS;
use crate::batch::PendingRows;
use crate::custody::{Extent, Receipt};
use crate::docs::row::Revision;
use crate::event::Outputs;
use crate::ids::{Key, PeerId};
use crate::replica::{Containment, ReplicaError};
use crate::sync::digest::{Bucket, DEPTH};
use crate::sync::frame::{Frame, Payload, ProbeOutcome};
use crate::sync::outbox::Since;
use std::time::Duration;

/// Buckets with at most this many deletes are sent instead of compared further. Another level costs as much.
const MAX_LISTED: usize = 8;

/// The usual size of a tombstone in a frame, and the most tombstones in one. The longest keys must fit too.
const TOMBSTONE_BYTES: usize = 64;
const MAX_TOMBSTONES: usize = 512;

impl MeshEngine {
    /// The next answer, question or content.
    pub(super) fn deletes_frame(&mut self, peer: &PeerId, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let answers = neighbour.deletes.probes.take_answers(MAX_BUCKETS);
        if !answers.is_empty() {
            return Some(Frame::DeletesResult(answers));
        }
        if neighbour.deletes.has_prompted == Some(false) {
            neighbour.deletes.has_prompted = Some(true);
            return Some(Frame::ProbeDeletes(Vec::new()));
        }
        if !neighbour.may_probe_deletes(self.uptime) {
            return None;
        }
        let summary = |bucket| self.replica.deletes.summary(bucket, neighbour.flow.confirmable_there());
        let mut probes = neighbour.deletes.probes.take_probes(MAX_BUCKETS, |bucket| summary(bucket).0);
        if let Some(&(Bucket::ROOT, digest)) = probes.first() {
            neighbour.deletes.as_of = self.custody.mark();
            if digest == 0 {
                probes.clear();
                neighbour.deletes.restart(false);
                return neighbour.first_sync_frame(self.first_sync.stage);
            }
        }
        if probes.is_empty() { self.tombstones_frame(peer, batch) } else { Some(Frame::ProbeDeletes(probes)) }
    }

    /// The collected tombstones of some buckets. The neighbour is asked about the other deletes in them one by one.
    fn tombstones_frame(&mut self, peer: &PeerId, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let (scope, deletes) = (neighbour.flow.confirmable_there().cloned(), &self.replica.deletes);
        let most = (neighbour.frame_bytes() / TOMBSTONE_BYTES).clamp(MAX_LISTED, MAX_TOMBSTONES);
        let (mut buckets, mut keys) = (Vec::new(), Vec::new());
        while keys.len() < most
            && buckets.len() < MAX_BUCKETS
            && let Some(bucket) = neighbour.deletes.to_send.pop_last()
        {
            if deletes.summary(bucket, scope.as_ref()).1 > most && bucket.level < DEPTH {
                neighbour.deletes.probes.forget_bucket(bucket);
                bucket.children().for_each(|child| neighbour.deletes.send_later(child));
                continue;
            }
            keys.extend(deletes.below(bucket, scope.as_ref()).filter_map(|record| record.key()));
            let number = self.custody.next_mark();
            neighbour.deletes.probes.bucket_sent(bucket, number);
            buckets.push((bucket, number));
        }
        let mut tombstones = Vec::new();
        for key in keys {
            let is_sent = neighbour.flow.sends(&key) && self.replica.index.version(&key).is_none();
            match is_sent.then(|| self.replica.payload(&key, &Since::Start, 0, batch)) {
                Some(Ok(Some((payload, _)))) => tombstones.push((key, payload)),
                Some(Ok(None) | Err(_)) | None => neighbour.ask_about(&key),
            }
        }
        (!buckets.is_empty()).then_some(Frame::Deletes { buckets, tombstones })
    }

    /// A neighbour asks about buckets of its deletes. It has had the documents of this node, or waits for that.
    pub(super) fn on_probe_deletes(&mut self, peer: PeerId, buckets: Vec<(Bucket, u64)>) {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|it| !it.awaits_terms) else { return };
        neighbour.deletes.begins = Duration::ZERO;
        if self.is_leaving {
            // Before the answer, because the neighbour relies on that.
            neighbour.announce_shutdown();
        }
        for (bucket, theirs) in buckets {
            let outcome = match self.replica.deletes.summary(bucket, neighbour.flow.confirmable_here()) {
                (ours, _) if ours == theirs => ProbeOutcome::Same,
                (_, 0) => ProbeOutcome::Empty,
                _ => ProbeOutcome::Differs,
            };
            neighbour.deletes.probes.queue_answer(bucket, theirs, outcome);
        }
    }

    /// A neighbour answers for buckets of deletes.
    pub(super) fn on_deletes_result(
        &mut self,
        peer: PeerId,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        outputs: &mut Outputs,
    ) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let (scope, deletes) = (neighbour.flow.confirmable_there(), &self.replica.deletes);
        let (mut stored, mut has_answer) = (Vec::new(), false);
        for (bucket, digest, outcome) in results {
            if !neighbour.deletes.probes.probe_answered(bucket, digest) {
                continue;
            }
            has_answer = true;
            match outcome {
                ProbeOutcome::Same if self.custody.handoff.count == 0 => {}
                ProbeOutcome::Same => stored.extend(deletes.below(bucket, scope).filter_map(|record| record.key())),
                ProbeOutcome::Differs if bucket.level < DEPTH && deletes.summary(bucket, scope).1 > MAX_LISTED => {
                    let children = bucket.children().filter(|child| deletes.summary(*child, scope).1 > 0);
                    children.for_each(|child| neighbour.deletes.probes.probe_bucket(child));
                }
                ProbeOutcome::Differs | ProbeOutcome::Empty => neighbour.deletes.send_later(bucket),
            }
        }
        let is_stored = |key: &Key| self.replica.is_collected(key) && !neighbour.one_way.awaits_ack(key);
        stored.retain(is_stored);
        if has_answer && neighbour.deletes.is_complete() {
            let (extent, as_of) = (Extent::Scope(scope, &is_stored), neighbour.deletes.as_of);
            self.custody.accept(&Receipt { peer, extent, as_of }, outputs);
        }
        self.accept_leftovers(peer, stored, outputs);
        self.check_complete(peer, outputs);
    }

    /// A neighbour sent collected tombstones. Its buckets are confirmed if all of them are stored.
    pub(super) fn on_deletes(
        &mut self,
        peer: PeerId,
        buckets: Vec<(Bucket, u64)>,
        tombstones: Vec<(Key, Payload)>,
        batch: &mut PendingRows<'_>,
    ) {
        let mut are_stored = true;
        for (key, payload) in tombstones {
            let result = self.store_delete(peer, &key, payload, batch);
            are_stored &= matches!(result, Ok(true));
            self.count_failure(&result.map(drop));
        }
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|_| are_stored) else { return };
        if self.is_leaving {
            neighbour.announce_shutdown();
        }
        for (bucket, number) in buckets {
            neighbour.deletes.probes.queue_answer(bucket, number, ProbeOutcome::Same);
        }
    }

    /// Returns whether the delete is stored now.
    fn store_delete(
        &mut self,
        peer: PeerId,
        key: &Key,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Some(revision) = tombstone(&payload) else { return Ok(false) };
        let is_known = self.replica.containment(key, &revision, batch)? == Containment::Contains;
        // A node that shuts down accepts no deletes.
        if is_known || self.is_leaving {
            return Ok(is_known);
        }
        let changed = self.replica.merge_collected(key, payload, batch)?;
        if changed.is_some() {
            self.record_change(key, Some((peer, revision.version())), batch);
        }
        if self.replica.is_collected(key) {
            let others = self.neighbours.iter_mut().filter(|(other, it)| **other != peer && it.has_receipts());
            for (_, other) in others.filter(|(_, it)| changed.is_some() && it.flow.confirms(key)) {
                other.deletes.probes.retry_bucket_later(Bucket::ROOT);
            }
        } else {
            self.broadcast(key, changed, Some(peer), self.uptime);
        }
        self.accept_if_equal(peer, key, &revision, batch);
        Ok(true)
    }

    /// A delete that came from `peer` is its receipt for the row, unless the row has a later write.
    fn accept_if_equal(&mut self, peer: PeerId, key: &Key, theirs: &Revision, batch: &mut PendingRows<'_>) {
        let is_deleted = |ours: Revision| ours.newest() == theirs.newest();
        if self.replica.stored_revision(key, batch).ok().flatten().is_some_and(is_deleted) {
            self.accept_key(peer, key, self.custody.mark(), batch.outputs);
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
