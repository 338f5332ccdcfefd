//! Wall clocks that are wrong or set while nodes run, by libfaketime. Monotonic clocks are not affected.

use super::pair::{node, wait_until_equal};
use peat_cluster::{apt, or_skip};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Edit, SetLogLevelRequest, WriteRequest};
use peat_proto::sidecar::peat::sidecar::v1::{CollectionConfig, DeletionPolicy, SetCollectionConfigRequest};
use peat_test_kit::node::{Node, peat_node, wait_for, wait_until};
use peat_test_kit::run;
use std::path::PathBuf;

/// At least a year, so that the year in the log changes.
const YEAR: &str = "+366d";

/// As on a device that booted in the seventies.
const NEVER_SET: &str = "-20000d";

/// Lifetime of documents with a TTL, in seconds.
const TTL: u64 = 3600;

/// A collection whose documents merge, and one in which the last write wins.
const KINDS: [&str; 2] = ["notes", "tracks"];

/// None if the test is skipped.
async fn libfaketime() -> Option<PathBuf> {
    or_skip(apt::tool("faketime/libfaketimeMT.so.1").await)
}

/// Starts nodes with these clock offsets, each connected to the one before it.
async fn chain<const N: usize>(library: &std::path::Path, offsets: [&str; N]) -> [Node; N] {
    let mut nodes = offsets.map(|_| node("127.0.0.1"));
    let mut before: Option<String> = None;
    for (node, offset) in nodes.iter_mut().zip(offsets) {
        node.with_clock(library);
        node.set_clock(offset);
        if let Some(peer) = before.replace(node.address()) {
            node.add_flags(&["--peer", &peer]);
        }
        node.start(&[]).await;
    }
    for node in &nodes {
        wait_until("a connection", async || node.peers().await > 0).await;
    }
    nodes
}

/// Puts a document that expires after [`TTL`].
async fn put_with_ttl(node: &Node, collection: &str, id: &str) {
    let put = Some(edit::Edit::PutJson("{}".to_owned()));
    let edit =
        Edit { collection: collection.into(), doc_id: id.into(), edit: put, ttl_secs: TTL, ..Default::default() };
    let written = node.node_client().write(WriteRequest { edits: vec![edit], ..Default::default() }).await.unwrap();
    assert!(written.into_owned().results.iter().all(|result| result.error.is_unset()));
}

/// Sets the policy of `collection` so that its documents expire after [`TTL`].
async fn set_ttl_policy(node: &Node, collection: &str) {
    let config = CollectionConfig {
        collection: collection.into(),
        deletion_policy: DeletionPolicy::ImplicitTtl.into(),
        soft_delete_ttl_secs: Some(TTL),
        ..Default::default()
    };
    let request = SetCollectionConfigRequest { config: config.into(), undo_secs: Some(0), ..Default::default() };
    node.client().set_collection_config(request).await.unwrap();
}

/// Waits until every node has the `expected` content of a document, or none has it.
async fn everywhere(nodes: &[Node], collection: &str, id: &str, expected: Option<&str>) {
    for node in nodes {
        let what = format!("{collection}/{id} to be {expected:?}");
        wait_until(&what, async || node.get(collection, id).await.as_deref() == expected).await;
    }
}

