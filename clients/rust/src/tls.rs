//! TLS to a node, and the token that is sent.
//!
//! Only the CAs of `--api-ca` are trusted, not those of the system.

use crate::{Options, OptionsError, given};
use futures::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper_util::rt::TokioIo;
use peat_files::tls::read_client_config;
use peat_files::token::{self, Scope};
use peat_files::{FileError, FileSource, text};
use rustls::ClientConfig;
use rustls_pki_types::{InvalidDnsNameError, ServerName};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The `authorization` of every call, from the first token of `--api-token-file` that is not only for the registry; none without the flag.
pub(crate) fn authorization(options: &Options) -> Result<Option<HeaderValue>, OptionsError> {
    let Some(path) = given(options.token_file.as_ref()) else { return Ok(None) };
    let wrong = |reason: &str| wrong("api-token-file", path, reason);
    let text = File::open(path).and_then(text::read).map_err(|error| wrong(&format!("cannot be read: {error}")))?;
    let token = token::parse(&text).find(|line| !matches!(line, Ok((_, Scope::Pull | Scope::Push))));
    let (token, _) = token.ok_or_else(|| wrong("has no token for the API"))?.map_err(|reason| wrong(&reason))?;
    let header = HeaderValue::from_str(&format!("Bearer {token}"));
    let mut header = header.map_err(|error| wrong(&error.to_string()))?;
    header.set_sensitive(true);
    Ok(Some(header))
}

/// Connects to one server over TLS, for a client of HTTP/2.
#[derive(Debug, Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    /// As `TcpStream` takes it.
    address: String,
}

impl Connector {
    /// `uri`: `https://HOST:PORT`; the certificate must be for `HOST`.
    ///
    /// # Errors
    /// No certificate can be for `HOST`.
    pub fn new(mut config: ClientConfig, uri: &Uri) -> Result<Self, InvalidDnsNameError> {
        let host = uri.host().unwrap_or_default();
        let port = uri.port_u16().unwrap_or_default();
        let name = ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned())?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { config: Arc::new(config), name, address: format!("{host}:{port}") })
    }

    async fn connect(self) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(self.config).connect(self.name, stream).await.map(TokioIo::new)
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}

/// Connects to the node at `uri`.
pub(crate) fn connector(options: &Options, uri: &Uri) -> Result<Connector, OptionsError> {
    Connector::new(config(options)?, uri).map_err(|_| {
        OptionsError::new("api", format!("`{}` cannot be in a certificate", uri.host().unwrap_or_default()))
    })
}

fn config(options: &Options) -> Result<ClientConfig, OptionsError> {
    let Some(ca) = given(options.ca.as_ref()) else {
        return Err(OptionsError::new(
            "api-ca",
            "is needed with https://: name the PEM file of the CA that signed the node's certificate",
        ));
    };
    let file = |flag, path: &str| FileSource::new(flag, path.as_ref());
    let identity = match (given(options.certificate.as_ref()), given(options.key.as_ref())) {
        (None, None) => None,
        (Some(cert), Some(key)) => Some([file("api-cert", cert), file("api-key", key)]),
        (Some(_), None) => return Err(OptionsError::new("api-key", "is needed with --api-cert")),
        (None, Some(_)) => return Err(OptionsError::new("api-cert", "is needed with --api-key")),
    };
    read_client_config(&file("api-ca", ca), identity).map_err(|error| match error {
        FileError::Content { flag, path, reason } => wrong(flag, &path.to_string_lossy(), &reason),
        other => OptionsError::new("api", other.to_string()),
    })
}

fn wrong(flag: &'static str, path: &str, reason: &str) -> OptionsError {
    OptionsError::new(flag, format!("{path} {reason}"))
}
