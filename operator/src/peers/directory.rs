//! The peers of each mesh, from which the operator selects those that a node dials.
//!
//! Watches of PeatPeers keep it up to date on every replica. The streams of joined nodes read from it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use peat_operator_core::discovery::{Peer, Peers};
use peat_operator_core::mesh::{BootstrapPeer, MAX_BOOTSTRAP_PEERS};
use peat_operator_core::names::EndpointId;
use tokio::sync::{Notify, watch};

use super::lifecycle::PodPhase;
use super::mesh_peers::{MeshPeers, Role};
use crate::reflector::Uid;

/// Maximum number of revocations kept per mesh. Connected nodes have received the older ones. Nodes that join later
/// accept those keys until their certificates expire.
const MAX_REVOCATIONS: usize = 4096;
/// Maximum number of external nodes among the bootstrap peers of a ConfigMap.
const MAX_EXTERNAL_BOOTSTRAP_PEERS: usize = 4;

/// The position of a node in the revocations of its mesh. The default is before the first one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RevocationCursor(u64);

#[derive(Debug, Default)]
struct Mesh {
    peers: MeshPeers,
    /// UID of the pod of each member.
    pods: BTreeMap<EndpointId, Uid>,
    /// When the last member ended, unless that has been reported.
    emptied_at: Option<Instant>,
    revocations: VecDeque<(RevocationCursor, EndpointId)>,
    last_revocation: RevocationCursor,
    /// The number of members at the last revocation.
    revoked_among: watch::Sender<usize>,
}

/// Tells the stream of a node about changes of its mesh, until it is dropped.
#[derive(Debug)]
pub(crate) struct Subscription {
    directory: Arc<PeerDirectory>,
    mesh: Uid,
    node: EndpointId,
    /// Notified when the peers of the node may have changed.
    pub(crate) peers: Arc<Notify>,
    /// Changes with each revocation, and has the number of members at that time.
    pub(crate) revocations: watch::Receiver<usize>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.directory.change(&self.mesh, |mesh| {
            // A newer stream of the node may have taken the place.
            if mesh.peers.streams.get(&self.node).is_some_and(|stream| Arc::ptr_eq(stream, &self.peers)) {
                mesh.peers.streams.remove(&self.node);
            }
        });
    }
}

/// The mesh and the key of an external node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ExternalNode {
    mesh: Uid,
    id: EndpointId,
}

#[derive(Debug, Default)]
struct State {
    meshes: BTreeMap<Uid, Mesh>,
    /// The node of each PeatPeer of type External, by UID of the PeatPeer.
    external_nodes: BTreeMap<Uid, ExternalNode>,
}

/// The peers of each mesh.
#[derive(Debug, Default)]
pub struct PeerDirectory {
    state: Mutex<State>,
}

/// Another peer of the mesh has the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyInUse;

impl PeerDirectory {
    /// Adds or updates the registered node of a pod, and cancels the revocation of its key.
    pub(crate) fn upsert(&self, mesh: &str, pod: Uid, peer: Peer, role: Role) {
        self.change(mesh, |mesh| {
            mesh.revocations.retain(|(_, id)| *id != peer.id);
            mesh.peers.update_pod(&pod, |pod| pod.key = Some(peer.id));
            mesh.pods.insert(peer.id, pod);
            mesh.peers.upsert(peer, role);
        });
    }

    /// Changes the role of a node, unless it has been removed.
    pub(crate) fn set_role(&self, mesh: &str, peer: Peer, role: Role) {
        if let Some(mesh) = self.lock().meshes.get_mut(mesh).filter(|mesh| mesh.pods.contains_key(&peer.id)) {
            mesh.peers.upsert(peer, role);
        }
    }

    /// Records that a pod starts or ends.
    pub(crate) fn set_phase(&self, mesh: &str, pod: &str, phase: PodPhase) {
        self.change(mesh, |mesh| mesh.peers.update_pod(pod, |pod| pod.phase = phase));
    }

    /// Makes all streams of a mesh select their peers again, after a change of its spec.
    pub(crate) fn wake_all(&self, mesh: &str) {
        self.change(mesh, |mesh| mesh.peers.wake_all());
    }

    /// Whether `node` should wait for further peers: a pod is starting, or the mesh `has_stores` and none runs.
    pub(crate) fn expects_peers(&self, mesh: &str, node: EndpointId, has_stores: bool) -> bool {
        self.lock().meshes.get(mesh).map_or(has_stores, |mesh| mesh.peers.expects_peers(node, has_stores))
    }

