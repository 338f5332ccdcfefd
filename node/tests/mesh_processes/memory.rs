//! A node under the default memory limit of a sidecar.

mod client;

use client::Call;
use hyper::body::Bytes;
use peat_node_core::memory::REMEDY;
use peat_test_kit::cgroup::MemoryGroup;
use peat_test_kit::node::{KEY, Node, wait_until};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;

const LIMIT: usize = 256 << 20;
const DOCUMENT_BYTES: usize = 3 << 19;
const LAYER_BYTES: usize = 2 << 20;

/// For the whole mix, on a busy machine too.
const TIMEOUT: Duration = Duration::from_secs(280);

const FLAGS: [&str; 7] =
    ["--files", "all", "--registry-push", "--rpc-default-timeout-secs", "280", "--rpc-max-timeout-secs", "280"];

/// How a client behaves, and what it expects.
#[derive(Clone, Copy)]
enum Client {
    /// The answer has at least so many bytes.
    Served(usize),
    Refused,
    StalledReader,
    StalledSender,
    StalledStreams,
}

impl Client {
    async fn run(self, call: Call, socket: PathBuf) {
        match self {
            Self::Served(bytes) => assert!(served(&call, &socket).await.len() >= bytes, "{}", call.path),
            Self::Refused => {
                let (status, body) = answer(&call, &socket).await;
                let text = String::from_utf8_lossy(&body);
                assert!(status == 429 && text.contains(REMEDY), "{}: {status} {text:.300}", call.path);
            }
            Self::StalledReader => call.stall(&socket, 0).await,
            Self::StalledSender => call.stall(&socket, 1).await,
            Self::StalledStreams => call.stall_streams(&socket, 128).await,
        }
    }
}

/// Calls again if the node closes the connection: on a busy machine, a healthy client may stall too.
async fn answer(call: &Call, socket: &Path) -> (u16, Bytes) {
    loop {
        if let Ok(answer) = call.send(socket).await {
            return answer;
        }
    }
}

async fn served(call: &Call, socket: &Path) -> Bytes {
    let (status, body) = answer(call, socket).await;
    assert!(status < 300, "{}: {status} {}", call.path, String::from_utf8_lossy(&body));
    body
}

/// `tracks` is last-writer-wins, so the store adds little to what the API takes.
fn put(id: &str, document: &str) -> Call {
    Call::sidecar("PutDocument", &json!({"collection": "tracks", "docId": id, "jsonData": document}))
}

fn get(id: &str) -> Call {
    Call::sidecar("GetDocument", &json!({"collection": "tracks", "docId": id}))
}

