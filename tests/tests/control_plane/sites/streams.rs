//! The bridge at a site with the rights of production.

use std::process::Stdio;

use anyhow::{Result, ensure};
use peat_test_kit::node::Node;
use peat_test_kit::port::free_address;
use peat_test_kit::{program, wait_for};
use serde_json::json;
use tokio::process::Command;

use super::place::{LOOPBACK, Place, crosses, wait_for_text};

const STREAM: &str = "peat.bridge.stream.otlp";
const REQUESTS: usize = 40;

fn bridge(node: &Node, name: &str, config: &str) -> Result<Command> {
    let file = node.dir().join(name);
    std::fs::write(&file, config)?;
    let mut command = Command::new(program("peat-bridge"));
    command.env_clear().args(["--api", &node.api_url(), "--config"]).arg(file).stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_above_the_budget_blocks_no_document_and_reaches_only_the_hub() -> Result<()> {
    let (hub, [mut gateway]) = Place::hub(json!({ "profile": "Production", "sites": { "budget": "1Mi" } })).await?;
    let (ship, other) = tokio::try_join!(hub.machine("ship", &[]), hub.machine("other", &[]))?;
    crosses(&gateway, &ship, "all:1").await?;
    crosses(&gateway, &other, "all:2").await?;
    gateway.kill();

    let listener = free_address();
    let _sender = bridge(&ship, "send", &format!("site: ship\notlp: {{send: {{listen: '{listener}'}}}}"))?.spawn()?;
    wait_for("the listener", async || tokio::net::TcpStream::connect(listener).await).await;
    for _ in 0..REQUESTS {
        let noise = hex::encode(Vec::from_iter((0..40_000).map(|_| rand::random::<u8>())));
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "--retry", "9", "-H", "content-type: application/json", "--data", &noise]);
        ensure!(curl.arg(format!("http://{listener}/v1/logs")).output().await?.status.success(), "a request fails");
    }
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    wait_for("half of the budget", async || (gateway.list(STREAM).await.len() > 9).then_some(()).ok_or("less")).await;
    crosses(&ship, &gateway, "ship:1").await?;
    crosses(&gateway, &other, "all:3").await?;
    assert!(gateway.list(STREAM).await.len() < REQUESTS / 2);
    assert_eq!(other.list(STREAM).await, [""; 0]);

    // The hub's server is a further bridge, which only stores.
    let server = free_address();
    let stores = format!("site: archive\notlp: {{send: {{listen: '{server}', stream: arrived}}}}");
    let _server = bridge(&gateway, "server", &stores)?.spawn()?;
    let _receiver = bridge(&gateway, "receive", &format!("otlp: {{receive: {{url: 'http://{server}'}}}}"))?.spawn()?;
    // Each wait has its own timeout, because the window passes only a few batches at a time.
    for left in (2..REQUESTS).rev() {
        wait_for("a receipt", async || (ship.list(STREAM).await.len() <= left).then_some(()).ok_or("none")).await;
    }
    let receipt = ship.list(STREAM).await.into_iter().find(|id| id.ends_with(":receipt")).unwrap();
    wait_for_text(r#""gaps":[]"#, async || Ok(ship.get(STREAM, &receipt).await.unwrap_or_default())).await?;
    assert!(gateway.list("peat.bridge.stream.arrived").await.len() > REQUESTS);
    hub.namespace.delete().await
}
