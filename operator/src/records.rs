//! The parts of watched objects that the operator keeps in its caches.
//!
//! Each function returns the UID of an object and its record, or no record if the cache leaves the object out.
//! A PeatMesh or PeatPeer that the Rust types cannot parse does not stop the watch.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ContainerStatus, LimitRange, LimitRangeItem, Namespace, Node, PersistentVolumeClaim, Pod, ResourceQuota, Secret,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, OwnerReference, Time};
use kube::ResourceExt;
use kube::core::{DeserializeGuard, PartialObjectMeta};
use peat_crds::names::{annotation, env, label, sidecar};
use peat_crds::peer::PeerType;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::discovery::Peer;
use peat_operator_core::inject::Quota;
use peat_operator_core::mesh::{
    NamespaceView, StoreClaim, StorePod, ValidateError, ValidatedMesh, dns_problem, store_problem, validate,
};
use peat_operator_core::names::{NamespacedName, is_store};
use peat_operator_core::peer::{self, PeerKind, ValidatedPeer};
use peat_operator_core::replacement::has_never_started;
use peat_proto::membership::UNCONFIRMED_PREFIX;

use crate::reflector::{Indexed, Uid};

/// The label by which a StatefulSet records the template of a pod.
const REVISION_LABEL: &str = "controller-revision-hash";

/// A PeatMesh.
#[derive(Debug, Clone, PartialEq)]
pub struct MeshRecord {
    /// UID of the object, or of an earlier one that this mesh continues: see [`MeshRecord::with_adopted_uid`].
    pub uid: Uid,
    /// Namespace and name.
    pub key: NamespacedName,
    /// The object, and whether it is valid.
    pub state: MeshState,
}

/// Whether a PeatMesh is valid.
#[derive(Debug, Clone, PartialEq)]
pub enum MeshState {
    /// The Rust types cannot parse it, for this reason.
    Unreadable(String),
    /// A field is invalid.
    Invalid(Box<PeatMesh>, ValidateError),
    /// It is valid.
    Valid(Box<PeatMesh>, Arc<ValidatedMesh>),
}

/// A namespace, cached by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceRecord {
    /// Name.
    pub name: String,
    /// UID. None if the namespace is not cached yet.
    pub uid: Option<Uid>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The annotations that the operator reads.
    pub annotations: BTreeMap<String, String>,
    /// The namespace is being deleted, so that nothing can be created in it.
    pub is_terminating: bool,
}

/// An injected pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodRecord {
    /// UID.
    pub uid: Uid,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Its service account.
    pub service_account: String,
    /// UID of the mesh.
    pub mesh_uid: Uid,
    /// The mesh that the sidecar was injected for.
    pub mesh: Option<NamespacedName>,
    /// Annotations and labels of Peat, and the timestamps of creation and deletion.
    pub meta: ObjectMeta,
    /// IP addresses. Empty until the kubelet has assigned them.
    pub addresses: Vec<IpAddr>,
    /// Kubernetes node that the pod runs on.
    pub node: Option<String>,
    /// When the kubelet accepted the pod.
    pub started: Option<Time>,
    /// Why the pod cannot resolve the operator's Service, if its spec tells.
    pub dns_problem: Option<String>,
    /// The phase is Succeeded or Failed: no container will run again.
    pub is_finished: bool,
    /// What the pod tells of a store, if it is one.
    pub store: Option<Box<StorePod>>,
    /// When its sidecar ended with writes that no peer had confirmed, and what it said.
    pub loss: Option<Box<(Time, String)>>,
    /// Its data ends with it, and the kubelet has not reported how its sidecar ended.
    pub has_unreported_data: bool,
    /// Its sidecar runs, and keeps the store in a volume, where a later pod of the same name finds it.
    pub has_ready_store_volume: bool,
    /// False while it has never started, unless it has a volume for its documents.
    pub may_have_documents: bool,
    /// Its controller, while the pod has never started, if that would replace it.
    pub unstarted_owner: Option<Box<OwnerReference>>,
}

/// The claim of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimRecord {
    /// Namespace.
    pub namespace: String,
    /// The claim.
    pub claim: StoreClaim,
}

/// A LimitRange.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitRangeRecord {
    /// Namespace.
    pub namespace: String,
    /// Its limits.
    pub items: Vec<LimitRangeItem>,
}

/// A ResourceQuota.
#[derive(Debug, Clone, PartialEq)]
pub struct QuotaRecord {
    /// Namespace.
    pub namespace: String,
    /// Its limits and their use.
    pub quota: Quota,
}

