//! A machine that still runs the node of an earlier release is a site of this hub.

use std::path::Path;

use anyhow::Result;
use peat_cluster::{earlier, or_skip};
use peat_test_kit::node::Node;
use serde_json::json;

use super::super::place::{
    LOOPBACK, Place, crosses, invited, wait_for_document, wait_for_log, wait_for_notice, wait_for_peers,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn site_of_the_last_release_syncs_outlasts_mistakes_and_is_revoked() -> Result<()> {
    let Some(node) = or_skip(earlier::LAST.node().await) else { return Ok(()) };
    syncs_outlasts_mistakes_and_is_revoked(&node).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn site_of_26ef62f5_syncs_outlasts_mistakes_and_is_revoked() -> Result<()> {
    let Some(node) = or_skip(earlier::BEFORE_UPGRADES.node().await) else { return Ok(()) };
    syncs_outlasts_mistakes_and_is_revoked(&node).await
}

async fn syncs_outlasts_mistakes_and_is_revoked(old_node: &Path) -> Result<()> {
    let (hub, gateways) = Place::hub::<1>(json!({})).await?;
    let [gateway] = &gateways;
    let mut old = invited(Node::prepare(&[]), &hub.peat(&["invite", "old"]).await?);
    old.with_program(old_node);
    old.start(&[]).await;
    let new = hub.machine("new", &[]).await?;
    crosses(&old, &new, "from the old site").await?;
    crosses(&new, &old, "from the new site").await?;
    hub.wait_for_site("old", "Connected").await?;

    // This socket keeps the port, and answers nothing.
    let silent = std::net::UdpSocket::bind((LOOPBACK, 0))?;
    let wrong = silent.local_addr()?.to_string();
    hub.patch(json!({ "expose": { "addresses": [wrong] } })).await?;
    wait_for_notice(&old, &wrong).await?;
    old.kill();
    old.start(&[]).await;
    crosses(&old, gateway, "with a wrong address").await?;
    hub.expose(&gateways).await?;

    hub.kubectl(&["delete", "peatpeer/old"]).await?;
    wait_for_log(&old, "has suspended site old").await?;
    old.put("logs", "while suspended", "{}").await;
    hub.peat(&["resume", "old"]).await?;
    old.kill();
    old.start(&[]).await;
    wait_for_document(gateway, "logs", "while suspended").await?;

    hub.peat(&["revoke", "old", "--yes"]).await?;
    wait_for_peers(&old, 0).await?;
    old.put("logs", "revoked", "{}").await;
    wait_for_log(&old, "revoked this key").await?;
    assert_eq!(gateway.get("logs", "revoked").await, None);
    hub.namespace.delete().await
}
