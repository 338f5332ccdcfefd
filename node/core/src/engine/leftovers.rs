//! Leftovers: rows that this node held in an earlier process, and holds no longer.
//!
//! They flow one way to neighbours that hold them. Each is dropped on the receipt of such a neighbour, if the neighbour
//! may write it here. That is no delete: it leaves no tombstone, and sends nothing.

use super::MeshEngine;
use crate::base::ids::Key;
use crate::docs::row::RowView;
use crate::event::{FileCopy, FileReport};
use crate::replica::batch::PendingRows;

impl MeshEngine {
    /// Counts them. Reads the key of each.
    pub(super) fn count_leftovers(&mut self) {
        if self.local.custody.handoff().is_offered() {
            self.local.custody.recount_leftovers(self.unheld_rows());
        }
    }

    pub(super) fn unheld_rows(&self) -> usize {
        if self.hold.is_all() { 0 } else { self.local.replica.rows_outside(&self.hold) }
    }

    /// Receipts for descriptions are not remembered while their content has none, so they are requested again.
    pub(super) fn on_files(&mut self, mut report: FileReport) {
        // The catalog keeps the name of a dropped description until the process ends.
        report.leftovers.retain(|(key, _)| self.local.replica.index.version(key).is_some());
        self.local.custody.record_files(&report);
        report.refused.iter().for_each(|key| self.on_content_refused(key));
        for (key, _) in report.leftovers.iter().filter(|(_, copy)| *copy != FileCopy::Missing) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.ask_at_least_once(key));
        }
    }

    pub(super) fn drop_leftovers(&mut self, batch: &mut PendingRows<'_>) {
        for key in self.local.custody.take_released() {
            if self.local.replica.is_dispensable(&key) {
                // It was never counted.
                continue;
            }
            // One that cannot be read is acknowledged again on the next connection.
            if self.local.replica.drop_row(&key, batch).unwrap_or(false) {
                self.local.custody.record_drop(&key);
                self.local.transactions.forget(&key);
            }
        }
    }
}

/// Whether the row of `key` can be read, and has a document.
pub(super) fn is_live(key: &Key, batch: &PendingRows<'_>) -> bool {
    batch.read(key).ok().flatten().is_some_and(|row| RowView::parse(&row).is_ok_and(|view| view.is_live()))
}
