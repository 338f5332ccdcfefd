//! The custom resource `PeatMesh`: a mesh of pods that share documents.

pub mod federation;
mod persistence;
mod pod_rights;
mod profile;
mod registry;
mod resources;
pub mod sidecar;
pub mod status;
mod updates;

use k8s_openapi::apimachinery::pkg::{
    api::resource::Quantity,
    apis::meta::v1::{Condition, LabelSelector},
};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{names, schema};
use federation::{ExchangeSpec, ExposeSpec, JoinSpec};
pub use persistence::PersistenceSpec;
pub use pod_rights::PodRightsSpec;
pub use profile::{Profile, SitesSpec};
pub use registry::RegistrySpec;
pub use resources::Resources;
use sidecar::{ObjectName, PodOverrides, SidecarVolume, ValueSource};
pub use status::PeatMeshStatus;
pub use updates::UpdatesSpec;

/// The desired state of a mesh.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "peat.mesh",
    version = "v1alpha1",
    kind = "PeatMesh",
    plural = "peatmeshes",
    shortname = "pm",
    category = "peat",
    namespaced,
    status = "PeatMeshStatus",
    derive = "PartialEq",
    doc = "A mesh of pods that share JSON documents. Pods join it with the annotation `peat.mesh/inject`.",
    label("app.kubernetes.io/name", "peat-crds"),
    label("app.kubernetes.io/part-of", "peat"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.summary.ready",
        description = "True, or the reason of the first condition that is not met"
    ),
    printcolumn(
        name = "Pods",
        type_ = "string",
        json_path = ".status.summary.pods",
        description = "Pods with the sidecar, of those that request it"
    ),
    printcolumn(
        name = "Peers",
        type_ = "string",
        json_path = ".status.summary.peers",
        description = "Registered peers, of those known"
    ),
    printcolumn(
        name = "Durable",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Durable')].status",
        description = "Whether the documents would outlast all pods"
    ),
    printcolumn(
        name = "Hub",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='HubConnected')].reason",
        description = "The link of a site to its hub"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Image",
        type_ = "string",
        json_path = ".status.sidecarImage",
        description = "Image of newly injected sidecars",
        priority = 1
    ),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.summary.message", priority = 1)
)]
#[x_kube(validation = Rule::new(
    "has(self.meshID) == has(oldSelf.meshID) && (!has(self.meshID) || self.meshID == oldSelf.meshID)"
).message("meshID is part of every node certificate and cannot be added, changed or removed; create another PeatMesh with the meshID you want"))]
#[x_kube(
    validation = Rule::new("!has(self.expose) || has(self.persistence) || has(self.profile)")
        .message("expose needs persistence, because the stores are the gateways; write persistence: {}"),
    validation = Rule::new("!has(self.join) || !has(self.join.relay) || has(self.persistence) || has(self.profile)")
        .message("join.relay needs persistence, because only stores use the relay; write persistence: {}"),
    validation = Rule::new("!has(self.podRights) || has(self.persistence) || has(self.profile)")
        .message("podRights needs persistence, because restricted pods pass no documents on; write persistence: {}"),
    validation = Rule::new("!has(self.registry) || has(self.profile)")
        .message("registry needs stores with files, and sites that cannot change images; write profile: Production"),
    validation = Rule::new("!has(self.registry) || !has(self.join) || !has(self.registry.pushSecretName)")
        .message("a site serves only what its hub delivers; remove registry.pushSecretName, and push to the hub"),
    validation = Rule::new(
        "!has(self.registry) || !has(self.exchange) || (!has(self.exchange.send) \
         || 'peat.deliveries' in self.exchange.send && (has(self.join) || 'peat.files' in self.exchange.send)) \
         && (!has(self.exchange.receive) \
         || 'peat.deliveries' in self.exchange.receive && (!has(self.join) || 'peat.files' in self.exchange.receive))"
    )
    .message("deliveries must cross: add peat.deliveries to both lists of exchange, and peat.files to send at a hub or to receive at a site")
)]
#[serde(rename_all = "camelCase")]
pub struct PeatMeshSpec {
    /// Production: the mesh has stores, applications of a new pod wait for them, files are on, and all sites are
    /// restricted. Other fields override it. In a hub, removing it needs the verb `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,

    /// Identity of the mesh: the trust domain in the SPIFFE ID of every node. Immutable. Defaults to the UID of this
    /// object, or of an earlier one of the same name whose pods still run. Set it only if something outside the mesh
    /// relies on the SPIFFE IDs.
    #[serde(rename = "meshID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub mesh_id: Option<String>,

    /// The sidecar container that the operator injects.
    #[serde(default)]
    pub sidecar: SidecarSpec,

