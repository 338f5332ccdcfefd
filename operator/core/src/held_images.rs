//! The DaemonSet that keeps Peat's own images on each Kubernetes node of a site.
//!
//! The kubelet never collects an image that a container of a pod has, even one that has ended.

use k8s_openapi::api::apps::v1::DaemonSet;
use peat_crds::names::{STORE_PREFIX, annotation, label};
use serde_json::{Value, json};

use crate::names::store_name;

/// Name of the DaemonSet, and the label of its pods.
pub fn name(mesh: &str) -> String {
    store_name(mesh).replacen(STORE_PREFIX, "peat-images-", 1)
}

/// The DaemonSet, for server-side apply. `set`: the StatefulSet of the stores. `node_images`: those to hold.
pub fn daemon_set(name: &str, set: &Value, operator_image: &str, node_images: &[&str]) -> Value {
    let store = &set["spec"]["template"]["spec"];
    let container = |name: String, image: &str, argument: &str| {
        json!({
            "name": name, "image": image, "imagePullPolicy": "IfNotPresent", "args": [argument],
            "resources": { "requests": { "cpu": "1m", "memory": "8Mi" }, "limits": { "cpu": "100m", "memory": "64Mi" } },
            "securityContext": {
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
            },
        })
    };
    // Each also proves that its binary runs there.
    let nodes =
        node_images.iter().enumerate().map(|(index, image)| container(format!("node-{index}"), image, "--version"));
    // Without the labels of the mesh, which would make them count as its members.
    let labels = json!({ label::NAME: name, label::PART_OF: "peat" });
    let mut pod_labels = labels_of_spec(set);
    pod_labels.extend(labels.as_object().cloned().unwrap_or_default());
    let pod = json!({
        "initContainers": Vec::from_iter(nodes),
        "containers": [container("operator".to_owned(), operator_image, "idle")],
        "securityContext": { "runAsNonRoot": true, "runAsUser": store["securityContext"]["fsGroup"], "seccompProfile": { "type": "RuntimeDefault" } },
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "nodeSelector": { "kubernetes.io/os": "linux" },
        "imagePullSecrets": store["imagePullSecrets"],
        "tolerations": store["tolerations"],
        "priorityClassName": store["priorityClassName"],
    });
    let mut metadata = set["metadata"].clone();
    metadata["name"] = json!(name);
    json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata,
        "spec": {
            "selector": { "matchLabels": labels },
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": "100%" } },
            "template": { "metadata": { "labels": pod_labels, "annotations": { annotation::INJECT: "false" } }, "spec": pod },
        },
    })
}

/// The labels that `spec.persistence` gives the stores. A policy of the cluster may demand them of every pod.
fn labels_of_spec(set: &Value) -> serde_json::Map<String, Value> {
    let mut labels = set["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    labels.retain(|key, _| !crate::store::is_set_by_operator(key));
    labels
}

/// Why some Kubernetes node may lack the images. One that is out of reach does not count.
pub fn lack(name: &str, set: &DaemonSet) -> Option<String> {
    let status = set.status.as_ref().filter(|status| status.observed_generation >= set.metadata.generation);
    let Some(status) = status else { return Some(format!("DaemonSet {name} is being updated")) };
    let all = status.desired_number_scheduled;
    let ready = status.number_ready.min(status.updated_number_scheduled.unwrap_or_default());
    (ready < all)
        .then(|| format!("{ready} of {all} pods of DaemonSet {name} run: see kubectl describe daemonset {name}"))
}
