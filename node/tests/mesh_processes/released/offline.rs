//! A node that an earlier release stopped while it was offline keeps its indexes, unsent writes and complete versions.

use super::{assert_image, client, releases_with, restored, unpacked};
use peat_cluster::{apt, or_skip};
use peat_test_kit::node::{Node, wait_for};
use peat_test_kit::run;
use serde_json::{Value, from_value, json};
use std::fs;
use std::path::Path;

const FLAGS: [&str; 2] = ["--files=all", "--registry"];

#[tokio::test(flavor = "multi_thread")]
async fn offline_nodes_of_earlier_releases_open_whole() {
    let Some(curl) = or_skip(apt::tool("curl").await) else { return };
    for release in releases_with("offline.tar.gz") {
        let mut sealed = unpacked(&release, "offline-sealed");
        sealed.add_flags(&["--store-key-file", release.join("store.key").to_str().unwrap()]);
        for mut node in [unpacked(&release, "offline"), sealed] {
            node.start(&FLAGS).await;
            // A put, a merge and a delete. The node's first write was acknowledged, and must not count again.
            assert_eq!(node.mesh().await.unsent_documents, 3, "{}", release.display());
            assert_content(&curl, &node, &release).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_backups_of_earlier_releases_are_restored_whole() {
    let Some(curl) = or_skip(apt::tool("curl").await) else { return };
    for release in releases_with("offline.peat") {
        let mut node = restored(&release, "offline.peat");
        let id = run(node.command(&["id", "--data-dir"]).arg(node.data()));
        assert_eq!(id.trim(), unpacked(&release, "offline").id, "the node has its old key");
        node.start(&FLAGS).await;
        assert_content(&curl, &node, &release).await;
    }
}

async fn assert_content(curl: &Path, node: &Node, release: &Path) {
    assert_eq!(run(&mut client(node, &["export"])), fs::read_to_string(release.join("offline.jsonl")).unwrap());

    let open = json!({ "eq": { "path": "/state", "value": r#""open""# } });
    assert_eq!(find_by_index(node, "/state,/due", open).await, ["t25", "t08", "t12", "t16", "t20", "t24"]);
    let hull = json!({ "contains": { "path": "/tags", "value": r#""hull""# } });
    assert_eq!(find_by_index(node, "/tags", hull).await, ["t25", "t15", "t05", "t20"]);

    // The store describes only the second version of both. Its content never arrived, so the first must be served.
    assert_image(curl, node, "stable", &release.join("offline-image.digest"));
    assert!(!client(node, &["file", "get", "notice.txt", "copy", "--wait=0"]).output().unwrap().status.success());
    run(&mut client(node, &["file", "get", "notice.txt", "copy", "--allow-stale"]));
    assert_eq!(fs::read(node.dir().join("copy")).unwrap(), fs::read(release.join("offline-notice.txt")).unwrap());
}

/// Waits until `index` answers a query, and returns the ids of the tasks in the order of their dates.
async fn find_by_index(node: &Node, index: &str, query: Value) -> Vec<String> {
    let request = json!({ "collection": "tasks", "query": query, "orderBy": "/due" });
    // A node builds its indexes after each start, and scans meanwhile.
    let page = wait_for(&format!("the index {index}"), async || {
        let page = node.node_client().list(from_value(request.clone()).unwrap()).await.unwrap().into_owned();
        (page.index == index).then_some(page)
    })
    .await;
    page.documents.into_iter().map(|document| document.doc_id).collect()
}