    /// Keeps the documents when all pods are gone: the operator runs a StatefulSet of nodes with volumes. `{}` takes
    /// the defaults. The volumes stay when this field or the mesh is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<PersistenceSpec>,

    /// Makes the stores reachable from outside, as gateways for sites. Setting or changing it needs the verb
    /// `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expose: Option<ExposeSpec>,

    /// Makes the mesh a site of a hub; `kubectl peat join` sets it. Setting or changing it needs the verb `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinSpec>,

    /// Restricts which collections leave and enter the cluster. Changing it needs the verb `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exchange: Option<ExchangeSpec>,

    /// Settings for all sites of this hub. Changing it needs the verb `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<SitesSpec>,

    /// Makes the stores serve an OCI registry. A hub serves all images of the mesh, and a site those of PeatDeliveries.
    /// Setting or changing it needs the verb `federate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<RegistrySpec>,

    /// When a site switches to the releases of PeatDeliveries. By default it switches at once. Only for sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<UpdatesSpec>,

    /// Format of large documents and keyed lists. Set 2 once all pods and sites are upgraded; `kubectl peat check` says
    /// when. Stores then cannot go back to a release up to 753cf511. Without it, a new mesh writes 2 and an upgraded
    /// one 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2))]
    pub document_format: Option<i32>,

    /// Which pods may join.
    #[serde(default)]
    pub injection: InjectionSpec,

    /// Restricts what pods may read and write. Only the most specific entry for a pod counts. Stores, and pods without
    /// an entry, may do everything.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["namespace".into(), "serviceAccount".into()]))]
    pub pod_rights: Vec<PodRightsSpec>,

    /// How nodes discover each other.
    #[serde(default)]
    pub discovery: DiscoverySpec,

    /// Certificates of the nodes.
    #[serde(default)]
    pub identity: IdentitySpec,

    /// Stops the operator from writing ConfigMaps and stores for this mesh. Injection and membership continue, so that
    /// a pod that restarts meanwhile keeps its sidecar.
    #[serde(default)]
    pub paused: bool,
}

impl PeatMeshSpec {
    /// Whether it has the profile Production.
    pub fn is_production(&self) -> bool {
        self.profile == Some(Profile::Production)
    }

    /// The stores, as `persistence` or the profile has them.
    pub fn stores(&self) -> Option<PersistenceSpec> {
        self.persistence.clone().or_else(|| self.is_production().then(PersistenceSpec::default))
    }
}

impl PeatMesh {
    /// Its condition of this type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == kind)
    }
}

/// The sidecar container that the operator injects.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SidecarSpec {
    /// Image of the sidecar. Defaults to the image that the operator is configured with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"^\S+$"))]
    pub image: Option<String>,

    /// When the kubelet pulls the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,

    /// Secrets in the namespace of the pod with which the kubelet pulls the image. The pod's own are used too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub image_pull_secrets: Vec<ObjectName>,

    /// Log filter: `error`, `warn`, `info`, `debug`, `trace`, or directives such as `info,iroh=debug`.
    #[schemars(length(min = 1, max = 256), regex(pattern = r"^[A-Za-z0-9_:=,\[\]{}./-]+$"))]
    #[serde(default = "default_log_level")]
    pub log_level: String,

    /// TCP port of the API on the loopback address of each pod. With 0, containers reach the API at the socket
    /// `/run/peat/peat.sock` only, which is then mounted into them.
    #[schemars(range(min = 0, max = 65535))]
    #[x_kube(validation = schema::api_port())]
    #[serde(default = "default_api_port")]
    pub api_port: i32,

    /// How long the applications of a new pod wait until it has the documents of the mesh, such as `2m`. By default
    /// they do not wait, and with the profile Production up to 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("0s", "24h", "2m"))]
    pub first_sync_timeout: Option<String>,

    /// The documents that pods and stores hold: collections (`charts`), one partition of one (`commands:all`), or one
    /// partition of all (`*:aurora`). By default they hold everything.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), inner(length(min = 1, max = 1280)))]
    pub hold: Vec<String>,

    /// Compute resources. The default sets requests and limits, so that namespaces with a ResourceQuota admit the pod.
    /// A limit on CPU or memory that has no request keeps the default request.
    #[serde(default)]
    pub resources: Resources,

    /// Additional environment variables: any flag of `peat-node` that the operator does not set itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(
        merge_strategy = ListMerge::Map(vec!["name".into()]),
        validation = schema::env_is_not_reserved()
    )]
    pub env: Vec<EnvVar>,

    /// Files for the sidecar, such as keys and access policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub volumes: Vec<SidecarVolume>,

    /// The settings that pods may override with annotations.
    #[serde(default)]
    pub pod_overrides: PodOverrides,

    /// The document store of the sidecar.
    #[serde(default)]
    pub storage: StorageSpec,
}

