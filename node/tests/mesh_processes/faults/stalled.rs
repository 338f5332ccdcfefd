//! Neighbours that stop reading, and bursts of writes.

use super::number;
use super::pair::{Pair, documents, memory, node, put_each, report, wait_until_equal, write_all};
use peat_test_kit::link::Conditions;
use peat_test_kit::node::{Node, put, wait_until};
use std::time::{Duration, Instant};

/// Peak memory of a node with a stalled neighbour, in KiB: three quarters of the memory limit of a sidecar. About 60
/// MiB of it are tables that wait for the disk.
const MAX_MEMORY: u64 = 192 * 1024;

/// A process that is suspended until this is dropped.
struct Suspended<'a>(&'a Node);

impl<'a> Suspended<'a> {
    fn new(node: &'a Node) -> Self {
        node.signal("STOP");
        Self(node)
    }
}

impl Drop for Suspended<'_> {
    fn drop(&mut self) {
        self.0.signal("CONT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_of_ten_thousand_puts_and_deletes_arrives_completely() {
    let pair = Pair::start(4).await;
    pair.wait_until_connected().await;
    put_each(&pair.a, "burst", (0..10_000).map(|n| (format!("{n:05}"), report(n)))).await;
    let documents = pair.wait_until_equal("burst").await;
    assert_eq!(documents.len(), 10_000);
    assert_eq!(documents["09999"].0, report(9_999));
    write_all(&pair.a, "burst", documents.into_keys().map(|id| (id, None))).await;
    pair.a.put("burst", "last", "{}").await;
    assert_eq!(pair.wait_until_equal("burst").await.into_keys().collect::<Vec<_>>(), ["last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_peer_gets_the_last_of_many_updates() {
    let pair = Pair::start(5).await;
    pair.wait_until_connected().await;
    put(&pair.a.client(), "counters", "one", r#"{"n":0}"#).await.unwrap();
    pair.wait_until_equal("counters").await;
    let suspended = Suspended::new(&pair.b);
    for n in 1..=500 {
        put(&pair.a.client(), "counters", "one", &format!(r#"{{"n":{n}}}"#)).await.unwrap();
    }
    drop(suspended);
    assert_eq!(pair.wait_until_equal("counters").await["one"].0, r#"{"n":500}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_peer_does_not_increase_memory_and_gets_all_documents() {
    let pair = Pair::start(12).await;
    pair.link.set(Conditions { loss: 10, ..Conditions::GOOD });
    pair.wait_until_connected().await;
    let (before, _) = memory(&pair.a);
    let (suspended, stalled) = (Suspended::new(&pair.b), Instant::now());
    put_each(&pair.a, "tracks", (0..18_000).map(|n| (format!("{n:05}"), report(n)))).await;
    put_each(&pair.a, "reports", (0..2_000).map(|n| (format!("{n:05}"), report(n)))).await;
    // At least as long as the writes take.
    let until = stalled + Duration::from_secs(number("PEAT_STALLED_SECS", 0));
    tokio::time::sleep_until(until.into()).await;
    let (after, most) = memory(&pair.a);
    drop(suspended);
    assert!(most <= MAX_MEMORY, "{before} KiB before, {after} KiB after, {most} KiB at most");
    assert_eq!(pair.wait_until_equal("tracks").await.len(), 18_000);
    assert_eq!(pair.wait_until_equal("reports").await.len(), 2_000);
    let most = memory(&pair.a).1.max(memory(&pair.b).1);
    assert!(most <= MAX_MEMORY, "{most} KiB at most during the transfer");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_node_catches_up_after_its_connections_were_closed() {
    let [mut a, mut b, mut c] = [(); 3].map(|()| node("127.0.0.1"));
    a.start(&[]).await;
    b.start(&["--peer", &a.address()]).await;
    c.start(&["--peer", &a.address(), "--peer", &b.address()]).await;
    for node in [&a, &b, &c] {
        wait_until("two peers", async || node.peers().await == 2).await;
    }
    put(&c.client(), "plans", "kept", r#"{"by":"c"}"#).await.unwrap();
    wait_until_equal(&a, &c, "plans").await;
    let suspended = Suspended::new(&c);
    for (n, node) in [&a, &b].into_iter().enumerate() {
        put(&node.client(), "plans", &format!("meanwhile-{n}"), &report(n)).await.unwrap();
        wait_until("the connection to be closed", async || node.peers().await == 1).await;
    }
    wait_until_equal(&a, &b, "plans").await;
    a.delete("plans", "kept").await;
    drop(suspended);
    wait_until_equal(&a, &c, "plans").await;
    wait_until_equal(&b, &c, "plans").await;
    let ids: Vec<String> = documents(&c, "plans").await.into_keys().collect();
    assert_eq!(ids, ["meanwhile-0", "meanwhile-1"]);
    for node in [&a, &b, &c] {
        wait_until("two peers again", async || node.peers().await == 2).await;
    }
}
