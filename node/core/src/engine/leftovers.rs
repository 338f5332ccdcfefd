//! Leftovers: rows that this node held in an earlier process, and holds no longer.
//!
//! They flow one way to neighbours that hold them. Each is dropped when such a neighbour has acknowledged it, if the
//! neighbour may write it here. That is no delete: it leaves no tombstone, and sends nothing.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::ids::{Key, PeerId};
use crate::sync::neighbour::Neighbour;
use crate::sync::outbox::Since;
use std::collections::BTreeSet;

/// Most rows that are dropped in one batch.
const MAX_DROPPED: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// Whether there were any at the start. The terms say so.
    pub(super) are_offered: bool,
    pub(super) count: usize,
    /// Those that a holder has acknowledged.
    pub(super) acknowledged: Vec<Key>,
    /// See [`Input::Pin`](crate::Input::Pin).
    pinned: BTreeSet<Key>,
}

impl MeshEngine {
    /// Counts them. Reads every key of a node that has any.
    pub(super) fn count_leftovers(&mut self) {
        if self.leftovers.are_offered {
            self.leftovers.count = self.unheld_rows();
        }
    }

    pub(super) fn unheld_rows(&self) -> usize {
        if self.hold.is_all() { 0 } else { self.replica.index.keys().filter(|key| !self.hold.has(key)).count() }
    }

    /// `peer` has stored these documents. The copies of one that shuts down may soon be gone.
    pub(super) fn release_leftovers(&mut self, peer: &PeerId, keys: impl IntoIterator<Item = Key>) {
        if self.leftovers.count > 0
            && !self.leaving_peers.contains(peer)
            && let Some(Neighbour { flow, .. }) = self.neighbours.get(peer)
        {
            let is_released = |key: &Key| !self.hold.has(key) && flow.may_take_over(key);
            self.leftovers.acknowledged.extend(keys.into_iter().filter(is_released));
        }
    }

    /// Acknowledgements of pinned rows are not remembered, so those of released ones are requested again.
    pub(super) fn pin(&mut self, keys: BTreeSet<Key>) {
        if !std::mem::replace(&mut self.leftovers.pinned, keys).is_subset(&self.leftovers.pinned) {
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
    }

    pub(super) fn drop_leftovers(&mut self, batch: &mut PendingRows<'_>) {
        let Leftovers { acknowledged, count, pinned, .. } = &mut self.leftovers;
        for key in acknowledged.split_off(acknowledged.len().saturating_sub(MAX_DROPPED)) {
            // One that cannot be read is acknowledged again on the next connection.
            if !pinned.contains(&key) && self.replica.drop_row(&key, batch).unwrap_or(false) {
                *count -= 1;
                self.unsent.remove(&key);
            }
        }
        if acknowledged.is_empty() {
            acknowledged.shrink_to_fit();
        }
    }

    /// Sends `peer` the deletes that never left this node, and whose tombstones are collected. No comparison finds these,
    /// since neighbours no longer show this node such documents.
    pub(super) fn offer_collected(&mut self, peer: &PeerId) {
        let Some(neighbour) = self.neighbours.get_mut(peer).filter(|_| self.leftovers.are_offered) else { return };
        let keys = self.unsent.keys().filter(|key| !self.hold.has(key) && self.replica.index.version(key).is_none());
        keys.for_each(|key| neighbour.enqueue(key, Since::Start));
    }
}
