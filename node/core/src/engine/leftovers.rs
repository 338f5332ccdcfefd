//! Leftovers: rows that this node held in an earlier process, and holds no longer.
//!
//! They flow one way to neighbours that hold them. Each is dropped on the receipt of such a neighbour, if the neighbour
//! may write it here. That is no delete: it leaves no tombstone, and sends nothing.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::ids::Key;
use crate::sync::digest::Bucket;
use crate::sync::neighbour::Neighbour;
use std::collections::BTreeSet;

impl MeshEngine {
    /// Counts them. Reads every key of a node that has any.
    pub(super) fn count_leftovers(&mut self) {
        if self.custody.handoff.is_offered {
            self.custody.handoff.count = self.unheld_rows();
        }
    }

    pub(super) fn unheld_rows(&self) -> usize {
        if self.hold.is_all() {
            return 0;
        }
        let deletes = self.replica.deletes.below(Bucket::ROOT, None);
        let deletes = deletes.filter(|record| record.is_in(|name, partition| !self.hold.has_in(name, partition)));
        let collected =
            deletes.filter_map(|record| record.key()).filter(|key| self.replica.index.version(key).is_none());
        self.replica.index.keys().filter(|key| !self.hold.has(key)).count() + collected.count()
    }

    /// Whether `key` is a leftover that the copy of `neighbour` may replace. A node with a volume gives nothing up for a
    /// copy that ends with a pod.
    pub(super) fn may_take_over(&self, neighbour: &Neighbour, key: &Key) -> bool {
        self.custody.handoff.count > 0
            && !self.hold.has(key)
            && neighbour.flow.may_take_over(key)
            && (self.is_ephemeral || !neighbour.may_be_ephemeral(self.has_operator))
    }

    /// Receipts for pinned rows are not remembered, so those for released ones are requested again.
    pub(super) fn pin(&mut self, keys: BTreeSet<Key>) {
        if self.custody.handoff.pin(keys) {
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
    }

    pub(super) fn drop_leftovers(&mut self, batch: &mut PendingRows<'_>) {
        for key in self.custody.handoff.take_released() {
            // One that cannot be read is acknowledged again on the next connection.
            if self.replica.drop_row(&key, batch).unwrap_or(false) {
                self.custody.handoff.count = self.custody.handoff.count.saturating_sub(1);
                self.custody.forget(&key);
            }
        }
    }
}
