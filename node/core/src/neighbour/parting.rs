//! The exchange of samples by which two nodes on a costly link estimate when they [parted](crate::sync::newest).

use crate::base::timestamp::Timestamp;
use crate::sync::flow::Flow;
use crate::sync::frame::Frame;
use crate::sync::newest::{Newest, Position, Sampled};

/// Each side sends this many frames: its sample, and then its answer to the other's.
const FRAMES: u8 = 2;

/// On a connection, each side sends its sample and then its answer, or none sends anything.
#[derive(Debug, Default)]
pub(super) struct Parting {
    /// Later changes are pushed as usual.
    connected: Position,
    is_wanted: bool,
    /// The frames so far.
    sent: u8,
    received: u8,
    /// The row of the peer's sample that is here too.
    common: Option<Sampled>,
    /// The newest row of its sample.
    their_newest: Option<Timestamp>,
    /// Whether a root of the peer was ignored, because its answer had not come yet.
    has_skipped_root: bool,
}

/// The result of the exchange.
#[derive(Debug)]
pub(super) struct Estimate {
    /// When the nodes parted. None if the peer has named no row.
    pub(super) parted: Option<Timestamp>,
    /// Where the changes since this connection begin.
    pub(super) connected: Position,
    /// Whether a comparison has waited for this result.
    pub(super) has_skipped_root: bool,
}

impl Parting {
    /// The connection begins at this position of the node's changes.
    pub(super) const fn on_connected(&mut self, position: Position) {
        self.connected = position;
    }

    /// Begins the exchange, unless it has begun.
    pub(super) const fn begin(&mut self) {
        self.is_wanted = true;
    }

    /// The answer is due only after the peer's sample has come.
    pub(super) const fn is_due(&self) -> bool {
        self.is_wanted && self.sent < FRAMES && self.sent <= self.received
    }

    /// The roots differ. Returns whether the comparison waits for the peer's answer. It does so only once.
    pub(super) const fn skips_root(&mut self) -> bool {
        let awaits_answer = self.is_wanted && self.received < FRAMES;
        if !awaits_answer || self.has_skipped_root {
            return false;
        }
        self.has_skipped_root = true;
        true
    }

    /// The sample, and then the answer.
    pub(super) fn frame(&mut self, newest: &mut Newest, flow: &Flow) -> Frame {
        self.sent += 1;
        if self.sent == 1 {
            Frame::Newest(newest.sample(self.connected, |key| flow.shares(key)))
        } else {
            Frame::Newest(self.common.into_iter().collect())
        }
    }

    /// The peer sent its sample, or its answer. Returns the result once both are here.
    pub(super) fn on_frame(&mut self, rows: &[Sampled], newest: &mut Newest, flow: &Flow) -> Option<Estimate> {
        let latest = rows.iter().map(|(_, written)| *written).max();
        self.received = self.received.saturating_add(1);
        match self.received {
            1 => {
                self.is_wanted = true;
                self.common = newest.common(rows, |key| flow.shares(key));
                self.their_newest = latest;
                None
            }
            FRAMES => {
                let our_answer = self.common.map(|(_, written)| written);
                // The later of the two answers counts. Without a row in common, the peer still cannot have anything
                // newer than its newest.
                let parted = latest.max(our_answer).or(self.their_newest);
                Some(Estimate { parted, connected: self.connected, has_skipped_root: self.has_skipped_root })
            }
            _ => None,
        }
    }
}
