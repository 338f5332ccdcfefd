//! `kubectl peat gather`: a support bundle.

mod site;

use std::fs::File;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, LogParams};
use peat_cli::output::ErrorChain;
use peat_crds::names::{port, sidecar};
use serde_json::{Value, json};

use super::check;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::findings::find;
use crate::objects::{Objects, concerns_peat, has_sidecar, uses_host_network};
use crate::{output, redacted};

/// Lines of each log, from its end.
const LOG_LINES: i64 = 5_000;
/// Bytes of each log.
const LOG_BYTES: i64 = 4 << 20;

pub(super) async fn run(cluster: &Cluster, path: &Path, sites: &[String]) -> Result<(), Error> {
    let mut objects = cluster.objects().await?;
    objects.events.iter_mut().for_each(redacted::refusal);
    let sites = sites.iter().map(|name| site::find(&objects, name)).collect::<Result<Vec<_>, _>>()?;
    // Nothing is lost if the disk is full: the requests come first.
    let mut files = state(&objects, Timestamp::now());
    files.push(("versions.json".to_owned(), pretty(&versions(cluster, &objects).await)));
    files.push(("events.json".to_owned(), pretty(&events(cluster).await)));
    for pod in &objects.operator_pods {
        files.extend(of_pod(cluster, pod, redacted::OPERATOR, port::OPERATOR_ADMIN).await);
    }
    for pod in objects.pods.iter().filter(|pod| has_sidecar(&pod.metadata)) {
        files.extend(of_pod(cluster, pod, sidecar::CONTAINER, port::NODE_ADMIN).await);
    }
    let mut failures = Vec::new();
    for peer in sites {
        match site::fetch(cluster, peer).await {
            Ok(of_site) => files.extend(of_site),
            Err(error) => failures.push(format!("site {}: {}", peer.name_any(), ErrorChain(&error))),
        }
    }
    if !objects.unreadable.is_empty() {
        output::note("the bundle lacks objects that you may not list: see unreadable.json in it");
    }
    if files.iter().any(|(name, _)| name.ends_with(".error")) {
        output::note("the bundle lacks some logs or metrics: its files *.error say why");
    }
    if path.is_file() {
        output::note(&format!("{} exists, and is replaced", path.display()));
    }
    write(path, &files).map_err(|source| Error::Write { path: path.to_owned(), source })?;
    output::line(&format!("wrote {} with {}", path.display(), output::plural(files.len(), "file")))?;
    if failures.is_empty() { Ok(()) } else { Err(Error::No(format!("the bundle lacks {}", failures.join("; ")))) }
}

/// What the objects say, without anything that may be secret.
fn state(objects: &Objects, now: Timestamp) -> Vec<(String, String)> {
    let findings = find(objects, now);
    let pods = objects.pods.iter().filter(|pod| concerns_peat(&pod.metadata));
    let workloads = objects.workloads().filter(|workload| {
        let annotations = workload.template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
        let mut keys = annotations.into_iter().chain(&workload.meta.annotations).flat_map(|all| all.keys());
        keys.any(|key| key.starts_with("peat.mesh/"))
    });
    let namespaces = objects.namespaces.iter().map(|namespace| redacted::meta(&namespace.metadata));
    let files = [
        ("unreadable.json", json!(objects.unreadable)),
        ("findings.json", json!(findings)),
        ("peatmeshes.json", objects.meshes.iter().map(redacted::mesh).collect()),
        ("peatpeers.json", objects.peers.iter().map(redacted::peer).collect()),
        ("peatdeliveries.json", objects.deliveries.iter().map(redacted::delivery).collect()),
        ("pods.json", pods.map(|pod| redacted::pod(pod, sidecar::CONTAINER)).collect()),
        ("workloads.json", workloads.map(redacted::workload).collect()),
        ("namespaces.json", namespaces.collect()),
        ("operator/deployments.json", objects.operators.iter().map(redacted::operator).collect()),
        (
            "operator/pods.json",
            objects.operator_pods.iter().map(|pod| redacted::pod(pod, redacted::OPERATOR)).collect(),
        ),
        ("operator/webhooks.json", json!(objects.inject_webhooks().collect::<Vec<_>>())),
        ("operator/endpoints.json", objects.endpoint_slices.iter().map(|slice| json!(slice.endpoints)).collect()),
    ];
    let mut files: Vec<(String, String)> = files.map(|(name, value)| (name.to_owned(), pretty(&value))).into();
    files.push(("findings.txt".to_owned(), check::text(&findings, objects)));
    files
}

