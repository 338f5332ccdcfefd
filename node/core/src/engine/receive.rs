//! Handles the frames of neighbours.
//!
//! Handlers only change what is stored or pending. The flush makes the frames, from the state at that moment. A handler
//! that fails because of the store does nothing more: the next comparison of roots repeats its work.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::docs::row::{Revision, Version};
use crate::event::CloseReason;
use crate::ids::{ConnId, Key, PeerId};
use crate::replica::{Merged, ReplicaError, rank};
use crate::sync::digest::Bucket;
use crate::sync::frame::{Frame, FrameError, Payload};
use crate::sync::outbox::Since;
use crate::timestamp::{Now, is_later, is_unset};
use bytes::Bytes;
use std::time::Duration;

/// A frame of this size is probably one of many. Frames are shorter on a thin link.
const BULK_BYTES: usize = 4 << 10;
const THIN_BULK_BYTES: usize = 400;

impl MeshEngine {
    pub(super) fn receive(&mut self, now: Now, conn: ConnId, peer: PeerId, frame: Bytes, batch: &mut PendingRows<'_>) {
        let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.conn == conn) else { return };
        let (length, frame) = (frame.len(), Frame::decode(frame));
        if matches!(frame, Ok(Frame::Paused)) {
            (neighbour.first_sync.is_paused, neighbour.was_equal) = (true, false);
            return;
        }
        neighbour.first_sync.is_paused &= !matches!(frame, Ok(Frame::FirstSync { .. }));
        if !self.sync_active {
            return;
        }
        neighbour.first_sync.has_heard = true;
        let bulk_bytes = if neighbour.link.is_thin() { THIN_BULK_BYTES } else { BULK_BYTES };
        let (rows, is_large) = (self.replica.index.count(Bucket::ROOT), length >= bulk_bytes);
        let frame = match frame {
            Ok(Frame::Piece(piece)) => {
                self.first_sync.bulk = now.uptime;
                self.on_piece(peer, &piece)
            }
            other => Some(other),
        };
        let Some(frame) = frame else { return };
        if let (Ok(Frame::Children(_) | Frame::Keys { .. } | Frame::Want(_)), Some(neighbour)) =
            (&frame, self.neighbours.get_mut(&peer))
        {
            neighbour.postpone_comparison(now.uptime);
        }
        match frame.map(|frame| self.filter(peer, frame, batch)) {
            Ok(Frame::Root(theirs)) => self.on_root(peer, theirs, now.uptime, batch.outputs),
            Ok(Frame::PartialRoot(known, theirs)) => self.on_partial_root(peer, known, theirs, batch.outputs),
            Ok(Frame::Permissions(permissions)) => self.on_terms(peer, permissions.into(), now.uptime),
            Ok(Frame::Terms(terms)) => self.on_terms(peer, terms, now.uptime),
            Ok(Frame::KnownPermissions(known)) => self.on_known_terms(peer, known),
            Ok(Frame::Leave) => self.on_leave(peer),
            Ok(Frame::Paused) => {}
            Ok(Frame::Clock(millis)) => self.on_clock(peer, Duration::from_millis(millis), now.uptime, batch),
            Ok(Frame::Probe(buckets)) => self.on_probe(peer, buckets, false, batch.outputs),
            Ok(Frame::ProbeAll(buckets)) => self.on_probe(peer, buckets, true, batch.outputs),
            Ok(Frame::ProbeResult(results)) => self.on_probe_result(peer, results, batch.outputs),
            Ok(Frame::ProbeDeletes(buckets)) => self.on_probe_deletes(peer, buckets),
            Ok(Frame::DeletesResult(results)) => self.on_deletes_result(peer, results, batch.outputs),
            Ok(Frame::Deletes { buckets, tombstones }) => self.on_deletes(peer, buckets, tombstones, batch),
            Ok(Frame::ReceiptRequest(number)) => self.on_receipt_request(peer, number),
            Ok(Frame::Receipt { number, sum, differing }) => {
                self.on_receipt(peer, number, sum, differing, batch.outputs)
            }
            Ok(Frame::Refusal(refusals)) => self.on_refusal(peer, refusals, batch),
            Ok(Frame::Disk(fault)) => self.neighbours.get_mut(&peer).into_iter().for_each(|it| it.on_disk(fault)),
            Ok(Frame::HubReport(report)) => self.on_hub_report(peer, report),
            Ok(Frame::Children(theirs)) => self.on_children(peer, &theirs, now.uptime),
            Ok(Frame::Keys { bucket, after, upto, rows }) => {
                let theirs = self.report_collected(peer, rows, batch);
                self.on_keys(peer, bucket, after.as_ref(), upto.as_ref(), &theirs, now.uptime);
            }
            Ok(Frame::Want(keys)) => {
                for (key, theirs) in keys {
                    let result = self.on_want(peer, &key, theirs, now.uptime, batch);
                    self.count_failure(&result);
                }
            }
            // A node that shuts down accepts no documents.
            Ok(Frame::Docs(_)) if self.is_leaving => {}
            Ok(Frame::Docs(docs)) => {
                for (key, version, payload) in docs {
                    let result = self.on_doc(now, peer, &key, version, payload, batch);
                    self.count_failure(&result);
                    let is_stored = self.replica.index.version(&key) == Some(version);
                    self.neighbours
                        .get_mut(&peer)
                        .into_iter()
                        .for_each(|it| it.record_received(&key, &version, is_stored));
                }
                if is_large && self.replica.index.count(Bucket::ROOT) > rows {
                    self.first_sync.bulk = now.uptime;
                }
            }
            Ok(Frame::AckRequest(requests)) => {
                for (key, number, theirs) in requests {
                    let result = self.on_ack_request(peer, key, number, &theirs, batch);
                    self.count_failure(&result);
                }
            }
            Ok(Frame::Ack(acks)) => self.on_ack(peer, acks, batch.outputs),
            Ok(Frame::Collected(theirs)) => {
                for (key, version) in theirs {
                    // After a failed read, the next comparison names the tombstone again.
                    self.replica.collect_with_peer(&key, version, batch).unwrap_or_default();
                    if self.replica.collected_version(&key, batch) == Some(version) {
                        self.on_equal_version(peer, &key, batch.outputs);
                    }
                }
            }
            Ok(Frame::Announce(theirs)) => self.on_announce(peer, theirs, now.uptime, batch.outputs),
            Ok(Frame::SetPushMode(mode)) => {
                if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                    neighbour.push.set_mode(mode);
                }
            }
            Ok(Frame::FirstSync { stage, has_sent_one_way, asks }) => {
                self.void_receipts_if_empty(peer, stage);
                if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                    neighbour.on_stage(stage, has_sent_one_way, asks, now.uptime);
                }
            }
            Ok(Frame::PiecesReceived(id, bytes)) => self.on_pieces_received(peer, id, bytes),
            // Frames only add to what is known, and none needs an answer. Skipping one costs only time.
            Err(FrameError::Unknown(_)) => self.counters.frames_unknown += 1,
            // Pieces make no further piece.
            Ok(Frame::Piece(_)) | Err(FrameError::Short | FrameError::Trailing(_) | FrameError::Field(_)) => {
                // The peer table dials the peer again later.
                self.counters.frames_malformed += 1;
                self.peers.on_disconnected(conn, peer, false, now.uptime, &mut self.rng);
                self.detach(peer, conn, CloseReason::Malformed, batch.outputs);
            }
        }
    }

    /// A neighbour sent its time, because its clock was never set, or as an answer.
    fn on_clock(&mut self, peer: PeerId, theirs: Duration, uptime: Duration, batch: &mut PendingRows<'_>) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.must_send_clock |= is_unset(theirs) && is_later(self.replica.wall(), theirs);
        }
        self.replica.catch_up(theirs);
        self.date_writes(uptime, batch);
    }

    pub(super) fn count_failure(&mut self, result: &Result<(), ReplicaError>) {
        self.counters.merges_failed += u64::from(result.is_err());
    }

    /// A neighbour requests a document. `theirs`: the revision that it has, if any.
    fn on_want(
        &mut self,
        peer: PeerId,
        key: &Key,
        theirs: Option<Revision>,
        uptime: Duration,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let ours = self.replica.revision(key, batch)?;
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return Ok(()) };
        let is_on_its_way = neighbour.is_on_its_way(key, self.replica.index.version(key), theirs.as_ref(), uptime);
        let (has_asked, can_ask) = (neighbour.recent.take_asked(key), neighbour.flow.receives(key) && !self.is_leaving);
        let is_asked_about = neighbour.one_way.awaits_ack(key) || self.custody.concerns.has(key);
        let (send, request) = match (ours, theirs) {
            (None, _) if is_asked_about && self.replica.is_collected(key) => (Some(Since::Start), false),
            (None, theirs) => (None, theirs.is_some()),
            (Some(_), None) => (Some(Since::Start), false),
            (Some(ours), Some(theirs)) if ours == theirs => (None, false),
            // A premature expiry on one side gives way to the document on the other.
            (Some(ours), Some(theirs)) if self.replica.gives_way(key, &ours, &theirs, batch)? => (None, true),
            (Some(ours), Some(theirs)) if self.replica.gives_way(key, &theirs, &ours, batch)? => {
                (Some(Since::Start), false)
            }
            (Some(ours), Some(theirs)) => match (&ours, theirs) {
                (Revision::Full { lifecycle, .. }, Revision::Full { heads, lifecycle: theirs }) => {
                    let same_history = lifecycle.generation == theirs.generation;
                    let is_newer = theirs.join(*lifecycle) != *lifecycle;
                    let since = if same_history { Since::Heads(heads.clone()) } else { Since::Start };
                    let lacks_changes = same_history && !self.replica.knows(key, &heads, batch)?;
                    // The peer is ahead, or both have changes of their own. Unknown heads say nothing about what it
                    // lacks, so it is asked first. If it asks back, it cannot tell either, and gets everything.
                    let asks_first = lacks_changes && can_ask && !has_asked;
                    ((!asks_first).then_some(since), is_newer || lacks_changes)
                }
                (_, theirs) => {
                    let is_newer = rank(&ours) > rank(&theirs);
                    (is_newer.then_some(Since::Start), !is_newer)
                }
            },
        };
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return Ok(()) };
        let send = send.filter(|_| !is_on_its_way);
        if request && send.is_some() && neighbour.link.is_thin() {
            neighbour.requests_after_content.insert(key.clone());
        } else if request {
            neighbour.request(key);
        }
        if let Some(since) = send {
            neighbour.enqueue_exactly(key, since);
        }
        Ok(())
    }

    /// A neighbour sent content of a document. `version`: that of its row.
    fn on_doc(
        &mut self,
        now: Now,
        peer: PeerId,
        key: &Key,
        version: Version,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        self.counters.docs_received += 1;
        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.recent.take_asked(key);
        }
        if self.replica.index.version(key) == Some(version) {
            self.record_sender(key, version, peer, false);
        } else if self.lacks_content(key, version, &payload, batch)? {
            if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                neighbour.request(key);
            }
        } else {
            let merged = self.replica.merge(key, payload, batch)?;
            let peer_has_more = self.record_merged(peer, key, version, &merged);
            self.record_sender(key, version, peer, merged.changed.is_some());
            if merged.changed.is_some() {
                self.record_change(key, Some((peer, version)), batch);
            }
            self.broadcast(key, merged.changed.clone(), Some(peer), now.uptime);
            // The index has no collected tombstones, and the store has them.
            let is_collected = self
                .replica
                .collected_version(key, batch)
                .is_some_and(|ours| ours == version || merged.is_nothing_new());
            let Some(neighbour) = self.neighbours.get_mut(&peer) else { return Ok(()) };
            if is_collected {
                neighbour.report_collected(key, version);
            }
            if peer_has_more {
                neighbour.request(key);
            } else if let Some(catch_up) = &mut neighbour.first_sync.catch_up {
                catch_up.on_document(key);
            }
            if let Some(since) = merged.sender_behind.then_some(Since::Start).or(merged.corrected) {
                neighbour.enqueue(key, since);
            }
        }
        if self.replica.index.version(key) == Some(version) {
            // Most echoes of a change that arrives by several links end here.
            self.on_equal_version(peer, key, batch.outputs);
        }
        Ok(())
    }

    /// Whether a payload has only the new timestamps of a live document, and the changes to which they belong are
    /// missing here. They must not be merged alone: an earlier history would then count as written at that time. An
    /// empty document has no changes, which its version shows.
    fn lacks_content(
        &self,
        key: &Key,
        version: Version,
        payload: &Payload,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Payload::Changes { lifecycle, changes } = payload else { return Ok(false) };
        let empty = || Revision::Full { heads: Vec::new(), lifecycle: *lifecycle }.version();
        if !changes.is_empty() || !lifecycle.is_live() || empty() == version {
            return Ok(false);
        }
        Ok(match self.replica.revision(key, batch)? {
            Some(Revision::Full { lifecycle: ours, .. }) => ours.generation < lifecycle.generation,
            Some(Revision::Latest { .. }) | None => true,
        })
    }

    /// Records that content of `key` was merged. Returns whether the peer has more of this version.
    ///
    /// A peer that only sends this document, or that shuts down, asks later whether its version is stored here. If the
    /// stored row cannot prove that, this node remembers the version in memory.
    fn record_merged(&mut self, peer: PeerId, key: &Key, version: Version, merged: &Merged) -> bool {
        let is_unknown = merged.changed.is_none() && self.replica.index.version(key).is_none();
        let has_older = self.replica.has_older(key);
        // A peer that shuts down learns of no more deletes. It would repeat its request for ever.
        let is_leaving = self.custody.is_leaving(&peer);
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return false };
        let is_repeated = neighbour.repeats_gaps(key, version, merged.gaps);
        if neighbour.flow.receives_only(key) || is_leaving {
            // The peer's version was older, or only a collected tombstone is left here.
            let is_hidden = merged.sender_behind || is_unknown;
            // A part must not be acknowledged as the whole. If other neighbours sent the same older generation, a part
            // may come without gaps: then `containment` looks up the heads in the cached history.
            let is_complete = !(merged.gaps || has_older);
            if is_hidden && is_complete {
                neighbour.one_way.mark_merged(key, version);
            } else {
                neighbour.one_way.unmark_merged(key);
            }
        }
        merged.gaps && !is_repeated
    }
}
