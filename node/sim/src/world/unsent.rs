//! Checks the counts of unsent writes after every batch.
//!
//! A node must count each of its writes that no other disk has now, or no disk of the hub. If a disk has lost its copy,
//! that holds as soon as the node can know: that disk has named itself since, and their comparison has ended in any way.

use super::copies::{Original, Rows};
use super::{Node, World};
use crate::failure::Problem;
use peat_node_core::MeshEngine;
use peat_node_core::disk_history::Commit;
use peat_node_core::docs::row::RowView;
use peat_node_core::event::Write;
use peat_node_core::ids::{Key, POLICY_COLLECTION};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How a disk loses rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// It is replaced or damaged, and keeps none of its commits.
    Failure,
    /// It returns to a snapshot.
    Restore,
    /// It holds the rows no longer since the start of its process, and hands them over.
    Handoff,
}

#[derive(Debug)]
struct Watched {
    write: Original,
    /// Whether only a copy at the hub counts.
    is_for_hub: bool,
    /// When other disks have last lost it.
    lost_at: BTreeMap<Node, Duration>,
    /// The disks of the hub whose loss only a complete comparison shows, and that have had none since.
    uncompared: BTreeSet<Node>,
}

/// The acknowledged writes of a node.
#[derive(Debug, Default)]
pub(super) struct LocalWrites {
    without_copy: Vec<Watched>,
    /// These are checked again when a disk loses them.
    with_copy: Vec<Watched>,
    /// The commit that each peer has named last, and the same at the last commit of this node.
    named: BTreeMap<Node, Commit>,
    named_durably: BTreeMap<Node, Commit>,
}

impl LocalWrites {
    pub(super) fn on_crash(&mut self) {
        self.named.clone_from(&self.named_durably);
    }
}

impl World {
    pub(super) fn record_local_write(&mut self, node: Node, write: &Original) {
        let has_hub = self.scenario.has_sites && !self.is_hub(node);
        for is_for_hub in [false, true] {
            if has_hub || !is_for_hub {
                let watched =
                    Watched { write: write.clone(), is_for_hub, lost_at: BTreeMap::new(), uncompared: BTreeSet::new() };
                self.nodes[node].local_writes.without_copy.push(watched);
            }
        }
    }

    /// A write needs no copy once it has expired with all earlier versions, and its tombstone is collected.
    pub(super) fn record_collections(&mut self, node: Node, writes: &BTreeMap<Key, Write>) {
        let LocalWrites { without_copy, with_copy, .. } = &mut self.nodes[node].local_writes;
        for (key, write) in writes {
            if RowView::parse(&write.row).is_ok_and(|view| view.is_dispensable()) {
                without_copy.retain(|watched| watched.write.key != *key);
                with_copy.retain(|watched| watched.write.key != *key);
            }
        }
    }

    /// The engine of `node` has a new id for its commits from now on.
    pub(super) fn record_run(&mut self, node: Node) {
        if let Some(core) = &self.nodes[node].core {
            self.runs_since.insert(core.present_commit().run, self.uptime);
        }
    }

    /// The disk of `loser` loses these rows.
    pub(super) fn record_lost_copies(&mut self, loser: Node, rows: &Rows, cause: Cause) {
        let is_hub = self.is_hub(loser);
        let lost_at = if cause == Cause::Handoff { self.nodes[loser].booted_at } else { self.uptime };
        for (node, here) in self.nodes.iter_mut().enumerate() {
            let LocalWrites { without_copy, with_copy, named_durably, .. } = &mut here.local_writes;
            // A receipt from a sibling names no commit. So the hub must lack one that this node knows itself.
            let hub_shows_it = cause != Cause::Restore && named_durably.get(&loser).is_some_and(|it| it.number > 0);
            without_copy.extend(with_copy.extract_if(.., |watched| watched.write.is_in(rows)));
            without_copy.retain_mut(|watched| {
                if !watched.write.is_in(rows) || (watched.is_for_hub && !is_hub && node != loser) {
                    return true;
                }
                watched.lost_at.insert(loser, lost_at);
                if watched.is_for_hub && !hub_shows_it {
                    watched.uncompared.insert(loser);
                }
                // A node counts only what is on its own disk.
                node != loser
            });
        }
    }

    /// `is_durable`: whether the batch has been committed.
    pub(super) fn check_unsent(&mut self, node: Node, is_durable: bool) {
        if !self.scenario.is_combined {
            return;
        }
        let mut writes = std::mem::take(&mut self.nodes[node].local_writes);
        writes.with_copy.extend(writes.without_copy.extract_if(.., |watched| {
            self.has_copy(&watched.write, |other| if watched.is_for_hub { self.is_hub(other) } else { other != node })
        }));
        if let Some(core) = &self.nodes[node].core {
            for (other, peer) in self.nodes.iter().enumerate() {
                writes.named.extend(core.commit_of(&peer.me).map(|commit| (other, commit)));
            }
            if is_durable {
                writes.named_durably.clone_from(&writes.named);
            }
            for watched in &mut writes.without_copy {
                if !self.knows_of_losses(watched, &writes.named, core) {
                    continue;
                }
                if is_durable {
                    watched.uncompared.retain(|hub| !core.has_compared(&self.nodes[*hub].me, &watched.write.key));
                }
                if watched.uncompared.is_empty() {
                    self.recounted += usize::from(!watched.lost_at.is_empty());
                    self.violation = self.violation.take().or_else(|| self.uncounted(node, watched, core));
                }
            }
        }
        self.nodes[node].local_writes = writes;
    }

    fn knows_of_losses(&self, watched: &Watched, named: &BTreeMap<Node, Commit>, core: &MeshEngine) -> bool {
        watched.lost_at.iter().all(|(loser, at)| {
            named.get(loser).is_some_and(|commit| self.runs_since[&commit.run] >= *at)
                && !core.looks_for_lost_rows(&self.nodes[*loser].me)
        })
    }

    fn uncounted(&self, node: Node, watched: &Watched, core: &MeshEngine) -> Option<Problem> {
        let here = &self.nodes[node];
        let key = &watched.write.key;
        let losses = watched.lost_at.len();
        if !watched.is_for_hub {
            return (!core.is_unsent(key)).then(|| Problem::Uncounted {
                node: here.me,
                key: format!("{key:?}"),
                losses,
            });
        }
        let name = key.collection();
        let is_sent = name == POLICY_COLLECTION || here.border.send.as_ref().is_none_or(|list| list.contains(name));
        // With inputs pending, the engine may not know the present border.
        let is_uncounted = is_sent && here.inbox.is_empty() && !core.is_missing_at_hub(key);
        is_uncounted.then(|| Problem::NotAtHub { node: here.me, key: format!("{key:?}"), losses })
    }
}
