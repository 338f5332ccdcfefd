//! Cancelled calls and callers that disappear.

use crate::Api;
use crate::support::wait_until_closed;
use peat_proto::sidecar::peat::sidecar::v1::SubscribeRequest;
use peat_test_kit::node::{TIMEOUT, put};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Frame types and flags (RFC 9113, 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The error code of a cancelled call (RFC 9113, 7).
const CANCEL: u32 = 8;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The headers of a gRPC call of `Subscribe`, in HPACK (RFC 7541) without the dynamic table.
fn headers() -> Vec<u8> {
    // The static table has `:method: POST`, `:scheme: http` and the names of the first three others.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [
        (&b"\x04"[..], "/peat.sidecar.v1.PeatSidecar/Subscribe"),
        (b"\x01", "localhost"),
        (b"\x0f\x10", "application/grpc"),
        (b"\x00\x02te", "trailers"),
    ] {
        block.extend_from_slice(name);
        block.push(value.len() as u8);
        block.extend_from_slice(value.as_bytes());
    }
    block
}

/// An HTTP/2 connection without a client library, which would delay frames and answer pings.
struct RawConnection<S>(S);

impl<S: AsyncRead + AsyncWrite + Unpin> RawConnection<S> {
    /// Subscribes to the collection `kept` on stream 1.
    async fn subscribe(stream: S) -> Self {
        let mut connection = Self(stream);
        // An envelope with a `SubscribeRequest`.
        let kept = frame(DATA, END_STREAM, 1, b"\x00\x00\x00\x00\x06\x0a\x04kept");
        let settings = frame(SETTINGS, 0, 0, &[]);
        connection.send(&[PREFACE, &settings, &frame(HEADERS, END_HEADERS, 1, &headers()), &kept].concat()).await;
        connection.wait_for_frame(HEADERS, 1).await;
        connection
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Reads frames until one of this type arrives on this stream.
    async fn wait_for_frame(&mut self, kind: u8, stream: u32) {
        while timeout(TIMEOUT, self.frame()).await.unwrap() != (kind, stream) {}
    }

    /// Type and stream of the next frame, which must not be GOAWAY.
    async fn frame(&mut self) -> (u8, u32) {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).await.unwrap();
        let [a, b, c, kind, _, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.0.read_exact(&mut payload).await.unwrap();
        assert_ne!(kind, GOAWAY, "{}", String::from_utf8_lossy(&payload));
        (kind, u32::from_be_bytes(stream))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_cancelled_calls_do_not_end_their_connection() {
    // With the subscription, still below the default limit of concurrent streams.
    const CANCELLED: u32 = 100;
    let api = Api::start(&[]).await;
    let mut connection = RawConnection::subscribe(TcpStream::connect(api.tcp).await.unwrap()).await;
    let cancelled = |stream| {
        [frame(HEADERS, END_HEADERS, stream, &headers()), frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes())].concat()
    };
    let mut all: Vec<u8> = (0..CANCELLED).flat_map(|n| cancelled(3 + 2 * n)).collect();
    // The node answers the ping after it has processed all frames before it.
    all.extend(frame(PING, 0, 0, &[0; 8]));
    connection.send(&all).await;
    connection.wait_for_frame(PING, 0).await;
    api.node.put("kept", "one", "{}").await;
    connection.wait_for_frame(DATA, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_without_ping_responses_is_disconnected() {
    let api = Api::start(&["--http2-keepalive-interval-secs", "1", "--http2-keepalive-timeout-secs", "5"]).await;
    let client = api.node.client();
    let request = SubscribeRequest { collections: vec!["kept".into()], ..Default::default() };
    let mut answering = client.subscribe(request).await.unwrap();
    let tcp = RawConnection::subscribe(TcpStream::connect(api.tcp).await.unwrap()).await;
    let unix = RawConnection::subscribe(UnixStream::connect(api.socket()).await.unwrap()).await;
    tokio::join!(wait_until_closed(tcp.0), wait_until_closed(unix.0));
    put(&client, "kept", "one", "{}").await.unwrap();
    let event = timeout(TIMEOUT, answering.message()).await.unwrap().unwrap().unwrap();
    assert_eq!(event.to_owned_message().doc_id, "one", "a caller that answers pings stays connected");
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_survives_thousands_of_dropped_ones() {
    let api = Api::start(&[]).await;
    let client = api.node.client();
    let json = format!("{{\"text\":\"{}\"}}", "x".repeat(4096));
    for n in 0..32 {
        put(&client, "big", &n.to_string(), &json).await.unwrap();
    }
    let subscribe =
        |name: &str| client.subscribe(SubscribeRequest { collections: vec![name.into()], ..Default::default() });
    let mut kept = subscribe("kept").await.unwrap();
    for n in 0..3_000 {
        // The stream is dropped while the node still sends the snapshot.
        let mut dropped = subscribe("big").await.unwrap();
        let first = timeout(TIMEOUT, dropped.message()).await.unwrap().unwrap();
        assert!(first.is_some(), "stream {n}");
    }
    put(&client, "kept", "last", "{}").await.unwrap();
    let last = timeout(TIMEOUT, kept.message()).await.unwrap().unwrap().unwrap();
    assert_eq!(last.to_owned_message().doc_id, "last");
}
