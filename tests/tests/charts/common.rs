//! What the tests of several charts need.

use std::{fs, process::Command};

use anyhow::{Context as _, Result};
use peat_cluster::apt;
use peat_test_kit::run;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// Arguments of kubectl that validate the manifests on standard input.
pub(crate) const DRY_RUN: [&str; 6] = ["apply", "--dry-run=server", "--validate=strict", "-o=name", "-f", "-"];

/// The objects that helm rendered.
pub(crate) fn documents(manifests: &str) -> Result<Vec<Value>> {
    let documents = serde_yaml::Deserializer::from_str(manifests).map(Value::deserialize);
    let documents: Vec<Value> = documents.collect::<Result<_, _>>().context("parse the rendered manifests")?;
    Ok(documents.into_iter().filter(|document| !document.is_null()).collect())
}

/// Checks that a chart renders its files `alerts` and `dashboard` unchanged. `rendered` takes a kind and values.
pub(crate) async fn check_rendered(
    rendered: impl AsyncFn(&str, &str) -> Result<Value>,
    alerts: &str,
    key: &str,
    dashboard: &str,
) -> Result<()> {
    let values = "prometheusRule.enabled=true,prometheusRule.labels.release=prometheus,grafanaDashboard.enabled=true";
    let rule = rendered("PrometheusRule", values).await?;
    assert_eq!(rule["metadata"]["labels"]["release"], "prometheus");
    assert_eq!(rule["spec"], serde_yaml::from_str::<Value>(alerts)?);
    let config_map = rendered("ConfigMap", values).await?;
    assert_eq!(config_map["metadata"]["labels"]["grafana_dashboard"], "1");
    let content = config_map["data"][key].as_str().context("no dashboard")?;
    assert_eq!(serde_json::from_str::<Value>(content)?, serde_json::from_str::<Value>(dashboard)?);
    Ok(())
}

/// Checks that each alert is described, and names its heading on `page`. The test of links finds that heading.
pub(crate) fn check_runbooks(alerts: &str, page: &str) -> Result<()> {
    let file: Value = serde_yaml::from_str(alerts)?;
    for group in file["groups"].as_array().context("no groups")? {
        for rule in group["rules"].as_array().context("no rules")? {
            let (alert, notes) = (rule["alert"].as_str().context("no name")?, &rule["annotations"]);
            assert!(notes["summary"].is_string() && notes["description"].is_string(), "{alert}");
            assert_eq!(notes["runbook"], format!("{page}#{}", alert.to_lowercase()));
        }
    }
    Ok(())
}

/// Runs the promtool tests of a chart's alerts, and lets promtool parse the queries of its dashboard.
pub(crate) async fn check_monitoring(alerts: &str, dashboard: &str) -> Result<()> {
    let Some(promtool) = peat_cluster::or_skip(apt::tool("promtool").await) else { return Ok(()) };
    run(Command::new(&promtool).args(["test", "rules", alerts]));
    let folder = tempfile::tempdir()?;
    let queries = folder.path().join("queries.yaml");
    fs::write(&queries, dashboard_queries(dashboard)?.to_string())?;
    run(Command::new(&promtool).args(["check", "rules"]).arg(queries));
    Ok(())
}

/// The queries of the dashboard as recording rules, so that promtool parses them.
fn dashboard_queries(dashboard: &str) -> Result<Value> {
    let dashboard: Value = serde_json::from_str(dashboard)?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let query = |target: &Value| Some(target["expr"].as_str()?.replace("$__rate_interval", "5m"));
    let queries = targets.map(|target| query(target).context("no query")).collect::<Result<Vec<_>>>()?;
    let record = |(index, query)| json!({ "record": format!("query:{index}"), "expr": query });
    let rules: Vec<Value> = queries.into_iter().enumerate().map(record).collect();
    Ok(json!({ "groups": [{ "name": "dashboard", "rules": rules }] }))
}
