//! Clients of every protocol with one interface: requests and responses are proto3 JSON here.

use crate::Api;
use crate::support::json_client::{JsonClient, service_of};
use connectrpc::client::{
    BoxFuture, ClientBody, ClientConfig, ClientTransport, Http2Connection, HttpClient, SharedHttp2Connection,
};
use connectrpc::{ConnectError, Protocol};
use hyper::body::Incoming;
use peat_proto::sidecar::peat::node::v1::{self as node, NodeClient};
use peat_proto::sidecar::peat::sidecar::v1::{self as proto, PeatSidecarClient};
use serde_json::Value;
use std::pin::Pin;

/// An error as a caller sees it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: String,
    pub(crate) message: String,
}

/// One type for both transports, so that the generated clients are compiled once.
#[derive(Clone)]
pub(crate) enum HttpTransport {
    Http2(SharedHttp2Connection),
    Http1(Box<HttpClient>),
}

impl ClientTransport for HttpTransport {
    type ResponseBody = Incoming;
    type Error = ConnectError;

    fn send(
        &self,
        request: http::Request<ClientBody>,
    ) -> BoxFuture<'static, Result<http::Response<Incoming>, ConnectError>> {
        match self {
            Self::Http2(transport) => transport.send(request),
            Self::Http1(transport) => transport.send(request),
        }
    }
}

/// Generated clients of both services.
pub(crate) struct Clients {
    sidecar: PeatSidecarClient<HttpTransport>,
    node: NodeClient<HttpTransport>,
}

impl Clients {
    fn new(transport: HttpTransport, config: ClientConfig) -> Box<Self> {
        let sidecar = PeatSidecarClient::new(transport.clone(), config.clone());
        Box::new(Self { sidecar, node: NodeClient::new(transport, config) })
    }
}

/// A client of `peat.sidecar.v1` over HTTP/2 on TCP.
pub(crate) fn sidecar_client(api: &Api, protocol: Protocol) -> PeatSidecarClient<SharedHttp2Connection> {
    let uri = tcp_uri(api);
    let config = ClientConfig::new(uri.clone()).with_protocol(protocol);
    PeatSidecarClient::new(Http2Connection::lazy_plaintext(uri).shared(4), config)
}

/// A client of `peat.node.v1` over HTTP/2 on TCP.
pub(crate) fn node_client(api: &Api, protocol: Protocol) -> NodeClient<SharedHttp2Connection> {
    let uri = tcp_uri(api);
    let config = ClientConfig::new(uri.clone()).with_protocol(protocol);
    NodeClient::new(Http2Connection::lazy_plaintext(uri).shared(4), config)
}

pub(crate) fn tcp_uri(api: &Api) -> http::Uri {
    api.url().parse().unwrap()
}

/// A client for one protocol, encoding and transport.
pub(crate) enum Caller {
    Typed(Box<Clients>),
    Json(JsonClient),
}

impl Caller {
    /// One client for each supported combination, with its name.
    pub(crate) async fn all(api: &Api) -> Vec<(&'static str, Self)> {
        let tcp = tcp_uri(api);
        let http2 = |protocol| {
            let config = ClientConfig::new(tcp.clone()).with_protocol(protocol);
            (Http2Connection::lazy_plaintext(tcp.clone()).shared(64), config)
        };
        let unix = |protocol| {
            let authority = http::Uri::from_static("http://localhost");
            let config = ClientConfig::new(authority.clone()).with_protocol(protocol);
            (Http2Connection::lazy_unix(api.socket(), authority).shared(64), config)
        };
        let over_http2 = |(transport, config)| Self::Typed(Clients::new(HttpTransport::Http2(transport), config));
        let over_http1 =
            |config| Self::Typed(Clients::new(HttpTransport::Http1(Box::new(HttpClient::plaintext())), config));
        let (transport, config) = http2(Protocol::Connect);
        vec![
            ("gRPC over TCP", over_http2(http2(Protocol::Grpc))),
            ("gRPC over Unix", over_http2(unix(Protocol::Grpc))),
            ("gRPC-Web over HTTP/2", over_http2(http2(Protocol::GrpcWeb))),
            ("gRPC-Web over HTTP/1.1", over_http1(ClientConfig::new(tcp.clone()).with_protocol(Protocol::GrpcWeb))),
            ("Connect proto over HTTP/1.1", over_http1(ClientConfig::new(tcp.clone()))),
            ("Connect proto over Unix HTTP/2", over_http2(unix(Protocol::Connect))),
            ("Connect JSON over HTTP/2", over_http2((transport, config.json()))),
            ("plain JSON over TCP", Self::Json(JsonClient::tcp(api).await)),
            ("plain JSON over Unix", Self::Json(JsonClient::unix(api).await)),
        ]
    }

