//! `spec.persistence`: the stores, which are nodes with volumes that the operator runs.

use std::collections::BTreeMap;

use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::api::resource::Quantity};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::resources::Resources;
use crate::{names, schema};

/// Nodes with volumes, which keep the documents while no application runs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PersistenceSpec {
    /// Number of stores, 1 to 7. Each has all documents. A surplus store stays until another has its documents.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 7))]
    pub replicas: i32,

    /// Size of each volume. Existing volumes grow if their StorageClass allows it, and never shrink.
    #[serde(default = "default_size")]
    #[schemars(schema_with = "schema::quantity")]
    #[x_kube(validation = Rule::new("quantity(string(self)).compareTo(quantity('64Mi')) >= 0")
        .message("size is too small for a document store; write 64Mi or more"))]
    pub size: Quantity,

    /// StorageClass of the volumes. Defaults to that of the cluster. A claim that has a volume keeps its class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,

    /// Compute resources of each store. Defaults to those of the sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// User, group and `fsGroup` of the stores. On OpenShift, the first user of the namespace replaces the default.
    #[serde(default = "default_user")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: i64,

    /// Labels of the Kubernetes nodes on which the stores may run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Taints that the stores tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// PriorityClass of the stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
}

impl Default for PersistenceSpec {
    fn default() -> Self {
        Self {
            replicas: default_replicas(),
            size: default_size(),
            storage_class_name: None,
            resources: None,
            run_as_user: default_user(),
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            priority_class_name: None,
        }
    }
}

fn default_replicas() -> i32 {
    2
}

fn default_size() -> Quantity {
    Quantity("1Gi".into())
}

fn default_user() -> i64 {
    names::sidecar::UID
}
