//! `Subscribe` over every protocol.

use super::clients::{Failure, sidecar_client};
use super::json_client::JsonClient;
use crate::Api;
use connectrpc::Protocol;
use peat_proto::sidecar::peat::sidecar::v1::SubscribeRequest;
use peat_test_kit::node::TIMEOUT;
use serde_json::Value;
use tokio::sync::mpsc;

/// Every transport that the tests subscribe over.
pub(crate) const TRANSPORTS: [Transport; 4] =
    [Transport::Grpc, Transport::GrpcWeb, Transport::Connect, Transport::Json];

#[derive(Debug, Clone, Copy)]
pub(crate) enum Transport {
    Grpc,
    GrpcWeb,
    /// Connect with protobuf messages.
    Connect,
    /// Connect JSON over HTTP/1.1 on the Unix socket, without connectrpc.
    Json,
}

impl Transport {
    /// The protocol for connectrpc, `None` for the plain JSON client.
    pub(crate) const fn protocol(self) -> Option<Protocol> {
        match self {
            Self::Grpc => Some(Protocol::Grpc),
            Self::GrpcWeb => Some(Protocol::GrpcWeb),
            Self::Connect => Some(Protocol::Connect),
            Self::Json => None,
        }
    }
}

/// The events of a subscription in proto3 JSON, and the error that ended it.
pub(crate) struct Events(mpsc::Receiver<Result<Value, Failure>>);

impl Events {
    /// Returns after the response headers.
    pub(crate) async fn subscribe(api: &Api, transport: Transport, request: Value) -> Self {
        tokio::time::timeout(TIMEOUT, Self::open(api, transport, request)).await.expect("headers")
    }

    async fn open(api: &Api, transport: Transport, request: Value) -> Self {
        let (events, receiver) = mpsc::channel(16);
        match transport.protocol() {
            Some(protocol) => rpc(api, protocol, request, events).await,
            None => {
                let mut http = JsonClient::unix(api).await;
                let mut frames = http.subscribe(&request).await;
                let reader = events.clone();
                let read = async move {
                    while let Some((flags, value)) = frames.next().await {
                        let text = |part: &str| value["error"][part].as_str().unwrap_or_default().to_owned();
                        let event = match flags {
                            0 => Ok(value),
                            _ => Err(Failure { code: text("code"), message: text("message") }),
                        };
                        if events.send(event).await.is_err() {
                            return;
                        }
                    }
                    drop(http);
                };
                // Stops with the receiver: a test may kill the node after that.
                tokio::spawn(async move {
                    tokio::select! { () = read => {}, () = reader.closed() => {} }
                });
            }
        }
        Self(receiver)
    }

    pub(crate) async fn item(&mut self) -> Result<Value, Failure> {
        tokio::time::timeout(TIMEOUT, self.0.recv()).await.unwrap().unwrap()
    }

    /// The next event as `collection/id`, with `-` before a delete.
    pub(crate) async fn next(&mut self) -> String {
        let event = self.item().await.unwrap();
        let name = format!("{}/{}", event["collection"].as_str().unwrap(), event["docId"].as_str().unwrap());
        match event["changeType"].as_str().unwrap() {
            "CHANGE_TYPE_UPSERT" => {
                assert!(event["jsonData"].is_string(), "{event}");
                name
            }
            "CHANGE_TYPE_DELETE" => {
                assert!(event.get("jsonData").is_none(), "{event}");
                format!("-{name}")
            }
            other => panic!("{other}"),
        }
    }
}

async fn rpc(api: &Api, protocol: Protocol, request: Value, events: mpsc::Sender<Result<Value, Failure>>) {
    let client = sidecar_client(api, protocol);
    let request: SubscribeRequest = serde_json::from_value(request).unwrap();
    let mut stream = client.subscribe(request).await.unwrap();
    tokio::spawn(async move {
        loop {
            let event = match stream.message().await {
                Ok(Some(event)) => Ok(serde_json::to_value(event.to_owned_message()).unwrap()),
                Ok(None) => return,
                Err(error) => Err(error.into()),
            };
            let failed = event.is_err();
            if events.send(event).await.is_err() || failed {
                return;
            }
        }
    });
}