/// Writes on each node and waits until all nodes have the documents. Then the nodes put and delete one document in
/// turns, whatever their clocks say.
async fn write_in_turns(nodes: &[Node], round: &str) {
    for collection in KINDS {
        for (n, node) in nodes.iter().enumerate() {
            node.put(collection, &format!("{round}-{n}"), "{}").await;
            everywhere(nodes, collection, &format!("{round}-{n}"), Some("{}")).await;
        }
        for turn in 0..2 {
            for (n, node) in nodes.iter().enumerate() {
                let text = format!(r#"{{"by":"{n} in {turn}"}}"#);
                node.put(collection, "turns", &text).await;
                everywhere(nodes, collection, "turns", Some(&text)).await;
                nodes[(n + 1) % nodes.len()].delete(collection, "turns").await;
                everywhere(nodes, collection, "turns", None).await;
            }
        }
    }
}

/// Waits until all nodes have the same versions of all documents.
async fn all_agree(nodes: &[Node], collections: &[&str]) {
    for pair in nodes.windows(2) {
        for collection in collections {
            wait_until_equal(&pair[0], &pair[1], collection).await;
        }
    }
}

/// The year in the newest line of the log, by the node's clock.
async fn year(node: &Node) -> u32 {
    let request = SetLogLevelRequest { level: "info".into(), ..Default::default() };
    node.node_client().set_log_level(request).await.unwrap();
    let line = || async { node.log().lines().last().map(|line| line[..4].parse().unwrap()) };
    wait_for("a line in the log", line).await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_keep_their_order_while_one_clock_is_a_year_ahead() {
    let Some(library) = libfaketime().await else { return };
    let mut nodes = chain(&library, ["+0", "+0", "+0"]).await;
    let before = year(&nodes[0]).await;
    nodes[0].set_clock(YEAR);
    assert!(year(&nodes[0]).await > before);
    write_in_turns(&nodes, "ahead").await;
    nodes[0].set_clock("+0");
    assert_eq!(year(&nodes[0]).await, before);
    write_in_turns(&nodes, "back").await;
    // Its stored timestamps are still a year ahead.
    nodes[0].shut_down().await;
    nodes[0].start(&[]).await;
    write_in_turns(&nodes, "restarted").await;
    all_agree(&nodes, &KINDS).await;
    assert_eq!(nodes[0].list("notes").await.len(), 3 * 3, "all but the deleted documents");
}

/// Documents that must not expire.
const KEPT: [&str; 7] = ["jumps", "jumps-with-ttl", "late", "late-with-ttl", "meanwhile", "steady", "steady-with-ttl"];

async fn all_kept(nodes: &[Node]) {
    for collection in KINDS {
        for id in KEPT {
            everywhere(nodes, collection, id, Some("{}")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_jumps_a_year_ahead_and_back_expires_no_document() {
    let Some(library) = libfaketime().await else { return };
    // The last one starts in the past. Its peers keep those writes as it dated them, so they expire by a later policy.
    let mut nodes = chain(&library, ["+0", "+0", "-2h"]).await;
    let [jumps, steady, late] = &nodes;
    for collection in KINDS {
        late.put(collection, "z-expired", "{}").await;
        everywhere(&nodes, collection, "z-expired", Some("{}")).await;
    }
    wait_until("the receipts", async || late.mesh().await.unsent_documents == 0).await;
    late.set_clock("+0");
    for (node, id) in nodes.iter().zip(["jumps", "steady", "late"]) {
        for collection in KINDS {
            node.put(collection, id, "{}").await;
            put_with_ttl(node, collection, &format!("{id}-with-ttl")).await;
        }
    }
    all_agree(&nodes, &KINDS).await;
    jumps.set_clock(YEAR);
    write_in_turns(&nodes, "ahead").await;
    for collection in KINDS {
        set_ttl_policy(steady, collection).await;
        late.put(collection, "meanwhile", "{}").await;
    }
    for collection in KINDS {
        // By then every node has scanned for expired documents, also the one that is ahead.
        everywhere(&nodes, collection, "z-expired", None).await;
    }
    all_kept(&nodes).await;
    // A node scans for expired documents when it starts.
    nodes[0].shut_down().await;
    nodes[0].start(&[]).await;
    write_in_turns(&nodes, "restarted").await;
    all_kept(&nodes).await;
    nodes[0].set_clock("+0");
    write_in_turns(&nodes, "back").await;
    all_agree(&nodes, &KINDS).await;
    assert_eq!(nodes[0].list("notes").await.len(), KEPT.len() + 3 * 3, "all but the expired and deleted documents");
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_goes_back_an_hour_loses_no_write() {
    let Some(library) = libfaketime().await else { return };
    let mut nodes = chain(&library, ["+0", "+0"]).await;
    write_in_turns(&nodes, "before").await;
    nodes[1].set_clock("-1h");
    for (node, id) in nodes.iter().zip(["steady", "back"]) {
        for collection in KINDS {
            put_with_ttl(node, collection, id).await;
        }
    }
    write_in_turns(&nodes, "back").await;
    // After the restart it knows the time only from its store.
    nodes[1].shut_down().await;
    nodes[1].start(&[]).await;
    write_in_turns(&nodes, "restarted").await;
    nodes[1].set_clock("+0");
    write_in_turns(&nodes, "again").await;
    all_agree(&nodes, &KINDS).await;
    assert_eq!(nodes[0].list("tracks").await.len(), 2 + 4 * 2, "all but the deleted documents");
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_of_a_node_without_a_clock_stay() {
    let Some(library) = libfaketime().await else { return };
    let collections = ["notes", "tracks", "beacons"];
    let nodes = chain(&library, ["+0", NEVER_SET]).await;
    for round in ["unset", "set"] {
        for collection in collections {
            put_with_ttl(&nodes[1], collection, round).await;
            everywhere(&nodes, collection, round, Some("{}")).await;
        }
        nodes[1].set_clock("+0");
    }
    write_in_turns(&nodes, "set").await;
    all_agree(&nodes, &collections).await;
    for collection in collections {
        everywhere(&nodes, collection, "unset", Some("{}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_node_accepts_a_corrected_clock_after_a_reset() {
    let Some(library) = libfaketime().await else { return };
    let mut node = node("127.0.0.1");
    node.with_clock(&library);
    node.set_clock("+0");
    node.start(&[]).await;
    node.put("notes", "before", "{}").await;
    node.set_clock("+1200d");
    let rejects_clock = |node: &Node| run(&mut peat_node(&["status", "--api", &node.api_url()])).contains("has jumped");
    for is_reset in [false, true] {
        node.shut_down().await;
        if is_reset {
            run(peat_node(&["reset", "clock", "--data-dir"]).arg(node.data()));
        }
        node.start(&[]).await;
        assert_eq!(rejects_clock(&node), !is_reset);
    }
    assert!(node.get("notes", "before").await.is_some());
}

/// Starts a stopped node as after a reboot, with its clock off by `offset`.
async fn reboot(node: &mut Node, offset: &str) {
    let file = node.data().join("clock");
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(boot_id.trim(), "earlier")).unwrap();
    node.set_clock(offset);
    node.start(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsent_documents_outlast_boots_with_wrong_clocks() {
    let Some(library) = libfaketime().await else { return };
    let mut nodes = chain(&library, ["+0", "+0"]).await;
    write_in_turns(&nodes, "before").await;
    let [hub, ship] = &mut nodes;
    hub.shut_down().await;
    let boots = [("ahead", YEAR), ("behind", "-19d"), ("unset", NEVER_SET)];
    for (id, offset) in boots {
        ship.shut_down().await;
        reboot(ship, offset).await;
        for collection in KINDS {
            put_with_ttl(ship, collection, id).await;
        }
    }
    assert!(ship.log().contains("the clock of this machine has jumped or was never set"));
    ship.set_clock("+0");
    hub.start(&[]).await;
    for collection in KINDS {
        for (id, _) in boots {
            everywhere(&nodes, collection, id, Some("{}")).await;
        }
    }
    all_agree(&nodes, &KINDS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_are_restored_by_the_time_of_the_node() {
    let Some(library) = libfaketime().await else { return };
    let mut node = node("127.0.0.1");
    // So the clock of the command is a day ahead.
    node.with_clock(&library);
    node.set_clock("-1d");
    node.start(&[]).await;
    put_with_ttl(&node, "notes", "one").await;
    let file = node.dir().join("backup");
    let call = |args: &[&str]| peat_test_kit::run(peat_node(args).arg(&file).args(["--api", &node.api_url()]));
    call(&["backup"]);
    node.delete("notes", "one").await;
    call(&["restore", "--documents", "--apply"]);
    assert_eq!(node.list("notes").await, ["one"]);
}
