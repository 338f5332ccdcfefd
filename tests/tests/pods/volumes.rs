//! Volumes for the claims of pods.

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use peat_cluster::{Cluster, wait_for_object};
use peat_tests::e2e::{TIMEOUT, shell_image};
use serde_json::json;

/// Makes a volume for each claim, and returns their names. A cluster with a StorageClass does that itself. Otherwise they
/// are spread over the workers, and belong to root like a new disk: only `fsGroup` makes them writable.
pub(crate) async fn provide(cluster: &Cluster, namespace: &str, claims: &[&str]) -> Result<Vec<String>> {
    if !cluster.kubectl(["get", "storageclasses", "-o=name"]).await?.trim().is_empty() {
        return Ok(Vec::new());
    }
    // Below a folder that each local cluster has for itself.
    let folder = format!("/var/lib/kubelet/volumes-of-{namespace}");
    let workers = cluster.workers().await?;
    for worker in &workers {
        make_folders(cluster, worker, &folder, claims).await?;
    }
    let mut names = Vec::new();
    for (claim, worker) in claims.iter().zip(workers.iter().cycle()) {
        let node =
            json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [worker] }] });
        let name = format!("{namespace}-{claim}");
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": { "name": name },
            "spec": {
                "capacity": { "storage": "1Gi" },
                "accessModes": ["ReadWriteOnce"],
                "local": { "path": format!("{folder}/{claim}") },
                "nodeAffinity": { "required": { "nodeSelectorTerms": [node] } },
                "claimRef": { "namespace": namespace, "name": claim },
            },
        });
        cluster.apply(&volume.to_string()).await?;
        names.push(name);
    }
    Ok(names)
}

/// Makes a folder for each claim on `worker`, with a pod that runs as root.
async fn make_folders(cluster: &Cluster, worker: &str, folder: &str, claims: &[&str]) -> Result<()> {
    let namespace = cluster.namespace("folders").await?;
    let command = format!("cd /volumes && rm -rf {0} && mkdir -m 755 {0}", claims.join(" "));
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "folders", "namespace": namespace.name() },
        "spec": {
            "nodeName": worker,
            "restartPolicy": "Never",
            "containers": [{
                "name": "folders",
                "image": shell_image(),
                "imagePullPolicy": "IfNotPresent",
                "command": ["sh", "-c", command],
                "securityContext": { "runAsUser": 0 },
                "volumeMounts": [{ "name": "volumes", "mountPath": "/volumes" }],
            }],
            "volumes": [{ "name": "volumes", "hostPath": { "path": folder, "type": "DirectoryOrCreate" } }],
        },
    });
    cluster.apply(&pod.to_string()).await?;
    let pods: Api<Pod> = Api::namespaced(cluster.client().await?, namespace.name());
    let has_succeeded = |pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        phase == Some("Succeeded")
    };
    wait_for_object(TIMEOUT, "the folders of the volumes", &pods, "folders", has_succeeded).await?;
    namespace.delete().await
}

/// Deletes the volumes that [`provide`] made.
pub(crate) async fn remove(cluster: &Cluster, volumes: Vec<String>) -> Result<()> {
    for volume in volumes {
        cluster.kubectl(["delete", "persistentvolume", &volume]).await?;
    }
    Ok(())
}
