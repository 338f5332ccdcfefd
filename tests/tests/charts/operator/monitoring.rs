//! The chart's monitors, alerts and dashboard.

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use peat_test_kit::shell;
use regex::Regex;
use serde_json::{Value, json};

use super::super::common::{check_monitoring, check_rendered, check_runbooks, documents};
use super::render;

const ALERTS: &str = include_str!("../../../../charts/peat-operator/files/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../charts/peat-operator/files/dashboard.json");
/// A pod with a sidecar, as the operator's own tests expect it.
const INJECTED: &str = include_str!("../../../../operator/core/tests/golden/plain/answer.yaml");
const SWITCHES: [&str; 4] = ["serviceMonitor", "podMonitor", "prometheusRule", "grafanaDashboard"];

/// Renders the chart, and returns the first object of `kind`. The definitions of the Prometheus operator are not
/// installed here, so no API server checks its objects.
async fn rendered(kind: &str, values: &str) -> Result<Value> {
    let flag = format!("--set={values}");
    let manifests = render(Cluster::shared_envtest().await?, "peat-system", &[&flag]).await?;
    let found = documents(&manifests)?.into_iter().find(|object| object["kind"] == kind);
    found.with_context(|| format!("{kind} is not rendered"))
}

#[tokio::test]
async fn monitoring_is_off_by_default() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let plain = documents(&render(cluster, "peat-system", &[]).await?)?.len();
    for switch in SWITCHES {
        let flag = format!("--set={switch}.enabled=true");
        assert_eq!(documents(&render(cluster, "peat-system", &[&flag]).await?)?.len(), plain + 1, "{switch}");
    }
    Ok(())
}

#[tokio::test]
async fn values_of_the_guides_add_their_objects() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("values.yaml");
    for (page, kinds) in [
        ("docs/operate/monitoring.md", &["ServiceMonitor", "PodMonitor", "PrometheusRule"][..]),
        ("docs/kubernetes/network-policies.md", &["NetworkPolicy"]),
    ] {
        std::fs::write(&file, shell::block(&shell::read(page), "", "yaml"))?;
        let values = format!("--values={}", file.display());
        let objects = documents(&render(Cluster::shared_envtest().await?, "peat-system", &[&values]).await?)?;
        for kind in kinds {
            assert!(objects.iter().any(|object| object["kind"] == *kind), "{page}: no {kind}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn pod_monitor_selects_injected_sidecars() -> Result<()> {
    let values = "podMonitor.enabled=true,podMonitor.interval=30s,podMonitor.labels.release=prometheus";
    let monitor = rendered("PodMonitor", values).await?;
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
    assert_eq!(endpoint["interval"], "30s");
    let pod = &serde_yaml::from_str::<Value>(INJECTED)?["pod"];
    let selector = &monitor["spec"]["selector"]["matchExpressions"];
    let label = selector[0]["key"].as_str().context("no label")?;
    assert_eq!(*selector, json!([{ "key": label, "operator": "Exists" }]));
    assert!(pod["metadata"]["labels"][label].is_string(), "{pod}");
    assert_eq!(pod["spec"]["initContainers"][0]["ports"][0]["name"], endpoint["port"]);
    Ok(())
}

#[tokio::test]
async fn rule_and_dashboard_have_the_content_of_their_files() -> Result<()> {
    check_rendered(rendered, ALERTS, "peat.json", DASHBOARD).await
}

#[test]
fn alerts_and_dashboard_use_metrics_of_the_reference() -> Result<()> {
    let reference = include_str!("../../../../docs/reference/metrics.md");
    let metrics = Regex::new(r"\b(peat|process)_[a-z_]+")?;
    for metric in metrics.find_iter(ALERTS).chain(metrics.find_iter(DASHBOARD)) {
        let row = format!("| `{}` |", metric.as_str().trim_end_matches("_bucket"));
        let row = reference.lines().find(|line| line.starts_with(&row)).with_context(|| format!("no row {row}"))?;
        assert!(!row.contains("Older name of"), "{row}");
    }
    Ok(())
}

#[test]
fn every_alert_has_an_entry_in_the_manual() -> Result<()> {
    check_runbooks(ALERTS, "docs/operate/alerts.md")
}

#[tokio::test]
async fn alerts_fire_for_their_faults_only() -> Result<()> {
    check_monitoring(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/charts/operator/alerts.yaml"), DASHBOARD).await
}
