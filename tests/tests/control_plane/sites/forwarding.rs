//! A machine that reaches only another machine.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use peat_test_kit::node::Node;
use peat_test_kit::shell::block;
use serde_json::json;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::place::{LOOPBACK, Place, command, crosses, invited, wait_for_log, wait_for_peers, wait_for_text};

/// Passes datagrams between `front` and the gateway, except those from the port `blocked`.
async fn firewall(front: UdpSocket, gateway: SocketAddr, blocked: u16) -> Result<()> {
    let front = Arc::new(front);
    let (mut sockets, mut answers) = (HashMap::new(), JoinSet::new());
    let mut datagram = [0; 1500];
    loop {
        let (length, client) = front.recv_from(&mut datagram).await?;
        if client.port() != blocked && !sockets.contains_key(&client) {
            let back = Arc::new(UdpSocket::bind((LOOPBACK, 0)).await?);
            answers.spawn(pass_answers(Arc::clone(&back), Arc::clone(&front), client));
            sockets.insert(client, back);
        }
        if let Some(back) = sockets.get(&client) {
            back.send_to(&datagram[..length], gateway).await?;
        }
    }
}

async fn pass_answers(back: Arc<UdpSocket>, front: Arc<UdpSocket>, client: SocketAddr) -> Result<()> {
    let mut datagram = [0; 1500];
    loop {
        let length = back.recv(&mut datagram).await?;
        front.send_to(&datagram[..length], client).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_reaches_the_hub_through_the_site_whose_partition_it_may_read() -> Result<()> {
    let (mut gateway, tablet) = (Node::prepare(&[]), Node::prepare(&[]));
    let front = UdpSocket::bind((LOOPBACK, 0)).await?;
    let expose = json!({ "addresses": [front.local_addr()?] });
    let firewall = tokio::spawn(firewall(front, (LOOPBACK, gateway.port).into(), tablet.port));
    let hub = Place::new(json!({ "profile": "Production" })).await?;
    hub.patch(json!({ "persistence": { "replicas": 1 }, "expose": expose })).await?;
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    hub.wait_for_reason("Exposed", "Announced").await?;
    let mut ship = hub.machine("ship", &[]).await?;
    let page = hub.guide("kubernetes/sites").replace("--key KEY", &format!("--key {}", tablet.id));
    hub.shell(&tablet).await?.run(block(&page, "### Add a machine behind another machine", "sh"));
    let invitation = std::fs::read_to_string(tablet.dir().join("tablet.invite"))?;
    // The test withdraws this right later.
    let rights = "[{op: add, path: /spec/site/read/-, value: charts}]";
    hub.kubectl(&["patch", "peatpeer", "tablet", "--type=json", "-p", rights]).await?;
    let mut tablet = invited(tablet, &invitation);
    tablet.start(&["--peer", &ship.address()]).await;

    crosses(&gateway, &tablet, "all:1").await?;
    crosses(&tablet, &gateway, "tablet:1").await?;
    let status = command(&tablet, &["status"]).await?;
    assert!(status.contains("through ship"), "{status}");
    hub.wait_for_site("tablet", "Connected").await?;
    assert_eq!(ship.get("logs", "tablet:1").await, None, "the ship may not read what it forwards");

    ship.shut_down().await;
    wait_for_peers(&tablet, 0).await?;
    ship.start(&[]).await;
    crosses(&gateway, &tablet, "all:2").await?;

    // The ship refuses the tablet's certificate now, and must still help it to the next one.
    hub.kubectl(&["patch", "peatpeer", "tablet", "--type=merge", "-p", "spec: {site: {read: ['*:ship']}}"]).await?;
    wait_for_log(&tablet, "the hub has certified this site").await?;
    crosses(&tablet, &gateway, "tablet:2").await?;

    hub.kubectl(&["delete", "peatpeer", "tablet"]).await?;
    wait_for_log(&tablet, "has suspended site tablet").await?;
    tablet.kill();
    hub.peat(&["resume", "tablet"]).await?;
    wait_for_text("1 Away", async || hub.peat(&["sites"]).await).await?;
    tablet.start(&["--peer", &ship.address()]).await;
    crosses(&tablet, &gateway, "tablet:3").await?;
    firewall.abort();
    hub.namespace.delete().await
}
