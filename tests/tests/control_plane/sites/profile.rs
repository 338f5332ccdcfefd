//! The profile Production restricts sites, at the hub and among themselves.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use peat_cluster::{earlier::FIRST_WITH_SITES, or_skip, wait_for};
use peat_test_kit::node::{Node, never_for, peat_node, put, wait_until};
use peat_test_kit::{program, run};
use serde_json::{Value, json};

use super::place::{
    LOOPBACK, Place, TIMEOUT, crosses, invited, refusal, wait_for_document, wait_for_log, wait_for_peers,
};

/// With these settings, the profile does not replace the pod of the store, which no kubelet would start here.
fn sidecar() -> Value {
    let env = [("FILES", "none"), ("FIRST_SYNC_WITHOUT_HUB", "true"), ("LATEST_COLLECTIONS", "platforms")];
    json!({ "env": env.map(|(name, value)| json!({ "name": format!("PEAT_NODE_{name}"), "value": value })) })
}

/// Waits until `node` refuses to write a document, and returns the reason.
async fn wait_for_refusal(node: &Node, collection: &str, id: &str) -> Result<String> {
    let refused = async || put(&node.client(), collection, id, "{}").await.err().ok_or("it is accepted");
    Ok(wait_for(TIMEOUT, "the refusal", refused).await?.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn profile_is_added_to_a_running_mesh_and_rights_follow_the_peat_peer() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "sites": { "shared": ["chat"] }, "sidecar": sidecar() })).await?;
    let mut ship = hub.machine("ship", &["--local-collections=cache"]).await?;
    crosses(&gateway, &ship, "ferry:1").await?;
    let findings = refusal(hub.peat(&["check", "--production"]).await);
    assert!(
        findings.contains("NoProfile") && findings.contains("write only *:ship, chat, and also read"),
        "{findings}"
    );

    // It knows nothing of the profile, and so only the hub can refuse this.
    ship.kill();
    ship.start(&["--mesh-listen=::1"]).await;
    ship.delete("logs", "ferry:1").await;
    ship.put("charts", "forged", "{}").await;
    ship.kill();
    hub.patch(json!({ "profile": "Production" })).await?;
    let tablet = hub.machine("tablet", &[]).await?;
    let reason = wait_for_refusal(&tablet, "probe", "ship:1").await?;
    assert!(reason.contains("permission_denied") && reason.contains("begin its id with `tablet:`"), "{reason}");
    ship.start(&[]).await;
    crosses(&ship, &gateway, "ship:1").await?;
    wait_for_refusal(&ship, "commands", "ship:1").await?;
    ship.put("cache", "any", "{}").await;
    ship.put("cache", "ship:1", "{}").await;
    ship.put("chat", "hello", "{}").await;
    wait_for_document(&tablet, "chat", "hello").await?;
    crosses(&gateway, &tablet, "all:news").await?;
    assert_eq!(gateway.list("logs").await, ["all:news", "ferry:1", "ship:1"]);
    assert_eq!([gateway.list("charts").await, gateway.list("cache").await], [[""; 0]; 2]);
    assert_eq!(tablet.list("logs").await, ["all:news"]);

    let rights = r#"{"spec":{"site":{"read":["logs:tablet"],"write":["charts"]}}}"#;
    hub.kubectl(&["patch", "peatpeer", "ship", "--type=merge", "-p", rights]).await?;
    wait_for_document(&gateway, "charts", "forged").await?;
    crosses(&tablet, &ship, "tablet:1").await?;

    drop(gateway);
    tablet.connect(&ship).await?;
    wait_for_peers(&tablet, 1).await?;
    ship.put("logs", "ship:2", "{}").await;
    crosses(&tablet, &ship, "tablet:2").await?;
    ship.put("chat", "without the hub", "{}").await;
    wait_for_document(&tablet, "chat", "without the hub").await?;
    assert_eq!(tablet.list("logs").await, ["all:news", "tablet:1", "tablet:2"]);
    assert!(tablet.list("charts").await.is_empty());
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_of_a_site_start_although_they_have_never_reached_the_hub() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let invitation = hub.peat(&["invite", "aurora", "--type=cluster"]).await?;
    drop(gateway);
    let ship = Place::new(json!({})).await?;
    refusal(ship.join(&invitation, &["--timeout=1s"]).await);
    let flags = ["--first-sync-timeout-secs=24h", "--first-sync-without-hub"];
    let bridge = ship.pod_with("bridge", &flags).await?;
    wait_for_log(&bridge, "calls are answered now").await?;
    bridge.put("logs", "aurora:1", "{}").await;
    let engine = ship.pod_with("engine", &flags).await?;
    wait_for_log(&engine, "calls are answered now").await?;
    assert_eq!(engine.list("logs").await, ["aurora:1"]);
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_learns_the_signers_of_its_hub_from_the_invitation() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let call = |name: &str, args: &[&str]| run(Command::new(program(name)).current_dir(&folder).args(args));
    let issuer = call("peat-agent", &["issuer-key", "headquarters.key"]);
    let (hub, [_gateway]) = Place::hub(json!({ "sites": { "issuers": [issuer.trim()] } })).await?;
    std::fs::write(folder.path().join("invite"), hub.peat(&["invite", "tablet"]).await?)?;
    call("peat-node", &["init", "invite", "--dir=node"]);
    let output = call("peat-agent", &["init", "--dir=agent", "--node-config=node/config.yaml"]);
    assert!(output.contains("orders to tablet that one of these has signed: headquarters."), "{output}");
    assert_eq!(std::fs::read_to_string(folder.path().join("agent/issuers"))?.trim(), issuer.trim());
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn profile_loses_no_document_of_release_f2beaf90_and_restricts_its_sites() -> Result<()> {
    let Some(earlier) = or_skip(FIRST_WITH_SITES.node().await) else { return Ok(()) };
    let [mut gateway, ship, ferry] = [(); 3].map(|()| {
        let mut node = Node::prepare(&[]);
        node.with_program(earlier.as_ref());
        node
    });
    let hub = Place::new(json!({ "sidecar": sidecar() })).await?;
    hub.expose(std::slice::from_ref(&gateway)).await?;
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    let mut ship = invited(ship, &hub.peat(&["invite", "ship"]).await?);
    let mut ferry = invited(ferry, &hub.peat(&["invite", "ferry"]).await?);
    tokio::join!(ship.start(&[]), ferry.start(&[]));
    crosses(&ship, &ferry, "any").await?;
    crosses(&ferry, &ship, "ferry:1").await?;
    ship.kill();
    ship.start(&["--mesh-listen=::1"]).await;
    ship.put("logs", "ship:offline", "{}").await;
    ship.kill();
    assert!(refusal(hub.peat(&["check", "--production"]).await).contains("write only *:ship, and also read"));

    gateway.kill();
    gateway.with_program(&program("peat-node"));
    hub.patch(json!({ "profile": "Production" })).await?;
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    let probe = hub.machine("probe", &[]).await?;
    wait_for_refusal(&probe, "probe", "ship:1").await?;
    ship.start(&[]).await;
    wait_for_document(&gateway, "logs", "ship:offline").await?;
    assert_eq!(ship.list("logs").await, ["any", "ferry:1", "ship:offline"]);
    ship.delete("logs", "ferry:1").await;
    crosses(&ship, &gateway, "ship:1").await?;
    crosses(&gateway, &ferry, "all:news").await?;
    assert_eq!(gateway.list("logs").await, ["all:news", "any", "ferry:1", "ship:1", "ship:offline"]);
    assert_eq!(ferry.list("logs").await, ["all:news", "any", "ferry:1"]);
    hub.namespace.delete().await
}

