//! Clients of the agent's API.

use crate::pki::{self, Authority, Pair};
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use hyper_util::rt::TokioIo;
use peat_proto::agent::peat::agent::v1::AgentClient;
use peat_proto::agent::persys::agent::v1::AgentServiceClient;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpStream;

/// Both services of an agent.
#[derive(Clone)]
pub struct Client {
    pub workloads: AgentServiceClient<SharedHttp2Connection>,
    pub machine: AgentClient<SharedHttp2Connection>,
}

impl Client {
    fn new(connection: Http2Connection) -> Self {
        let connection = connection.shared(64);
        let config = ClientConfig::new("http://localhost".parse().unwrap()).with_protocol(Protocol::Grpc);
        Self {
            workloads: AgentServiceClient::new(connection.clone(), config.clone()),
            machine: AgentClient::new(connection, config),
        }
    }

    /// Connects at the first call.
    pub fn tls(address: SocketAddr, authorities: &[&Authority], identity: Option<&Pair>) -> Self {
        let mut config = pki::client(authorities, identity);
        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let connect = tower::service_fn(move |_| {
            let connector = connector.clone();
            async move {
                let stream = TcpStream::connect(address).await?;
                connector.connect("127.0.0.1".try_into().unwrap(), stream).await.map(TokioIo::new)
            }
        });
        Self::new(Http2Connection::lazy_with_connector(connect, "http://localhost".parse().unwrap()))
    }

    pub fn plain(address: SocketAddr) -> Self {
        Self::new(Http2Connection::lazy_plaintext(format!("http://{address}").parse().unwrap()))
    }

    pub fn unix(path: &Path) -> Self {
        Self::new(Http2Connection::lazy_unix(path.to_owned(), "http://localhost".parse().unwrap()))
    }
}
