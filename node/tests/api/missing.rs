//! A document that is quarantined or lost is not absent.

use crate::support::mesh::SHARED;
use crate::support::{JsonClient, peat_node};
use peat_client::{Client, Options, Watch};
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use peat_test_kit::node::{KEY, Node, TIMEOUT, wait_until};
use peat_test_kit::run;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tokio::net::UnixStream;
use tokio::time::timeout;

/// A node that takes its machine for one of 8 MiB. No process could run in a control group of that size.
async fn tiny_node(flags: &[&str]) -> Node {
    let mut node = Node::prepare(&[&SHARED, flags].concat());
    let meminfo = node.dir().join("meminfo");
    fs::write(&meminfo, "MemTotal: 8192 kB\n").unwrap();
    let script = format!(
        "#!/bin/sh\nexport PATH='{}'\nexec unshare -rm sh -c 'mount --bind \"$0\" /proc/meminfo && exec \"$@\"' '{}' '{}' \"$@\"\n",
        std::env::var("PATH").unwrap(),
        meminfo.display(),
        node.command(&[]).get_program().display(),
    );
    let source = node.dir().join("tiny.sh");
    fs::write(&source, script).unwrap();
    // By another process: a file cannot be run while a child of this one has inherited it for writing.
    let program = node.dir().join("tiny");
    run(Command::new("install").args([&source, &program]));
    node.with_program(&program);
    node.start(&[]).await;
    node
}

/// Too large for that node, however it is stored.
fn large() -> String {
    json!({"text": "x".repeat(1 << 20), "list": vec![json!({"a": 0}); 20_000]}).to_string()
}

async fn call(node: &Node, method: &str, request: Value) -> Value {
    JsonClient::over(UnixStream::connect(node.socket()).await.unwrap()).await.call(method, &request).await.1
}

