//! Data folders and backups of earlier releases open in this node with every document.
//!
//! `tests/released` has a folder for each release; its README says what belongs there.

use peat_test_kit::node::{Node, peat_node};
use peat_test_kit::run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn releases() -> impl Iterator<Item = PathBuf> {
    let released = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    released.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir())
}

/// Starts `node` and compares its documents with an export of the release.
async fn assert_documents(mut node: Node, flags: &[&str], export: &Path) {
    node.start(flags).await;
    let api = node.api_url();
    let documents = tokio::task::spawn_blocking(move || run(&mut peat_node(&["export", "--api", &api]))).await.unwrap();
    assert_eq!(documents, fs::read_to_string(export).unwrap(), "{}", export.display());
    // A change needs the document's whole history.
    node.put("counters", "long", r#"{"i":0}"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_of_earlier_releases_open_whole() {
    for release in releases() {
        let [store_key, document_key] =
            ["store.key", "document.key"].map(|name| release.join(name).display().to_string());
        let keys = ["--store-key-file", &store_key, "--encryption-key-file", &document_key];
        for (store, export, flags) in
            [("clear", "clear.jsonl", &[][..]), ("killed", "clear.jsonl", &[]), ("sealed", "sealed.jsonl", &keys)]
        {
            let node = Node::prepare(&[]);
            run(Command::new("tar")
                .arg("-xzf")
                .arg(release.join(store).with_extension("tar.gz"))
                .arg("-C")
                .arg(node.dir()));
            fs::remove_dir_all(node.data()).unwrap();
            fs::rename(node.dir().join(store), node.data()).unwrap();
            assert_documents(node, flags, &release.join(export)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_earlier_releases_are_restored_whole() {
    for release in releases() {
        let node = Node::prepare(&[]);
        fs::remove_dir_all(node.data()).unwrap();
        run(peat_node(&["restore"]).arg(release.join("clear.peat")).arg("--data-dir").arg(node.data()));
        assert_documents(node, &[], &release.join("clear.jsonl")).await;
    }
}
