//! Selects the nodes that dial the stores of a mesh.
//!
//! A node that stops hands its documents to a neighbour that stays, so it needs a store among its neighbours when all
//! pods stop. But a store has only 256 connections for pods. So the members that follow a store in the order of endpoint IDs
//! dial it, and the stopping ones have places of their own. The rest is left for ordinary neighbours.

use std::collections::BTreeSet;

use super::Peers;
use crate::names::EndpointId;

/// Members that dial a store all the time.
const DIALERS: usize = 128;
/// Further members that dial it while they stop. As these end, others take their places.
const STOPPING_DIALERS: usize = 64;
/// Most stores that a sidecar dials.
const STORES_PER_NODE: usize = 3;

/// Returns the stores that `node` dials. A store dials all others.
///
/// `members`: all nodes in pods. `stores` and `stopping`: some of them.
pub fn select_stores(
    members: &Peers,
    stores: &BTreeSet<EndpointId>,
    stopping: &BTreeSet<EndpointId>,
    node: EndpointId,
) -> Vec<EndpointId> {
    let others = stores.range(node..).chain(stores.range(..node)).copied().filter(|store| *store != node);
    // At most as many as a mesh can have, whatever pods call themselves.
    if stores.contains(&node) {
        others.take(6).collect()
    } else {
        others.filter(|store| dials(members, stopping, node, *store)).take(STORES_PER_NODE).collect()
    }
}

/// Whether `node` is among the first members in the order of `store`. Only those dial it, which bounds the number of
/// its connections.
fn dials(members: &Peers, stopping: &BTreeSet<EndpointId>, node: EndpointId, store: EndpointId) -> bool {
    let (running, stopping) = followers(members, stopping, store);
    running.take(DIALERS).chain(stopping.take(STOPPING_DIALERS)).any(|id| *id == node)
}

/// Returns the last members that dial a store, and the first that do not. When one member comes, stops or goes, only
/// these change their stores, besides itself.
pub fn last_store_dialers(
    members: &Peers,
    stores: &BTreeSet<EndpointId>,
    stopping: &BTreeSet<EndpointId>,
) -> Vec<EndpointId> {
    let of_store = |store: &EndpointId| {
        let (running, stopping) = followers(members, stopping, *store);
        running.skip(DIALERS - 1).take(2).chain(stopping.skip(STOPPING_DIALERS - 1).take(2))
    };
    stores.iter().flat_map(of_store).copied().collect()
}

/// All members, and those that stop, in the order in which they get a place at `store`.
fn followers<'a>(
    members: &'a Peers,
    stopping: &'a BTreeSet<EndpointId>,
    store: EndpointId,
) -> (impl Iterator<Item = &'a EndpointId>, impl Iterator<Item = &'a EndpointId>) {
    let members = members.range(store..).chain(members.range(..store)).map(|(id, _)| id);
    (members, stopping.range(store..).chain(stopping.range(..store)))
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;
    use crate::discovery::{MAX_PEERS_PER_NODE, Peer};

    fn id(n: u32) -> EndpointId {
        EndpointId(Sha256::digest(n.to_be_bytes()).into())
    }

    fn members(count: u32) -> Peers {
        (0..count).map(|n| (id(n), Peer { id: id(n), addresses: vec![], relay_url: None, zone: None })).collect()
    }

    #[test]
    fn every_node_of_a_small_mesh_dials_the_stores() {
        let (members, stores) = (members(128), BTreeSet::from([id(0), id(1)]));
        for n in 0..128 {
            assert_eq!(select_stores(&members, &stores, &BTreeSet::new(), id(n)).len(), if n < 2 { 1 } else { 2 });
        }
    }

    #[test]
    fn all_pods_of_a_large_mesh_reach_a_store_in_turn_and_never_too_many() {
        let (mut members, stores) = (members(600), BTreeSet::from([id(0)]));
        let mut stopping: BTreeSet<EndpointId> = (1..600).map(id).collect();
        while !stopping.is_empty() {
            let is_selected = |node: &EndpointId| !select_stores(&members, &stores, &stopping, *node).is_empty();
            let dialers: Vec<_> = stopping.iter().copied().filter(is_selected).collect();
            // The store also has its neighbours on the rings, on both sides.
            assert!((1..=256 - 2 * MAX_PEERS_PER_NODE).contains(&dialers.len()), "{}", dialers.len());
            members.retain(|id, _| !dialers.contains(id));
            stopping.retain(|id| !dialers.contains(id));
        }
    }

    #[test]
    fn pod_that_stops_dials_a_store_however_large_the_mesh() {
        let (members, stores) = (members(600), BTreeSet::from([id(0)]));
        assert!((1..600).all(|n| select_stores(&members, &stores, &BTreeSet::from([id(n)]), id(n)) == [id(0)]));
    }
}
