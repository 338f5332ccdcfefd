//! The custom resource `PeatDelivery`: a release for the clusters that are sites of a hub.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use peat_waves::History;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::annotation;
use crate::schema;

/// The name of an image, with a tag, a digest or both.
const NAME: &str = r"^[A-Za-z0-9][A-Za-z0-9._:/-]*(@sha256:[0-9a-f]{64})?$";

/// The release to deliver, the sites that get it, and the rules of its rollout.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "peat.mesh",
    version = "v1alpha1",
    kind = "PeatDelivery",
    plural = "peatdeliveries",
    shortname = "pd",
    category = "peat",
    namespaced,
    status = "PeatDeliveryStatus",
    derive = "PartialEq",
    doc = "Delivers an OCI artifact with its images to the clusters that are sites of a hub. It needs the verb `federate`.",
    label("app.kubernetes.io/name", "peat-crds"),
    label("app.kubernetes.io/part-of", "peat"),
    validation = Rule::new("self.metadata.name.size() <= 63").message("the name of a PeatDelivery has at most 63 characters"),
    printcolumn(name = "Release", type_ = "string", json_path = ".status.release.id"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].reason",
        description = "The reason of the condition Ready"
    ),
    printcolumn(
        name = "Sites",
        type_ = "string",
        json_path = ".status.sites",
        description = "Sites that have reached the goal, of those selected"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].message", priority = 1)
)]
#[serde(rename_all = "camelCase")]
pub struct PeatDeliverySpec {
    /// The hub, in the same namespace. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("meshRef cannot change; create another PeatDelivery"))]
    pub mesh_ref: HubRef,

    /// The artifact that Flux or Argo CD applies, by its name in the hub's registry. Sites serve it under the tag
    /// `current` too.
    #[schemars(length(min = 1, max = 400), regex(pattern = NAME))]
    pub artifact: String,

    /// The images and charts that the artifact needs, under the names that its manifests use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128), inner(length(min = 1, max = 400), regex(pattern = NAME)))]
    pub include: Vec<String>,

    /// The hub resolves the names once. Change this text to resolve them again, after a tag has moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub revision: Option<String>,

    /// The artifacts of releases that no site may skip, the oldest first. Add one together with its release. A site
    /// that runs an earlier release gets each in turn, and the next one when that is ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 400), regex(pattern = NAME)))]
    pub mandatory: Vec<String>,

    /// Selects clusters by the labels of their PeatPeers. `{}` selects all.
    pub sites: LabelSelector,

    /// Further selectors. A cluster is selected if `sites` or one of these matches it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub more_sites: Vec<LabelSelector>,

    /// The sites that switch first. All other sites form a last wave, so `[]` switches all at once.
    #[serde(default = "default_waves")]
    #[schemars(length(max = 16))]
    pub waves: Vec<Wave>,

    /// Ready: a site has succeeded when Flux or Argo CD reports so. Staged: when it serves the release, for packages
    /// that people deploy themselves.
    #[serde(default)]
    pub goal: Goal,

    /// The rollout halts if more sites than this fail.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub max_failures: i32,

    /// A site that has been out of contact for this long, such as `72h`, neither blocks a wave nor lets it pass.
    #[serde(default = "default_away_after")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("1s", "8760h", "1h"))]
    pub away_after: String,

    /// A site has failed if a release is not ready this long after its switch. Defaults to `30m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("1s", "8760h", "1h"))]
    pub progress_deadline: Option<String>,

    /// Stops further sites from switching to the release. All sites continue to fetch it.
    #[serde(default)]
    pub paused: bool,

    /// Change this number to end a halt. Sites that have failed then try again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<i64>,

    /// The sites stop serving the delivery, and free the space of releases that do not run. Deleting a PeatDelivery
    /// changes nothing at a site.
    #[serde(default)]
    pub withdrawn: bool,
}

/// The hub of a delivery.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HubRef {
    /// Name of the PeatMesh.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The sites of one wave.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("[has(self.matchLabels), has(self.count), has(self.share)].exists_one(it, it)")
    .message("a wave has exactly one of matchLabels, count and share"))]
#[serde(rename_all = "camelCase")]
pub struct Wave {
    /// All sites with these labels. Other waves leave them out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub match_labels: Option<BTreeMap<String, String>>,
    /// The number of sites in this wave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub count: Option<i32>,
    /// The share of all sites that is in this wave, such as `25%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4), regex(pattern = r"^(100|[1-9][0-9]?)%$"))]
    pub share: Option<String>,
    /// How long the sites must stay ready before the next wave begins. Defaults to `1m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^([0-9]+(h|m|s))+$"))]
    #[x_kube(validation = schema::duration_between("0s", "8760h", "1h"))]
    pub soak: Option<String>,
}

