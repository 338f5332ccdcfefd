//! `peat.sidecar.v1.PeatSidecar/Subscribe`.

use crate::Api;
use crate::support::{
    Failure, JsonClient, sidecar_client,
    subscription::{Events, TRANSPORTS, Transport},
};
use connectrpc::Protocol;
use peat_proto::sidecar::peat::sidecar::v1::{SubscribeAttachmentBundleRequest, SubscribeRequest};
use peat_test_kit::node::TIMEOUT;
use serde_json::{Value, json};

async fn put(api: &Api, name: &str, json: &str) {
    let (collection, id) = name.split_once('/').unwrap();
    api.node.put(collection, id, json).await;
}

async fn delete(api: &Api, name: &str) {
    let (collection, id) = name.split_once('/').unwrap();
    api.node.delete(collection, id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_starts_with_stored_documents() {
    let api = Api::start(&[]).await;
    put(&api, "ferries/a", r#"{"n":1}"#).await;
    put(&api, "ferries/b", r#"{"n":2}"#).await;
    put(&api, "tugs/c", r#"{"n":3}"#).await;
    put(&api, "ferries/gone", r#"{"n":4}"#).await;
    delete(&api, "ferries/gone").await;
    for transport in TRANSPORTS {
        let mut events = Events::subscribe(&api, transport, json!({"collections": ["ferries"]})).await;
        assert_eq!(events.next().await, "ferries/a", "{transport:?}");
        assert_eq!(events.next().await, "ferries/b", "{transport:?}");
        put(&api, "tugs/d", &format!("{{\"transport\":\"{transport:?}\"}}")).await;
        put(&api, "ferries/new", &format!("{{\"transport\":\"{transport:?}\"}}")).await;
        assert_eq!(events.next().await, "ferries/new", "{transport:?}");
        // After the event was read: a slow subscriber may get the delete only.
        delete(&api, "ferries/new").await;
        assert_eq!(events.next().await, "-ferries/new", "{transport:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_arrive_before_any_event() {
    let api = Api::start(&[]).await;
    for transport in TRANSPORTS {
        let mut events =
            Events::subscribe(&api, transport, json!({"collections": [format!("empty-{transport:?}")]})).await;
        put(&api, &format!("empty-{transport:?}/first"), "{}").await;
        assert_eq!(events.next().await, format!("empty-{transport:?}/first"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_put_is_no_event() {
    let api = Api::start(&[]).await;
    put(&api, "a/stored", r#"{"n":1}"#).await;
    for transport in TRANSPORTS {
        let mut events = Events::subscribe(&api, transport, json!({})).await;
        assert_eq!(events.next().await, "a/stored", "{transport:?}");
        put(&api, "b/one", r#"{"n":1}"#).await;
        assert_eq!(events.next().await, "b/one", "{transport:?}");
        put(&api, "b/one", r#"{ "n": 1 }"#).await;
        put(&api, "tracks/t", r#"{"n":1}"#).await;
        assert_eq!(events.next().await, "tracks/t", "{transport:?}: equal content is no change");
        put(&api, "tracks/t", r#"{"n":1}"#).await;
        put(&api, "b/one", r#"{"n":2}"#).await;
        assert_eq!(events.next().await, "b/one", "{transport:?}");
        delete(&api, "b/one").await;
        delete(&api, "b/one").await;
        delete(&api, "b/never").await;
        delete(&api, "tracks/t").await;
        assert_eq!(events.next().await, "-b/one", "{transport:?}");
        assert_eq!(events.next().await, "-tracks/t", "{transport:?}: one delete is one event");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rapid_writes_are_separate_events() {
    let api = Api::start(&[]).await;
    let mut events = Events::subscribe(&api, Transport::Grpc, json!({"collections": ["c"]})).await;
    put(&api, "c/ready", "{}").await;
    assert_eq!(events.next().await, "c/ready");
    for n in 0..100 {
        put(&api, "c/one", &format!("{{\"n\":{n}}}")).await;
    }
    delete(&api, "c/one").await;
    put(&api, "c/one", "{}").await;
    for n in 0..100 {
        assert_eq!(events.next().await, "c/one", "event {n}");
    }
    assert_eq!([events.next().await, events.next().await], ["-c/one", "c/one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_subscribers_get_the_same_events() {
    let api = Api::start(&[]).await;
    let mut all = Vec::new();
    for transport in TRANSPORTS.into_iter().chain([Transport::Grpc]) {
        all.push(Events::subscribe(&api, transport, json!({"collections": ["x", "y"]})).await);
    }
    for name in ["x/1", "y/1", "x/2"] {
        put(&api, name, "{}").await;
        for events in &mut all {
            assert_eq!(events.next().await, name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_subscription_fails_before_the_first_event() {
    let api = Api::start(&[]).await;
    put(&api, "t/one", "{}").await;
    let deep = (0..16).fold(json!({"all": {}}), |inner, _| json!({"not": inner}));
    for transport in TRANSPORTS {
        for (request, reason) in [
            (json!({"collections": ["a:b"]}), "collection"),
            (json!({"collections": [""]}), "collection"),
            (json!({"query": {}}), "none of eq"),
            (json!({"query": {"not": {}}}), "query.not"),
            (json!({"query": {"eq": {"value": "1"}}}), "field"),
            (json!({"query": {"eq": {"field": "a", "value": "vehicle"}}}), "not valid JSON"),
            (json!({"query": deep}), "deeper than 16"),
        ] {
            let failure = match transport.protocol() {
                None => Events::subscribe(&api, transport, request.clone()).await.item().await.unwrap_err(),
                Some(protocol) => subscribe_error(&api, protocol, request.clone()).await,
            };
            assert_eq!(failure.code, "invalid_argument", "{transport:?} {request}");
            assert!(failure.message.contains(reason), "{transport:?} {request}: {}", failure.message);
        }
    }
}

/// The error of a subscription, which arrives with the headers or after them.
async fn subscribe_error(api: &Api, protocol: Protocol, request: Value) -> Failure {
    let client = sidecar_client(api, protocol);
    let request: SubscribeRequest = serde_json::from_value(request).unwrap();
    match client.subscribe(request).await {
        Err(error) => error.into(),
        Ok(mut stream) => stream.message().await.err().unwrap().into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_ends_subscriptions_with_unavailable() {
    let api = Api::start(&[]).await;
    let mut all = Vec::new();
    for transport in TRANSPORTS {
        all.push(Events::subscribe(&api, transport, json!({})).await);
    }
    api.node.signal("TERM");
    for events in &mut all {
        let failure = events.item().await.unwrap_err();
        assert_eq!(failure.code, "unavailable", "{failure:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_subscriber_misses_nothing() {
    let api = Api::start(&[]).await;
    // Nothing is read until all documents are written, and they are much larger than the buffers.
    let mut http = JsonClient::tcp(&api).await;
    let mut frames = http.subscribe(&json!({"collections": ["big"]})).await;
    let text = "x".repeat(64 * 1024);
    for n in 0..200 {
        put(&api, &format!("big/{n:03}"), &format!("{{\"n\":{n},\"text\":\"{text}\"}}")).await;
    }
    let mut seen = Vec::new();
    while seen.len() < 200 {
        let (flags, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
        assert_eq!(flags, 0, "{event}");
        seen.push(event["docId"].as_str().unwrap().to_owned());
    }
    let expected: Vec<String> = (0..200).map(|n| format!("{n:03}")).collect();
    assert_eq!(seen, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_subscriber_gets_ten_thousand_writes_once() {
    const WRITES: usize = 10_000;
    let api = Api::start(&[]).await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = http.subscribe(&json!({"collections": ["flood"]})).await;
    let client = api.node.client();
    let (wrote, mut half) = tokio::sync::watch::channel(0);
    let writers: Vec<_> = (0..16)
        .map(|writer| {
            let (client, wrote) = (client.clone(), wrote.clone());
            tokio::spawn(async move {
                for n in (writer..WRITES).step_by(16) {
                    peat_test_kit::node::put(&client, "flood", &format!("{n:05}"), &format!("{{\"n\":{n}}}"))
                        .await
                        .unwrap();
                    wrote.send_modify(|count| *count += 1);
                }
            })
        })
        .collect();
    // The subscriber reads nothing until half of the documents are written.
    tokio::time::timeout(TIMEOUT, half.wait_for(|count| *count >= WRITES / 2)).await.unwrap().unwrap();
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < WRITES {
        let (flags, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
        assert_eq!(flags, 0, "{event}");
        assert!(seen.insert(event["docId"].as_str().unwrap().to_owned()), "repeated: {event}");
    }
    for writer in writers {
        writer.await.unwrap();
    }
    put(&api, "flood/last", "{}").await;
    let (_, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
    assert_eq!(event["docId"], "last", "no event is repeated at the end");
}

#[tokio::test(flavor = "multi_thread")]
async fn attachment_subscriptions_are_unimplemented_without_a_root() {
    let api = Api::start(&[]).await;
    for protocol in [Protocol::Grpc, Protocol::GrpcWeb, Protocol::Connect] {
        let client = sidecar_client(&api, protocol);
        let failure: Failure =
            match client.subscribe_attachment_bundle(SubscribeAttachmentBundleRequest::default()).await {
                Err(error) => error.into(),
                Ok(mut stream) => stream.message().await.err().unwrap().into(),
            };
        assert_eq!(failure.code, "unimplemented", "{protocol:?}");
        assert!(failure.message.contains("attachments"), "{protocol:?}: {}", failure.message);
    }
    let path = "/peat.sidecar.v1.PeatSidecar/SubscribeAttachmentBundle";
    for mut http in [JsonClient::tcp(&api).await, JsonClient::unix(&api).await] {
        let (flags, end) = http.open_stream(path, &json!({"bundleId": "b"})).await.next().await.unwrap();
        assert_eq!((flags, &end["error"]["code"]), (2, &json!("unimplemented")), "{end}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn query_filters_everything_but_deletes() {
    let api = Api::start(&[]).await;
    api.node.put("t", "car", r#"{"kind":"vehicle","speed":10}"#).await;
    api.node.put("t", "slow", r#"{"kind":"vehicle","speed":1}"#).await;
    api.node.put("t", "man", r#"{"kind":"person","speed":10}"#).await;
    api.node.put("other", "car", r#"{"kind":"vehicle","speed":10}"#).await;
    let query = json!({"and": {"clauses": [
        {"eq": {"field": "kind", "value": "\"vehicle\""}},
        {"or": {"clauses": [{"gt": {"field": "speed", "value": "5"}}, {"not": {"all": {}}}]}},
    ]}});
    for transport in TRANSPORTS {
        let mut events = Events::subscribe(&api, transport, json!({"collections": ["t"], "query": query})).await;
        assert_eq!(events.next().await, "t/car", "{transport:?}");
        api.node.put("t", "man", &format!("{{\"kind\":\"person\",\"transport\":\"{transport:?}\"}}")).await;
        api.node
            .put("other", "car", &format!("{{\"kind\":\"vehicle\",\"speed\":10,\"transport\":\"{transport:?}\"}}"))
            .await;
        api.node.put("t", "bus", r#"{"kind":"vehicle","speed":5.5}"#).await;
        assert_eq!(events.next().await, "t/bus", "{transport:?}");
        api.node.delete("t", "bus").await;
        assert_eq!(events.next().await, "-t/bus", "{transport:?}");
    }
}

/// Documents by id. The last one matches all [`queries`], so that it marks the end of each result.
const DOCUMENTS: [(&str, &str, u32); 4] =
    [("bus", "vehicle", 10), ("car", "vehicle", 1), ("man", "person", 10), ("train", "vehicle", 100)];

/// Each query operator with the documents that match.
fn queries() -> [(Value, &'static [&'static str]); 5] {
    let is = |kind: &str| json!({"eq": {"field": "kind", "value": json!(kind).to_string()}});
    let above = |speed: u32| json!({"gt": {"field": "speed", "value": speed.to_string()}});
    [
        (is("vehicle"), &["bus", "car", "train"]),
        (above(5), &["bus", "man", "train"]),
        (json!({"and": {"clauses": [is("vehicle"), above(5)]}}), &["bus", "train"]),
        (json!({"or": {"clauses": [is("person"), above(50)]}}), &["man", "train"]),
        (json!({"all": {}}), &["bus", "car", "man", "train"]),
    ]
}

/// Writes all documents to both collections, with new content for each `turn`.
async fn write_all(api: &Api, turn: usize) {
    for collection in ["other", "t"] {
        for (id, kind, speed) in DOCUMENTS {
            let json = json!({"kind": kind, "speed": speed, "turn": turn});
            api.node.put(collection, id, &json.to_string()).await;
        }
    }
}

/// Expects these documents as the next events of every subscriber.
async fn expect_all(subscribers: &mut [(Transport, Events)], names: &[String], request: &Value) {
    for (transport, events) in subscribers {
        for name in names {
            assert_eq!(events.next().await, *name, "{transport:?}: {request}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_query_operator_filters_snapshot_and_changes() {
    let api = Api::start(&[]).await;
    let mut turn = 0;
    write_all(&api, turn).await;
    for (query, matching) in queries() {
        for (collections, expected) in [(&["t"][..], &["t"][..]), (&[], &["other", "t"])] {
            let request = json!({"collections": collections, "query": query});
            let names =
                expected.iter().flat_map(|collection| matching.iter().map(move |id| format!("{collection}/{id}")));
            let names: Vec<String> = names.collect();
            let mut subscribers = Vec::new();
            for transport in TRANSPORTS {
                subscribers.push((transport, Events::subscribe(&api, transport, request.clone()).await));
            }
            expect_all(&mut subscribers, &names, &request).await;
            turn += 1;
            write_all(&api, turn).await;
            expect_all(&mut subscribers, &names, &request).await;
        }
    }
}
