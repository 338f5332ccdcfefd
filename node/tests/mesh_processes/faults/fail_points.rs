//! Processes that die at critical points of the store, and disks that are slow or fail to sync.

use connectrpc::ErrorCode;
use peat_proto::sidecar::peat::sidecar::v1::GetStatusRequest;
use peat_test_kit::node::{Node, TIMEOUT, peat_node, put, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The expected documents of a node.
#[derive(Default)]
struct Expected {
    /// By id, with their JSON.
    acknowledged: BTreeMap<String, String>,
    /// The last put, if it was not answered: its id and JSON.
    unanswered: Option<(String, String)>,
}

/// Waits until the process has ended. Returns whether it was killed.
async fn was_killed(node: &mut Node, place: &str) -> bool {
    let exited = Mutex::new(node);
    let code = wait_for(place, || async { exited.lock().unwrap().exited() }).await;
    exited.into_inner().unwrap().kill();
    code == -1
}

async fn wait_until_killed(node: &mut Node, place: &str) {
    assert!(was_killed(node, place).await, "{place}: it ended by itself");
}

/// Puts documents, every third of them repeatedly, until the node dies.
async fn put_until_it_dies(node: &Node, filler: &str) -> Expected {
    let (client, mut acknowledged) = (node.client(), BTreeMap::new());
    let began = Instant::now();
    for n in 0.. {
        assert!(began.elapsed() < TIMEOUT, "the fail point was never reached");
        let id = if n % 3 == 0 { format!("again-{}", n % 9) } else { n.to_string() };
        let json = format!(r#"{{"filler":"{filler}","n":{n}}}"#);
        if put(&client, "fail", &id, &json).await.is_err() {
            return Expected { acknowledged, unanswered: Some((id, json)) };
        }
        acknowledged.insert(id, json);
    }
    unreachable!("the loop is endless")
}

/// Starts the node again and compares its documents with the expected ones.
async fn restart_and_check(node: &mut Node, expected: &Expected, place: &str) {
    let Expected { acknowledged, unanswered } = expected;
    let before = node.log().len();
    node.fail_at = None;
    node.start(&[]).await;
    for (id, json) in acknowledged {
        let found = node.get("fail", id).await;
        let is_later = unanswered.as_ref().is_some_and(|(last, later)| last == id && found.as_ref() == Some(later));
        assert!(found.as_ref() == Some(json) || is_later, "{place}: {id} is {found:?} and not {json}");
    }
    let extra = node.list("fail").await.len() - acknowledged.len();
    assert!(extra <= 1, "{place}: {extra} documents that were never put");
    let log = node.log().split_off(before);
    assert!(!log.contains(" ERROR "), "{place}: the start found damage:\n{log}");
    node.put("fail", "after", "{}").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_dies_during_a_commit_keeps_acknowledged_documents() {
    for (place, filler) in
        [("BeforeJournal:40", 10), ("BeforeSync:40", 10), ("AfterSync:40", 10), ("WritingTables", 20_000)]
    {
        let mut node = Node::prepare(&[]);
        node.fail_at = Some(place);
        node.start(&[]).await;
        let expected = put_until_it_dies(&node, &"x".repeat(filler)).await;
        assert!(expected.acknowledged.len() > 10, "{place}");
        wait_until_killed(&mut node, place).await;
        restart_and_check(&mut node, &expected, place).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_dies_during_shutdown_keeps_all_documents() {
    for place in ["BeforeRenewal", "InRenewal"] {
        let mut node = Node::prepare(&[]);
        node.fail_at = Some(place);
        let mut expected = Expected::default();
        // On a slow disk the node may exit before it reaches the fail point: then it is started once more.
        loop {
            node.start(&[]).await;
            for n in 0..150 {
                let (id, json) = (n.to_string(), format!(r#"{{"filler":"{}"}}"#, "x".repeat(10_000)));
                node.put("fail", &id, &json).await;
                expected.acknowledged.insert(id, json);
            }
            node.signal("TERM");
            if was_killed(&mut node, place).await {
                break;
            }
        }
        restart_and_check(&mut node, &expected, place).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_dies_during_a_backup_leaves_no_backup_file() {
    let mut node = Node::prepare(&[]);
    node.fail_at = Some("InBackup:2");
    node.start(&[]).await;
    node.put("fail", "one", "{}").await;
    let file = node.dir().join("backup");
    let mut command = peat_node(&["backup", "--api", &node.api_url()]);
    command.arg(&file);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(!output.status.success() && !file.exists(), "{output:?}");
    wait_until_killed(&mut node, "InBackup").await;
    let expected = Expected { acknowledged: [("one".into(), "{}".into())].into(), unanswered: None };
    restart_and_check(&mut node, &expected, "InBackup").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_dies_while_replacing_a_damaged_store_starts_again() {
    for place in ["BeforeMove", "BetweenNames"] {
        let mut node = Node::started(&[]).await;
        node.put("fail", "one", "{}").await;
        node.kill();
        let log_keyspace = node.data().join("store/keyspaces/3");
        let files = fs::read_dir(log_keyspace).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.is_file()).for_each(|path| fs::write(path, "garbage").unwrap());
        node.fail_at = Some(place);
        node.spawn(&[]);
        wait_until_killed(&mut node, place).await;
        node.fail_at = None;
        node.start(&[]).await;
        assert_eq!(node.list("fail").await, ["one"], "{place}");
        node.shut_down().await;
        let kept = fs::read_dir(node.data()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let stores: Vec<String> = kept.filter(|name| name.starts_with("store")).collect();
        assert_eq!(stores.len(), 2, "{place}: the store and the quarantined one: {stores:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_calls_do_not_wait_for_slow_commits() {
    const COMMIT: Duration = Duration::from_millis(500);
    let mut node = Node::prepare(&[]);
    node.slow_at = Some("BeforeSync:500");
    node.start(&[]).await;
    let writer = node.client();
    let writing = tokio::spawn(async move {
        let began = Instant::now();
        for n in 0..4 {
            put(&writer, "slow", &n.to_string(), "{}").await.unwrap();
        }
        began.elapsed()
    });
    let (client, mut took) = (node.client(), Vec::new());
    while !writing.is_finished() {
        let asked = Instant::now();
        client.get_status(GetStatusRequest::default()).await.unwrap();
        took.push(asked.elapsed());
    }
    assert!(writing.await.unwrap() >= 4 * COMMIT, "the commits were not slow");
    took.sort();
    let (median, p99) = (took[took.len() / 2], took[took.len() * 99 / 100]);
    // The limit of the API is 10 ms; the rest is for busy machines. A call that waited for commits would take half of
    // one.
    assert!(median < COMMIT / 10 && p99 < COMMIT, "{median:?}, {p99:?} of {} answers", took.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn put_fails_while_the_disk_fails_to_sync() {
    let node = Node::started(&[]).await;
    node.put("synced", "before", "{}").await;
    // strace answers instead of the kernel.
    let fail_syncs = ["--trace=fdatasync", "--inject=fdatasync:error=EIO", "--output=/dev/null"];
    let Some(mut failing) = node.strace(&fail_syncs).await else { return };
    let refused = put(&node.client(), "synced", "meanwhile", "{}").await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Unavailable, "{refused}");
    failing.kill().await.unwrap();
    wait_for("a put", || async { put(&node.client(), "synced", "after", "{}").await.ok() }).await;
}
