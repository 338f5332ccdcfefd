//! Test harness: two nodes with a [`Link`] between them, bulk writes, and comparison of nodes.

use connectrpc::ConnectError;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Delete, DigestRequest, Edit, ReadRequest, Reference, WriteRequest};
use peat_proto::sidecar::peat::sidecar::v1::{
    CollectionConfig, DeletionPolicy, GetCollectionConfigRequest, GetSyncStatsRequest, SetCollectionConfigRequest,
};
use peat_test_kit::link::Link;
use peat_test_kit::node::{Client, KEY, Node, TIMEOUT, put, wait_every, wait_until};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

/// Concurrent calls of bulk writes.
const CALLS: usize = 64;

/// Documents by id, each with its JSON and its version. Two nodes agree on a document if both are equal.
pub type Documents = BTreeMap<String, (String, Vec<u8>)>;

/// Node `a` listens on IPv4 and dials `b`, which listens on IPv6.
pub struct Pair {
    pub a: Node,
    pub b: Node,
    pub link: Link,
}

impl Pair {
    /// Starts two nodes, which are not connected yet.
    pub async fn start(seed: u64) -> Self {
        Self::start_with(seed, &[]).await
    }

    /// Like [`Pair::start`], with more flags for `a`.
    pub async fn start_with(seed: u64, flags: &[&str]) -> Self {
        let (mut a, mut b) = (node("127.0.0.1"), node("::1"));
        let link = Link::join(a.port, b.port, seed).await;
        let peer = format!("{}@{}", b.id, link.near);
        let flags = [&["--peer", peer.as_str()], flags].concat();
        tokio::join!(a.start(&flags), b.start(&[]));
        Self { a, b, link }
    }

    pub async fn wait_until_connected(&self) {
        for node in [&self.a, &self.b] {
            wait_until("a connection", async || node.peers().await == 1).await;
        }
    }

    /// Waits until both have the same versions of the documents in `collection`. Returns them.
    pub async fn wait_until_equal(&self, collection: &str) -> Documents {
        wait_until_equal(&self.a, &self.b, collection).await
    }

    /// Waits until the digests of `collection` are equal. It polls seldom, because a node reads the whole collection
    /// for each digest while it should be syncing.
    pub async fn wait_for_equal_digests(&self, collection: &str) {
        let request = || DigestRequest { collection: collection.into(), ..Default::default() };
        let (a, b) = (self.a.node_client(), self.b.node_client());
        wait_every(Duration::from_millis(150), &format!("equal digests of {collection}"), || async {
            let (here, there) = tokio::join!(a.digest(request()), b.digest(request()));
            (here.unwrap().into_owned().digest == there.unwrap().into_owned().digest).then_some(())
        })
        .await;
    }
}

/// A node of the test mesh, not yet started.
pub fn node(listen: &str) -> Node {
    Node::prepare(&["--shared-key", KEY, "--mesh-listen", listen])
}

/// Puts each document with its own call, many at once. Panics at the first error.
pub async fn put_each(node: &Node, collection: &str, documents: impl IntoIterator<Item = (String, String)>) {
    let client = node.client();
    let puts = documents.into_iter().map(|(id, json)| {
        let client = client.clone();
        async move { put(&client, collection, &id, &json).await }
    });
    stream::iter(puts).buffer_unordered(CALLS).try_collect::<()>().await.unwrap();
}

/// Documents in one call: few enough for the size limits of requests and responses.
const BATCH: usize = 100;

/// Puts documents, or deletes those without JSON, many in one call. Panics if one fails.
pub async fn write_all(node: &Node, collection: &str, documents: impl IntoIterator<Item = (String, Option<String>)>) {
    let edits = documents.into_iter().map(|(doc_id, json)| {
        let edit = json.map_or_else(|| edit::Edit::from(Delete::default()), edit::Edit::PutJson);
        Edit { collection: collection.into(), doc_id, edit: Some(edit), ..Default::default() }
    });
    let client = node.node_client();
    for edits in edits.collect::<Vec<_>>().chunks(BATCH) {
        let request = WriteRequest { edits: edits.to_vec(), ..Default::default() };
        let written = client.write(request).await.unwrap().into_owned();
        assert!(written.results.iter().all(|result| result.error.is_unset()), "{:?}", written.results);
    }
}

