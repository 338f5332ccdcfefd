//! Edits of `spec.persistence`: what the operator does with pods and claims, and what the status says meanwhile.

use anyhow::{Context as _, Result};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Patch, PatchParams};
use peat_cluster::{Cluster, wait_for_object};
use peat_crds::PeatMesh;
use peat_proto::membership::join_response::Message as Response;
use peat_tests::envtest::{Harness, TIMEOUT, condition, uid};
use serde_json::json;

use super::stores::{SET, STORE, join_store, report, set_persistence};

const CLAIM: &str = "data-peat-store-harbour-0";

/// Waits until the status describes the present spec, and names no difference.
async fn wait_until_current(harness: &Harness) -> Result<()> {
    let is_current = |mesh: &PeatMesh| {
        mesh.status.as_ref().is_some_and(|status| status.observed_generation == mesh.metadata.generation)
            && ["Reconciling", "Stalled"].iter().all(|kind| condition(mesh, kind).is_none())
    };
    wait_for_object(TIMEOUT, "stores as in the spec", &harness.api(), "harbour", is_current).await.map(drop)
}

/// Waits until the message of `Reconciling` contains `text`.
async fn wait_for_difference(harness: &Harness, text: &str) -> Result<()> {
    let has_text = |mesh: &PeatMesh| mesh.condition("Reconciling").is_some_and(|found| found.message.contains(text));
    wait_for_object(TIMEOUT, text, &harness.api(), "harbour", has_text).await.map(drop)
}

#[tokio::test]
async fn surplus_store_stays_until_one_that_remains_has_its_documents() -> Result<()> {
    let harness = Harness::start("surplus").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({ "persistence": {} })).await?;
    let mut surplus = join_store(&harness, &mesh, 1).await?;
    report(&surplus, true, None).await;
    set_persistence(&harness, json!({ "replicas": 1 })).await?;
    wait_for_difference(&harness, "peat-store-harbour-1 stays").await?;
    let remaining = join_store(&harness, &mesh, 0).await?;
    report(&remaining, true, None).await;
    let is_asked = |response: &Response| matches!(response, Response::Drain(drain) if drain.wanted).then_some(());
    surplus.stream.receive_until(TIMEOUT, is_asked).await?;
    report(&surplus, true, Some("the disk of the peer is full")).await;
    wait_for_difference(&harness, "peat-store-harbour-1 stays until a remaining store has its documents: the disk")
        .await?;
    let sets = harness.api::<StatefulSet>();
    assert_eq!(json!(sets.get(SET).await?)["spec"]["replicas"], 2);

    report(&surplus, true, Some("")).await;
    wait_until_current(&harness).await?;
    assert_eq!(json!(sets.get(SET).await?)["spec"]["replicas"], 1);
    harness.namespace.delete().await
}

