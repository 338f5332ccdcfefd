//! Each write is on the disk before it is acknowledged, as the node's system calls show.
//!
//! Killing a node cannot show that: the kernel keeps what was written and not synced.

use crate::Api;
use crate::support::JsonClient;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

/// So many that a fault in one write of a thousand, at random, is missed in fewer than one run of 2,500.
const WRITES: usize = 8_000;

/// How far a write has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress<'a> {
    NotInJournal,
    InJournal,
    /// This thread began to sync the journal after the write, and has not finished.
    Syncing(&'a str),
    Durable,
}

fn id(write: usize) -> String {
    // Each document is put, merged, deleted and put again.
    format!("entry-{:05}", write / 4)
}

/// The progress of each write at the moment of its acknowledgement. Writes are sent one at a time.
///
/// A line of the trace begins with the number of a thread. A call that another one interrupts has two lines.
fn progress_at_acknowledgements(trace: &str) -> Vec<Progress<'_>> {
    let mut acknowledged = Vec::new();
    let mut progress = Progress::NotInJournal;
    for line in trace.lines() {
        let (thread, call) = line.split_once(' ').unwrap();
        let call = call.trim_start();
        let is_on_journal = call.contains(".jnl>");
        let is_sync = call.starts_with("fdatasync(") || call.starts_with("fsync(");
        if call.contains("HTTP/1.1 200") {
            acknowledged.push(progress);
            progress = Progress::NotInJournal;
        } else if is_on_journal && call.contains(&id(acknowledged.len())) {
            progress = Progress::InJournal;
        } else if is_on_journal && is_sync && progress == Progress::InJournal {
            progress = Progress::Syncing(thread);
        }
        if progress == Progress::Syncing(thread) && !call.ends_with("<unfinished ...>") {
            progress = if call.ends_with("= 0") { Progress::Durable } else { Progress::InJournal };
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn each_write_is_synced_before_it_is_acknowledged() {
    let api = Api::start(&[]).await;
    let trace = api.node.dir().join("trace");
    let calls = "--trace=write,writev,pwrite64,sendto,sendmsg,fsync,fdatasync";
    let flags = [calls, "--decode-fds=path", "--string-limit=4096", &format!("--output={}", trace.display())];
    let Some(mut strace) = api.node.strace(&flags).await else { return };
    let mut client = JsonClient::unix(&api).await;
    for write in 0..WRITES {
        let id = id(write);
        let json = json!({ "write": write }).to_string();
        let (method, request) = match write % 4 {
            1 => ("Write", json!({ "edits": [{ "collection": "log", "docId": id, "mergeJson": json }] })),
            2 => ("DeleteDocument", json!({ "collection": "log", "docId": id })),
            _ => ("PutDocument", json!({ "collection": "log", "docId": id, "jsonData": json })),
        };
        let (status, answer) = client.call(method, &request).await;
        assert!(status == 200 && !answer.to_string().contains("error"), "{method}: {status} {answer}");
    }
    // At this signal, strace completes its file.
    kill(Pid::from_raw(strace.id().unwrap().try_into().unwrap()), Signal::SIGINT).unwrap();
    strace.wait().await.unwrap();

    let trace = std::fs::read_to_string(trace).unwrap();
    let acknowledged = progress_at_acknowledgements(&trace);
    assert_eq!(acknowledged.len(), WRITES, "the trace lacks answers");
    for (write, progress) in acknowledged.into_iter().enumerate() {
        assert_eq!(progress, Progress::Durable, "write {write} was acknowledged before it was on the disk");
    }
}
