//! A client for the API of the agent: Connect JSON over HTTP/2, in clear text with prior knowledge or by mutual TLS.
//!
//! Each request has a connection of its own. So a request that hangs blocks no other, a restarted agent is reached at
//! once, and new certificates apply to the next request. This is cheap at three requests in ten seconds.

use crate::config::AgentAddress;
use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Timeout of a request, the connection included.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum lifetime of a connection, whatever the agent does. It is a little longer than a request.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(6);

/// Maximum size of an answer in bytes: a thousand packages with 8 KiB of annotations each.
const MAX_BODY: usize = 8 << 20;

/// Maximum size of an error answer in bytes.
const MAX_ERROR_BODY: usize = 4096;

/// An error message from the agent is shortened to this many characters.
const MAX_ERROR_TEXT: usize = 200;

/// A request to the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Endpoint {
    /// Versions and health of the agent.
    Status,
    /// Deployed packages.
    Deployed,
    /// Packages pulled from registries.
    Pulled,
}

impl Endpoint {
    pub(crate) const ALL: [Self; 3] = [Self::Status, Self::Deployed, Self::Pulled];

    /// The label of metrics.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Deployed => "packages",
            Self::Pulled => "pulled_packages",
        }
    }

    const fn path(self) -> &'static str {
        match self {
            Self::Status => "/status",
            Self::Deployed => "/zarfapi.v1.ZarfAPIService/ListPackages",
            Self::Pulled => "/registryapi.v1.RegistryService/ListPulledPackages",
        }
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AgentError {
    /// The agent does not listen, or its host name cannot be resolved.
    #[error("connect")]
    Connect(#[source] io::Error),
    /// One side refused the certificate of the other. The request is never sent in clear text instead.
    #[error("agree on TLS")]
    Tls(#[source] io::Error),
    /// The connection broke, or the server does not speak HTTP/2.
    #[error("talk HTTP/2 with the agent{hint}")]
    Http {
        /// The probable cause.
        hint: &'static str,
        source: Box<dyn Error + Send + Sync>,
    },
    #[error("no answer within {} s", REQUEST_TIMEOUT.as_secs())]
    Timeout,
    #[error("the agent answered {status}{text}")]
    Status {
        status: StatusCode,
        /// Connect code and message, if the agent sent them.
        text: String,
    },
    #[error("the answer has more than {MAX_BODY} bytes")]
    TooLarge,
    /// The answer is not JSON of the expected shape.
    #[error("parse the answer")]
    Unreadable(#[from] serde_json::Error),
}

impl AgentError {
    /// The label of metrics.
    pub(crate) const fn category(&self) -> &'static str {
        match self {
            Self::Connect(_) => "connect",
            Self::Tls(_) => "tls",
            Self::Http { .. } => "http",
            Self::Timeout => "timeout",
            Self::Status { .. } => "status",
            Self::TooLarge => "too_large",
            Self::Unreadable(_) => "unreadable",
        }
    }

    /// Whether the cause most likely affects all endpoints.
    pub(crate) const fn affects_all_endpoints(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::Tls(_) | Self::Http { .. } | Self::Timeout)
    }
}

/// TLS settings, which change with their files, and the name that the agent's certificate must have.
struct Tls {
    config: Arc<ArcSwap<ClientConfig>>,
    server_name: ServerName<'static>,
}

pub(crate) struct AgentClient {
    /// `HOST:PORT`.
    address: String,
    /// None for clear text.
    tls: Option<Tls>,
}

impl std::fmt::Debug for AgentClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AgentClient").field(&self.address).finish()
    }
}

impl AgentClient {
    /// `config`: required for [`AgentAddress::Tls`].
    pub(crate) fn new(address: &AgentAddress, config: Option<Arc<ArcSwap<ClientConfig>>>) -> Self {
        let (address, server_name) = match address {
            AgentAddress::Plaintext(address) => (address, None),
            AgentAddress::Tls { address, name, .. } => (address, Some(name.clone())),
        };
        let tls = config.zip(server_name).map(|(config, server_name)| Tls { config, server_name });
        Self { address: address.clone(), tls }
    }

