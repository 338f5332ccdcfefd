//! Queues and sends the content of documents: small ones together in a frame, large ones in
//! [pieces](crate::sync::pieces).
//!
//! A *transfer* is the sending of one large document in pieces. A *thin* link is slow or metered.
//!
//! The peer confirms what it has stored in two ways. One *receipt* covers all documents that were sent since the last
//! one. An *acknowledgement* answers a *question* about a single document. A document that is skipped here is found by
//! a later *comparison* of the two nodes' hash trees.

use super::Neighbour;
use super::full_disk::Share;
use crate::base::ids::Key;
use crate::docs::author::Author;
use crate::docs::row::{Revision, Version};
use crate::event::Priority;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::frame::{Frame, Payload, PiecesId};
use crate::sync::pieces::Transfer;
use crate::sync::send_queue::Since;
use bytes::Bytes;
use std::time::Duration;

/// Limits the wasted reads for one frame, in bytes. A large document shows its size only once it is read, and must be
/// queued again if another transfer is under way.
const MAX_POSTPONED_BYTES: usize = 8 << 20;

/// The maximum number of documents in one frame, because a local write at the peer waits until all of them are merged.
/// The limit does not apply on links that compress frames, where saving bytes matters more.
pub(super) const MAX_DOCS: usize = 32;

/// The changes of one document that go into a frame.
struct Selected {
    since: Since,
    /// Whether these are all pending changes of the document. Only then can the peer confirm its version.
    is_whole: bool,
}

/// Queueing.
impl Neighbour {
    /// Queues a change with its content or as an announcement.
    pub(crate) fn push_change(&mut self, key: &Key, since: &Since, author: Option<Author>, uptime: Duration) {
        // The *author* is the node that wrote the change. If the peer is the author, the change has come here through a
        // third node. The peer has the content already, and may be behind a thin link, so it gets only an announcement.
        // That tells the peer that it need not send the change to this node any more.
        let is_author = author.is_some_and(|author| self.connection.peer().0.starts_with(&author));
        // Announcements and questions take memory too, so they have the same limit as the queue.
        let pending = self.push.unannounced(uptime).max(self.confirmation.questions().pending_keys());
        if self.flow().sends(key) && !self.admits(key, pending) {
            return;
        }
        // If the document is in the queue already, this change is sent with it, even on a link that gets announcements.
        if (self.push.is_eager() && !is_author) || self.queue.contains(key) {
            self.enqueue(key, since.clone());
        } else if self.flow().sends(key) {
            self.confirmation.on_change(key, &self.connection);
            if is_author {
                self.push.announce_to_writer(key, uptime);
            } else {
                self.push.announce_later(key, uptime);
            }
        }
    }

    /// Whether changes are pushed to the peer with their content.
    pub(crate) fn gets_content(&self) -> bool {
        self.push.is_eager()
    }

    /// Queues the changes of `key` after `since`, if this node may send the document to the peer. `since` is a point in
    /// the document's history. If `key` is queued already, the queue keeps its earlier point, which includes these
    /// changes. The exception is `Since::Start`, which queues the whole history.
    pub(crate) fn enqueue(&mut self, key: &Key, since: Since) {
        if self.flow().sends(key) && self.admits(key, self.queue.len()) {
            self.confirmation.on_change(key, &self.connection);
            self.queue.add(key, since);
        }
    }

    /// Queues exactly these changes, whatever was queued before.
    pub(super) fn enqueue_exactly(&mut self, key: &Key, since: Since) {
        if self.flow().sends(key) && self.admits(key, self.queue.len()) {
            self.confirmation.on_change(key, &self.connection);
            self.queue.set(key, since);
        }
    }