/// A pod that requests a sidecar and has none.
#[derive(Debug, Clone, PartialEq)]
pub struct UninjectedPodRecord {
    /// UID.
    pub uid: Uid,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Annotations and labels of Peat, and the timestamps of creation and deletion.
    pub meta: ObjectMeta,
    /// The controller that created the pod, such as a ReplicaSet.
    pub owner: Option<OwnerReference>,
}

/// A PeatPeer.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerRecord {
    /// UID.
    pub uid: Uid,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID of its pod, or `namespace/name` of its mesh for external nodes and sites.
    pub index_key: String,
    /// The object, without managed fields.
    pub object: PeatPeer,
}

/// A PeatDelivery.
#[derive(Debug, Clone, PartialEq)]
pub struct DeliveryRecord {
    /// UID.
    pub uid: Uid,
    /// `namespace/name` of its mesh.
    pub mesh: String,
    /// The object, without managed fields.
    pub object: peat_crds::PeatDelivery,
}

impl Indexed for DeliveryRecord {
    const CACHE_NAME: &'static str = "deliveries";

    fn index_key(&self) -> Option<&str> {
        Some(&self.mesh)
    }
}

/// The record of a PeatDelivery.
pub fn delivery(mut object: peat_crds::PeatDelivery) -> (Uid, Option<DeliveryRecord>) {
    object.managed_fields_mut().clear();
    let mesh = format!("{}/{}", object.namespace().unwrap_or_default(), object.spec.mesh_ref.name);
    let uid = object.uid().unwrap_or_default();
    (uid.clone(), Some(DeliveryRecord { uid, mesh, object }))
}

/// A registered node in a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredNode {
    /// UID of the mesh.
    pub mesh_uid: Uid,
    /// UID of the pod.
    pub pod_uid: Uid,
    /// Its key and addresses.
    pub peer: Peer,
}

/// A Kubernetes node with a zone, cached by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// Zone.
    pub zone: String,
}

/// The Secret of a mesh's certificate authority, without its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretRecord {
    /// UID of the mesh.
    pub mesh_uid: Uid,
    /// Namespace and name of the mesh. `None` if the Secret was restored without its annotation.
    pub mesh: Option<NamespacedName>,
    /// Resource version.
    pub version: String,
}

/// The record of a PeatMesh.
pub fn mesh(DeserializeGuard(parsed): DeserializeGuard<PeatMesh>) -> (Uid, Option<MeshRecord>) {
    let meta = match &parsed {
        Ok(mesh) => &mesh.metadata,
        Err(invalid) => &invalid.metadata,
    };
    let uid = meta.uid.clone().unwrap_or_default();
    let key = NamespacedName::new(meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default());
    let state = match parsed {
        Err(invalid) => MeshState::Unreadable(invalid.error),
        Ok(mut mesh) => {
            mesh.managed_fields_mut().clear();
            match validate(&mesh) {
                Ok(valid) => MeshState::Valid(Box::new(mesh), Arc::new(valid)),
                Err(error) => MeshState::Invalid(Box::new(mesh), error),
            }
        }
    };
    (uid.clone(), Some(MeshRecord { uid, key, state }))
}

/// The record of a namespace.
pub fn namespace(object: PartialObjectMeta<Namespace>) -> (Uid, Option<NamespaceRecord>) {
    let name = object.name_any();
    let is_terminating = object.metadata.deletion_timestamp.is_some();
    let mut annotations = object.metadata.annotations.unwrap_or_default();
    annotations.retain(|key, _| key == annotation::INJECT || key == annotation::OPENSHIFT_USERS);
    let labels = object.metadata.labels.unwrap_or_default();
    (name.clone(), Some(NamespaceRecord { name, uid: object.metadata.uid, labels, annotations, is_terminating }))
}

/// The record of a Kubernetes node, if it has a zone.
pub fn node(object: PartialObjectMeta<Node>) -> (Uid, Option<NodeRecord>) {
    let zone = object.labels().get(label::ZONE).filter(|zone| !zone.is_empty()).cloned();
    (object.name_any(), zone.map(|zone| NodeRecord { zone }))
}

/// The record of a certificate authority's Secret.
pub fn secret(object: PartialObjectMeta<Secret>) -> (Uid, Option<SecretRecord>) {
    let version = object.resource_version().unwrap_or_default();
    let mesh = object.annotations().get(annotation::MESH).and_then(|mesh| parse_key(mesh));
    let mesh_uid = object.labels().get(label::MESH_UID).cloned();
    (object.uid().unwrap_or_default(), mesh_uid.map(|mesh_uid| SecretRecord { mesh_uid, mesh, version }))
}

