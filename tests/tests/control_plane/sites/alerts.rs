//! The alerts of the chart, in a real Prometheus that scrapes the operator.

use std::net::TcpListener;
use std::process::Stdio;

use anyhow::{Context as _, Result};
use peat_cluster::{apt, or_skip};
use peat_tests::envtest::operator::RunningOperator;
use serde_json::{Value, json};
use tokio::process::Command;

use super::place::{LOOPBACK, Place, crosses, wait_for_text};

/// The alerts without their waiting times, which the tests of the chart check with promtool.
fn rules() -> Result<Value> {
    let text = include_str!("../../../../charts/peat-operator/files/alerts.yaml");
    let mut file: Value = serde_yaml::from_str(text)?;
    for group in file["groups"].as_array_mut().context("no groups")? {
        for rule in group["rules"].as_array_mut().context("no rules")? {
            rule["for"] = "0s".into();
        }
    }
    Ok(file)
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_name_the_site_and_end_with_its_fault() -> Result<()> {
    let Some(promtool) = or_skip(apt::tool("promtool").await) else { return Ok(()) };
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let tablet = hub.machine("tablet", &[]).await?;
    crosses(&tablet, &gateway, "one").await?;

    let folder = tempfile::tempdir()?;
    let targets = [RunningOperator::shared().await?.admin];
    let config = json!({
        "global": { "scrape_interval": "2s", "evaluation_interval": "1s" },
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{ "job_name": "operator", "static_configs": [{ "targets": targets }] }],
    });
    std::fs::write(folder.path().join("config.yaml"), config.to_string())?;
    std::fs::write(folder.path().join("rules.yaml"), rules()?.to_string())?;
    let address = TcpListener::bind((LOOPBACK, 0))?.local_addr()?;
    // One package has both programs.
    let mut server = Command::new(promtool.with_file_name("prometheus"));
    server.args(["--config.file=config.yaml", "--storage.tsdb.path=data", &format!("--web.listen-address={address}")]);
    let _server = server.current_dir(&folder).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    let firing = async || {
        let query = format!(r#"ALERTS{{alertstate="firing", mesh="{}/coast"}}"#, hub.namespace.name());
        let mut command = Command::new(&promtool);
        let output =
            command.args(["query", "instant", "-ojson", &format!("http://{address}"), &query]).output().await?;
        let alerts: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        let labels =
            |alert: &Value| ["alertname", "site", "reason", "condition"].map(|name| alert["metric"][name].clone());
        Ok(format!("firing: {}", json!(Vec::from_iter(alerts.iter().map(labels)))))
    };

    tablet.put("commands", "order", "{}").await;
    wait_for_text(r#"["PeatSiteNeedsAttention","tablet","SiteWritesBlocked",null]"#, firing).await?;
    hub.kubectl(&["patch", "peatpeer/tablet", "--type=merge", "-p", "spec: {site: {mayOrder: true}}"]).await?;
    wait_for_text("firing: []", firing).await?;
    hub.kubectl(&["delete", "pod", "peat-store-coast-0", "--force"]).await?;
    wait_for_text(r#"["PeatMeshDegraded",null,null,"Durable"]"#, firing).await?;
    hub.namespace.delete().await
}
