//! Partitions by packet filters of the kernel, in a network namespace of the test.

use super::pair::{node, put_each, report, wait_until_equal};
use peat_cluster::apt;
use peat_test_kit::node::network::Network;
use peat_test_kit::node::{Node, wait_until, within};
use peat_test_kit::run;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};

pub const A: &str = "127.0.0.1";
pub const B: &str = "127.0.0.2";

/// Rules that drop packets between addresses, in the given directions.
pub fn drop_packets(directions: &[(&str, &str)]) -> String {
    let drops: String =
        directions.iter().map(|(from, to)| format!("ip saddr {from} ip daddr {to} udp length > 0 drop\n")).collect();
    format!("table ip partition {{ chain in {{ type filter hook input priority 0;\n{drops}}}\n}}\n")
}

/// Waits until the nodes have noticed that they are disconnected.
pub async fn wait_until_disconnected(nodes: [&Node; 2]) {
    for node in nodes {
        wait_until("the connection to be lost", async || node.peers().await == 0).await;
    }
}

/// Installs nft if it is missing.
pub async fn install_nft() {
    apt::tool("nft").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_reconnect_after_packets_were_dropped_both_ways_or_one_way() {
    install_nft().await;
    let network = Network::new();
    let (mut a, mut b) = (node(A), node(B));
    a.in_network_of(network.pid());
    b.in_network_of(network.pid());
    a.add_flags(&["--peer", &format!("{}@{B}:{}", b.id, b.port)]);
    tokio::join!(a.start(&[]), b.start(&[]));
    for (round, directions) in [&[(A, B), (B, A)][..], &[(A, B)]].into_iter().enumerate() {
        put_each(&a, "notes", [(format!("before-{round}"), report(round))]).await;
        wait_until_equal(&a, &b, "notes").await;
        network.rules(&drop_packets(directions));
        wait_until_disconnected([&a, &b]).await;
        put_each(&a, "notes", (0..50).map(|n| (format!("a-{round}-{n}"), report(n)))).await;
        put_each(&b, "notes", (0..50).map(|n| (format!("b-{round}-{n}"), report(n)))).await;
        assert_eq!((a.peers().await, b.peers().await), (0, 0));
        network.rules("delete table ip partition");
        assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), (round + 1) * 101);
    }
}

/// On loopback, a send that the kernel would cut into several datagrams passes the filter as one packet.
#[tokio::test(flavor = "multi_thread")]
async fn documents_arrive_on_one_connection_where_segmented_sends_vanish() {
    install_nft().await;
    let network = Network::new();
    let (mut a, mut b) = (node(A), node(B));
    a.in_network_of(network.pid());
    b.in_network_of(network.pid());
    a.add_flags(&["--peer", &format!("{}@{B}:{}", b.id, b.port)]);
    network.rules("table ip t { chain c { type filter hook input priority 0; udp length > 1500 counter drop; }; }\n");
    tokio::join!(a.start(&[]), b.start(&[]));
    let (mut rng, mut count) = (StdRng::seed_from_u64(1), 0);
    while run(within(network.pid()).args(["nft", "list", "ruleset"])).contains("packets 0 ") {
        assert!(count < 500, "the node makes no segmented send");
        let mut text = || format!(r#"{{"text":"{}"}}"#, Alphanumeric.sample_string(&mut rng, 100_000));
        put_each(&a, "notes", (count..count + 10).map(|n| (n.to_string(), text()))).await;
        count += 10;
        assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), count);
    }
    assert!(!a.log().contains("disconnected") && !a.log().contains("splits them"), "{}", a.log());
}
