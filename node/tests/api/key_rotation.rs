//! Rotation of the shared key of a running mesh.

use futures::future::join_all;
use peat_proto::sidecar::peat::node::v1::Peer;
use peat_test_kit::node::{KEY, Node, put, wait_for, wait_until};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const NEW: &str = "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";

/// A node with its own key file.
struct Member {
    node: Node,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Member {
    async fn start(keys: &[&str], peers: &[&Self]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("keys");
        std::fs::write(&file, keys.join("\n")).unwrap();
        let peers: Vec<String> = peers.iter().map(|peer| peer.node.address()).collect();
        let mut args = vec!["--shared-key-file", file.to_str().unwrap()];
        peers.iter().for_each(|peer| args.extend(["--peer", peer]));
        let node = Node::started(&args).await;
        Self { node, file, _folder: folder }
    }

    /// Writes the key file and waits until the node uses it. `times`: how many changes the log has by then.
    async fn rekey(&self, keys: &[&str], times: usize) {
        std::fs::write(&self.file, keys.join("\n")).unwrap();
        let is_used = || async { (self.node.log().matches("the mesh has new keys").count() == times).then_some(()) };
        wait_for("the new keys", is_used).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mesh_key_rotates_without_losing_writes() {
    let a = Member::start(&[KEY], &[]).await;
    let b = Member::start(&[KEY], &[&a]).await;
    let c = Member::start(&[KEY], &[&a, &b]).await;
    let left_behind = Member::start(&[KEY], &[&a]).await;
    let members = [&a, &b, &c];
    wait_until("the mesh", async || left_behind.node.peers().await == 1 && a.node.peers().await == 3).await;
    let done = Arc::new(AtomicBool::new(false));
    let writers = members.iter().enumerate().map(|(n, member)| {
        let (client, done) = (member.node.client(), Arc::clone(&done));
        tokio::spawn(async move {
            let (mut pace, mut count) = (tokio::time::interval(Duration::from_millis(20)), 0);
            while !done.load(Ordering::Relaxed) {
                pace.tick().await;
                put(&client, "log", &format!("{n}-{count}"), "{}").await.unwrap();
                count += 1;
            }
            count
        })
    });
    let writers: Vec<_> = writers.collect();
    for (step, keys) in [&[KEY, NEW][..], &[NEW, KEY], &[NEW]].into_iter().enumerate() {
        join_all(members.iter().map(|member| member.rekey(keys, step + 1))).await;
    }
    wait_until("the new mesh", async || {
        let peers = join_all(members.iter().map(|member| member.node.peers())).await;
        peers == [2, 2, 2] && left_behind.node.peers().await == 0
    })
    .await;
    done.store(true, Ordering::Relaxed);
    let mut written = 0;
    for writer in writers {
        written += writer.await.unwrap();
    }
    a.node.put("secrets", "after", "{}").await;
    let newcomer = Member::start(&[NEW], &[&a]).await;
    for member in [&a, &b, &c, &newcomer] {
        let all = || async { (member.node.list("log").await.len() == written).then_some(()) };
        wait_for("everything that was written", all).await;
        wait_for("the last document", || member.node.get("secrets", "after")).await;
    }
    assert_eq!(left_behind.node.get("secrets", "after").await, None);
    assert!(!a.node.log().contains(KEY) && !a.node.log().contains(NEW), "keys are not logged");
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_joins_once_its_key_is_corrected() {
    let a = Member::start(&[KEY], &[]).await;
    let other = Member::start(&[NEW], &[&a]).await;
    a.node.put("papers", "ours", "{}").await;
    other.node.put("papers", "theirs", "{}").await;
    // Two failures: the node keeps dialling after a refusal.
    wait_until("two refusals", async || {
        let peers = other.node.mesh().await.peers;
        let refused = |peer: &Peer| peer.failures > 1 && peer.last_failure.contains("wrong shared key");
        peers.first().is_some_and(refused)
    })
    .await;
    assert_eq!(a.node.list("papers").await, ["ours"]);
    assert_eq!(other.node.list("papers").await, ["theirs"]);
    other.rekey(&[KEY], 1).await;
    for member in [&a, &other] {
        let both = || async { (member.node.list("papers").await == ["ours", "theirs"]).then_some(()) };
        wait_for("the documents of both", both).await;
    }
}
