//! Checks the count of unsent writes after every batch: it includes each local write that no other disk has ever had.

use super::{Node, World};
use crate::failure::Problem;
use peat_node_core::ids::Key;
use std::collections::BTreeSet;

impl World {
    /// Call it before a disk loses rows, because the count need not grow when a peer loses what it has confirmed.
    pub(super) fn forget_copied_writes(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.forget_copied_writes_of(node));
    }

    fn forget_copied_writes_of(&mut self, node: Node) {
        let mut writes = std::mem::take(&mut self.nodes[node].local_writes);
        writes.retain(|write| !self.has_copy(write, |other| other != node));
        self.nodes[node].local_writes = writes;
    }

    pub(super) fn check_unsent(&mut self, node: Node) {
        self.forget_copied_writes_of(node);
        let here = &self.nodes[node];
        let Some(core) = here.core.as_ref().filter(|_| !here.local_writes.is_empty()) else { return };
        let keys: BTreeSet<&Key> = here.local_writes.iter().map(|write| &write.key).collect();
        let counted = core.stats().unsent.documents;
        if counted < keys.len() {
            self.violation.get_or_insert(Problem::Uncounted { node: here.me, counted, keys: format!("{keys:?}") });
        }
    }
}
