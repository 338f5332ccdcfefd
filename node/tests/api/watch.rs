//! `Watch` of `peat.node.v1.Node`, and how it is resumed.

use crate::Api;
use crate::support::{Failure, Frames, JsonClient, node_client};
use connectrpc::Protocol;
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use peat_test_kit::node::{TIMEOUT, put};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;
use tokio::task::JoinHandle;

async fn watch(http: &mut JsonClient, request: &Value) -> Frames {
    http.open_stream("/peat.node.v1.Node/Watch", request).await
}

/// The document id, with `-` before a delete, and the token of the next event.
async fn next(frames: &mut Frames) -> (String, Value) {
    let (flags, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
    assert_eq!(flags, 0, "{event}");
    assert!(event["version"].is_string(), "{event}");
    let deleted = event["changeType"] == "CHANGE_TYPE_DELETE";
    assert_eq!(event.get("jsonData").is_none(), deleted, "{event}");
    (format!("{}{}", if deleted { "-" } else { "" }, event["docId"].as_str().unwrap()), event["token"].clone())
}

/// Expects the end of the snapshot and returns its token.
async fn snapshot_end(frames: &mut Frames) -> Value {
    let (flags, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
    let members: Vec<&str> = event.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!((flags, members), (0, vec!["firstSync", "snapshotComplete", "token"]), "{event}");
    event["token"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_marks_the_end_of_the_snapshot() {
    let mut api = Api::start(&[]).await;
    let ids: Vec<String> = (0..600).map(|id| format!("{id:04}")).collect();
    let put = |id| json!({"collection": "papers", "docId": id, "putJson": format!("{{\"n\":{id:?}}}")});
    let edits: Vec<Value> = ids.iter().map(put).collect();
    let mut http = JsonClient::tcp(&api).await;
    assert_eq!(http.call("Write", &json!({"edits": edits})).await.0, 200);
    api.node.put("other", "no", "{}").await;
    // Some documents match, none exist, and all match.
    let query = |op: &str| json!({op: {"field": "n", "value": "\"0597\""}});
    let mut token = Value::Null;
    for (request, count) in [
        (json!({"collections": ["papers"], "query": query("gt")}), 2),
        (json!({"collections": ["none"]}), 0),
        (json!({"collections": ["papers"]}), 600),
    ] {
        let mut http = JsonClient::unix(&api).await;
        let mut frames = watch(&mut http, &request).await;
        for id in &ids[600 - count..] {
            assert_eq!(next(&mut frames).await, (id.clone(), Value::Null));
        }
        token = snapshot_end(&mut frames).await;
    }
    api.node.delete("papers", "0001").await;
    api.node.kill();
    api.node.start(&[]).await;
    api.node.put("papers", "later", "{}").await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"collections": ["papers"], "after": token})).await;
    assert_eq!(
        [next(&mut frames).await.0, next(&mut frames).await.0],
        ["-0001", "later"],
        "a resumed watch has no snapshot"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_mark_arrives_over_every_protocol() {
    let api = Api::start(&[]).await;
    api.node.put("papers", "one", "{}").await;
    for protocol in [Protocol::Grpc, Protocol::GrpcWeb, Protocol::Connect] {
        let client = node_client(&api, protocol);
        let mut stream = client.watch(WatchRequest::default()).await.unwrap();
        let mut marks = Vec::new();
        for _ in 0..2 {
            let event = stream.message().await.unwrap().unwrap().to_owned_message();
            marks.push((event.snapshot_complete, event.token.len()));
        }
        assert_eq!(marks, [(false, 0), (true, 32)], "{protocol:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_dates_documents_and_can_omit_their_content() {
    let seconds = || i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap();
    let api = Api::start(&[]).await;
    let before = seconds();
    api.node.put("papers", "one", "{}").await;
    let after = seconds();
    for omit_documents in [false, true] {
        let client = node_client(&api, Protocol::Grpc);
        let request = WatchRequest { omit_documents, ..Default::default() };
        let event = client.watch(request).await.unwrap().message().await.unwrap().unwrap().to_owned_message();
        assert_eq!(event.json_data.as_deref(), (!omit_documents).then_some("{}"));
        let written = event.written.as_option().unwrap().seconds;
        assert!((before..=after).contains(&written), "{before} {written} {after}");
    }
}

/// The client libraries execute commands in the order of these times.
#[tokio::test(flavor = "multi_thread")]
async fn times_of_a_watch_order_the_writes_of_one_millisecond() {
    let api = Api::start(&[]).await;
    let put = |id: u32| json!({"collection": "papers", "docId": format!("{id:04}"), "putJson": "{}"});
    let edits: Vec<Value> = (0..500).rev().map(put).collect();
    // Only an atomic write makes its edits in their order.
    let request = json!({"edits": edits, "atomic": true});
    assert_eq!(JsonClient::tcp(&api).await.call("Write", &request).await.0, 200);

    let client = node_client(&api, Protocol::Grpc);
    let mut snapshot = client.watch(WatchRequest::default()).await.unwrap();
    let mut times = Vec::new();
    for _ in &edits {
        let event = snapshot.message().await.unwrap().unwrap().to_owned_message();
        times.push((event.written.seconds, event.written.nanos));
    }
    assert!(times.is_sorted_by(|later, earlier| later > earlier), "{times:?}");
    assert!(times.iter().all(|(_, nanos)| nanos % 1_000_000 < 1_000), "the microseconds stay zero: {times:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_watch_misses_and_repeats_nothing_after_a_restart() {
    let mut api = Api::start(&[]).await;
    api.node.put("papers", "stored", "{}").await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"collections": ["papers"]})).await;
    assert_eq!(next(&mut frames).await, ("stored".to_owned(), Value::Null), "snapshot events have no token");
    snapshot_end(&mut frames).await;
    api.node.put("papers", "one", "{}").await;
    let (seen, token) = next(&mut frames).await;
    assert_eq!(seen, "one");
    api.node.put("papers", "two", "{}").await;
    api.node.put("papers", "one", r#"{"n":1}"#).await;
    api.node.kill();
    api.node.start(&[]).await;
    api.node.put("papers", "three", "{}").await;
    api.node.put("other", "no", "{}").await;
    api.node.delete("papers", "stored").await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"collections": ["papers"], "after": token})).await;
    let mut last = Value::Null;
    for id in ["two", "one", "three", "-stored"] {
        let (seen, token) = next(&mut frames).await;
        assert_eq!(seen, id);
        last = token;
    }
    let mut http = JsonClient::unix(&api).await;
    let mut again = watch(&mut http, &json!({"collections": ["papers"], "after": last})).await;
    api.node.put("papers", "live", "{}").await;
    assert_eq!(next(&mut frames).await.0, "live");
    assert_eq!(next(&mut again).await.0, "live", "no handled event is repeated");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_another_store_is_rejected() {
    let (api, other) = (Api::start(&[]).await, Api::start(&[]).await);
    let mut http = JsonClient::tcp(&other).await;
    let mut frames = watch(&mut http, &json!({})).await;
    snapshot_end(&mut frames).await;
    other.node.put("papers", "theirs", "{}").await;
    let (_, token) = next(&mut frames).await;
    api.node.put("papers", "ours", "{}").await;
    for after in [&token, &json!("AAAA")] {
        let mut http = JsonClient::tcp(&api).await;
        let (flags, end) = watch(&mut http, &json!({"after": after})).await.next().await.unwrap();
        assert_eq!((flags, &end["error"]["code"]), (2, &json!("failed_precondition")), "{end}");
        for protocol in [Protocol::Grpc, Protocol::GrpcWeb] {
            let failure = watch_error(&api, protocol, json!({"after": after})).await;
            assert_eq!(failure.code, "failed_precondition");
            assert!(failure.message.contains("watch again without it"), "{}", failure.message);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_a_change_lost_by_a_restore_is_rejected() {
    let mut api = Api::start(&[]).await;
    api.node.put("papers", "kept", "{}").await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({})).await;
    assert_eq!(next(&mut frames).await.0, "kept");
    let kept = snapshot_end(&mut frames).await;
    api.node.kill();
    let (data, older) = (api.node.data(), api.node.dir().join("older"));
    let copied = std::process::Command::new("cp").arg("-a").args([&data, &older]).status().unwrap();
    assert!(copied.success());
    api.node.start(&[]).await;
    api.node.put("papers", "lost", "{}").await;
    let mut http = JsonClient::unix(&api).await;
    let (id, lost) = next(&mut watch(&mut http, &json!({"after": kept})).await).await;
    assert_eq!(id, "lost");
    api.node.kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&older, &data).unwrap();
    api.node.start(&[]).await;
    for id in ["one", "two"] {
        api.node.put("papers", id, "{}").await;
    }
    let mut http = JsonClient::unix(&api).await;
    let (flags, end) = watch(&mut http, &json!({"after": lost})).await.next().await.unwrap();
    assert_eq!((flags, &end["error"]["code"]), (2, &json!("failed_precondition")), "{end}");
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"after": kept})).await;
    assert_eq!([next(&mut frames).await.0, next(&mut frames).await.0], ["one", "two"]);
}

