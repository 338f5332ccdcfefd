//! Unary gRPC calls on bare HTTP/2, the same for node and etcd.
//!
//! A full client takes about as much processor time as the server, so on a small machine it would limit the rate.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use std::net::Ipv4Addr;
use tokio::net::TcpStream;

/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// One connection to a server on this machine.
#[derive(Debug)]
pub(super) struct Connection(SendRequest<Bytes>);

impl Connection {
    pub(super) async fn open(port: u16) -> Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Sends an encoded message, and returns the encoded answer. Fails unless the status is OK.
    pub(super) async fn call(&self, path: &str, message: &[u8]) -> Result<Vec<u8>> {
        let request = http::Request::post(format!("http://localhost{path}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, mut body) = self.0.clone().ready().await?.send_request(request, false)?;
        body.send_data([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat().into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        let mut answer = Vec::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            answer.extend_from_slice(&data);
        }
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        ensure!(trailers.get("grpc-status").is_some_and(|status| status == "0"), "call {path}: {trailers:?}");
        Ok(answer.get(PREFIX_BYTES..).context("no message in the answer")?.to_vec())
    }
}