async fn versions(cluster: &Cluster, objects: &Objects) -> Value {
    let server = cluster.client.apiserver_version().await.map(|info| info.git_version).unwrap_or_default();
    let definitions = objects.definitions.iter().map(|definition| {
        json!({"name": definition.name_any(), "storedVersions": definition.status.as_ref().and_then(|s| s.stored_versions.clone())})
    });
    json!({
        "kubectl-peat": env!("CARGO_PKG_VERSION"),
        "kubernetes": server,
        "definitions": definitions.collect::<Vec<_>>(),
    })
}

/// The redacted events about Peat, or the error of listing them.
async fn events(cluster: &Cluster) -> Value {
    let found = cluster.listed::<Event>().list(&ListParams::default()).await;
    let mut found = match found {
        Ok(found) => found.items,
        Err(error) => return json!({"error": error.to_string()}),
    };
    for event in &mut found {
        redacted::refusal(event);
    }
    found.iter().filter(|event| is_about_peat(event)).map(redacted::event).collect()
}

/// Whether an event is about a resource of Peat, comes from the operator, or names its webhook.
fn is_about_peat(event: &Event) -> bool {
    event.involved_object.api_version.as_deref().is_some_and(|version| version.starts_with("peat.mesh/"))
        || event.reporting_component.as_deref() == Some("peat-operator")
        || event.message.as_deref().is_some_and(|message| message.contains("inject.peat.mesh"))
}

/// Logs and metrics of a container of Peat. What cannot be read is left out, with the reason.
async fn of_pod(cluster: &Cluster, pod: &Pod, container: &str, admin: u16) -> Vec<(String, String)> {
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    let pods: Api<Pod> = cluster.within(&namespace);
    let folder = format!("pods/{namespace}/{name}");
    let mut files = Vec::new();
    for (file, previous) in [("log", false), ("previous.log", true)] {
        let params = LogParams {
            container: Some(container.to_owned()),
            previous,
            tail_lines: Some(LOG_LINES),
            limit_bytes: Some(LOG_BYTES),
            timestamps: true,
            ..LogParams::default()
        };
        match pods.logs(&name, &params).await {
            Ok(log) => files.push((format!("{folder}/{file}"), log)),
            // A container that never restarted has no previous log.
            Err(_) if previous => {}
            Err(error) => files.push((format!("{folder}/{file}.error"), Error::api("read the log")(error).to_string())),
        }
    }
    // With hostNetwork, the port may be that of another program.
    if !uses_host_network(pod) {
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:{admin}/proxy/metrics");
        let request = http::Request::get(path).body(Vec::new());
        match cluster.client.request_text(request.unwrap_or_default()).await {
            Ok(metrics) => files.push((format!("{folder}/metrics.txt"), metrics)),
            Err(error) => {
                let error = Error::api("read the metrics")(error).to_string();
                files.push((format!("{folder}/metrics.error"), error));
            }
        }
    }
    files
}

fn pretty(value: &Value) -> String {
    format!("{value:#}\n")
}

