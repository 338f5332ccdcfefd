//! Bounds on disk usage and memory.

use super::pair::{anonymous_memory, memory, node, put_each, size, wait_until_equal, write_all};
use peat_proto::sidecar::peat::sidecar::v1::SubscribeRequest;
use peat_test_kit::node::{Node, TIMEOUT};
use peat_test_kit::{program, run};
use rand::rngs::StdRng;
use rand::{RngCore as _, SeedableRng as _};
use std::process::Command;

/// How many bytes the store may grow between a thousand and ten thousand puts of one document. These puts write three
/// times as much.
const MAX_STORE_GROWTH: u64 = 4 << 20;

/// Number of documents of 1 KiB: 20 MiB.
const MANY: usize = 20_000;

/// How much peak memory may grow, in KiB, while all of them are listed and streamed.
const MAX_MEMORY_GROWTH: u64 = 16 * 1024;

/// Peak memory of a node that starts with them, in KiB.
const MAX_STARTED: u64 = 120 * 1024;

/// Peak memory of a node that receives them all at once, in KiB. This includes queued frames (16 MiB) and tables of two
/// keyspaces that are not on disk yet (about 40 MiB).
const MAX_RECEIVING: u64 = 192 * 1024;

/// Memory of an idle node without its program, in KiB. Measured: about 6 MiB.
const MAX_IDLE_ANONYMOUS: u64 = 10 * 1024;

/// Memory of an idle node with its program, in KiB. Measured for a test build: 43 to 44 MiB.
const MAX_IDLE_RESIDENT: u64 = 46 * 1024;

/// Pseudo-random text of 1 KiB, which hardly compresses.
fn text(number: u64) -> String {
    let mut rng = StdRng::seed_from_u64(number);
    (0..64).map(|_| format!("{:016x}", rng.next_u64())).collect()
}

/// Puts one document repeatedly, each time with another number in it.
async fn put_one(node: &Node, numbers: std::ops::Range<usize>) {
    let text = text(0);
    let put = |n| ("one".to_owned(), format!(r#"{{"n":{n},"text":"{text}"}}"#));
    put_each(node, "deployments", numbers.map(put)).await;
}

/// Size of the store after a shutdown, in bytes. The smallest of three: on a busy disk the node may not have time to
/// write its journal into tables.
async fn size_after_shutdown(node: &mut Node) -> u64 {
    let mut least = u64::MAX;
    for _ in 0..3 {
        node.shut_down().await;
        least = least.min(size(&node.data().join("store")));
        node.start(&[]).await;
    }
    least
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn store_does_not_grow_with_the_number_of_puts_of_a_document() {
    let mut node = node("127.0.0.1");
    node.start(&[]).await;
    put_one(&node, 0..1_000).await;
    let early = size_after_shutdown(&mut node).await;
    put_one(&node, 1_000..10_000).await;
    let late = size_after_shutdown(&mut node).await;
    assert!(late <= early + MAX_STORE_GROWTH, "{early} bytes after a thousand puts, {late} after ten thousand");
    assert!(node.get("deployments", "one").await.is_some());
}

async fn put_many(node: &Node) {
    let paper = |n| (format!("{n:05}"), Some(format!(r#"{{"n":{n},"text":"{}"}}"#, text(n))));
    write_all(node, "papers", (0..MANY as u64).map(paper)).await;
}

/// Reads a complete snapshot. Returns the size of its documents in bytes.
async fn stream_all(node: &Node) -> usize {
    let client = node.client();
    let request = SubscribeRequest { collections: vec!["papers".into()], ..Default::default() };
    let mut stream = client.subscribe(request).await.unwrap();
    let mut bytes = 0;
    for _ in 0..MANY {
        let event = stream.message().await.unwrap().unwrap().to_owned_message();
        bytes += event.json_data.map_or(0, |json| json.len());
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_and_streaming_documents_takes_constant_memory() {
    let mut node = node("127.0.0.1");
    node.start(&[]).await;
    put_many(&node).await;
    node.shut_down().await;
    // A new process, so that the peak of the writes does not hide that of the reads.
    node.start(&[]).await;
    let (_, before) = memory(&node);
    assert_eq!(node.list("papers").await.len(), MANY);
    let (_, listed) = memory(&node);
    let bytes = tokio::time::timeout(TIMEOUT, stream_all(&node)).await.unwrap();
    let (_, streamed) = memory(&node);
    assert!(bytes > MANY * 1024, "{bytes} bytes of documents");
    assert!(
        streamed <= before + MAX_MEMORY_GROWTH,
        "at most {before} KiB before, {listed} KiB when listed, {streamed} KiB when streamed"
    );
}

/// Lets `node` start from a file that is not in the page cache, as after a boot. The kernel caches a file that something
/// has read or copied in large pieces, and then maps 7 MiB more of it than the node touches.
fn use_uncached_program(node: &mut Node) {
    let copy = node.dir().join("peat-node");
    let script = r#"install "$0" "$1" && sync "$1" && dd if="$1" iflag=nocache count=0"#;
    run(Command::new("sh").args(["-c", script]).arg(program("peat-node")).arg(&copy));
    node.with_program(&copy);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_node_takes_less_than_46_mib() {
    let mut node = node("127.0.0.1");
    use_uncached_program(&mut node);
    node.start(&[]).await;
    assert!(node.list("papers").await.is_empty());
    let (anonymous, (resident, _)) = (anonymous_memory(&node), memory(&node));
    assert!(
        anonymous < MAX_IDLE_ANONYMOUS && resident < MAX_IDLE_RESIDENT,
        "{anonymous} KiB without the program, {resident} KiB in all"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn receiving_and_loading_documents_takes_bounded_memory() {
    let (mut a, mut b) = (node("127.0.0.1"), node("127.0.0.1"));
    a.start(&[]).await;
    put_many(&a).await;
    b.start(&["--peer", &a.address()]).await;
    assert_eq!(wait_until_equal(&a, &b, "papers").await.len(), MANY);
    let (_, receiving) = memory(&b);
    b.shut_down().await;
    b.start(&[]).await;
    assert_eq!(b.list("papers").await.len(), MANY);
    let (_, started) = memory(&b);
    assert!(
        receiving <= MAX_RECEIVING && started <= MAX_STARTED,
        "{receiving} KiB after receiving, {started} KiB after a start"
    );
}
