//! Sends the content of documents: small ones together in a frame, large ones in [pieces](crate::sync::pieces).

use super::Neighbour;
use super::full_disk::Share;
use crate::batch::PendingRows;
use crate::event::Priority;
use crate::ids::Key;
use crate::local::Local;
use crate::sync::frame::{Frame, Payload, PiecesId};
use crate::sync::pieces::Transfer;
use bytes::Bytes;

/// Most bytes that are read for one frame only to find that they must wait for the end of a transfer.
const MAX_POSTPONED_BYTES: usize = 8 << 20;

impl Neighbour {
    /// The next frame with content. Pieces and small documents take turns.
    pub(super) fn content_frame(
        &mut self,
        local: &mut Local,
        priority: Priority,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        let is_turn_of_piece = self.is_turn_of_piece[priority as usize];
        let frame = is_turn_of_piece.then(|| self.piece_frame(local, priority)).flatten();
        let frame = frame.or_else(|| self.docs_frame(local, priority, batch));
        let frame = frame.or_else(|| self.piece_frame(local, priority))?;
        self.is_turn_of_piece[priority as usize] = matches!(frame, Frame::Docs(_));
        Some(frame)
    }

    /// Small documents from the send queue. The first large one begins its transfer.
    fn docs_frame(&mut self, local: &mut Local, priority: Priority, batch: &PendingRows<'_>) -> Option<Frame> {
        let (mut docs, mut size, mut postponed) = (Vec::new(), 0, 0);
        let frame_bytes = self.frame_bytes();
        while size < frame_bytes && postponed < MAX_POSTPONED_BYTES {
            let Some((key, since)) = self.next_document(priority) else { break };
            let (since, is_whole) = match self.share(local, &key, &since, batch) {
                Share::All => (since, true),
                Share::Timestamps(since) => (since, false),
                Share::Nothing => {
                    self.request_after_content(&key);
                    continue;
                }
            };
            // After a failed read, the next comparison finds the document again.
            let Ok(Some((payload, rest))) = local.replica.payload(&key, &since, frame_bytes, batch) else { continue };
            let Ok(Some(version)) = local.replica.version(&key, batch) else { continue };
            let bytes = payload_size(&payload);
            if !self.needs_pieces(bytes) {
                size += key.as_bytes().len() + bytes;
                docs.push((key.clone(), version, payload));
            } else if let slot @ None = self.queue.transfer(priority) {
                *slot = Some(Transfer::new(key.clone(), version, payload));
            } else {
                postponed += bytes;
                self.queue.add_large(key, since);
                continue;
            }
            if self.link.is_costly() {
                self.recent.record_sent(&key, since, version, local.uptime);
            }
            if let Some(rest) = rest {
                self.enqueue_exactly(&key, rest);
            } else if is_whole && !self.needs_pieces(bytes) {
                self.record_sent(priority, &key, &version, local.custody.next_mark(), local.uptime);
            }
            if is_whole && (local.custody.concerns.has(&key) || self.needs_ack_at_once(&key)) {
                self.request_ack(&key);
            }
            self.request_after_content(&key);
        }
        (!docs.is_empty()).then_some(Frame::Docs(docs))
    }

    fn piece_frame(&mut self, local: &mut Local, priority: Priority) -> Option<Frame> {
        let most = self.piece_bytes();
        let slot = self.queue.transfer(priority);
        let piece = slot.as_mut()?.next_piece(priority, most);
        if let Some(Transfer { key, version, .. }) = slot.take_if(|transfer| transfer.remaining() == 0) {
            self.recent.refresh_sent(&key, local.uptime);
            self.release_ack_request(&key);
            // A receipt is for the present state, and the document may have changed during the transfer.
            if local.replica.index.version(&key) == Some(version) && !self.queue.contains(&key) {
                self.record_sent(priority, &key, &version, local.custody.next_mark(), local.uptime);
            }
            self.request_after_content(&key);
        }
        Some(Frame::Piece(piece))
    }

    /// A neighbour has `bytes` of the frame `id`.
    pub(super) fn on_pieces_received(&mut self, id: PiecesId, bytes: usize) {
        for priority in Priority::ALL {
            self.queue.transfer(priority).iter_mut().for_each(|transfer| transfer.continue_at(id, bytes));
        }
    }

    /// Requests `key` if that waited for its content, and all of it is sent.
    fn request_after_content(&mut self, key: &Key) {
        if self.requests_after_content.contains(key) && !self.queue.contains(key) {
            self.requests_after_content.remove(key);
            self.request(key);
        }
    }
}

/// Size of the content in bytes.
fn payload_size(payload: &Payload) -> usize {
    match payload {
        Payload::Changes { changes, .. } => changes.iter().map(Bytes::len).sum(),
        Payload::Value { text, .. } => text.as_ref().map_or(0, Bytes::len),
    }
}
