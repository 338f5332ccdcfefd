//! `GET /peer` on the admin listener: the endpoint id and UDP ports of a node.
//!
//! DNS gives addresses only, and a peer is dialled by its endpoint id. The answer is public, since the UDP port reveals
//! the same. It is not trusted: the handshake of the mesh authenticates the peer.

use bytes::Bytes;
use http::header::HOST;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use peat_node_core::ids::PeerId;
use peat_node_transport::PROTOCOL_VERSIONS;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The path on the admin listener.
pub(crate) const PEER_PATH: &str = "/peer";

/// Timeout of a request, the connection included.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of an answer in bytes. This release sends about 150, later ones may send more.
const MAX_BODY: usize = 4096;

/// Maximum size of the headers of an answer. hyper accepts no lower limit.
const MAX_HEADERS: usize = 8192;

/// How to dial a node. Unknown members are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PeerInfo {
    /// Highest version of the mesh protocol, for information only.
    protocol_version: u16,
    endpoint_id: String,
    /// UDP port of the mesh. That of IPv6 differs if the system chose it.
    #[serde(skip_serializing_if = "Option::is_none")]
    udp_port_v4: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    udp_port_v6: Option<u16>,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("connect")]
    Connect(#[from] std::io::Error),
    #[error("the server does not speak HTTP/1.1")]
    Http(#[from] hyper::Error),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the answer does not describe a peer")]
    Malformed,
    #[error("no answer within {} s", TIMEOUT.as_secs())]
    Timeout,
}

impl FetchError {
    /// The label of metrics.
    pub(super) const fn category(&self) -> &'static str {
        match self {
            Self::Connect(_) => "unreachable",
            Self::Http(_) | Self::Status(_) | Self::Malformed => "other_server",
            Self::Timeout => "silent",
        }
    }
}

impl PeerInfo {
    /// Describes the node `local` with these UDP sockets.
    pub(crate) fn new(local: PeerId, bound: &[SocketAddr]) -> Self {
        let port = |is_wanted: fn(&SocketAddr) -> bool| bound.iter().find(|at| is_wanted(at)).map(SocketAddr::port);
        Self {
            protocol_version: PROTOCOL_VERSIONS.1,
            endpoint_id: local.to_string(),
            udp_port_v4: port(SocketAddr::is_ipv4),
            udp_port_v6: port(SocketAddr::is_ipv6),
        }
    }

    /// Asks the node whose admin listener is at `address`.
    pub(super) async fn fetch(address: SocketAddr) -> Result<Self, FetchError> {
        timeout(TIMEOUT, request(address)).await.map_err(|_| FetchError::Timeout)?
    }

    pub(super) fn endpoint_id(&self) -> &str {
        &self.endpoint_id
    }

    /// The UDP port for addresses of the family of `ip`.
    pub(super) fn port(&self, ip: IpAddr) -> Option<u16> {
        if ip.is_ipv4() { self.udp_port_v4 } else { self.udp_port_v6 }.filter(|port| *port != 0)
    }
}

async fn request(address: SocketAddr) -> Result<PeerInfo, FetchError> {
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = http1::Builder::new().max_buf_size(MAX_HEADERS).handshake(stream).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::get(PEER_PATH).header(HOST, address.to_string()).body(Empty::<Bytes>::new());
    let answer = sender.send_request(request.map_err(|_| FetchError::Malformed)?).await?;
    if answer.status() != StatusCode::OK {
        return Err(FetchError::Status(answer.status()));
    }
    let body = Limited::new(answer.into_body(), MAX_BODY).collect().await.map_err(|_| FetchError::Malformed)?;
    serde_json::from_slice(&body.to_bytes()).map_err(|_| FetchError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// Fetches from a server that sends `answer` and keeps the connection open.
    async fn fetch_answer(answer: String) -> Result<PeerInfo, FetchError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await.unwrap();
            // Fails when the client stops reading a long answer.
            let _ = stream.write_all(answer.as_bytes()).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = server => unreachable!(),
            fetched = PeerInfo::fetch(address) => fetched,
        }
    }

    #[tokio::test]
    async fn only_small_timely_http_answers_are_accepted() {
        let bound = ["0.0.0.0:7", "[::]:8"].map(|text| text.parse().unwrap());
        let info = PeerInfo::new(PeerId([0; 32]), &bound);
        let http =
            |status: &str, body: &str| format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let text = serde_json::to_string(&info).unwrap();
        let fetched = fetch_answer(http("200 OK", &text.replacen('{', "{\"later\":1,", 1))).await.unwrap();
        assert_eq!(fetched, info);
        assert_eq!((fetched.port([10, 0, 0, 1].into()), fetched.port([0u16; 8].into())), (Some(7), Some(8)));
        for (answer, category) in [
            (http("503 Service Unavailable", &text), "other_server"),
            (http("200 OK", "{}"), "other_server"),
            (http("200 OK", &format!("{text}{}", " ".repeat(MAX_BODY))), "other_server"),
            ("220 mail.example ESMTP\r\n".to_owned(), "other_server"),
            (String::new(), "silent"),
        ] {
            assert_eq!(fetch_answer(answer.clone()).await.unwrap_err().category(), category, "{answer}");
        }
    }
}