    /// The body of a successful answer.
    pub(crate) async fn get(&self, endpoint: Endpoint) -> Result<Bytes, AgentError> {
        timeout(REQUEST_TIMEOUT, self.connect_and_get(endpoint)).await.unwrap_or(Err(AgentError::Timeout))
    }

    async fn connect_and_get(&self, endpoint: Endpoint) -> Result<Bytes, AgentError> {
        let stream = TcpStream::connect(&self.address).await.map_err(AgentError::Connect)?;
        stream.set_nodelay(true).map_err(AgentError::Connect)?;
        let Some(Tls { config, server_name }) = &self.tls else {
            let hint = " (does it speak HTTP/1.1 only, or TLS?)";
            return send(stream, self.request(endpoint, "http")?, hint).await;
        };
        let connector = TlsConnector::from(config.load_full());
        let stream = connector.connect(server_name.clone(), stream).await.map_err(AgentError::Tls)?;
        send(stream, self.request(endpoint, "https")?, "").await
    }

    fn request(&self, endpoint: Endpoint, scheme: &str) -> Result<Request<Full<Bytes>>, AgentError> {
        let (method, body) = match endpoint {
            Endpoint::Status => (Method::GET, Bytes::new()),
            Endpoint::Deployed | Endpoint::Pulled => (Method::POST, Bytes::from_static(b"{}")),
        };
        let uri = format!("{scheme}://{}{}", self.address, endpoint.path());
        let request = Request::builder().method(method).uri(uri).header("content-type", "application/json");
        request.body(Full::new(body)).map_err(|source| AgentError::Http { hint: "", source: source.into() })
    }
}

/// Sends one request over `stream`.
async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
    hint: &'static str,
) -> Result<Bytes, AgentError> {
    let http_error = |source: hyper::Error| AgentError::Http { hint, source: source.into() };
    let (mut sender, connection) = http2::handshake(LimitedExecutor, TokioIo::new(stream)).await.map_err(http_error)?;
    LimitedExecutor.execute(connection);
    let response = sender.send_request(request).await.map_err(http_error)?;
    let status = response.status();
    if status.is_success() {
        return read_body(response, MAX_BODY).await;
    }
    let body = read_body(response, MAX_ERROR_BODY).await.ok();
    Err(AgentError::Status { status, text: body.and_then(|body| error_text(&body)).unwrap_or_default() })
}

/// A body over `limit` is refused as early as possible.
async fn read_body(response: Response<Incoming>, limit: usize) -> Result<Bytes, AgentError> {
    let mut body = response.into_body();
    if body.size_hint().lower() > limit as u64 {
        return Err(AgentError::TooLarge);
    }
    // Frames are copied as they arrive, because each keeps a larger read buffer alive. The buffer never grows, which
    // would leave freed copies resident. Its unused pages take no memory.
    let mut bytes = Vec::with_capacity(limit);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|source| AgentError::Http { hint: "", source: source.into() })?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > limit {
            return Err(AgentError::TooLarge);
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes.into())
}

/// Code and message of a Connect error, on one line.
fn error_text(body: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct ConnectError {
        code: String,
        #[serde(default)]
        message: String,
    }
    let ConnectError { code, message } = serde_json::from_slice(body).ok()?;
    let text: String = format!(" ({code}: {message})").chars().take(MAX_ERROR_TEXT).collect();
    Some(text.escape_debug().to_string())
}

/// Runs the tasks of a connection for at most [`CONNECTION_LIFETIME`].
#[derive(Debug, Clone, Copy)]
struct LimitedExecutor;

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for LimitedExecutor {
    fn execute(&self, task: F) {
        tokio::spawn(timeout(CONNECTION_LIFETIME, task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_text_is_one_short_line() {
        assert_eq!(error_text(br#"{"code":"internal","message":"a\nb"}"#).unwrap(), r" (internal: a\nb)");
        assert_eq!(error_text(br#"{"code":"unavailable"}"#).unwrap(), " (unavailable: )");
        let long = format!(r#"{{"code":"internal","message":"{}"}}"#, "x".repeat(2000));
        assert!(error_text(long.as_bytes()).unwrap().len() <= MAX_ERROR_TEXT);
        assert_eq!(error_text(b"<html></html>"), None);
    }
}
