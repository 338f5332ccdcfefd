//! Remote write between real Prometheus servers, the OpenTelemetry SDK, and the answers of both listeners.

use crate::harness::{Bridge, cut, node, restore, wait_for_equal};
use crate::servers::{Server, prometheus, prometheus_with};
use crate::streams::{Collector, Sender, http};
use axum::Router;
use axum::response::Html;
use axum::routing::post;
use http::{HeaderMap, StatusCode, Uri};
use peat_cluster::or_skip;
use peat_cluster::packages::Packages;
use peat_test_kit::node::Node;
use peat_test_kit::pki::{Authority, Files};
use peat_test_kit::port::free_address;
use peat_test_kit::{shell, wait_for};
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const GUIDE: &str = "docs/bridge/telemetry.md";

const SDK: Packages = Packages {
    name: "python-opentelemetry",
    files: &[("requirements.txt", include_str!("sdk/requirements.txt"))],
    install: Packages::PIP,
};

/// The guide, with the addresses and the token file of one test.
struct Guide {
    page: String,
    /// The site's listener for remote write.
    listen: SocketAddr,
    _files: Files,
}

impl Guide {
    fn read(hub_prometheus: SocketAddr, collector: &Collector) -> Self {
        let files = Files::new();
        let listen = free_address();
        let page = shell::read(GUIDE)
            .replace("127.0.0.1:9201", &listen.to_string())
            .replace("127.0.0.1:4318", &free_address().to_string())
            .replace("prometheus:9090", &hub_prometheus.to_string())
            .replace("https://otel.example:4318", &format!("http://{}/otlp", collector.address))
            .replace("/etc/peat-bridge/token", &files.write("token", "quince\n"));
        Self { page, listen, _files: files }
    }

    fn yaml_after(&self, text: &str) -> &str {
        shell::block(&self.page, text, "yaml")
    }

    /// The environment variables for OpenTelemetry, which the text names.
    fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.page.split('`').filter(|code| code.starts_with("OTEL_")).filter_map(|code| code.split_once('='))
    }
}

/// The samples of the first series of a range query.
async fn samples(server: &Server, query: &str) -> Vec<Value> {
    let url =
        url::Url::parse_with_params(&format!("http://{}/api/v1/query", server.address), [("query", query)]).unwrap();
    let answer: Value =
        serde_json::from_slice(&http().get(url).send().await.unwrap().bytes().await.unwrap()).unwrap_or_default();
    answer["data"]["result"][0]["values"].as_array().cloned().unwrap_or_default()
}

