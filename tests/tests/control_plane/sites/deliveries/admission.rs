//! What the API server refuses.

use anyhow::Result;
use peat_cluster::{Cluster, EnvtestOptions, wait_for};
use peat_tests::CHART;
use peat_tests::envtest::operator::install_definitions;
use serde_json::{Value, json};

use super::super::place::{TIMEOUT, refusal};
use super::definition;

#[tokio::test]
async fn invalid_deliveries_are_refused_and_the_operator_may_only_annotate() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    install_definitions(&cluster.client().await?).await?;
    let apply = async |change: Value| {
        let mut spec = json!({ "meshRef": { "name": "coast" }, "artifact": "apps/web:1", "sites": {} });
        change.as_object().into_iter().flatten().for_each(|(field, value)| spec[field] = value.clone());
        let object = json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatDelivery", "metadata": { "name": "web" }, "spec": spec });
        cluster.kubectl_with_input(["apply", "-f", "-"], &object.to_string()).await
    };
    apply(json!({})).await?;
    for (change, expected) in [
        (json!({ "meshRef": { "name": "other" } }), "meshRef cannot change"),
        (json!({ "sites": null }), "spec.sites: Required"),
        (json!({ "include": ["web 1"] }), "spec.include[0]"),
        (json!({ "waves": [{ "count": 1, "share": "5%" }] }), "exactly one of"),
        (json!({ "waves": [{ "share": "0%" }] }), "spec.waves[0].share"),
        (json!({ "awayAfter": "0s" }), "spec.awayAfter"),
    ] {
        let refused = refusal(apply(change).await);
        assert!(refused.contains(expected), "{refused}");
    }

    let mesh = |receive: &[&str]| {
        let spec = json!({ "profile": "Production", "registry": {}, "exchange": { "receive": receive } });
        json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": { "name": "coast" }, "spec": spec })
    };
    assert!(refusal(cluster.apply(&mesh(&["peat.files"]).to_string()).await).contains("deliveries must cross"));
    cluster.apply(&mesh(&["peat.files", "peat.deliveries"]).to_string()).await?;

    cluster.apply(&definition("argoproj.io", "Application", "applications").to_string()).await?;
    // Until its names are accepted, a CRD has no conditions, and a wait for one fails.
    let is_accepted = "--for=jsonpath={.status.acceptedNames.plural}=applications";
    cluster.kubectl(["wait", "crd/applications.argoproj.io", is_accepted]).await?;
    cluster.kubectl(["wait", "crd/applications.argoproj.io", "--for=condition=Established"]).await?;
    let object = json!({ "apiVersion": "argoproj.io/v1", "kind": "Application", "metadata": { "name": "web" }, "spec": { "project": "a" } });
    cluster.apply(&object.to_string()).await?;
    let templates = ["--show-only=templates/rbac.yaml", "--show-only=templates/deliveries.yaml"];
    cluster.apply(&cluster.helm(["template", "peat-operator", CHART].iter().chain(&templates)).await?).await?;
    let patch = async |change: Value| {
        let user = "--as=system:serviceaccount:default:peat-operator";
        let change = format!("-p={change}");
        // Unlike the operator, kubectl reads the object first.
        cluster.kubectl(["patch", "applications/web", "--type=merge", "--dry-run=server", user, &change]).await
    };
    cluster.kubectl(["create", "role", "get", "--verb=get", "--resource=applications"]).await?;
    cluster.kubectl(["create", "rolebinding", "get", "--role=get", "--serviceaccount=default:peat-operator"]).await?;
    for change in [json!({ "spec": { "project": "b" } }), json!({ "operation": { "sync": {} } })] {
        let is_refused = async || match patch(change.clone()).await {
            Err(error) if format!("{error:#}").contains("only annotations") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for(TIMEOUT, "the refusal", is_refused).await?;
    }
    let policy = json!({ "spec": { "syncPolicy": { "automated": { "prune": false } } } });
    cluster.kubectl(["patch", "applications/web", "--type=merge", &format!("-p={policy}")]).await?;
    let sync = async |sync: Value| patch(json!({ "operation": { "sync": sync } })).await;
    sync(json!({ "prune": false })).await?;
    for other in [json!({ "prune": true }), json!({ "prune": false, "manifests": ["{}"] })] {
        assert!(refusal(sync(other).await).contains("only annotations"));
    }
    patch(json!({ "metadata": { "annotations": { "argocd.argoproj.io/refresh": "hard" } } })).await.map(drop)
}
