//! A cluster that is a site admits machines as its own members.

use anyhow::Result;
use peat_test_kit::node::Node;
use serde_json::json;

use super::place::{
    LOOPBACK, MESH, Place, command, crosses, invited, refusal, wait_for_document, wait_for_log, wait_for_peers,
    wait_for_text,
};

#[tokio::test(flavor = "multi_thread")]
async fn machine_joins_its_ship_while_the_hub_is_away_and_has_its_rights() -> Result<()> {
    let (hub, [mut gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let ship = Place::new(json!({ "exchange": { "local": ["cache"] } })).await?;
    let bridge = ship.pod("bridge").await?;
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster", "--read=charts"]).await?, &[]).await?;
    assert!(refusal(hub.peat(&["invite", "scanner", "--member"]).await).contains("has not joined a hub"));
    gateway.put("charts", "a", "{}").await;
    wait_for_document(&bridge, "charts", "a").await?;
    gateway.shut_down().await;

    let mut stores = [Node::prepare(&[])];
    ship.expose(&stores).await?;
    ship.run_store(0, &mut stores[0], LOOPBACK).await?;
    let mut scanner = invited(Node::prepare(&[]), &ship.peat(&["invite", "scanner", "--member"]).await?);
    scanner.start(&[]).await;
    wait_for_document(&scanner, "charts", "a").await?;
    crosses(&scanner, &bridge, "aurora:1").await?;
    scanner.put("cache", "a", "{}").await;
    wait_for_document(&bridge, "cache", "a").await?;
    let write = async |collection, id| command(&scanner, &["doc", "put", collection, id, "{}"]).await;
    assert!(refusal(write("charts", "a").await).contains("does not let site aurora write"));
    assert!(refusal(write("logs", "scanner:1").await).contains("begin its id with `aurora:`"));
    let not_at_hub = async || {
        let status: serde_json::Value = serde_json::from_str(&command(&scanner, &["status", "-o=json"]).await?)?;
        Ok(format!("{} not at the hub", status["notAtHub"]["documents"]))
    };
    wait_for_text("1 not at the hub", not_at_hub).await?;
    ship.wait_for_site("scanner", "Connected").await?;
    assert!(ship.peat(&["sites"]).await?.lines().any(|line| line.starts_with("scanner") && line.contains("Member")));

    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    wait_for_document(&gateway, "logs", "aurora:1").await?;
    crosses(&gateway, &scanner, "all:1").await?;
    wait_for_text("0 not at the hub", not_at_hub).await?;
    wait_for_peers(&gateway, 1).await?;
    assert_eq!(gateway.get("cache", "a").await, None);

    hub.kubectl(&["patch", "peatpeer", "aurora", "--type=merge", "-p", "spec: {site: {read: [], write: [tides]}}"])
        .await?;
    wait_for_text("tides/a", async || write("tides", "a").await.map(|_| "tides/a".to_owned())).await?;
    wait_for_document(&gateway, "tides", "a").await?;
    assert_eq!(scanner.get("charts", "a").await, None);

    // The ship leaves its hub by mistake.
    let join = ship.kubectl(&["get", "peatmesh", MESH, "-o=jsonpath={.spec.join}"]).await?;
    ship.patch(json!({ "join": null })).await?;
    wait_for_peers(&gateway, 0).await?;
    crosses(&scanner, &bridge, "aurora:2").await?;
    ship.patch(json!({ "join": serde_json::from_str::<serde_json::Value>(&join)? })).await?;
    wait_for_document(&gateway, "logs", "aurora:2").await?;

    let edit = ["patch", "peatpeer", "scanner", "--type=merge", "-p", "spec: {site: {read: [tides]}}"];
    assert!(refusal(ship.kubectl(&edit).await).contains("the rights of its cluster"));
    ship.kubectl(&["delete", "peatpeer", "scanner"]).await?;
    wait_for_log(&scanner, "has suspended site scanner").await?;
    ship.peat(&["resume", "scanner"]).await?;
    crosses(&scanner, &gateway, "aurora:3").await?;
    ship.namespace.delete().await?;
    hub.namespace.delete().await
}