/// What a subcommand prints on both outputs.
fn printed(node: &Node, line: &str) -> String {
    let output = peat_node(&line.split(' ').collect::<Vec<_>>()).env("PEAT_NODE_API", node.api_url()).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn client(node: &Node) -> Client {
    Client::new(&Options { api: Some(node.api_url()), timeout: TIMEOUT, ..Options::default() }).unwrap()
}

fn watch_of(collection: &str) -> WatchRequest {
    WatchRequest { collections: vec![collection.to_owned()], ..Default::default() }
}

async fn next_where(watch: &mut Watch, holds: impl Fn(&WatchEvent) -> bool) -> WatchEvent {
    loop {
        let event = timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        if holds(&event) {
            return event;
        }
    }
}

/// A watch, and the end of its snapshot.
async fn snapshot(node: &Node, request: WatchRequest) -> (Watch, WatchEvent) {
    let mut watch = client(node).watch(request).await.unwrap();
    let end = next_where(&mut watch, |event| event.snapshot_complete).await;
    (watch, end)
}

async fn error_at_the_end(mut watch: Watch) -> String {
    loop {
        if let Err(error) = timeout(TIMEOUT, watch.next()).await.unwrap() {
            return error.to_string();
        }
    }
}

/// Checks every call that could take `surveys/ID` for absent. `cause`: words of the errors.
async fn assert_missing(node: &Node, id: &str, cause: &str) {
    let name = json!({"collection": "surveys", "docId": id});
    let mut errors = vec![
        call(node, "GetDocument", name.clone()).await,
        call(node, "Read", json!({"documents": [name]})).await["results"][0]["error"].clone(),
    ];
    for mut edit in [
        json!({"putJson": "{}", "ifAbsent": {}}),
        json!({"putJson": "{}", "ifAbsent": {"asDefault": true}}),
        json!({"mergeJson": "{}", "ifExists": {}}),
        json!({"delete": {}, "ifVersion": "AAAAAAAAAAAAAAAAAAAAAA=="}),
    ] {
        (edit["collection"], edit["docId"]) = (json!("surveys"), json!(id));
        for atomic in [false, true] {
            errors.push(
                call(node, "Write", json!({"edits": [edit], "atomic": atomic})).await["results"][0]["error"].clone(),
            );
        }
    }
    for error in errors {
        let text = error.to_string();
        let has_code = text.to_uppercase().contains("FAILED_PRECONDITION");
        assert!(has_code && text.contains(&format!("`surveys/{id}`")) && text.contains(cause), "{text}");
    }

    for method in ["List", "Aggregate", "Digest", "ListDocuments"] {
        assert_eq!(call(node, method, json!({"collection": "surveys"})).await["partial"], true, "{method}");
        assert_eq!(call(node, method, json!({"collection": "survey"})).await["partial"], Value::Null, "{method}");
    }
    assert_eq!(call(node, "List", json!({"collection": "surveys", "idPrefix": "z"})).await["partial"], Value::Null);
    assert_eq!(call(node, "AwaitFirstSync", json!({"wait": "0s"})).await["partial"], true);
    let mut view = watch_of("surveys");
    view.view.get_or_insert_default().limit = 5;
    for request in [WatchRequest::default(), watch_of("surveys"), view] {
        assert!(snapshot(node, request).await.1.partial);
    }
    for line in ["doc list surveys", "doc count surveys", "export"] {
        let text = printed(node, line);
        assert!(text.contains("quarantined or lost") && !text.contains("partial replica"), "{line}: {text}");
    }
    assert!(printed(node, "status").contains(&format!("surveys/{id} ")));
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantined_document_is_not_absent_also_after_a_restart_without_the_peer() {
    let mut hub = Node::started(&SHARED).await;
    let mut ship = tiny_node(&[]).await;
    hub.put("surveys", "outdated", "{}").await;
    ship.connect(&hub).await.unwrap();
    run(peat_node(&["first-sync"]).env("PEAT_NODE_API", ship.api_url()));
    for id in ["new", "outdated"] {
        hub.put("surveys", id, &large()).await;
    }
    wait_until("the quarantine", async || ship.mesh().await.oversized.len() == 2).await;
    hub.kill();
    for _ in 0..2 {
        for id in ["new", "outdated"] {
            assert_missing(&ship, id, "raise the node's memory limit").await;
        }
        assert!(printed(&ship, "first-sync").contains("done, except for documents that are quarantined or lost"));
        assert_eq!(ship.get("surveys", "other").await, None);
        ship.kill();
        ship.start(&[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_encrypts_merges_into_no_quarantined_document() {
    let hub = Node::started(&SHARED).await;
    let ship = tiny_node(&["--encryption-key", KEY]).await;
    ship.connect(&hub).await.unwrap();
    run(peat_node(&["first-sync"]).env("PEAT_NODE_API", ship.api_url()));
    hub.put("surveys", "new", &large()).await;
    wait_until("the quarantine", async || ship.mesh().await.oversized.len() == 1).await;
    assert_missing(&ship, "new", "raise the node's memory limit").await;
    let refusal = printed(&ship, r#"doc merge surveys new {"a":1}"#);
    assert!(refusal.contains("raise the node's memory limit"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_watches_learn_when_a_quarantine_begins_and_ends() {
    let hub = Node::started(&SHARED).await;
    let ship = tiny_node(&[]).await;
    ship.connect(&hub).await.unwrap();
    let (mut other, other_end) = snapshot(&ship, watch_of("logs")).await;
    let (mut mirror, _) = snapshot(&ship, WatchRequest { mirror: true, ..watch_of("surveys") }).await;
    for is_quarantined in [true, false] {
        let (watch, end) = snapshot(&ship, watch_of("surveys")).await;
        assert_eq!(end.partial, !is_quarantined);
        let resume = WatchRequest { after: end.token, ..watch_of("surveys") };
        client(&ship).watch(resume.clone()).await.unwrap();

        if is_quarantined {
            hub.put("surveys", "a", &large()).await;
        } else {
            hub.delete("surveys", "a").await;
        }
        assert!(error_at_the_end(watch).await.contains("quarantined or lost"));
        assert!(client(&ship).watch(resume).await.unwrap_err().to_string().contains("watch again without it"));
        next_where(&mut mirror, |event| event.progress.is_set() && event.partial == is_quarantined).await;
        client(&ship).watch(WatchRequest { after: other_end.token.clone(), ..watch_of("logs") }).await.unwrap();
    }
    assert!(!snapshot(&ship, watch_of("surveys")).await.1.partial);
    hub.put("logs", "a", "{}").await;
    next_where(&mut other, |event| event.doc_id == "a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_document_is_not_absent_until_it_is_restored_or_given_up() {
    let mut node = Node::started(&[]).await;
    let text = |id: &str| json!({"text": format!("the only copy of {id}")}).to_string();
    for id in ["a", "b", "c"] {
        node.put("surveys", id, &text(id)).await;
    }
    node.kill();
    let path = node.data().join("store/0.jnl");
    let mut journal = fs::read(&path).unwrap();
    for row in ["a", "b"].map(text) {
        let place = journal.windows(row.len()).position(|window| window == row.as_bytes()).unwrap();
        journal[place] ^= 1;
    }
    fs::write(&path, journal).unwrap();
    node.start(&[]).await;
    assert_missing(&node, "a", "was lost to damage").await;
    for line in ["doc merge surveys a {}", "doc delete surveys a"] {
        assert!(printed(&node, line).contains("was lost to damage"), "{line}");
    }

    // As in the manual, after `salvage`: the first line of a document wins.
    let found = node.dir().join("found");
    let line = |id: &str, n: u32| json!({"collection": "surveys", "docId": id, "document": {"n": n}}).to_string();
    fs::write(&found, [line("a", 1), line("a", 2), line("c", 3)].join("\n")).unwrap();
    let outcome = printed(&node, &format!("import --keep-existing {}", found.display()));
    assert_eq!(outcome, "imported 1 document, 2 were there, 0 failed\n");
    assert_eq!(node.get("surveys", "a").await.as_deref(), Some(r#"{"n":1}"#));

    assert_missing(&node, "b", "reset quarantine").await;
    run(peat_node(&["reset", "quarantine", "--data-dir"]).arg(node.data()));
    assert_eq!(node.get("surveys", "b").await, None);
    assert_eq!(call(&node, "List", json!({"collection": "surveys"})).await["partial"], Value::Null);
}
