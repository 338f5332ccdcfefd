//! `kubectl peat registry verify`: each Kubernetes node pulls an image that only the site's registry has.
//!
//! A node with a wrong configuration pulls from the internet. Nothing else shows that before the link is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Instant;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use peat_cli::output::printable;
use peat_crds::names::{annotation, label, sidecar};
use peat_images::trial;
use serde_json::json;

use super::{all_pods, architecture, images, nodes};
use crate::cli::VerifyArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::POLL_INTERVAL;
use crate::objects::mesh_key;
use crate::output;

/// The value of the label with the name of the pods.
const NAME: &str = "peat-trial-pull";

/// Whether a Kubernetes node has pulled the image, or why not. By node and registry.
type Results = BTreeMap<(String, String), Result<(), String>>;

pub(super) async fn run(cluster: &Cluster, args: VerifyArgs) -> Result<(), Error> {
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    if mesh.spec.join.is_none() {
        return Err(Error::No(format!("PeatMesh {} is no site: run this in the site's cluster", mesh_key(&mesh))));
    }
    cluster.mesh_with_registry(&mesh).await?;
    let mut registries = BTreeSet::from_iter(args.registry);
    if registries.is_empty() {
        registries.insert("docker.io".to_owned());
        registries.extend(
            all_pods(cluster).await?.iter().flat_map(images).filter_map(|image| host(image)).map(str::to_owned),
        );
    }
    let nodes = nodes(cluster).await?;
    let api = cluster.within::<Pod>(&mesh_key(&mesh).namespace);
    let results = tokio::select! {
        results = pull(&api, &nodes, &registries, args.timeout) => results,
        _ = tokio::signal::ctrl_c() => Err(Error::Failed("interrupted".to_owned())),
    };
    // Also those of a run that was killed.
    let own = ListParams::default().labels(&format!("{}={NAME}", label::NAME));
    let deleted = api.delete_collection(&DeleteParams::default().grace_period(1), &own).await;
    let results = results?;
    deleted.map_err(Error::api("delete the pods of the test pull"))?;

    let row = |((node, registry), result): (&(String, String), &Result<(), String>)| {
        [
            node.clone(),
            registry.clone(),
            result.clone().map_or_else(|cause| printable(&cause), |()| "from the site".to_owned()),
        ]
    };
    output::line(&output::table(["NODE", "REGISTRY", "PULL"], &Vec::from_iter(results.iter().map(row))))?;
    let failed = BTreeSet::from_iter(results.iter().filter(|(_, result)| result.is_err()).map(|((node, _), _)| node));
    if failed.is_empty() {
        return Ok(());
    }
    let advice = "on each, follow the instructions that `kubectl peat registry setup containerd` prints";
    Err(Error::No(format!("the pull has failed on {}: {advice}", output::plural(failed.len(), "Kubernetes node"))))
}

async fn pull(
    api: &Api<Pod>,
    nodes: &[Node],
    registries: &BTreeSet<String>,
    timeout: std::time::Duration,
) -> Result<Results, Error> {
    // No other registry has this tag, and no Kubernetes node has it yet.
    let run = Timestamp::now().as_nanosecond();
    let mut waiting = BTreeMap::new();
    for node in nodes {
        let pod = pod(node, registries, run).map_err(io::Error::from)?;
        let pod =
            api.create(&PostParams::default(), &pod).await.map_err(Error::api("create a pod for the test pull"))?;
        waiting.insert(pod.name_any(), node.name_any());
    }
    let began = Instant::now();
    let mut results = Results::new();
    while results.len() < nodes.len() * registries.len() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_late = began.elapsed() >= timeout;
        for (name, node) in &waiting {
            let status =
                api.get(name).await.map_err(Error::api(format!("read pod {name}")))?.status.unwrap_or_default();
            let refusal = if status.phase.as_deref() == Some("Failed") { status.message } else { None };
            for (index, registry) in registries.iter().enumerate() {
                let container =
                    status.container_statuses.iter().flatten().find(|it| it.name == format!("pull-{index}"));
                let late = || is_late.then(|| Err("timed out: check that the Kubernetes node is ready".to_owned()));
                if let Some(result) = refusal.clone().map(Err).or_else(|| result(container?)).or_else(late) {
                    results.entry((node.clone(), registry.clone())).or_insert(result);
                }
            }
        }
    }
    Ok(results)
}

fn pod(node: &Node, registries: &BTreeSet<String>, run: i128) -> serde_json::Result<Pod> {
    let container = |(index, registry): (usize, &String)| {
        json!({
            "name": format!("pull-{index}"), "imagePullPolicy": "Always", "command": ["/none"],
            "image": format!("{registry}/{}:{}-{run}", trial::REPOSITORY, architecture(node)),
            "resources": { "requests": { "cpu": "1m", "memory": "8Mi" }, "limits": { "cpu": "100m", "memory": "32Mi" } },
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        })
    };
    serde_json::from_value(json!({
        "metadata": { "generateName": format!("{NAME}-"), "labels": { label::NAME: NAME }, "annotations": { annotation::INJECT: "false" } },
        "spec": {
            "nodeName": node.name_any(), "restartPolicy": "Never", "tolerations": [{ "operator": "Exists" }],
            "automountServiceAccountToken": false,
            "securityContext": { "runAsNonRoot": true, "runAsUser": sidecar::UID, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": Vec::from_iter(registries.iter().enumerate().map(container)),
        },
    }))
}

/// None while the pull lasts. The image has no program, so any failure to start one comes after a pull.
fn result(container: &ContainerStatus) -> Option<Result<(), String>> {
    if !container.image_id.is_empty() {
        return Some(Ok(()));
    }
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    match waiting.reason.as_deref()? {
        "ContainerCreating" => None,
        "CreateContainerError" | "RunContainerError" => Some(Ok(())),
        reason => {
            // It ends with its cause.
            let message = waiting.message.as_deref().unwrap_or_default();
            Some(Err(format!(
                "{reason}: …{}",
                &message[message.ceil_char_boundary(message.len().saturating_sub(140))..]
            )))
        }
    }
}

/// The registry in the name of an image.
fn host(image: &str) -> Option<&str> {
    image.split_once('/').map(|(first, _)| first).filter(|first| first.contains(['.', ':']) || *first == "localhost")
}
