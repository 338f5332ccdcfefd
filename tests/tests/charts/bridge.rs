//! The chart `peat-bridge`, with the values of the manual; its alerts.

use std::process::Command;

use anyhow::{Context as _, Result};
use peat_cluster::{Cluster, apt};
use peat_test_kit::{program, run, shell};

use super::common::{check_runbooks, documents};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/peat-bridge");

#[tokio::test]
async fn values_of_the_manual_make_a_valid_bridge() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let folder = tempfile::tempdir()?;
    let values = folder.path().join("values.yaml");
    std::fs::write(&values, shell::block(&shell::read("docs/bridge/operate.md"), "## In Kubernetes", "yaml"))?;
    let values = format!("--values={}", values.display());
    let manifests =
        cluster.helm(["template", "bridge", CHART, "--namespace=default", &values, "--set=secrets={broker}"]).await?;
    let file = folder.path().join("manifests.yaml");
    std::fs::write(&file, &manifests)?;
    cluster
        .kubectl(["apply", "--dry-run=server", "--validate=strict", &format!("--filename={}", file.display())])
        .await?;

    let objects = documents(&manifests)?;
    let of_kind =
        |kind: &str| objects.iter().find(|object| object["kind"] == kind).with_context(|| format!("no {kind}"));
    assert_eq!(of_kind("Deployment")?["spec"]["template"]["metadata"]["annotations"]["peat.mesh/inject"], "coast");
    assert_eq!(of_kind("Service")?["spec"]["ports"][0]["port"], 9201);
    let config = folder.path().join("config.yaml");
    std::fs::write(&config, of_kind("ConfigMap")?["data"]["config.yaml"].as_str().context("no configuration")?)?;
    run(Command::new(program("peat-bridge")).args(["check", "--config"]).arg(config));

    let on_loopback = ["template", "bridge", CHART, &values, "--set=config.otlp.send.listen=127.0.0.1:4318"];
    let error = cluster.helm(on_loopback).await.err().context("a listener on loopback is accepted")?;
    assert!(format!("{error:#}").contains("config.otlp.send.listen"), "{error:#}");
    Ok(())
}

#[tokio::test]
async fn alerts_fire_and_have_runbooks() -> Result<()> {
    check_runbooks(&shell::read("charts/peat-bridge/files/alerts.yaml"), "docs/bridge/operate.md")?;
    if let Some(promtool) = peat_cluster::or_skip(apt::tool("promtool").await) {
        run(Command::new(promtool).args([
            "test",
            "rules",
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/charts/bridge/alerts.yaml"),
        ]));
    }
    Ok(())
}
