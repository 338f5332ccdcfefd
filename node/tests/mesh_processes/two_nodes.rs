//! Two node processes that are configured by flags.

use peat_test_kit::node::{KEY, Node, OTHER_KEY, TIMEOUT, never_for, put, wait_for, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;

const SHARED: [&str; 2] = ["--shared-key", KEY];

async fn wait_for_count(node: &Node, collection: &str, count: usize) {
    wait_until(&format!("{count} documents of {collection} on {}", &node.id[..10]), async || {
        node.list(collection).await.len() == count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_from_before_and_after_the_connection_arrive() {
    let (mut a, mut b) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    a.start(&[]).await;
    for n in 0..500 {
        a.put("before", &format!("doc-{n}"), &format!("{{\"n\":{n}}}")).await;
    }
    b.start(&["--peer", &a.address()]).await;
    wait_for_count(&b, "before", 500).await;
    let client = a.client();
    let burst = (0..500).map(|n| {
        let client = client.clone();
        async move { put(&client, "burst", &format!("doc-{n}"), &format!("{{\"n\":{n}}}")).await }
    });
    futures::future::try_join_all(burst).await.unwrap();
    b.put("back", "doc", r#"{"from":"b"}"#).await;
    wait_for_count(&b, "burst", 500).await;
    wait_for_count(&a, "back", 1).await;
    assert_eq!(b.get("burst", "doc-499").await.as_deref(), Some(r#"{"n":499}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_travels_carries_documents_between_sites_that_never_meet() {
    async fn visit(ship: &mut Node, site: &Node) {
        ship.kill();
        ship.start(&["--peer", &site.address()]).await;
    }
    let [mut harbour, mut island, mut ship] = [(); 3].map(|()| Node::prepare(&SHARED));
    harbour.start(&[]).await;
    island.start(&[]).await;
    harbour.put("commands", "inspect", r#"{"target_id":"island"}"#).await;
    visit(&mut ship, &harbour).await;
    wait_for_count(&ship, "commands", 1).await;
    visit(&mut ship, &island).await;
    wait_for_count(&island, "commands", 1).await;
    island.put("command_results", "island:inspect", r#"{"state":"COMPLETED"}"#).await;
    wait_for_count(&ship, "command_results", 1).await;
    visit(&mut ship, &harbour).await;
    wait_for_count(&harbour, "command_results", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_documents_survive_a_kill_during_a_burst() {
    let mut a = Node::prepare(&SHARED);
    for round in 0..3_u32 {
        a.start(&[]).await;
        let client = a.client();
        let (acknowledged, mut acks) = tokio::sync::mpsc::channel(4096);
        let writers: Vec<_> = (0..8)
            .map(|writer| {
                let (client, acknowledged) = (client.clone(), acknowledged.clone());
                tokio::spawn(async move {
                    for n in 0..10_000 {
                        let id = format!("{round}-{writer}-{n}");
                        if put(&client, "kill", &id, r#"{"x":1}"#).await.is_err()
                            || acknowledged.send(id).await.is_err()
                        {
                            return;
                        }
                    }
                })
            })
            .collect();
        drop(acknowledged);
        let mut done = BTreeSet::new();
        while done.len() < 200 + 137 * round as usize {
            done.insert(acks.recv().await.unwrap());
        }
        a.kill();
        while let Some(id) = acks.recv().await {
            done.insert(id);
        }
        for writer in writers {
            writer.await.unwrap();
        }
        a.start(&[]).await;
        let there: BTreeSet<String> = a.list("kill").await.into_iter().collect();
        let lost: Vec<_> = done.difference(&there).collect();
        assert!(lost.is_empty(), "{} of {} acknowledged documents are lost: {lost:?}", lost.len(), done.len());
        a.kill();
    }
}

/// How long no document may pass between nodes of different meshes.
const ISOLATED: Duration = Duration::from_secs(5);

/// Starts a node of another mesh with one document, which dials `a` repeatedly.
async fn outsider(flags: &[&str], a: &Node) -> Node {
    let mut node = Node::prepare(flags);
    node.start(&["--peer", &a.address()]).await;
    node.put("secret", "theirs", r#"{"x":2}"#).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_another_key_or_app_id_exchange_no_documents() {
    let a = Node::started(&SHARED).await;
    a.put("secret", "ours", r#"{"x":1}"#).await;
    let outsiders = [
        outsider(&["--shared-key", OTHER_KEY], &a).await,
        outsider(&["--shared-key", KEY, "--app-id", "another"], &a).await,
        outsider(&["--shared-key", OTHER_KEY, "--app-id", "another"], &a).await,
    ];
    for outsider in &outsiders {
        outsider.connect(&a).await.unwrap_err();
        a.connect(outsider).await.unwrap_err();
    }
    never_for(ISOLATED, "a document passed, or an outsider became a peer", async || {
        let mut leaked = a.peers().await > 0 || a.list("secret").await != ["ours"];
        for outsider in &outsiders {
            leaked |= outsider.peers().await > 0 || outsider.list("secret").await != ["theirs"];
        }
        leaked
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_document_created_on_both_sides_offline_is_merged() {
    let (mut a, mut b) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    a.start(&[]).await;
    b.start(&[]).await;
    a.put("plans", "one", r#"{"crew":{"bridge":{"left":"Ada"}}}"#).await;
    b.put("plans", "one", r#"{"crew":{"bridge":{"right":"Bo"},"deck":2}}"#).await;
    b.connect(&a).await.unwrap();
    let merged = r#"{"crew":{"bridge":{"left":"Ada","right":"Bo"},"deck":2}}"#;
    for node in [&a, &b] {
        wait_for("both leaves", || async { (node.get("plans", "one").await? == merged).then_some(()) }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_collections_flag_selects_last_write_wins_or_merge() {
    const SWITCHED: [&str; 4] = ["--shared-key", KEY, "--latest-collections", "notes"];
    let (mut a, mut b) = (Node::prepare(&SWITCHED), Node::prepare(&SWITCHED));
    a.start(&[]).await;
    b.start(&[]).await;
    // The note of `b` has the later timestamp even if the clock does not advance: it is the second write of its node.
    for (node, collection, json) in [
        (&a, "notes", r#"{"a":1}"#),
        (&a, "tracks", r#"{"a":1}"#),
        (&b, "tracks", r#"{"b":1}"#),
        (&b, "notes", r#"{"b":1}"#),
    ] {
        node.put(collection, "one", json).await;
    }
    b.connect(&a).await.unwrap();
    for collection in ["tracks", "notes"] {
        let same = wait_for("both to have the same", || async {
            let (here, there) = (a.get(collection, "one").await?, b.get(collection, "one").await?);
            (here == there).then_some(here)
        });
        assert_eq!(same.await, if collection == "notes" { r#"{"b":1}"# } else { r#"{"a":1,"b":1}"# });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_reaches_a_peer_that_was_offline_after_both_restart() {
    let (mut a, mut b) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    a.start(&[]).await;
    b.start(&["--peer", &a.address()]).await;
    a.put("gone", "doc", r#"{"x":1}"#).await;
    wait_for_count(&b, "gone", 1).await;
    b.kill();
    a.delete("gone", "doc").await;
    a.kill();
    b.start(&["--peer", &a.address()]).await;
    assert_eq!(b.list("gone").await.len(), 1, "the delete has not arrived yet");
    a.start(&[]).await;
    wait_for_count(&b, "gone", 0).await;
    assert_eq!(a.get("gone", "doc").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_starts_later_or_restarts_is_connected() {
    let (mut a, mut b) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    b.start(&["--peer", &a.address()]).await;
    b.put("late", "one", r#"{"x":1}"#).await;
    a.start(&[]).await;
    wait_for_count(&a, "late", 1).await;
    a.kill();
    b.put("late", "two", r#"{"x":2}"#).await;
    a.start(&[]).await;
    wait_for_count(&a, "late", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_process_on_the_same_store_is_refused_with_a_reason() {
    let a = Node::started(&SHARED).await;
    let second = tokio::process::Command::new(env!("CARGO_BIN_EXE_peat-node"))
        .env_clear()
        .args(["--listen", &format!("unix://{}", a.dir().join("second.sock").display())])
        .args(["--data-dir", &a.data().display().to_string(), "--shared-key", KEY])
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(TIMEOUT, second).await.expect("it ends by itself").unwrap();
    assert!(!output.status.success());
    let text = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("another process") || text.contains("lock"), "{text}");
}
