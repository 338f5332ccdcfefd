//! Selects the external nodes that a node of the cluster dials.
//!
//! An external node does not join through the operator, so members have to dial it. The order of endpoint IDs forms a
//! ring, and the [`DIALERS`] members before an external node dial it.

use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Unbounded},
};

use super::Peers;
use crate::names::EndpointId;

/// Number of members that dial each external node.
pub const DIALERS: usize = 3;

/// Returns the external nodes that `node` dials, at most `max`.
///
/// `members`: peers in pods; may include `node`. `external`: nodes declared by users. An external node with the key of
/// a member is left out, because only the member has proved possession of the key. If the mesh has at most [`DIALERS`]
/// members, each dials all external nodes.
pub fn select_external(members: &Peers, external: &Peers, node: EndpointId, max: usize) -> BTreeSet<EndpointId> {
    let range = |from, to| external.range((from, to)).map(|(id, _)| *id);
    let is_external = |id: &EndpointId| is_outside(members, node, id);
    // The three members before an external node dial it. So `node` dials those between itself and its third successor.
    let mut successors = members.range((Excluded(node), Unbounded)).chain(members.range(..node)).map(|(id, _)| *id);
    match successors.nth(DIALERS - 1) {
        None => range(Unbounded, Unbounded).filter(is_external).take(max).collect(),
        Some(end) if node < end => range(Excluded(node), Excluded(end)).filter(is_external).take(max).collect(),
        Some(end) => {
            let wrapped = range(Excluded(node), Unbounded).chain(range(Unbounded, Excluded(end)));
            wrapped.filter(is_external).take(max).collect()
        }
    }
}

/// Whether `id` is neither `node` nor a member. Only a member has proved possession of its key.
fn is_outside(members: &Peers, node: EndpointId, id: &EndpointId) -> bool {
    *id != node && !members.contains_key(id)
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::{super::Peer, *};

    fn id(n: u32) -> EndpointId {
        EndpointId(Sha256::digest(n.to_be_bytes()).into())
    }

    fn peers(numbers: std::ops::Range<u32>) -> Peers {
        numbers.map(|n| (id(n), Peer { id: id(n), addresses: vec![], relay_url: None, zone: None })).collect()
    }

    /// Number of members that dial each of 20 external nodes.
    fn dialers(members: u32) -> Vec<usize> {
        let (members, external) = (peers(0..members), peers(1000..1020));
        let dialled: Vec<_> = members.keys().map(|node| select_external(&members, &external, *node, 16)).collect();
        external.keys().map(|id| dialled.iter().filter(|ids| ids.contains(id)).count()).collect()
    }

    #[test]
    fn every_external_node_has_three_dialers() {
        for members in [4, 10, 500] {
            assert_eq!(dialers(members), [3; 20], "{members} members");
        }
    }

    #[test]
    fn members_of_a_small_mesh_dial_all_external_nodes() {
        for members in [1, 2, 3] {
            let dialers = dialers(members);
            assert_eq!(dialers.iter().filter(|count| **count == members as usize).count(), 16, "{dialers:?}");
        }
        assert!(select_external(&Peers::new(), &peers(0..2), id(0), 16).contains(&id(1)));
    }

    #[test]
    fn external_node_with_key_of_member_is_left_out() {
        let members = peers(0..5);
        for node in members.keys() {
            assert!(select_external(&members, &peers(0..5), *node, 16).is_empty());
        }
    }
}
