//! `--store-key-file`: an encrypted store.

use crate::support::peat_node;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_test_kit::node::Node;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

/// Writes a key file with one key a line.
fn key_file(node: &Node, name: &str, keys: &[u8]) -> PathBuf {
    let lines: Vec<String> = keys.iter().map(|byte| STANDARD.encode([*byte; 32])).collect();
    let path = node.dir().join(name);
    fs::write(&path, format!("# keys of the store\n{}\n", lines.join("\n"))).unwrap();
    path
}

fn run(args: &[&str], data: &Path) -> Output {
    peat_node(args).arg("--data-dir").arg(data).output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_store_needs_its_key_which_can_rotate() {
    let mut node = Node::prepare(&[]);
    let [old, both, new] = [("old", &[1][..]), ("both", &[2, 1]), ("new", &[2])]
        .map(|(name, keys)| key_file(&node, name, keys).display().to_string());
    node.start(&["--store-key-file", &old]).await;
    node.put("papers", "one", r#"{"n":1}"#).await;
    node.put("papers", "one", r#"{"n":2}"#).await;
    node.shut_down().await;
    let (none, other): (&[&str], &[&str]) = (&[], &["--store-key-file", &new]);
    for (flags, reason) in [(none, "--store-key-file is not set"), (other, "which --store-key-file does not contain")] {
        let output = run(&[flags, &["--listen", "tcp://127.0.0.1:0"]].concat(), &node.data());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{error}");
        let line = error.lines().last().unwrap();
        assert!(line.starts_with("peat-node: ") && line.contains("cannot decrypt") && line.contains(reason), "{error}");
        assert!(!error.contains(" ERROR "), "{error}");
    }
    for keys in [&both, &new] {
        node.start(&["--store-key-file", keys]).await;
        assert_eq!(node.get("papers", "one").await.as_deref(), Some(r#"{"n":2}"#));
        node.shut_down().await;
    }
    assert_eq!(run(&["--store-key-file", &old, "--listen", "tcp://127.0.0.1:0"], &node.data()).status.code(), Some(64));

    fs::rename(node.data().join("store"), node.data().join("store.set-aside-1")).unwrap();
    let salvaged = run(&["salvage", "--store-key-file", &new], &node.data());
    let line = "{\"collection\":\"papers\",\"docId\":\"one\",\"document\":{\"n\":2}}\n";
    assert_eq!(String::from_utf8_lossy(&salvaged.stdout), line, "{salvaged:?}");
    let without_key = run(&["salvage"], &node.data());
    assert!(
        !without_key.status.success() && String::from_utf8_lossy(&without_key.stderr).contains("is not set"),
        "{without_key:?}"
    );
}

#[test]
fn invalid_key_file_exits_with_one_line_without_secrets() {
    let node = Node::prepare(&[]);
    let secret = "c2VjcmV0IGJ1dCBzaG9ydA==";
    let short = node.dir().join("short");
    fs::write(&short, secret).unwrap();
    let empty = key_file(&node, "empty", &[]);
    for (path, reason) in [
        (short.clone(), format!("{}: line 1 is not 32 bytes in base64", short.display())),
        (empty.clone(), format!("{}: it has no key", empty.display())),
        (node.dir().join("missing"), format!("read {}: ", node.dir().join("missing").display())),
    ] {
        let output = run(&["--store-key-file", path.to_str().unwrap()], &node.data());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{error}");
        assert!(
            error.starts_with(&format!("peat-node: --store-key-file: {reason}")) && error.lines().count() == 1,
            "{error}"
        );
        assert!(!error.contains(secret));
    }
    let good = key_file(&node, "good", &[7]);
    let output = run(&["--print-config", "--store-key-file", good.to_str().unwrap()], &node.data());
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(
        shown.contains(&format!("store-key-file: {}", good.display())) && !shown.contains(&STANDARD.encode([7; 32])),
        "{shown}"
    );
}
