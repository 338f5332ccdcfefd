//! Partitions: links that are cut and restored.

use super::number;
use super::pair::{Pair, node, report, write_all};
use peat_test_kit::link::Conditions;
use peat_test_kit::node::{Node, put, wait_until};
use std::net::UdpSocket;
use std::time::{Duration, Instant};

/// Most bytes on the link for each changed byte of keys and JSON.
const MAX_OVERHEAD: f64 = 1.5;

/// Time to detect a lost connection, and time to reconnect.
const MAX_DETECTION: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn parted_nodes_exchange_their_changes_in_few_bytes_after_the_cut() {
    let many = number("PEAT_PARTED_PUTS", 1_000) as usize;
    let few = many / 10;
    let pair = Pair::start(2).await;
    pair.wait_until_connected().await;
    // During the partition, each side deletes some of these and edits others.
    write_all(&pair.a, "reports", (0..4 * few).map(|n| (format!("old-{n:05}"), Some(report(n))))).await;
    pair.wait_until_equal("reports").await;
    pair.link.set(Conditions::CUT);
    let mut changed = 0;
    for (side, node) in [&pair.a, &pair.b].into_iter().enumerate() {
        wait_until("the cut to be noticed", async || node.peers().await == 0).await;
        let first = side * 2 * few;
        let puts = (0..many).map(|n| (format!("new-{side}-{n:05}"), Some(report(n))));
        let deletes = (first..first + few).map(|n| (format!("old-{n:05}"), None));
        let edits = (first + few..first + 2 * few).map(|n| (format!("old-{n:05}"), Some(report(n + 1))));
        let all: Vec<_> = puts.chain(deletes).chain(edits).collect();
        changed += all.iter().map(|(id, json)| id.len() + json.as_ref().map_or(0, String::len)).sum::<usize>();
        write_all(node, "reports", all).await;
    }
    let before = pair.link.bytes();
    pair.link.set(Conditions::GOOD);
    let healed = Instant::now();
    pair.wait_for_equal_digests("reports").await;
    let took = healed.elapsed();
    println!("{many} puts, {few} deletes and {few} edits on each side: equal {took:?} after the heal");
    let documents = pair.wait_until_equal("reports").await;
    let bytes = pair.link.bytes() - before;
    assert_eq!(documents.len(), 2 * many + 2 * few);
    assert_eq!(documents[&format!("old-{few:05}")].0, report(few + 1), "an edit on one side");
    assert!(bytes as f64 <= MAX_OVERHEAD * changed as f64 + 65_536.0, "{bytes} bytes for {changed} bytes of changes");
}

/// Measures a round trip. On a busy machine the handshake is slow, and nodes wait longer on a link that seems slow.
async fn is_fast(node: &Node) -> bool {
    node.put("pings", &node.id, &report(rand::random::<u16>().into())).await;
    let peers = node.mesh().await.peers;
    let mut round_trips = peers.iter().filter_map(|peer| peer.connection.round_trip.as_option());
    round_trips.any(|round_trip| round_trip.seconds == 0 && round_trip.nanos < 20_000_000)
}

#[tokio::test(flavor = "multi_thread")]
async fn parted_peer_is_reconnected_within_ten_seconds_beside_ten_dead_ones() {
    // These sockets receive packets and never respond.
    let silent = [(); 10].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let dead = silent.each_ref().map(|socket| format!("{}@{}", node("127.0.0.1").id, socket.local_addr().unwrap()));
    let pair = Pair::start_with(37, &["--peer", &dead.join(",")]).await;
    pair.wait_until_connected().await;
    for round in 0..2 {
        wait_until("both nodes to know that the link is fast", async || {
            is_fast(&pair.a).await && is_fast(&pair.b).await
        })
        .await;
        pair.link.set(Conditions::CUT);
        let cut = Instant::now();
        for node in [&pair.a, &pair.b] {
            wait_until("the cut to be noticed", async || node.peers().await == 0).await;
        }
        let noticed = cut.elapsed();
        assert!(noticed < MAX_DETECTION, "round {round}: noticed after {noticed:?}");
        put(&pair.a.client(), "plans", &format!("{round}"), "{}").await.unwrap();
        pair.link.set(Conditions::GOOD);
        let healed = Instant::now();
        pair.wait_for_equal_digests("plans").await;
        let back = healed.elapsed();
        assert_eq!(pair.wait_until_equal("plans").await.len(), round + 1);
        println!("round {round}: noticed after {noticed:?}, back with what was written {back:?} after the heal");
        assert!(back < MAX_DETECTION, "round {round}: back after {back:?}");
    }
}
