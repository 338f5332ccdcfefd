//! Replication of deletes and expiry: every node reports each of them once, and no document comes back.

use crate::Api;
use crate::support::{
    JsonClient,
    mesh::{SHARED, connect, pair, wait_for_ids},
    subscription::{Events, Transport},
};
use peat_test_kit::node::Node;
use serde_json::{Value, json};

/// Subscribes and expects the documents `stored`, each as `collection/id`.
async fn subscribed(api: &Api, collections: &[&str], stored: &[&str]) -> Events {
    // The Unix socket is the same after a restart.
    let mut events = Events::subscribe(api, Transport::Json, json!({"collections": collections})).await;
    for name in stored {
        assert_eq!(events.next().await, *name);
    }
    events
}

/// The next `count` events, sorted.
async fn next_events(events: &mut Events, count: usize) -> Vec<String> {
    let mut next = Vec::new();
    while next.len() < count {
        next.push(events.next().await);
    }
    next.sort();
    next
}

/// The deletes among the events up to the last of `ends`, sorted.
async fn deletes_before(events: &mut Events, ends: &[&str]) -> Vec<String> {
    let (mut deletes, mut left) = (Vec::new(), ends.to_vec());
    while !left.is_empty() {
        let event = events.next().await;
        left.retain(|end| *end != event);
        if event.starts_with('-') {
            deletes.push(event);
        }
    }
    deletes.sort();
    deletes
}

/// Calls a method and expects success.
async fn call(api: &Api, method: &str, request: Value) {
    let (status, answer) = JsonClient::unix(api).await.call(method, &request).await;
    assert_eq!(status, 200, "{method}: {answer}");
}

/// Makes the nodes exchange their state again, by `StartSync` and by a new connection.
async fn resync(from: &Api, to: &Api) {
    call(from, "StartSync", json!({})).await;
    call(from, "DisconnectPeer", json!({"endpointId": to.node.id})).await;
    connect(from, to).await;
}

async fn restart(node: &mut Node) {
    node.kill();
    node.start(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_replicates_once_and_survives_restarts() {
    let (mut a, mut b) = pair().await;
    connect(&a, &b).await;
    for id in ["1", "2", "3", "kept"] {
        a.node.put("d", id, r#"{"x":1}"#).await;
    }
    wait_for_ids(&b.node, "d", &["1", "2", "3", "kept"]).await;
    let mut events = subscribed(&b, &["d"], &["d/1", "d/2", "d/3", "d/kept"]).await;
    for id in ["1", "2", "3"] {
        a.node.delete("d", id).await;
    }
    wait_for_ids(&b.node, "d", &["kept"]).await;
    resync(&b, &a).await;
    restart(&mut a.node).await;
    b.node.connect(&a.node).await.unwrap();
    a.node.put("d", "last", "{}").await;
    assert_eq!(next_events(&mut events, 3).await, ["-d/1", "-d/2", "-d/3"], "each delete is one event");
    assert_eq!(events.next().await, "d/last", "no delete is repeated");
    drop(events);
    restart(&mut b.node).await;
    let mut events = subscribed(&b, &["d"], &["d/kept", "d/last"]).await;
    b.node.connect(&a.node).await.unwrap();
    a.node.put("d", "again", "{}").await;
    assert_eq!(events.next().await, "d/again", "no other document changed");
    for node in [&a.node, &b.node] {
        wait_for_ids(node, "d", &["again", "kept", "last"]).await;
    }
}

/// Some of these collections once did not replicate deletes.
const NAMES: [&str; 5] = ["anything", "cells", "commands", "contact_reports", "nodes"];

/// Writes and deletes a document in each of [`NAMES`] on `near`. Expects one event each on `far`, and returns its stream.
async fn write_and_delete(near: &Api, far: &Api, id: &str) -> Events {
    let mut events = subscribed(far, &NAMES, &[]).await;
    for name in NAMES {
        near.node.put(name, id, r#"{"x":1}"#).await;
    }
    assert_eq!(next_events(&mut events, NAMES.len()).await, NAMES.map(|name| format!("{name}/{id}")));
    for name in NAMES {
        near.node.delete(name, id).await;
    }
    assert_eq!(
        next_events(&mut events, NAMES.len()).await,
        NAMES.map(|name| format!("-{name}/{id}")),
        "each delete is one event"
    );
    for name in NAMES {
        wait_for_ids(&far.node, name, &[]).await;
    }
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_replicates_once_through_a_chain() {
    let (a, (b, mut c)) = tokio::join!(Api::start(&SHARED), pair());
    connect(&a, &b).await;
    connect(&b, &c).await;
    write_and_delete(&c, &a, "up").await;
    let mut events = write_and_delete(&a, &c, "down").await;
    resync(&c, &b).await;
    a.node.put("anything", "first", "{}").await;
    assert_eq!(events.next().await, "anything/first", "no delete is repeated");
    drop(events);
    restart(&mut c.node).await;
    let mut events = subscribed(&c, &NAMES, &["anything/first"]).await;
    c.node.connect(&b.node).await.unwrap();
    call(&c, "StartSync", json!({})).await;
    a.node.put("anything", "last", "{}").await;
    assert_eq!(events.next().await, "anything/last", "no other document changed");
    for node in [&a.node, &b.node, &c.node] {
        wait_for_ids(node, "anything", &["first", "last"]).await;
        for name in &NAMES[1..] {
            wait_for_ids(node, name, &[]).await;
        }
    }
    assert_eq!(
        [a.node.peers().await, c.node.peers().await],
        [1, 1],
        "the ends of the chain are not connected to each other"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_is_one_delete_event_on_each_node() {
    // Two expire by the policy of their collection, two by the TTL of the write.
    const EXPIRING: [&str; 4] = ["beacons", "flares", "ships", "tracks"];
    let (a, b) = pair().await;
    connect(&a, &b).await;
    for name in EXPIRING {
        a.node.put(name, "doc", r#"{"n":1}"#).await;
        wait_for_ids(&b.node, name, &["doc"]).await;
    }
    let stored = ["beacons/doc", "flares/doc", "ships/doc", "tracks/doc"];
    let (mut on_a, mut on_b) = (subscribed(&a, &EXPIRING, &stored).await, subscribed(&b, &EXPIRING, &stored).await);
    for name in ["beacons", "flares"] {
        let policy = "DELETION_POLICY_IMPLICIT_TTL";
        let config = json!({"collection": name, "deletionPolicy": policy, "softDeleteTtlSecs": "1"});
        call(&a, "SetCollectionConfig", json!({"config": config})).await;
    }
    for name in ["ships", "tracks"] {
        let edit = json!({"collection": name, "docId": "doc", "putJson": r#"{"n":2}"#, "ttlSecs": "1"});
        call(&a, "Write", json!({"edits": [edit]})).await;
    }
    for name in EXPIRING {
        wait_for_ids(&a.node, name, &[]).await;
        wait_for_ids(&b.node, name, &[]).await;
    }
    resync(&b, &a).await;
    // These documents arrive after everything that the nodes sent each other before.
    a.node.put("ships", "from-a", "{}").await;
    b.node.put("ships", "from-b", "{}").await;
    for (node, events) in [("a", &mut on_a), ("b", &mut on_b)] {
        let deletes = deletes_before(events, &["ships/from-a", "ships/from-b"]).await;
        assert_eq!(deletes, ["-beacons/doc", "-flares/doc", "-ships/doc", "-tracks/doc"], "node {node}");
    }
}