    /// Whether one of `peers` is a member whose pod is not being deleted.
    pub(crate) fn has_staying(&self, mesh: &str, peers: &Peers) -> bool {
        self.lock().meshes.get(mesh).is_some_and(|mesh| mesh.peers.has_staying(peers))
    }

    /// When the last member of the mesh has ended, if that was within `recently` and is not reported yet.
    pub(crate) fn emptied_at(&self, mesh: &str, recently: Duration) -> Option<Instant> {
        let emptied_at = self.lock().meshes.get(mesh).and_then(|mesh| mesh.emptied_at);
        emptied_at.filter(|at| at.elapsed() < recently)
    }

    /// The end of the last member at this time has been reported, or needs no report. A later one stays.
    pub(crate) fn forget_emptied(&self, mesh: &str, reported: Instant) {
        if let Some(mesh) = self.lock().meshes.get_mut(mesh) {
            mesh.emptied_at.take_if(|at| *at == reported);
        }
    }

    /// Removes the node of a pod and revokes its key, unless another pod has registered the key since.
    pub(crate) fn remove(&self, mesh: &str, pod: &str, id: &EndpointId) {
        let mut state = self.lock();
        let Some(mesh) = state.meshes.get_mut(mesh) else { return };
        mesh.peers.update_pod(pod, |pod| pod.key = pod.key.filter(|key| key != id));
        if mesh.pods.get(id).is_none_or(|other| *other != *pod) {
            return;
        }
        mesh.pods.remove(id);
        mesh.peers.remove(*id);
        if mesh.pods.is_empty() {
            mesh.emptied_at = Some(Instant::now());
        }
        mesh.last_revocation.0 += 1;
        if mesh.revocations.len() == MAX_REVOCATIONS {
            mesh.revocations.pop_front();
        }
        mesh.revocations.push_back((mesh.last_revocation, *id));
        mesh.revoked_among.send_replace(mesh.pods.len());
    }

    /// Adds an external node to `mesh`, instead of any earlier node of the same PeatPeer. `peat_peer`: its UID.
    pub(crate) fn set_external(&self, peat_peer: &str, mesh: &str, peer: Peer) -> Result<(), KeyInUse> {
        let mut state = self.lock();
        let node = ExternalNode { mesh: mesh.to_owned(), id: peer.id };
        if state.external_nodes.get(peat_peer) != Some(&node) {
            state.remove_external(peat_peer);
        }
        let State { meshes, external_nodes } = &mut *state;
        let mesh = meshes.entry(mesh.to_owned()).or_default();
        let is_listed = external_nodes.contains_key(peat_peer);
        if mesh.pods.contains_key(&peer.id) || (!is_listed && mesh.peers.external().contains_key(&peer.id)) {
            return Err(KeyInUse);
        }
        external_nodes.insert(peat_peer.to_owned(), node);
        mesh.peers.set_external(peer.id, Some(peer));
        Ok(())
    }

    /// Removes the external node of a PeatPeer. This does not revoke its key.
    pub(crate) fn remove_external(&self, peat_peer: &str) {
        self.lock().remove_external(peat_peer);
    }

    /// UID of the pod that registered this key.
    pub(crate) fn pod_of(&self, mesh: &str, id: &EndpointId) -> Option<Uid> {
        self.lock().meshes.get(mesh)?.pods.get(id).cloned()
    }

    /// Subscribes the stream of `node`, instead of an earlier one.
    pub(crate) fn subscribe(self: &Arc<Self>, mesh: &str, node: EndpointId) -> Subscription {
        let peers = Arc::new(Notify::new());
        let revocations = self.change(mesh, |mesh| {
            mesh.peers.streams.insert(node, Arc::clone(&peers));
            mesh.revoked_among.subscribe()
        });
        Subscription { directory: Arc::clone(self), mesh: mesh.to_owned(), node, peers, revocations }
    }

    /// Selects the peers that `node` dials: up to `max_members` members, stores and external nodes; at most 16 in total.
    pub(crate) fn peers_for(&self, mesh: &str, node: EndpointId, zone: Option<&str>, max_members: usize) -> Peers {
        self.lock().meshes.get(mesh).map(|mesh| mesh.peers.peers_for(node, zone, max_members)).unwrap_or_default()
    }

    /// The keys revoked since `cursor`, and the new cursor.
    pub(crate) fn revoked_since(&self, mesh: &str, cursor: RevocationCursor) -> (Vec<EndpointId>, RevocationCursor) {
        let state = self.lock();
        let Some(mesh) = state.meshes.get(mesh) else { return (Vec::new(), cursor) };
        let new = mesh.revocations.range(mesh.revocations.partition_point(|(at, _)| *at <= cursor)..);
        (new.map(|(_, id)| *id).collect(), mesh.last_revocation)
    }

