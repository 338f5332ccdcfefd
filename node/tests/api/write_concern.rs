//! Writes that wait until peers have stored them.

use crate::Api;
use crate::support::{Caller, JsonClient, peat_node};
use peat_test_kit::node::{KEY, Node};
use serde_json::{Value, json};
use std::process::Output;

fn request(id: &str, concern: Value) -> Value {
    json!({"edits": [{"collection": "papers", "docId": id, "putJson": "{\"n\":1}"}], "concern": concern})
}

fn put(api: &Api, id: &str, args: &[&str]) -> Output {
    peat_node(&["doc", "put", "papers", id, "{}"]).args(args).env("PEAT_NODE_API", api.url()).output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_write_survives_a_kill_of_both_nodes() {
    let mut api = Api::start(&["--shared-key", KEY]).await;
    let mut peer = Node::prepare(&["--shared-key", KEY, "--peer", &api.node.address()]);
    // Slow commits on the peer expose an acknowledgement that is sent before the document is durable.
    peer.slow_at = Some("BeforeJournal:100");
    peer.start(&[]).await;
    let mut ids = Vec::new();
    for (n, (transport, mut caller)) in Caller::all(&api).await.into_iter().enumerate() {
        ids.push(n.to_string());
        let answer = caller.ok("Write", request(&ids[n], json!({"peers": 1}))).await;
        let result = &answer["results"][0];
        assert_eq!((&result["storedBy"], &result["concernMet"]), (&json!(1), &json!(true)), "{transport}: {answer}");
    }
    let printed = put(&api, "cli", &["--stored-by", "1", "--stored-by", &peer.id, "--timeout", "60"]);
    peer.kill();
    // The writer would send the peer a lost document again.
    api.node.kill();
    assert_eq!(String::from_utf8_lossy(&printed.stdout), "stored papers/cli\n", "{printed:?}");
    peer.slow_at = None;
    peer.start(&[]).await;
    ids.push("cli".to_owned());
    assert_eq!(peer.list("papers").await, ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn unmet_concern_reports_acknowledgements_and_keeps_the_write() {
    let api = Api::start(&["--shared-key", KEY]).await;
    let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
    let mut http = JsonClient::tcp(&api).await;
    let (status, met) = http.call("Write", &request("first", json!({"peers": 1}))).await;
    assert_eq!((status, &met["results"][0]["concernMet"]), (200, &json!(true)), "{met}");
    let absent = json!({"endpointIds": ["ab".repeat(32)], "wait": "3s"});
    for (id, concern, stored) in [("two", json!({"peers": 2, "wait": "3s"}), json!(1)), ("absent", absent, json!(1))] {
        let (_, answer) = http.call("Write", &request(id, concern)).await;
        let result = &answer["results"][0];
        assert_eq!((&result["storedBy"], result.get("concernMet")), (&stored, None), "{answer}");
        assert!(result["version"].is_string(), "{answer}");
    }
    peer.node.signal("STOP");
    let (_, answer) = http.call("Write", &request("stopped", json!({"peers": 1, "wait": "0.3s"}))).await;
    assert!(answer["results"][0].get("storedBy").is_none(), "a stopped peer stores nothing: {answer}");
    let late = put(&api, "late", &["--stored-by", "1", "--timeout", "1"]);
    assert_eq!(late.status.code(), Some(1), "{late:?}");
    assert!(String::from_utf8_lossy(&late.stderr).contains("is written, but only 0 of the peers"), "{late:?}");
    peer.node.signal("CONT");
    assert_eq!(api.node.list("papers").await, ["absent", "first", "late", "stopped", "two"]);
    let nothing = json!({"collection": "papers", "docId": "none", "delete": {}});
    let request = json!({"edits": [nothing], "concern": {"peers": 9}});
    let (_, answer) = http.call("Write", &request).await;
    assert_eq!(
        answer,
        json!({"results": [{"concernMet": true}]}),
        "after a delete of a missing document there is nothing to store"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_concern_writes_nothing() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let ids = |count: u8| (0..count).map(|n| format!("{n:02x}").repeat(32)).collect::<Vec<_>>();
    for (concern, reason) in [
        (json!({}), "concern"),
        (json!({"endpointIds": ["x"]}), "endpoint_id"),
        (json!({"peers": 1, "wait": "-1s"}), "concern.wait"),
        (json!({"endpointIds": ids(65)}), "concern.endpoint_ids has 65 ids, over the limit of 64"),
    ] {
        let (status, error) = http.call("Write", &request("wrong", concern)).await;
        assert_eq!((status, &error["code"]), (400, &json!("invalid_argument")), "{error}");
        assert!(error["message"].as_str().unwrap().contains(reason), "{error}");
    }
    assert!(api.node.list("papers").await.is_empty());
    let (status, answer) = http.call("Write", &request("most", json!({"endpointIds": ids(64), "wait": "0.1s"}))).await;
    assert_eq!(status, 200, "{answer}");
    assert!(answer["results"][0]["version"].is_string(), "{answer}");
    assert_eq!(put(&api, "wrong", &["--stored-by", "some"]).status.code(), Some(64));
}
