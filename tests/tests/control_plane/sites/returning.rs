//! Sites come back after long absences, with wrong clocks, and over thin links.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use anyhow::{Context as _, Result};
use peat_cluster::{apt, or_skip, wait_for_object};
use peat_crds::PeatPeer;
use peat_test_kit::link::{Conditions, Link};
use peat_test_kit::node::Node;
use serde_json::json;

use super::place::{Place, TIMEOUT, crosses, invited, wait_for_document};

#[tokio::test(flavor = "multi_thread")]
async fn sites_return_after_their_certificates_and_two_rotations() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "identity": { "siteCertificateTTL": "10s" } })).await?;
    let mut tablet = hub.machine("tablet", &[]).await?;
    crosses(&tablet, &gateway, "deleted ashore").await?;
    crosses(&gateway, &tablet, "deleted away").await?;
    tablet.kill();
    gateway.delete("logs", "deleted ashore").await;
    gateway.put("logs", "written ashore", "{}").await;
    // Without a socket for the address of the gateway.
    tablet.start(&["--mesh-listen=::1"]).await;
    tablet.delete("logs", "deleted away").await;
    tablet.put("logs", "written away", "{}").await;
    for _ in 0..2 {
        hub.peat(&["rotate-authority"]).await?;
    }
    hub.wait_for_site("tablet", "CertificateExpired").await?;
    tablet.kill();
    tablet.start(&[]).await;
    crosses(&tablet, &gateway, "back").await?;
    for node in [&tablet, &gateway] {
        let is_equal =
            async || Some(node.list("logs").await).filter(|ids| ids == &["back", "written ashore", "written away"]);
        peat_cluster::wait_for(TIMEOUT, "equal documents", async || is_equal().await.ok_or("others")).await?;
    }
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_with_a_wrong_clock_connects_and_the_hub_names_the_clock() -> Result<()> {
    let Some(library) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return Ok(()) };
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    gateway.put("logs", "chart", "{}").await;
    for (name, offset) in [("unset", "@1970-01-01 00:01:00"), ("ahead", "+10m"), ("behind", "-2d"), ("far", "+30d")] {
        let mut node = invited(Node::prepare(&[]), &hub.peat(&["invite", name]).await?);
        node.with_clock(&library);
        node.set_clock(offset);
        node.start(&[]).await;
        wait_for_document(&node, "logs", "chart").await?;
        let expected = match name {
            "far" => "far: its clock is 30 days ahead\n",
            "behind" => "behind: its clock is 2 days behind\n",
            _ => continue,
        };
        let names_the_clock = async || match hub.peat(&["sites"]).await {
            Ok(text) if text.contains(expected) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        peat_cluster::wait_for(TIMEOUT, expected, names_the_clock).await?;
        // The next process has its certificate, and must ask for the time again.
        node.kill();
        gateway.put("logs", name, "{}").await;
        node.start(&[]).await;
        wait_for_document(&node, "logs", name).await?;
    }
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_whose_clock_has_jumped_ahead_syncs() -> Result<()> {
    let Some(library) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return Ok(()) };
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let mut ship = hub.machine("ship", &[]).await?;
    crosses(&ship, &gateway, "before").await?;
    let has_checkpoint = async || std::fs::metadata(ship.data().join("clock"));
    peat_cluster::wait_for(TIMEOUT, "a checkpoint of the time", has_checkpoint).await?;
    ship.kill();
    ship.with_clock(&library);
    ship.set_clock("+400d");
    ship.start(&[]).await;
    crosses(&ship, &gateway, "after").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn site_joins_renews_and_returns_over_iridium_and_radio() -> Result<()> {
    let link = |kilobits: f64, round_trip_ms: u64, loss| {
        let (delay, rate) = (Duration::from_millis(round_trip_ms / 2), Some((kilobits * 125.0) as u32));
        over(Conditions { delay, rate, loss, ..Conditions::GOOD })
    };
    tokio::try_join!(link(22.0, 1500, 2), link(9.6, 2000, 5)).map(drop)
}

async fn over(conditions: Conditions) -> Result<()> {
    let hub = Place::new(json!({ "identity": { "siteCertificateTTL": "90s" } })).await?;
    let (mut gateway, ship) = (Node::prepare(&[]), Node::prepare(&["--mesh-listen=127.0.0.1"]));
    let link = Link::join(ship.port, gateway.port, 1).await;
    link.set(conditions);
    hub.patch(json!({ "persistence": { "replicas": 1 }, "expose": { "addresses": [link.near] } })).await?;
    hub.run_store(0, &mut gateway, IpAddr::V6(Ipv6Addr::LOCALHOST)).await?;
    let mut ship = invited(ship, &hub.peat(&["invite", "ship"]).await?);
    let start = std::time::Instant::now();
    let progress = |step: &str| {
        eprintln!("{:?} B/s: {step} after {:.0?} and {} bytes", conditions.rate, start.elapsed(), link.bytes())
    };
    ship.start(&[]).await;
    crosses(&ship, &gateway, "joined").await?;
    progress("joined");

    let end = |peer: &PeatPeer| Some(peer.status.as_ref()?.site.as_ref()?.certificate_not_after.clone());
    let first = end(&hub.wait_for_site("ship", "Certified").await?).context("no certificate")?;
    wait_for_object(TIMEOUT, "the renewal", &hub.api(), "ship", |peer| end(peer).is_some_and(|end| end > first))
        .await?;
    progress("renewed");

    // Other terms void its certificate, as its end would.
    hub.kubectl(&["patch", "peatpeer", "ship", "--type=merge", "-p", r#"{"spec":{"site":{"mayOrder":true}}}"#]).await?;
    ship.put("commands", "returned", "{}").await;
    wait_for_document(&gateway, "commands", "returned").await?;
    progress("returned");
    hub.namespace.delete().await
}
