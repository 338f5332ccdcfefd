//! Quotas on documents, bytes and writes.

use crate::Api;
use crate::support::{Caller, JsonClient, metrics::metric, peat_node};
use peat_test_kit::node::{KEY, Node, wait_until};
use serde_json::{Value, json};

fn put(id: &str, json: &str) -> Value {
    json!({"collection": "c", "docId": id, "jsonData": json})
}

/// Puts a document. Returns the error message if a quota rejects it.
async fn quota_error(http: &mut JsonClient, id: &str, json: &str) -> Option<String> {
    let (status, answer) = http.call("PutDocument", &put(id, json)).await;
    if status == 200 {
        return None;
    }
    assert_eq!((status, &answer["code"]), (429, &json!("resource_exhausted")), "{answer}");
    Some(answer["message"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn document_quota_rejects_new_documents_only() {
    let (api, admin) = Api::start_with_admin(&["--quota-documents", "10"]).await;
    let near = r#"peat_node_quota_near{quota="documents"}"#;
    for id in 0..7 {
        api.node.put("c", &id.to_string(), "{}").await;
    }
    assert_eq!(metric(admin, near).await, Some(0.0));
    assert!(!api.node.log().contains("a quota is nearly used up"));
    // Of concurrent puts, exactly three fit.
    let mut puts = Vec::new();
    for id in 7..27 {
        let client = api.node.client();
        puts.push(tokio::spawn(
            async move { peat_test_kit::node::put(&client, "c", &id.to_string(), "{}").await.is_ok() },
        ));
    }
    let mut stored = 0;
    for put in puts {
        stored += u32::from(put.await.unwrap());
    }
    assert_eq!((stored, api.node.list("c").await.len()), (3, 10));
    for (transport, mut caller) in Caller::all(&api).await {
        let failure = caller.call("PutDocument", put("more", "{}")).await.unwrap_err();
        assert_eq!(failure.code, "resource_exhausted", "{transport}");
        let text = "--quota-documents: 10 of 10 documents are stored: delete some, or raise the quota";
        assert_eq!(failure.message, text, "{transport}");
    }
    let mut http = JsonClient::tcp(&api).await;
    assert_eq!(quota_error(&mut http, "3", r#"{"edited":true}"#).await, None);
    assert_eq!(api.node.get("c", "3").await.as_deref(), Some(r#"{"edited":true}"#));
    let policy = json!({"config": {"collection": "c", "deletionPolicy": "DELETION_POLICY_SOFT_DELETE"}});
    assert_eq!(
        http.call("SetCollectionConfig", &policy).await.0,
        200,
        "policies can be set, since they may free space"
    );
    api.node.delete("c", "3").await;
    api.node.delete("c", "4").await;
    assert_eq!(quota_error(&mut http, "more", "{}").await, None, "a delete frees space");
    assert_eq!(api.node.log().matches("a quota is nearly used up").count(), 1);
    wait_until("the metrics", async || {
        let used = metric(admin, r#"peat_node_quota_used{quota="documents"}"#).await;
        let limit = metric(admin, r#"peat_node_quota_limit{quota="documents"}"#).await;
        let refused = metric(admin, r#"peat_node_quota_refused_total{quota="documents"}"#).await;
        let refused = refused.is_some_and(|refused| refused > 17.0);
        used == Some(10.0) && limit == used && metric(admin, near).await == Some(1.0) && refused
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_quota_survives_a_restart() {
    let (mut api, admin) = Api::start_with_admin(&["--quota-bytes", "100000"]).await;
    let mut http = JsonClient::unix(&api).await;
    let json = json!({"text": "x".repeat(2_000)}).to_string();
    let mut ids = (0..).map(|id: u32| id.to_string());
    let text = loop {
        if let Some(text) = quota_error(&mut http, &ids.next().unwrap(), &json).await {
            break text;
        }
    };
    let stored = api.node.list("c").await.len();
    assert!((10..50).contains(&stored), "{stored} documents of 2,000 bytes with their histories");
    assert!(text.starts_with("--quota-bytes: 10") && text.contains(" of 100000 bytes are used: delete"), "{text}");
    let used = r#"peat_node_quota_used{quota="bytes"}"#;
    let edited = |n: u32| json!({"text": "x".repeat(2_000), "n": n}).to_string();
    assert!(quota_error(&mut http, "0", &edited(0)).await.is_some(), "a document that grows");
    for id in 1..stored - 2 {
        api.node.delete("c", &id.to_string()).await;
    }
    // Histories count, until they are compacted.
    for n in 0..60 {
        assert_eq!(quota_error(&mut http, "0", &edited(n)).await, None, "edit {n}");
    }
    api.node.put("c", "1", "{}").await;
    let before = metric(admin, used).await.unwrap();
    assert!(before < 100_000.0 && before > 4_000.0, "{before}");
    api.node.kill();
    api.node.start(&[]).await;
    wait_until("the same count", async || metric(admin, used).await == Some(before)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn put_rate_is_limited_per_second() {
    let api = Api::start(&["--quota-put-rate", "20"]).await;
    let mut http = JsonClient::tcp(&api).await;
    let edits: Vec<Value> =
        (0..100).map(|id| json!({"collection": "c", "docId": id.to_string(), "putJson": "{}"})).collect();
    let (_, answer) = http.call("Write", &json!({"edits": edits})).await;
    let errors: Vec<&Value> = answer["results"].as_array().unwrap().iter().filter_map(|one| one.get("error")).collect();
    assert!((60..=80).contains(&errors.len()), "{}", errors.len());
    let text = "--quota-put-rate: more than 20 puts a second: try again in a second, or raise the quota";
    assert!(errors.iter().all(|error| error["message"] == text), "{errors:?}");
    for id in 0..100 {
        api.node.delete("c", &id.to_string()).await;
    }
    wait_until("a put", async || {
        let mut http = JsonClient::tcp(&api).await;
        quota_error(&mut http, "again", "{}").await.is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_of_peers_ignore_the_quota() {
    let flags = ["--shared-key", KEY, "--quota-documents", "2", "--quota-bytes", "600"];
    let full = Api::start(&flags).await;
    let mut peer = Node::prepare(&["--shared-key", KEY]);
    peer.start(&["--peer", &full.node.address()]).await;
    for id in 0..20 {
        peer.put("c", &id.to_string(), r#"{"from":"the peer"}"#).await;
    }
    wait_until("every document of the peer", async || full.node.list("c").await.len() == 20).await;
    let mut http = JsonClient::tcp(&full).await;
    assert!(quota_error(&mut http, "own", "{}").await.is_some());
    full.node.delete("c", "7").await;
    wait_until("the delete at the peer", async || peer.list("c").await.len() == 19).await;
}

#[test]
fn invalid_quota_exits_with_one_line() {
    for (flag, invalid) in [("--quota-bytes", "5 gigs"), ("--quota-documents", "0"), ("--quota-put-rate", "1.5")] {
        let output = peat_node(&[flag, invalid]).output().unwrap();
        assert_eq!(output.status.code(), Some(64));
        let unit = if flag == "--quota-bytes" { " of bytes (or a size such as 500MB or 2Gi)" } else { "" };
        let line =
            format!("peat-node: {flag}: `{invalid}` is not a whole number{unit} from 1 on (no limit: leave it out)\n");
        assert_eq!(String::from_utf8_lossy(&output.stderr), line);
    }
    let output = peat_node(&["--print-config"]).env("PEAT_NODE_QUOTA_PUT_RATE", "7").output().unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    assert!(
        shown.contains("quota-put-rate: 7 # PEAT_NODE_QUOTA_PUT_RATE\n")
            && shown.contains("# quota-bytes: no limit (default)\n"),
        "{shown}"
    );
}