impl Default for SidecarSpec {
    fn default() -> Self {
        Self {
            image: None,
            image_pull_policy: None,
            image_pull_secrets: Vec::new(),
            log_level: default_log_level(),
            api_port: default_api_port(),
            first_sync_timeout: None,
            hold: Vec::new(),
            resources: Resources::default(),
            env: Vec::new(),
            volumes: Vec::new(),
            pod_overrides: PodOverrides::default(),
            storage: StorageSpec::default(),
        }
    }
}

/// When the kubelet pulls the image. Kubernetes defaults to Always for the tag `latest`, else to IfNotPresent.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImagePullPolicy {
    /// At every start of the container.
    Always,
    /// When the Kubernetes node does not have the image.
    IfNotPresent,
    /// Never: the image must already be on the Kubernetes node.
    Never,
}

impl ImagePullPolicy {
    /// The value in a container spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// An environment variable.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct EnvVar {
    /// Name of the environment variable.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[A-Za-z_][A-Za-z0-9_]*$"))]
    pub name: String,
    /// Its value, used literally. Do not put secrets here: everyone who can read the PeatMesh or the pod can read it.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    pub value: String,
    /// Where the value is, instead of `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<ValueSource>,
}

/// The document store of the sidecar.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Size limit of the disk volume. The sidecar refuses writes before it is reached.
    #[serde(default = "default_size_limit")]
    #[schemars(schema_with = "schema::quantity")]
    #[x_kube(validation = Rule::new("quantity(string(self)).compareTo(quantity('64Mi')) >= 0")
        .message("sizeLimit is too small for a document store; write 64Mi or more"))]
    pub size_limit: Quantity,
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self { size_limit: default_size_limit() }
    }
}

/// Which pods may join.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct InjectionSpec {
    /// Namespaces whose pods may join. The namespace of the mesh always may.
    pub allowed_namespaces: AllowedNamespaces,
}

/// Namespaces whose pods may join.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(validation = Rule::new("(self.from == 'Selector') == has(self.selector)")
    .message("selector and from: Selector go together; write both, or remove selector"))]
#[serde(rename_all = "camelCase")]
pub struct AllowedNamespaces {
    /// Same: only the namespace of the mesh. Selector: also namespaces with matching labels. All: every namespace.
    #[serde(default)]
    pub from: NamespacesFrom,
    /// Label selector for namespaces. Required with `from: Selector`, not allowed otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
}

/// Which namespaces are allowed.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NamespacesFrom {
    /// Only the namespace of the mesh.
    #[default]
    Same,
    /// Also namespaces whose labels match `selector`.
    Selector,
    /// Every namespace.
    All,
}

/// How nodes discover each other.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct DiscoverySpec {
    /// Number of peers that the operator tells each node to dial, 1 to 16.
    #[schemars(range(min = 1, max = 16))]
    #[serde(rename = "bootstrapPeers")]
    pub peers_per_node: i32,
}

impl Default for DiscoverySpec {
    fn default() -> Self {
        Self { peers_per_node: 16 }
    }
}

/// Certificates of the nodes.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct IdentitySpec {
    /// Lifetime of a node certificate. The operator renews it after a third of that time.
    #[serde(rename = "certificateTTL", default = "default_certificate_ttl")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("1m", "720h", "24h"))]
    pub certificate_ttl: String,

    /// How long peers that know each other still accept an expired certificate, so that a mesh survives an unavailable
    /// operator. Revoked certificates are refused regardless.
    #[serde(default = "default_expiry_grace")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("0s", "2160h", "168h"))]
    pub expiry_grace: String,

    /// Lifetime of the certificates of sites: how long they accept each other without the hub. Defaults to `8760h`.
    #[serde(rename = "siteCertificateTTL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("10s", "87600h", "8760h"))]
    pub site_certificate_ttl: Option<String>,
}

impl Default for IdentitySpec {
    fn default() -> Self {
        Self {
            certificate_ttl: default_certificate_ttl(),
            expiry_grace: default_expiry_grace(),
            site_certificate_ttl: None,
        }
    }
}

// The derive for CEL rules needs one default function per field. `Default` uses the same functions.
fn default_log_level() -> String {
    "info".into()
}

fn default_api_port() -> i32 {
    names::port::API.into()
}

fn default_size_limit() -> Quantity {
    Quantity("1Gi".into())
}

fn default_certificate_ttl() -> String {
    "24h".into()
}

fn default_expiry_grace() -> String {
    "168h".into()
}
