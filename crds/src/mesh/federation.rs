//! `spec.expose`, `spec.join` and `spec.exchange`: a mesh as a hub of sites, or as one of them.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A UDP Service for each store, at which sites reach the mesh.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ExposeSpec {
    /// Type of the Services.
    #[serde(rename = "type", default)]
    pub kind: ServiceType,

    /// The port of the first store; the others get the next ones. The default is 11204 for LoadBalancer, and Kubernetes
    /// chooses for NodePort. A load balancer keeps the first port if it has it already, or if `addresses` names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65528))]
    pub port: Option<i32>,

    /// The public `host:port` of the first store, of the second, and so on. By default the operator reads them from the
    /// Services. Write DNS names here if addresses may change while sites are offline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 7),
        inner(length(min = 3, max = 262), regex(pattern = r"^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[1-9][0-9]{0,4}$"))
    )]
    pub addresses: Vec<String>,

    /// A second `host:port` for the first store, for the second, and so on. Sites dial these too, even if nothing
    /// answers there yet. Name the addresses of a standby cluster, so that sites find the hub once it is restored
    /// there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 7),
        inner(length(min = 3, max = 262), regex(pattern = r"^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[1-9][0-9]{0,4}$"))
    )]
    pub standby_addresses: Vec<String>,

    /// Annotations of the Services, such as those that choose a load balancer for UDP.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,

    /// Further annotations for the Service of the first store, of the second, and so on, such as a reserved address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7))]
    pub store_annotations: Vec<BTreeMap<String, String>>,

    /// `spec.loadBalancerClass` of the Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,

    /// A relay for sites whose networks block UDP. Invitations name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<RelaySpec>,
}

/// The type of a Service.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceType {
    /// An address for each store.
    #[default]
    LoadBalancer,
    /// A port on the Kubernetes nodes for each store.
    NodePort,
}

/// The relay that the stores use. A change restarts them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct RelaySpec {
    /// `https://host[:port]`, or `http://` in a trusted network.
    #[schemars(length(max = 300), regex(pattern = r"^https?://(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?/?$"))]
    pub url: String,
    /// CA certificates of the relay, PEM. Defaults to those that browsers trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096), regex(pattern = r"^-----BEGIN CERTIFICATE-----"))]
    pub ca: Option<String>,
}

/// The hub of which this mesh is a site.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct JoinSpec {
    /// A Secret in the operator's namespace with the text of `kubectl peat invite` under the key `invitation`, and the
    /// annotation `peat.mesh/mesh: <namespace>/<name>` of this mesh. It may be deleted once the mesh has joined.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub invitation_secret_name: String,

    /// The relay of the hub. It needs `spec.persistence`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<RelaySpec>,

    /// The web proxy through which the stores reach that relay. Defaults to the value `proxy` of the operator's chart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxySpec>,

    /// Send nothing to the hub or its relay. The pods go on syncing with each other, and none restarts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub radio_silence: bool,

    /// Keep radio silence until this time, by the operator's clock. `radioSilence: true` keeps it indefinitely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub radio_silence_until: Option<Time>,
}

/// A web proxy. A change restarts the stores.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ProxySpec {
    /// `http://host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 300), regex(pattern = r"^http://(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?/?$"))]
    pub url: Option<String>,
    /// A Secret in the namespace of the mesh with `http://name:password@host:port` under the key `url`. It replaces
    /// `url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
    /// CA certificates of a proxy that inspects TLS, PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16384), regex(pattern = r"^-----BEGIN CERTIFICATE-----"))]
    pub ca: Option<String>,
}

/// The collections that pass between this cluster and its hub or sites.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ExchangeSpec {
    /// The collections that may leave the cluster, at most 32. Defaults to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 63), regex(pattern = r"^[^:*\x00-\x1f\x7f-\x9f]+$")))]
    pub send: Option<Vec<String>>,
    /// The collections that may enter the cluster, at most 32. Defaults to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 63), regex(pattern = r"^[^:*\x00-\x1f\x7f-\x9f]+$")))]
    pub receive: Option<Vec<String>>,
    /// The collections that never leave the cluster, at most 32. A restricted site may write any document in them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 63), regex(pattern = r"^[^:*\x00-\x1f\x7f-\x9f]+$")))]
    pub local: Vec<String>,
}

/// A mesh that admits sites.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct HubStatus {
    /// The addresses that sites dial.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub addresses: Vec<String>,
    /// The public part of every invitation: keys of the CA, gateways and relay. In hexadecimal digits.
    pub descriptor: String,
    /// The number of sites that have joined and are suspended, because their PeatPeers were deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_count: Option<i64>,
    /// The names of the first 100 suspended sites. `kubectl peat resume` admits them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub suspended: Vec<String>,
}

/// A mesh that a hub has certified.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct JoinStatus {
    /// The first key of the hub's CA, in hexadecimal digits.
    pub hub: String,
    /// The name of this site at the hub.
    pub site: String,
    /// When its certificate expires (RFC 3339). It renews the certificate automatically, even after that time.
    pub certificate_not_after: String,
    /// Whether it may write orders and collection policies.
    pub may_order: bool,
}

/// Writes and deletes of a site that its hub has not confirmed.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct NotAtHub {
    /// The number of documents.
    pub documents: i64,
    /// When the oldest of those writes was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Time>,
    /// Why the hub has not confirmed them: InTransit, Offline, SyncOff, RefusedByPolicy, NotHeld, PeerDiskFull,
    /// PeerDiskFailed, PeerMemory, OverBudget, LinkBudget, Clock, EarlierRelease or Other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The pod that dials the hub and has sent this report.
    pub pod: String,
    /// When the operator wrote this report.
    pub reported_at: Time,
}
