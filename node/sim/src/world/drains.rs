//! Nodes that shut down like a deleted pod, and clients that drain a node which keeps running.
//!
//! If the node's own verdict is that its rows are safe, the disk is removed with the node. Each of its rows and files
//! must then be on another disk.

use super::copies::Original;
use super::{Event, Node, World};
use crate::failure::Problem;
use peat_node_core::event::Input;
use peat_node_core::ids::RequestId;
use peat_node_core::{DrainFor, Verdict};
use rand::Rng as _;
use std::time::Duration;

/// How often the verdict is read.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A caller that waits for the verdict of one process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Drain {
    node: Node,
    boot: u32,
    caller: DrainFor,
    since: Duration,
    /// When the operator has named the peers.
    peers_known_at: Duration,
}

impl World {
    pub(super) fn begin_drain(&mut self, node: Node, caller: DrainFor) {
        if !self.takes_calls(node) {
            return;
        }
        if caller == DrainFor::Shutdown {
            self.nodes[node].leaving_since = Some(self.uptime);
            // Otherwise a shutdown is seldom without a peer, and relies on earlier receipts too seldom.
            if self.scenario.is_combined && self.mix_rng.random_bool(0.2) {
                let request = RequestId(self.id());
                self.nodes[node].inbox.push_back(Input::Sync { request, active: false });
            }
            self.nodes[node].inbox.push_back(Input::Shutdown);
        }
        self.set_draining(node, caller, true);
        let peers_known_at = self.uptime + Duration::from_secs(self.mix_rng.random_bool(0.2).into());
        let drain = Drain { node, boot: self.nodes[node].boot, caller, since: self.uptime, peers_known_at };
        self.after(CHECK_INTERVAL, Event::ReadVerdict(drain));
    }

    fn set_draining(&mut self, node: Node, caller: DrainFor, begins: bool) {
        let here = &mut self.nodes[node];
        if here.drains == 0 {
            here.draining_since = self.uptime;
        }
        here.drains = if begins { here.drains + 1 } else { here.drains - 1 };
        self.tell(node, Input::AwaitPeers { begins });
        self.nodes[node].files.iter_mut().for_each(|files| files.contents.set_draining(caller, begins));
    }

    /// Does what the verdict permits.
    pub(super) fn read_verdict(&mut self, drain: Drain) {
        let Drain { node, boot, caller, since, peers_known_at } = drain;
        if !self.runs(node, boot) {
            return;
        }
        self.report_files(node);
        let is_busy = self.nodes[node].writing || !self.nodes[node].inbox.is_empty();
        let copies = if is_busy { None } else { self.nodes[node].core.as_mut().and_then(|core| core.copies()) };
        let verdict = copies.map(|copies| copies.verdict(caller, self.uptime >= peers_known_at));
        self.verdicts.extend(verdict.map(|verdict| format!("{caller:?}: {verdict:?}").replace(char::is_numeric, "")));
        match verdict {
            Some(Verdict::Safe) if self.check_safe(drain) => {
                self.removed += 1;
                self.remove_with_disk(node, caller == DrainFor::Shutdown);
            }
            Some(Verdict::Wait(_)) | None if self.uptime < since + self.scenario.fault_time / 4 => {
                self.after(CHECK_INTERVAL, Event::ReadVerdict(drain));
            }
            _ if caller == DrainFor::Shutdown => self.stop(node),
            _ => self.set_draining(node, caller, false),
        }
    }

    /// Checks the verdict `Safe`, and returns whether the disk may go.
    ///
    /// A receipt describes the moment at which the peer sent it. If that peer's disk was lost during the drain, the
    /// verdict is right but the disk stays: of two nodes that are drained to each other, only one may be deleted.
    fn check_safe(&mut self, Drain { node, caller, since, .. }: Drain) -> bool {
        let originals = self.nodes[node].disk.rows.keys().flat_map(|key| self.originals(node, key));
        let only_here: Vec<Original> =
            originals.filter(|original| !self.has_safe_copy(original, node, caller)).collect();
        let losses = self
            .losses
            .iter()
            .filter(|loss| loss.at >= since && !loss.was_announced && self.counts_for_drain(loss.node, node, caller));
        let was_copied = |original: &&Original| losses.clone().any(|loss| loss.had(original));
        if let Some(original) = only_here.iter().find(|original| !was_copied(original)) {
            let node = self.nodes[node].me;
            let what = original.to_string();
            self.violation.get_or_insert(Problem::OnlyCopy { node, caller, what });
        }
        only_here.is_empty()
    }

    /// Whether a peer that counts has a copy. One that was leaving counts only for files, which have a stream of their
    /// own.
    fn has_safe_copy(&self, it: &Original, node: Node, caller: DrainFor) -> bool {
        self.has_copy(it, |other| {
            self.counts_for_drain(other, node, caller) && !(it.is_row() && self.was_leaving(other, node))
        })
    }

    /// Whether `other` was shutting down before the drain of `node` began. Such a peer has announced its shutdown
    /// before each of its receipts.
    fn was_leaving(&self, other: Node, node: Node) -> bool {
        let since = if self.scenario.is_combined { self.nodes[other].leaving_since } else { None };
        since.is_some_and(|since| since < self.nodes[node].draining_since)
    }

    /// Whether a copy on `other` counts for a drain of `node`. A shutdown cannot wait for a volume: the pod ends in any
    /// case.
    fn counts_for_drain(&self, other: Node, node: Node, caller: DrainFor) -> bool {
        if caller == DrainFor::Client { self.is_as_durable(other, node) } else { other != node }
    }

    /// Whether a caller still waits for a verdict.
    pub(crate) fn is_draining(&self) -> bool {
        self.queue.values().any(|event| matches!(event, Event::ReadVerdict(_)))
    }
}
