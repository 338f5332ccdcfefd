//! Passes the figures of the driver to the [budgets of sites](crate::site_budget), and their verdicts to the sites.

use super::MeshEngine;
use crate::policies::site_budget::{DiskSpace, Stored};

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