    /// Returns those of `ids` that are members. External nodes are not, because they have not proved their keys.
    pub(crate) fn retain_members(&self, mesh: &str, mut ids: Vec<EndpointId>) -> Vec<EndpointId> {
        let state = self.lock();
        ids.retain(|id| state.meshes.get(mesh).is_some_and(|mesh| mesh.pods.contains_key(id)));
        ids
    }

    /// The peers for the ConfigMaps of the mesh, which restarted containers dial before the operator answers.
    pub(crate) fn bootstrap_peers(&self, mesh: &str) -> Vec<BootstrapPeer> {
        let state = self.lock();
        let Some(mesh) = state.meshes.get(mesh) else { return Vec::new() };
        let with_address = |peer: &Peer| {
            let address = peer.addresses.iter().find_map(|address| address.parse().ok())?;
            Some(BootstrapPeer { id: peer.id, address })
        };
        let external = mesh.peers.external().values().filter(|peer| !mesh.pods.contains_key(&peer.id));
        let external = external.filter_map(with_address).take(MAX_EXTERNAL_BOOTSTRAP_PEERS);
        external.chain(mesh.peers.members().values().filter_map(with_address)).take(MAX_BOOTSTRAP_PEERS).collect()
    }

    fn change<T>(&self, mesh: &str, change: impl FnOnce(&mut Mesh) -> T) -> T {
        change(self.lock().meshes.entry(mesh.to_owned()).or_default())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn remove_external(&mut self, peat_peer: &str) {
        let Some(ExternalNode { mesh, id }) = self.external_nodes.remove(peat_peer) else { return };
        if let Some(mesh) = self.meshes.get_mut(&mesh) {
            mesh.peers.set_external(id, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use peat_operator_core::discovery::MAX_PEERS_PER_NODE;

    use super::*;

    fn id(byte: u8) -> EndpointId {
        EndpointId([byte; 32])
    }

    fn peer(byte: u8) -> Peer {
        let addresses = vec![format!("10.0.0.{byte}:11204")];
        Peer { id: id(byte), addresses, relay_url: None, zone: None }
    }

    fn three_members() -> Arc<PeerDirectory> {
        let directory = Arc::new(PeerDirectory::default());
        (1..=3).for_each(|byte| directory.upsert("mesh", format!("pod-{byte}"), peer(byte), Role::Full));
        directory
    }

    #[test]
    fn node_gets_the_other_members() {
        let directory = three_members();
        let peers = directory.peers_for("mesh", id(1), None, 16);
        assert_eq!(peers.keys().copied().collect::<Vec<_>>(), [id(2), id(3)]);
        assert!(directory.peers_for("another", id(1), None, 16).is_empty());
    }

    #[test]
    fn peers_are_expected_while_a_pod_starts_or_no_store_stays() {
        let directory = three_members();
        let expects = |has_stores| directory.expects_peers("mesh", id(1), has_stores);
        assert_eq!((expects(false), expects(true)), (false, true));
        directory.set_phase("mesh", "pod-4", PodPhase::Scheduled);
        assert!(expects(false));
        directory.upsert("mesh", "pod-4".into(), peer(4), Role::Store);
        assert!(!expects(true));
        directory.set_phase("mesh", "pod-4", PodPhase::Stopping);
        assert!(expects(true) && !directory.expects_peers("mesh", id(4), true));
    }

    #[test]
    fn pod_that_has_never_started_is_awaited_only_by_one_that_stops() {
        let directory = three_members();
        directory.set_phase("mesh", "pod-4", PodPhase::Unstarted);
        directory.set_phase("mesh", "pod-2", PodPhase::Stopping);
        assert_eq!([1, 2].map(|node| directory.expects_peers("mesh", id(node), false)), [false, true]);
    }

    #[test]
    fn removed_member_is_revoked_once_per_cursor() {
        let directory = three_members();
        let changes = directory.subscribe("mesh", id(1));
        directory.remove("mesh", "pod-2", &id(2));
        assert!(changes.revocations.has_changed().unwrap());
        let (revoked, cursor) = directory.revoked_since("mesh", RevocationCursor::default());
        assert_eq!(revoked, [id(2)]);
        assert_eq!(directory.revoked_since("mesh", cursor).0, []);
        assert_eq!(directory.pod_of("mesh", &id(2)), None);
        assert_eq!(directory.pod_of("mesh", &id(3)).as_deref(), Some("pod-3"));
    }

    #[test]
    fn new_registration_cancels_the_revocation() {
        let directory = three_members();
        directory.remove("mesh", "pod-2", &id(2));
        directory.upsert("mesh", "pod-2".into(), peer(2), Role::Full);
        assert_eq!(directory.revoked_since("mesh", RevocationCursor::default()).0, []);
    }

    #[test]
    fn key_registered_by_another_pod_is_not_revoked() {
        let directory = three_members();
        directory.upsert("mesh", "pod-4".into(), peer(2), Role::Full);
        directory.remove("mesh", "pod-2", &id(2));
        assert_eq!(directory.revoked_since("mesh", RevocationCursor::default()).0, []);
    }

    #[test]
    fn only_registered_nodes_are_members() {
        let directory = three_members();
        directory.remove("mesh", "pod-2", &id(2));
        directory.set_external("object", "mesh", peer(9)).unwrap();
        let ids: Vec<_> = [1, 2, 4, 9].map(id).to_vec();
        assert_eq!(directory.retain_members("mesh", ids.clone()), [id(1)]);
        assert_eq!(directory.retain_members("another", ids), []);
    }

    #[test]
    fn external_node_is_announced_and_removed_without_revocation() {
        let directory = three_members();
        let buoy = Peer { addresses: vec!["buoy.example:4433".into()], ..peer(9) };
        assert_eq!(directory.set_external("object", "mesh", buoy.clone()), Ok(()));
        let replaced = directory.subscribe("mesh", id(1));
        let changes = directory.subscribe("mesh", id(1));
        drop(replaced);
        let peers_for = |byte: u8| directory.peers_for("mesh", id(byte), None, 16);
        assert_eq!(peers_for(1).get(&buoy.id), Some(&buoy));
        assert_eq!(peers_for(1).len(), 3);
        // Bootstrap peers have IP addresses only.
        assert_eq!(directory.bootstrap_peers("mesh").len(), 3);
        let moved = Peer { addresses: vec!["192.0.2.1:4433".into()], ..buoy.clone() };
        assert_eq!(directory.set_external("object", "mesh", moved.clone()), Ok(()));
        assert!(changes.peers.notified().now_or_never().is_some());
        assert_eq!(peers_for(2).get(&buoy.id), Some(&moved));
        assert_eq!(directory.bootstrap_peers("mesh")[0].id, buoy.id);
        directory.remove_external("object");
        let (revoked, _) = directory.revoked_since("mesh", RevocationCursor::default());
        assert_eq!((peers_for(1).len(), revoked.len()), (2, 0));
    }

    #[test]
    fn key_belongs_to_one_peer_of_a_mesh() {
        let directory = three_members();
        assert_eq!(directory.set_external("a", "mesh", peer(2)), Err(KeyInUse));
        assert_eq!(directory.set_external("a", "mesh", peer(9)), Ok(()));
        assert_eq!(directory.set_external("b", "mesh", peer(9)), Err(KeyInUse));
        assert_eq!(directory.set_external("a", "another", peer(9)), Ok(()));
        assert_eq!(directory.set_external("b", "mesh", peer(9)), Ok(()));
        directory.upsert("mesh", "pod-9".into(), Peer { addresses: vec!["10.9.9.9:1".into()], ..peer(9) }, Role::Full);
        assert_eq!(directory.peers_for("mesh", id(1), None, 16)[&id(9)].addresses, ["10.9.9.9:1"]);
    }

    #[test]
    fn external_nodes_leave_a_place_for_members() {
        let directory = PeerDirectory::default();
        (1..=40).for_each(|byte| directory.upsert("mesh", byte.to_string(), peer(byte), Role::Full));
        (101..=140).for_each(|byte| directory.set_external(&byte.to_string(), "mesh", peer(byte)).unwrap());
        for byte in 1..=40 {
            let peers = directory.peers_for("mesh", id(byte), None, 16);
            assert!(peers.len() <= MAX_PEERS_PER_NODE && peers.keys().any(|id| id.0[0] <= 40), "{peers:?}");
        }
    }

    #[test]
    fn number_of_revocations_is_bounded() {
        let directory = PeerDirectory::default();
        for n in 0..5000_u32 {
            let mut id = [0; 32];
            id[..4].copy_from_slice(&n.to_be_bytes());
            let id = EndpointId(id);
            directory.upsert("mesh", n.to_string(), Peer { id, ..peer(1) }, Role::Full);
            directory.remove("mesh", &n.to_string(), &id);
        }
        let (revoked, _) = directory.revoked_since("mesh", RevocationCursor::default());
        assert_eq!(revoked.len(), MAX_REVOCATIONS);
    }
}
