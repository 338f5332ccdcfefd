//! Clients and mock servers for the tests of this suite.

mod clients;
mod json_client;
pub(crate) mod mesh;
pub(crate) mod metrics;
pub(crate) mod mock_agent;
pub(crate) mod subscription;

pub(crate) use clients::{Caller, Failure, node_client, sidecar_client, tcp_uri};
pub(crate) use json_client::{Frames, JsonClient, fill};
pub(crate) use peat_test_kit::{node::peat_node, pki};

use peat_test_kit::node::TIMEOUT;
use std::net::UdpSocket;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpSocket;

/// The address of a UDP socket that never answers, for peers that cannot be reached.
pub(crate) fn silent_peer() -> (UdpSocket, String) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// The address of a TCP socket that refuses connections.
pub(crate) fn refusing_server() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// Waits until the node closes a connection. A reset counts too.
pub(crate) async fn wait_until_closed(mut stream: impl AsyncRead + Unpin) {
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.unwrap();
}
