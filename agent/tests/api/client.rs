//! Certificates, and clients of the API that present them.

use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use hyper_util::rt::TokioIo;
use peat_proto::agent::peat::agent::v1::AgentClient;
use peat_proto::agent::persys::agent::v1::AgentServiceClient;
use rcgen::string::Ia5String;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::RootCertStore;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::{TcpStream, UnixStream};

/// A certificate authority for the agent and its callers.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, PEM.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for 127.0.0.1, and with `uri` if it is not empty.
    pub(crate) fn issue(&self, uri: &str) -> Identity {
        self.issue_until(uri, SystemTime::now() + Duration::from_secs(3600))
    }

    pub(crate) fn issue_until(&self, uri: &str, end: SystemTime) -> Identity {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        if !uri.is_empty() {
            params.subject_alt_names.push(SanType::URI(Ia5String::try_from(uri).unwrap()));
        }
        (params.not_before, params.not_after) = ((end - Duration::from_secs(7200)).into(), end.into());
        let key = KeyPair::generate().unwrap();
        Identity { certificate: params.signed_by(&key, &self.0).unwrap().pem(), key: key.serialize_pem() }
    }
}

/// Both services of an agent.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) workloads: AgentServiceClient<SharedHttp2Connection>,
    pub(crate) machine: AgentClient<SharedHttp2Connection>,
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
    pub(crate) fn tls(address: SocketAddr, authorities: &[&Authority], identity: Option<&Identity>) -> Self {
        let mut roots = RootCertStore::empty();
        authorities.iter().for_each(|authority| roots.add(authority.0.der().clone()).unwrap());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.unwrap().with_root_certificates(roots);
        let mut config = match identity {
            None => builder.with_no_client_auth(),
            Some(Identity { certificate, key }) => {
                let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
                builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap()
            }
        };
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

    pub(crate) fn unix(path: &Path) -> Self {
        let path = path.to_owned();
        let connect = tower::service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        Self::new(Http2Connection::lazy_with_connector(connect, "http://localhost".parse().unwrap()))
    }
}