/// An object of nearly `bytes`, whose `field` is a list that repeats `element`.
fn list_of(field: &str, element: &str, bytes: usize) -> String {
    let count = (bytes - 32) / (element.len() + 1);
    format!(r#"{{"{field}":[{}{element}]}}"#, format!("{element},").repeat(count))
}

/// The largest document. Its text is a field of the typed record.
fn text() -> String {
    format!(r#"{{"classification":"{}"}}"#, "x".repeat(DOCUMENT_BYTES - 21))
}

async fn limited_node() -> Option<Node> {
    let group = peat_cluster::or_skip(MemoryGroup::new(LIMIT))?;
    let mut node = Node::prepare(&FLAGS);
    node.in_group(group);
    node.start(&[]).await;
    Some(node)
}

/// Stores what the clients read, and returns how many there are of each kind.
async fn prepare_mix(socket: &Path) -> Vec<(usize, Client, Call)> {
    let layer = Bytes::from(vec![7; LAYER_BYTES]);
    let digest: String = Sha256::digest(&layer).iter().map(|byte| format!("{byte:02x}")).collect();
    let push = Call::new("POST", &format!("/v2/app/blobs/uploads/?digest=sha256:{digest}"), layer.clone());
    let pull = Call::new("GET", &format!("/v2/app/blobs/sha256:{digest}"), "");
    let put_text = put("a", &text());
    let put_digits = put("digits", &list_of("list", "0", DOCUMENT_BYTES));
    for call in [&push, &put_text, &put("b", &text()), &put_digits] {
        served(call, socket).await;
    }
    let objects = list_of("list", r#"{"":0}"#, DOCUMENT_BYTES);
    let write = "/peat.node.v1.Node/Write";
    let references = ["a", "b"].map(|id| json!({"collection": "tracks", "docId": id}));
    let read = Call::node("Read", &json!({"documents": references}));
    let list = Call::node("List", &json!({"collection": "tracks", "includeDocuments": true}));
    let query = |query: Value| Call::node("List", &json!({"collection": "tracks", "query": query}));
    let watch = Call::node("Watch", &json!({"collections": ["tracks"]}));
    let window = Call::node("Watch", &json!({"collections": ["tracks"], "view": {"limit": 10_000}}));
    let records = Call::sidecar("GetTracks", &json!({}));
    vec![
        (40, Client::Served(0), put("small", "{}")),
        (10, Client::Served(0), put_text.clone()),
        (30, Client::Served(0), put_text.clone().compressed()),
        (4, Client::Served(0), put_digits),
        (10, Client::Served(DOCUMENT_BYTES - 32), get("digits")),
        (5, Client::Served(2 * DOCUMENT_BYTES), read.clone()),
        (5, Client::Served(2 * DOCUMENT_BYTES), list.clone()),
        (5, Client::Served(2 * DOCUMENT_BYTES), records.clone()),
        (5, Client::Served(0), query(json!({"contains": {"field": "list", "value": "0"}}))),
        (5, Client::Served(0), push),
        (10, Client::Served(LAYER_BYTES), pull.clone()),
        (3, Client::Served(0), put("objects", &objects)),
        (3, Client::Refused, query(json!({"eq": {"field": "list", "value": objects}}))),
        (3, Client::Refused, Call::new("POST", write, list_of("edits", "{}", 2_100_000))),
        (3, Client::Refused, Call::new("POST", write, [0x0a, 0].repeat(700_000)).in_protobuf().compressed()),
        (100, Client::StalledSender, put_text),
        (30, Client::StalledSender, Call::new("PUT", "/files/stalled", layer)),
        (40, Client::StalledReader, get("a")),
        (20, Client::StalledReader, read),
        (20, Client::StalledReader, list),
        (20, Client::StalledReader, records),
        (60, Client::StalledReader, pull),
        (20, Client::StalledReader, watch.clone()),
        (10, Client::StalledReader, window),
        (4, Client::StalledReader, Call::node("Backup", &json!({}))),
        (1, Client::StalledStreams, watch),
        (1, Client::StalledStreams, get("b")),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn node_survives_many_requests_at_their_limits() {
    let Some(node) = limited_node().await else { return };
    let mut clients = Vec::new();
    for (count, client, call) in prepare_mix(&node.socket()).await {
        clients.extend(std::iter::repeat_n((client, call), count));
    }
    clients.shuffle(&mut StdRng::seed_from_u64(peat_cluster::seed()));
    let mut healthy = JoinSet::new();
    let mut stalled = JoinSet::new();
    for (client, call) in clients {
        let tasks = if matches!(client, Client::Served(_) | Client::Refused) { &mut healthy } else { &mut stalled };
        tasks.spawn(client.run(call, node.socket()));
    }
    tokio::time::timeout(TIMEOUT, healthy.join_all()).await.expect("stalled clients have starved the others");
    stalled.shutdown().await;
    node.put("tracks", "afterwards", &text()).await;
    assert!(node.get("tracks", "afterwards").await == Some(text()));
    println!("the node peaked at {} MiB", node.memory("VmHWM:") >> 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn unpaged_list_beyond_the_budget_is_refused() {
    let Some(node) = limited_node().await else { return };
    let records = Call::sidecar("GetTracks", &json!({}));
    for (ids, client) in [(0..12, Client::Served(12 * DOCUMENT_BYTES)), (12..24, Client::Refused)] {
        for id in ids {
            node.put("tracks", &id.to_string(), &text()).await;
        }
        client.run(records.clone(), node.socket()).await;
    }
    assert_eq!(node.list("tracks").await.len(), 24);
}

/// A list and fields of 700 KB each. `mark` says what the record with a number holds.
fn records(mark: impl Fn(usize) -> &'static str) -> String {
    let text = |number: usize| format!("{number:04} {} {}", mark(number), "x".repeat(330));
    let fields = serde_json::Map::from_iter((0..2000).map(|number| (format!("{number:04}"), json!(text(number)))));
    json!({"fields": fields, "list": Vec::from_iter((0..2000).map(text))}).to_string()
}

/// Without care, each insertion into a loaded document keeps a copy of the values behind it: over a gigabyte here.
#[tokio::test(flavor = "multi_thread")]
async fn scattered_edits_of_a_loaded_document_fit() {
    let Some(mut hub) = limited_node().await else { return };
    let Some(mut ship) = limited_node().await else { return };
    let flags = ["--shared-key", KEY, "--document-format", "2"];
    for node in [&mut hub, &mut ship] {
        node.kill();
        node.start(&flags).await;
    }
    hub.put("orders", "a", &records(|_| "old")).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the document", async || ship.get("orders", "a").await.is_some()).await;
    ship.kill();
    hub.kill();
    // The ship inserts between elements that the hub has deleted.
    hub.start(&flags).await;
    hub.put("orders", "a", &records(|_| "hub")).await;
    hub.kill();
    ship.start(&flags).await;
    ship.put("orders", "a", &records(|number| if number % 2 == 0 { "ship" } else { "old" })).await;
    hub.start(&flags).await;
    ship.connect(&hub).await.unwrap();
    for node in [&hub, &ship] {
        let has_both = |text: String| text.contains("0001 hub") && text.contains("0000 ship");
        wait_until("both edits", async || node.get("orders", "a").await.is_some_and(has_both)).await;
    }
}
