//! Handles the frames of a neighbour.
//!
//! Handlers only change what is stored or pending. The flush makes the frames, from the state at that moment. A handler
//! that fails because of the store does nothing more: the next comparison of hash trees repeats its work.
//!
//! The *terms* of a node state which documents it replicates, and what its neighbour may read and write there.

use super::Neighbour;
use super::content::MAX_DOCS;
use super::filter::filter;
use super::first_sync::StageReport;
use super::pending::Signal;
use crate::base::ids::Key;
use crate::base::wall_clock::ClockReport;
use crate::docs::author::Author;
use crate::docs::row::Version;
use crate::event::StorageFault;
use crate::neighbour::local::Local;
use crate::policies::access::Permissions;
use crate::replica::Changed;
use crate::replica::batch::PendingRows;
use crate::sync::frame::{Frame, FrameError, fingerprint};
use bytes::Bytes;
use std::time::Duration;

/// A frame of at least this size is probably part of a bulk transfer. During such a transfer, a node in its first sync
/// does not ask what it still lacks, because the peer would then send documents twice. The threshold is lower on a thin
/// (slow or metered) link, because frames are shorter there.
const BULK_BYTES: usize = 4 << 10;
const THIN_BULK_BYTES: usize = 400;

/// What a frame means for the other neighbours, or for the node as a whole.
#[derive(Debug)]
pub(crate) enum Event {
    /// The peer sent content of this version. `author` is set if a single known node wrote all of the new changes.
    Content { key: Key, version: Version, changed: Changed, author: Option<Author> },
    /// The peer sent a garbage-collected tombstone that was new here.
    Delete { key: Key, changed: Changed },
    /// New documents arrive in bulk.
    Bulk,
    /// The peer will not store this document.
    Refused(Key),
    /// The peer has shown that it lacks the present state of these rows.
    Lacks(Vec<Key>),
    /// The peer lacks nearly all rows in a large bucket of the hash tree.
    LacksMost,
    /// A sibling, which is a peer in the same site, has discarded these rows.
    Discarded(Vec<(Key, Version)>),
    /// The set of documents that are replicated with this peer has changed.
    NewFlow,
    /// The peer has reported which writes of this site have not reached the hub, the cluster that the site has joined.
    HubReport,
    /// The peer sent its time.
    Clock,
    /// The peer announced its shutdown.
    Leave,
    /// The peer does not write document format 2.
    FormatHeldBack,
    /// The frame cannot be decoded.
    Malformed,
}

impl Event {
    /// The peer lacks these rows, if there are any.
    pub(super) fn lacks(keys: Vec<Key>) -> Option<Self> {
        (!keys.is_empty()).then_some(Self::Lacks(keys))
    }
}

impl Neighbour {
    /// Handles a frame, and returns what follows from it for the rest of the node.
    pub(crate) fn on_frame(
        &mut self,
        local: &mut Local,
        bytes: Bytes,
        sync_active: bool,
        batch: &mut PendingRows<'_>,
    ) -> Vec<Event> {
        let length = bytes.len();
        let mut frame = Frame::decode(bytes);
        let mut events = Vec::new();

        // Even while its own sync is off, this node records the peer's commit numbers, and whether the peer's sync is
        // on.
        if let Ok(Frame::Commit(number)) = frame {
            local.custody.on_commit_number(self.connection.peer(), number);
            return events;
        }
        if let Ok(Frame::DiskHistory(history)) = frame {
            local.custody.on_disk_history(self.connection.peer(), history);
            return events;
        }
        if matches!(frame, Ok(Frame::Paused)) {
            self.status.on_sync_off();
            self.comparison.on_changes_skipped();
            return events;
        }
        if matches!(frame, Ok(Frame::FirstSync { .. })) {
            self.status.on_sync_on();
        }
        if !sync_active && !frame.as_ref().is_ok_and(is_needed_after_pause) {
            return events;
        }

        self.first_sync.on_any_frame();
        if let Ok(Frame::Piece(piece)) = &frame {
            events.push(Event::Bulk);
            // The pieces of a stream add up to one frame, which is handled once it is complete.
            let Some(whole) = self.assemblies[piece.priority as usize].add(piece) else { return events };
            frame = Frame::decode(whole);
        }
        match frame {
            // A later release may send new kinds of frames. The sync does not depend on an answer to those, so skipping
            // one costs only time.
            Err(FrameError::Unknown(_)) => local.counters.frames_unknown += 1,
            // A frame that was assembled from pieces must not be a piece itself.
            Ok(Frame::Piece(_)) | Err(FrameError::Short | FrameError::Trailing(_) | FrameError::Field(_)) => {
                events.push(Event::Malformed);
            }
            Ok(frame) => {
                let rows_before = local.replica.index.len();
                // The filter drops what the peer may not send here, before any handler sees it.
                let frame = filter(frame, self.connection.flow(), &mut self.queue, local, batch);
                self.dispatch(local, frame, batch, &mut events);
                let new_rows = local.replica.index.len().saturating_sub(rows_before);
                if self.is_bulk(length, new_rows) {
                    events.push(Event::Bulk);
                }
            }
        }
        events
    }

