//! The CRDs, the samples and the PeatMeshes of the guides are accepted by a real API server without warnings.

use std::time::Duration;

use anyhow::Result;
use peat_cluster::{Cluster, wait_for};
use peat_test_kit::shell;
use serde_json::{Value, json};

const DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crds/yaml");
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/kubernetes");
const GUIDES: [&str; 4] = ["kubernetes/sidecars", "kubernetes/clouds", "operate/paths", "operate/proxy"];

#[tokio::test]
async fn crds_and_samples_are_accepted_without_warnings() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    // The API server warns about unknown formats and unreachable rules.
    cluster.kubectl(["apply", "--server-side", "--warnings-as-errors", "-f", DEFINITIONS]).await?;
    let namespace = cluster.namespace("samples").await?;
    let here = ["-n", namespace.name()];
    // CRDs are served a moment after they are established.
    wait_for(Duration::from_secs(60), "the served definitions", async || {
        cluster.kubectl(here.into_iter().chain(["get", "peatmeshes,peatpeers"])).await
    })
    .await?;
    let apply = ["apply", "--warnings-as-errors", "-f", SAMPLES];
    let applied = cluster.kubectl(here.into_iter().chain(apply)).await?;
    assert_eq!(applied.lines().count(), 3, "{applied}");
    // Defaults set by the server must not conflict with the samples.
    let again = cluster.kubectl(here.into_iter().chain(apply)).await?;
    assert!(again.lines().all(|line| line.ends_with("unchanged")), "{again}");

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("mesh.json").display().to_string();
    let apply = ["apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f", &file];
    for page in GUIDES {
        let meshes = meshes_of(page)?;
        assert!(!meshes.is_empty(), "{page} shows no PeatMesh");
        for mesh in meshes {
            std::fs::write(&file, mesh.to_string())?;
            cluster.kubectl(here.into_iter().chain(apply)).await?;
        }
    }
    Ok(())
}

/// A PeatMesh for each block of a guide that shows a part of its `spec`.
fn meshes_of(page: &str) -> Result<Vec<Value>> {
    let text = shell::read(&format!("docs/{page}.md"));
    let mut meshes = Vec::new();
    for block in
        text.split("```").filter_map(|block| block.strip_prefix("yaml\n")).filter(|yaml| yaml.starts_with("spec:"))
    {
        let mut spec = serde_yaml::from_str::<Value>(block)?["spec"].take();
        // The guides say that most of these fields need stores.
        spec["profile"] = json!("Production");
        meshes.push(json!({"apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": {"name": "guide"}, "spec": spec}));
    }
    Ok(meshes)
}
