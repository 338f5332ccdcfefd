//! Applications that write until their node refuses.

use connectrpc::ErrorCode;
use peat_test_kit::node::{KEY, Node, peat_node, put, wait_for, wait_until};
use peat_test_kit::run;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const LIMIT: u64 = 48 << 20;

/// A document of 64 KiB that does not compress.
fn document(seed: usize) -> String {
    format!(r#"{{"text":"{}"}}"#, Alphanumeric.sample_string(&mut StdRng::seed_from_u64(seed as u64), 1 << 16))
}

/// Returns how many documents were accepted, and the refusal.
async fn write_until_refused(node: &Node, collection: &str) -> (usize, String) {
    let client = node.client();
    for number in 0..2000 {
        if let Err(error) = put(&client, collection, &number.to_string(), &document(number)).await {
            assert_eq!(error.code, ErrorCode::ResourceExhausted, "{error}");
            return (number, error.to_string());
        }
    }
    unreachable!("no put was refused");
}

async fn delete_all(node: &Node, collection: &str) {
    for id in node.list(collection).await {
        node.delete(collection, &id).await;
    }
}

/// Writes `count` documents, and tries again while they are refused.
async fn write(node: &Node, collection: &str, count: usize) {
    for number in 0..count {
        let (client, id, json) = (node.client(), number.to_string(), document(number));
        wait_for("space for a put", || async { put(&client, collection, &id, &json).await.ok() }).await;
    }
}

async fn limited(limit: u64, peer: Option<&Node>) -> Node {
    let mut node = Node::prepare(&["--shared-key", KEY, "--disk-limit-bytes", &limit.to_string()]);
    peer.iter().for_each(|peer| node.add_flags(&["--peer", &peer.address()]));
    node.start(&[]).await;
    node
}

/// The most bytes that the folder of `node` has had since this call. It is measured as a kubelet does, but all the time.
fn watch_size(node: &Node) -> Arc<AtomicU64> {
    let (most, folder) = (Arc::new(AtomicU64::new(0)), node.data());
    let watched = Arc::downgrade(&most);
    std::thread::spawn(move || {
        while let Some(most) = watched.upgrade() {
            most.fetch_max(peat_store::disk_space::allocated_bytes(folder.clone()).unwrap_or(0), Ordering::Relaxed);
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }
    });
    most
}

fn status(node: &Node) -> String {
    run(&mut peat_node(&["status", "--api", &node.api_url()]))
}

#[tokio::test(flavor = "multi_thread")]
async fn application_is_refused_within_the_limit_deletes_and_goes_on() {
    let writer = limited(LIMIT, None).await;
    let peer = limited(LIMIT, Some(&writer)).await;
    let sizes = [&writer, &peer].map(watch_size);
    for collection in ["first", "second"] {
        write(&writer, collection, 100).await;
        let (_, refusal) = write_until_refused(&writer, collection).await;
        assert!(refusal.contains("the disk is full") && refusal.contains("Delete documents"), "{refusal}");
        assert_eq!(writer.get(collection, "0").await, Some(document(0)));
        delete_all(&writer, collection).await;
        wait_until("the deletes at the peer", async || peer.list(collection).await.is_empty()).await;
    }
    write(&peer, "third", 100).await;
    wait_until("all documents of the peer", async || writer.list("third").await.len() == 100).await;
    assert!(writer.list("first").await.is_empty() && writer.list("second").await.is_empty());
    let sizes = sizes.map(|most| most.load(Ordering::Relaxed));
    assert!(sizes.iter().all(|most| (LIMIT / 4..LIMIT).contains(most)), "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_peer_pauses_and_takes_deletes_and_then_the_rest() {
    let large = limited(20 * LIMIT, None).await;
    let small = limited(LIMIT / 2, Some(&large)).await;
    let size = watch_size(&small);
    write(&large, "old", 400).await;
    wait_until("the full disk", async || status(&small).contains("full")).await;
    write(&large, "new", 20).await;
    assert!(small.list("old").await.len() < 400);
    delete_all(&large, "old").await;
    wait_until("equal documents", async || small.list("old").await.is_empty() && small.list("new").await.len() == 20)
        .await;
    assert!(size.load(Ordering::Relaxed) < LIMIT / 2, "{size:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_free_the_quota_and_the_disk() {
    let node = Node::started(&["--quota-bytes", "1000000"]).await;
    let mut counts = Vec::new();
    for round in 0..5 {
        let collection = format!("round-{round}");
        write(&node, &collection, 1).await;
        let (count, refusal) = write_until_refused(&node, &collection).await;
        assert!(refusal.contains("--quota-bytes"), "{refusal}");
        counts.push(count);
        delete_all(&node, &collection).await;
    }
    assert!(counts.iter().all(|count| (7..16).contains(count)), "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_bring_a_node_below_a_limit_that_was_lowered() {
    let mut node = Node::started(&[]).await;
    write(&node, "kept", 30).await;
    write(&node, "old", 300).await;
    node.shut_down().await;
    node.start(&["--disk-limit-bytes", &(LIMIT / 2).to_string()]).await;
    assert_eq!(write_until_refused(&node, "new").await.0, 0);
    delete_all(&node, "old").await;
    write(&node, "new", 10).await;
}
