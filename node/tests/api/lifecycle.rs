//! The phases of a node, as status and health checks report them.

use crate::Api;
use crate::support::{Frames, JsonClient, silent_peer};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use peat_node::admin::{self, AdminState};
use peat_node::config::Config;
use peat_node::metrics::Metrics;
use peat_node_api::{ApiMetrics, Listen};
use peat_node_core::ids::PeerId;
use peat_node_messages::NoTraffic;
use peat_node_service::call_memory::CallMemory;
use peat_node_service::handle::NodeHandle;
use peat_proto::sidecar::peat::sidecar::v1::StartSyncRequest;
use peat_test_kit::node::{KEY, Node, TIMEOUT, admin_get, wait_for, wait_until};
use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// API and admin port of a node whose store never opens.
struct StartingNode {
    api: Option<peat_node_api::Api>,
    tcp: std::net::SocketAddr,
    admin: std::net::SocketAddr,
    _stop: tokio_util::sync::DropGuard,
}

impl StartingNode {
    async fn new() -> Self {
        let args = ["peat-node", "--listen", "tcp://127.0.0.1:0"].map(Into::into).to_vec();
        let config = Config::read(peat_node_cli::parse(args, |_| None).unwrap()).unwrap();
        let handle = NodeHandle::starting(PeerId([7; 32]), Arc::new(NoTraffic));
        let calls = Arc::new(ApiMetrics::default());
        let api = peat_node_api::Api::start(
            &config.api,
            peat_node_api::About { node_id: "aurora".into(), restored_at: None, checkpoint_time: Default::default() },
            handle.clone(),
            None,
            calls,
            CallMemory::unlimited(),
        )
        .unwrap();
        let Listen::Tcp(tcp) = api.addresses()[0] else { panic!("no TCP listener") };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let token = tokio_util::sync::CancellationToken::new();
        let admin = AdminState { node: handle, metrics: Arc::new(Metrics::default()) };
        tokio::spawn(admin::serve(listener, admin, token.clone()));
        Self { api: Some(api), tcp, admin: address, _stop: token.drop_guard() }
    }
}

/// Opens a health watch.
async fn watch(http: &mut JsonClient) -> Frames {
    watch_service(http, "peat.sidecar.v1.PeatSidecar").await
}

async fn watch_service(http: &mut JsonClient, service: &str) -> Frames {
    http.open_stream("/grpc.health.v1.Health/Watch", &json!({"service": service})).await
}

