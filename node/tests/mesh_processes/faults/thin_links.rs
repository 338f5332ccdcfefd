//! Satellite and radio links: short runs of `bench/links`, and nodes that are killed with pieces half received.
//!
//! These check bytes and that documents arrive. Seconds depend on the load of the machine, and are left to the rig.

use super::pair::{Pair, traffic};
use peat_cluster::{Unsupported, apt, or_skip};
use peat_proto::sidecar::peat::node::v1::Peer;
use peat_test_kit::link::Conditions;
use peat_test_kit::node::{Node, wait_for, wait_until};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::process::Command;

/// The figures of some runs of the rig, by run. A figure is null if it was never reached.
async fn measure(args: &[&str]) -> anyhow::Result<BTreeMap<String, Value>> {
    let has_tun = nix::unistd::geteuid().is_root() && std::fs::exists("/dev/net/tun")?;
    anyhow::ensure!(has_tun, Unsupported("needs root and /dev/net/tun".to_owned()));
    apt::install_missing(|tool| ["ip", "openssl"].contains(&tool)).await?;
    let json = tempfile::NamedTempFile::new()?;
    let mut rig = Command::new(apt::tool("python3").await?);
    rig.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/links"), "--node", env!("CARGO_BIN_EXE_peat-node")]);
    let output = rig.arg("--json").arg(json.path()).args(args).kill_on_drop(true).output().await?;
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let rows: Vec<Value> = serde_json::from_slice(&std::fs::read(json.path())?)?;
    Ok(rows.into_iter().map(|row| (row["run"].as_str().unwrap().to_owned(), row["figures"].clone())).collect())
}

#[tokio::test]
async fn documents_cross_satellite_and_radio_links_in_few_bytes() {
    let (usual, narrow, black_hole) = tokio::join!(
        measure(&["bulk@geo", "field@geo", "reconnect@iridium", "idle@mtu1200"]),
        measure(&["--link", "rate=2400,rtt=1,mtu=576", "reconnect"]),
        measure(&["--link", "rate=256000,rtt=0.1,longest=576", "bulk"]),
    );
    let [Some(usual), Some(narrow), Some(black_hole)] = [usual, narrow, black_hole].map(or_skip) else { return };
    for (runs, run, figure, most) in [
        (&usual, "bulk@geo", "kB", 200.0),
        (&usual, "bulk@geo", "s", 90.0),
        (&usual, "field@geo", "B/update", 330.0),
        (&usual, "reconnect@iridium", "kB", 15.0),
        (&usual, "reconnect@iridium", "s", 90.0),
        (&usual, "idle@mtu1200", "connect kB", 15.0),
        (&usual, "idle@mtu1200", "kB/h", 100.0),
        (&usual, "idle@mtu1200", "disconnects", 0.0),
        (&narrow, "reconnect@custom", "s", 90.0),
        (&black_hole, "bulk@custom", "s", 90.0),
        (&black_hole, "bulk@custom", "kB", 220.0),
    ] {
        let value = runs[run][figure].as_f64();
        assert!(value.is_some_and(|value| value <= most), "{run}: {figure} is {value:?}, at most {most}");
    }
}

async fn only_peer(node: &Node) -> Peer {
    node.mesh().await.peers.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_document_arrives_whole_although_both_nodes_are_killed_meanwhile() {
    let mut pair = Pair::start(3).await;
    pair.wait_until_connected().await;
    pair.link.set(Conditions { rate: Some(64_000), delay: Duration::from_millis(50), ..Conditions::GOOD });
    let flags = ["--peer".to_owned(), format!("{}@{}", pair.b.id, pair.link.near)];
    // A new connection measures the slow link from its start.
    pair.a.kill();
    pair.a.start(&flags.each_ref().map(String::as_str)).await;
    let json = format!(r#"{{"image":"{}"}}"#, Alphanumeric.sample_string(&mut StdRng::seed_from_u64(3), 800_000));
    pair.a.put("charts", "large", &json).await;
    wait_until("some pieces", async || traffic(&pair.b).await.1 > 100_000).await;
    pair.b.kill();
    pair.b.start(&[]).await;
    wait_until("half of the pieces", async || traffic(&pair.b).await.1 > 300_000).await;
    let peer = wait_for("a measured rate", || async {
        Some(only_peer(&pair.a).await).filter(|peer| peer.connection.bits_per_second > 0)
    })
    .await;
    assert!(peer.backlog == 1 && peer.backlog_bytes > 0 && peer.bytes_spent > 400_000, "{peer:?}");
    assert!(peer.connection.bits_per_second < 1_000_000, "{peer:?}");
    pair.a.kill();
    assert_eq!(pair.b.list("charts").await.len(), 0);
    pair.a.start(&flags.each_ref().map(String::as_str)).await;
    assert_eq!(pair.wait_until_equal("charts").await["large"].0, json);
}
