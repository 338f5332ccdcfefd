//! The custom resource `PeatPeer`: the record of one node of a mesh.
//!
//! The operator writes a pod's PeatPeer three times: when it creates, registers and deletes it. Link state and
//! certificates change too often for the API server and are in metrics.

pub mod site;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use site::{SiteConnection, SiteHealth, SiteSpec, SiteStatus};

/// Maximum number of addresses of a peer.
pub const MAX_ADDRESSES: usize = 8;

/// The identity of a peer.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "peat.mesh",
    version = "v1alpha1",
    kind = "PeatPeer",
    plural = "peatpeers",
    shortname = "pp",
    category = "peat",
    namespaced,
    status = "PeatPeerStatus",
    derive = "PartialEq",
    doc = "A node of a mesh. The operator creates one for each pod; `kubectl peat invite` creates one of type Site for a cluster or machine outside.",
    label("app.kubernetes.io/name", "peat-crds"),
    label("app.kubernetes.io/part-of", "peat"),
    selectable = ".spec.meshRef.name",
    selectable = ".spec.meshRef.uid",
    selectable = ".spec.podRef.uid",
    selectable = ".status.phase",
    printcolumn(name = "Mesh", type_ = "string", json_path = ".spec.meshRef.name"),
    printcolumn(
        name = "Endpoint",
        type_ = "string",
        json_path = ".status.summary.endpoint",
        description = "First 10 digits of the endpoint ID"
    ),
    printcolumn(name = "Node", type_ = "string", json_path = ".status.nodeName"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Connected", type_ = "string", json_path = ".status.conditions[?(@.type=='Connected')].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Endpoint ID", type_ = "string", json_path = ".status.endpointID", priority = 1),
    printcolumn(name = "Addresses", type_ = "string", json_path = ".status.summary.addresses", priority = 1),
    // On the root object, because a rule on the status or its fields is not evaluated when these are removed.
    validation = Rule::new(
        "!has(oldSelf.status) || !has(oldSelf.status.endpointID) || (has(self.status) && \
         has(self.status.endpointID) && self.status.endpointID == oldSelf.status.endpointID)"
    ).message("status.endpointID is written once and then neither changed nor removed; delete this PeatPeer and let the node register again")
)]
#[x_kube(
    validation = Rule::new("self.type == oldSelf.type")
        .message("type cannot change; delete this PeatPeer and create one of the other type"),
    validation = Rule::new("has(self.podRef) == (self.type == 'Pod')")
        .message("podRef goes with type: Pod, and only with it; for a node outside the cluster write type: External and external"),
    validation = Rule::new("has(self.external) == (self.type == 'External')")
        .message("external goes with type: External, and only with it; write external.endpointID and external.addresses"),
    validation = Rule::new("has(self.site) == (self.type == 'Site')")
        .message("site goes with type: Site, and only with it; kubectl peat invite --manifest writes such a PeatPeer"),
    validation = Rule::new("self.type != 'Pod' || has(self.meshRef.uid)")
        .message("a peer of type Pod names its mesh by UID too; write meshRef.uid, as in metadata.uid of the PeatMesh")
)]
#[serde(rename_all = "camelCase")]
pub struct PeatPeerSpec {
    /// Pod: a pod of this cluster, created by the operator. Site: a cluster or machine that the mesh admits. External:
    /// the address of a node outside that pods dial. Immutable.
    #[serde(rename = "type")]
    pub kind: PeerType,

    /// The mesh that the peer belongs to. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("meshRef cannot change; delete this PeatPeer and create one for the other mesh"))]
    pub mesh_ref: MeshRef,

    /// The pod that the peer runs in. Required with `type: Pod`. Immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("podRef cannot change; the operator creates a new PeatPeer for a new pod"))]
    pub pod_ref: Option<PodRef>,

    /// Key and addresses of the node. Required with `type: External`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalPeer>,

    /// The site that the mesh admits under this PeatPeer's name. Required with `type: Site`, which needs the verb
    /// `federate` for the mesh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteSpec>,
}

/// What kind of node a peer is.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerType {
    /// A pod of this cluster.
    Pod,
    /// A node outside the cluster.
    External,
    /// A cluster or machine that the mesh admits.
    Site,
}

/// The mesh of a peer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct MeshRef {
    /// Namespace of the PeatMesh.
    #[schemars(length(min = 1, max = 63))]
    pub namespace: String,
    /// Name of the PeatMesh.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// `metadata.uid` of the PeatMesh. Without it (not for type Pod), the peer belongs to whichever PeatMesh has this
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub uid: Option<String>,
}

/// The pod of a peer, in the namespace of the PeatPeer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PodRef {
    /// Name of the pod.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// `metadata.uid` of the pod. Pods of a StatefulSet reuse names.
    #[schemars(length(min = 1, max = 63))]
    pub uid: String,
}

/// Key and addresses of a node outside the cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ExternalPeer {
    /// Ed25519 public key of the node, 64 lower-case hexadecimal digits, as `peat-node id` prints it. Immutable.
    #[serde(rename = "endpointID")]
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-f]{64}$"))]
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("external.endpointID cannot change: another key is another peer; delete this PeatPeer and create one"))]
    pub endpoint_id: String,

    /// UDP addresses at which the node accepts QUIC, as `ip:port` or `host:port`; at most 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 3, max = 262), regex(pattern = r"^[^\s]+:[0-9]{1,5}$")))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub addresses: Vec<String>,

    /// URL of the relay through which the node can be reached. Required if there are no addresses.
    #[serde(rename = "relayURL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^\s]+$"))]
    pub relay_url: Option<String>,
}

/// The observed state of a peer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PeatPeerStatus {
    /// `metadata.generation` of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the peer. Empty until the node registers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<PeerPhase>,

    /// Conditions of the types Registered (the node proved possession of its key) and Ready (the operator announces the
    /// peer to other nodes, or the site has a certificate). Sites also have Connected. Stores have Synced, and Drained
    /// before the operator removes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Ed25519 public key of the node, 64 lower-case hexadecimal digits. Never changes once set.
    #[serde(rename = "endpointID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-f]{64}$"))]
    pub endpoint_id: Option<String>,

    /// UDP addresses at which the node accepts QUIC, as `ip:port`; at most 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 3, max = 262)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub addresses: Vec<String>,

    /// URL of the relay through which the node can be reached.
    #[serde(rename = "relayURL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub relay_url: Option<String>,

    /// Kubernetes node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,

    /// Zone of the Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,

    /// Version of `peat-node` that registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_version: Option<String>,

    /// Key and certificate of a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteStatus>,

    /// The last connection of a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<SiteConnection>,

    /// The health that a site has last reported. Sites of earlier releases report nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<SiteHealth>,

    /// The state of each PeatDelivery that selects this site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub deliveries: Vec<crate::delivery::SiteDelivery>,

    /// Values of the columns of `kubectl get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<PeerSummary>,
}

/// Phase of a peer; empty until the node registers. Registered: the operator announces the peer to other nodes.
/// Rejected: the PeatPeer cannot be used, see its conditions.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerPhase {
    /// A site is invited, and has not joined yet.
    Pending,
    /// The node proved its key, or the PeatPeer is of type External and valid.
    Registered,
    /// The PeatPeer cannot be used. This lasts until the PeatPeer or its mesh changes.
    Rejected,
}

/// Values of the columns of `kubectl get peatpeers`.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PeerSummary {
    /// First 10 digits of the endpoint ID.
    pub endpoint: String,
    /// Addresses, comma separated.
    pub addresses: String,
}
