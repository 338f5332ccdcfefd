//! The peers of one mesh: whom each node dials, and which streams a change concerns.
//!
//! A pod that comes or goes wakes a bounded number of streams, so that its cost does not depend on the size of the mesh.
//!
//! Pods that hold a part stand on rings of their own, since one of them between two full nodes would cut the mesh. Each
//! also dials [`FULL_PEERS`] full nodes, so a change of those wakes them all. Restricted pods dial only those, and stand on
//! no ring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peat_operator_core::discovery::{
    DIALERS, MAX_PEERS_PER_NODE, Peer, Peers, Rings, last_store_dialers, select_external, select_stores,
};
use peat_operator_core::names::EndpointId;
use tokio::sync::Notify;

use super::lifecycle::{Lifecycles, Pod};

/// The number of full replicas that a partial one dials.
const FULL_PEERS: usize = 2;
/// The number of other partial replicas that it dials.
const PARTIAL_PEERS: usize = 4;

/// What the node of a pod is to its mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A store of `spec.persistence`.
    Store,
    /// A sidecar that holds what the mesh holds.
    Full,
    /// A sidecar that holds less.
    Partial,
    /// A sidecar that may not read or write everything, and so cannot pass it on.
    Restricted,
}

/// The peers of a mesh. Each method that changes them wakes the streams whose peers may differ now.
#[derive(Debug, Default)]
pub(super) struct MeshPeers {
    /// Registered nodes in pods that hold what the mesh holds, and those that hold less.
    members: Peers,
    rings: Rings,
    partial: Peers,
    partial_rings: Rings,
    restricted: BTreeSet<EndpointId>,
    /// The members that are stores.
    stores: BTreeSet<EndpointId>,
    lifecycles: Lifecycles,
    /// Nodes outside the cluster. One with the key of a member is ignored, because only the member has proved
    /// possession of the key.
    external: Peers,
    /// The open streams, by the key of their node.
    pub(super) streams: BTreeMap<EndpointId, Arc<Notify>>,
}

impl MeshPeers {
    pub(super) fn members(&self) -> &Peers {
        &self.members
    }

    pub(super) fn external(&self) -> &Peers {
        &self.external
    }

    /// Adds or updates a member.
    pub(super) fn upsert(&mut self, peer: Peer, role: Role) {
        let id = peer.id;
        let is_store = role == Role::Store;
        if role == Role::Restricted {
            if !self.restricted.contains(&id) {
                self.remove(id);
                self.restricted.insert(id);
                self.wake([id]);
            }
            return;
        }
        let known = if role == Role::Partial { &self.partial } else { &self.members };
        if known.get(&id) == Some(&peer) && self.stores.contains(&id) == is_store {
            return;
        }
        self.remove(id);
        let (members, rings) = if role == Role::Partial {
            (&mut self.partial, &mut self.partial_rings)
        } else {
            (&mut self.members, &mut self.rings)
        };
        rings.insert(id, peer.zone.as_deref());
        members.insert(id, peer);
        self.stores.extend(is_store.then_some(id));
        self.wake_around(id);
    }

    /// Removes a member.
    pub(super) fn remove(&mut self, id: EndpointId) {
        self.restricted.remove(&id);
        if !self.members.contains_key(&id) && !self.partial.contains_key(&id) {
            return;
        }
        self.wake_around(id);
        if let Some(peer) = self.partial.remove(&id) {
            self.partial_rings.remove(id, peer.zone.as_deref());
        }
        if let Some(peer) = self.members.remove(&id) {
            self.rings.remove(id, peer.zone.as_deref());
        }
        self.stores.remove(&id);
    }

    /// Adds, updates or removes an external node.
    pub(super) fn set_external(&mut self, id: EndpointId, peer: Option<Peer>) {
        if self.external.get(&id) != peer.as_ref() {
            self.external.remove(&id);
            self.external.extend(peer.map(|peer| (id, peer)));
            self.wake_all();
        }
    }

    /// Changes the phase or the key of a pod.
    pub(super) fn update_pod(&mut self, uid: &str, change: impl FnOnce(&mut Pod)) {
        let awaited = self.lifecycles.awaited();
        for id in self.lifecycles.update(uid, change) {
            self.wake_around(id);
        }
        if awaited != self.lifecycles.awaited() {
            if self.is_small() { self.wake_all() } else { self.wake(self.lifecycles.stopping.iter().copied()) }
        }
    }