    /// Calls a method of either service.
    pub(crate) async fn call(&mut self, method: &str, request: Value) -> Result<Value, Failure> {
        match self {
            Self::Typed(clients) => typed(clients, method, request).await,
            Self::Json(http) => match http.call(method, &request).await {
                (200, answer) => Ok(answer),
                (_, error) => Err(Failure {
                    code: error["code"].as_str().unwrap_or_default().to_owned(),
                    message: error["message"].as_str().unwrap_or_default().to_owned(),
                }),
            },
        }
    }

    /// Calls a method and expects success.
    pub(crate) async fn ok(&mut self, method: &str, request: Value) -> Value {
        self.call(method, request).await.unwrap_or_else(|failure| panic!("{method}: {failure:?}"))
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self { code: error.code.as_str().to_owned(), message: error.message.unwrap_or_default() }
    }
}

type Answer<'a> = Pin<Box<dyn Future<Output = Result<Value, Failure>> + Send + 'a>>;

macro_rules! dispatch {
    ($client:expr, $proto:ident, $method:ident, $request:ident,
     [$($name:literal $call:ident $message:ident),* $(,)?]) => {
        match $method {
            // Boxed: a single future with all calls takes minutes to compile.
            $($name => Box::pin(async move {
                let request: $proto::$message = serde_json::from_value($request).unwrap();
                Ok(serde_json::to_value($client.$call(request).await?.into_owned()).unwrap())
            }),)*
            other => panic!("no method {other}"),
        }
    };
}

fn typed<'a>(clients: &'a Clients, method: &str, request: Value) -> Answer<'a> {
    if service_of(method) == "peat.node.v1.Node" {
        return dispatch!(clients.node, node, method, request, [
            "Write" write WriteRequest,
            "Read" read ReadRequest,
            "List" list ListRequest,
            "Aggregate" aggregate AggregateRequest,
            "ListUnsent" list_unsent ListUnsentRequest,
            "ListRefused" list_refused ListRefusedRequest,
            "DiscardRefused" discard_refused DiscardRefusedRequest,
            "GetSiteBundle" get_site_bundle GetSiteBundleRequest,
            "Digest" digest DigestRequest,
            "Peers" peers PeersRequest,
            "AwaitFirstSync" await_first_sync AwaitFirstSyncRequest,
            "Drain" drain DrainRequest,
            "SetRadioSilence" set_radio_silence SetRadioSilenceRequest,
            "SetLogLevel" set_log_level SetLogLevelRequest,
        ]);
    }
    dispatch!(clients.sidecar, proto, method, request, [
        "GetStatus" get_status GetStatusRequest,
        "ConnectPeer" connect_peer ConnectPeerRequest,
        "DisconnectPeer" disconnect_peer DisconnectPeerRequest,
        "ListPeers" list_peers ListPeersRequest,
        "PutDocument" put_document PutDocumentRequest,
        "GetDocument" get_document GetDocumentRequest,
        "DeleteDocument" delete_document DeleteDocumentRequest,
        "ListDocuments" list_documents ListDocumentsRequest,
        "PutPlatform" put_platform PutPlatformRequest,
        "GetPlatforms" get_platforms GetPlatformsRequest,
        "PutNode" put_node PutNodeRequest,
        "GetNodes" get_nodes GetNodesRequest,
        "PutCell" put_cell PutCellRequest,
        "GetCells" get_cells GetCellsRequest,
        "PutTrack" put_track PutTrackRequest,
        "GetTracks" get_tracks GetTracksRequest,
        "PutCommand" put_command PutCommandRequest,
        "GetCommands" get_commands GetCommandsRequest,
        "StartSync" start_sync StartSyncRequest,
        "StopSync" stop_sync StopSyncRequest,
        "GetSyncStats" get_sync_stats GetSyncStatsRequest,
        "SetCollectionConfig" set_collection_config SetCollectionConfigRequest,
        "GetCollectionConfig" get_collection_config GetCollectionConfigRequest,
        "ListCollectionConfigs" list_collection_configs ListCollectionConfigsRequest,
        "SendAttachments" send_attachments SendAttachmentsRequest,
        "GetAttachmentDistribution" get_attachment_distribution GetAttachmentDistributionRequest,
        "CancelAttachmentDistribution" cancel_attachment_distribution CancelAttachmentDistributionRequest,
    ])
}
