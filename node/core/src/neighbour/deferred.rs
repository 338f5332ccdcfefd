//! Keeps [deferred](peat_names::disk::DiskPriority::Deferred) documents from taking the space that others need.
//!
//! A node that runs short asks the sender of one to keep the rest. All other documents go on flowing. As for a full
//! disk, nothing is queued for later: a comparison finds the deferred documents.

use super::Neighbour;
use crate::connection::capability::Capability;
use crate::neighbour::local::Local;
use crate::policies::site_budget::Headroom;

impl Neighbour {
    /// The peer has sent a deferred document, which is not stored yet.
    pub(super) fn on_deferred(&mut self, local: &mut Local, bytes: usize) {
        // A writer without a volume waits until a store has the document.
        let needs_this_volume =
            self.connection.has(Capability::Ephemeral) && !local.is_ephemeral && self.site().is_none();
        if needs_this_volume || !self.connection.has(Capability::Deferral) {
            return;
        }
        // The report is repeated, because the peer may have missed it.
        if self.refuses_deferred || local.site_budgets.headroom(self.site()) == Headroom::Short {
            self.refuses_deferred = true;
            self.report_disk(local);
            self.comparison.on_local_disk_change();
        } else {
            local.site_budgets.anticipate(bytes);
        }
    }

    pub(super) fn take_deferred_if_space_is_ample(&mut self, local: &Local) {
        if self.refuses_deferred && local.site_budgets.headroom(self.site()) == Headroom::Ample {
            self.take_deferred(local);
        }
    }

    /// There is space again, or the peer has no deferred document left.
    pub(super) fn take_deferred(&mut self, local: &Local) {
        if std::mem::take(&mut self.refuses_deferred) {
            self.report_disk(local);
            self.resume_unless_full(local);
        }
    }
}
