//! The two streams to a neighbour: how much is in flight on each, and whose turn it is.

use crate::connection::link::Link;
use crate::event::Priority;
use crate::storage::disk_history::{Commit, DiskHistory};
use crate::sync::frame::Frame;

/// Most bytes that may wait in the transport for one peer: enough to keep a link of 1 Gbit/s and 20 ms round trip busy
/// between two flushes of the driver, and little enough for a stalled peer. A slower link gets a second's worth.
const WINDOW: usize = 1 << 20;

/// The same for urgent documents, which are few.
const URGENT_WINDOW: usize = 1 << 17;

/// Both streams, by priority.
#[derive(Debug, Default)]
pub(super) struct SendStreams([Stream; 2]);

#[derive(Debug, Default)]
struct Stream {
    /// Bytes that the transport has not sent yet.
    in_flight: usize,
    /// Whether the next frame with content is a piece. Pieces and small documents take turns.
    is_turn_of_piece: bool,
    /// The commit of this node that was named last.
    named: Option<Commit>,
}

impl SendStreams {
    /// Whether another frame may be handed to the transport.
    #[inline]
    pub(super) fn has_room(&self, priority: Priority, link: &Link) -> bool {
        let window = match priority {
            Priority::Normal => WINDOW,
            Priority::Urgent => URGENT_WINDOW,
        };
        self.0[priority as usize].in_flight < window.min(link.documents_per_second())
    }

    /// A frame of this size was handed to the transport.
    pub(super) const fn use_window(&mut self, priority: Priority, bytes: usize) {
        self.0[priority as usize].in_flight += bytes;
    }

    /// Frames of this many bytes were sent or dropped.
    pub(super) const fn release_window(&mut self, priority: Priority, bytes: usize) {
        let stream = &mut self.0[priority as usize];
        stream.in_flight = stream.in_flight.saturating_sub(bytes);
    }

    /// The frame that names the last commit of this node, unless the stream has had it.
    pub(super) fn name_commit(&mut self, priority: Priority, history: &DiskHistory) -> Option<Frame> {
        let present = history.present();
        match self.0[priority as usize].named.replace(present) {
            Some(named) if named == present => None,
            Some(_) => Some(Frame::Commit(present.number)),
            None => Some(Frame::DiskHistory(history.clone())),
        }
    }

    pub(super) fn on_frames_dropped(&mut self) {
        for stream in &mut self.0 {
            stream.named = None;
        }
    }

    pub(super) const fn is_turn_of_piece(&self, priority: Priority) -> bool {
        self.0[priority as usize].is_turn_of_piece
    }

    pub(super) const fn on_docs(&mut self, priority: Priority) {
        self.0[priority as usize].is_turn_of_piece = true;
    }

    pub(super) const fn on_piece(&mut self, priority: Priority) {
        self.0[priority as usize].is_turn_of_piece = false;
    }
}