/// Every document of `collection`.
pub async fn documents(node: &Node, collection: &str) -> Documents {
    let client = node.node_client();
    let ids = node.list(collection).await;
    let mut all = Documents::new();
    for ids in ids.chunks(BATCH) {
        let reference =
            |id: &String| Reference { collection: collection.into(), doc_id: id.clone(), ..Default::default() };
        let request = ReadRequest { documents: ids.iter().map(reference).collect(), ..Default::default() };
        let read = client.read(request).await.unwrap().into_owned();
        for (id, result) in ids.iter().zip(read.results) {
            assert!(result.error.is_unset(), "{id}: {:?}", result.error);
            if result.found {
                all.insert(id.clone(), (result.json_data, result.version));
            }
        }
    }
    all
}

/// See [`Pair::wait_until_equal`].
pub async fn wait_until_equal(a: &Node, b: &Node, collection: &str) -> Documents {
    let end = std::time::Instant::now() + TIMEOUT;
    wait_every(Duration::from_millis(100), &format!("both to agree on {collection}"), || async {
        // Counting is much cheaper than comparing.
        let (here, there) = tokio::join!(a.list(collection), b.list(collection));
        if here.len() != there.len() && std::time::Instant::now() < end - Duration::from_secs(1) {
            return None;
        }
        let (here, there) = tokio::join!(documents(a, collection), documents(b, collection));
        (here == there).then_some(here)
    })
    .await
}

/// Sets how long `collection` keeps tombstones.
pub async fn set_policy(client: &Client, collection: &str, secs: u64) -> Result<(), ConnectError> {
    let config = CollectionConfig {
        collection: collection.into(),
        deletion_policy: DeletionPolicy::DELETION_POLICY_TOMBSTONE.into(),
        tombstone_ttl_secs: Some(secs),
        ..Default::default()
    };
    let request = SetCollectionConfigRequest { config: config.into(), ..Default::default() };
    client.set_collection_config(request).await.map(drop)
}

/// The policy of `collection`, if there is one.
pub async fn policy(node: &Node, collection: &str) -> Option<CollectionConfig> {
    let request = GetCollectionConfigRequest { collection: collection.into(), ..Default::default() };
    node.client().get_collection_config(request).await.unwrap().into_owned().config.into_option()
}

/// Bytes sent and received, as counted by the node.
pub async fn traffic(node: &Node) -> (u64, u64) {
    let stats = node.client().get_sync_stats(GetSyncStatsRequest::default()).await.unwrap().into_owned();
    (stats.bytes_sent, stats.bytes_received)
}

/// Present and peak resident memory of the process, in KiB.
pub fn memory(node: &Node) -> (u64, u64) {
    (node.memory("VmRSS:"), node.memory("VmHWM:"))
}

/// Resident memory without pages of files such as the program, in KiB.
pub fn anonymous_memory(node: &Node) -> u64 {
    node.memory("RssAnon:")
}

/// Disk usage of a folder, in bytes. Files may disappear during the call.
pub fn size(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(file) if file.is_dir() => size(&entry.path()),
            Ok(file) => file.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}

/// A document of typical size: about 190 bytes.
pub fn report(n: usize) -> String {
    format!(
        r#"{{"callsign":"aurora-{n}","course":{},"fix":{{"lat":59.{n:05},"lon":10.{n:05}}},"note":"under way, all well on board","speed":{},"status":"under-way","time":{}}}"#,
        n % 360,
        n % 23,
        1_763_740_800 + n
    )
}