/// When a site has succeeded.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Goal {
    /// When Flux or Argo CD reports the release as applied and healthy.
    #[default]
    Ready,
    /// When the site serves the release.
    Staged,
}

/// The progress of a delivery. Each site's own state is in the status of its PeatPeer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PeatDeliveryStatus {
    /// `metadata.generation` of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready: all waves have passed, and every site in contact has reached the goal or holds the release. Reconciling
    /// or Stalled otherwise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The release that is rolled out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseStatus>,
    /// The last two releases that have passed all waves, the newest last. A rollback to one of them skips the waves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<ReleaseStatus>,
    /// The releases of `spec.mandatory` that have passed all waves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mandatory: Vec<ReleaseStatus>,
    /// The state of the waves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// The sites that have reached the goal, of those selected, such as `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<String>,
    /// When the spec last changed, in milliseconds. If a site has followed a later change, this object comes from a
    /// backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_decision: Option<i64>,
}

/// An artifact with all that it includes, each by its digest.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseStatus {
    /// The artifact's tag, and a hash of all names and digests.
    pub id: String,
    /// The artifact and what it includes, with their digests.
    pub names: Vec<String>,
    /// The SHA-256 of the list of its blobs. It changes when a signature is added.
    pub lock: String,
    /// The size of the release in bytes, for all platforms.
    pub size: i64,
    /// A hash of the fields of the spec that it was resolved from.
    pub source: String,
}

/// The state of the waves.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// The number of the current wave. The first is 1.
    pub wave: i32,
    /// Whether all waves have passed.
    pub complete: bool,
    /// Why the rollout has halted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted: Option<String>,
    /// The value of `spec.retry` that the rollout has last acted on.
    pub retry: i64,
}

/// The state of a delivery at one site.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SiteDelivery {
    /// Name of the PeatDelivery.
    pub name: String,
    /// The state of the current release: Sent, Fetching, NoSpace, Blocked, Held, Staged, Applying, Soaking, Ready,
    /// Failed or Withdrawn. Away if the site is out of contact, and has not failed. NotSelected if it only keeps an
    /// earlier release.
    pub state: String,
    /// The release that the site serves, as of its last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<String>,
    /// The release that the site fetches, or has yet to switch to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
    /// The release that its Flux or Argo CD has last applied with success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<String>,
    /// Some images that pods in the namespaces of the release use, and that the site's registry has refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_images: Vec<String>,
    /// The wave in which the hub ordered the site to switch. The first is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<i32>,
    /// The bytes that the site has yet to fetch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_to_go: Option<i64>,
    /// Why the site is in that state. For a failure, this is the message of Flux or Argo CD.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// When the site wrote its last report, by its own clock. It reports only changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported_at: Option<Time>,
}

impl PeatDelivery {
    /// Its condition of this type, if that describes the present spec.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        let conditions = &self.status.as_ref()?.conditions;
        conditions.iter().find(|it| it.type_ == kind && it.observed_generation == self.metadata.generation)
    }

    /// Whether it comes from a backup, and nobody has confirmed since that the sites are to follow it.
    pub fn is_restored(&self) -> bool {
        self.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(annotation::RESTORED))
    }

    /// The same, or the hub has noticed a restore by another tool.
    pub fn awaits_decision(&self) -> bool {
        self.is_restored() || self.condition("Ready").is_some_and(|ready| ready.reason == "Restored")
    }
}

impl PeatDeliveryStatus {
    /// The release that a rollback returns to: the last other one that has passed all waves.
    pub fn rollback_target(&self) -> Option<&ReleaseStatus> {
        let present = self.release.as_ref().map(|release| &release.id);
        self.completed_release(self.completed_ids().rollback_targets(present).next()?)
    }

    /// The ids of [`Self::history`].
    pub fn completed_ids(&self) -> History<String> {
        History::new(self.history.iter().map(|release| release.id.clone()))
    }

    /// The release of [`Self::history`] with this id.
    pub fn completed_release(&self, id: &str) -> Option<&ReleaseStatus> {
        self.history.iter().rfind(|release| release.id == id)
    }
}

fn default_waves() -> Vec<Wave> {
    vec![Wave { count: Some(1), ..Wave::default() }, Wave { share: Some("25%".into()), ..Wave::default() }]
}

fn default_away_after() -> String {
    "1h".into()
}
