//! The chart's monitors, alerts and dashboard.

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use regex::Regex;
use serde_json::{Value, json};

use super::super::common::{check_monitoring, documents};
use super::render;

const ALERTS: &str = include_str!("../../../../charts/peat-operator/files/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../charts/peat-operator/files/dashboard.json");
/// A pod with a sidecar, as the operator's own tests expect it.
const INJECTED: &str = include_str!("../../../../operator/core/tests/golden/plain/answer.yaml");
const SWITCHES: [&str; 4] = ["serviceMonitor", "podMonitor", "prometheusRule", "grafanaDashboard"];

/// The alerting rules.
fn rules() -> Result<Vec<Value>> {
    let file: Value = serde_yaml::from_str(ALERTS)?;
    let groups = file["groups"].as_array().context("no groups")?;
    Ok(groups.iter().flat_map(|group| group["rules"].as_array().into_iter().flatten().cloned()).collect())
}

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
    let values = "prometheusRule.enabled=true,prometheusRule.labels.release=prometheus,grafanaDashboard.enabled=true";
    let rule = rendered("PrometheusRule", values).await?;
    assert_eq!(rule["metadata"]["labels"]["release"], "prometheus");
    assert_eq!(rule["spec"], serde_yaml::from_str::<Value>(ALERTS)?);
    let dashboard = rendered("ConfigMap", values).await?;
    assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
    let content = dashboard["data"]["peat.json"].as_str().context("no dashboard")?;
    assert_eq!(serde_json::from_str::<Value>(content)?, serde_json::from_str::<Value>(DASHBOARD)?);
    Ok(())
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
    let manual = include_str!("../../../../docs/operate/alerts.md");
    for rule in rules()? {
        let alert = rule["alert"].as_str().context("no name")?;
        let notes = &rule["annotations"];
        assert!(notes["summary"].is_string() && notes["description"].is_string(), "{alert}");
        assert_eq!(notes["runbook"], format!("docs/operate/alerts.md#{}", alert.to_lowercase()));
        assert!(manual.contains(&format!("\n### {alert}\n")), "{alert}");
    }
    Ok(())
}

#[tokio::test]
async fn alerts_fire_for_their_faults_only() -> Result<()> {
    check_monitoring(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/charts/operator/alerts.yaml"), DASHBOARD).await
}
