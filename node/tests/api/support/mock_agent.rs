//! A mock of the UDS Remote Agent with the three endpoints that the agent sync polls.

use super::pki::{Authority, Pair};
use futures::stream;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use peat_test_kit::node::wait_until;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

pub(crate) const STATUS: &str = "/status";
pub(crate) const PACKAGES: &str = "/zarfapi.v1.ZarfAPIService/ListPackages";
pub(crate) const PULLED: &str = "/registryapi.v1.RegistryService/ListPulledPackages";

/// The response of an endpoint.
#[derive(Debug, Clone)]
pub(crate) enum Answer {
    Json(Value),
    /// An HTTP status and a body.
    Text(u16, &'static str),
    /// No response.
    Hang,
    /// The start of a body, then an error.
    Truncated,
    /// 64 MiB without a content length.
    Huge,
}

/// The protocol of the agent.
#[derive(Clone)]
pub(crate) enum AgentProtocol {
    /// HTTP/2 with prior knowledge.
    Http2,
    /// HTTP/1.1 only.
    Http1,
    /// HTTP/2 over mutual TLS.
    Tls(Arc<ServerConfig>),
}

impl AgentProtocol {
    /// Mutual TLS with a server certificate from `server_ca`.
    pub(crate) fn tls(server_ca: &Authority, client_ca: &Authority) -> Self {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(client_ca.pem().as_bytes()).unwrap()).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let Pair { chain, key } = server_ca.server();
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let builder = builder.with_client_cert_verifier(verifier.build().unwrap());
        let mut config = builder.with_single_cert(chain, key).unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self::Tls(Arc::new(config))
    }
}

#[derive(Default)]
struct State {
    answers: BTreeMap<&'static str, Answer>,
    request_counts: BTreeMap<String, usize>,
    /// The first byte of each connection.
    first_bytes: Vec<u8>,
}

pub(crate) struct MockAgent {
    pub(crate) address: SocketAddr,
    /// Bound without listening, to reserve the port while the agent is down.
    _port: TcpSocket,
    state: Arc<Mutex<State>>,
    serving: Option<AbortHandle>,
}

impl MockAgent {
    /// An agent that does not listen yet.
    pub(crate) fn stopped(answers: [(&'static str, Answer); 3]) -> Self {
        let port = TcpSocket::new_v4().unwrap();
        // Lets the listener, which has this option too, bind the same port.
        port.set_reuseaddr(true).unwrap();
        port.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let state = State { answers: answers.into(), ..State::default() };
        Self { address: port.local_addr().unwrap(), _port: port, state: Arc::new(Mutex::new(state)), serving: None }
    }

    pub(crate) async fn running(answers: [(&'static str, Answer); 3], protocol: AgentProtocol) -> Self {
        let mut agent = Self::stopped(answers);
        agent.start(protocol).await;
        agent
    }

    pub(crate) async fn start(&mut self, protocol: AgentProtocol) {
        let (listener, state) = (TcpListener::bind(self.address).await.unwrap(), Arc::clone(&self.state));
        let serving = tokio::spawn(async move {
            // Dropped with this task.
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                connections.spawn(serve(stream, protocol.clone(), Arc::clone(&state)));
            }
        });
        self.serving = Some(serving.abort_handle());
    }

    pub(crate) fn stop(&mut self) {
        self.serving.take().unwrap().abort();
    }

    /// The URL without TLS.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn answer(&self, path: &'static str, answer: Answer) {
        self.state().answers.insert(path, answer);
    }

    /// The number of requests to an endpoint.
    pub(crate) fn requests(&self, path: &str) -> usize {
        self.state().request_counts.get(path).copied().unwrap_or_default()
    }

    pub(crate) fn first_bytes(&self) -> Vec<u8> {
        self.state().first_bytes.clone()
    }

    /// Waits until the responses to the next `count` requests were processed: then there was one more request.
    pub(crate) async fn wait_for_polls(&self, path: &str, count: usize) {
        let end = self.requests(path) + count + 1;
        wait_until(path, async || self.requests(path) >= end).await;
    }
}

impl Drop for MockAgent {
    fn drop(&mut self) {
        self.serving.iter().for_each(AbortHandle::abort);
    }
}

/// Serves one connection. Its errors are the client's and are ignored.
async fn serve(stream: TcpStream, protocol: AgentProtocol, state: Arc<Mutex<State>>) {
    let mut first = [0];
    if stream.peek(&mut first).await.is_ok_and(|read| read == 1) {
        state.lock().unwrap().first_bytes.push(first[0]);
    }
    match protocol {
        AgentProtocol::Http2 => serve_http2(stream, state).await,
        AgentProtocol::Http1 => {
            let service = service_fn(move |request| answer(request, Arc::clone(&state)));
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        }
        AgentProtocol::Tls(config) => {
            if let Ok(stream) = TlsAcceptor::from(config).accept(stream).await {
                serve_http2(stream, state).await;
            }
        }
    }
}

async fn serve_http2(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, state: Arc<Mutex<State>>) {
    let service = service_fn(move |request| answer(request, Arc::clone(&state)));
    let _ = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

async fn answer(
    request: Request<Incoming>,
    state: Arc<Mutex<State>>,
) -> Result<Response<BoxBody<Bytes, io::Error>>, Infallible> {
    let path = request.uri().path().to_owned();
    let is_valid = match path.as_str() {
        STATUS => request.method() == "GET",
        _ => request.method() == "POST" && request.headers()["content-type"] == "application/json",
    };
    let answer = {
        let mut state = state.lock().unwrap();
        *state.request_counts.entry(path.clone()).or_default() += 1;
        state.answers.get(path.as_str()).cloned().filter(|_| is_valid).unwrap_or(Answer::Text(404, ""))
    };
    let whole = |text: String| Full::new(Bytes::from(text)).map_err(|never| match never {}).boxed();
    let (status, body) = match answer {
        Answer::Json(value) => (200, whole(value.to_string())),
        Answer::Text(status, text) => (status, whole(text.to_owned())),
        Answer::Hang => std::future::pending().await,
        Answer::Truncated => {
            let begun = Frame::data(Bytes::from_static(b"{\"packages\":["));
            let parts = [Ok(begun), Err(io::ErrorKind::Other.into())];
            (200, StreamBody::new(stream::iter(parts)).boxed())
        }
        Answer::Huge => {
            let part = Bytes::from(vec![b' '; 1 << 20]);
            let parts = (0..64).map(move |_| Ok(Frame::data(part.clone())));
            (200, StreamBody::new(stream::iter(parts)).boxed())
        }
    };
    Ok(Response::builder().status(status).header("content-type", "application/json").body(body).unwrap())
}
