//! Traces: which spans an OTLP collector gets, and outages of the collector.

use crate::Api;
use crate::support::{JsonClient, metrics::scrape, peat_node, refusing_server};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::trace::v1::Span;
use peat_test_kit::node::{KEY, wait_for};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

/// An OTLP collector that keeps all spans, each with its resource attributes.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            let attributes = format!("{:?}", resource.resource);
            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(spans.map(|span| (attributes.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Starts the server and returns its endpoint.
    async fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(self.clone()));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        endpoint
    }

    /// Waits for the span `name`.
    async fn span(&self, name: &str) -> (String, Span) {
        wait_for(name, || async { self.0.lock().unwrap().iter().find(|(_, span)| span.name == name).cloned() }).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_continue_the_trace_of_their_caller() {
    let collector = Collector::default();
    let endpoint = collector.serve().await;
    let peer = Api::start(&["--shared-key", KEY]).await;
    let flags = ["--shared-key", KEY, "--peer", &peer.node.address(), "--otlp-endpoint", &endpoint];
    let mut api = Api::start(&flags).await;
    let caller = ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let put = br#"{"collection":"f","docId":"a","jsonData":"{}"}"#;
    let (status, _) =
        JsonClient::tcp(&api).await.json("/peat.sidecar.v1.PeatSidecar/PutDocument", &[caller], put).await;
    assert_eq!(status, 200);
    let (resource, span) = collector.span("/peat.sidecar.v1.PeatSidecar/PutDocument").await;
    assert!(resource.contains("peat-node") && resource.contains(&api.node.id), "{resource}");
    assert_eq!(span.trace_id, 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes());
    assert_eq!(span.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
    assert!(span.end_time_unix_nano > span.start_time_unix_nano);
    assert!(format!("{:?}", span.attributes).contains("\"ok\""), "{:?}", span.attributes);
    assert!(format!("{:?}", span.attributes).contains("\"connect_rpc\""), "{:?}", span.attributes);
    // The test waited for the start of the node by gRPC.
    let (_, polled) = collector.span("/peat.sidecar.v1.PeatSidecar/GetStatus").await;
    assert!(format!("{:?}", polled.attributes).contains("rpc.grpc.status_code"), "{:?}", polled.attributes);
    peer.node.put("f", "b", "{}").await;
    collector.span("sync").await;
    api.call("GetDocument", &serde_json::json!({"collection": "f", "docId": "a"})).await;
    api.node.shut_down().await;
    collector.span("/peat.sidecar.v1.PeatSidecar/GetDocument").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_have_no_request_data_and_respect_sampling() {
    let collector = Collector::default();
    let endpoint = collector.serve().await;
    let mut api = Api::start(&["--shared-key", KEY, "--otlp-endpoint", &endpoint]).await;
    let mut http = JsonClient::tcp(&api).await;
    let token = ("authorization", "Bearer secret-token");
    let state = ("tracestate", "vendor=secret-state");
    let sampled = ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let not_sampled = ("traceparent", "00-1bf7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00");
    let put = br#"{"collection":"secret-collection","docId":"secret-id","jsonData":"{\"a\":\"secret-value\"}"}"#;
    for trace in [sampled, not_sampled] {
        let (status, _) = http.json("/peat.sidecar.v1.PeatSidecar/PutDocument", &[token, trace, state], put).await;
        assert_eq!(status, 200);
    }
    let (status, _) = http.json("/peat.sidecar.v1.PeatSidecar/DeleteDocument", &[token], b"{\"secret-field\":1}").await;
    assert_eq!(status, 400);
    api.node.shut_down().await;
    let spans = format!("{:?}", collector.0.lock().unwrap());
    assert!(spans.contains("PutDocument") && spans.contains("DeleteDocument"), "{spans}");
    for secret in ["secret", KEY] {
        assert!(!spans.contains(secret), "{secret}: {spans}");
    }
    let count = |trace: u128| {
        let spans = collector.0.lock().unwrap();
        spans.iter().filter(|(_, span)| span.trace_id == trace.to_be_bytes()).count()
    };
    assert_eq!(count(0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c), 1, "{spans}");
    assert_eq!(count(0x1bf7_6519_16cd_43dd_8448_eb21_1c80_319c), 0, "{spans}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_collector_delays_nothing() {
    // The kernel accepts connections, but nothing answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (_socket, refusing) = refusing_server();
    for collector in [refusing, silent.local_addr().unwrap().to_string()] {
        let endpoint = format!("http://{collector}");
        let (mut api, admin) = Api::start_with_admin(&["--otlp-endpoint", &endpoint]).await;
        let dropped = "peat_node_spans_total{outcome=\"dropped\"} ";
        wait_for("a first batch to be dropped", || async {
            api.node.put("f", "a", "{}").await;
            scrape(admin).await.filter(|text| text.contains(dropped)).map(drop)
        })
        .await;
        for id in 0..500 {
            api.node.put("f", &id.to_string(), "{}").await;
        }
        assert_eq!(api.node.get("f", "499").await.as_deref(), Some("{}"));
        assert_eq!(api.node.log().matches("the collector takes no traces").count(), 1, "one line for each outage");
        let began = Instant::now();
        api.node.shut_down().await;
        assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
    }
}

#[test]
fn invalid_collector_address_exits_with_64() {
    let (_socket, address) = refusing_server();
    for endpoint in [format!("https://{address}"), format!("http://name:secret@{address}"), address] {
        let output = peat_node(&["--print-config", "--otlp-endpoint", &endpoint]).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(64), "{error}");
        assert_eq!(error, "peat-node: --otlp-endpoint: is not http://HOST:PORT (IPv6 in brackets)\n");
    }
}

#[test]
fn collector_can_be_set_in_the_config_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("peat.yaml");
    let (_socket, address) = refusing_server();
    std::fs::write(&file, format!("otlp-endpoint: http://{address}\n")).unwrap();
    let print = |args: &[&str]| {
        let output = peat_node(args).arg("--print-config").output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        printed.lines().find(|line| line.contains("otlp-endpoint")).unwrap().to_owned()
    };
    let named = print(&["--config", file.to_str().unwrap()]);
    assert!(named.contains(&format!("http://{address}")), "{named}");
    assert!(!print(&[]).contains("http"), "{}", print(&[]));
}