    /// Selects the peers that `node` dials: up to `max_members` members, stores and external nodes; at most 16 in total.
    pub(super) fn peers_for(&self, node: EndpointId, zone: Option<&str>, max_members: usize) -> Peers {
        if self.restricted.contains(&node) {
            let full = self.rings.select(&self.members, node, zone, FULL_PEERS);
            return full.iter().filter_map(|id| Some((*id, self.members.get(id)?.clone()))).collect();
        }
        if self.partial.contains_key(&node) {
            let full = self.rings.select(&self.members, node, zone, FULL_PEERS);
            let others = self.partial_rings.select(&self.partial, node, zone, max_members.min(PARTIAL_PEERS));
            let peers =
                full.iter().chain(&others).filter_map(|id| self.members.get(id).or_else(|| self.partial.get(id)));
            return peers.map(|peer| (peer.id, peer.clone())).collect();
        }
        let stores = select_stores(&self.members, &self.stores, &self.lifecycles.stopping, node);
        let places = MAX_PEERS_PER_NODE - stores.len();
        // Leaves at least one place for a member: the first ring keeps the mesh connected.
        let external = select_external(&self.members, &self.external, node, places - 1);
        let members = self.rings.select(&self.members, node, zone, max_members.min(places - external.len()));
        let members = members.iter().chain(&stores).filter_map(|id| self.members.get(id));
        let external = external.iter().filter_map(|id| self.external.get(id));
        members.chain(external).map(|peer| (peer.id, peer.clone())).collect()
    }

    /// Whether `node` should wait for further peers: a pod is starting, or the mesh `has_stores` and none runs.
    pub(super) fn expects_peers(&self, node: EndpointId, has_stores: bool) -> bool {
        let Lifecycles { starting, starting_with_documents, stopping, .. } = &self.lifecycles;
        let lacks_store = has_stores && self.stores.is_subset(stopping);
        let awaits_pod = if stopping.contains(&node) {
            // Any pod can take over its writes.
            !starting.is_empty()
        } else {
            // In a large mesh, a node has peers for its initial sync.
            !starting_with_documents.is_empty() && self.is_small()
        };
        // A store has its documents on a volume, and need not wait for pods.
        !self.stores.contains(&node) && (lacks_store || awaits_pod)
    }

    /// Whether one of `peers` is a member whose pod is not being deleted.
    pub(super) fn has_staying(&self, peers: &Peers) -> bool {
        peers.keys().any(|id| self.members.contains_key(id) && !self.lifecycles.stopping.contains(id))
    }

    /// Whether every member may dial all others.
    fn is_small(&self) -> bool {
        self.members.len() <= MAX_PEERS_PER_NODE + 1
    }

    /// Wakes the streams to which it matters that the member `id` has come, stops, or is about to go.
    fn wake_around(&self, id: EndpointId) {
        if self.restricted.contains(&id) {
            return self.wake([id]);
        }
        if let Some(peer) = self.partial.get(&id) {
            let is_small = self.partial.len() <= PARTIAL_PEERS + 2;
            self.wake(self.partial.keys().copied().take(if is_small { usize::MAX } else { 0 }));
            return self.wake(self.partial_rings.beside(id, peer.zone.as_deref()).chain([id]));
        }
        self.wake(self.partial.keys().chain(&self.restricted).copied());
        // With one more member, a small mesh gets other neighbours.
        let is_small = self.members.len() <= MAX_PEERS_PER_NODE + 2;
        if is_small || self.stores.contains(&id) || self.external.contains_key(&id) {
            return self.wake_all();
        }
        self.wake([id]);
        self.wake(self.rings.beside(id, self.members.get(&id).and_then(|peer| peer.zone.as_deref())));
        self.wake(last_store_dialers(&self.members, &self.stores, &self.lifecycles.stopping));
        // These dial the external nodes before their third successor.
        let predecessors = self.members.range(id..).chain(self.members.range(..id)).rev();
        self.wake(predecessors.take(DIALERS).map(|(id, _)| *id));
    }

    pub(super) fn wake_all(&self) {
        self.streams.values().for_each(|stream| stream.notify_one());
    }

