//! Documents outlast their pods: by the stores of `spec.persistence`, or by a handover to the replacements.

use super::volumes;
use anyhow::{Result, ensure};
use peat_cluster::wait_for;
use peat_crds::names::annotation;
use peat_tests::e2e::{
    Release, TIMEOUT,
    mesh::{self, Mesh, NAME},
    pod::Member,
};
use serde_json::{Value, json};

const STORES: &str = "peat.mesh/store";

pub(crate) async fn kubectl(mesh: &Mesh, args: &[&str]) -> Result<String> {
    mesh.release.cluster.kubectl(["-n", mesh.namespace.name()].iter().chain(args)).await
}

pub(crate) async fn patch(mesh: &Mesh, object: &str, spec: Value) -> Result<()> {
    kubectl(mesh, &["patch", object, "--type=merge", "-p", &json!({ "spec": spec }).to_string()]).await.map(drop)
}

/// A Deployment without pods yet. They wait for their documents longer than the test does, and have time to stop on a
/// busy machine.
async fn deploy(mesh: &Mesh) -> Result<()> {
    mesh.deploy(mesh.namespace.name(), "ferry", 0).await?;
    let metadata = json!({ "annotations": { annotation::FIRST_SYNC_TIMEOUT: "10m" } });
    let template = json!({ "metadata": metadata, "spec": { "terminationGracePeriodSeconds": 120 } });
    patch(mesh, "deployment/ferry", json!({ "template": template })).await
}

pub(crate) async fn wait_until_gone(mesh: &Mesh, selector: &str) -> Result<()> {
    wait_for(TIMEOUT, &format!("the end of {selector}"), async || {
        let left = kubectl(mesh, &["get", "pods", "-l", selector, "-o=name"]).await.map_err(|e| format!("{e:#}"))?;
        if left.trim().is_empty() { Ok(()) } else { Err(left) }
    })
    .await
}

async fn add_stores(mesh: &Mesh) -> Result<()> {
    patch(mesh, &format!("peatmesh/{NAME}"), json!({ "persistence": {} })).await?;
    let both = "--for=jsonpath={.status.conditions[?(@.type=='Durable')].message}=2 of 2 stores run";
    kubectl(mesh, &["wait", both, "peatmesh", NAME, "--timeout=180s"]).await.map(drop)
}

/// Writes a document in each of three pods, deletes them all at once, and returns a replacement and the ids.
async fn write_and_delete_all(mesh: &Mesh) -> Result<(Member, Vec<String>)> {
    let mut ids = Vec::new();
    for member in mesh.scale(mesh.namespace.name(), "ferry", 3).await? {
        member.put("soundings", &member.name, "{}").await?;
        ids.push(member.name);
    }
    kubectl(mesh, &["delete", "pods", "-l", "app=ferry"]).await?;
    Ok((mesh.wait_for_members(mesh.namespace.name(), "ferry", 3).await?.remove(0), ids))
}

async fn scale_to_zero(mesh: &Mesh) -> Result<()> {
    mesh.scale(mesh.namespace.name(), "ferry", 0).await?;
    wait_until_gone(mesh, "app=ferry").await
}

/// Runs a pod that writes the document `job`, and returns the termination message of its sidecar.
async fn run_job(mesh: &Mesh) -> Result<String> {
    let mut spec = mesh::job_pod_spec(&["doc", "put", "soundings", "job", "{}"]);
    spec["terminationGracePeriodSeconds"] = json!(120);
    let annotations = json!({ annotation::INJECT: NAME });
    let metadata = json!({ "name": "job", "namespace": mesh.namespace.name(), "annotations": annotations });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
    mesh.release.cluster.apply(&pod.to_string()).await?;
    kubectl(mesh, &["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/job", "--timeout=180s"]).await?;
    kubectl(mesh, &["get", "pod/job", "-o=jsonpath={.status.initContainerStatuses[0].state.terminated.message}"]).await
}

