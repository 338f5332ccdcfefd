//! What a neighbour has reported about itself.

use crate::event::StorageFault;
use crate::sync::frame::HubReport;
use crate::sync::unsent::Obstacle;

/// The last reports of the peer.
#[derive(Debug, Default)]
pub(super) struct PeerStatus {
    is_sync_off: bool,
    disk_fault: Option<StorageFault>,
    hub_report: Option<HubReport>,
    /// Whether it has answered a probe. A node verifies its store before it answers the first one.
    has_verified_store: bool,
}

impl PeerStatus {
    /// Why the peer stores nothing now.
    pub(super) const fn obstacle(&self) -> Option<Obstacle> {
        if self.is_sync_off {
            return Some(Obstacle::SyncOff);
        }
        match self.disk_fault {
            Some(StorageFault::DiskFull) => Some(Obstacle::DiskFull),
            Some(StorageFault::Failed) => Some(Obstacle::DiskFailed),
            Some(StorageFault::MemoryFull) => Some(Obstacle::Memory),
            Some(StorageFault::OverBudget) => Some(Obstacle::Budget),
            // Their writer sends them under other ids when they are due, so they still arrive.
            Some(StorageFault::NoDeferred) | None => None,
        }
    }

    pub(super) const fn disk_fault(&self) -> Option<StorageFault> {
        self.disk_fault
    }

    pub(super) const fn is_full(&self) -> bool {
        matches!(self.disk_fault, Some(fault) if fault.is_full())
    }

    pub(super) const fn refuses_deferred(&self) -> bool {
        matches!(self.disk_fault, Some(StorageFault::NoDeferred))
    }

    pub(super) const fn hub_report(&self) -> Option<&HubReport> {
        self.hub_report.as_ref()
    }

    pub(super) const fn has_verified_store(&self) -> bool {
        self.has_verified_store
    }

    pub(super) const fn on_probe_result(&mut self) {
        self.has_verified_store = true;
    }

    pub(super) const fn on_sync_off(&mut self) {
        self.is_sync_off = true;
    }

    pub(super) const fn on_sync_on(&mut self) {
        self.is_sync_off = false;
    }

    pub(super) const fn on_disk_report(&mut self, fault: Option<StorageFault>) {
        self.disk_fault = fault;
    }

    /// Only the report of a sibling counts.
    pub(super) fn on_hub_report(&mut self, report: HubReport, is_sibling: bool) {
        self.hub_report = is_sibling.then_some(report);
    }

    /// This node has dropped frames of the peer, perhaps its report that it has space again. If it is still full, it
    /// repeats that.
    pub(super) fn on_frames_dropped(&mut self) {
        if self.is_full() || self.refuses_deferred() {
            self.disk_fault = None;
        }
    }
}
