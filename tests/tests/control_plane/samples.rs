//! The CRDs and samples in the repository are accepted by a real API server without warnings.

use std::time::Duration;

use anyhow::Result;
use peat_cluster::{Cluster, wait_for};

const DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crds/yaml");
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/kubernetes");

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
    Ok(())
}
