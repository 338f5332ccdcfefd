//! The caches of all watched kinds, and lookups that combine them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use peat_operator_core::inject::Limits;
use peat_operator_core::mesh::{JoiningPod, KnownUids, MeshIndex, StorePod, Stores, ValidatedMesh, Written};
use peat_operator_core::names::{EndpointId, NamespacedName, store_name, store_ordinal};
use peat_operator_core::peer::status::joined_store;
use peat_operator_core::store::claim_ordinal;

use crate::peers::{PeerDirectory, SessionTable};
use crate::records::{
    ClaimRecord, DeliveryRecord, LimitRangeRecord, MeshRecord, MeshState, NamespaceRecord, NodeRecord, PeerRecord,
    PodRecord, QuotaRecord, SecretRecord, UninjectedPodRecord,
};
use crate::reflector::{Cache, Uid};

/// The meshes of a cluster.
#[derive(Debug, Default)]
struct Meshes {
    /// For injection.
    index: Arc<MeshIndex>,
    /// By the UID that their objects name.
    by_uid: BTreeMap<Uid, Arc<MeshRecord>>,
}

/// The caches of all watched kinds, and state derived from them.
#[derive(Debug, Default)]
pub struct Caches {
    /// PeatMeshes by their own UID. The objects of a mesh may name another: see [`Self::mesh`].
    pub mesh_objects: Arc<Cache<MeshRecord>>,
    /// Namespaces, by name.
    pub namespaces: Arc<Cache<NamespaceRecord>>,
    /// Kubernetes nodes with a zone, by name.
    pub nodes: Arc<Cache<NodeRecord>>,
    /// Injected pods, indexed by UID of the mesh.
    pub pods: Arc<Cache<PodRecord>>,
    /// Pods that request a sidecar and have none, indexed by namespace.
    pub uninjected_pods: Arc<Cache<UninjectedPodRecord>>,
    /// Secrets of certificate authorities, indexed by UID of the mesh.
    pub secrets: Arc<Cache<SecretRecord>>,
    /// PeatPeers, indexed by UID of the pod; those of external nodes by key of the mesh.
    pub peers: Arc<Cache<PeerRecord>>,
    /// PeatDeliveries, indexed by key of the mesh.
    pub deliveries: Arc<Cache<DeliveryRecord>>,
    /// Whether they are all known. The operator is ready without them, because their CRD may be missing.
    pub(crate) has_deliveries: std::sync::atomic::AtomicBool,
    /// Claims of stores, indexed by namespace.
    pub claims: Arc<Cache<ClaimRecord>>,
    /// LimitRanges, indexed by namespace.
    pub limit_ranges: Arc<Cache<LimitRangeRecord>>,
    /// ResourceQuotas, indexed by namespace.
    pub quotas: Arc<Cache<QuotaRecord>>,
    /// The peers of each mesh.
    pub directory: Arc<PeerDirectory>,
    /// The joined nodes.
    pub(crate) sessions: Arc<SessionTable>,
    meshes: RwLock<Meshes>,
    /// Held during a rebuild of `meshes`, which the webhook can read meanwhile.
    rebuilding: Mutex<()>,
}

impl Caches {
    /// A snapshot of the meshes for injection.
    pub fn mesh_index(&self) -> Arc<MeshIndex> {
        Arc::clone(&self.read_meshes().index)
    }

    /// The mesh that labels and names of objects call `uid`.
    pub fn mesh(&self, uid: &str) -> Option<Arc<MeshRecord>> {
        self.read_meshes().by_uid.get(uid).cloned()
    }

    /// All meshes.
    pub fn all_meshes(&self) -> Vec<Arc<MeshRecord>> {
        self.read_meshes().by_uid.values().cloned().collect()
    }

    /// The UIDs that objects of the mesh `key` name: that of the existing mesh, and those of earlier ones that still have
    /// an authority.
    pub(crate) fn mesh_uids(&self, key: &NamespacedName) -> BTreeSet<Uid> {
        let secrets = self.secrets.all();
        let earlier = secrets.iter().filter(|secret| secret.mesh.as_ref() == Some(key)).map(|s| s.mesh_uid.clone());
        let existing = self.all_meshes().into_iter().find(|mesh| mesh.key == *key).map(|mesh| mesh.uid.clone());
        earlier.chain(existing).collect()
    }

