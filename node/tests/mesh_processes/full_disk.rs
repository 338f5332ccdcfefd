//! Nodes whose disk is full or read-only.

use connectrpc::{ConnectError, ErrorCode};
use peat_test_kit::node::{KEY, Node, admin_get, put, wait_every};
use peat_test_kit::port::free_address;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Pause between polls. The node probes its disk every ten seconds.
const PAUSE: Duration = Duration::from_millis(200);

/// A node without documents on a small disk, and the address of its health endpoints. Its budget is too large, so that
/// writes reach the disk, as when another program fills that faster than the node measures.
async fn empty_node() -> (Node, SocketAddr) {
    let admin = free_address();
    let mut node = Node::prepare_on_disk(&["--shared-key", KEY, "--admin-listen", &admin.to_string()], "48m");
    node.start(&["--disk-limit-bytes", "1GiB"]).await;
    (node, admin)
}

/// Like [`empty_node`], with a document.
async fn node() -> (Node, SocketAddr) {
    let (node, admin) = empty_node().await;
    node.put("before", "one", r#"{"n":1}"#).await;
    (node, admin)
}

async fn get(admin: SocketAddr, path: &str) -> String {
    admin_get(admin, path).await.unwrap()
}

async fn metric(admin: SocketAddr, name: &str) -> Option<u64> {
    let text = get(admin, "/metrics").await;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    line.parse().ok()
}

/// Checks that the node is alive but not ready, with this reason, and that the metric says so.
async fn assert_not_ready(admin: SocketAddr, words: &str) {
    let ready = get(admin, "/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains(words), "{ready}");
    assert!(get(admin, "/livez").await.starts_with("HTTP/1.1 200"));
    assert_eq!(metric(admin, "peat_node_commits_failing").await, Some(1));
}

/// Waits until the node is ready again without any write of a client.
async fn wait_until_ready(admin: SocketAddr) {
    wait_every(PAUSE, "the node to be ready", || async {
        get(admin, "/readyz").await.starts_with("HTTP/1.1 200").then_some(())
    })
    .await;
    assert_eq!(metric(admin, "peat_node_commits_failing").await, Some(0));
}

/// Puts large documents until one is refused. Returns how many were accepted, and the error.
async fn put_until_refused(node: &Node) -> (usize, ConnectError) {
    // Below the limit on the size of documents.
    let large = format!(r#"{{"text":"{}"}}"#, "x".repeat(1 << 19));
    for number in 0..200 {
        if let Err(error) = put(&node.client(), "large", &format!("doc-{number}"), &large).await {
            return (number, error);
        }
    }
    unreachable!("a disk of 48 MiB takes 200 documents of half a MiB");
}

/// Writes to `file` until the disk is full.
fn fill(file: &Path) {
    let mut filler = std::fs::File::create(file).unwrap();
    let error = std::iter::repeat_with(|| filler.write_all(&[7; 4096])).find_map(Result::err).unwrap();
    assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
}

/// Runs a shell script in the node's mount namespace; `$0` is the data folder.
fn run_in_mount_namespace(node: &Node, script: &str) {
    let mut command = Command::new("nsenter");
    command.args(["--target", &node.pid().to_string(), "--user", "--mount", "--preserve-credentials", "--"]);
    let done = command.args(["sh", "-c", script]).arg(node.data()).output().unwrap();
    assert!(done.status.success(), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_refuses_writes_but_not_reads_until_space_is_freed() {
    let (node, admin) = node().await;
    assert!(get(admin, "/readyz").await.starts_with("HTTP/1.1 200"));
    let filler = node.data_on_disk().join("filler");
    fill(&filler);
    let (taken, error) = put_until_refused(&node).await;
    assert_not_ready(admin, "writes fail").await;
    assert_eq!(error.code, ErrorCode::ResourceExhausted, "{error:?}");
    assert!(metric(admin, r#"peat_node_commit_failures_total{reason="full"}"#).await >= Some(1));
    assert_eq!(node.get("before", "one").await.as_deref(), Some(r#"{"n":1}"#));
    assert_eq!(node.list("large").await.len(), taken, "exactly the acknowledged documents");
    std::fs::remove_file(&filler).unwrap();
    wait_until_ready(admin).await;
    node.put("after", "two", r#"{"n":2}"#).await;
    assert_eq!(node.get("after", "two").await.as_deref(), Some(r#"{"n":2}"#));
}

const READ_ONLY: &str = r#"mount --bind "$0" "$0" && mount -o remount,bind,ro "$0""#;
const WRITABLE: &str = r#"umount -l "$0" && rm "$0/filler""#;

/// The kernel does not remount a disk read-only while files are open for writing. So only the folder becomes read-only,
/// for files opened later, and a full disk makes the node open its store again.
#[tokio::test(flavor = "multi_thread")]
async fn read_only_disk_allows_reads_and_recovers_by_itself() {
    let (node, admin) = node().await;
    let filler = node.data_on_disk().join("filler");
    fill(&filler);
    run_in_mount_namespace(&node, READ_ONLY);
    put_until_refused(&node).await;
    assert_not_ready(admin, "does not open").await;
    let rows = metric(admin, "peat_node_rows").await;
    for number in 0..100 {
        let again = put(&node.client(), "while", &format!("doc-{number}"), r#"{"n":1}"#).await.unwrap_err();
        assert_eq!(again.code, ErrorCode::Unavailable, "{again:?}");
    }
    assert_eq!(metric(admin, "peat_node_rows").await, rows, "refused documents take no memory");
    assert_eq!(node.get("before", "one").await.as_deref(), Some(r#"{"n":1}"#), "reads still work");
    assert!(node.list("while").await.is_empty());
    run_in_mount_namespace(&node, WRITABLE);
    wait_until_ready(admin).await;
    assert_eq!(node.get("before", "one").await.as_deref(), Some(r#"{"n":1}"#));
    assert!(node.list("while").await.is_empty(), "refused writes are not made later");
    node.put("after", "two", r#"{"n":2}"#).await;
    assert_eq!(node.get("after", "two").await.as_deref(), Some(r#"{"n":2}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_store_recovers_from_a_read_only_disk() {
    let (node, admin) = empty_node().await;
    fill(&node.data_on_disk().join("filler"));
    run_in_mount_namespace(&node, READ_ONLY);
    let (taken, _) = put_until_refused(&node).await;
    assert_eq!(taken, 0);
    assert_not_ready(admin, "does not open").await;
    run_in_mount_namespace(&node, WRITABLE);
    wait_every(PAUSE, "the first write", || async { put(&node.client(), "first", "one", "{}").await.ok() }).await;
    wait_until_ready(admin).await;
}
