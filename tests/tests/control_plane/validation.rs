//! The validating webhook: what it refuses, what it warns of, and that it blocks no repair.

use anyhow::Result;
use peat_cluster::{Cluster, EnvtestOptions, wait_for_object};
use peat_crds::PeatMesh;
use peat_tests::envtest::operator::{RunningOperator, wait_for_validation};
use peat_tests::envtest::pods::{annotated_pod, annotated_replica_set, pod};
use peat_tests::envtest::{Harness, TIMEOUT, wait_for_reason};
use serde_json::{Value, json};

/// The warnings and errors of a dry run of `args`. Empty if there are none.
async fn objections(harness: &Harness, args: &[&str], input: &Value) -> String {
    let flags = ["--dry-run=server", "--warnings-as-errors", "-n", harness.namespace.name()];
    let result = harness.cluster.kubectl_with_input(args.iter().chain(&flags), &input.to_string()).await;
    result.err().map(|error| format!("{error:#}")).unwrap_or_default()
}

#[tokio::test]
async fn kubectl_warns_of_a_mesh_without_stores_and_of_a_hub_that_loses_its_profile() -> Result<()> {
    let harness = Harness::start("warnings").await?;
    wait_for_validation(harness.cluster).await?;
    harness
        .create_mesh("coast", json!({ "profile": "Production", "expose": { "addresses": ["127.0.0.1:1"] } }))
        .await?;
    let is_hub = |mesh: &PeatMesh| mesh.status.as_ref().is_some_and(|status| status.hub.is_some());
    wait_for_object(TIMEOUT, "the hub", &harness.api(), "coast", is_hub).await?;
    let edit = async |spec: Value| {
        let args = ["patch", "peatmesh/coast", "--type=merge", "--patch-file=/dev/stdin"];
        objections(&harness, &args, &json!({ "spec": spec })).await
    };
    let plain = edit(json!({ "profile": null, "expose": null })).await;
    assert!(plain.contains("Warning: the PeatMesh has no stores, so its documents are lost"), "{plain}");
    let open = edit(json!({ "profile": null, "persistence": {} })).await;
    assert!(open.contains("each site may change and delete all documents") && !open.contains("last pod"), "{open}");
    assert_eq!(edit(json!({ "persistence": { "replicas": 3 } })).await, "");
    harness.namespace.delete().await
}

#[tokio::test]
async fn mistyped_annotation_gets_a_warning_on_each_kind_of_workload() -> Result<()> {
    let harness = Harness::start("typos").await?;
    wait_for_validation(harness.cluster).await?;
    for (key, is_known) in [("peat.mesh/injct", false), ("peat.mesh/hold", true)] {
        let bare = pod("ferry", json!({ key: "coast" }));
        let mut set = annotated_replica_set("ferry", "false");
        set["spec"]["template"]["metadata"]["annotations"] = json!({ key: "coast" });
        set["spec"] = json!({ "selector": set["spec"]["selector"], "template": set["spec"]["template"] });
        let of_kind = |kind: &str| json!({ "apiVersion": "apps/v1", "kind": kind, "metadata": set["metadata"], "spec": set["spec"] });
        let mut job = json!({ "template": set["spec"]["template"] });
        job["template"]["spec"]["restartPolicy"] = json!("Never");
        let batch = |kind: &str, spec: Value| json!({ "apiVersion": "batch/v1", "kind": kind, "metadata": set["metadata"], "spec": spec });
        let scheduled = batch("CronJob", json!({ "schedule": "@daily", "jobTemplate": { "spec": job } }));
        for object in
            [bare, of_kind("Deployment"), of_kind("StatefulSet"), of_kind("DaemonSet"), batch("Job", job), scheduled]
        {
            let text = objections(&harness, &["create", "-f", "-"], &object).await;
            let is_right = if is_known { text.is_empty() } else { text.contains("is it peat.mesh/inject?") };
            assert!(is_right, "{} with {key}: {text}", object["kind"]);
        }
    }
    harness.namespace.delete().await
}

#[tokio::test]
async fn mesh_that_became_invalid_without_the_operator_refuses_pods_and_can_be_repaired() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let operator = RunningOperator::start(&cluster).await?;
    let meshes = kube::Api::<PeatMesh>::default_namespaced(cluster.client().await?);
    let spec = serde_json::from_value(json!({ "profile": "Production" }))?;
    meshes.create(&Default::default(), &PeatMesh::new("coast", spec)).await?;
    wait_for_validation(&cluster).await?;
    let edit = async |spec: Value| {
        cluster.kubectl(["patch", "peatmesh/coast", "--type=merge", "-p", &json!({ "spec": spec }).to_string()]).await
    };
    let wrong = json!({ "sidecar": { "env": [{ "name": "PEAT_NODE_FILES", "value": "false" }] } });
    let refusal = format!("{:#}", edit(wrong.clone()).await.expect_err("the value is invalid"));
    assert!(refusal.contains("spec.sidecar.env has an invalid PEAT_NODE_FILES: write none or"), "{refusal}");

    operator.stop().await?;
    edit(wrong).await?;
    let _operator = operator.restart(&cluster).await?;
    wait_for_reason(&meshes, "coast", "Accepted", "InvalidEnvironment").await?;
    let ferry = annotated_pod("ferry", "coast").to_string();
    let refusal = format!("{:#}", cluster.apply(&ferry).await.expect_err("it would have no sidecar"));
    assert!(
        refusal.contains("no pod starts without its Peat sidecar") && refusal.contains("PEAT_NODE_FILES"),
        "{refusal}"
    );

    edit(json!({ "sidecar": { "logLevel": "debug" } })).await?;
    edit(json!({ "sidecar": { "env": null } })).await?;
    wait_for_reason(&meshes, "coast", "Accepted", "Valid").await?;
    cluster.apply(&ferry).await.map(drop)
}