/// The record of a store's claim.
pub fn claim(object: PersistentVolumeClaim) -> (Uid, Option<ClaimRecord>) {
    let record = ClaimRecord { namespace: object.namespace().unwrap_or_default(), claim: StoreClaim::from(&object) };
    (object.uid().unwrap_or_default(), Some(record))
}

/// The record of a LimitRange.
pub fn limit_range(object: LimitRange) -> (Uid, Option<LimitRangeRecord>) {
    let uid = object.uid().unwrap_or_default();
    let namespace = object.namespace().unwrap_or_default();
    (uid, object.spec.map(|spec| LimitRangeRecord { namespace, items: spec.limits }))
}

/// The record of a ResourceQuota.
pub fn quota(object: ResourceQuota) -> (Uid, Option<QuotaRecord>) {
    let uid = object.uid().unwrap_or_default();
    let namespace = object.namespace().unwrap_or_default();
    (uid, Some(QuotaRecord { namespace, quota: object.into() }))
}

/// Whether the condition `Ready` of a pod is true.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// The record of an injected pod.
pub fn pod(pod: Pod) -> (Uid, Option<PodRecord>) {
    let uid = pod.uid().unwrap_or_default();
    let Some(mesh_uid) = pod.labels().get(label::MESH_UID).cloned() else { return (uid, None) };
    let meta = trimmed(&pod.metadata);
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    let is_store = pod.labels().contains_key(label::STORE);
    let revision = pod.labels().get(REVISION_LABEL).cloned();
    let has_lasting_name =
        pod.metadata.generate_name.is_none() || pod.owner_references().iter().any(|owner| owner.kind == "StatefulSet");
    let has_store_volume = has_lasting_name && pod.annotations().contains_key(annotation::STORE_VOLUME);
    let unstarted_owner = unstarted_owner(&pod).cloned().map(Box::new);
    let spec = pod.spec.unwrap_or_default();
    let status = pod.status.unwrap_or_default();
    let sidecar = status.init_container_statuses.iter().flatten().find(|found| found.name == sidecar::CONTAINER);
    let may_have_documents = is_store || has_store_volume || !has_never_started(&status);
    let has_ready_store_volume = has_store_volume && sidecar.is_some_and(|sidecar| sidecar.ready);
    let is_finished = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    // A sidecar that restarts in its pod finds its data again.
    let is_ending = is_finished || meta.deletion_timestamp.is_some();
    let loss = if is_ending { sidecar.and_then(loss) } else { None };
    let is_unreported = sidecar.and_then(|sidecar| sidecar.state.as_ref()).is_some_and(|state| {
        let ended = state.terminated.as_ref();
        state.running.is_some() || ended.is_some_and(|ended| ended.reason.as_deref() == Some("ContainerStatusUnknown"))
    });
    let user = spec.security_context.as_ref().and_then(|context| context.fs_group).unwrap_or(sidecar::UID);
    let store = is_store.then(|| StorePod { problem: store_problem(&status, user), revision, ..StorePod::default() });
    let mut containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let sidecar = containers.find(|container| container.name == sidecar::CONTAINER);
    let mut vars = sidecar.into_iter().flat_map(|container| container.env.iter().flatten());
    let mesh = vars.find(|var| var.name == env::MESH_NAME);
    let mut addresses: Vec<IpAddr> =
        status.pod_ips.unwrap_or_default().iter().filter_map(|ip| ip.ip.parse().ok()).collect();
    if let Some(ip) = status.pod_ip.and_then(|ip| ip.parse().ok()).filter(|ip| !addresses.contains(ip)) {
        addresses.push(ip);
    }
    let record = PodRecord {
        uid: uid.clone(),
        namespace,
        name,
        mesh_uid,
        mesh: mesh.and_then(|var| parse_key(var.value.as_deref()?)),
        meta,
        addresses,
        dns_problem: dns_problem(&spec),
        service_account: spec.service_account_name.unwrap_or_else(|| "default".to_owned()),
        node: spec.node_name,
        started: status.start_time,
        is_finished,
        store: store.map(Box::new),
        loss: loss.map(Box::new),
        has_unreported_data: is_unreported && !has_store_volume,
        has_ready_store_volume,
        may_have_documents,
        unstarted_owner,
    };
    (uid, Some(record))
}

