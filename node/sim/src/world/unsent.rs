//! Checks the counts of unsent writes after every batch.
//!
//! A count includes each local write that no other disk, or no disk of the hub, has ever had. It need not grow when a
//! peer loses what it has confirmed.

use super::copies::Original;
use super::{Node, World};
use crate::failure::Problem;
use peat_node_core::ids::{Key, POLICY_COLLECTION};
use std::collections::BTreeSet;

/// The acknowledged writes of a node that had no copy when that was last checked.
#[derive(Debug, Default)]
pub(super) struct LocalWrites {
    only_here: Vec<Original>,
    not_at_hub: Vec<Original>,
}

impl World {
    pub(super) fn record_local_write(&mut self, node: Node, write: Original) {
        if self.scenario.has_sites && !self.is_hub(node) {
            self.nodes[node].local_writes.not_at_hub.push(write.clone());
        }
        self.nodes[node].local_writes.only_here.push(write);
    }

    /// Call it before a disk loses rows.
    pub(super) fn forget_copied_writes(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.forget_copied_writes_of(node));
    }

    fn forget_copied_writes_of(&mut self, node: Node) {
        let mut writes = std::mem::take(&mut self.nodes[node].local_writes);
        writes.only_here.retain(|write| !self.has_copy(write, |other| other != node));
        // A node counts only what is on its disk. The node that has taken a row over counts it from then on.
        let is_here = |write: &Original| write.is_in(&self.nodes[node].disk.rows);
        writes.not_at_hub.retain(|write| is_here(write) && !self.has_copy(write, |other| self.is_hub(other)));
        self.nodes[node].local_writes = writes;
    }

    pub(super) fn check_unsent(&mut self, node: Node) {
        self.forget_copied_writes_of(node);
        let here = &self.nodes[node];
        let LocalWrites { only_here, not_at_hub } = &here.local_writes;
        let Some(core) = here.core.as_ref().filter(|_| only_here.len() + not_at_hub.len() > 0) else { return };
        let (stats, keys) = (core.stats(), only_here.iter().map(|write| &write.key).collect::<BTreeSet<&Key>>());
        if stats.unsent.documents < keys.len() {
            let (counted, keys) = (stats.unsent.documents, format!("{keys:?}"));
            self.violation.get_or_insert(Problem::Uncounted { node: here.me, counted, keys });
        }
        let is_sent = |write: &&Original| {
            let name = write.key.collection();
            name == POLICY_COLLECTION || here.border.send.as_ref().is_none_or(|list| list.contains(name))
        };
        // With inputs pending, the engine may not know the present border.
        let says_none = here.inbox.is_empty() && stats.not_at_hub.is_none_or(|count| count.documents == 0);
        if let Some(write) = not_at_hub.iter().find(is_sent).filter(|_| says_none) {
            self.violation.get_or_insert_with(|| Problem::NotAtHub { node: here.me, key: format!("{:?}", write.key) });
        }
    }
}