/// Writes a tar archive, compressed by gzip. All files are in one folder.
fn write(path: &Path, files: &[(String, String)]) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(File::create(path)?, Compression::default()));
    let now = u64::try_from(Timestamp::now().as_second()).unwrap_or_default();
    for (name, text) in files {
        let text = redacted::text(text);
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("peat-gather/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::from_value;

    /// Puts the same secret wherever a cluster may have one.
    #[test]
    fn bundle_has_no_secrets() {
        const SECRET: &str = "hunter2";
        let applied = format!("{{\"env\":\"{SECRET}\"}}");
        let meta = |name: &str| {
            json!({
                "name": name, "namespace": "harbour", "uid": "u1",
                "annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied, "peat.mesh/inject": "coast",
                    "peat.mesh/env": format!("{SECRET}==\nPEAT_NODE_ENCRYPTION_KEY={SECRET}"), "peat.mesh/typo": SECRET},
                "labels": {"token": SECRET},
                "managedFields": [{"manager": SECRET}],
            })
        };
        let env =
            json!([{"name": "PASSWORD", "value": SECRET}, {"name": "PEAT_NODE_MESH_NAME", "value": "harbour/coast"}]);
        let own =
            json!([{"name": "PEAT_OPERATOR_TOKEN", "value": SECRET}, {"name": "PEAT_NODE_LISTEN", "value": SECRET}]);
        let containers = json!([{"name": "app", "image": "app:1", "env": own, "args": [SECRET], "command": [SECRET]}]);
        let sidecars = json!([{"name": "peat-node", "image": "node:1", "env": env}]);
        let spec = json!({"containers": containers, "initContainers": sidecars, "volumes": [{"name": SECRET}]});
        let terminated = json!({"name": "app", "image": "", "imageID": "", "ready": false, "restartCount": 1,
            "lastState": {"terminated": {"exitCode": 1, "message": SECRET}}});
        let pod = json!({"metadata": meta("ferry"), "spec": spec, "status": {"containerStatuses": [terminated],
            "conditions": [{"type": "example.org/gate", "status": "False", "message": SECRET}]}});
        let peer = json!({"apiVersion": "peat.mesh/v1alpha1", "kind": "PeatPeer", "metadata": meta("buoy"), "spec": {
            "type": "External", "meshRef": {"namespace": "harbour", "name": "coast"},
            "external": {"endpointID": "cd", "relayURL": format!("https://relay.example/?token={SECRET}")}}});
        let deployment = json!({"metadata": meta("ferry"), "spec": {"selector": {}, "template": {"metadata": meta("x"), "spec": spec}}});
        let mesh = json!({"apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": meta("coast"),
            "spec": {"sidecar": {"env": [{"name": "PEAT_NODE_X", "value": SECRET}]}}});
        let objects = Objects {
            meshes: vec![from_value(mesh).unwrap()],
            peers: vec![from_value(peer).unwrap()],
            pods: vec![from_value(pod.clone()).unwrap()],
            operator_pods: vec![from_value(pod).unwrap()],
            deployments: vec![from_value(deployment.clone()).unwrap()],
            operators: vec![from_value(deployment).unwrap()],
            ..Objects::default()
        };
        let files = state(&objects, Timestamp::UNIX_EPOCH);
        for (name, text) in &files {
            let text = redacted::text(text);
            assert!(!text.contains(SECRET), "{name}: {text}");
        }
        let all: String = files.into_iter().map(|(_, text)| text).collect();
        for useful in
            ["app:1", "node:1", "PASSWORD", "harbour/coast", "PEAT_NODE_X", "PEAT_NODE_ENCRYPTION_KEY", "relayURL"]
        {
            assert!(all.contains(useful), "{useful}");
        }
        for (message, is_kept) in [("exceeded quota: team", true), ("Invalid value: \"hunter2\"", false)] {
            let mut event =
                from_value(json!({"metadata": {}, "involvedObject": {}, "reason": "FailedCreate", "message": message}))
                    .unwrap();
            redacted::refusal(&mut event);
            assert_eq!(event.message.unwrap() == message, is_kept);
        }
    }
}
