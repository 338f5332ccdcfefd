//! With the record of an earlier release, the outbox sends no version twice, and sends each new one.

use super::releases_with;
use peat_test_kit::node::{Node, wait_until};
use peat_test_kit::run;
use std::fs;
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn outboxes_of_earlier_releases_send_only_new_versions() {
    for release in releases_with("outbox") {
        // The store is new, so each attachment in it was sent by this process.
        let mut node = Node::prepare(&["--attachment-outbox-watch", "--attachment-outbox-poll-secs=0"]);
        let root = node.dir().join("out");
        fs::copy(release.join("outbox/outbox-sent"), node.data().join("outbox-sent")).unwrap();
        run(Command::new("cp").arg("-r").arg(release.join("outbox/files")).arg(&root));
        // The release sent this version too, but replaced it afterwards.
        fs::write(root.join("reports/replaced.txt"), "first version\n").unwrap();
        node.start(&[&format!("--attachment-root=outbox={}", root.display())]).await;
        wait_until("the changed file", async || !sent_reports(&node).await.is_empty()).await;

        // A later scan sends this file, so the first scan is over by then.
        fs::write(root.join("reports/new.txt"), "new\n").unwrap();
        wait_until("the new file", async || sent_reports(&node).await.iter().any(|name| name == "new.txt")).await;
        assert_eq!(sent_reports(&node).await, ["new.txt", "replaced.txt"], "{}", release.display());
    }
}

/// The sorted names of the attachments from the directory `reports`.
async fn sent_reports(node: &Node) -> Vec<String> {
    let files = node.list("peat.files").await;
    let mut names = Vec::from_iter(files.iter().filter_map(|id| Some(id.split_once("/reports/")?.1.to_owned())));
    names.sort();
    names
}
