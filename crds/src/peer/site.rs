//! A PeatPeer of type Site: a cluster or machine that the mesh admits as its hub.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// A site. Changing its type, key or invitation, or removing one of its rights, revokes its certificates.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = schema::either("key", "invitation"),
    validation = Rule::new(
        "!has(self.member) || !self.member \
         || self.type == 'Machine' && !self.mayOrder && !has(self.read) && !has(self.write) && !has(self.budget)"
    )
    .message("a member is a machine with the rights of its cluster: remove member, or type, read, write, mayOrder and budget")
)]
#[serde(rename_all = "camelCase")]
pub struct SiteSpec {
    /// Machine: one node. Cluster: all pods of a PeatMesh.
    #[serde(rename = "type", default)]
    pub kind: SiteType,

    /// The public key of the site, 64 lower-case hexadecimal digits. `peat-node id` prints that of a machine,
    /// `kubectl peat sites` that of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-f]{64}$"))]
    pub key: Option<String>,

    /// The operator issues a new certificate whenever this number changes: for a site without a link, or to admit one
    /// that was suspended after the backup from which the hub is restored. Raising it also admits a replaced key again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<i64>,

    /// Instead of `key`: the first key that this invitation signs becomes that of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<InvitationSpec>,

    /// Whether the site may write orders (`commands`, `desired`) and collection policies, and pass those of the hub on.
    #[serde(default)]
    pub may_order: bool,

    /// What a restricted site may read besides its own partition and the partition `all`: collections (`charts`), one
    /// partition of one (`logs:fleet`), one partition of all (`*:fleet`), or `*`. Sites are restricted if their hub has
    /// the profile Production.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(max = 127), regex(pattern = schema::RIGHT)))]
    pub read: Option<Vec<String>>,

    /// What it may read and write besides its own partition, in the same form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(max = 127), regex(pattern = schema::RIGHT)))]
    pub write: Option<Vec<String>>,

    /// How much the site may store at the hub, such as `500Mi`: the documents of its partition, their histories and its
    /// files. Beyond that, its writes wait at the site. Default: `spec.sites.budget` of the PeatMesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 12))]
    #[x_kube(validation = schema::is_size())]
    pub budget: Option<String>,

    /// In a mesh that is a site itself: admits a machine as a member, like a pod. It has the rights of that site, so
    /// `read`, `write`, `mayOrder` and `budget` must be absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub member: bool,
}

/// The type of a site.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SiteType {
    /// One node.
    #[default]
    Machine,
    /// All pods of a PeatMesh.
    Cluster,
}

/// The public half of an invitation.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct InvitationSpec {
    /// Its Ed25519 public key, 64 lower-case hexadecimal digits.
    #[schemars(length(min = 64, max = 64), regex(pattern = r"^[0-9a-f]{64}$"))]
    pub public_key: String,
    /// When the invitation expires, unless it was used.
    pub not_after: Time,
    /// Lets up to this number of machines share the invitation. Each gets a PeatPeer of its own with these rights, and
    /// a name that begins with the name of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub count: Option<i32>,
}

/// A site that has a certificate.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// Its certified public key.
    pub key: String,
    /// When the last certificate that the hub issued expires. The site renews it automatically, even after that time.
    pub certificate_not_after: Time,
    /// With `spec.site.key`: that certificate, in hexadecimal digits. It is no secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// Whether it has ever been connected, also before this PeatPeer was created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_connected: bool,
}

/// The last connection of a site. Written when it begins and ends, and every ten minutes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SiteConnection {
    /// The store that the site is or was connected to.
    pub gateway: String,
    /// When it was last seen connected.
    pub last_seen: Time,
    /// When site and gateway were last seen to have the same documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_sync: Option<Time>,
    /// Round-trip time at `lastSeen`.
    pub round_trip_milliseconds: i64,
    /// Documents that waited to be sent to the site at `lastSeen`.
    pub backlog: i64,
    /// Bytes that count towards the budget of the site. A change of more than an eighth is written within seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<i64>,
    /// The budget of the site, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget_bytes: Option<i64>,
}

/// The health of a site, reported by its node that is connected to the hub.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SiteHealth {
    /// The release of that node.
    pub version: String,
    /// The writes of the site that the hub lacks, if some are blocked or have been in transit for ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsent: Option<SiteUnsent>,
    /// How much of its disk budget the node has used.
    pub disk: Pressure,
    /// How much of its memory budget it has used.
    pub memory: Pressure,
    /// Whether its disk is read-only, or has damage that no peer has repaired.
    pub damaged: bool,
    /// 1 while document format 2 waits for an administrator there, and otherwise 2. Absent if its release knows only 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document_format: Option<i32>,
    /// The announced addresses of the hub at which the site gets an answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub reached_addresses: Vec<String>,
    /// The announced addresses of the hub at which the site gets no answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub silent_addresses: Vec<String>,
    /// The last three different warnings and errors of its log, the latest first. `kubectl peat gather --site` fetches
    /// more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub last_errors: Vec<SiteError>,
}

/// A warning or an error in the log of a site.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
pub struct SiteError {
    /// When it occurred, by the clock of the site. A repetition changes this at most once an hour.
    pub time: Time,
    /// The message, without the details.
    pub message: String,
}

/// Writes and deletes of a site that the hub has not confirmed. The number can be ten minutes old.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
pub struct SiteUnsent {
    /// The number of documents.
    pub documents: i64,
    /// When the oldest of those writes was made, by the clock of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Time>,
    /// As in `status.notAtHub.reason` of a PeatMesh.
    pub reason: String,
}

/// How much of a budget is used.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pressure {
    /// Less than 80 %.
    #[default]
    Normal,
    /// More than that.
    NearlyFull,
    /// The node refuses some work.
    Full,
}