    fn read_meshes(&self) -> RwLockReadGuard<'_, Meshes> {
        self.meshes.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates [`Self::mesh`] and [`Self::mesh_index`] after a change of a PeatMesh or of an authority.
    pub(crate) fn rebuild_meshes(&self) {
        // Locked before the caches are read, so that the result of a later rebuild is never overwritten.
        let _rebuilding = self.rebuilding.lock().unwrap_or_else(PoisonError::into_inner);
        let objects = self.mesh_objects.all();
        let secrets = self.secrets.all();
        let pods = self.pods.all();
        let mut known = KnownUids::default();
        objects.iter().for_each(|object| known.add_object(&object.uid));
        secrets.iter().for_each(|secret| known.add_authority(&secret.mesh_uid, secret.mesh.as_ref()));
        for pod in &pods {
            if let Some(mesh) = &pod.mesh {
                known.add_pod(&pod.mesh_uid, mesh, pod.meta.creation_timestamp.as_ref());
            }
        }
        let mut index = MeshIndex::default();
        let mut by_uid = BTreeMap::new();
        for object in &objects {
            let uid = known.of_mesh(&object.key, &object.uid);
            let record = if uid == object.uid { Arc::clone(object) } else { Arc::new(object.with_adopted_uid(uid)) };
            match &record.state {
                MeshState::Valid(object, mesh) => {
                    index.insert(record.key.clone(), &object.spec, Ok(mesh.as_ref().clone()))
                }
                MeshState::Invalid(object, error) => index.insert(record.key.clone(), &object.spec, Err(error.clone())),
                MeshState::Unreadable(_) => {}
            }
            by_uid.insert(record.uid.clone(), record);
        }
        *self.meshes.write().unwrap_or_else(PoisonError::into_inner) = Meshes { index: Arc::new(index), by_uid };
    }

    /// The valid mesh with this UID, or the reason why there is none.
    pub fn valid_mesh(&self, uid: &str) -> Result<Arc<ValidatedMesh>, String> {
        let record = self.mesh(uid).ok_or_else(|| "it was deleted, create it again under its name".to_owned())?;
        match &record.state {
            MeshState::Valid(_, mesh) => Ok(Arc::clone(mesh)),
            MeshState::Invalid(_, error) => Err(error.to_string()),
            MeshState::Unreadable(error) => Err(error.clone()),
        }
    }

    /// PeatPeers of the pods of a mesh.
    pub fn pod_peers(&self, mesh_uid: &str) -> Vec<Arc<PeerRecord>> {
        let of_pods = self.peers.all().into_iter().filter(|record| record.object.spec.pod_ref.is_some());
        of_pods.filter(|record| record.object.spec.mesh_ref.uid.as_deref() == Some(mesh_uid)).collect()
    }

    /// Whether a PeatPeer registers a node for the pod with this UID.
    pub(crate) fn has_joined(&self, uid: &str) -> bool {
        self.peers.by_index(uid).iter().any(|peer| peer.registered_node().is_some())
    }

    /// The stores of a mesh, without what only the API server can tell.
    pub(crate) fn stores(&self, mesh: &ValidatedMesh) -> Stores {
        let name = store_name(&mesh.key.name);
        let claims = self.claims.by_index(&mesh.key.namespace);
        let claims = claims.iter().filter_map(|it| Some((claim_ordinal(&mesh.key, &it.claim.name)?, it.claim.clone())));
        let pods =
            self.store_pods(mesh).into_iter().filter_map(|(ordinal, pod)| self.live_store(ordinal, &pod)).collect();
        let claims = claims.collect();
        Stores { name, spec: mesh.persistence.clone(), pods, claims, written: Written::default() }
    }

