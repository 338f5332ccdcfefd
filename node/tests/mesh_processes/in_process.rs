//! Complete nodes in one process, with real connections and stores.

use futures::StreamExt as _;
use peat_node::config::Config;
use peat_node::run::Node;
use peat_node_core::docs::Document;
use peat_node_core::event::RequestError;
use peat_node_core::ids::{Collection, Key, PeerId};
use peat_node_service::handle::{HandleError, NodeHandle, Phase};
use peat_test_kit::node::{KEY, OTHER_KEY, admin_get, wait_until};
use std::ffi::OsString;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A data folder and flags, from which the same node can be started repeatedly.
struct Installation {
    folder: TempDir,
    flags: Vec<String>,
}

impl Installation {
    fn new(flags: &[&str]) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), flags: flags.iter().map(ToString::to_string).collect() }
    }

    async fn start(&self, more: &[String]) -> Node {
        let data = self.folder.path().join("data");
        let fixed = ["peat-node", "--listen", "tcp://127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];
        let mesh = ["--mesh-listen", "127.0.0.1", "--data-dir"];
        let args = fixed.iter().chain(&mesh).map(OsString::from).chain([data.into_os_string()]);
        let args = args.chain(self.flags.iter().chain(more).map(OsString::from)).collect();
        let parsed = peat_node_cli::parse(args, |_| None).unwrap();
        Node::start(&Config::read(parsed).unwrap()).await.unwrap()
    }
}

fn peer_flag(node: &Node) -> Vec<String> {
    vec!["--peer".to_owned(), format!("{}@{}", node.handle().status().endpoint, node.udp()[0])]
}

fn ferries() -> Collection {
    Collection::parse("ferries").unwrap()
}

async fn put(node: &NodeHandle, id: &str, json: &str) {
    let key = Key::new(&ferries(), id).unwrap();
    node.put(key, Document::parse(json).unwrap()).await.unwrap();
}

fn get(node: &NodeHandle, id: &str) -> Option<String> {
    node.get_blocking(&Key::new(&ferries(), id).unwrap()).unwrap().map(|(document, _)| document.to_json())
}

async fn count(node: &NodeHandle) -> usize {
    node.list(&ferries()).unwrap().count().await
}

