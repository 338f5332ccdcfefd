//! Backups of a running node.

use peat_test_kit::node::{KEY, Node, peat_node, put, wait_for, wait_until};
use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Documents that are rewritten during the backup.
const BUSY: u32 = 50;

fn run(args: &[&str]) -> Output {
    peat_node(args).output().unwrap()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Rewrites the documents in turn until `stop`, each time with the same number in two fields.
async fn rewrite(client: peat_test_kit::node::Client, rounds: Arc<AtomicU32>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Acquire) {
        let round = rounds.fetch_add(1, Ordering::AcqRel);
        let json = format!(r#"{{"a":{round},"b":{round},"list":[{round}]}}"#);
        put(&client, "busy", &format!("doc-{}", round % BUSY), &json).await.unwrap();
    }
}

async fn read_all(node: &Node, collection: &str) -> Vec<(String, Option<String>)> {
    let mut documents = Vec::new();
    for id in node.list(collection).await {
        let document = node.get(collection, &id).await;
        documents.push((id, document));
    }
    documents
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_made_during_writes_is_consistent_and_converges_after_restore() {
    let first = Node::started(&["--shared-key", KEY]).await;
    first.put("quiet", "kept", r#"{"n":1}"#).await;
    first.put("quiet", "deleted", r#"{"n":2}"#).await;
    first.put("tracks", "latest", r#"{"n":3}"#).await;
    first.delete("quiet", "deleted").await;
    let (rounds, stop) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicBool::new(false)));
    let writer = tokio::spawn(rewrite(first.client(), Arc::clone(&rounds), Arc::clone(&stop)));
    wait_until("every document to have a history", async || rounds.load(Ordering::Acquire) > 4 * BUSY).await;
    let file = first.dir().join("backup");
    let api = first.api_url();
    let made = tokio::task::spawn_blocking({
        let file = file.clone();
        move || run(&["backup", text(&file), "--api", &api])
    });
    let made = made.await.unwrap();
    assert!(made.status.success(), "{made:?}");
    stop.store(true, Ordering::Release);
    writer.await.unwrap();

    let mut second = Node::prepare(&["--shared-key", KEY]);
    let restored = first.dir().join("restored");
    let done = run(&["restore", text(&file), "--data-dir", text(&restored)]);
    assert!(done.status.success() && done.stdout == made.stdout, "{done:?} {made:?}");
    let again = run(&["restore", text(&file), "--data-dir", text(&restored)]);
    assert_eq!(again.status.code(), Some(1), "{again:?}");
    let mut names: Vec<_> = fs::read_dir(&restored).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["restored-at", "store"], "a backup has no key");
    fs::rename(restored.join("store"), second.dir().join("data/store")).unwrap();
    second.start(&[]).await;

    assert_eq!(second.get("quiet", "kept").await.as_deref(), Some(r#"{"n":1}"#));
    assert_eq!(second.get("tracks", "latest").await.as_deref(), Some(r#"{"n":3}"#));
    assert_eq!(second.list("quiet").await, ["kept"]);
    let busy = read_all(&second, "busy").await;
    assert_eq!(busy.len(), BUSY as usize);
    for (id, document) in &busy {
        let document: serde_json::Value = serde_json::from_str(document.as_deref().unwrap()).unwrap();
        assert_eq!(document["a"], document["b"], "{id} is consistent");
        // This needs the complete history.
        second.put("busy", id, &format!(r#"{{"a":{},"c":"second"}}"#, document["a"])).await;
    }
    first.put("quiet", "after", r#"{"n":4}"#).await;
    second.connect(&first).await.unwrap();
    wait_for("both to have the same", || async {
        let equal = read_all(&first, "busy").await == read_all(&second, "busy").await;
        let arrived = second.get("quiet", "after").await.is_some();
        (equal && arrived && first.get("busy", "doc-0").await?.contains("second")).then_some(())
    })
    .await;
    assert!(!second.log().contains("damaged"), "a history was damaged");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_follows_symbolic_links_and_replaces_only_regular_files() {
    let node = Node::started(&[]).await;
    node.put("quiet", "kept", "{}").await;
    let api = node.api_url();
    let [disk, link] = ["disk", "latest"].map(|name| node.dir().join(name));
    fs::create_dir(&disk).unwrap();
    std::os::unix::fs::symlink("disk/backup", &link).unwrap();
    let backup = async |file: &Path| {
        let (file, api) = (text(file).to_owned(), api.clone());
        tokio::task::spawn_blocking(move || run(&["backup", &file, "--api", &api])).await.unwrap()
    };
    for _ in 0..2 {
        let made = backup(&link).await;
        assert!(made.status.success(), "{made:?}");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        fs::remove_file(disk.join("backup")).unwrap();
        fs::write(disk.join("backup"), "earlier").unwrap();
    }
    for wrong in [disk.as_path(), Path::new("-"), &node.socket()] {
        let refused = backup(wrong).await;
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    }
    assert!(!Path::new("-").exists() && disk.is_dir());
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_of_a_backup_undo_a_bad_script_on_all_nodes() {
    let node = Node::started(&["--shared-key", KEY]).await;
    let peer = Node::started(&["--shared-key", KEY, "--peer", &node.address()]).await;
    for id in ["deleted", "edited", "same"] {
        node.put("ferries", id, r#"{"n":1}"#).await;
    }
    node.put("other", "deleted", "{}").await;
    let (file, api) = (node.dir().join("backup"), node.api_url());
    let call = |args: &[&str]| peat_test_kit::run(peat_node(args).args([text(&file), "--api", &api]));
    call(&["backup"]);
    wait_until("the documents", async || peer.list("other").await.len() + peer.list("ferries").await.len() == 4).await;
    peer.delete("ferries", "deleted").await;
    peer.delete("other", "deleted").await;
    peer.put("ferries", "edited", r#"{"bad":true}"#).await;
    peer.put("ferries", "later", "{}").await;
    let damaged = read_all(&peer, "ferries").await;
    let has_damage = async || read_all(&node, "ferries").await == damaged && node.list("other").await.is_empty();
    wait_until("the damage", &has_damage).await;

    let preview = call(&["restore", "--documents"]);
    let lines = "create ferries/deleted\nreplace ferries/edited\ncreate other/deleted\n\
                 nothing is changed: --apply would create 2 documents, replace 1, and leave 1 as they are";
    let sorted = |text: &str| text.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
    assert_eq!(sorted(&preview), sorted(lines));
    assert!(has_damage().await);
    let typo = run(&["restore", text(&file), "--documents", "--collection=ferry", "--api", &api]);
    assert!(String::from_utf8_lossy(&typo.stderr).contains("no documents of `ferry`"), "{typo:?}");
    let applied = call(&["restore", "--documents", "--apply", "--collection=ferries"]);
    assert!(applied.contains("created 1 document, replaced 1, left 1"), "{applied}");
    let wanted = [("deleted", r#"{"n":1}"#), ("edited", r#"{"n":1}"#), ("later", "{}"), ("same", r#"{"n":1}"#)];
    let wanted = wanted.map(|(id, json)| (id.to_owned(), Some(json.to_owned())));
    wait_until("the old documents at the peer", async || read_all(&peer, "ferries").await == wanted).await;
    assert!(node.list("other").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_documents_are_restored_only_with_their_key() {
    let node = Node::started(&["--encryption-key", KEY]).await;
    node.put("ferries", "one", r#"{"n":1}"#).await;
    let (file, api) = (node.dir().join("backup"), node.api_url());
    peat_test_kit::run(&mut peat_node(&["backup", text(&file), "--api", &api]));
    node.delete("ferries", "one").await;
    let restore = ["restore", text(&file), "--documents", "--apply", "--api", &api];
    let refusal = peat_node(&restore).output().unwrap();
    let error = String::from_utf8_lossy(&refusal.stderr);
    assert!(!refusal.status.success() && error.contains("give their key by --encryption-key-file"), "{error}");
    assert_eq!(node.get("ferries", "one").await, None);
    peat_test_kit::run(peat_node(&restore).args(["--encryption-key", KEY]));
    assert_eq!(node.get("ferries", "one").await.as_deref(), Some(r#"{"n":1}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn void_receipts_stay_void_after_a_crash() {
    let (mut ship, mut hub) = (Node::started(&["--shared-key", KEY]).await, Node::prepare(&["--shared-key", KEY]));
    hub.add_flags(&["--peer", &ship.address()]);
    hub.start(&[]).await;
    ship.put("ferries", "aurora", "{}").await;
    wait_until("the receipt", async || ship.mesh().await.peers.iter().any(|peer| peer.up_to_date)).await;
    ship.shut_down().await;
    hub.kill();
    ship.start(&[]).await;
    assert_eq!(ship.mesh().await.unsent_documents, 0);

    // The new store refuses the document, so that the count lasts.
    fs::remove_dir_all(hub.data().join("store")).unwrap();
    let policy = hub.dir().join("policy");
    fs::write(&policy, "logs both *").unwrap();
    hub.start(&["--access-policy-file", text(&policy)]).await;
    wait_until("the void receipt", async || ship.mesh().await.unsent_documents == 1).await;
    hub.kill();
    ship.kill();
    ship.start(&[]).await;
    assert_eq!(ship.mesh().await.unsent_documents, 1);
}