    /// The state of a live store. Once its node has registered, the conditions of its PeatPeer add to it.
    fn live_store(&self, ordinal: i32, pod: &PodRecord) -> Option<(i32, StorePod)> {
        if !pod.is_live() {
            return None;
        }
        let store = pod.store.as_deref()?.clone();
        let peers = self.peers.by_index(&pod.uid);
        Some(match peers.iter().find(|peer| peer.registered_node().is_some()) {
            Some(peer) => (ordinal, joined_store(store, peer.conditions())),
            None => (ordinal, store),
        })
    }

    /// The pods of the stores of a mesh with their ordinals, also those that stop.
    pub(crate) fn store_pods(&self, mesh: &ValidatedMesh) -> Vec<(i32, Arc<PodRecord>)> {
        let pods = self.pods.by_index(&mesh.uid.0).into_iter().filter(|pod| pod.store.is_some());
        pods.filter_map(|pod| Some((store_ordinal(&mesh.key, &pod.namespace, &pod.name)?, pod))).collect()
    }

    /// The pod with this UID, if it has started and its node has not joined its mesh yet.
    pub(crate) fn joining_pod(&self, uid: &str) -> Option<JoiningPod> {
        let pod = self.pods.get(uid).filter(|pod| pod.is_live() && !self.has_joined(uid))?;
        let peers = self.peers.by_index(uid);
        // After a new installation, the PeatPeer is younger than the pod.
        let known_since = peers.first().and_then(|peer| peer.object.metadata.creation_timestamp.clone());
        let since = known_since.into_iter().fold(pod.started.clone()?, Ord::max);
        Some(JoiningPod { name: format!("{}/{}", pod.namespace, pod.name), since, problem: pod.dns_problem.clone() })
    }

    /// PeatPeers of the external nodes of a mesh.
    pub fn external_peers(&self, mesh: &NamespacedName) -> Vec<Arc<PeerRecord>> {
        self.peers.by_index(&mesh.to_string()).into_iter().filter(|record| record.is_external()).collect()
    }

    /// PeatPeers of the sites of a mesh.
    pub fn sites(&self, mesh: &NamespacedName) -> Vec<Arc<PeerRecord>> {
        self.peers.by_index(&mesh.to_string()).into_iter().filter(|record| record.is_site()).collect()
    }

    /// The resource version of the Secret with the authority of a mesh. `None` if there is none.
    pub(crate) fn authority_version(&self, mesh_uid: &str) -> Option<String> {
        self.secrets.by_index(mesh_uid).first().map(|secret| secret.version.clone())
    }

    /// Whether a PeatPeer registers this key for the pod in the mesh.
    pub(crate) fn is_registered(&self, mesh_uid: &str, pod_uid: &str, id: &EndpointId) -> bool {
        let records = self.peers.by_index(pod_uid);
        records.iter().filter_map(|record| record.registered_node()).any(|n| n.mesh_uid == mesh_uid && n.peer.id == *id)
    }

    /// A namespace. One that is not cached yet has no labels and annotations.
    pub fn namespace(&self, name: &str) -> Arc<NamespaceRecord> {
        let unknown = || NamespaceRecord {
            name: name.to_owned(),
            uid: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            is_terminating: false,
        };
        self.namespaces.get(name).unwrap_or_else(|| Arc::new(unknown()))
    }

    /// What a namespace allows its pods.
    pub fn limits(&self, namespace: &str) -> Limits {
        Limits {
            ranges: self.limit_ranges.by_index(namespace).iter().flat_map(|range| range.items.clone()).collect(),
            quotas: self.quotas.by_index(namespace).iter().map(|record| record.quota.clone()).collect(),
            must_fit_now: false,
        }
    }

    /// The zone of the Kubernetes node that `pod` runs on, if known.
    pub fn zone_of(&self, pod: &PodRecord) -> Option<String> {
        Some(self.nodes.get(pod.node.as_ref()?)?.zone.clone())
    }

    /// Whether `mesh` admits pods of this namespace.
    pub fn admits(&self, mesh: &ValidatedMesh, namespace: &str) -> bool {
        mesh.admits(namespace, &self.namespace(namespace).labels)
    }
}