/// A request with one sample of the series `old`, as one literal of Snappy.
fn old_sample(days: u64) -> Vec<u8> {
    let field = |tag: u8, content: &[u8]| [&[tag << 3 | 2, content.len() as u8], content].concat();
    let mut sample = [&[9][..], &1_f64.to_le_bytes(), &[16]].concat();
    prost::encoding::encode_varint((UNIX_EPOCH.elapsed().unwrap().as_secs() - days * 86_400) * 1000, &mut sample);
    let request =
        field(1, &[field(1, &[field(1, b"__name__"), field(2, b"old")].concat()), field(2, &sample)].concat());
    [&[request.len() as u8, (request.len() as u8 - 1) << 2], &request[..]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn graph_of_a_ship_has_no_gap_after_an_outage() {
    let page = shell::read(GUIDE);
    let Some(hub_server) = prometheus(shell::block(&page, "accept old samples", "yaml")).await else { return };
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let guide = Guide::read(hub_server.address, &Collector::start().await);
    let listen = guide.listen;
    let ship_bridge = Bridge::ready(&ship, guide.yaml_after("## At the site")).await;
    let hub_bridge = Bridge::ready(&hub, guide.yaml_after("## At the hub")).await;
    let config = format!(
        "{}    queue_config: {{batch_send_deadline: 200ms}}
scrape_configs: [{{job_name: bridge, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]}}]",
        guide.yaml_after("Point Prometheus"),
        ship_bridge.admin()
    );
    let Some(ship_server) = prometheus(&config).await else { return };
    let query = "peat_bridge_up[1h]";
    let wait_for_samples = async |server, count| {
        wait_for("samples", async || Some(samples(server, query).await).filter(|all| all.len() >= count).ok_or("fewer"))
            .await
    };
    let before = wait_for_samples(&hub_server, 1).await.len();
    assert!(!samples(&hub_server, "peat_bridge_up{site='aurora'}[1h]").await.is_empty());
    cut(&ship).await;
    let during = wait_for_samples(&ship_server, before + 5).await;
    let request =
        http().post(format!("http://{listen}/api/v1/write")).header("content-encoding", "snappy").body(old_sample(3));
    assert_eq!(request.header("content-type", "application/x-protobuf").send().await.unwrap().status(), 204);
    restore(&ship).await;
    // Remote write begins with the samples after its own start.
    let at_hub = async || samples(&hub_server, query).await;
    let first = at_hub().await.remove(0);
    let expected: Vec<Value> = during.into_iter().skip_while(|sample| *sample != first).collect();
    assert!(expected.len() >= 5);
    wait_for_equal("the samples of the outage", expected.clone(), async || {
        at_hub().await.into_iter().take(expected.len()).collect::<Vec<_>>()
    })
    .await;
    wait_for_equal("the old sample", 1, async || samples(&hub_server, "old[4d]").await.len()).await;
    assert_eq!(hub_bridge.metric("rejected_total", "receive/prometheus").await, 0);

    let version_2 = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    let request = http().post(format!("http://{listen}/api/v1/write")).header("content-type", version_2);
    assert_eq!(request.send().await.unwrap().status(), 415);
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_answers_as_otlp_demands() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "").await;
    let noise: Vec<u8> = (0..100_000).flat_map(|_| uuid::Uuid::new_v4().into_bytes()).collect();
    for (path, content_type, body, status, answer) in [
        ("traces", "application/x-protobuf", vec![0; 3 << 20], 200, Some("")),
        ("metrics", "application/json; charset=utf-8", b"{}".to_vec(), 200, Some("{}")),
        ("traces", "application/x-protobuf", noise, 413, None),
        ("logs", "text/plain", Vec::new(), 415, None),
        ("other", "application/json", Vec::new(), 404, None),
    ] {
        let request = http().post(format!("http://{}/v1/{path}", sender.address)).header("content-type", content_type);
        let response = request.body(body).send().await.unwrap();
        assert_eq!(response.status(), status, "{path} {content_type}");
        if let Some(answer) = answer {
            assert!(content_type.starts_with(response.headers()["content-type"].to_str().unwrap()));
            assert_eq!(response.text().await.unwrap(), answer);
        }
    }
    let mut socket = tokio::net::TcpStream::connect(sender.address).await.unwrap();
    let head = "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 6000000\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
    drop(socket);
    assert_eq!(sender.bridge.metric("lost_total", "send/otlp").await, 2);
    assert_eq!(sender.bridge.process.end("TERM"), Some(0));
    assert!(!sender.bridge.process.log().contains("stopping before"));
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_of_a_program_that_exits_during_an_outage_arrive() {
    let Some(sdk) = or_skip(SDK.ensure().await) else { return };
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let collector = Collector::start().await;
    let guide = Guide::read(free_address(), &collector);
    let _hub_bridge = Bridge::ready(&hub, guide.yaml_after("## At the hub")).await;
    let mut ship_bridge = Bridge::ready(&ship, guide.yaml_after("## At the site")).await;
    cut(&ship).await;
    let mut python = Command::new(sdk.join("venv/bin/python"));
    assert!(guide.variables().any(|(name, _)| name.ends_with("_ENDPOINT")), "the SDK would use its default port");
    python.env_clear().envs(guide.variables());
    peat_test_kit::run(python.args(["-c", include_str!("sdk/spans.py")]));
    ship_bridge.kill_and_spawn();
    restore(&ship).await;
    let spans = async || {
        let mut numbers = std::collections::BTreeSet::new();
        for (headers, body) in &collector.requests.lock().unwrap().taken {
            assert_eq!(headers["content-type"], "application/x-protobuf");
            assert_eq!(headers["x-scope-orgid"], "aurora");
            assert_eq!(headers["authorization"], "Bearer quince");
            numbers.extend(String::from_utf8_lossy(body).split("stroke-").skip(1).map(|rest| rest[..4].to_owned()));
        }
        numbers.len()
    };
    wait_for_equal("all spans", 1000, spans).await;
}

/// The bridge of a hub whose server has these `routes`. `more`: further fields of `receive`.
async fn hub_with(node: &Node, routes: Router, path: &str, more: &str) -> Bridge {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!("otlp: {{receive: {{url: 'http://{}{path}', {more}}}}}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, routes).await });
    Bridge::ready(node, &config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_url_is_waited_for_and_a_signal_that_the_server_lacks_is_quarantined() {
    let node = node(None, &[]).await;
    let answer =
        format!(r#"{{"partialSuccess":{{"errorMessage":"{}","rejectedDataPoints":"7"}}}}"#, "x".repeat(500_000));
    let mut hub_bridge = hub_with(&node, Router::new().route("/v1/metrics", post(answer)), "/typo", "").await;
    let sender = Sender::start(&node, "aurora", "").await;
    assert_eq!(sender.post("{}").await, 200);
    let metrics =
        http().post(format!("http://{}/v1/metrics", sender.address)).header("content-type", "application/json");
    assert_eq!(metrics.body("{}").send().await.unwrap().status(), 200);
    hub_bridge.wait_for_readiness("404").await;
    hub_bridge.process.end("TERM");
    hub_bridge.spawn_with("/typo", "");
    hub_bridge.wait_for_metric("carried_total", "receive/otlp", 1).await;
    assert!(hub_bridge.run(&["rejected", "otlp"]).contains("404 Not Found to /v1/logs"));
    assert_eq!(hub_bridge.metric("lost_total", "receive/otlp").await, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_a_server_repeats_are_hidden() {
    for (username, shown) in [("", "Bearer ***"), ("username: peat,", "Basic ***")] {
        let node = node(None, &[]).await;
        let files = Files::new();
        let echo = async |uri: Uri, headers: HeaderMap| (StatusCode::BAD_REQUEST, format!("{uri} {headers:?}"));
        let more =
            format!("{username} headers: {{Key: quince-2}}, password_file: {}", files.write("token", "quince-3"));
        let hub_bridge = hub_with(&node, Router::new().fallback(echo), "/?key=quince-1", &more).await;
        assert_eq!(Sender::start(&node, "aurora", "").await.post("{}").await, 200);
        hub_bridge.wait_for_metric("rejected_total", "receive/otlp", 1).await;
        let output = hub_bridge.run(&["rejected", "otlp"]) + &hub_bridge.process.log();
        assert!(output.contains(shown) && !output.contains("quince"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn login_page_is_no_delivery() {
    let node = node(None, &[]).await;
    let routes = Router::new().route("/v1/logs", post("{}")).fallback(Html("<h1>Log in</h1>"));
    let mut hub_bridge = hub_with(&node, routes, "/portal", "").await;
    assert_eq!(Sender::start(&node, "aurora", "").await.post("{}").await, 200);
    hub_bridge.wait_for_readiness("a web page").await;
    hub_bridge.process.end("TERM");
    hub_bridge.spawn_with("/portal", "");
    hub_bridge.wait_for_metric("carried_total", "receive/otlp", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_paths_of_prometheus_are_no_delivery() {
    let Some(server) = prometheus("").await else { return };
    let node = node(None, &[]).await;
    let listen = free_address();
    let _sender = Bridge::ready(&node, &format!("site: aurora\nprometheus: {{send: {{listen: '{listen}'}}}}")).await;
    let mut path = "/api/v1/labels";
    let receive = format!("prometheus: {{receive: {{url: 'http://{}{path}'}}}}", server.address);
    let mut hub = Bridge::ready(&node, &receive).await;
    let request = http().post(format!("http://{listen}/api/v1/write")).header("content-encoding", "snappy");
    let request = request.header("content-type", "application/x-protobuf").body(old_sample(0));
    assert_eq!(request.send().await.unwrap().status(), 204);
    for (problem, next) in [("the result of a query", "/api/v1/write/"), ("its final address", "/api/v1/write")] {
        hub.wait_for_readiness(problem).await;
        hub.process.kill();
        hub.spawn_with(path, next);
        path = next;
    }
    wait_for_equal("the sample", 1, async || samples(&server, "old[1h]").await.len()).await;
}

async fn post_remote_write(listen: SocketAddr, encoding: &str, body: Vec<u8>) -> StatusCode {
    let request = http().post(format!("http://{listen}/api/v1/write")).header("content-encoding", encoding);
    request.header("content-type", "application/x-protobuf").body(body).send().await.unwrap().status()
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_vmagent_reach_prometheus_and_other_encodings_are_refused() {
    let Some(server) = prometheus("").await else { return };
    let node = node(None, &[]).await;
    let listen = free_address();
    let _sender = Bridge::ready(&node, &format!("site: aurora\nprometheus: {{send: {{listen: '{listen}'}}}}")).await;
    let _hub =
        Bridge::ready(&node, &format!("prometheus: {{receive: {{url: 'http://{}/api/v1/write'}}}}", server.address))
            .await;
    let body = zstd::bulk::compress(&old_sample(0)[2..], 1).unwrap();
    assert_eq!(post_remote_write(listen, "gzip", body.clone()).await, 415);
    assert_eq!(post_remote_write(listen, "zstd", body).await, 204);
    wait_for_equal("the sample", 1, async || samples(&server, "old[1h]").await.len()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_500_quarantines_a_remote_write_only_after_a_later_one_has_arrived() {
    let node = node(None, &[]).await;
    let requests = Arc::new(AtomicUsize::new(0));
    let taken = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&taken);
    // The outage outlasts the five attempts for the first request, and one for the second.
    let answer = async move |body: String| {
        if requests.fetch_add(1, Ordering::Relaxed) < 6 || body == "bad" {
            return StatusCode::INTERNAL_SERVER_ERROR;
        }
        list.lock().unwrap().push(body);
        StatusCode::NO_CONTENT
    };
    let listen = free_address();
    let _sender = Bridge::ready(&node, &format!("site: aurora\nprometheus: {{send: {{listen: '{listen}'}}}}")).await;
    for body in ["1", "2", "bad", "3"] {
        assert_eq!(post_remote_write(listen, "snappy", body.into()).await, 204);
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!("prometheus: {{receive: {{url: 'http://{}'}}}}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, Router::new().fallback(answer)).await });
    let hub = Bridge::spawned(&node.api_url(), &config, &[]);
    hub.wait_for_metric("carried_total", "receive/prometheus", 3).await;
    assert_eq!(*taken.lock().unwrap(), ["1", "2", "3", "3"]);
    let rejected: Value = serde_json::from_str(&hub.run(&["rejected", "prometheus"])).unwrap();
    assert_eq!(rejected["text"], "bad");
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_is_too_large_arrives_in_parts_beside_an_item_that_never_fits() {
    let node = node(None, &[]).await;
    let taken = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&taken);
    let answer = async move |headers: HeaderMap, body: bytes::Bytes| {
        let json: Value = match headers.get("content-encoding") {
            Some(_) => serde_json::from_reader(flate2::read::GzDecoder::new(&body[..])).unwrap(),
            None => serde_json::from_slice(&body).unwrap(),
        };
        let records = json["resourceLogs"][0]["scopeLogs"][0]["logRecords"].as_array().unwrap();
        if records.len() > 2 || records.contains(&0.into()) {
            return StatusCode::PAYLOAD_TOO_LARGE;
        }
        list.lock().unwrap().extend(records.clone());
        StatusCode::OK
    };
    let hub_bridge = hub_with(&node, Router::new().fallback(answer), "", "").await;
    let body = r#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [1, 2, 0, 3, 4, 5]}]}]}"#;
    assert_eq!(Sender::start(&node, "aurora", "").await.post(body).await, 200);
    hub_bridge.wait_for_metric("rejected_total", "receive/otlp", 1).await;
    assert_eq!(*taken.lock().unwrap(), [1, 2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_certificate_file_applies_without_a_restart() {
    let files = Files::new();
    let authority = Authority::new("servers");
    let pair = authority.server();
    let tls = format!("cert_file: {}, key_file: {}", files.write("chain", &pair.chain), files.write("key", &pair.key));
    let web = files.write("web", &format!("tls_server_config: {{{tls}}}"));
    let Some(server) = prometheus_with("", &[&format!("--web.config.file={web}")]).await else { return };
    let node = node(None, &[]).await;
    let listen = free_address();
    let _sender = Bridge::ready(&node, &format!("site: aurora\nprometheus: {{send: {{listen: '{listen}'}}}}")).await;
    let trusted = files.write("trusted", &Authority::new("other").pem());
    let receive = format!("url: 'https://{}/api/v1/write', tls: {{ca_file: {trusted}}}", server.address);
    let hub = Bridge::ready(&node, &format!("prometheus: {{receive: {{{receive}}}}}")).await;
    assert_eq!(post_remote_write(listen, "snappy", old_sample(0)).await, 204);
    hub.wait_for_readiness("invalid peer certificate").await;
    files.write("trusted", &authority.pem());
    hub.wait_for_metric("carried_total", "receive/prometheus", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_a_request_that_the_server_refuses_in_part() {
    let node = node(None, &[]).await;
    let routes = Router::new().route("/v1/logs", post(r#"{"partialSuccess":{"rejectedLogRecords":"7"}}"#));
    let mut hub_bridge = hub_with(&node, routes, "", "").await;
    let sender = Sender::start(&node, "aurora", "").await;
    assert_eq!(sender.post("{}").await, 200);
    hub_bridge.wait_for_metric("carried_total", "receive/otlp", 1).await;
    assert_eq!(hub_bridge.process.end("TERM"), Some(0));
    let status = hub_bridge.run(&["status"]);
    assert!(status.contains(": 1 messages were") && status.contains("refused in part"), "{status}");
}
