//! `spec.updates`: when a site switches to the releases that it is sent.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const WINDOW: &str = "^((Mon|Tue|Wed|Thu|Fri|Sat|Sun)(,(Mon|Tue|Wed|Thu|Fri|Sat|Sun))* )?\
                      ([01][0-9]|2[0-3]):[0-5][0-9]-([01][0-9]|2[0-3]):[0-5][0-9]$";

/// When a site switches to a release. It fetches each release at once.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdatesSpec {
    /// Switch only to releases that are approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold: bool,

    /// Switch only at these times in UTC, such as `02:00-04:00` or `Sat,Sun 22:00-02:00`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 48), regex(pattern = WINDOW)))]
    pub windows: Vec<String>,

    /// The release of each delivery that may switch despite `hold` and `windows`. `kubectl peat updates approve` sets
    /// it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub approved: BTreeMap<String, String>,
}