    /// Whether a frame is probably part of a bulk transfer, judged by its `length` and the number of rows that it
    /// added.
    fn is_bulk(&self, length: usize, new_rows: usize) -> bool {
        let bulk_bytes = if self.connection.link().is_thin() { THIN_BULK_BYTES } else { BULK_BYTES };
        (length >= bulk_bytes && new_rows > 0) || new_rows >= MAX_DOCS
    }

    fn dispatch(&mut self, local: &mut Local, frame: Frame, batch: &mut PendingRows<'_>, events: &mut Vec<Event>) {
        if matches!(frame, Frame::Children(_) | Frame::Keys { .. } | Frame::Want(_)) {
            // These frames show that a comparison is under way. This node postpones its own, which would find the same
            // differences.
            self.comparison.postpone(self.connection.link(), local.uptime);
        }
        if local.is_leaving && asks_for_receipt(&frame) {
            // The peer would take the answer as proof that its documents are safe on this node. So it must first learn
            // that this node shuts down.
            self.announce_shutdown();
        }
        match frame {
            // A peer sends `Root` only if it permits everything and assumes that this node does too. So the frame also
            // stands for the peer's terms. Other peers send `PartialRoot`.
            Frame::Root(theirs) => {
                events.extend(self.on_terms(local, Permissions::ALL.into()));
                self.on_root(local, fingerprint(&Permissions::ALL.into()), theirs);
            }
            Frame::PartialRoot(known, theirs) => {
                self.pending.queue(Signal::KnownTerms);
                self.on_root(local, known, theirs);
            }
            Frame::Permissions(permissions) => events.extend(self.on_terms(local, permissions.into())),
            Frame::Terms(terms) => events.extend(self.on_terms(local, terms)),
            Frame::KnownPermissions(known) => self.check_known_terms(known),
            Frame::Leave => events.push(Event::Leave),
            Frame::FormatHeldBack => events.push(Event::FormatHeldBack),
            Frame::Clock(millis) => {
                self.on_clock_report(local, ClockReport::of_earlier_release(Duration::from_millis(millis)));
                events.push(Event::Clock);
            }
            Frame::ClockReport(theirs) => {
                self.on_clock_report(local, theirs);
                events.push(Event::Clock);
            }
            Frame::Probe(buckets) => self.on_probe(local, buckets, false),
            Frame::ProbeAll(buckets) => self.on_probe(local, buckets, true),
            Frame::ProbeResult(results) => events.extend(self.on_probe_results(local, results, batch.outputs)),
            Frame::ProbeDeletes(buckets) => self.on_probe_deletes(local, buckets),
            Frame::DeletesResult(results) => self.on_deletes_results(local, results, batch.outputs),
            Frame::Deletes { buckets, tombstones } => self.on_deletes(local, buckets, tombstones, batch, events),
            Frame::ReceiptRequest(number) => self.replies.queue_receipt(number),
            Frame::Receipt { number, sum, differing } => self.on_receipt(local, number, sum, differing, batch.outputs),
            Frame::Refusal(refusals) => self.on_refusals(local, refusals, batch, events),
            // The peer is short of disk space, and refuses *deferred* documents: the backlog of a message queue, which
            // can stay on its writer's disk. The peer repeats this report with each comparison, so a repetition must
            // not start another comparison.
            Frame::Disk(Some(StorageFault::NoDeferred)) if self.status.refuses_deferred() => {}
            Frame::Disk(fault) => {
                self.status.on_disk_report(fault);
                // Before the documents of an atomic write, this node sends the list of its edits, once for each
                // connection. A peer whose disk fails may have dropped those lists, so this node no longer counts them
                // as sent.
                self.transactions.on_frames_dropped();
                self.resume_unless_full(local);
            }
            Frame::HubReport(report) => {
                self.status.on_hub_report(report, self.is_sibling());
                events.push(Event::HubReport);
            }
            Frame::Newest(sample) => events.extend(self.on_sample(local, &sample)),
            Frame::Children(theirs) => self.on_children(local, &theirs),
            Frame::Keys { bucket, after, upto, mut rows } => {
                self.remove_collected(local, &mut rows, batch);
                events.extend(self.on_keys(local, bucket, after.as_ref(), upto.as_ref(), &rows));
            }
            Frame::Want(wants) => events.extend(self.on_wants(local, wants, batch)),
            // A node that shuts down accepts no documents. It would have to forward them, and its send queues might
            // never become empty.
            Frame::Docs(_) if local.is_leaving => {}
            Frame::Docs(docs) => self.on_docs(local, docs, batch, events),
            Frame::Transactions(theirs) => self.on_transactions(local, theirs, batch),
            Frame::EditsWanted(question) => self.on_edits_wanted(question),
            Frame::EditsFound(found) => self.on_edits_found(local, found, batch),
            Frame::AckRequest(requests) => {
                for (key, number, theirs) in requests {
                    if self.on_ack_request(local, key, number, &theirs, batch).is_err() {
                        local.counters.merges_failed += 1;
                    }
                }
            }
            Frame::Ack(acks) => self.on_acks(local, acks, batch.outputs),
            Frame::Collected(theirs) => self.on_collected(local, theirs, false, batch),
            Frame::CollectedEarly(theirs) => self.on_collected(local, theirs, true, batch),
            // The rows were discarded because of the permissions of the sender's site, which concern no other site.
            Frame::Discarded(rows) if self.is_sibling() => events.push(Event::Discarded(rows)),
            Frame::Discarded(_) => {}
            Frame::Announce(theirs) => self.on_announce(local, theirs, batch.outputs),
            Frame::SetPushMode(mode) => self.push.set_mode(mode),
            Frame::FirstSync { stage, has_sent_one_way, asks } => {
                self.first_sync.on_report(StageReport { stage, has_sent_one_way }, asks, local.uptime);
            }
            Frame::PiecesReceived(id, bytes) => self.on_pieces_received(id, bytes),
            Frame::Paused | Frame::Piece(_) | Frame::Commit(_) | Frame::DiskHistory(_) => {}
        }
    }
}

/// Whether `frame` is handled while sync is off. The peer does not repeat these frames, and the first documents after
/// the pause need them.
const fn is_needed_after_pause(frame: &Frame) -> bool {
    matches!(frame, Frame::Clock(_) | Frame::ClockReport(_) | Frame::Transactions(_) | Frame::FormatHeldBack)
}

/// Whether the sender takes the answer to `frame` as proof that this node has stored its documents.
const fn asks_for_receipt(frame: &Frame) -> bool {
    matches!(
        frame,
        Frame::AckRequest(_)
            | Frame::ReceiptRequest(_)
            | Frame::Probe(_)
            | Frame::ProbeAll(_)
            | Frame::ProbeDeletes(_)
            | Frame::Deletes { .. }
    )
}
