//! An administrator makes a mistake at the hub, sees it there, and undoes it there.

use std::net::TcpListener;
use std::process::Stdio;

use anyhow::Result;
use peat_cluster::packages::RELAY;
use peat_cluster::{or_skip, wait_for};
use peat_test_kit::node::Node;
use peat_tests::envtest::operator::RunningOperator;
use serde_json::{Value, json};
use tokio::process::Command;

use super::place::{
    LOOPBACK, Place, TIMEOUT, crosses, invited, refusal, wait_for_document, wait_for_log, wait_for_notice,
    wait_for_peers,
};

async fn wait_for_output(hub: &Place<'_>, args: &[&str], text: &str) -> Result<()> {
    wait_for(TIMEOUT, text, async || {
        let output = hub.peat(args).await.unwrap_or_else(|error| error.to_string());
        output.contains(text).then_some(()).ok_or(output)
    })
    .await
}

async fn wait_for_event(hub: &Place<'_>, reason: &str, site: &str) -> Result<()> {
    wait_for(TIMEOUT, reason, async || {
        let events = hub.kubectl(&["get", "events", &format!("--field-selector=reason={reason}")]).await;
        let events = events.unwrap_or_else(|error| error.to_string());
        events.contains(&format!("site {site} ")).then_some(()).ok_or(events)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_address_is_reported_and_strands_no_site() -> Result<()> {
    let (hub, gateways) = Place::hub::<1>(json!({})).await?;
    let mut tablet = hub.machine("tablet", &[]).await?;
    crosses(&tablet, &gateways[0], "before").await?;
    // Until then, the hub would go on announcing the right address.
    wait_for_output(&hub, &["sites", "-ojson"], "reachedAddresses").await?;
    // This socket keeps the port, and answers nothing.
    let silent = std::net::UdpSocket::bind((LOOPBACK, 0))?;
    let wrong = silent.local_addr()?.to_string();
    hub.patch(json!({ "expose": { "addresses": [wrong] } })).await?;
    wait_for_notice(&tablet, &wrong).await?;
    tablet.kill();
    tablet.start(&[]).await;
    crosses(&tablet, &gateways[0], "during").await?;
    assert!(hub.wait_for_reason("Exposed", "Unreachable").await?.contains(&wrong));
    assert!(refusal(hub.peat(&["check"]).await).contains(&wrong));
    hub.expose(&gateways).await?;
    hub.wait_for_reason("Exposed", "Announced").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_that_were_offline_find_a_hub_that_has_moved() -> Result<()> {
    let (hub, [mut old]) = Place::hub(json!({})).await?;
    let mut unaware = hub.machine("unaware", &[]).await?;
    crosses(&unaware, &old, "at first").await?;
    unaware.shut_down().await;
    let mut new = [Node::prepare(&[])];
    let standby = format!("127.0.0.1:{}", new[0].port);
    let mut tablet = hub.machine("tablet", &[]).await?;
    hub.patch(json!({ "expose": { "standbyAddresses": [standby] } })).await?;
    wait_for_notice(&tablet, &standby).await?;
    tablet.shut_down().await;

    old.shut_down().await;
    hub.expose(&new).await?;
    hub.run_store(0, &mut new[0], LOOPBACK).await?;
    tablet.start(&[]).await;
    crosses(&tablet, &new[0], "at the standby address").await?;

    assert!(refusal(hub.peat(&["invite", "unaware"]).await).contains("--refresh"));
    std::fs::write(unaware.dir().join("invitation"), hub.peat(&["invite", "unaware", "--refresh"]).await?)?;
    unaware.start(&[]).await;
    crosses(&unaware, &new[0], "with a new text").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_relay_strands_no_site() -> Result<()> {
    let Some(installed) = or_skip(RELAY.ensure().await) else { return Ok(()) };
    let (folder, address) = (tempfile::tempdir()?, TcpListener::bind((LOOPBACK, 0))?.local_addr()?);
    let config = folder.path().join("relay.toml");
    std::fs::write(&config, format!("http_bind_addr = \"{address}\"\nenable_metrics = false\n"))?;
    let mut relay = Command::new(installed.join("bin/iroh-relay"));
    let _relay = relay.arg("--config-path").arg(config).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let url = format!("http://{address}");
    let (hub, [gateway]) = Place::hub_with(json!({}), &["--relay", &url]).await?;
    // While the mesh is paused, the operator does not replace the store.
    hub.patch(json!({ "paused": true, "expose": { "relay": { "url": url } } })).await?;
    hub.wait_for_reason("Exposed", "NotApplied").await?;
    // It has no socket for the address of the gateway.
    let island = Node::prepare(&["--mesh-listen=::1"]);
    let text = hub.peat(&["invite", "island", "--key", &island.id]).await?;
    let mut island = invited(island, &text);
    island.start(&[]).await;
    crosses(&island, &gateway, "before").await?;

    let silent = TcpListener::bind((LOOPBACK, 0))?;
    let wrong = format!("http://{}", silent.local_addr()?);
    hub.patch(json!({ "expose": { "relay": { "url": wrong } } })).await?;
    wait_for_notice(&island, &wrong).await?;
    island.kill();
    island.start(&[]).await;
    crosses(&island, &gateway, "after").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_site_is_suspended_and_a_revoked_one_never_returns() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let tablet = hub.machine("tablet", &[]).await?;
    crosses(&tablet, &gateway, "before").await?;
    wait_for_event(&hub, "SiteJoined", "tablet").await?;
    let mut manifest: Value = serde_json::from_str(&hub.kubectl(&["get", "peatpeer/tablet", "-o=json"]).await?)?;
    manifest["status"].take();
    manifest["metadata"] = json!({ "name": "tablet", "namespace": hub.namespace.name() });

    hub.kubectl(&["delete", "peatpeer/tablet"]).await?;
    wait_for_peers(&gateway, 0).await?;
    wait_for_event(&hub, "SiteSuspended", "tablet").await?;
    wait_for_output(&hub, &["sites"], "suspended tablet").await?;
    wait_for_output(&hub, &["check"], "suspended: tablet").await?;
    assert_eq!(hub.peat(&["resume", "--all"]).await?, "site tablet is admitted again\n");
    crosses(&tablet, &gateway, "resumed").await?;

    assert!(refusal(hub.peat(&["revoke", "tablet"]).await).contains("--yes"));
    assert!(refusal(hub.peat(&["revoke", &gateway.id, "--yes"]).await).contains("has no site"));
    crosses(&tablet, &gateway, "not revoked yet").await?;
    hub.peat(&["revoke", "tablet", "--yes"]).await?;
    wait_for_log(&tablet, "has revoked this key").await?;
    wait_for_event(&hub, "SiteRevoked", "tablet").await?;
    // Git applies both old manifests.
    hub.patch(json!({ "sites": null })).await?;
    hub.cluster.apply(&manifest.to_string()).await?;
    hub.wait_for_site("tablet", "Revoked").await?;
    assert!(refusal(hub.peat(&["resume", "tablet"]).await).contains("revoked for good"));
    assert!(refusal(hub.peat(&["invite", "other", "--key", &tablet.id]).await).contains("revoked this key"));
    assert_eq!(gateway.peers().await, 0);

    let successor = hub.machine("tablet", &[]).await?;
    crosses(&successor, &gateway, "with a new key").await?;
    let old = json!({ "spec": manifest["spec"] }).to_string();
    hub.kubectl(&["patch", "peatpeer/tablet", "--type=merge", "-p", &old]).await?;
    hub.wait_for_site("tablet", "Superseded").await?;
    crosses(&successor, &gateway, "despite the old manifest").await?;
    hub.peat(&["invite", "tablet", "--key", &successor.id]).await?;
    hub.peat(&["invite", "tablet", "--replace"]).await?;
    wait_for_event(&hub, "SiteKeyReplaced", "tablet").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn old_manifest_readmits_no_replaced_key_and_invite_does() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let mut lost = hub.machine("kiosk", &[]).await?;
    crosses(&lost, &gateway, "before").await?;
    let old = format!(r#"{{"spec":{}}}"#, hub.kubectl(&["get", "peatpeer/kiosk", "-o=jsonpath={.spec}"]).await?);
    lost.kill();
    let mut successor = invited(Node::prepare(&[]), &hub.peat(&["invite", "kiosk", "--replace"]).await?);
    successor.start(&[]).await;
    crosses(&successor, &gateway, "replaced").await?;

    hub.kubectl(&["patch", "peatpeer/kiosk", "--type=merge", "-p", &old]).await?;
    hub.wait_for_site("kiosk", "Superseded").await?;
    assert!(refusal(hub.peat(&["check"]).await).contains("another key has replaced"));
    assert!(refusal(hub.peat(&["revoke", "kiosk", "--yes"]).await).contains(&successor.id));
    lost.start(&[]).await;
    lost.put("logs", "of the lost machine", "{}").await;
    wait_for_log(&lost, "knows neither this key nor this invitation").await?;
    crosses(&successor, &gateway, "despite the old manifest").await?;
    assert_eq!(gateway.get("logs", "of the lost machine").await, None);

    hub.peat(&["invite", "kiosk", "--key", &lost.id, "--replace"]).await?;
    wait_for_document(&gateway, "logs", "of the lost machine").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_names_the_site_whose_writes_it_refuses() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let (tablet, buoy) = tokio::try_join!(hub.machine("tablet", &[]), hub.machine("buoy", &[]))?;
    tokio::try_join!(crosses(&tablet, &gateway, "one"), crosses(&buoy, &gateway, "two"))?;
    tablet.put("commands", "order", "{}").await;
    wait_for_output(&hub, &["sites"], "2 sites: 1 Connected, 1 WritesBlocked").await?;
    let findings = refusal(hub.peat(&["check"]).await);
    assert!(findings.contains("/tablet: it has writes that do not reach the hub: refused"), "{findings}");
    for flag in ["--needs-attention", "--state=writesblocked"] {
        let listed: Value = serde_json::from_str(&hub.peat(&["sites", "-ojson", flag]).await?)?;
        assert_eq!(listed["totals"], json!({ "WritesBlocked": 1 }));
        assert_eq!(listed["sites"][0]["status"]["health"]["unsent"]["documents"], 1);
    }
    let sorted: Value = serde_json::from_str(&hub.peat(&["sites", "-ojson", "--sort-by=unsent"]).await?)?;
    assert_eq!(sorted["sites"][0]["metadata"]["name"], "tablet");
    assert!(hub.peat(&["sites", "-l", "kind=ship"]).await?.contains("no site matches"));
    let mesh = format!("mesh=\"{}/coast\"", hub.namespace.name());
    let lines = [
        format!("site_needs_attention{{{mesh},site=\"tablet\",reason=\"SiteWritesBlocked\"}} 1"),
        format!("mesh_condition{{{mesh},condition=\"Exposed\",reason=\"Announced\"}} 1"),
    ];
    let operator = RunningOperator::shared().await?;
    wait_for(TIMEOUT, "the metrics", async || {
        let (_, metrics) = operator.get("/metrics").await.map_err(|error| error.to_string())?;
        lines.iter().all(|line| metrics.contains(line)).then_some(()).ok_or(metrics)
    })
    .await?;

    // A wider right reaches the connected site, although its old certificate stays valid elsewhere.
    hub.kubectl(&["patch", "peatpeer/tablet", "--type=merge", "-p", "spec: {site: {mayOrder: true}}"]).await?;
    wait_for_document(&gateway, "commands", "order").await?;
    wait_for_output(&hub, &["sites"], "2 sites: 2 Connected").await?;
    hub.namespace.delete().await
}
