//! People with curl: their first mistakes, and streams as lines of JSON.

use crate::Api;
use crate::support::JsonClient;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use peat_test_kit::node::TIMEOUT;
use serde_json::{Value, json};

const PUT: &str = "/peat.sidecar.v1.PeatSidecar/PutDocument";
const SUBSCRIBE: &str = "/peat.sidecar.v1.PeatSidecar/Subscribe";
const JSON: (&str, &str) = ("content-type", "application/json");
const LINES: (&str, &str) = ("accept", "application/x-ndjson");

#[tokio::test(flavor = "multi_thread")]
async fn error_names_the_cause_and_the_right_form() {
    let api = Api::start(&[]).await;
    let put = r#"{"collection":"t","docId":"1","jsonData":"{}"}"#;
    let form = ("content-type", "application/x-www-form-urlencoded");
    let stream = ("content-type", "application/connect+json");
    let mut http = JsonClient::tcp(&api).await;
    for (verb, path, headers, body, status, words) in [
        ("POST", PUT, &[form][..], put, 415, &["x-www-form-urlencoded", "-H 'content-type: application/json'"][..]),
        ("POST", PUT, &[], put, 415, &["no content type", "-H 'content-type: application/json'"]),
        ("POST", PUT, &[JSON], "", 400, &["no body", "-d '{}'"]),
        ("POST", PUT, &[JSON], r#"{"jsonData":{"a":1}}"#, 400, &["jsonData: ", "as text"]),
        ("GET", PUT, &[], "", 405, &["POST", "PutDocument"]),
        ("put", PUT, &[JSON], put, 405, &["POST", "put"]),
        ("POST", "/PutDocumnt", &[JSON], put, 404, &["PutDocumnt", PUT]),
        ("GET", "/nothing/like/it", &[], "", 404, &["/nothing/like/it", "/SERVICE/METHOD"]),
        ("POST", SUBSCRIBE, &[JSON], "{}", 415, &["Subscribe is a stream", "-H 'accept: application/x-ndjson'"]),
        ("POST", SUBSCRIBE, &[JSON, LINES], "", 400, &["no body"]),
        ("POST", PUT, &[("content-type", "application/grpc")], put, 505, &["gRPC needs HTTP/2", "HTTP/1.1"]),
    ] {
        let response = http.send(verb, path, headers, body.as_bytes()).await;
        assert_eq!(response.status().as_u16(), status, "{verb} {path}");
        assert_eq!(response.headers()["content-type"], "application/json", "{verb} {path}");
        let error: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
        let message = error["message"].as_str().unwrap();
        assert!(error["code"].is_string() && words.iter().all(|word| message.contains(word)), "{verb} {path}: {error}");
    }
    let enveloped = http.post(PUT, &[stream], b"\0\0\0\0\x02{}").await.into_body().collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&enveloped).contains("PutDocument is no stream"), "{enveloped:?}");
    let charset = ("content-type", "application/json; charset=utf-8");
    assert_eq!(http.post(PUT, &[charset], put.as_bytes()).await.status(), 200);
}

/// The next line of a stream, which the node sends by itself.
async fn line(body: &mut Incoming) -> Value {
    let frame = tokio::time::timeout(TIMEOUT, body.frame()).await.unwrap().unwrap().unwrap();
    let line = frame.into_data().unwrap();
    assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1), "{line:?}");
    serde_json::from_slice(&line).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_lines_of_json_if_accepted() {
    let api = Api::start(&[]).await;
    let subscribe = async |request: &[u8]| JsonClient::tcp(&api).await.post(SUBSCRIBE, &[JSON, LINES], request).await;
    let mut refused = subscribe(br#"{"collections":["a:b"]}"#).await.into_body();
    assert_eq!(line(&mut refused).await["error"]["code"], "invalid_argument");
    let response = subscribe(br#"{"collections":["feed"]}"#).await;
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["content-type"], "application/x-ndjson");
    let mut events = response.into_body();
    for id in ["one", "two"] {
        api.node.put("feed", id, r#"{"a":"\n"}"#).await;
        let event = line(&mut events).await;
        assert_eq!((&event["docId"], &event["jsonData"]), (&json!(id), &json!(r#"{"a":"\n"}"#)));
    }
    api.node.signal("TERM");
    assert_eq!(line(&mut events).await["error"]["code"], "unavailable");
    assert!(events.frame().await.is_none(), "the error is the last line");
}
