//! Keeps the backlog of a stream from taking the space that documents need. See ADR 57.
//!
//! A node that runs short asks the sender of a spooled batch to keep the others. All other documents go on flowing, and
//! with them the stream's window. As for a full disk, nothing is queued for later: a comparison finds the batches.

use super::Neighbour;
use crate::capability::Capability;
use crate::local::Local;
use crate::site_budget::Headroom;

impl Neighbour {
    /// The peer has sent a spooled batch, which is not stored yet.
    pub(super) fn on_spooled_batch(&mut self, local: &mut Local, bytes: usize) {
        // A bridge without a volume acknowledges a message only when a store has its batch.
        let needs_this_volume =
            self.connection.has(Capability::Ephemeral) && !local.is_ephemeral && self.site().is_none();
        if needs_this_volume || !self.connection.has(Capability::Spool) {
            return;
        }
        // The report is repeated, because the peer may have missed it.
        if self.refuses_spool || local.site_budgets.headroom(self.site()) == Headroom::Short {
            self.refuses_spool = true;
            self.report_disk(local);
            self.comparison.on_local_disk_change();
        } else {
            local.site_budgets.anticipate(bytes);
        }
    }

    pub(super) fn take_spool_if_space_is_ample(&mut self, local: &Local) {
        if self.refuses_spool && local.site_budgets.headroom(self.site()) == Headroom::Ample {
            self.take_spool(local);
        }
    }

    /// There is space again, or the peer has no batch left.
    pub(super) fn take_spool(&mut self, local: &Local) {
        if std::mem::take(&mut self.refuses_spool) {
            self.report_disk(local);
            self.resume_unless_full(local);
        }
    }
}
