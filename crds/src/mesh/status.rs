//! The status of a PeatMesh, written by the operator.
//!
//! It holds counts, never lists of pods or peers: an object has a size limit, a mesh does not. Certificates and links
//! change by the minute, so they are in metrics.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::federation::{HubStatus, JoinStatus, NotAtHub};
use crate::delivery::SiteDelivery;

/// The observed state of a mesh.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PeatMeshStatus {
    /// `metadata.generation` of the spec that this status describes; -1 until the operator has seen the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Conditions of the types Accepted, AuthorityReady, InjectionReady, PodsInjected, PodsJoined, Durable and Ready.
    /// ConfigMapsApplied, PodsLinked, Covered, DiskAvailable and MemoryAvailable are there only while they are false.
    /// Exposed goes with `spec.expose`, Joined, HubConnected and HubStoresWrites with `spec.join`, and ReleasesHealthy
    /// with deliveries to a site. Reconciling or Stalled is true while the stores differ from the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Identity of the mesh: `spec.meshID` if set, else the UID of this object or of an earlier one that it continues.
    #[serde(rename = "meshID", default, skip_serializing_if = "Option::is_none")]
    pub mesh_id: Option<String>,

    /// Pods that request a sidecar of this mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<PodCounts>,

    /// Peers of this mesh that run in pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<PeerCounts>,

    /// Public part of the CA of the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<AuthorityStatus>,

    /// Set if the mesh admits sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub: Option<HubStatus>,

    /// Set if the mesh is a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinStatus>,

    /// The addresses at which this site dials its hub, by UDP.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub hub_addresses: Vec<String>,

    /// Writes of this site that its hub has not confirmed, up to a minute ago. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_at_hub: Option<NotAtHub>,

    /// Only at a site with a registry: the state of each delivery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deliveries: Vec<SiteDelivery>,

    /// Only at a site with a registry, while its stores are upgraded to a new image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,

    /// Image of newly injected sidecars.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_image: Option<String>,

    /// Values of the columns of `kubectl get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<MeshSummary>,
}

/// Pods that request a sidecar of this mesh. Pods being deleted are not counted.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct PodCounts {
    /// Pods that request a sidecar.
    pub matched: i32,
    /// Of these, pods that have the sidecar.
    pub injected: i32,
    /// Of these, pods that do not have the sidecar.
    pub missing: i32,
    /// Of these, pods whose sidecar was injected from an earlier image or spec. Restart them to update it.
    pub outdated: i32,
}

/// Peers of a mesh that are sidecars. Stores and nodes outside the cluster are not counted.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct PeerCounts {
    /// Pods with a sidecar of this mesh.
    pub known: i32,
    /// Of these, peers that have registered an endpoint ID.
    pub registered: i32,
}

/// Public part of the CA of a mesh.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityStatus {
    /// CA certificates that nodes trust, the signing one first. There is more than one during a rotation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub certificates: Vec<AuthorityCertificate>,
}

/// A CA certificate that nodes trust.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityCertificate {
    /// Subject name, unique per generation of the CA.
    pub subject: String,
    /// Ed25519 public key, 64 hexadecimal digits.
    pub public_key: String,
    /// When the certificate expires (RFC 3339).
    pub not_after: String,
}

/// Values of the columns of `kubectl get peatmesh`.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct MeshSummary {
    /// `True`, or the reason of the first condition that is not met.
    pub ready: String,
    /// Pods with the sidecar, of those that request it: `<injected>/<matched>`.
    pub pods: String,
    /// Registered peers, of those known: `<registered>/<known>`.
    pub peers: String,
    /// How to resolve the first condition that is not met.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The progress of the upgrade of a site's stores to a new image.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The new image.
    pub image: String,
    /// Pulling: a Kubernetes node lacks the image. Trial: the stores restart with it, and must become healthy.
    /// Reverted: they did not, and run the earlier image again.
    pub phase: UpgradePhase,
    /// Why the upgrade is in that phase.
    pub message: String,
}

/// The phase of an upgrade.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradePhase {
    /// A Kubernetes node lacks the image.
    Pulling,
    /// The stores restart with the image, and must become healthy.
    Trial,
    /// The stores did not become healthy, and run the earlier image again.
    Reverted,
}
