//! Files with curl.

use super::{CHUNK, content, node, put, wait_for_state};
use peat_cluster::apt;
use peat_test_kit::node::Node;
use peat_test_kit::run;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// The head of the response, in lower case, and its body.
async fn curl(node: &Node, path: &str, args: &[&str]) -> (String, Vec<u8>) {
    let mut curl = Command::new(apt::tool("curl").await.unwrap());
    curl.current_dir(node.dir())
        .args(["-sS", "--path-as-is", "-D", "-", "-o", "body", "--unix-socket"])
        .arg(node.socket());
    fs::write(node.dir().join("body"), "").unwrap();
    let head = run(curl.args(args).arg(format!("http://localhost/files{path}")));
    (head.to_lowercase(), fs::read(node.dir().join("body")).unwrap())
}

#[tokio::test]
async fn curl_puts_lists_and_reads_ranges() {
    let node = node("wanted", &[], &[]).await;
    let bytes = content(5 * CHUNK, 1);
    fs::write(node.dir().join("page.html"), &bytes).unwrap();
    let (_, body) = curl(&node, "/b/", &["-T", "page.html", "-H", "content-type: text/html"]).await;
    let put_file: Value = serde_json::from_slice(&body).unwrap();
    let sha256 = run(Command::new("sha256sum").arg(node.dir().join("page.html")))[..64].to_owned();
    assert!(put_file["name"] == "b/page.html" && put_file["sha256"] == sha256, "{put_file}");

    let (head, body) = curl(&node, "/b/page.html", &["-r", &format!("{}-{}", CHUNK - 1, 2 * CHUNK)]).await;
    assert!(body == bytes[CHUNK - 1..=2 * CHUNK]);
    for line in [" 206 ", "content-range: bytes 262143-524288/1310720", "content-type: text/html", "policy: sandbox"] {
        assert!(head.contains(line), "{line} in {head}");
    }
    assert!(curl(&node, "/b/page.html", &["-I"]).await.0.contains("content-length: 1310720"));
    assert!(curl(&node, "/b/page.html", &["-H", &format!("if-none-match: \"{sha256}\"")]).await.0.contains(" 304 "));

    ["a", "b/z", "c"].into_iter().for_each(|name| put(&node, name, b"", &[]));
    for (query, expected) in [
        ("?prefix=b/&limit=1", json!([["b/page.html"], "b/page.html"])),
        ("?prefix=b/&limit=1&after=b/page.html", json!([["b/z"], null])),
        ("?prefix=c&after=a", json!([["c"], null])),
        ("?prefix=a&after=b", json!([[], null])),
    ] {
        let page: Value = serde_json::from_slice(&curl(&node, query, &[]).await.1).unwrap();
        let names: Vec<_> = page["files"].as_array().unwrap().iter().map(|file| &file["name"]).collect();
        assert_eq!(json!([names, page["next"]]), expected, "{query}");
    }
}

#[tokio::test]
async fn put_without_a_body_keeps_the_content_and_replaces_all_parameters() {
    let node = node("wanted", &[], &[]).await;
    put(&node, "a", b"text", &["--to", "*", "--content-type", "text/plain"]);
    let before = super::info(&node, "a").unwrap();
    let path = format!("/a?priority=critical&sha256={}", before["sha256"].as_str().unwrap());
    let (_, without_body) = curl(&node, &path, &["-X", "PUT", "-H", "content-length: 0"]).await;
    let (_, with_body) = curl(&node, &path, &["-T", "in"]).await;
    let after: Value = serde_json::from_slice(&without_body).unwrap();
    assert!(after["size"] == 4 && after["priority"] == "critical" && after["targets"] != before["targets"], "{after}");
    assert_eq!(after, serde_json::from_slice::<Value>(&with_body).unwrap());
}

#[tokio::test]
async fn wrong_requests_say_why_and_store_nothing() {
    let tokens = tempfile::NamedTempFile::new().unwrap();
    fs::write(&tokens, "0123456789abcdef0123456789abcdef\n").unwrap();
    let node = node("wanted", &[], &[]).await;
    let put = ["-X", "PUT", "-d", "text"];
    for (path, args, status, words) in [
        ("/a/../b", &put[..], 400, "`..`"),
        ("/%ff", &put, 400, "UTF-8"),
        ("/a?priority=soon", &put, 400, "priority: is not `bulk`"),
        ("/a?tll=5", &put, 400, "tll"),
        (&format!("/a?sha256={}", "0".repeat(64)), &put, 400, "not the expected one"),
        ("/a", &["-X", "PUT", "-H", "if-none-match: *"], 400, "if-none-match"),
        ("/a", &["-X", "PUT", "-H", "content-length: 99999999999"], 413, "16 GiB"),
        ("/a", &["-d", "text"], 405, "curl -T"),
        ("/a", &["-X", "PUT", "-H", "origin: https://other.example"], 403, "--api-cors-origin"),
        ("/a", &[], 404, "no such file"),
    ] {
        let (head, body) = curl(&node, path, args).await;
        let body = String::from_utf8(body).unwrap();
        assert!(head.contains(&format!(" {status} ")) && body.contains(words), "{path} {args:?}: {head}{body}");
    }
    assert!(node.list("peat.files").await.is_empty() && super::stored(&node).is_empty());

    let mut guarded =
        Node::prepare(&["--files", "all", "--api-auth", "all", "--api-token-file", tokens.path().to_str().unwrap()]);
    guarded.spawn(&[]);
    peat_test_kit::node::wait_until("the socket", async || guarded.socket().exists()).await;
    assert!(curl(&guarded, "/", &[]).await.0.contains(" 401 "));
    assert!(curl(&guarded, "/", &["--oauth2-bearer", "0123456789abcdef0123456789abcdef"]).await.0.contains(" 200 "));
}

#[tokio::test]
async fn read_of_a_missing_file_says_what_is_missing() {
    let mut source = node("wanted", &[], &[]).await;
    let reader = node("wanted", &[&source], &[]).await;
    put(&source, "a", b"text", &[]);
    wait_for_state(&reader, "a", "elsewhere").await;
    source.kill();
    assert!(curl(&reader, "/a", &["-I"]).await.0.contains("peat-file-state: elsewhere"));
    let (head, _) = curl(&reader, "/a?wait=0", &[]).await;
    assert!(
        head.contains(" 503 ") && head.contains("peat-file-progress: 0/4") && head.contains("retry-after"),
        "{head}"
    );
    source.start(&["--peer", &reader.address()]).await;
    wait_for_state(&reader, "a", "here").await;
}
