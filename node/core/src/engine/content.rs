//! Sends the content of documents: small ones together in a frame, large ones in [pieces](crate::sync::pieces).

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::event::Priority;
use crate::ids::{Key, PeerId};
use crate::sync::frame::{Frame, FrameError, Payload, Piece, PiecesId};
use crate::sync::neighbour::Neighbour;
use crate::sync::pieces::Transfer;
use bytes::Bytes;

/// Most bytes that are read for one frame only to find that they must wait for the end of a transfer.
const MAX_POSTPONED_BYTES: usize = 8 << 20;

impl MeshEngine {
    /// The next frame with content. Pieces and small documents take turns.
    pub(super) fn content_frame(
        &mut self,
        peer: &PeerId,
        priority: Priority,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        let is_turn_of_piece = self.neighbours.get(peer)?.is_turn_of_piece[priority as usize];
        let frame = is_turn_of_piece.then(|| self.piece_frame(peer, priority)).flatten();
        let frame = frame.or_else(|| self.docs_frame(peer, priority, batch));
        let frame = frame.or_else(|| self.piece_frame(peer, priority))?;
        self.neighbours.get_mut(peer)?.is_turn_of_piece[priority as usize] = matches!(frame, Frame::Docs(_));
        Some(frame)
    }

    /// Small documents from the outbox. The first large one begins its transfer.
    fn docs_frame(&mut self, peer: &PeerId, priority: Priority, batch: &PendingRows<'_>) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let (mut docs, mut size, mut postponed) = (Vec::new(), 0, 0);
        let frame_bytes = neighbour.frame_bytes();
        while size < frame_bytes && postponed < MAX_POSTPONED_BYTES {
            let Some((key, since)) = neighbour.next_document(priority) else { break };
            // After a failed read, the next comparison finds the document again.
            let Ok(Some((payload, rest))) = self.replica.payload(&key, &since, frame_bytes, batch) else { continue };
            let Ok(Some(version)) = self.replica.version(&key, batch) else { continue };
            let bytes = payload_size(&payload);
            if !neighbour.needs_pieces(bytes) {
                size += key.as_bytes().len() + bytes;
                docs.push((key.clone(), version, payload));
            } else if let slot @ None = neighbour.outbox.transfer(priority) {
                *slot = Some(Transfer::new(key.clone(), version, payload));
            } else {
                postponed += bytes;
                neighbour.outbox.add_large(key, since);
                continue;
            }
            if neighbour.link.is_thin() {
                neighbour.recent.record_sent(&key, since, version, self.uptime);
            }
            if let Some(rest) = rest {
                neighbour.enqueue_exactly(&key, rest);
            } else if !neighbour.needs_pieces(bytes) {
                neighbour.record_sent(priority, &key, &version, self.custody.next_mark(), self.uptime);
            }
            if self.custody.concerns.has(&key) || neighbour.needs_ack_at_once(&key) {
                neighbour.request_ack(&key);
            }
            request_after_content(neighbour, &key);
        }
        (!docs.is_empty()).then_some(Frame::Docs(docs))
    }

    fn piece_frame(&mut self, peer: &PeerId, priority: Priority) -> Option<Frame> {
        let neighbour = self.neighbours.get_mut(peer)?;
        let most = neighbour.piece_bytes();
        let slot = neighbour.outbox.transfer(priority);
        let piece = slot.as_mut()?.next_piece(priority, most);
        if let Some(Transfer { key, version, .. }) = slot.take_if(|transfer| transfer.remaining() == 0) {
            neighbour.recent.refresh_sent(&key, self.uptime);
            // A receipt is for the present state, and the document may have changed during the transfer.
            if self.replica.index.version(&key) == Some(version) && !neighbour.outbox.contains(&key) {
                neighbour.record_sent(priority, &key, &version, self.custody.next_mark(), self.uptime);
            }
            request_after_content(neighbour, &key);
        }
        Some(Frame::Piece(piece))
    }

    /// A neighbour sent a piece. Returns the frame that it completes.
    pub(super) fn on_piece(&mut self, peer: PeerId, piece: &Piece) -> Option<Result<Frame, FrameError>> {
        let assembly = &mut self.neighbours.get_mut(&peer)?.assemblies[piece.priority as usize];
        assembly.add(piece).map(Frame::decode)
    }

    /// A neighbour has `bytes` of the frame `id`.
    pub(super) fn on_pieces_received(&mut self, peer: PeerId, id: PiecesId, bytes: usize) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        for priority in Priority::ALL {
            neighbour.outbox.transfer(priority).iter_mut().for_each(|transfer| transfer.continue_at(id, bytes));
        }
    }
}

/// Requests `key` if that waited for its content, and all of it is sent.
fn request_after_content(neighbour: &mut Neighbour, key: &Key) {
    let waits = neighbour.requests_after_content.contains(key);
    if waits && !neighbour.outbox.contains(key) {
        neighbour.requests_after_content.remove(key);
        neighbour.request(key);
    }
}

/// Size of the content in bytes.
fn payload_size(payload: &Payload) -> usize {
    match payload {
        Payload::Changes { changes, .. } => changes.iter().map(Bytes::len).sum(),
        Payload::Value { text, .. } => text.as_ref().map_or(0, Bytes::len),
    }
}