    fn wake(&self, nodes: impl IntoIterator<Item = EndpointId>) {
        nodes.into_iter().filter_map(|node| self.streams.get(&node)).for_each(|stream| stream.notify_one());
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::peers::PodPhase;

    /// A mesh of `size` members, two of them stores, a fifth partial and a tenth restricted, and four external nodes. Also returns `size / 4` further nodes.
    fn mesh(size: usize, rng: &mut StdRng) -> (MeshPeers, Vec<Peer>) {
        let mut peer = |n: usize| {
            let zone = Some(format!("zone-{}", n % 3));
            Peer { id: EndpointId(rng.random()), addresses: Vec::new(), relay_url: None, zone }
        };
        let (mut mesh, nodes) = (MeshPeers::default(), (0..size + size / 4).map(&mut peer).collect::<Vec<_>>());
        (0..4).map(peer).for_each(|peer| mesh.set_external(peer.id, Some(peer)));
        (0..size).for_each(|n| join(&mut mesh, &nodes, n));
        (mesh, nodes)
    }

    fn join(mesh: &mut MeshPeers, nodes: &[Peer], n: usize) {
        mesh.streams.entry(nodes[n].id).or_default();
        mesh.update_pod(&n.to_string(), |pod| *pod = Pod { phase: PodPhase::Scheduled, key: Some(nodes[n].id) });
        mesh.upsert(
            nodes[n].clone(),
            if n < 2 {
                Role::Store
            } else if n % 5 == 4 && nodes.len() < 1000 {
                Role::Partial
            } else if n % 10 == 3 && nodes.len() < 1000 {
                Role::Restricted
            } else {
                Role::Full
            },
        );
    }

    /// Takes a pod one step further in its life.
    fn step(mesh: &mut MeshPeers, nodes: &[Peer], n: usize) {
        let (uid, id) = (n.to_string(), nodes[n].id);
        if mesh.lifecycles.stopping.contains(&id) {
            mesh.update_pod(&uid, |pod| *pod = Pod::default());
            mesh.remove(id);
            mesh.streams.remove(&id);
        } else if mesh.members.contains_key(&id) || mesh.partial.contains_key(&id) || mesh.restricted.contains(&id) {
            mesh.update_pod(&uid, |pod| pod.phase = PodPhase::Stopping);
        } else if mesh.lifecycles.starting.contains(&uid) {
            join(mesh, nodes, n);
        } else {
            mesh.update_pod(&uid, |pod| pod.phase = PodPhase::Scheduled);
        }
    }

    fn take_woken(mesh: &MeshPeers) -> Vec<EndpointId> {
        mesh.streams.iter().filter(|(_, s)| s.notified().now_or_never().is_some()).map(|(id, _)| *id).collect()
    }

    #[test]
    fn every_stream_whose_peers_change_is_woken() {
        // Around the size at which all dial each other, and with more members than a store has places.
        for (size, steps) in [(19, 600), (28, 600), (150, 200)] {
            let mut rng = StdRng::seed_from_u64(size as u64);
            let (mut mesh, nodes) = mesh(size, &mut rng);
            (2..size.saturating_sub(85)).for_each(|n| step(&mut mesh, &nodes, n));
            let view = |mesh: &MeshPeers, id: EndpointId| {
                let peers = mesh.peers_for(id, nodes.iter().find(|node| node.id == id).unwrap().zone.as_deref(), 16);
                (mesh.expects_peers(id, true), mesh.has_staying(&peers), peers)
            };
            let mut sent = BTreeMap::new();
            for number in 0..steps {
                sent.extend(take_woken(&mesh).into_iter().map(|id| (id, view(&mesh, id))));
                assert!(
                    mesh.members
                        .keys()
                        .chain(mesh.partial.keys())
                        .chain(&mesh.restricted)
                        .all(|id| sent[id] == view(&mesh, *id)),
                    "size {size}, step {number}"
                );
                step(&mut mesh, &nodes, rng.random_range(0..nodes.len()));
            }
        }
    }

    #[test]
    fn full_nodes_dial_only_each_other_and_partial_ones_dial_two_of_them() {
        let (mesh, _) = mesh(150, &mut StdRng::seed_from_u64(1));
        let among = |of: &Peers, id: &EndpointId| {
            mesh.peers_for(*id, Some("zone-0"), 16).keys().filter(|id| of.contains_key(id)).count()
        };
        assert!(mesh.members.keys().all(|id| among(&mesh.partial, id) == 0 && among(&mesh.members, id) > 8));
        assert!(
            mesh.partial.keys().all(|id| (1..=2).contains(&among(&mesh.members, id)) && among(&mesh.partial, id) > 0)
        );
    }

    #[test]
    fn restricted_node_dials_only_full_ones_and_nobody_dials_it_until_it_gets_all_rights() {
        let (mut mesh, nodes) = mesh(12, &mut StdRng::seed_from_u64(1));
        let id = nodes[3].id;
        let is_dialled =
            |mesh: &MeshPeers| nodes[..12].iter().any(|it| mesh.peers_for(it.id, None, 16).contains_key(&id));
        let peers = mesh.peers_for(id, None, 16);
        assert!(!peers.is_empty() && peers.keys().all(|peer| mesh.members.contains_key(peer)) && !is_dialled(&mesh));
        mesh.upsert(nodes[3].clone(), Role::Full);
        assert!(is_dialled(&mesh) && mesh.restricted.is_empty());
    }

    #[test]
    fn life_of_a_pod_wakes_few_streams_of_a_large_mesh() {
        let (mut mesh, nodes) = mesh(2000, &mut StdRng::seed_from_u64(1));
        take_woken(&mesh);
        (0..4).for_each(|_| step(&mut mesh, &nodes, 2000));
        assert!((16..=45).contains(&take_woken(&mesh).len()));
    }
}
