//! What the engine does when its disk fails, is full, or runs short.

use super::MeshEngine;
use crate::base::ids::Key;
use crate::event::StorageFault;
use crate::replica::batch::PendingRows;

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

    pub(super) fn report_disk(&mut self) {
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
