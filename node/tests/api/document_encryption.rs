//! `--encryption-key`: documents that only nodes with the key can read.

use crate::Api;
use crate::support::{Caller, JsonClient, metrics::wait_for_metric, peat_node};
use peat_test_kit::node::{KEY, OTHER_KEY, wait_for};
use serde_json::{Value, json};
use std::path::Path;

const SECRET: &str = r#"{"classified":"top-secret","n":1}"#;

async fn start_with_key(key: &str, args: &[&str]) -> Api {
    Api::start(&[&["--encryption-key", key, "--shared-key", KEY], args].concat()).await
}

/// Makes one edit of `papers/<id>` and returns its result.
async fn write(http: &mut JsonClient, id: &str, members: Value) -> Value {
    let mut edit = json!({"collection": "papers", "docId": id});
    edit.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    let (status, answer) = http.call("Write", &json!({"edits": [edit]})).await;
    assert_eq!(status, 200, "{answer}");
    answer["results"][0].clone()
}

async fn version(http: &mut JsonClient, id: &str) -> Value {
    let documents = json!({"documents": [{"collection": "papers", "docId": id}]});
    http.call("Read", &documents).await.1["results"][0]["version"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn encryption_is_transparent_to_callers() {
    let api = start_with_key(OTHER_KEY, &[]).await;
    let envelope = r#"{"value":"ENC:v1:AAECAwQFBgcICQoLfvzysdBfgWL7byF38+d5T13t4xnFKpCMZ7td7L8VGucgMnH9kKrjJxUkYw=="}"#;
    for (n, (transport, mut caller)) in Caller::all(&api).await.into_iter().enumerate() {
        let collection = format!("papers-{n}");
        let of = |json: &Value| json!({"collection": collection, "docId": "doc-1", "jsonData": json});
        for text in [r#"{"hello":"world"}"#, envelope, r#"{"a":{"value":"x"},"value":"y"}"#, SECRET] {
            caller.ok("PutDocument", of(&json!(text))).await;
            assert_eq!(caller.ok("GetDocument", of(&json!(""))).await, json!({"jsonData": text}), "{transport}");
        }
        assert_eq!(caller.ok("ListDocuments", of(&json!(""))).await, json!({"docIds": ["doc-1"]}), "{transport}");
        let node = json!({"id": transport, "nodeType": "ferry", "status": "NODE_STATUS_READY"});
        caller.ok("PutNode", json!({"node": node})).await;
        let nodes = caller.ok("GetNodes", json!({})).await;
        assert!(nodes["nodes"].as_array().unwrap().contains(&node), "{transport}: {nodes}");
        let listed = caller.ok("List", json!({"collection": collection, "includeDocuments": true})).await;
        assert_eq!(listed["documents"][0]["jsonData"], SECRET, "{transport}");
        let policy = json!({"config": {"collection": collection, "deletionPolicy": "DELETION_POLICY_TOMBSTONE"}});
        caller.ok("SetCollectionConfig", policy.clone()).await;
        let config = caller.ok("GetCollectionConfig", of(&json!(""))).await["config"].take();
        assert_eq!(config, policy["config"], "{transport}");
        let query = |n: &str| json!({"collections": [collection], "query": {"eq": {"field": "n", "value": n}}});
        let mut watched = JsonClient::tcp(&api).await.subscribe(&query("1")).await;
        assert_eq!(watched.next().await.unwrap().1["jsonData"], SECRET, "{transport}");
        caller.ok("DeleteDocument", of(&json!(""))).await;
        assert_eq!(watched.next().await.unwrap().1["changeType"], "CHANGE_TYPE_DELETE", "{transport}");
        assert_eq!(caller.ok("GetDocument", of(&json!(""))).await, json!({}), "{transport}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_documents_support_patches_and_conditions() {
    let api = start_with_key(OTHER_KEY, &[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let first = write(&mut http, "a", json!({"putJson": SECRET})).await["version"].clone();
    assert_eq!(write(&mut http, "a", json!({"putJson": SECRET})).await["version"], first, "equal content is no change");
    let same = json!({"mergeJson": r#"{"n":1}"#, "onlyChanges": true});
    assert_eq!(write(&mut http, "a", same).await["version"], first, "a patch without effect is no change");
    let patched = write(&mut http, "a", json!({"mergeJson": r#"{"n":null,"m":2}"#, "ifVersion": first})).await;
    assert_eq!(api.node.get("papers", "a").await.as_deref(), Some(r#"{"classified":"top-secret","m":2}"#));
    assert_eq!(version(&mut http, "a").await, patched["version"]);
    for stale in [json!({"mergeJson": "{}", "ifVersion": first}), json!({"putJson": "{}", "ifAbsent": {}})] {
        let refused = write(&mut http, "a", stale).await;
        assert_eq!(refused["error"]["code"], "ABORTED", "{refused}");
        assert!(refused["error"]["message"].as_str().unwrap().contains("its version is "), "{refused}");
    }
    // Concurrent patches do not undo each other.
    let patches = (0..8).map(|n| {
        let api = &api;
        async move {
            let mut http = JsonClient::tcp(api).await;
            write(&mut http, "b", json!({"mergeJson": format!("{{\"f{n}\":{n}}}")})).await
        }
    });
    let results = futures::future::join_all(patches).await;
    assert!(results.iter().all(|result| result.get("error").is_none()), "{results:?}");
    let merged: Value = serde_json::from_str(&api.node.get("papers", "b").await.unwrap()).unwrap();
    assert_eq!(merged.as_object().unwrap().len(), 8, "{merged}");
}

/// Whether any file below `folder` contains `text`.
fn contains(folder: &Path, text: &str) -> bool {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let in_file = |path: &Path| std::fs::read(path).unwrap().windows(text.len()).any(|bytes| bytes == text.as_bytes());
    // Sockets are neither folders nor files.
    entries.into_iter().any(|path| if path.is_dir() { contains(&path, text) } else { path.is_file() && in_file(&path) })
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_never_leaves_nodes_with_the_key() {
    let mut encrypting = start_with_key(OTHER_KEY, &[]).await;
    let plain = Api::start(&["--shared-key", KEY, "--peer", &encrypting.node.address()]).await;
    let other = start_with_key(KEY, &["--peer", &encrypting.node.address()]).await;
    encrypting.node.put("papers", "a", SECRET).await;
    plain.node.put("papers", "visible", r#"{"text":"in-the-clear"}"#).await;
    for node in [&plain.node, &other.node] {
        let sealed = wait_for("the ciphertext", || node.get("papers", "a")).await;
        assert!(sealed.starts_with("ENC:v1:") && !sealed.contains('{'), "{sealed}");
    }
    assert_eq!(
        wait_for("the plain document", || encrypting.node.get("papers", "visible")).await,
        r#"{"text":"in-the-clear"}"#
    );
    let mut http = JsonClient::tcp(&plain).await;
    let refused = write(&mut http, "a", json!({"mergeJson": "{}"})).await;
    assert_eq!(refused["error"]["code"], "FAILED_PRECONDITION", "{refused}");
    let refused = write(&mut JsonClient::tcp(&other).await, "a", json!({"mergeJson": "{}"})).await;
    assert_eq!(refused["error"]["code"], "FAILED_PRECONDITION", "{refused}");
    // A document that looks like ciphertext is still plain text.
    let alike = r#"{"value":"ENC:v1:AAAA"}"#;
    plain.node.put("papers", "alike", alike).await;
    assert_eq!(plain.node.get("papers", "alike").await.as_deref(), Some(alike));
    let mut events = http.open_stream("/peat.sidecar.v1.PeatSidecar/Subscribe", &json!({})).await;
    let first = events.next().await.unwrap().1;
    assert!(first["jsonData"].as_str().unwrap().starts_with("ENC:v1:"), "{first}");
    let export = peat_node(&["export", "--api", &plain.url()]).output().unwrap();
    assert!(String::from_utf8_lossy(&export.stdout).contains(r#""docId":"a","document":"ENC:v1:"#), "{export:?}");
    for node in [&encrypting.node, &plain.node, &other.node] {
        assert!(contains(node.dir(), "in-the-clear"), "the search works");
        assert!(!contains(node.dir(), "top-secret"));
        assert!(!contains(node.dir(), OTHER_KEY), "the key is not stored");
    }
    encrypting.node.kill();
    encrypting.node.start(&["--log-level", "debug"]).await;
    assert_eq!(encrypting.node.get("papers", "a").await.as_deref(), Some(SECRET));
    assert!(!encrypting.node.log().contains("top-secret") && !encrypting.node.log().contains(OTHER_KEY));
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_list_omits_and_counts_undecryptable_documents() {
    let encrypting = start_with_key(OTHER_KEY, &[]).await;
    let peer = ["--shared-key", KEY, "--peer", &encrypting.node.address()];
    let (plain, metrics) = Api::start_with_admin(&peer).await;
    encrypting.node.put("nodes", "aurora", SECRET).await;
    wait_for("the ciphertext", || plain.node.get("nodes", "aurora")).await;
    plain.node.put("nodes", "borealis", "{}").await;
    let (_, answer) = plain.call("GetNodes", &json!({})).await;
    assert_eq!(answer, json!({"nodes": [{"id": "borealis"}]}));
    wait_for_metric(metrics, "peat_node_documents_unreadable_total 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_plain_documents_are_encrypted_at_the_next_put() {
    let mut api = Api::start(&["--shared-key", KEY]).await;
    let mut node = peat_test_kit::node::Node::prepare(&["--shared-key", KEY, "--peer", &api.node.address()]);
    node.start(&[]).await;
    api.node.put("papers", "old", r#"{"n":1}"#).await;
    wait_for("the document", || node.get("papers", "old")).await;
    api.node.kill();
    api.node.start(&["--encryption-key", OTHER_KEY]).await;
    assert_eq!(api.node.get("papers", "old").await.as_deref(), Some(r#"{"n":1}"#));
    api.node.put("papers", "old", r#"{"n":1}"#).await;
    let sealed = || async { node.get("papers", "old").await.filter(|text| text.starts_with("ENC:v1:")) };
    wait_for("the ciphertext", sealed).await;
    assert_eq!(api.node.get("papers", "old").await.as_deref(), Some(r#"{"n":1}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn document_key_rotates_without_loss() {
    let mut api = Api::start(&["--shared-key", KEY]).await;
    let file = api.node.dir().join("keys-of-documents");
    for (keys, has_old) in
        [(format!("{OTHER_KEY}\n"), true), (format!("{KEY}\n{OTHER_KEY}\n"), true), (format!("{KEY}\n"), false)]
    {
        api.node.kill();
        std::fs::write(&file, &keys).unwrap();
        api.node.start(&["--encryption-key-file", file.to_str().unwrap()]).await;
        if keys.starts_with(OTHER_KEY) {
            api.node.put("papers", "stays", SECRET).await;
            api.node.put("papers", "again", SECRET).await;
        }
        assert_eq!(api.node.get("papers", "again").await.as_deref(), Some(SECRET));
        let is_readable = api.node.get("papers", "stays").await.as_deref() == Some(SECRET);
        assert_eq!(is_readable, has_old, "a document needs the key of its last put");
        // Even equal text is encrypted again, with the first key.
        api.node.put("papers", "again", SECRET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_decrypts_with_the_key() {
    let mut api = start_with_key(OTHER_KEY, &[]).await;
    api.node.put("papers", "one", SECRET).await;
    api.node.kill();
    std::fs::rename(api.node.data().join("store"), api.node.data().join("store.set-aside-1")).unwrap();
    let key = api.node.dir().join("key-of-documents");
    std::fs::write(&key, format!("{OTHER_KEY}\n")).unwrap();
    let salvage = |key: Option<&Path>| {
        let mut command = peat_node(&["salvage", "--data-dir"]);
        command.arg(api.node.data());
        if let Some(key) = key {
            command.arg("--encryption-key-file").arg(key);
        }
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["document"].clone()
    };
    assert_eq!(salvage(Some(&key)), serde_json::from_str::<Value>(SECRET).unwrap());
    let encrypted = salvage(None).to_string();
    assert!(encrypted.contains("ENC:v1:") && !encrypted.contains("top-secret"), "{encrypted}");
}
