//! Which documents must flow from one node to another. The engine derives the same in its own way.

use super::{Node, World};
use peat_node_core::ids::Key;
use peat_node_core::sync::terms::Terms;

/// The terms of two nodes for each other.
pub(super) struct Flow {
    ours: Terms,
    theirs: Terms,
}

impl Flow {
    pub(super) fn between(world: &World, node: Node, peer: Node) -> Self {
        Self { ours: world.terms(node, peer), theirs: world.terms(peer, node) }
    }

    pub(super) fn sends(&self, key: &Key) -> bool {
        flows(&self.ours, &self.theirs, key)
    }

    pub(super) fn shares(&self, key: &Key) -> bool {
        self.sends(key) && flows(&self.theirs, &self.ours, key)
    }

    /// Whether the peer could send the document back.
    pub(super) fn may_take_over(&self, key: &Key) -> bool {
        self.ours.permissions.at(key.collection(), key.partition()).write
    }
}

fn flows(from: &Terms, to: &Terms, key: &Key) -> bool {
    let permission = |terms: &Terms| terms.permissions.at(key.collection(), key.partition());
    permission(from).read && permission(to).write && (from.has_leftovers || from.hold.has(key)) && to.hold.has(key)
}
