//! Before the first comparison on a costly link, sends what was written since the two nodes [parted](crate::sync::newest).

use super::{Event, Neighbour};
use crate::capability::Capability;
use crate::local::Local;
use crate::sync::frame::{Frame, Stage};
use crate::sync::newest::{Position, STEP, Sampled};
use crate::sync::send_queue::Since;
use crate::timestamp::Timestamp;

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

impl Parting {
    pub(super) const fn must_send(&self) -> bool {
        self.is_wanted && self.sent < 2 && self.sent <= self.received
    }
}

impl Neighbour {
    /// The connection begins. Documents that are pending already are rarely all that the peer lacks: some were on their
    /// way when the link failed.
    pub(super) fn open_parting(&mut self, local: &Local) {
        self.parting.connected = local.newest.position();
        self.parting.is_wanted = !self.queue.is_empty() && self.can_estimate_parting(local);
    }

    fn can_estimate_parting(&self, local: &Local) -> bool {
        self.link.is_costly() && self.capabilities.has(Capability::Newest) && local.stage == Stage::Done
    }

    /// The roots differ. Returns whether the comparison waits for the peer's answer. It does so only once.
    pub(super) fn waits_for_sample(&mut self, local: &Local) -> bool {
        let has_parted = !self.was_equal && self.stage() == Some(Stage::Done) && self.can_estimate_parting(local);
        let parting = &mut self.parting;
        parting.is_wanted |= has_parted;
        parting.is_wanted && parting.received < 2 && !std::mem::replace(&mut parting.has_skipped_root, true)
    }

    pub(super) fn sample_frame(&mut self, local: &mut Local) -> Option<Frame> {
        let parting = &mut self.parting;
        parting.must_send().then(|| {
            parting.sent += 1;
            Frame::Newest(match parting.sent {
                1 => local.newest.sample(parting.connected, |key| self.flow.shares(key)),
                _ => parting.common.into_iter().collect(),
            })
        })
    }

    pub(super) fn on_sample(&mut self, local: &mut Local, sample: &[Sampled]) -> Option<Event> {
        if !self.can_compare() {
            return None;
        }
        let (parting, newest) = (&mut self.parting, sample.iter().map(|(_, written)| *written).max());
        parting.received = parting.received.saturating_add(1);
        if parting.received == 1 {
            parting.common = local.newest.common(sample, |key| self.flow.shares(key));
            (parting.is_wanted, parting.their_newest) = (true, newest);
        } else if parting.received == 2 {
            self.must_send_root |= parting.has_skipped_root;
            // Without a row in common, the peer still cannot have anything newer than its newest.
            let parted = newest.max(parting.common.map(|(_, written)| written)).or(parting.their_newest);
            return self.send_since(local, parted?);
        }
        None
    }

    fn send_since(&mut self, local: &mut Local, parted: Timestamp) -> Option<Event> {
        let mut keys = local.newest.after(parted, self.parting.connected, |key| self.flow.shares(key));
        for key in &keys {
            if local.replica.index.version(key).is_some() && !self.recent.has_sent(key) && !self.queue.contains(key) {
                self.enqueue(key, Since::Time(parted));
                self.must_send_root = true;
            }
        }
        self.compare_after_documents();
        // The peer may have the oldest of them.
        keys.truncate(keys.len() - keys.len() / STEP);
        Event::lacks(keys)
    }
}