/// The pod without a connection to the hub still has its receipts, and must not take the count from the other.
#[tokio::test(flavor = "multi_thread")]
async fn site_with_two_pods_reports_what_a_restored_hub_has_lost() -> Result<()> {
    let (hub, [mut gateway]) = Place::hub(json!({ "sidecar": sidecar() })).await?;
    hub.patch(json!({ "profile": "Production" })).await?;
    let ship = Place::new(json!({})).await?;
    let pods = [ship.pod("bridge").await?, ship.pod("engine").await?];
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster"]).await?, &[]).await?;
    wait_for_refusal(&pods[0], "probe", "all:1").await?;
    crosses(&gateway, &pods[0], "all:before").await?;
    gateway.kill();
    let backup = gateway.dir().join("backup");
    run(Command::new("cp").arg("-a").arg(gateway.data()).arg(&backup));
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    crosses(&gateway, &pods[0], "all:after").await?;
    wait_for_document(&pods[1], "logs", "all:after").await?;
    ship.wait_for_reason("HubStoresWrites", "UpToDate").await?;

    gateway.kill();
    std::fs::remove_dir_all(gateway.data())?;
    std::fs::rename(backup, gateway.data())?;
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    assert!(ship.wait_for_reason("HubStoresWrites", "RefusedByPolicy").await?.contains("not confirmed 1 document,"));
    let is_cleared = async || !pods.iter().all(|pod| status(pod).contains("refused by an access policy"));
    wait_until("the count in both pods", async || !is_cleared().await).await;
    crosses(&pods[1], &gateway, "aurora:1").await?;
    never_for(Duration::from_secs(3), "a count of zero", is_cleared).await;

    hub.kubectl(&["patch", "peatpeer/aurora", "--type=merge", r#"-p={"spec":{"site":{"write":["logs"]}}}"#]).await?;
    wait_for_document(&gateway, "logs", "all:after").await?;
    ship.wait_for_reason("HubStoresWrites", "UpToDate").await?;
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete()).map(drop)
}

fn status(node: &Node) -> String {
    run(&mut peat_node(&["status", "--api", &node.api_url()]))
}