async fn next(frames: &mut Frames) -> Option<(u8, Value)> {
    tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn call_of_a_starting_node_ends_before_its_deadline() {
    let mut node = StartingNode::new().await;
    let mut http = JsonClient::to(node.tcp).await;
    let status = http.call("GetStatus", &json!({})).await;
    assert_eq!((status.0, &status.1["phase"]), (200, &json!("NODE_PHASE_INITIALIZING")), "{}", status.1);
    let (tcp, put) = (node.tcp, json!({"collection": "c", "docId": "d", "jsonData": "{}"}));
    let calls = [
        ("PutDocument", put),
        ("GetDocument", json!({"collection": "c", "docId": "d"})),
        ("ListDocuments", json!({"collection": "c"})),
        ("GetNodes", json!({})),
        ("StartSync", json!({})),
    ];
    let calls = calls.map(|(method, request)| async move {
        let (path, request) = (format!("/peat.sidecar.v1.PeatSidecar/{method}"), request.to_string());
        let mut http = JsonClient::to(tcp).await;
        let (status, answer) = http.json(&path, &[("connect-timeout-ms", "5000")], request.as_bytes()).await;
        assert_eq!((status, &answer["code"]), (503, &json!("unavailable")), "{method}: {answer}");
        assert!(answer["message"].as_str().unwrap().contains("starting"), "{answer}");
    });
    futures::future::join_all(calls).await;
    assert!(admin_get(node.admin, "/livez").await.unwrap().starts_with("HTTP/1.1 200"));
    assert!(admin_get(node.admin, "/readyz").await.unwrap().starts_with("HTTP/1.1 503"));
    let mut frames = watch(&mut http).await;
    assert_eq!(next(&mut frames).await, Some((0, json!({"status": "NOT_SERVING"}))));
    // The status stays the same, so the watch has no further event.
    let stopped = node.api.take().unwrap().stop(TIMEOUT);
    let (end, ()) = tokio::join!(next(&mut frames), stopped);
    assert_eq!(end, Some((2, json!({}))));
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watch_reports_the_start_once() {
    let mut node = Node::prepare(&[]);
    let socket = node.socket();
    let watched = async {
        let stream = wait_for("the socket", || async { UnixStream::connect(&socket).await.ok() }).await;
        let mut http = JsonClient::over(stream).await;
        let mut frames = watch(&mut http).await;
        let mut first = next(&mut frames).await;
        if first == Some((0, json!({"status": "NOT_SERVING"}))) {
            first = next(&mut frames).await;
        }
        assert_eq!(first, Some((0, json!({"status": "SERVING"}))));
        (http, frames)
    };
    let ((), (_http, mut frames)) = tokio::join!(node.start(&[]), watched);
    node.signal("TERM");
    assert_eq!(next(&mut frames).await, Some((0, json!({"status": "NOT_SERVING"}))));
    assert_eq!(next(&mut frames).await, Some((2, json!({}))));
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watch_of_an_unknown_service_stays_open() {
    let mut api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let mut frames = watch_service(&mut http, "no.such.Service").await;
    assert_eq!(next(&mut frames).await, Some((0, json!({"status": "SERVICE_UNKNOWN"}))));
    // Only the end of the node ends the watch.
    api.node.signal("TERM");
    assert_eq!(next(&mut frames).await, Some((2, json!({}))));
    assert_eq!(api.node.wait_for_exit().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_wait_for_the_store_to_open() {
    let mut node = Node::started(&[]).await;
    node.shut_down().await;
    let store = BlockedStore::new(&node);
    node.spawn(&[]);
    let socket = node.socket();
    assert_eq!(wait_for("an answer", || phase(&socket)).await, "NODE_PHASE_INITIALIZING");
    let mut writer = JsonClient::over(UnixStream::connect(&socket).await.unwrap()).await;
    let mut reader = JsonClient::over(UnixStream::connect(&socket).await.unwrap()).await;
    let put = json!({"collection": "c", "docId": "d", "jsonData": "{}"});
    let request = json!({"collections": ["c"]});
    let calls = async { tokio::join!(writer.call("PutDocument", &put), reader.subscribe(&request)) };
    // The calls are sent first.
    let ((written, mut events), ()) = tokio::join!(biased; calls, store.unblock());
    assert_eq!(written, (200, json!({})));
    assert_eq!(next(&mut events).await.unwrap().1["docId"], "d");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watch_reports_the_stop_and_does_not_delay_it() {
    let mut api = Api::start(&[]).await;
    let (mut tcp, mut unix) = (JsonClient::tcp(&api).await, JsonClient::unix(&api).await);
    let mut watches = [watch(&mut tcp).await, watch(&mut unix).await];
    for frames in &mut watches {
        assert_eq!(next(frames).await, Some((0, json!({"status": "SERVING"}))));
    }
    api.node.signal("TERM");
    for frames in &mut watches {
        assert_eq!(next(frames).await, Some((0, json!({"status": "NOT_SERVING"}))));
        assert_eq!(next(frames).await, Some((2, json!({}))));
    }
    assert_eq!(api.node.wait_for_exit().await, Some(0));
    let log = api.node.log();
    assert!(!log.contains("calls were still running"), "{log}");
}

/// Blocks the opening of a store: one of its files is replaced by a named pipe.
struct BlockedStore {
    pipe: PathBuf,
    content: Vec<u8>,
}

impl BlockedStore {
    /// `node` must have a store and be stopped.
    fn new(node: &Node) -> Self {
        let pipe = node.data().join("store/format");
        let content = std::fs::read(&pipe).unwrap();
        std::fs::remove_file(&pipe).unwrap();
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
        Self { pipe, content }
    }

    /// Waits until the node opens the store, and unblocks it.
    async fn unblock(self) {
        let mut options = OpenOptions::new();
        // Fails until the node reads the pipe.
        options.write(true).custom_flags(OFlag::O_NONBLOCK.bits());
        let mut pipe = wait_for("the store to be opened", || async { options.open(&self.pipe).ok() }).await;
        std::fs::remove_file(&self.pipe).unwrap();
        pipe.write_all(&self.content).unwrap();
    }
}

/// The phase in `GetStatus`, `None` while the socket does not accept connections.
async fn phase(socket: &Path) -> Option<Value> {
    let mut http = JsonClient::over(UnixStream::connect(socket).await.ok()?).await;
    Some(http.call("GetStatus", &json!({})).await.1["phase"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_every_phase() {
    let mut node = Node::started(&["--auto-sync=false"]).await;
    node.shut_down().await;
    let store = BlockedStore::new(&node);
    node.spawn(&[]);
    let socket = node.socket();
    assert_eq!(wait_for("an answer", || phase(&socket)).await, "NODE_PHASE_INITIALIZING");
    store.unblock().await;
    let next_phase = || async { phase(&socket).await.filter(|phase| phase != "NODE_PHASE_INITIALIZING") };
    assert_eq!(wait_for("the next phase", next_phase).await, "NODE_PHASE_READY");
    node.client().start_sync(StartSyncRequest::default()).await.unwrap();
    assert_eq!(phase(&socket).await.unwrap(), "NODE_PHASE_SYNCING");

    let mut http = JsonClient::over(UnixStream::connect(&socket).await.unwrap()).await;
    let mut frames = watch(&mut http).await;
    assert_eq!(next(&mut frames).await, Some((0, json!({"status": "SERVING"}))));
    let mut stream = UnixStream::connect(&socket).await.unwrap();
    let head = "POST /peat.sidecar.v1.PeatSidecar/GetStatus HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\n\
                content-length: 2\r\nexpect: 100-continue\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n", "the call is running and waits for its body");
    node.signal("TERM");
    assert_eq!(next(&mut frames).await, Some((0, json!({"status": "NOT_SERVING"}))));
    stream.write_all(b"{}").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("NODE_PHASE_SHUTTING_DOWN"), "{answer}");
    assert_eq!(node.wait_for_exit().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn second_interrupt_stops_a_node_that_waits_for_peers() {
    let (_socket, address) = silent_peer();
    let peer = format!("{}@{address}", "cd".repeat(32));
    // Without the second signal it would wait for an hour.
    let mut node = Node::started(&["--shared-key", KEY, "--peer", &peer, "--grace-period-secs", "7200"]).await;
    node.put("c", "only-here", "{}").await;
    node.signal("INT");
    let reason = "the node waits for a peer to store all documents reason=no peer is connected";
    wait_until("the log to say what the node waits for", async || node.log().contains(reason)).await;
    node.signal("INT");
    assert_eq!(node.wait_for_exit().await, Some(130));
    assert!(node.log().contains("the node has shut down"), "{}", node.log());
    node.start(&[]).await;
    assert_eq!(node.get("c", "only-here").await.as_deref(), Some("{}"));
}