/// The controller of a pod that has never started. None for the pod of a Job, whose eviction would count as a failure.
pub(crate) fn unstarted_owner(pod: &Pod) -> Option<&OwnerReference> {
    let is_replaced = pod.spec.as_ref()?.restart_policy.as_deref() == Some("Always");
    if !is_replaced || !has_never_started(pod.status.as_ref()?) {
        return None;
    }
    pod.owner_references().iter().find(|owner| owner.controller == Some(true))
}

/// Reads the termination message of a sidecar.
fn loss(sidecar: &ContainerStatus) -> Option<(Time, String)> {
    let ended = sidecar.state.as_ref()?.terminated.as_ref()?;
    let text = ended.message.as_deref()?.strip_prefix(UNCONFIRMED_PREFIX)?;
    Some((ended.finished_at.clone()?, text.to_owned()))
}

/// The record of a pod without a sidecar, if it requests one or the webhook could not inject it.
pub fn uninjected_pod(pod: PartialObjectMeta<Pod>) -> (Uid, Option<UninjectedPodRecord>) {
    let uid = pod.uid().unwrap_or_default();
    let requests_sidecar = pod.annotations().get(annotation::INJECT).is_some_and(|value| value != "false");
    let record =
        (requests_sidecar || pod.annotations().contains_key(annotation::STATUS)).then(|| UninjectedPodRecord {
            uid: uid.clone(),
            namespace: pod.namespace().unwrap_or_default(),
            name: pod.name_any(),
            meta: trimmed(&pod.metadata),
            owner: pod.owner_references().iter().find(|owner| owner.controller == Some(true)).cloned(),
        });
    (uid, record)
}

/// Parses `namespace/name`.
fn parse_key(text: &str) -> Option<NamespacedName> {
    text.split_once('/').map(|(namespace, name)| NamespacedName::new(namespace, name))
}

/// Reduces metadata to the annotations and labels of Peat, and the timestamps of creation and deletion.
fn trimmed(meta: &ObjectMeta) -> ObjectMeta {
    let peat_entries = |map: &Option<BTreeMap<String, String>>| {
        let entries = map.iter().flatten().filter(|(key, _)| key.starts_with("peat.mesh/"));
        Some(entries.map(|(key, value)| (key.clone(), value.clone())).collect())
    };
    ObjectMeta {
        annotations: peat_entries(&meta.annotations),
        labels: peat_entries(&meta.labels),
        creation_timestamp: meta.creation_timestamp.clone(),
        deletion_timestamp: meta.deletion_timestamp.clone(),
        ..ObjectMeta::default()
    }
}

/// The record of a PeatPeer. One that the Rust types cannot parse is logged and left out.
pub fn peat_peer(DeserializeGuard(parsed): DeserializeGuard<PeatPeer>) -> (Uid, Option<PeerRecord>) {
    match parsed {
        Ok(mut object) => {
            object.managed_fields_mut().clear();
            let uid = object.uid().unwrap_or_default();
            let namespace = object.namespace().unwrap_or_default();
            let name = object.name_any();
            let mesh = &object.spec.mesh_ref;
            let index_key = match &object.spec.pod_ref {
                Some(pod) => pod.uid.clone(),
                None => NamespacedName::new(&mesh.namespace, &mesh.name).to_string(),
            };
            (uid.clone(), Some(PeerRecord { uid, namespace, name, index_key, object }))
        }
        Err(invalid) => {
            let namespace = invalid.metadata.namespace;
            let name = invalid.metadata.name;
            tracing::warn!(?namespace, ?name, error = invalid.error, "cannot parse a PeatPeer, ignoring it");
            (invalid.metadata.uid.unwrap_or_default(), None)
        }
    }
}

impl MeshRecord {
    /// Whether both are valid, and differ at most in status and metadata.
    pub fn has_spec_of(&self, other: &Self) -> bool {
        matches!((&self.state, &other.state), (MeshState::Valid(_, one), MeshState::Valid(_, other)) if one == other)
    }

    /// The record under the UID of an earlier PeatMesh, which the objects of the mesh still name.
    pub fn with_adopted_uid(&self, uid: &str) -> Self {
        let mut record = Self { uid: uid.to_owned(), ..self.clone() };
        if let MeshState::Valid(_, mesh) = &mut record.state {
            *mesh = Arc::new(mesh.as_ref().clone().with_adopted_uid(uid));
        }
        record
    }
}

impl Indexed for MeshRecord {
    const CACHE_NAME: &'static str = "meshes";

