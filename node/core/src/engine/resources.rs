//! Notifies neighbours when this node cannot store their documents: its disk fails or is full, its
//! [memory](crate::memory) is used up, or a site has exceeded its [budget](crate::site_budget).

use super::MeshEngine;
use crate::base::ids::Key;
use crate::event::StorageFault;
use crate::policies::site_budget::{DiskSpace, Stored};
use crate::replica::batch::PendingRows;

/// The disk.
impl MeshEngine {
    /// Commits fail for this reason, or succeed again. Neighbours are notified, so that they can say why their writes are
    /// not stored.
    pub fn set_disk_fault(&mut self, fault: Option<StorageFault>) {
        // The frames of a failed commit are dropped, so each failure repeats the report.
        if std::mem::replace(&mut self.local.disk_fault, fault).or(fault).is_some() {
            self.report_disk();
        }
    }

    pub(super) fn set_full(&mut self, is_full: bool) {
        if std::mem::replace(&mut self.local.is_disk_full, is_full) != is_full {
            self.report_disk();
        }
    }

    fn report_disk(&mut self) {
        self.local.has_disk_failed = true;
        for neighbour in self.neighbours.values_mut() {
            neighbour.on_local_disk_change(&self.local);
        }
    }

    /// A tombstone that cannot be read now is named again. A leftover one must reach a holder first.
    pub(super) fn collect_early(&mut self, key: &Key, batch: &mut PendingRows<'_>) {
        if self.hold.has(key)
            && let Ok(Some(version)) = self.local.replica.collect_early(key, batch)
        {
            self.local.record_collection(key);
            self.neighbours.values_mut().for_each(|neighbour| neighbour.report_collected(key, version));
        }
    }
}

/// The memory.
impl MeshEngine {
    /// Whether the batch has so many bytes that further inputs should wait for the next one.
    pub const fn is_batch_full(&self) -> bool {
        self.local.replica.memory.is_batch_full()
    }

    /// Ends a batch. Neighbours are notified if they must pause, or may resume.
    pub(super) fn count_memory(&mut self) {
        let was_exhausted = self.local.is_memory_exhausted();
        self.local.replica.count_memory();
        if self.local.is_memory_exhausted() != was_exhausted {
            self.report_disk();
        }
    }
}

/// The budgets of sites.
impl MeshEngine {
    /// The sites that have connected to this node of a hub for the first time. The driver counts their partitions from
    /// now on, and reports them with [`MeshEngine::set_partition_size`].
    pub fn take_new_sites(&mut self) -> Vec<Box<str>> {
        self.local.site_budgets.take_opened()
    }

    /// What the partition of `site` takes after the last commit, as far as it is counted.
    pub fn set_partition_size(&mut self, site: &str, stored: Stored) {
        self.local.site_budgets.set_partition(site, stored);
    }

    /// The state of the disk after the last commit.
    pub fn set_disk_space(&mut self, space: DiskSpace) {
        self.local.site_budgets.set_space(space);
    }

    /// Notifies the sites that must pause, or may resume.
    pub(super) fn report_site_budgets(&mut self) {
        let changed = self.local.site_budgets.take_changed();
        if changed.is_empty() {
            return;
        }
        for neighbour in self.neighbours.values_mut() {
            if neighbour.site().is_some_and(|site| changed.contains(site)) {
                neighbour.on_local_disk_change(&self.local);
            }
        }
    }
}
