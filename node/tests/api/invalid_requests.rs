//! Invalid requests: their error codes, the fields that the messages name, and random input.

use crate::Api;
use crate::support::{Caller, JsonClient, refusing_server, silent_peer};
use http_body_util::BodyExt as _;
use peat_test_kit::node::TIMEOUT;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::timeout;

const ZEROS: &str = "0000000000000000000000000000000000000000000000000000000000000000";
/// Not a public key, unlike [`ZEROS`].
const TWOS: &str = "0202020202020202020202020202020202020202020202020202020202020202";

/// Method, request, and a part of the expected message.
type Case = (&'static str, Value, &'static str);

/// The cases of each error code. `peer` and `relay` are valid addresses.
fn cases(peer: &str, relay: &str) -> [(&'static str, Vec<Case>); 3] {
    let put = |collection: &str, id: &str, json: &str| json!({"collection": collection, "docId": id, "jsonData": json});
    let long = |length: usize| "n".repeat(length);
    let deep = format!("{}1{}", "{\"a\":".repeat(200), "}".repeat(200));
    let invalid = vec![
        ("PutDocument", put("", "a", "{}"), "collection"),
        ("PutDocument", put("a:b", "c", "{}"), "collection has a `:`: `a:b`"),
        ("PutDocument", put("a\nb", "c", "{}"), "collection"),
        ("PutDocument", put(&long(256), "c", "{}"), "collection"),
        ("PutDocument", put("a", "", "{}"), "doc_id"),
        ("PutDocument", put("a", "x\0y", "{}"), "doc_id"),
        ("PutDocument", put("a", &long(1025), "{}"), "doc_id"),
        ("PutDocument", put("a", "b", ""), "json_data"),
        ("PutDocument", put("a", "b", "{\"a\":\n tru}"), "line 2"),
        ("PutDocument", put("a", "b", "[1]"), "an array"),
        ("PutDocument", put("a", "b", "7"), "a number"),
        ("PutDocument", put("a", "b", "null"), "null"),
        ("PutDocument", put("a", "b", &deep), "json_data"),
        ("PutDocument", put("a", "b", r#"{"a":[1e400]}"#), "json_data: a[0] is 1e400"),
        ("GetDocument", json!({"collection": "a:b", "docId": "c"}), "collection"),
        ("GetDocument", json!({"collection": "a"}), "doc_id"),
        ("DeleteDocument", json!({"docId": "c"}), "collection"),
        ("ListDocuments", json!({}), "collection"),
        ("PutPlatform", json!({}), "platform"),
        ("PutNode", json!({"node": {"name": "x"}}), "node.id"),
        ("PutCell", json!({"cell": {"id": "x\0"}}), "doc_id"),
        ("PutTrack", json!({"track": {"id": "x", "latitude": "NaN"}}), "track.latitude"),
        ("PutCommand", json!({"command": {}}), "command.id"),
        ("ConnectPeer", json!({"endpointId": "xyz", "addresses": [peer]}), "endpoint_id"),
        ("ConnectPeer", json!({"endpointId": TWOS, "addresses": [peer]}), "endpoint_id"),
        ("ConnectPeer", json!({"endpointId": ZEROS}), "addresses"),
        ("ConnectPeer", json!({"endpointId": ZEROS, "addresses": ["nowhere"]}), "addresses[0]"),
        ("ConnectPeer", json!({"endpointId": ZEROS, "relayUrl": relay}), "addresses"),
        ("ConnectPeer", json!({"endpointId": ZEROS, "relayUrl": "a relay"}), "relay_url"),
        (
            "ConnectPeer",
            json!({"endpointId": ZEROS, "addresses": vec![peer; 17]}),
            "addresses has 17 entries, over the limit of 16",
        ),
        ("DisconnectPeer", json!({"endpointId": ""}), "endpoint_id"),
        ("SetCollectionConfig", json!({}), "config"),
        ("SetCollectionConfig", json!({"config": {"collection": ""}}), "collection"),
        ("SetCollectionConfig", json!({"config": {"collection": "peat.collections"}}), "peat.collections"),
        ("SetCollectionConfig", json!({"config": {"collection": "a", "deletionPolicy": 9}}), "config.deletion_policy"),
        ("GetCollectionConfig", json!({"collection": "a:b"}), "collection"),
        (
            "PutDocument",
            json!({"collection": "peat.collections", "docId": "a", "jsonData": "{}"}),
            "SetCollectionConfig",
        ),
        ("DeleteDocument", json!({"collection": "peat.collections", "docId": "a"}), "SetCollectionConfig"),
    ];
    let too_large = vec![
        ("PutDocument", put("a", "b", &format!("{{\"t\":\"{}\"}}", long(4096))), "--max-document-bytes"),
        ("PutTrack", json!({"track": {"id": "x", "classification": long(4096)}}), "track has "),
    ];
    let unimplemented = vec![
        ("SendAttachments", json!({}), "attachments"),
        ("GetAttachmentDistribution", json!({}), "attachments"),
        ("CancelAttachmentDistribution", json!({}), "attachments"),
    ];
    [("invalid_argument", invalid), ("resource_exhausted", too_large), ("unimplemented", unimplemented)]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_invalid_field_has_its_code_and_name() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    let ((_peer_socket, peer), (_relay_socket, relay)) = (silent_peer(), refusing_server());
    let relay = format!("https://{relay}");
    for (transport, mut caller) in Caller::all(&api).await {
        for (code, cases) in cases(&peer, &relay) {
            for (method, request, text) in cases {
                let failure = caller.call(method, request.clone()).await.unwrap_err();
                assert_eq!(failure.code, code, "{transport}: {method} {request}: {}", failure.message);
                assert!(failure.message.contains(text), "{transport}: {method} {request}: {}", failure.message);
            }
        }
        caller.ok("DisconnectPeer", json!({"endpointId": ZEROS})).await;
        caller.ok("GetStatus", json!({})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_cannot_connect_to_itself() {
    let api = Api::start(&[]).await;
    let request = json!({"endpointId": api.node.id, "addresses": [format!("127.0.0.1:{}", api.node.port)]});
    let (status, body) = api.call("ConnectPeer", &request).await;
    assert_eq!((status, &body["code"]), (400, &json!("invalid_argument")), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_request_does_not_end_the_connection() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let put = "/peat.sidecar.v1.PeatSidecar/PutDocument";
    for body in [&b"{"[..], b"not json", b"\xff\xfe", br#"{"collection":7}"#, br#"{"collection":["a"]}"#] {
        let (status, answer) = http.json(put, &[], body).await;
        assert_eq!((status, &answer["code"]), (400, &json!("invalid_argument")), "{answer}");
        assert!(
            answer["message"].as_str().unwrap().contains("line 1 column"),
            "the message has the position: {answer}"
        );
    }
    let (status, answer) = http.json("/peat.sidecar.v1.PeatSidecar/NoSuchMethod", &[], b"{}").await;
    assert_eq!((status, &answer["code"]), (404, &json!("unimplemented")), "{answer}");
    let response = http.post(put, &[("content-type", "text/plain")], b"{}").await;
    assert_eq!(response.status(), 415);
    let mut http = JsonClient::tcp(&api).await;
    let proto = http.post(put, &[("content-type", "application/proto")], &[0xff; 16]).await;
    assert_eq!(proto.status(), 400, "invalid protobuf");
    let mut http = JsonClient::tcp(&api).await;
    let unknown = br#"{"collection":"a","docId":"b","jsonData":"{}","futureField":{"x":1}}"#;
    assert_eq!(http.json(put, &[], unknown).await, (200, json!({})), "unknown fields of newer clients are ignored");
    assert_eq!(http.call("GetStatus", &json!({})).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_request_is_rejected_unread() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    let body = json!({"collection": "a", "docId": "b", "jsonData": "x".repeat(1 << 20)}).to_string();
    for mut http in [JsonClient::tcp(&api).await, JsonClient::unix(&api).await] {
        let (status, answer) = http.json("/peat.sidecar.v1.PeatSidecar/PutDocument", &[], body.as_bytes()).await;
        assert_eq!((status, &answer["code"]), (429, &json!("resource_exhausted")), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn document_at_the_limit_fits_with_escaped_quotes() {
    let api = Api::start(&["--max-document-bytes", "65536"]).await;
    let mut http = JsonClient::tcp(&api).await;
    let list = vec!["\"\""; 65536 / 3 - 4].join(",");
    let json_data = format!("{{\"q\":[{list}]}}");
    assert!(json_data.len() <= 65536 && json_data.len() > 65500, "{}", json_data.len());
    let put = json!({"collection": "tracks", "docId": "b", "jsonData": json_data});
    assert_eq!(http.call("PutDocument", &put).await, (200, json!({})));
    let get = http.call("GetDocument", &json!({"collection": "tracks", "docId": "b"})).await;
    assert_eq!(get.1["jsonData"], json_data);
}

#[tokio::test(flavor = "multi_thread")]
async fn colon_is_allowed_in_ids_only() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let put = |collection: &str, id: &str| json!({"collection": collection, "docId": id, "jsonData": "{}"});
    assert_eq!(http.call("PutDocument", &put("a:b", "c")).await.1["code"], "invalid_argument");
    assert_eq!(http.call("PutDocument", &put("a", "b:c")).await.0, 200);
    let list = |collection: &str| json!({"collection": collection});
    assert_eq!(http.call("ListDocuments", &list("a")).await.1, json!({"docIds": ["b:c"]}));
    assert_eq!(http.call("GetDocument", &json!({"collection": "a", "docId": "b"})).await, (200, json!({})));
}

/// A message in the envelope of a Connect stream.
fn envelope(message: &str) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message.as_bytes()].concat()
}

/// A failure prints its seed.
#[tokio::test(flavor = "multi_thread")]
async fn random_requests_never_cause_internal_errors() {
    const PIECES: [&str; 24] = [
        "{",
        "}",
        "[",
        "]",
        ":",
        ",",
        "\"",
        "\\",
        "\\u0000",
        "\\ud800",
        "null",
        "true",
        "-",
        "1e999",
        "0",
        ".5",
        "18446744073709551616",
        "\"collection\"",
        "\"docId\"",
        "\"jsonData\"",
        "\u{0}",
        "\u{202e}",
        " ",
        "/",
    ];
    let seed = peat_cluster::seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut text = |longest: usize| {
        let count = random.random_range(0..=longest);
        (0..count).map(|_| PIECES[random.random_range(0..PIECES.len())]).collect::<String>()
    };
    let mut requests: Vec<String> = (0..400).map(|_| text(24)).collect();
    requests.extend((0..400).map(|_| {
        let document = format!("{{\"a\":{}}}", text(6));
        json!({"collection": text(4), "docId": text(4), "jsonData": document}).to_string()
    }));
    // Every eighth request, with and without an envelope, and subscriptions with random names and values.
    let mut subscriptions: Vec<(&str, Vec<u8>)> = Vec::new();
    for request in requests.iter().step_by(8) {
        subscriptions.extend([
            ("json", request.clone().into_bytes()),
            ("json", envelope(request)),
            ("proto", envelope(request)),
        ]);
        let query = json!({"not": {"eq": {"field": text(2), "value": text(4)}}});
        subscriptions
            .push(("json", envelope(&json!({"collections": ["stored", text(4)], "query": query}).to_string())));
    }
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    for method in ["PutDocument", "GetDocument", "SetCollectionConfig"] {
        let path = format!("/peat.sidecar.v1.PeatSidecar/{method}");
        for request in &requests {
            let (status, answer) = http.json(&path, &[], request.as_bytes()).await;
            assert!(matches!(status, 200 | 400 | 501), "seed {seed}: {method} {request}: {status} {answer}");
        }
        for request in requests.iter().take(50) {
            let mut http = JsonClient::tcp(&api).await;
            let status = http.post(&path, &[("content-type", "application/proto")], request.as_bytes()).await.status();
            assert!(!status.is_server_error() || status == 501, "seed {seed}: {method} {request}: {status}");
        }
    }
    // The first event of every valid subscription.
    api.node.put("stored", "one", "{}").await;
    for (encoding, body) in subscriptions {
        let kind = format!("application/connect+{encoding}");
        let mut http = JsonClient::tcp(&api).await;
        let response = http.post("/peat.sidecar.v1.PeatSidecar/Subscribe", &[("content-type", &kind)], &body).await;
        let first = timeout(TIMEOUT, response.into_body().frame()).await.unwrap().unwrap().unwrap();
        let answer = String::from_utf8_lossy(first.data_ref().unwrap());
        let is_bug = ["internal", "unknown"].iter().any(|code| answer.contains(&format!(r#""code":"{code}""#)));
        assert!(!is_bug, "seed {seed}: Subscribe {kind} {}: {answer}", String::from_utf8_lossy(&body));
    }
    assert_eq!(http.call("GetStatus", &json!({})).await.0, 200, "seed {seed}");
}
