//! `peat-node salvage`: documents from a quarantined store.

use crate::Api;
use crate::support::peat_node;
use peat_test_kit::node::Node;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

fn salvage(data: &Path) -> Output {
    peat_node(&["salvage", "--data-dir"]).arg(data).output().unwrap()
}

fn lines(bytes: &[u8]) -> Vec<String> {
    String::from_utf8(bytes.to_vec()).unwrap().lines().map(str::to_owned).collect()
}

/// Overwrites every file of one keyspace, except its tables.
fn damage(data: &Path, part: &str) {
    let part = data.join("store/keyspaces").join(part);
    let files: Vec<PathBuf> = fs::read_dir(part).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.iter().filter(|path| path.is_file()).for_each(|path| fs::write(path, "garbage").unwrap());
}

#[test]
fn missing_store_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let output = salvage(folder.path());
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no store is here"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantined_documents_can_be_salvaged_and_imported() {
    let mut node = Node::started(&[]).await;
    for id in 0..50 {
        node.put("papers", &format!("{id:02}"), &format!(r#"{{"n":{id},"big":9007199254740993}}"#)).await;
    }
    node.delete("papers", "49").await;
    node.kill();
    // The change log. The node starts with all other keyspaces.
    damage(&node.data(), "3");
    node.start(&[]).await;
    assert_eq!(node.list("papers").await.len(), 49, "the new store has the readable documents");
    assert!(node.log().contains("quarantining it and copying what is readable"));
    let running = salvage(&node.data());
    assert!(running.status.success(), "{running:?}");
    let errors = lines(&running.stderr);
    assert!(
        errors[0].contains("store.set-aside-") && errors[0].contains(": 49 documents, 1 deleted, 0 damaged"),
        "{errors:?}"
    );
    assert!(errors[1].ends_with("in use by a node: stop the node to salvage quarantined rows"), "{errors:?}");
    node.kill();
    let stopped = salvage(&node.data());
    assert_eq!(
        lines(&stopped.stderr)[1],
        format!("{}: nothing is quarantined here", node.data().join("store").display())
    );
    let printed = lines(&stopped.stdout);
    assert_eq!(printed.len(), 49);
    let first = r#"{"collection":"papers","docId":"00","document":{"big":9007199254740993,"n":0}}"#;
    assert_eq!(printed[0], first, "numbers keep their value");

    let other = Api::start(&[]).await;
    let file = other.node.dir().join("salvaged.jsonl");
    fs::write(&file, &stopped.stdout).unwrap();
    let import = peat_node(&["import"]).arg(&file).env("PEAT_NODE_API", other.url()).output().unwrap();
    assert_eq!(lines(&import.stdout), ["imported 49 documents, 0 failed"]);
    assert_eq!(other.node.get("papers", "07").await.as_deref(), Some(r#"{"big":9007199254740993,"n":7}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_parts_are_named_and_exit_with_1() {
    let mut node = Node::started(&[]).await;
    node.put("papers", "one", "{}").await;
    node.kill();
    damage(&node.data(), "1");
    node.start(&[]).await;
    assert_eq!(node.list("papers").await, ["one"], "the journal still has it");
    node.shut_down().await;
    damage(&node.data(), "1");
    let files = fs::read_dir(node.data().join("store")).unwrap().map(|entry| entry.unwrap().path());
    let journals: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|name| name == "jnl")).collect();
    journals.iter().for_each(|path| fs::write(path, "").unwrap());
    node.start(&[]).await;
    assert_eq!(node.list("papers").await, [""; 0]);
    node.kill();
    let output = salvage(&node.data());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let errors = lines(&output.stderr);
    assert!(errors[0].contains("store.set-aside-") && errors[0].contains(": 1 document,"), "{errors:?}");
    let lost = "0 documents, 0 deleted, 0 damaged, 0 quarantined histories; cannot be read: rows";
    assert!(errors[1].contains("store.set-aside-") && errors[1].ends_with(lost), "{errors:?}");
    assert_eq!(errors.last().map(String::as_str), Some("peat-node: 2 places could not be read completely"));
    let missing = salvage(&node.data().join("nowhere"));
    assert_eq!(missing.status.code(), Some(1));
    assert!(lines(&missing.stderr)[0].starts_with("peat-node: read "), "{missing:?}");
}
