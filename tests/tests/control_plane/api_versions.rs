//! The CRDs serve `v1` beside `v1alpha1`, and can still be rolled back to those of `753cf511`.

use anyhow::{Context as _, Result};
use peat_cluster::{Cluster, EnvtestOptions, wait_for};
use peat_test_kit::shell;
use peat_tests::CHART;
use peat_tests::envtest::TIMEOUT;
use peat_tests::envtest::operator::RunningOperator;
use serde_json::{Value, json};

const EARLIER_DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/753cf511/interfaces/crds");
const ENDPOINT: &str = "a385bf2cb14b15ffe43f00167dbbe6f33b7f6643824516b9bcf546bcd4b46ee4";
const KINDS: &str = "peatmeshes,peatpeers,peatdeliveries";

fn object(version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": format!("peat.mesh/{version}"), "kind": kind, "metadata": { "name": name }, "spec": spec })
}

async fn objects(cluster: &Cluster) -> Result<Vec<Value>> {
    let list = cluster.kubectl(["get", KINDS, "--show-managed-fields", "-o=json"]).await?;
    Ok(serde_json::from_value(serde_json::from_str::<Value>(&list)?["items"].take())?)
}

/// Writes a status as the earlier operator does.
async fn apply_status(cluster: &Cluster, object: &Value) -> Result<String> {
    let patch = json!({
        "apiVersion": "peat.mesh/v1alpha1", "kind": object["kind"], "metadata": { "name": object["metadata"]["name"] },
        "status": {},
    });
    let apply = ["apply", "--server-side", "--subresource=status", "--field-manager=earlier", "-f", "-"];
    cluster.kubectl_with_input(apply, &patch.to_string()).await
}

/// Acts as the operator's ServiceAccount, with the chart's role and policy.
async fn operator_may_patch_only_managed_fields(cluster: &Cluster, objects: &[Value]) -> Result<()> {
    // Unlike the operator, kubectl reads the object first.
    cluster.kubectl(["create", "role", "get", "--verb=get", &format!("--resource={KINDS}")]).await?;
    cluster.kubectl(["create", "rolebinding", "get", "--role=get", "--serviceaccount=default:peat-operator"]).await?;
    for object in objects {
        let kind = object["kind"].as_str().context("no kind")?;
        let name = format!("{kind}/{}", object["metadata"]["name"].as_str().context("no name")?);
        let patch = async |change: &Value| {
            let user = "--as=system:serviceaccount:default:peat-operator";
            cluster.kubectl(["patch", &name, "--type=merge", "--dry-run=server", user, &format!("-p={change}")]).await
        };
        let spec = match kind {
            "PeatPeer" => json!({ "external": { "addresses": ["127.0.0.1:2"] } }),
            _ => json!({ "paused": true }),
        };
        let metadata = [
            json!({ "labels": { "a": "2" } }),
            json!({ "annotations": { "a": "2" } }),
            json!({ "finalizers": ["a.invalid/b"] }),
        ];
        for change in metadata.map(|it| json!({ "metadata": it })).into_iter().chain([json!({ "spec": spec })]) {
            wait_for(TIMEOUT, "the refusal", async || match patch(&change).await {
                Err(error) if format!("{error:#}").contains("only the managed fields") => Ok(()),
                other => Err(format!("{name} {change}: {other:?}")),
            })
            .await?;
        }
        patch(&json!({ "metadata": { "managedFields": [object["metadata"]["managedFields"][0]] } })).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_v1_are_reconciled_and_outlast_a_rollback_of_the_definitions() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let templates = ["--show-only=templates/rbac.yaml", "--show-only=templates/managed-fields.yaml"];
    let operator = RunningOperator::start(&cluster).await?;
    cluster.apply(&cluster.helm(["template", "peat-operator", CHART].iter().chain(&templates)).await?).await?;
    let mesh = json!({ "name": "coast" });
    let site = json!({ "type": "External", "meshRef": { "namespace": "default", "name": "coast" }, "external": { "endpointID": ENDPOINT, "addresses": ["127.0.0.1:1"] } });
    let delivery = json!({ "meshRef": mesh, "artifact": "apps/web:1", "sites": {} });
    for object in [
        object("v1", "PeatMesh", "coast", &json!({})),
        object("v1alpha1", "PeatMesh", "inland", &json!({})),
        object("v1", "PeatPeer", "buoy", &site),
        object("v1", "PeatDelivery", "web", &delivery),
    ] {
        cluster.kubectl_with_input(["apply", "--server-side", "-f", "-"], &object.to_string()).await?;
    }
    cluster.kubectl(["wait", "peatmesh/coast", "--for=condition=Ready", "--timeout=60s"]).await?;
    // kubectl writes in `v1`, also to an object of `v1alpha1`.
    for label in ["a=1", "b=2"] {
        cluster.kubectl(["label", KINDS, "--all", label]).await?;
        wait_for(TIMEOUT, "managed fields without v1", async || {
            let objects = objects(&cluster).await.map_err(|error| error.to_string())?;
            let mut entries = objects.iter().flat_map(|it| it["metadata"]["managedFields"].as_array().unwrap());
            entries.find(|entry| entry["apiVersion"] != "peat.mesh/v1alpha1").map_or(Ok(()), |it| Err(it.to_string()))
        })
        .await?;
    }
    let before = objects(&cluster).await?;
    assert_eq!(before.len(), 4);
    for object in &before {
        assert_eq!(object["apiVersion"], "peat.mesh/v1");
        let entries = object["metadata"]["managedFields"].as_array().unwrap();
        let labeller = entries.iter().find(|entry| entry["manager"] == "kubectl-label").unwrap();
        let owned = &labeller["fieldsV1"]["f:metadata"]["f:labels"];
        assert!(owned["f:a"].is_object() && owned["f:b"].is_object(), "{labeller}");
        assert!(entries.iter().any(|entry| entry["manager"] == "kubectl"), "{entries:?}");
    }
    operator_may_patch_only_managed_fields(&cluster, &before).await?;
    operator.stop().await?;
    let late = object("v1", "PeatMesh", "late", &json!({}));
    cluster.kubectl_with_input(["apply", "--server-side", "-f", "-"], &late.to_string()).await?;

    cluster.kubectl(["apply", "--server-side", "--force-conflicts", "-f", EARLIER_DEFINITIONS]).await?;
    wait_for(TIMEOUT, "the end of v1", async || {
        let served = cluster.kubectl(["api-versions"]).await.map_err(|error| error.to_string())?;
        if served.lines().any(|version| version == "peat.mesh/v1") { Err(served) } else { Ok(()) }
    })
    .await?;
    for object in &before {
        apply_status(&cluster, object).await?;
    }
    // No operator has rewritten this one, so it needs the step of the manual.
    let repair = shell::steps(&shell::read("docs/reference/compatibility.md"), "### Roll back to `753cf511`");
    for step in repair {
        cluster.kubectl(step.command.split(' ').skip(1)).await?;
    }
    apply_status(&cluster, &late).await?;
    Ok(())
}
