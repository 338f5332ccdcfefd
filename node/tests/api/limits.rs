//! Timeouts, and limits on connections, calls and memory.

use crate::Api;
use crate::support::{JsonClient, metrics::wait_for_metric, silent_peer, tcp_uri, wait_until_closed};
use connectrpc::Protocol;
use connectrpc::client::{CallOptions, ClientConfig, Http2Connection};
use peat_proto::sidecar::peat::sidecar::v1::{ConnectPeerRequest, ListDocumentsRequest, PeatSidecarClient};
use peat_test_kit::node::{KEY, Node, TIMEOUT, put};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

/// Short timeouts.
const SHORT: [&str; 8] = [
    "--http-header-read-timeout-secs",
    "1",
    "--http-max-connection-idle-secs",
    "1",
    "--rpc-default-timeout-secs",
    "2",
    "--rpc-max-timeout-secs",
    "3",
];

/// MiB that concurrent large puts may add to the memory of a node.
const MAX_MEMORY: u64 = 140;

/// The start of an HTTP/2 connection: the preface and an empty SETTINGS frame.
const HTTP2_START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_headers_time_out_while_calls_continue() {
    let api = Api::start(&SHORT).await;
    let began = Instant::now();
    let mut stalled = Vec::new();
    for start in [&b""[..], b"P", b"PRI * HT", b"POST / HTTP/1.1\r\nhost: a"] {
        for _ in 0..8 {
            let mut stream = TcpStream::connect(api.tcp).await.unwrap();
            stream.write_all(start).await.unwrap();
            stalled.push(tokio::spawn(wait_until_closed(stream)));
            let mut stream = UnixStream::connect(api.socket()).await.unwrap();
            stream.write_all(start).await.unwrap();
            stalled.push(tokio::spawn(wait_until_closed(stream)));
        }
    }
    let mut http = JsonClient::tcp(&api).await;
    for n in 0..41 {
        let put = json!({"collection": "c", "docId": n.to_string(), "jsonData": "{}"});
        assert_eq!(http.call("PutDocument", &put).await, (200, json!({})));
    }
    for connection in stalled {
        connection.await.unwrap();
    }
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_is_closed_but_a_silent_stream_is_not() {
    let api = Api::start(&SHORT).await;
    let mut http = JsonClient::unix(&api).await;
    let mut frames = http.subscribe(&json!({"collections": ["quiet"]})).await;
    let mut idle = TcpStream::connect(api.tcp).await.unwrap();
    idle.write_all(HTTP2_START).await.unwrap();
    wait_until_closed(idle).await;
    api.node.put("quiet", "at-last", "{}").await;
    let (flags, event) = tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap();
    assert_eq!(
        (flags, &event["docId"]),
        (0, &json!("at-last")),
        "neither the idle timeout nor a deadline ends a stream"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn header_timeout_spares_idle_kept_alive_connections() {
    let api = Api::start(&["--http-header-read-timeout-secs", "1"]).await;
    let (mut tcp, mut unix) = (JsonClient::tcp(&api).await, JsonClient::unix(&api).await);
    let call = b"POST /peat.sidecar.v1.PeatSidecar/GetStatus HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}";
    for _ in 0..2 {
        assert_eq!(tcp.call("GetStatus", &json!({})).await.0, 200);
        assert_eq!(unix.call("GetStatus", &json!({})).await.0, 200);
        // An incomplete header times out. The idle connections above are silent for longer than that.
        let mut incomplete = TcpStream::connect(api.tcp).await.unwrap();
        incomplete.write_all(b"POST / HTTP/1.1\r\nhost: a").await.unwrap();
        wait_until_closed(incomplete).await;
    }
    assert_eq!(tcp.call("GetStatus", &json!({})).await.0, 200);
    assert_eq!(unix.call("GetStatus", &json!({})).await.0, 200);
    let mut second_header = TcpStream::connect(api.tcp).await.unwrap();
    second_header.write_all(call).await.unwrap();
    let mut answer = [0; 12];
    second_header.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200");
    second_header.write_all(b"POST /peat").await.unwrap();
    wait_until_closed(second_header).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn call_ends_at_its_own_or_the_default_deadline() {
    let api = Api::start(&["--rpc-default-timeout-secs", "1", "--shared-key", KEY]).await;
    let (_socket, address) = silent_peer();
    // Any valid public key.
    let endpoint_id = "4229afe8d9c12d0acfd98cb56d4e2edd0e844442651a70a6995c2ed7ef100684";
    let body = json!({"endpointId": endpoint_id, "addresses": [address]}).to_string();
    let mut http = JsonClient::tcp(&api).await;
    for headers in [&[][..], &[("connect-timeout-ms", "100")]] {
        let (status, answer) = http.json("/peat.sidecar.v1.PeatSidecar/ConnectPeer", headers, body.as_bytes()).await;
        assert_eq!((status, &answer["code"]), (504, &json!("deadline_exceeded")), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requested_deadline_is_capped_in_every_protocol() {
    // More than the default deadline, less than the timeout of a dial.
    const CAP: Duration = Duration::from_secs(2);
    const REQUESTED: Duration = Duration::from_secs(60);
    let flags = ["--rpc-default-timeout-secs", "1", "--rpc-max-timeout-secs", "2"];
    let api = Api::start(&[&flags[..], &["--shared-key", KEY]].concat()).await;
    let uri = tcp_uri(&api);
    let (_socket, address) = silent_peer();
    for protocol in [Protocol::Connect, Protocol::Grpc, Protocol::GrpcWeb] {
        // Sent as `Connect-Timeout-Ms` or `grpc-timeout`.
        let config = ClientConfig::new(uri.clone()).with_protocol(protocol).with_default_timeout(REQUESTED);
        let client = PeatSidecarClient::new(Http2Connection::lazy_plaintext(uri.clone()).shared(4), config);
        // A new peer each time: the dial from the previous call would end during this one.
        let request = ConnectPeerRequest {
            endpoint_id: Node::prepare(&[]).id.clone(),
            addresses: vec![address.clone()],
            ..Default::default()
        };
        let began = Instant::now();
        let error = client.connect_peer(request).await.err().unwrap();
        let took = began.elapsed();
        assert_eq!(error.code.as_str(), "deadline_exceeded", "{protocol:?}: {error}");
        assert!((CAP..REQUESTED / 2).contains(&took), "{protocol:?}: {took:?}");
    }
}

/// Reads `SETTINGS_MAX_CONCURRENT_STREAMS` from the first frame of the node (RFC 9113, 3.4 and 6.5).
async fn max_concurrent_streams(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<u32> {
    const SETTINGS: u8 = 4;
    const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
    stream.write_all(HTTP2_START).await.unwrap();
    let mut head = [0; 9];
    tokio::time::timeout(TIMEOUT, stream.read_exact(&mut head)).await.unwrap().unwrap();
    let [a, b, c, kind, ..] = head;
    assert_eq!(kind, SETTINGS);
    let mut settings = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
    tokio::time::timeout(TIMEOUT, stream.read_exact(&mut settings)).await.unwrap().unwrap();
    let mut settings = settings.chunks_exact(6).map(|setting| setting.split_at(2));
    let (_, value) = settings.find(|(id, _)| *id == MAX_CONCURRENT_STREAMS)?;
    Some(u32::from_be_bytes(value.try_into().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_settings_announce_the_stream_limit() {
    for (flags, limit) in [(&["--http2-max-concurrent-streams", "7"][..], 7), (&[], 128)] {
        let api = Api::start(flags).await;
        let tcp = TcpStream::connect(api.tcp).await.unwrap();
        let unix = UnixStream::connect(api.socket()).await.unwrap();
        assert_eq!([max_concurrent_streams(tcp).await, max_concurrent_streams(unix).await], [Some(limit); 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_over_the_limit_wait() {
    let api = Api::start(&["--http-max-connections", "2"]).await;
    let held = [JsonClient::tcp(&api).await, JsonClient::tcp(&api).await];
    let mut third = JsonClient::tcp(&api).await;
    let mut call = tokio::spawn(async move { third.call("GetStatus", &json!({})).await.0 });
    // Each listener has its own limit.
    let mut unix = JsonClient::unix(&api).await;
    assert_eq!(unix.call("GetStatus", &json!({})).await.0, 200);
    assert!(
        tokio::time::timeout(Duration::from_millis(500), &mut call).await.is_err(),
        "the third connection did not wait"
    );
    drop(held);
    assert_eq!(tokio::time::timeout(TIMEOUT, call).await.unwrap().unwrap(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_large_puts_stay_within_the_memory_budget() {
    const PUTS: usize = 48;
    let api = Api::start(&[]).await;
    let text = format!("{{\"text\":\"{}\"}}", "x".repeat(1_000_000));
    let before = api.node.memory("VmHWM:");
    let client = api.node.client();
    let puts: Vec<_> = (0..PUTS)
        .map(|n| {
            let (client, text) = (client.clone(), text.clone());
            tokio::spawn(async move { put(&client, "large", &n.to_string(), &text).await })
        })
        .collect();
    // A small call on the same connection is not delayed.
    put(&client, "small", "one", "{}").await.unwrap();
    for put in puts {
        put.await.unwrap().unwrap();
    }
    let after = api.node.memory("VmHWM:");
    assert!(after < before + (MAX_MEMORY << 10), "{before} and {after} KiB");
    assert_eq!(api.node.list("large").await.len(), PUTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_list_is_whole_and_the_log_names_the_pages() {
    const IDS: usize = 4_400;
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let ids: Vec<_> = (0..IDS).map(|n| format!("{n:01000}")).collect();
    for ids in ids.chunks(1_000) {
        let edits: Vec<_> = ids.iter().map(|id| json!({"collection": "c", "docId": id, "putJson": "{}"})).collect();
        assert_eq!(http.call("Write", &json!({"edits": edits})).await.0, 200);
    }
    assert_eq!(http.call("ListDocuments", &json!({"collection": "c"})).await.1["docIds"], json!(ids));
    let log = api.node.log();
    assert!(!log.contains("gRPC clients refuse"), "JSON clients have no such limit: {log}");
    let request = ListDocumentsRequest { collection: "c".into(), ..Default::default() };
    let options = CallOptions::default().with_max_message_size(8 << 20);
    let listed = api.node.client().list_documents_with_options(request, options).await.unwrap().into_owned();
    assert_eq!(listed.doc_ids, ids, "a client with a higher limit gets everything");
    let log = api.node.log();
    assert!(log.contains("gRPC clients refuse") && log.contains("peat.node.v1.Node/List"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_counted_by_method_and_code() {
    let (api, admin) = Api::start_with_admin(&[]).await;
    api.call("ListDocuments", &json!({"collection": "a:b"})).await;
    let method = "/peat.sidecar.v1.PeatSidecar/ListDocuments";
    let line = format!(r#"peat_node_api_calls_total{{method="{method}",code="invalid_argument"}} 1"#);
    wait_for_metric(admin, &line).await;
    wait_for_metric(admin, "peat_node_api_exposed 0").await;
}
