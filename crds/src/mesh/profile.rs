//! `spec.profile`, and the fields about sites that go with it.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// A set of defaults.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// The mesh has stores, applications wait for them, files are on, and all sites are restricted.
    Production,
}

/// Settings for all sites of a hub.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SitesSpec {
    /// The documents that every restricted site may read and write: collections (`chat`), one partition of one
    /// (`notes:board`), or one partition of all (`*:fleet`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 127), regex(pattern = schema::RIGHT)))]
    pub shared: Vec<String>,

    /// How much each site may store at the hub, such as `500Mi`, unless its PeatPeer has a budget. By default, a site
    /// may take 80 % of a store's disk, and at most four times the space that is free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 12))]
    #[x_kube(validation = schema::is_size())]
    pub budget: Option<String>,

    /// Trusted signers of orders, as `peat-agent issuer-key` prints them. Invitations pass them to `peat-agent init`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(length(max = 255), regex(pattern = r"^[^\s#]+ ([A-Za-z0-9+/]{43}=|[0-9a-f]{64})( [a-z._]+)*$"))
    )]
    pub issuers: Vec<String>,

    /// Keys of sites or invitations that the hub never admits again, as `kubectl peat revoke` adds them. The hub keeps
    /// its own record, so removing a key here undoes nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 5000), inner(length(min = 64, max = 64), regex(pattern = r"^[0-9a-f]{64}$")))]
    pub revoked: Vec<String>,
}
