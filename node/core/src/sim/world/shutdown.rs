//! Nodes that shut down, like a pod that is deleted.
//!
//! If a peer that stays has everything, as the node's own shutdown sees it, the disk is removed with the node, and
//! nothing may be lost. Two disks that rely on each other are never both removed.

use super::disks::Commits;
use super::{Event, Node, SimNode, World, Written};
use crate::event::Input;
use crate::ids::RequestId;
use crate::rows::MemoryRows;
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
        let peers = self.nodes[node].core.as_ref().map(|core| core.peers()).unwrap_or_default();
        let mut staying = peers.iter().filter(|peer| peer.covers && !peer.is_leaving);
        // With access policies, a peer may have all that it is allowed to have, and yet not everything.
        let can_go = !is_busy && self.scenario.policy_changes == 0;
        if can_go && staying.any(|peer| peer.backlog == 0 && peer.unacknowledged == 0) {
            self.remove_with_disk(node);
        } else if self.uptime >= until {
            self.crash(node);
        } else {
            self.after(CHECK_INTERVAL, Event::CheckPeers { node, boot, until });
        }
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
        self.forget_collected_deletes(node);
        let SimNode { disk, commits, clock_checkpoint, .. } = &mut self.nodes[node];
        (*disk, *commits, *clock_checkpoint) = (MemoryRows::default(), Commits::new(false), None);
    }
}
