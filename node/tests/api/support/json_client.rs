//! A JSON client on plain HTTP/1.1, without connectrpc.

use crate::Api;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// A client with one kept-alive connection.
pub(crate) struct JsonClient(SendRequest<Full<Bytes>>);

impl JsonClient {
    pub(crate) async fn tcp(api: &Api) -> Self {
        Self::to(api.tcp).await
    }

    pub(crate) async fn to(address: std::net::SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.unwrap()).await
    }

    pub(crate) async fn unix(api: &Api) -> Self {
        Self::over(UnixStream::connect(api.socket()).await.unwrap()).await
    }

    pub(crate) async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends a POST request.
    pub(crate) async fn post(&mut self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Incoming> {
        self.send("POST", path, headers, body).await
    }

    /// Sends a request.
    pub(crate) async fn send(
        &mut self,
        verb: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response<Incoming> {
        self.0.ready().await.unwrap();
        let mut request = Request::builder().method(verb).uri(path).header("host", "localhost");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.0.send_request(request.body(Full::new(Bytes::copy_from_slice(body))).unwrap()).await.unwrap()
    }

    /// Calls a method of either service. Returns the HTTP status and the body.
    pub(crate) async fn call(&mut self, method: &str, body: &Value) -> (u16, Value) {
        self.json(&format!("/{}/{method}", service_of(method)), &[], body.to_string().as_bytes()).await
    }

    /// Sends a POST request with a JSON body. Returns the HTTP status and the body.
    pub(crate) async fn json(&mut self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> (u16, Value) {
        let headers = [&[("content-type", "application/json")], headers].concat();
        let response = self.post(path, &headers, body).await;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    /// Calls `Subscribe`. Returns after the response headers.
    pub(crate) async fn subscribe(&mut self, request: &Value) -> Frames {
        self.open_stream("/peat.sidecar.v1.PeatSidecar/Subscribe", request).await
    }

    /// Calls a streaming method over Connect JSON. Returns after the response headers.
    pub(crate) async fn open_stream(&mut self, path: &str, request: &Value) -> Frames {
        let json = request.to_string();
        let frame = [&[0][..], &(json.len() as u32).to_be_bytes(), json.as_bytes()].concat();
        let response = self.post(path, &[("content-type", "application/connect+json")], &frame).await;
        assert_eq!(response.status(), 200);
        Frames::new(response)
    }
}

/// Writes the documents `0000`, `0001`, …, each with its number.
pub(crate) async fn fill(http: &mut JsonClient, collection: &str, ids: impl Iterator<Item = usize>) {
    let put = |id| json!({"collection": collection, "docId": format!("{id:04}"), "putJson": format!("{{\"n\":{id}}}")});
    let edits: Vec<Value> = ids.map(put).collect();
    for edits in edits.chunks(500) {
        let (status, answer) = http.call("Write", &json!({"edits": edits})).await;
        assert_eq!(status, 200, "{answer}");
        assert!(answer["results"].as_array().unwrap().iter().all(|result| result["version"].is_string()), "{answer}");
    }
}

/// The service of a method.
pub(crate) fn service_of(method: &str) -> &'static str {
    match method {
        "Write" | "Read" | "Watch" | "List" | "Digest" | "Peers" | "AwaitFirstSync" | "Drain" | "SetLogLevel"
        | "Aggregate" | "ListUnsent" | "ListRefused" | "DiscardRefused" | "GetSiteBundle" | "SetRadioSilence" => {
            "peat.node.v1.Node"
        }
        _ => "peat.sidecar.v1.PeatSidecar",
    }
}

/// The frames of a Connect stream.
pub(crate) struct Frames {
    body: Incoming,
    buffer: Vec<u8>,
}

impl Frames {
    pub(crate) fn new(response: Response<Incoming>) -> Self {
        Self { body: response.into_body(), buffer: Vec::new() }
    }

    /// Flags and JSON of the next frame, `None` at the end of the body.
    pub(crate) async fn next(&mut self) -> Option<(u8, Value)> {
        loop {
            if let Some((head, rest)) = self.buffer.split_at_checked(5) {
                let length = u32::from_be_bytes(head[1..].try_into().unwrap()) as usize;
                if rest.len() >= length {
                    let frame = (head[0], serde_json::from_slice(&rest[..length]).unwrap());
                    self.buffer.drain(..5 + length);
                    return Some(frame);
                }
            }
            let data = self.body.frame().await?.unwrap().into_data().unwrap();
            self.buffer.extend(data);
        }
    }
}
