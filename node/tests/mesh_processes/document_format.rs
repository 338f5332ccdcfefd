//! Document format 2: when a node begins it, what earlier releases get, and which step ends rollback.

use peat_cluster::{earlier::LAST, or_skip};
use peat_proto::sidecar::peat::node::v1::UnsentReason;
use peat_test_kit::node::{KEY, Node, peat_node, wait_until};
use peat_test_kit::run;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const SHARED: [&str; 2] = ["--shared-key", KEY];
const FORMAT_1: [&str; 2] = ["--document-format", "1"];
const FORMAT_2: [&str; 2] = ["--document-format", "2"];

/// The highest format of a database that release `753cf511` reads.
const LAST_EARLIER_FORMAT: u32 = 5;

/// Elements of a document that format 2 packs, and that format 1 can hold too.
const LARGE: usize = 2000;

/// A document whose list compresses badly.
fn order(title: &str, count: usize) -> Value {
    let item = |sku: usize| json!({"sku": sku, "price": 1, "tag": hex::encode(Sha256::digest(sku.to_string()))});
    json!({"title": title, "items": (0..count).map(item).collect::<Vec<_>>()})
}

async fn put(node: &Node, id: &str, document: &Value) {
    node.put("orders", id, &document.to_string()).await;
}

async fn arrives(node: &Node, id: &str, document: &Value) {
    let has_it = async || node.get("orders", id).await.is_some_and(|text| parse(&text) == *document);
    wait_until(&format!("the document {id}"), has_it).await;
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn status(node: &Node) -> String {
    run(&mut peat_node(&["status", "--api", &node.api_url()]))
}

async fn writes_format(node: &Node, format: u32) {
    wait_until(&format!("format {format}"), async || node.mesh().await.document_format == format).await;
}

async fn has_withheld_one(node: &Node) {
    let is_withheld = async || {
        let mesh = node.mesh().await;
        mesh.unsent_documents == 1 && mesh.unsent_reason == UnsentReason::UNSENT_REASON_EARLIER_RELEASE
    };
    wait_until("one withheld document", is_withheld).await;
}

fn database_format(node: &Node) -> u32 {
    fs::read_to_string(node.data().join("store/format")).unwrap().split(' ').nth(1).unwrap().parse().unwrap()
}

async fn restart(node: &mut Node, flags: &[&str]) {
    node.kill();
    node.start(flags).await;
}

fn back_up(node: &Node, name: &str, flags: &[&str]) -> PathBuf {
    let file = node.dir().join(name);
    run(peat_node(&["backup", "--api", &node.api_url()]).arg(&file).args(flags));
    file
}

async fn restored(backup: &Path, flags: &[&str]) -> Node {
    let mut node = Node::prepare(&SHARED);
    fs::remove_dir_all(node.data()).unwrap();
    run(peat_node(&["restore"]).arg(backup).arg("--data-dir").arg(node.data()));
    node.start(flags).await;
    node
}

/// `flags` apply only to its first start.
async fn started(flags: &[&str]) -> Node {
    let mut node = Node::prepare(&SHARED);
    node.start(flags).await;
    node
}

async fn started_with(program: &Path) -> Node {
    let mut node = Node::prepare(&SHARED);
    node.with_program(program);
    node.start(&[]).await;
    node
}

async fn switch_to(node: &mut Node, program: &Path, flags: &[&str]) {
    node.kill();
    node.with_program(program);
    node.start(flags).await;
}

fn this_release() -> PathBuf {
    peat_node(&[]).get_program().into()
}

/// The hashes of all files under `folder`.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), Sha256::digest(fs::read(path).unwrap()).to_vec());
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_waits_for_the_setting_once_it_has_met_format_1() {
    let mut new = Node::started(&SHARED).await;
    writes_format(&new, 2).await;
    restart(&mut new, &[]).await;
    writes_format(&new, 2).await;

    let mut cautious = started(&FORMAT_1).await;
    new.connect(&cautious).await.unwrap();
    let record = new.data().join("document-format");
    wait_until("the record", async || fs::read_to_string(&record).unwrap() == "v1 waiting\n").await;
    cautious.kill();
    restart(&mut new, &[]).await;
    assert!(status(&new).contains("1: other nodes may not take format 2"), "{}", status(&new));
    put(&new, "a", &order("a", LARGE)).await;
    assert!(database_format(&new) <= LAST_EARLIER_FORMAT);

    for flags in [&FORMAT_2[..], &[]] {
        restart(&mut new, flags).await;
        assert_eq!(new.mesh().await.document_format, 2, "{flags:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_format_1_quarantines_format_2_until_it_has_the_setting() {
    let hub = started(&FORMAT_2).await;
    let mut ship = started(&FORMAT_1).await;
    ship.connect(&hub).await.unwrap();
    let large = order("a", LARGE);
    put(&hub, "a", &large).await;
    wait_until("the quarantine", async || ship.mesh().await.oversized.len() == 1).await;
    has_withheld_one(&hub).await;
    assert!(status(&hub).contains("set --document-format 2 there"), "{}", status(&hub));
    assert!(status(&ship).contains("orders/a has document format 2"), "{}", status(&ship));
    assert!(ship.log().contains("has format 2, which is off here") && !ship.log().contains("too much memory"));
    assert!(database_format(&ship) <= LAST_EARLIER_FORMAT);

    restart(&mut ship, &FORMAT_2).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the end of the quarantine", async || ship.mesh().await.oversized.is_empty()).await;
    arrives(&ship, "a", &large).await;
    wait_until("the receipt", async || hub.mesh().await.unsent_documents == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encryption_and_backups_keep_whether_a_store_has_format_2() {
    let mut node = started(&FORMAT_2).await;
    put(&node, "small", &order("small", 3)).await;
    let without = restored(&back_up(&node, "without.peat", &[]), &[]).await;
    assert_eq!([database_format(&node), database_format(&without)], [4, 4]);
    assert!(status(&without).contains("1: an earlier release can still open this store"));

    let mut large = order("a", LARGE);
    put(&node, "a", &large).await;
    assert_eq!(database_format(&node), 8);
    let key = node.dir().join("store.key");
    fs::write(&key, KEY).unwrap();
    let encrypted = ["--store-key-file", key.to_str().unwrap()];
    restart(&mut node, &[encrypted, FORMAT_1].concat()).await;
    assert!(node.log().contains("already has documents of format 2"));
    let with = restored(&back_up(&node, "with.peat", &[]), &encrypted).await;
    large["title"] = json!("edited");
    for node in [&node, &with] {
        assert_eq!(database_format(node), 9);
        assert!(status(node).contains("1: other nodes may not take format 2"));
        put(node, "a", &large).await;
        arrives(node, "a", &large).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_from_a_complete_backup_keeps_its_format_and_holds_no_peer_back() {
    for (flags, format) in [(&[][..], 2), (&FORMAT_2[..], 2), (&FORMAT_1[..], 1)] {
        let mut node = started(flags).await;
        writes_format(&node, format).await;
        let backup = back_up(&node, "all.peat", &["--complete", "--data-dir", node.data().to_str().unwrap()]);
        node.kill();
        let node = restored(&backup, &[]).await;
        let peer = started(&[]).await;
        // The archive has brought the old key, so the test does not know the endpoint ID of the restored node.
        node.connect(&peer).await.unwrap();
        put(&node, "small", &order("small", 3)).await;
        arrives(&peer, "small", &order("small", 3)).await;
        writes_format(&node, format).await;
        writes_format(&peer, format).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn mesh_with_753cf511_converges_without_the_setting() {
    let Some(earlier) = or_skip(LAST.node().await) else { return };
    let mut old = started_with(&earlier).await;
    let mut upgraded = started_with(&earlier).await;
    switch_to(&mut upgraded, &this_release(), &[]).await;
    let new = Node::started(&SHARED).await;
    old.connect(&upgraded).await.unwrap();
    new.connect(&upgraded).await.unwrap();
    writes_format(&new, 1).await;
    for (name, writer) in [("old", &old), ("upgraded", &upgraded), ("new", &new)] {
        for count in [3, 400, LARGE] {
            let id = format!("{name}-{count}");
            put(writer, &id, &order(&id, count)).await;
            for reader in [&old, &upgraded, &new] {
                arrives(reader, &id, &order(&id, count)).await;
            }
        }
    }

    // The earlier release loses edits of a list if it changes over 256 elements, so it stays below that.
    let of_old = 0..100;
    let of_upgraded = 120..390;
    let repriced = |ranges: &[&std::ops::Range<usize>]| {
        let mut document = order("old-400", 400);
        for at in ranges.iter().flat_map(|range| (*range).clone()) {
            document["items"][at]["price"] = json!(2);
        }
        document
    };
    old.kill();
    put(&upgraded, "old-400", &repriced(&[&of_upgraded])).await;
    old.start(&["--auto-sync=false"]).await;
    put(&old, "old-400", &repriced(&[&of_old])).await;
    restart(&mut old, &[]).await;
    old.connect(&upgraded).await.unwrap();
    for node in [&old, &upgraded, &new] {
        arrives(node, "old-400", &repriced(&[&of_old, &of_upgraded])).await;
        wait_until("all receipts", async || node.mesh().await.unsent_documents == 0).await;
        assert!(database_format(node) <= LAST_EARLIER_FORMAT);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn format_2_is_withheld_from_753cf511_and_arrives_after_the_upgrade() {
    let Some(earlier) = or_skip(LAST.node().await) else { return };
    let mut ship = started_with(&earlier).await;
    let hub = started(&FORMAT_2).await;
    ship.connect(&hub).await.unwrap();
    put(&hub, "a", &order("first", 3)).await;
    arrives(&ship, "a", &order("first", 3)).await;
    put(&hub, "a", &order("first", LARGE)).await;
    has_withheld_one(&hub).await;

    // Neither other writes nor the comparison of a new connection send it.
    for round in 0..3 {
        for number in 0..10 {
            let id = format!("{round}-{number}");
            put(&hub, &id, &order(&id, 1)).await;
            arrives(&ship, &id, &order(&id, 1)).await;
        }
        has_withheld_one(&hub).await;
        let sent = hub.mesh().await.peers[0].connection.bytes_sent;
        assert!((1..LARGE as u64 * 32 / 2).contains(&sent), "{sent} bytes, and the tags alone take 32 each");
        ship.shut_down().await;
        ship.start(&[]).await;
        ship.connect(&hub).await.unwrap();
    }
    arrives(&ship, "a", &order("first", 3)).await;
    let drain = peat_node(&["drain", "--timeout", "1", "--api", &hub.api_url()]).output().unwrap();
    assert!(
        !drain.status.success() && String::from_utf8_lossy(&drain.stderr).contains("--document-format 2"),
        "{drain:?}"
    );

    // The ship edits the list in a form that the hub has left.
    let edited = |count| {
        let mut document = order("edited at sea", count);
        document["items"][1]["price"] = json!(2);
        document["items"].as_array_mut().unwrap().remove(0);
        document
    };
    put(&ship, "a", &edited(3)).await;
    let merged = edited(LARGE);
    arrives(&hub, "a", &merged).await;
    has_withheld_one(&hub).await;

    switch_to(&mut ship, &this_release(), &[]).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the quarantine", async || ship.mesh().await.oversized.len() == 1).await;
    assert!(database_format(&ship) <= LAST_EARLIER_FORMAT, "the upgrade alone must not end rollback");
    restart(&mut ship, &FORMAT_2).await;
    ship.connect(&hub).await.unwrap();
    wait_until("the end of the quarantine", async || ship.mesh().await.oversized.is_empty()).await;
    arrives(&ship, "a", &merged).await;
    wait_until("the receipt", async || hub.mesh().await.unsent_documents == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn release_753cf511_opens_a_store_and_its_backups_until_they_have_format_2() {
    let Some(earlier) = or_skip(LAST.node().await) else { return };
    let mut node = started_with(&earlier).await;
    let data = node.data();
    let backups = |node: &Node, name: &str| {
        let complete = ["--complete", "--data-dir", data.to_str().unwrap()];
        [back_up(node, name, &[]), back_up(node, &format!("{name}-archive"), &complete)]
    };
    switch_to(&mut node, &this_release(), &[]).await;
    put(&node, "a", &order("a", LARGE)).await;
    restart(&mut node, &FORMAT_2).await;
    put(&node, "small", &order("small", 3)).await;
    let before = backups(&node, "before");
    switch_to(&mut node, &earlier, &[]).await;
    arrives(&node, "a", &order("a", LARGE)).await;
    arrives(&node, "small", &order("small", 3)).await;

    switch_to(&mut node, &this_release(), &FORMAT_2).await;
    put(&node, "b", &order("b", LARGE)).await;
    let after = backups(&node, "after");
    node.kill();
    let store = files(&data.join("store"));
    node.with_program(&earlier);
    node.spawn(&[]);
    assert_eq!(node.wait_for_exit().await, Some(1));
    assert!(node.log().contains("has format 8, this release reads 5"), "{}", node.log());
    assert!(files(&data.join("store")) == store, "the earlier release has changed the store");

    for (backups, is_readable) in [(before, true), (after, false)] {
        for backup in backups {
            let target = backup.with_extension("restored");
            let restore = node.command(&["restore"]).arg(&backup).arg("--data-dir").arg(&target).output().unwrap();
            assert_eq!([restore.status.success(), target.exists()], [is_readable; 2], "{restore:?}");
            assert!(is_readable || String::from_utf8_lossy(&restore.stderr).contains("store format 6"), "{restore:?}");
        }
    }
    switch_to(&mut node, &this_release(), &[]).await;
    arrives(&node, "b", &order("b", LARGE)).await;
}
