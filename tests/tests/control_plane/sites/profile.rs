//! The profile Production restricts sites, at the hub and among themselves.

use anyhow::Result;
use peat_cluster::wait_for;
use peat_test_kit::node::{Node, put};
use serde_json::json;

use super::place::{Place, TIMEOUT, crosses, refusal, wait_for_document, wait_for_peers};

/// Waits until `node` refuses to write a document, and returns the reason.
async fn wait_for_refusal(node: &Node, collection: &str, id: &str) -> Result<String> {
    let refused = async || put(&node.client(), collection, id, "{}").await.err().ok_or("it is accepted");
    Ok(wait_for(TIMEOUT, "the refusal", refused).await?.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn profile_is_added_to_a_running_mesh_and_rights_follow_the_peat_peer() -> Result<()> {
    // With these, the profile does not replace the pod of the store, which no kubelet would start here.
    let env = [("FILES", "none"), ("FIRST_SYNC_WITHOUT_HUB", "true"), ("LATEST_COLLECTIONS", "platforms")];
    let env = env.map(|(name, value)| json!({ "name": format!("PEAT_NODE_{name}"), "value": value }));
    let (hub, [gateway]) = Place::hub(json!({ "sites": { "shared": ["chat"] }, "sidecar": { "env": env } })).await?;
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