    /// Whether there is memory to queue `key`, given the number of `others` that wait for the peer. If not, the peer
    /// gets the document later, once the two nodes check their hash trees for differences.
    fn admits(&mut self, key: &Key, others: usize) -> bool {
        // A comparison fills the queue up to `most_queued`. New writes may fill it to twice that, and *preferred*
        // documents (those of urgent or high priority) to three times, so that a long comparison does not lock them
        // out.
        if others < 2 * self.most_queued
            || (others < 3 * self.most_queued && self.queue.is_preferred(key))
            || self.queue.contains(key)
        {
            return true;
        }
        // The change is skipped, so a comparison must find it.
        self.comparison.on_changes_skipped();
        self.comparison.compare_again();
        self.confirmation.on_change_skipped(key, &self.connection);
        false
    }

    /// Whether content that is already sent or queued will bring the peer from its revision `theirs` to version `ours`.
    pub(super) fn is_on_its_way(
        &mut self,
        key: &Key,
        ours: Option<Version>,
        theirs: Option<&Revision>,
        uptime: Duration,
    ) -> bool {
        if self.queue.is_in_transfer(key) {
            return true;
        }
        let Some(sent) = self.recent.take_sent(key, theirs, uptime) else { return false };
        Some(sent) == ours || self.queue.contains(key)
    }
}

/// Sending.
impl Neighbour {
    /// The next frame with content. Pieces and small documents take turns.
    pub(super) fn content_frame(
        &mut self,
        priority: Priority,
        local: &mut Local,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        // A comparison may have found more documents than the queue holds. The queue sorts its keys. So refilling it in
        // large portions lets the node read many documents in the order of the store.
        if self.queue.len() <= self.most_queued / 4 {
            let shared = local.replica.index.view(self.connection.flow().shared());
            self.comparison.unqueued.refill(&mut self.queue, self.most_queued, shared);
        }
        if self.streams.is_turn_of_piece(priority)
            && let Some(piece) = self.piece_frame(priority, local)
        {
            return Some(piece);
        }
        if let Some(docs) = self.docs_frame(priority, local, batch) {
            return Some(docs);
        }
        // The search for small documents may have begun a transfer.
        self.piece_frame(priority, local)
    }

    /// Small documents from the queue. The first large one begins its transfer.
    fn docs_frame(&mut self, priority: Priority, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let frame_bytes = self.connection.frame_bytes();
        let most_docs = if self.connection.link().is_worth_packing() { usize::MAX } else { MAX_DOCS };
        let mut docs = Vec::new();
        let mut size = 0;
        let mut postponed = 0;
        while size < frame_bytes && docs.len() < most_docs && postponed < MAX_POSTPONED_BYTES {
            let Some((key, since)) = self.next_document(priority, local) else { break };
            self.comparison.on_dequeued();
            self.confirmation.on_dequeued(&key, &self.queue);
            let Some(Selected { since, is_whole }) = self.select_changes(&key, since, local, batch) else { continue };

            // After a failed read, the next comparison finds the document again.
            let Ok(Some((payload, rest))) = local.replica.payload(&key, &since, frame_bytes, batch) else { continue };
            let Ok(Some(version)) = local.replica.version(&key, batch) else { continue };
            let bytes = payload_size(&payload);
            let needs_pieces = self.connection.needs_pieces(bytes);
            size += self.queue_transactions(local, (&key, &since), &payload, priority);
            if !needs_pieces {
                size += key.as_bytes().len() + bytes;
                docs.push((key.clone(), version, payload));
            } else if self.queue.transfer(priority).is_none() {
                *self.queue.transfer(priority) = Some(Transfer::new(key.clone(), version, payload));
            } else {
                // Each stream has one transfer at a time.
                postponed += bytes;
                self.queue.add_large(key, since);
                continue;
            }

            // While a document is on its way, a comparison finds it missing at the peer. This record prevents sending
            // the document twice. The node keeps the record in two cases:
            // - The link is *costly*: it is thin, or worth compressing.
            // - The collection is a message queue, which has many documents on their way on any link.
            if self.connection.link().is_costly() || peat_names::is_queue(key.collection()) {
                self.recent.record_sent(&key, since, version, local.uptime);
            }
            // The peer can confirm a version only after all of its changes were sent. For a transfer, `piece_frame`
            // awaits the receipt after the last piece.
            if let Some(rest) = rest {
                self.enqueue_exactly(&key, rest);
            } else if is_whole && !needs_pieces {
                self.await_receipt(&key, &version, priority, local);
            }
            // A caller may be waiting until the peer has stored this document, or all documents. The node then requests
            // an acknowledgement at once, and does not wait for the next receipt.
            if is_whole && (local.custody.concerns().has(&key) || self.confirmation.needs_ack_at_once(&key)) {
                self.request_ack(&key);
            }
            self.wants.on_dequeued(&key, &self.queue, self.connection.flow());
        }
        if docs.is_empty() {
            return None;
        }
        self.streams.on_docs(priority);
        Some(Frame::Docs(docs))
    }

