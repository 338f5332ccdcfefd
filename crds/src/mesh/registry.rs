//! `spec.registry`.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The OCI registry that the stores serve in the cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("!has(self.pushSecretName) || has(self.tlsSecretName)")
    .message("pushSecretName needs tlsSecretName, so that nobody can read the tokens on their way"))]
#[serde(rename_all = "camelCase")]
pub struct RegistrySpec {
    /// A fixed address for its Service. Set it at a site, because the kubelet cannot use the cluster's DNS.
    #[serde(rename = "clusterIP", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 45), regex(pattern = r"^[0-9a-f.:]+$"))]
    pub cluster_ip: Option<String>,

    /// At a hub: the host under which CI pushes to it, such as `registry.example.org`. Manifests may then name images
    /// by that host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[a-z0-9][a-z0-9.-]*(:[0-9]+)?$"))]
    pub host: Option<String>,

    /// At a hub: a Secret whose key `tokens` has one password on each line. All clients then need one, and may push
    /// unless the word `pull` follows it. Without the Secret, anybody in the cluster may pull, and nobody may push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub push_secret_name: Option<String>,

    /// A Secret of the type `kubernetes.io/tls`. Without it, the registry speaks plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_secret_name: Option<String>,
}