    fn index_key(&self) -> Option<&str> {
        Some(&self.key.namespace)
    }
}

impl NamespaceRecord {
    /// Borrows the record for injection.
    pub fn view(&self) -> NamespaceView<'_> {
        NamespaceView { name: &self.name, labels: &self.labels, annotations: &self.annotations }
    }
}

impl Indexed for NamespaceRecord {
    const CACHE_NAME: &'static str = "namespaces";

    fn index_key(&self) -> Option<&str> {
        None
    }
}

impl Indexed for NodeRecord {
    const CACHE_NAME: &'static str = "nodes";

    fn index_key(&self) -> Option<&str> {
        None
    }
}

impl Indexed for SecretRecord {
    const CACHE_NAME: &'static str = "authorities";

    fn index_key(&self) -> Option<&str> {
        Some(&self.mesh_uid)
    }
}

impl Indexed for ClaimRecord {
    const CACHE_NAME: &'static str = "claims of stores";

    fn index_key(&self) -> Option<&str> {
        Some(&self.namespace)
    }
}

impl Indexed for LimitRangeRecord {
    const CACHE_NAME: &'static str = "limit ranges";

    fn index_key(&self) -> Option<&str> {
        Some(&self.namespace)
    }
}

impl Indexed for QuotaRecord {
    const CACHE_NAME: &'static str = "quotas";

    fn index_key(&self) -> Option<&str> {
        Some(&self.namespace)
    }
}

impl PodRecord {
    /// Whether the pod has neither ended nor is being deleted.
    pub fn is_live(&self) -> bool {
        !self.is_finished && self.meta.deletion_timestamp.is_none()
    }
}

impl Indexed for PodRecord {
    const CACHE_NAME: &'static str = "pods";

    fn index_key(&self) -> Option<&str> {
        Some(&self.mesh_uid)
    }
}

impl UninjectedPodRecord {
    /// Whether the webhook refused the sidecar. The pod may also be older than its request.
    pub fn was_refused(&self) -> bool {
        let annotations = self.meta.annotations.as_ref();
        self.meta.deletion_timestamp.is_none() && annotations.is_some_and(|all| all.contains_key(annotation::STATUS))
    }
}

impl Indexed for UninjectedPodRecord {
    const CACHE_NAME: &'static str = "pods without a sidecar";

    fn index_key(&self) -> Option<&str> {
        Some(&self.namespace)
    }
}

impl Indexed for PeerRecord {
    const CACHE_NAME: &'static str = "peers";

    fn index_key(&self) -> Option<&str> {
        Some(self.index_key.as_str())
    }
}

impl PeerRecord {
    /// Whether the node runs outside the cluster.
    pub fn is_external(&self) -> bool {
        self.object.spec.kind == PeerType::External
    }

    /// Whether it admits a site.
    pub fn is_site(&self) -> bool {
        self.object.spec.kind == PeerType::Site
    }

    /// Whether the node is a store of its mesh.
    pub fn is_store(&self) -> bool {
        let mesh = NamespacedName::new(&self.object.spec.mesh_ref.namespace, &self.object.spec.mesh_ref.name);
        self.object.spec.pod_ref.as_ref().is_some_and(|pod| is_store(&mesh, &self.namespace, &pod.name))
    }

    /// Whether it is that of a machine which has used a shared invitation.
    pub fn has_enrolled(&self) -> bool {
        self.object.labels().contains_key(label::INVITATION)
    }

    /// Whether the node holds less than its mesh.
    pub fn is_partial(&self) -> bool {
        self.object.labels().contains_key(label::PARTIAL)
    }

    /// The conditions in its status.
    pub fn conditions(&self) -> &[Condition] {
        self.object.status.as_ref().map_or(&[], |status| &status.conditions)
    }

    /// Whether a condition is false.
    pub fn is_unmet(&self, kind: &str) -> bool {
        self.conditions().iter().any(|condition| condition.type_ == kind && condition.status == "False")
    }

    /// The registered node of a pod. `None` for external nodes, and before the node registers.
    pub fn registered_node(&self) -> Option<RegisteredNode> {
        let ValidatedPeer { mesh_uid, kind, announced, .. } = peer::validate(&self.object).ok()?;
        match kind {
            PeerKind::Pod { name: _, uid } => {
                Some(RegisteredNode { mesh_uid: mesh_uid?.0, pod_uid: uid, peer: announced? })
            }
            PeerKind::External | PeerKind::Site => None,
        }
    }
}
