//! Chooses the neighbours of a node that knows the addresses of the whole mesh.

use super::peer_table::SUCCESSORS;
use crate::base::ids::PeerId;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Peers besides the successors in the ring. Some may be gone, and a node wants eight neighbours.
const SAMPLE: usize = 12;

/// Chooses from all nodes, in ascending order of their ids: those that follow `local` in the ring, which holds the mesh
/// together, and some that differ from node to node, so that documents reach all nodes in a few hops.
pub fn choose_peers(local: PeerId, nodes: &[PeerId]) -> Vec<PeerId> {
    let (before, after) = nodes.split_at(nodes.partition_point(|node| *node <= local));
    let mut others: Vec<PeerId> = after.iter().chain(before).copied().filter(|node| *node != local).collect();
    let mut chosen: Vec<PeerId> = others.drain(..SUCCESSORS.min(others.len())).collect();
    others.sort_by_cached_key(|node| {
        let mut hasher = DefaultHasher::new();
        (local, node).hash(&mut hasher);
        hasher.finish()
    });
    chosen.extend(others.into_iter().take(SAMPLE));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn successors_and_a_few_others_are_chosen() {
        let nodes: Vec<PeerId> = (0..=255).map(|n| PeerId([n; 32])).collect();
        let chosen = choose_peers(nodes[254], &nodes);
        assert_eq!(chosen[..SUCCESSORS], [nodes[255], nodes[0], nodes[1], nodes[2]]);
        assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), SUCCESSORS + SAMPLE);
        assert!(!chosen.contains(&nodes[254]), "a node is not its own peer");
        assert_ne!(chosen[SUCCESSORS..], choose_peers(nodes[253], &nodes)[SUCCESSORS..]);
        assert_eq!(choose_peers(nodes[1], &nodes[..3]), [nodes[2], nodes[0]]);
        assert_eq!(choose_peers(nodes[1], &[]), []);
    }
}