async fn wait_until_connected(node: &Node, peers: usize) {
    wait_until("connected", async || node.handle().status().connected_peers == peers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_and_deletes_are_replicated_both_ways() {
    let (here, there) = (Installation::new(&["--shared-key", KEY]), Installation::new(&["--shared-key", KEY]));
    let a = here.start(&[]).await;
    put(a.handle(), "before", r#"{"n":1}"#).await;
    let b = there.start(&peer_flag(&a)).await;
    wait_until("the earlier document", async || get(b.handle(), "before").is_some()).await;
    put(b.handle(), "back", r#"{"n":2}"#).await;
    wait_until("the answer", async || get(a.handle(), "back").as_deref() == Some(r#"{"n":2}"#)).await;
    b.handle().delete(Key::new(&ferries(), "before").unwrap()).await.unwrap();
    wait_until("the delete", async || get(a.handle(), "before").is_none()).await;

    for node in [&a, &b] {
        let stats = node.handle().sync_stats();
        assert!(stats.bytes_sent > 0 && stats.bytes_received > 0, "{stats:?}");
        let status = node.handle().status();
        assert_eq!((status.phase, status.connected_peers), (Phase::Syncing, 1));
        let peers = node.handle().peers();
        assert_eq!(peers.len(), 1);
        assert!(peers[0].connected.is_some());
    }
    a.shut_down().await;
    b.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_another_key_or_app_id_is_refused_with_a_reason() {
    let (here, there) = (Installation::new(&["--shared-key", KEY]), Installation::new(&["--shared-key", OTHER_KEY]));
    let elsewhere = Installation::new(&["--shared-key", KEY, "--app-id", "other"]);
    let a = here.start(&[]).await;
    put(a.handle(), "secret", r#"{"n":1}"#).await;
    let address = a.udp()[0].to_string();
    for place in [there, elsewhere] {
        let outsider = place.start(&[]).await;
        let refused = outsider.handle().connect(a.handle().status().endpoint, vec![address.clone()]).await;
        let Err(HandleError::Request(RequestError::Refused { reason, .. })) = refused else {
            panic!("{refused:?}");
        };
        assert!(reason.contains("wrong shared key or app id"), "{reason}");
        assert_eq!(count(outsider.handle()).await, 0);
        assert_eq!(outsider.handle().status().connected_peers, 0);
        assert_eq!(a.handle().status().connected_peers, 0);
        outsider.shut_down().await;
    }
    a.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_hands_over_its_documents_on_shutdown_and_catches_up_after() {
    let (here, there) = (Installation::new(&["--shared-key", KEY]), Installation::new(&["--shared-key", KEY]));
    let b = there.start(&[]).await;
    let flag = peer_flag(&b);
    let a = here.start(&flag).await;
    wait_until_connected(&a, 1).await;
    let id = a.handle().status().endpoint;
    let writes = (0..500).map(|n| {
        let node = a.handle().clone();
        async move { put(&node, &format!("{n}"), r#"{"n":1}"#).await }
    });
    futures::future::join_all(writes).await;
    a.shut_down().await;
    assert_eq!(count(b.handle()).await, 500, "all were handed over before the shutdown");

    let a = here.start(&flag).await;
    assert_eq!(a.handle().status().endpoint, id);
    assert_eq!(count(a.handle()).await, 500);
    put(b.handle(), "later", r#"{"n":2}"#).await;
    wait_until("the later document", async || get(a.handle(), "later").is_some()).await;
    a.shut_down().await;
    b.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_peers_shuts_down_at_once() {
    let place = Installation::new(&["--shared-key", KEY]);
    let node = place.start(&[]).await;
    put(node.handle(), "one", r#"{"n":1}"#).await;
    let handle = node.handle().clone();
    let began = Instant::now();
    node.shut_down().await;
    // A node that drains waits for up to 16 s.
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    assert_eq!(handle.status().phase, Phase::ShuttingDown);
    let key = Key::new(&ferries(), "two").unwrap();
    let refused = handle.put(key, Document::parse("{}").unwrap()).await;
    assert!(matches!(refused, Err(HandleError::Stopped)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_starts_later_is_connected() {
    let (here, there) = (Installation::new(&["--shared-key", KEY]), Installation::new(&["--shared-key", KEY]));
    let b = there.start(&[]).await;
    let (flag, port) = (peer_flag(&b), b.udp()[0].port().to_string());
    b.shut_down().await;
    let a = here.start(&flag).await;
    put(a.handle(), "waits", r#"{"n":1}"#).await;
    wait_until("a failed dial", async || a.handle().peers().iter().any(|peer| peer.last_failure.is_some())).await;
    let b = there.start(&["--iroh-udp-port".to_owned(), port]).await;
    wait_until("the document", async || get(b.handle(), "waits").is_some()).await;
    a.shut_down().await;
    b.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_auto_sync_off_catches_up_after_start_sync() {
    let (here, there) =
        (Installation::new(&["--shared-key", KEY]), Installation::new(&["--shared-key", KEY, "--auto-sync=false"]));
    let a = here.start(&[]).await;
    let b = there.start(&peer_flag(&a)).await;
    wait_until_connected(&b, 1).await;
    assert_eq!(b.handle().status().phase, Phase::Ready);
    put(a.handle(), "one", r#"{"n":1}"#).await;
    put(b.handle(), "two", r#"{"n":2}"#).await;
    b.handle().set_sync(true).await.unwrap();
    wait_until("both ways", async || count(a.handle()).await == 2 && count(b.handle()).await == 2).await;
    assert_eq!(b.handle().status().phase, Phase::Syncing);
    a.shut_down().await;
    b.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_cannot_share_a_store_or_a_udp_port() {
    let place = Installation::new(&["--shared-key", KEY]);
    let node = place.start(&[]).await;
    let data = place.folder.path().join("data");
    let start = |data: &std::path::Path, port: u16| {
        let args = ["peat-node", "--listen", "tcp://127.0.0.1:0", "--mesh-listen", "127.0.0.1", "--data-dir"];
        let args = args
            .map(OsString::from)
            .into_iter()
            .chain([data.as_os_str().to_owned(), format!("--iroh-udp-port={port}").into()]);
        Config::read(peat_node_cli::parse(args.collect(), |_| None).unwrap()).unwrap()
    };
    let locked = Node::start(&start(&data, 0)).await.unwrap_err().to_string();
    assert!(locked.contains("another process holds the store"), "{locked}");
    let elsewhere = tempfile::tempdir().unwrap();
    let taken = Node::start(&start(elsewhere.path(), node.udp()[0].port())).await.unwrap_err().to_string();
    assert!(taken.starts_with("bind UDP 127.0.0.1:"), "{taken}");
    node.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_unreachable_peer_is_healthy() {
    let place = Installation::new(&["--shared-key", KEY]);
    let (peer, silent) = (PeerId([3; 32]), std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let node = place.start(&["--peer".to_owned(), format!("{peer}@{}", silent.local_addr().unwrap())]).await;
    let admin = node.admin().unwrap();
    let fetch = async |path: &str| admin_get(admin, path).await.unwrap();
    put(node.handle(), "one", r#"{"n":1}"#).await;
    assert!(fetch("/livez").await.starts_with("HTTP/1.1 200"));
    assert!(fetch("/readyz").await.starts_with("HTTP/1.1 200"));
    assert!(fetch("/nothing").await.starts_with("HTTP/1.1 404"));
    wait_until("the count of rows", async || fetch("/metrics").await.contains("\npeat_node_rows 1\n")).await;
    let metrics = fetch("/metrics").await;
    for line in [
        "peat_node_peers_known 1",
        "peat_node_peers_connected 0",
        "peat_node_rows_written_total 1",
        "peat_node_phase 3",
        "peat_node_commit_seconds_count 1",
        "# EOF",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
    }
    node.shut_down().await;
}