/// Checks without waiting: the application has started only after the first sync.
async fn check_has_all(member: &Member, ids: &[String]) -> Result<()> {
    let found = member.peat_node(&["doc", "list", "soundings"]).await?;
    ensure!(ids.iter().all(|id| found.lines().any(|line| line == id)), "{ids:?} are not all in {found:?}");
    Ok(())
}

#[tokio::test]
async fn stores_keep_every_write_whichever_pods_end() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "stores").await?;
    let (cluster, namespace) = (&release.cluster, mesh.namespace.name());
    let volumes = volumes::provide(cluster, namespace, &["data-peat-store-coast-0", "data-peat-store-coast-1"]).await?;
    add_stores(&mesh).await?;
    deploy(&mesh).await?;
    let (member, mut ids) = write_and_delete_all(&mesh).await?;
    check_has_all(&member, &ids).await?;
    member.put("soundings", "last", "{}").await?;
    scale_to_zero(&mesh).await?;

    // A pod writes and ends while the stores come back.
    delete_pods(&mesh, &["-l", STORES], &["--grace-period=1"]).await?;
    assert_eq!(run_job(&mesh).await?, "");
    ids.extend(["last", "job"].map(str::to_owned));

    // Another mesh of the same name finds the volumes.
    add_stores(&mesh).await?;
    kubectl(&mesh, &["delete", "peatmesh", NAME]).await?;
    wait_until_gone(&mesh, STORES).await?;
    mesh.apply().await?;
    add_stores(&mesh).await?;
    let member = mesh.scale(namespace, "ferry", 1).await?.remove(0);
    for id in &ids {
        member.wait_for_document("soundings", id).await?;
    }
    // The controller of namespaces would back off for a minute or more while the pods still hold their claims.
    scale_to_zero(&mesh).await?;
    kubectl(&mesh, &["delete", "peatmesh", NAME]).await?;
    wait_until_gone(&mesh, STORES).await?;
    mesh.namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

#[tokio::test]
async fn store_on_a_new_volume_is_not_durable_while_an_older_volume_has_the_documents() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "older").await?;
    let cluster = &release.cluster;
    let namespace = mesh.namespace.name();
    let lost = volumes::provide(cluster, namespace, &["data-peat-store-coast-0"]).await?;
    let mut volumes = volumes::provide(cluster, namespace, &["data-peat-store-coast-1"]).await?;
    add_stores(&mesh).await?;
    kubectl(&mesh, &["exec", "peat-store-coast-1", "--", "peat-node", "doc", "put", "soundings", "one", "{}"]).await?;
    kubectl(&mesh, &["delete", "peatmesh", NAME]).await?;
    wait_until_gone(&mesh, STORES).await?;
    kubectl(&mesh, &["delete", "pvc", "data-peat-store-coast-0"]).await?;
    volumes::remove(cluster, lost).await?;
    volumes.extend(volumes::provide(cluster, namespace, &["data-peat-store-coast-0"]).await?);

    mesh.apply().await?;
    patch(&mesh, &format!("peatmesh/{NAME}"), json!({ "persistence": { "replicas": 1 } })).await?;
    // The store's own report decides, so the mesh is judged only after that.
    let synced = "-o=jsonpath={.items[*].status.conditions[?(@.type=='Synced')].status}";
    let report = wait_for(TIMEOUT, "the report of the store", async || {
        let report = kubectl(&mesh, &["get", "peatpeers", synced]).await.map_err(|error| format!("{error:#}"))?;
        if report.trim().is_empty() { Err("none yet".to_owned()) } else { Ok(report) }
    })
    .await?;
    assert_eq!(report.trim(), "False");
    let waits = "--for=jsonpath={.status.conditions[?(@.type=='Durable')].reason}=OlderVolume";
    kubectl(&mesh, &["wait", waits, "peatmesh", NAME, "--timeout=180s"]).await?;

    patch(&mesh, &format!("peatmesh/{NAME}"), json!({ "persistence": { "replicas": 2 } })).await?;
    add_stores(&mesh).await?;
    kubectl(&mesh, &["exec", "peat-store-coast-0", "--", "peat-node", "doc", "get", "soundings", "one"]).await?;
    kubectl(&mesh, &["delete", "peatmesh", NAME]).await?;
    wait_until_gone(&mesh, STORES).await?;
    mesh.namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

