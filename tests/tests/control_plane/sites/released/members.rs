//! A hub of `753cf511` keeps its record of sites, and its cluster keeps its members.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use peat_federation::{Invitation, SiteTable};
use peat_test_kit::node::Node;
use peat_tests::envtest::operator::RunningOperator;

use super::super::place::{LOOPBACK, command, crosses, invited, refusal, wait_for_document, wait_for_log};
use super::{RECORDED_ADDRESS, machine_of, restore};

const STATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/753cf511/sites");
/// The address at which the members reach the store of `aurora`.
const RECORDED_STORE_ADDRESS: &str = "127.0.0.1:54255";

pub(super) async fn sites_and_members_connect(cluster: &Cluster, operator: &RunningOperator) -> Result<()> {
    let (mut gateway, address) = store("gateway")?;
    let hub = restore(cluster, operator, &saved("hub"), &address).await?;
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    hub.wait_for_reason("Exposed", "Announced").await?;
    gateway.put("charts", "north", "{}").await;

    // `sensor` has joined with the shared invitation.
    for name in ["tablet", "sensor"] {
        let site = machine_of(&saved(name), RECORDED_ADDRESS, &address).await?;
        wait_for_document(&site, "charts", "north").await?;
        assert!(refusal(command(&site, &["doc", "put", "charts", "north", "{}"]).await).contains("does not let site"));
    }
    for (name, reason) in [("lost", "has suspended site lost"), ("stolen", "revoked this key")] {
        let site = machine_of(&saved(name), RECORDED_ADDRESS, &address).await?;
        wait_for_log(&site, reason).await?;
        assert_eq!(site.get("charts", "north").await, None);
    }

    // The invitation admits two machines, and the ledger has counted the first.
    wait_for_document(&join("sensors.invite", &address).await?, "charts", "north").await?;
    wait_for_log(&join("sensors.invite", &address).await?, "has admitted as many machines as it may").await?;

    let (mut ship_store, ship_address) = store("store")?;
    let ship = restore(cluster, operator, &saved("aurora"), &address).await?;
    ship.expose(std::slice::from_ref(&ship_store)).await?;
    ship.run_store(0, &mut ship_store, LOOPBACK).await?;
    let scanner = machine_of(&saved("scanner"), RECORDED_STORE_ADDRESS, &ship_address).await?;
    crosses(&scanner, &gateway, "aurora:scanner").await?;
    let printer = join("member.invite", &ship_address).await?;
    wait_for_document(&printer, "charts", "north").await?;
    crosses(&printer, &gateway, "aurora:printer").await
}

/// Restoring its 900 PeatPeers would take too long.
#[test]
fn compressed_ledger_of_an_earlier_release_has_all_sites() -> Result<()> {
    let ledger = SiteTable::from_stored(&fs::read(saved("large-ledger.zst"))?).context("it cannot be read")?;
    let buoys = Vec::from_iter(ledger.sites.iter().filter(|(name, _)| name.starts_with("buoy-")));
    assert_eq!(buoys.len(), 900);
    for (name, buoy) in buoys {
        assert_eq!(buoy.terms.grants.as_ref().map(|grants| grants.read.len()), Some(8), "{name}");
    }
    assert_eq!(ledger.sites["tablet"].terms.budget, Some(200 << 20));
    assert!(ledger.sites["aurora"].terms.is_cluster && ledger.sites["lost"].is_removed);
    assert_eq!(ledger.enrolled(&ledger.sites["sensors"].terms), 1);
    Ok(())
}

fn saved(path: &str) -> PathBuf {
    Path::new(STATE).join(path)
}

/// A store with its saved key, not started, and its address. That is as long as the recorded one.
fn store(name: &str) -> Result<(Node, String)> {
    let node = Node::prepare(&[]);
    fs::write(node.data().join("endpoint.key"), fs::read(saved(name).join("endpoint.key"))?)?;
    let address = format!("127.0.0.1:{:05}", node.port);
    Ok((node, address))
}

/// Starts a new machine with a saved invitation.
async fn join(file: &str, address: &str) -> Result<Node> {
    let mut invitation = Invitation::parse(&fs::read_to_string(saved(file))?)?;
    invitation.hub.gateways[0].addresses = vec![address.to_owned()];
    let mut node = invited(Node::prepare(&[]), &invitation.to_text());
    node.start(&[]).await;
    Ok(node)
}
