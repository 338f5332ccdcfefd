//! Nodes that shut down, like a pod that is deleted.
//!
//! If the node's own verdict is that its rows are safe, the disk is removed with the node. Each of its rows must then be
//! on another disk.

use super::disks::Commits;
use super::{Event, Node, SimNode, World, Written};
use crate::failure::Problem;
use peat_node_core::docs::row::{Revision, RowView};
use peat_node_core::event::Input;
use peat_node_core::ids::{Key, RequestId};
use peat_node_core::rows::MemoryRows;
use peat_node_core::{DrainFor, Verdict};
use std::time::Duration;

/// How often the node checks its peers, and for how long.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(16);

impl World {
    /// The application is gone, and the node waits until a peer has everything.
    pub(super) fn shut_down(&mut self, node: Node) {
        let is_down = self.nodes[node].core.is_none();
        if is_down || std::mem::replace(&mut self.nodes[node].is_leaving, true) {
            return;
        }
        self.shutdowns.0 += 1;
        self.nodes[node].inbox.extend([Input::Shutdown, Input::AwaitPeers { begins: true }]);
        self.drive(node);
        let (boot, until) = (self.nodes[node].boot, self.uptime + TIMEOUT);
        self.after(CHECK_INTERVAL, Event::CheckPeers { node, boot, until });
    }

    /// Ends the node if a peer has everything, or after the timeout.
    pub(super) fn check_peers(&mut self, node: Node, boot: u32, until: Duration) {
        if !self.runs(node, boot) {
            return;
        }
        let is_busy = self.nodes[node].writing || !self.nodes[node].inbox.is_empty();
        let copies = self.nodes[node].core.as_mut().filter(|_| !is_busy).and_then(|core| core.copies());
        if copies.is_some_and(|copies| copies.verdict(DrainFor::Shutdown, true) == Verdict::Safe) {
            if let Some(key) = self.only_copy(node) {
                self.violation = Some(Problem::OnlyCopy { node: self.nodes[node].me, key: format!("{key:?}") });
            }
            self.remove_with_disk(node);
        } else if self.uptime >= until {
            self.crash(node);
        } else {
            self.after(CHECK_INTERVAL, Event::CheckPeers { node, boot, until });
        }
    }

    /// A row of `node` whose last write or delete is on no other disk.
    fn only_copy(&self, node: Node) -> Option<&Key> {
        let written =
            |row: &[u8]| RowView::parse(row).ok().map(|view| Revision::newest(&view.revision).without_expiry());
        let has = |other: Node, key: &Key, row: &[u8]| {
            other != node && self.nodes[other].disk.rows.get(key).and_then(|row| written(row)) >= written(row)
        };
        let mut rows = self.nodes[node].disk.rows.iter();
        rows.find(|(key, row)| !(0..self.nodes.len()).any(|other| has(other, key, row))).map(|(key, _)| key)
    }

    /// Ends the node and removes its disk.
    fn remove_with_disk(&mut self, node: Node) {
        self.shutdowns.1 += 1;
        self.crash(node);
        // What the disk had stored was acknowledged rightly, and can no longer be checked.
        let had_stored =
            |written: &Written| self.document(node, &written.key).is_some_and(|document| written.is_in(&document));
        let acknowledged: Vec<RequestId> =
            self.awaited.iter().filter(|(_, written)| had_stored(written)).map(|(id, _)| *id).collect();
        acknowledged.iter().for_each(|request| drop(self.awaited.remove(request)));
        self.nodes[node].checkpoint = (None, None);
        let SimNode { disk, commits, clock_checkpoint, .. } = &mut self.nodes[node];
        (*disk, *commits, *clock_checkpoint) = (MemoryRows::default(), Commits::new(false), None);
    }
}