    /// Selects the changes to send of a document that was taken from the queue. Returns `None` if the peer gets none
    /// now.
    ///
    /// This node holds a document back if a metered link lacks the traffic budget for it, if the peer lacks the disk
    /// space or memory, or if the peer cannot read its format. It is not queued again: a later comparison finds it.
    fn select_changes(
        &mut self,
        key: &Key,
        since: Since,
        local: &mut Local,
        batch: &PendingRows<'_>,
    ) -> Option<Selected> {
        let share = if self.queue.passes(key, self.connection.allowance()) {
            self.share(local, key, &since, batch)
        } else {
            Share::Nothing
        };
        if matches!(share, Share::All) {
            return Some(Selected { since, is_whole: true });
        }
        if self.connection.withholds(key, &local.replica, batch) {
            self.confirmation.on_withheld(key, local.custody.next_mark());
        }
        self.comparison.on_changes_skipped();
        // A peer that cannot take the document's history can still apply a delete, because that needs only the
        // timestamps.
        if let Share::Timestamps(since) = share {
            return Some(Selected { since, is_whole: false });
        }
        self.wants.on_dequeued(key, &self.queue, self.connection.flow());
        None
    }

    /// The next piece, if a transfer is under way.
    fn piece_frame(&mut self, priority: Priority, local: &mut Local) -> Option<Frame> {
        let slot = self.queue.transfer(priority);
        let piece = slot.as_mut()?.next_piece(priority, self.connection.piece_bytes());
        if let Some(Transfer { key, version, .. }) = slot.take_if(|transfer| transfer.remaining() == 0) {
            self.recent.refresh_sent(&key, local.uptime);
            self.confirmation.on_dequeued(&key, &self.queue);
            // A receipt is for the present state, and the document may have changed during the transfer.
            if local.replica.index.version(&key) == Some(version) && !self.queue.contains(&key) {
                self.await_receipt(&key, &version, priority, local);
            }
            self.wants.on_dequeued(&key, &self.queue, self.connection.flow());
        }
        self.streams.on_piece(priority);
        Some(Frame::Piece(piece))
    }

    /// Records that `version` of `key` was sent completely, and now awaits the peer's receipt.
    fn await_receipt(&mut self, key: &Key, version: &Version, priority: Priority, local: &mut Local) {
        let mark = local.custody.next_mark();
        self.receipts.on_content_sent(key, version, mark, priority, &self.connection, local.uptime);
        if self.connection.has_receipts() {
            self.confirmation.on_content_sent(key, mark);
        }
    }

    /// Continues a transfer after its first `bytes`, which the peer has already. `id` identifies the large frame that
    /// is being sent in pieces.
    pub(super) fn on_pieces_received(&mut self, id: PiecesId, bytes: usize) {
        for priority in Priority::ALL {
            if let Some(transfer) = self.queue.transfer(priority) {
                transfer.continue_at(id, bytes);
            }
        }
    }
}

/// Size of the content in bytes.
pub(super) fn payload_size(payload: &Payload) -> usize {
    match payload {
        Payload::Changes { changes, .. } => changes.iter().map(Bytes::len).sum(),
        Payload::Value { text, .. } => text.as_ref().map_or(0, Bytes::len),
    }
}
