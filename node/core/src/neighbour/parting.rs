//! Before the first comparison on a dear link, sends what was written since the two nodes [parted](crate::sync::newest).

use super::Neighbour;
use crate::capability::Capability;
use crate::local::Local;
use crate::sync::frame::{Frame, Stage};
use crate::sync::newest::{Position, Sampled};
use crate::sync::outbox::Since;

/// Each side sends one sample on a connection, or none does.
#[derive(Debug, Default)]
pub(super) struct Parting {
    /// Later changes are pushed as usual.
    connected: Position,
    is_wanted: bool,
    is_sent: bool,
    is_received: bool,
    /// Whether a root of the peer was ignored, because its sample had not come yet.
    has_skipped_root: bool,
}

impl Parting {
    pub(super) const fn must_send(&self) -> bool {
        self.is_wanted && !self.is_sent
    }
}

impl Neighbour {
    /// The connection begins. Documents that are pending already are rarely all that the peer lacks: some were on their
    /// way when the link failed.
    pub(super) fn open_parting(&mut self, local: &Local) {
        self.parting.connected = local.newest.position();
        self.parting.is_wanted = !self.outbox.is_empty() && self.can_estimate_parting(local);
    }

    fn can_estimate_parting(&self, local: &Local) -> bool {
        self.link.is_dear() && self.capabilities.has(Capability::Newest) && local.stage == Stage::Done
    }

    /// The roots differ. Returns whether the comparison waits for the peer's sample. It does so only once.
    pub(super) fn waits_for_sample(&mut self, local: &Local) -> bool {
        let has_parted = !self.was_equal && self.stage() == Some(Stage::Done) && self.can_estimate_parting(local);
        let parting = &mut self.parting;
        parting.is_wanted |= has_parted;
        parting.is_wanted && !parting.is_received && !std::mem::replace(&mut parting.has_skipped_root, true)
    }

    pub(super) fn sample_frame(&mut self, local: &mut Local) -> Option<Frame> {
        self.parting.must_send().then(|| {
            self.parting.is_sent = true;
            Frame::Newest(local.newest.sample(self.parting.connected, |key| self.flow.shares(key)))
        })
    }

    pub(super) fn on_sample(&mut self, local: &mut Local, sample: &[Sampled]) {
        if std::mem::replace(&mut self.parting.is_received, true) || !self.can_compare() {
            return;
        }
        self.parting.is_wanted = true;
        self.must_send_root |= self.parting.has_skipped_root;
        let lacking = local.newest.lacking(sample, self.parting.connected, |key| self.flow.shares(key));
        let Some((parted, keys)) = lacking else { return };
        for key in &keys {
            if local.replica.index.version(key).is_some() && !self.recent.has_sent(key) && !self.outbox.contains(key) {
                self.enqueue(key, Since::Time(parted));
            }
        }
        self.compare_after_documents();
    }
}
