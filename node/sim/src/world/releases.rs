//! The last node may run an earlier release. It has the same engine, and its handshakes list only the older
//! capabilities.

use super::{Node, World};
use peat_node_core::capability::{Capabilities, Capability};
use peat_node_core::sync::frame::{VERSION_3, VERSION_4};

impl World {
    /// The number of the last capability that `node` knows.
    fn release(&self, node: Node) -> u8 {
        match self.scenario.earlier_release {
            Some(release) if node == self.nodes.len() - 1 => release,
            Some(_) | None => u8::MAX,
        }
    }

    pub(super) fn knows(&self, node: Node, capability: Capability) -> bool {
        capability as u8 <= self.release(node)
    }

    pub(super) fn both_know(&self, a: Node, b: Node, capability: Capability) -> bool {
        self.knows(a, capability) && self.knows(b, capability)
    }

    /// The version of the protocol between two nodes.
    pub(super) fn version(&self, a: Node, b: Node) -> u16 {
        if self.release(a).min(self.release(b)) == 0 { VERSION_3 } else { VERSION_4 }
    }

    /// What `peer` learns from the handshake of `node`.
    pub(super) fn capabilities(&self, node: Node, peer: Node) -> Capabilities {
        let mut numbers = Capabilities::own(false)
            .with(Capability::Partial, !self.nodes[node].hold.is_all())
            .with(Capability::Ephemeral, self.nodes[node].is_ephemeral)
            .numbers();
        numbers.retain(|number| *number <= self.release(node).min(self.release(peer)));
        Capabilities::from_numbers(&numbers)
    }
}
