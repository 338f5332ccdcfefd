//! A document that would occupy the link for more than a second travels in pieces.
//!
//! The sender encodes it as one [`Frame::Docs`], and names these bytes by their hash. The receiver keeps the pieces in
//! memory, also when the connection ends. Whenever a piece is not the next one, it says how many bytes it has, and the
//! sender continues there. So a transfer also continues after the sender has restarted.

use super::frame::{Frame, Payload, Piece, PiecesId};
use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::event::Priority;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// A document that is being sent in pieces.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) key: Key,
    pub(crate) version: Version,
    id: PiecesId,
    frame: Bytes,
    /// Where the next piece begins.
    offset: usize,
}

impl Transfer {
    pub(crate) fn new(key: Key, version: Version, payload: Payload) -> Self {
        let frame = Frame::Docs(vec![(key.clone(), version, payload)]).plain();
        Self { key, version, id: id_of(&frame), frame, offset: 0 }
    }

    /// The next piece, of at most `most` bytes.
    pub(crate) fn next_piece(&mut self, priority: Priority, most: usize) -> Piece {
        let start = self.offset;
        let total = self.frame.len();
        self.offset = total.min(start.saturating_add(most));
        Piece { priority, id: self.id, total, offset: start, bytes: self.frame.slice(start..self.offset) }
    }

    /// The receiver has this many bytes of the frame `id`.
    pub(crate) fn continue_at(&mut self, id: PiecesId, received: usize) {
        if id == self.id && received < self.frame.len() {
            self.offset = received;
        }
    }

    pub(crate) const fn remaining(&self) -> usize {
        self.frame.len() - self.offset
    }

    pub(crate) const fn memory(&self) -> usize {
        self.frame.len()
    }
}

/// The pieces received on one stream: at most one frame.
#[derive(Debug, Default)]
pub(crate) struct Assembly {
    id: Option<PiecesId>,
    bytes: Vec<u8>,
    /// Whether the sender was told where to continue. The pieces that were in flight then need no further answer.
    is_reported: bool,
    must_report: bool,
}

impl Assembly {
    /// Adds a piece. Returns the frame if that is complete and has the right hash.
    pub(crate) fn add(&mut self, piece: &Piece) -> Option<Bytes> {
        if self.id != Some(piece.id) {
            *self = Self { id: Some(piece.id), ..Self::default() };
        }
        let received = self.bytes.len();
        let end = piece.offset + piece.bytes.len();
        if !(piece.offset..end).contains(&received) {
            self.must_report |= !self.is_reported || piece.offset == 0;
            return None;
        }
        self.is_reported = false;
        self.bytes.extend(&piece.bytes[received - piece.offset..]);
        if self.bytes.len() < piece.total {
            return None;
        }
        let frame = std::mem::take(self).bytes;
        (id_of(&frame) == piece.id).then(|| frame.into())
    }

    /// A new connection has begun. The sender does not know which pieces were lost with the last one.
    pub(crate) const fn reconnected(&mut self) {
        self.must_report = self.id.is_some();
    }

    pub(crate) const fn must_report(&self) -> bool {
        self.must_report
    }

    /// Tells the sender where to continue, if that is due.
    pub(crate) fn take_report(&mut self) -> Option<Frame> {
        let id = self.id?;
        if !std::mem::take(&mut self.must_report) {
            return None;
        }
        self.is_reported = true;
        Some(Frame::PiecesReceived(id, self.bytes.len()))
    }

    pub(crate) const fn memory(&self) -> usize {
        self.bytes.len()
    }
}

fn id_of(frame: &[u8]) -> PiecesId {
    let mut id = PiecesId::default();
    id.copy_from_slice(&Sha256::digest(frame)[..size_of::<PiecesId>()]);
    id
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{Collection, PeerId};
    use crate::base::timestamp::Timestamp;

    fn transfer() -> Transfer {
        let text = Some((0..=255).cycle().take(1000).collect());
        let payload = Payload::Value { timestamp: Timestamp(1), writer: PeerId([1; 32]), ttl: None, text };
        Transfer::new(Key::new(&Collection::parse("c").unwrap(), "d").unwrap(), [2; 16], payload)
    }

    fn piece(transfer: &mut Transfer) -> Piece {
        transfer.next_piece(Priority::Normal, 100)
    }

    #[test]
    fn sender_continues_where_the_receiver_is_after_a_loss_or_a_restart() {
        let (mut sender, mut assembly) = (transfer(), Assembly::default());
        (0..3).for_each(|_| assert_eq!(assembly.add(&piece(&mut sender)), None));
        piece(&mut sender);
        let mut restarted = transfer();
        for sender in [&mut sender, &mut restarted] {
            assert_eq!(assembly.add(&piece(sender)), None);
            assert_eq!(assembly.take_report(), Some(Frame::PiecesReceived(sender.id, 300)));
            assembly.add(&piece(sender));
            assert_eq!(assembly.take_report(), None, "one answer for all pieces in flight");
        }
        restarted.continue_at(restarted.id, 300);
        assert_eq!(assembly.add(&restarted.next_piece(Priority::Normal, usize::MAX)), Some(restarted.frame));
        assert_eq!(assembly.memory(), 0);
    }

    #[test]
    fn pieces_with_another_hash_than_their_name_are_dropped() {
        let whole = transfer().next_piece(Priority::Normal, usize::MAX);
        let mut assembly = Assembly::default();
        assert_eq!((assembly.add(&Piece { id: [0; 12], ..whole }), assembly.memory()), (None, 0));
    }
}
