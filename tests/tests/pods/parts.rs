//! Real pods that hold a part.

use anyhow::Result;
use peat_crds::names::annotation;
use peat_tests::e2e::{
    Release,
    mesh::{Mesh, NAME},
};
use serde_json::json;

#[tokio::test]
async fn pod_holds_what_its_annotation_says_and_the_mesh_tells_when_nobody_covers_it() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "parts").await?;
    let namespace = mesh.namespace.name();
    let kubectl = async |args: &[&str]| release.cluster.kubectl(["-n", namespace].iter().chain(args)).await;
    mesh.deploy(namespace, "tablet", 0).await?;
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": { annotation::HOLD: "*:aurora" } } } } });
    kubectl(&["patch", "deployment/tablet", "--type=merge", "-p", &patch.to_string()]).await?;
    let tablet = mesh.scale(namespace, "tablet", 1).await?.remove(0);
    tablet.put("logs", "aurora:1", "{}").await?;
    let refused = tablet.put("logs", "borealis:1", "{}").await.expect_err("it holds everything");
    assert!(format!("{refused:#}").contains("does not hold"), "{refused:#}");
    kubectl(&["wait", "--for=condition=Covered=false", "peatmesh", NAME, "--timeout=120s"]).await?;

    let hub = mesh.deploy(namespace, "hub", 1).await?.remove(0);
    hub.wait_for_document("logs", "aurora:1").await?;
    peat_cluster::wait_for(peat_tests::e2e::TIMEOUT, "the condition to go", async || {
        let conditions = kubectl(&["get", "peatmesh,peatpeers", "-o=json"]).await.map_err(|e| format!("{e:#}"))?;
        if conditions.contains("NoCoveringPeer") { Err(conditions) } else { Ok(()) }
    })
    .await
}