/// The error of a watch, which arrives with the headers or after them.
async fn watch_error(api: &Api, protocol: Protocol, request: Value) -> Failure {
    let client = node_client(api, protocol);
    let request: WatchRequest = serde_json::from_value(request).unwrap();
    match client.watch(request).await {
        Err(error) => error.into(),
        Ok(mut stream) => stream.message().await.err().unwrap().into(),
    }
}

/// Documents that are written during one watch.
const WRITES: usize = 10_000;
const WRITERS: usize = 16;

/// Writes `load/00000`, `load/00001`, …; the second half after `disconnected` is set.
fn writers(api: &Api, disconnected: &tokio::sync::watch::Receiver<bool>) -> Vec<JoinHandle<()>> {
    let client = api.node.client();
    let spawn = |writer: usize| {
        let (client, mut disconnected) = (client.clone(), disconnected.clone());
        tokio::spawn(async move {
            for n in (writer..WRITES).step_by(WRITERS) {
                if n >= WRITES / 2 {
                    disconnected.wait_for(|set| *set).await.unwrap();
                }
                put(&client, "load", &format!("{n:05}"), "{}").await.unwrap();
            }
        })
    };
    (0..WRITERS).map(spawn).collect()
}

/// Reads until `seen` has `count` documents, each once. Returns the last token.
async fn read_until(frames: &mut Frames, seen: &mut BTreeSet<String>, count: usize) -> Value {
    let mut last = Value::Null;
    while seen.len() < count {
        let (id, token) = next(frames).await;
        assert!(seen.insert(id.clone()), "{id} is repeated");
        last = token;
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_watch_under_load_misses_and_repeats_nothing() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"collections": ["load"]})).await;
    snapshot_end(&mut frames).await;
    let (disconnected, receiver) = tokio::sync::watch::channel(false);
    let writers = writers(&api, &receiver);
    let mut seen = BTreeSet::new();
    let token = read_until(&mut frames, &mut seen, 3 * WRITES / 10).await;
    disconnected.send_replace(true);
    // Events that were sent but not read are lost with the connection.
    drop((frames, http));
    let mut http = JsonClient::unix(&api).await;
    let mut frames = watch(&mut http, &json!({"collections": ["load"], "after": token})).await;
    // `seen` reaches the number of writes only if no event is missing.
    read_until(&mut frames, &mut seen, WRITES).await;
    for writer in writers {
        writer.await.unwrap();
    }
    api.node.put("load", "last", "{}").await;
    assert_eq!(next(&mut frames).await.0, "last", "no event is repeated at the end");
}
