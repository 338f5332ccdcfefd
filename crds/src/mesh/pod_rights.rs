//! `spec.podRights`: what the pods of a mesh may read and write.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// The rights of the pods with one namespace and service account.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PodRightsSpec {
    /// The namespace of the pods, or `*` for all.
    #[schemars(length(max = 63), regex(pattern = r"^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)$"))]
    pub namespace: String,

    /// The service account of the pods, or `*` for all.
    #[serde(default = "any")]
    #[schemars(length(max = 253), regex(pattern = r"^(\*|[a-z0-9]([a-z0-9.-]*[a-z0-9])?)$"))]
    pub service_account: String,

    /// The documents that the pods may read: collections (`charts`), one partition of one (`logs:fleet`), one partition
    /// of all (`*:fleet`), or `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 127), regex(pattern = schema::RIGHT)))]
    pub read: Vec<String>,

    /// The documents that the pods may read and write, in the same form as `read`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 127), regex(pattern = schema::RIGHT)))]
    pub write: Vec<String>,

    /// Whether they may write orders (`commands`, `desired`) and collection settings. With this and `write: ['*']`,
    /// they are not restricted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_order: bool,
}

fn any() -> String {
    "*".to_owned()
}