#[tokio::test]
async fn stores_keep_the_file_of_a_pod_that_has_ended() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "files").await?;
    let (cluster, namespace) = (&release.cluster, mesh.namespace.name());
    let volumes = volumes::provide(cluster, namespace, &["data-peat-store-coast-0", "data-peat-store-coast-1"]).await?;
    let sidecar = json!({ "sidecar": { "env": [{ "name": "PEAT_NODE_FILES", "value": "wanted" }] } });
    patch(&mesh, &format!("peatmesh/{NAME}"), sidecar).await?;
    add_stores(&mesh).await?;
    let status = kubectl(&mesh, &["exec", "peat-store-coast-0", "--", "peat-node", "status", "--output=json"]).await?;
    let status: Value = serde_json::from_str(&status)?;
    let fits_claim = status["diskBudgetBytes"].as_u64().is_some_and(|budget| budget < 1 << 30);
    ensure!(fits_claim, "the store would fill the whole disk of its hostPath volume: {status}");
    deploy(&mesh).await?;
    let writer = mesh.scale(namespace, "ferry", 1).await?.remove(0);
    writer.peat_node(&["file", "put", "/usr/bin/peat-node", "firmware"]).await?;
    writer.peat_node(&["file", "put", "/etc/hostname", "writer"]).await?;
    scale_to_zero(&mesh).await?;
    // The second store goes only after its handover.
    patch(&mesh, &format!("peatmesh/{NAME}"), json!({ "persistence": { "replicas": 1 } })).await?;
    wait_until_gone(&mesh, "apps.kubernetes.io/pod-index=1").await?;

    let reader = mesh.scale(namespace, "ferry", 1).await?.remove(0);
    reader.peat_node(&["file", "get", "firmware", "/dev/null", "--wait=2m"]).await?;
    assert_eq!(reader.peat_node(&["file", "get", "writer", "-", "--wait=2m"]).await?.trim(), writer.name);
    mesh.namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

#[tokio::test]
async fn pods_that_end_together_hand_their_documents_to_the_replacements() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "handover").await?;
    let message = run_job(&mesh).await?;
    assert!(message.contains("no peer has confirmed 1 document(s)"), "the job has no peer: {message}");
    wait_for(TIMEOUT, "the Event", async || {
        let events = kubectl(&mesh, &["get", "events", "--field-selector=reason=UnconfirmedWrites"]).await;
        events
            .map_err(|e| format!("{e:#}"))
            .and_then(|all| if all.contains("/job has terminated") { Ok(()) } else { Err(all) })
    })
    .await?;
    deploy(&mesh).await?;
    // Alone in its mesh, it starts without a first sync.
    mesh.scale(mesh.namespace.name(), "ferry", 1).await?;
    let (member, ids) = write_and_delete_all(&mesh).await?;
    for id in &ids {
        member.wait_for_document("soundings", id).await?;
    }
    mesh.namespace.delete().await
}

/// Deletes pods of a StatefulSet, and waits until they are gone. kubectl can wait for ever if the next pod of the same
/// name comes at once.
pub(crate) async fn delete_pods(mesh: &Mesh, which: &[&str], flags: &[&str]) -> Result<()> {
    let list = ["get", "pods", "--no-headers", "--output=custom-columns=:metadata.uid"];
    let old = kubectl(mesh, &[&list, which].concat()).await?;
    kubectl(mesh, &[&["delete", "pods", "--wait=false"], which, flags].concat()).await?;
    wait_for(TIMEOUT, "the end of the old pods", async || {
        let present = kubectl(mesh, &list).await.map_err(|error| format!("{error:#}"))?;
        if old.split_whitespace().any(|uid| present.contains(uid)) { Err(present) } else { Ok(()) }
    })
    .await
}