#[tokio::test]
async fn claim_without_a_volume_gets_the_new_class_and_a_bound_one_grows() -> Result<()> {
    let (harness, cluster) = (Harness::start("claims").await?, Cluster::shared_envtest().await?);
    let (class, claims) = (harness.namespace.name(), harness.api::<PersistentVolumeClaim>());
    let spec = json!({ "persistence": { "replicas": 1, "storageClassName": "typo" } });
    let mesh = harness.create_ready_mesh("harbour", spec).await?;
    let pod: Pod = wait_for_object(TIMEOUT, "the store", &harness.api(), STORE, |_| true).await?;
    let storage_class = |allows_expansion: bool| {
        let (metadata, kind) = (json!({ "name": class }), "StorageClass");
        json!({ "apiVersion": "storage.k8s.io/v1", "kind": kind, "metadata": metadata, "provisioner": "example.com/none",
                "allowVolumeExpansion": allows_expansion })
    };
    let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": class }, "spec": {
        "storageClassName": class, "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"],
        "csi": { "driver": "example.com", "volumeHandle": class },
    } });
    cluster.apply(&format!("{}\n---\n{volume}", storage_class(false))).await?;
    set_persistence(&harness, json!({ "storageClassName": class })).await?;
    let is_bound = |claim: &PersistentVolumeClaim| json!(claim.status)["phase"] == "Bound";
    let bound = wait_for_object(TIMEOUT, "a claim of the new class", &claims, CLAIM, is_bound).await?;
    let store = join_store(&harness, &mesh, 0).await?;
    report(&store, true, None).await;
    wait_until_current(&harness).await?;

    set_persistence(&harness, json!({ "size": "2Gi" })).await?;
    let refusal = harness.wait_for_reason("harbour", "Stalled", "ClaimNotResized").await?;
    assert!(refusal.contains("must support resize") && refusal.contains("set size to 1Gi"), "{refusal}");
    cluster.apply(&storage_class(true).to_string()).await?;
    harness.wait_for_reason("harbour", "Reconciling", "Resizing").await?;
    let is_enlarged = |claim: &PersistentVolumeClaim| json!(claim.spec)["resources"]["requests"]["storage"] == "2Gi";
    wait_for_object(TIMEOUT, "the larger request", &claims, CLAIM, is_enlarged).await?;
    let grown = Patch::Merge(json!({ "status": { "capacity": { "storage": "2Gi" } } }));
    claims.patch_status(CLAIM, &PatchParams::default(), &grown).await?;
    wait_until_current(&harness).await?;

    set_persistence(&harness, json!({ "storageClassName": "other" })).await?;
    harness.wait_for_reason("harbour", "Stalled", "ClaimOfOtherClass").await?;
    set_persistence(&harness, json!({ "storageClassName": class })).await?;
    wait_until_current(&harness).await?;
    assert_eq!(
        (uid(&claims.get(CLAIM).await?), uid(&harness.api::<Pod>().get(STORE).await?)),
        (uid(&bound), uid(&pod))
    );
    harness.namespace.delete().await
}

/// Helm 4 waits by the library kstatus, as Flux does.
#[tokio::test]
async fn helm_waits_until_the_stores_run_the_spec() -> Result<()> {
    let (harness, cluster) = (Harness::start("kstatus").await?, Cluster::shared_envtest().await?);
    let chart = tempfile::tempdir()?;
    std::fs::create_dir(chart.path().join("templates"))?;
    std::fs::write(chart.path().join("Chart.yaml"), "{apiVersion: v2, name: mesh, version: 1.0.0}")?;
    let template = "apiVersion: peat.mesh/v1alpha1\nkind: PeatMesh\nmetadata: {name: harbour}\n\
                    spec: {persistence: {replicas: 1, priorityClassName: {{ .Values.priority | toJson }} }}";
    std::fs::write(chart.path().join("templates/mesh.yaml"), template)?;
    let (path, namespace) = (chart.path().display().to_string(), harness.namespace.name());
    let install = async |priority: &str, timeout: &str| {
        let priority = format!("--set=priority={priority}");
        cluster.helm(["upgrade", "--install", "mesh", &path, "-n", namespace, &priority, "--wait", timeout]).await
    };
    let refused = install("no-such-class", "--timeout=5s").await.err().context("helm did not wait")?;
    assert!(format!("{refused:#}").contains("InProgress"), "{refused:#}");
    let message = harness.wait_for_reason("harbour", "Durable", "PodRefused").await?;
    assert!(message.contains("no PriorityClass with name no-such-class"), "{message}");

    let join = async {
        let mesh = harness.api::<PeatMesh>().get("harbour").await?;
        let store = join_store(&harness, &mesh, 0).await?;
        report(&store, true, None).await;
        anyhow::Ok(store)
    };
    let (_, _store) = tokio::try_join!(install("system-node-critical", "--timeout=3m"), join)?;
    assert_eq!(condition(&harness.api::<PeatMesh>().get("harbour").await?, "Durable"), Some("True"));
    harness.namespace.delete().await
}
