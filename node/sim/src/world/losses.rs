//! Disks that are removed, and rows that are damaged.
//!
//! Without the verdict of its node, a disk loses only what another holder has too. So the mesh as a whole may lose
//! nothing, although receipts have become untrue.

use super::checkpoint::Checkpoint;
use super::clocks::SavedTime;
use super::copies::Loss;
use super::disks::Commits;
use super::unsent::{Cause, LocalWrites};
use super::{Event, Node, SimNode, World, Written};
use peat_node_core::event::Input;
use peat_node_core::ids::{FILE_COLLECTION, Key};
use peat_node_core::rows::MemoryRows;
use rand::Rng as _;
use std::time::Duration;

/// How soon a loss that would take the only copy is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(300);

/// A copy of a data directory.
#[derive(Default)]
pub(super) struct Snapshot {
    disk: MemoryRows,
    time: Option<SavedTime>,
}

impl World {
    pub(super) fn take_snapshot(&mut self, node: Node) {
        let SimNode { disk, clock_checkpoint, snapshot, .. } = &mut self.nodes[node];
        *snapshot = Some(Snapshot { disk: disk.clone(), time: clock_checkpoint.as_ref().map(SavedTime::after_reboot) });
    }

    /// A node returns empty or with its snapshot, without a drain.
    pub(super) fn lose_disk(&mut self, node: Node) {
        let undescribed = self.nodes[node].files.iter().flat_map(|files| &files.lost);
        if self.nodes[node].disk.rows.keys().chain(undescribed).all(|key| self.is_redundant(node, key)) {
            self.remove_with_disk(node, false);
        } else {
            self.after(RETRY_AFTER, Event::LoseDisk { node });
        }
    }

    /// The store of a running node quarantines some rows.
    pub(super) fn damage_rows(&mut self, node: Node) {
        let SimNode { core, writing, commits, disk, .. } = &self.nodes[node];
        if core.is_none() || *writing || commits.is_in_doubt() {
            return self.after(RETRY_AFTER, Event::DamageRows { node });
        }
        let mut keys: Vec<Key> = disk.rows.keys().filter(|key| self.is_redundant(node, key)).cloned().collect();
        keys.retain(|_| self.mix_rng.random_bool(0.2));
        if keys.is_empty() {
            return;
        }
        let rows = keys.iter().filter_map(|key| Some((key.clone(), disk.rows.get(key)?.clone()))).collect();
        self.lose(Loss { at: self.uptime, node, rows, contents: Vec::new(), was_announced: false }, Cause::Failure);
        self.nodes[node].core.iter_mut().for_each(|core| core.rows_lost(&keys));
        if let Some(files) = &mut self.nodes[node].files {
            files.lost.extend(keys.into_iter().filter(|key| key.collection() == FILE_COLLECTION));
        }
        self.record_run(node);
        self.tell(node, Input::Tick);
    }

    /// A copy that waits for a handoff does not count: its node may have the receipt of this one already.
    fn is_redundant(&self, node: Node, key: &Key) -> bool {
        let holds = |other| self.is_other_holder(other, node, key);
        self.originals(node, key).all(|original| self.has_copy(&original, holds))
    }

    /// Whether `other` is another node than `node`, and keeps `key` instead of handing it off.
    fn is_other_holder(&self, other: Node, node: Node, key: &Key) -> bool {
        other != node && self.nodes[other].hold.has(key)
    }

    /// Ends the node and removes its disk.
    pub(super) fn remove_with_disk(&mut self, node: Node, was_announced: bool) {
        self.crash(node);
        let mut contents = Vec::new();
        if let Some(files) = &mut self.nodes[node].files {
            contents = files.contents.take_disk();
            files.lost.clear();
        }
        let snapshot = self.nodes[node].snapshot.take();
        let cause = if snapshot.is_some() { Cause::Restore } else { Cause::Failure };
        self.lose(
            Loss { at: self.uptime, node, rows: self.nodes[node].disk.rows.clone(), contents, was_announced },
            cause,
        );
        let Snapshot { disk, time } = snapshot.unwrap_or_default();
        self.nodes[node].disk = disk;
        let SimNode { commits, checkpoint, clock_checkpoint, local_writes, .. } = &mut self.nodes[node];
        *commits = Commits::new(false);
        *checkpoint = Checkpoint::default();
        *clock_checkpoint = time;
        *local_writes = LocalWrites::default();
    }

    fn lose(&mut self, loss: Loss, cause: Cause) {
        let node = loss.node;
        let rows = &loss.rows;
        self.record_lost_copies(node, rows, cause);
        // What the disk had stored was acknowledged rightly, and can no longer be checked.
        let mut awaited = std::mem::take(&mut self.awaited);
        let is_stored = |written: &Written| self.document(node, &written.key).is_some_and(|it| written.is_in(&it));
        awaited.retain(|_, written| !(rows.contains_key(&written.key) && is_stored(written)));
        self.awaited = awaited;
        let disk = &mut self.nodes[node].disk;
        disk.rows.retain(|key, _| !rows.contains_key(key));
        disk.history.retain(|(key, _), _| !rows.contains_key(key));
        disk.is_ledger_current = false;
        self.losses.push(loss);
    }
}
