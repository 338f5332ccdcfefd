//! The small frames that wait to be sent to a neighbour, like `Retransmits` in quinn.

use crate::base::ids::Key;
use crate::docs::row::Version;
use crate::event::StorageFault;
use crate::replica::Replica;
use crate::replica::batch::PendingRows;
use crate::sync::flow::Flow;
use crate::sync::frame::{Frame, HubReport};
use std::collections::BTreeMap;

/// Most discarded rows that wait to be reported. The peer keeps any further ones, and sends them back.
const MAX_DISCARDED: usize = 1 << 16;

/// A frame that is made from the state at the moment at which it leaves. Queueing it twice sends it once.
#[derive(Debug, Clone, Copy)]
pub(super) enum Signal {
    /// This node shuts down.
    Leave,
    /// This node does not write document format 2.
    FormatHeldBack,
    /// The time of this node.
    Clock,
    /// [`Flow::ours`].
    Terms,
    /// The fingerprint of [`Flow::theirs`].
    KnownTerms,
    /// The root digest.
    Root,
}

impl Signal {
    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The pending signals and reports. A later report replaces one that has not left.
#[derive(Debug, Default)]
pub(super) struct PendingFrames {
    /// One bit for each [`Signal`].
    signals: u8,
    disk_report: Option<DiskReport>,
    /// Whether one of the reports on this connection had a fault.
    has_reported_fault: bool,
    hub_report: Option<HubReport>,
    /// Tombstones to report as collected: the peer named them, or this node has collected them early.
    collected: BTreeMap<Key, Version>,
    /// Rows to report as discarded.
    discarded: Vec<(Key, Version)>,
}

/// The state of the local disk.
#[derive(Debug)]
struct DiskReport {
    /// None: the disk works again.
    fault: Option<StorageFault>,
}

impl PendingFrames {
    pub(super) const fn queue(&mut self, signal: Signal) {
        self.signals |= signal.bit();
    }

    #[inline]
    pub(super) const fn has(&self, signal: Signal) -> bool {
        self.signals & signal.bit() != 0
    }

    /// The signal was sent, or may not be sent any more.
    pub(super) const fn remove(&mut self, signal: Signal) {
        self.signals &= !signal.bit();
    }

    pub(super) const fn queue_disk_report(&mut self, fault: Option<StorageFault>) {
        self.disk_report = Some(DiskReport { fault });
        self.has_reported_fault |= fault.is_some();
    }

    pub(super) const fn has_reported_fault(&self) -> bool {
        self.has_reported_fault
    }

    #[inline]
    pub(super) const fn has_disk_report(&self) -> bool {
        self.disk_report.is_some()
    }

    pub(super) fn disk_frame(&mut self) -> Option<Frame> {
        self.disk_report.take().map(|report| Frame::Disk(report.fault))
    }

    pub(super) fn queue_hub_report(&mut self, report: HubReport) {
        self.hub_report = Some(report);
    }

    #[inline]
    pub(super) const fn has_hub_report(&self) -> bool {
        self.hub_report.is_some()
    }

    pub(super) fn hub_frame(&mut self) -> Option<Frame> {
        self.hub_report.take().map(Frame::HubReport)
    }

    pub(super) fn queue_collected(&mut self, key: &Key, version: Version) {
        self.collected.insert(key.clone(), version);
    }

    #[inline]
    pub(super) fn has_collected(&self) -> bool {
        !self.collected.is_empty()
    }

    /// Reports up to `most` collected tombstones. `knows_early`: whether the peer accepts [`Frame::CollectedEarly`].
    pub(super) fn collected_frame(
        &mut self,
        most: usize,
        knows_early: bool,
        replica: &mut Replica,
        batch: &PendingRows<'_>,
    ) -> Frame {
        let mut early = Vec::new();
        let mut on_time = Vec::new();
        for _ in 0..most {
            let Some((key, version)) = self.collected.pop_first() else { break };
            if knows_early && replica.is_collected_early(&key, batch) {
                early.push((key, version));
            } else {
                on_time.push((key, version));
            }
        }
        if early.is_empty() {
            return Frame::Collected(on_time);
        }
        // A frame has only one of the two kinds.
        self.collected.extend(on_time);
        Frame::CollectedEarly(early)
    }

    pub(super) fn queue_discarded(&mut self, key: &Key, version: Version) {
        if self.discarded.len() < MAX_DISCARDED {
            self.discarded.push((key.clone(), version));
        }
    }

    #[inline]
    pub(super) const fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Reports up to `most` discarded rows.
    pub(super) fn discarded_frame(&mut self, most: usize) -> Frame {
        Frame::Discarded(self.discarded.split_off(self.discarded.len().saturating_sub(most)))
    }

    /// Drops the reports of documents that may not be sent any more.
    pub(super) fn on_new_flow(&mut self, flow: &Flow) {
        self.collected.retain(|key, _| flow.sends(key));
        self.discarded.retain(|(key, _)| flow.sends(key));
    }

    /// Sync was switched off. The next comparison names the tombstones again.
    pub(super) fn on_pause(&mut self) {
        self.collected.clear();
    }
}
