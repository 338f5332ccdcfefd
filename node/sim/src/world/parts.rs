//! Nodes that hold different parts, and others after most restarts.
//!
//! The choices come from a separate generator, so that runs without parts replay unchanged.

use super::access_policies::{COLLECTIONS, named_keys};
use super::flow::Flow;
use super::{Node, SimNode, World};
use crate::failure::Problem;
use bytes::Bytes;
use peat_node_core::capability::Capability;
use peat_node_core::docs::row::{RowView, State};
use peat_node_core::hold::Hold;
use peat_node_core::sync::frame::Frame;
use peat_node_core::sync::terms::Terms;
use rand::Rng as _;

/// The partitions of the documents.
pub(super) const PARTITIONS: [&str; 3] = ["a", "b", "c"];

impl World {
    /// The id of document `number`.
    pub(super) fn doc_id(&self, name: &str, number: u64) -> String {
        let partition = PARTITIONS[number as usize % PARTITIONS.len()];
        if self.scenario.has_parts { format!("{partition}:{name}-{number}") } else { format!("{name}-{number}") }
    }

    /// Chooses what the next process of a node holds.
    pub(super) fn choose_hold(&mut self, node: Node) {
        let knows_parts = self.knows(node, Capability::Partial);
        let rng = match &mut self.parts_rng {
            Some(rng) if knows_parts => rng,
            Some(_) | None => {
                self.nodes[node].hold = Hold::ALL;
                return;
            }
        };
        if self.nodes[node].boot > 0 && rng.random_bool(0.3) {
            return;
        }
        let mut entries = Vec::new();
        for collection in COLLECTIONS.into_iter().chain(["*"]) {
            entries.extend(rng.random_bool(0.2).then(|| collection.to_owned()));
            for partition in PARTITIONS {
                if rng.random_bool(0.3) {
                    entries.push(format!("{collection}:{partition}"));
                }
            }
        }
        self.nodes[node].hold = Hold::parse(entries.iter().map(String::as_str)).unwrap_or_default();
    }

    /// Restarts the nodes that hold a part, so that they hold everything.
    pub(crate) fn hold_everything(&mut self) {
        self.parts_rng = None;
        for node in 0..self.nodes.len() {
            if !self.nodes[node].hold.is_all() {
                self.crash(node);
            }
        }
    }

    /// The terms of `node` for `peer`.
    pub(super) fn terms(&self, node: Node, peer: Node) -> Terms {
        let SimNode { access_policy, border, .. } = &self.nodes[node];
        let mut permissions = access_policy.permissions_at(border, &self.nodes[peer].me, &self.origin(node, peer));
        if !self.both_know(node, peer, Capability::Terms) {
            permissions = permissions.with_partitions([]);
        }
        let has_leftovers = self.nodes[node].core.as_ref().is_some_and(|core| core.offers_leftovers());
        Terms { permissions, hold: self.nodes[node].hold.clone().into(), has_leftovers }
    }

    /// A frame names only what its receiver holds, or offers as a leftover.
    pub(super) fn check_held(&mut self, from: Node, to: Node, frame: &Bytes) {
        // An earlier release cannot know, so a partial node closes its connections.
        let must_know = self.scenario.has_parts && self.knows(from, Capability::Terms);
        let Some(frame) = must_know.then(|| Frame::decode(frame.clone()).ok()).flatten() else { return };
        let (sent, requested) = named_keys(&frame);
        let terms = self.terms(to, from);
        let requested = if terms.has_leftovers { Vec::new() } else { requested };
        let mut named = sent.into_iter().chain(requested);
        if let Some(key) = named.find(|key| !terms.hold.has(key)) {
            let node = self.nodes[from].me;
            let peer = self.nodes[to].me;
            let key = format!("{key:?}");
            self.violation.get_or_insert(Problem::Leak { node, peer, key });
        }
    }

    /// A row that `node` still has, although it does not hold it and it flows to `peer`.
    pub(super) fn leftover(&self, node: Node, peer: Node) -> Option<Problem> {
        let flow = Flow::between(self, node, peer);
        let here = &self.nodes[node];
        let is_replicated = |row| RowView::parse(row).is_ok_and(|view| view.state != State::Collected);
        let is_unknown = self.scenario.ephemeral > 0.0
            && self.is_same_place(node, peer)
            && !self.both_know(node, peer, Capability::Ephemeral);
        let lasts = self.is_as_durable(peer, node) && (here.is_ephemeral || !is_unknown);
        if !lasts {
            return None;
        }
        for (key, row) in &here.disk.rows {
            let takes_content = self.content(node, key).is_none() || self.keeps_all_files(peer);
            let is_due = takes_content && !here.hold.has(key) && flow.sends(key) && flow.may_take_over(key);
            if is_due && is_replicated(row) {
                return Some(Problem::Leftover { node: here.me, other: self.nodes[peer].me, key: format!("{key:?}") });
            }
        }
        None
    }
}
