//! The gRPC API: `persys.agent.v1`, `peat.agent.v1`, health and reflection.
//!
//! There are two listeners: a port for schedulers, with TLS and roles, and a Unix socket for commands on this machine.

mod access;
mod http;
mod load;
mod registration;
mod services;
#[cfg(test)]
mod tests;
mod tls;

pub(crate) use http::{accept_tls, serve};

pub use registration::Identity;
pub(crate) use services::STRICT_LABELS_HEADER;

use crate::config::{ApiConfig, DEFAULT_SOCKET};
use crate::manager::Manager;
use crate::metrics::Metrics;
use access::{Access, PeerCertificates};
use connectrpc::{ConnectRpcService, PeerAddr, Router};
use connectrpc_reflection::{ReflectionError, Reflector};
use futures::FutureExt as _;
use http::accept;

use hyper::Request;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use peat_files::{Checked, FileError, WatchedFiles};
use peat_proto::agent::DESCRIPTOR_SET;
use peat_proto::agent::peat::agent::v1::{AGENT_SERVICE_NAME, AgentExt};
use peat_proto::agent::persys::agent::v1::{AGENT_SERVICE_SERVICE_NAME, AgentServiceExt};
use peat_proto::sidecar::DESCRIPTOR_SET as HEALTH_DESCRIPTOR_SET;
use peat_proto::sidecar::grpc::health::v1::HEALTH_SERVICE_NAME;
use peat_serve::grpc_health;
use peat_serve::socket::{self, SocketError, SocketFile};
use registration::Registration;
use rustls_pki_types::CertificateDer;
use services::Services;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tls::{Credentials, Tls, TlsFiles};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;

/// Only the user of the agent, mostly root, may connect to the socket.
const SOCKET_MODE: u32 = 0o600;

/// Why the API cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// Another process has the port.
    #[error(
        "--grpc-port: {0} is used by another process, perhaps a Peat node: choose another port for one of them, such as \
         --grpc-port 50052"
    )]
    PortInUse(SocketAddr),
    /// A scheduler could not call the agent.
    #[error("--register-with needs the port that --grpc-enabled=false closes")]
    NoPort,
    /// The port cannot be opened.
    #[error("--grpc-addr: listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The socket cannot be opened.
    #[error("--socket: listen on {}", path.display())]
    Socket {
        /// The path.
        path: PathBuf,
        /// The cause.
        source: SocketError,
    },
    /// A file of `--tls-*` cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The compiled descriptors cannot be used for reflection.
    #[error("read the compiled descriptors")]
    Reflection(#[from] ReflectionError),
}

/// The open listeners of the API. Callers connect and wait until [`Listeners::serve`].
#[derive(Debug)]
pub struct Listeners {
    config: ApiConfig,
    /// None: `--grpc-enabled false`.
    port: Option<TcpListener>,
    address: SocketAddr,
    socket: Option<(UnixListener, SocketFile)>,
    tls: Option<(Arc<Tls>, TlsFiles)>,
    registration: Option<Registration>,
}

impl Listeners {
    /// Opens the port and the socket, and reads the files of `--tls-*`.
    ///
    /// # Errors
    /// [`ApiError`]; then none is open.
    pub async fn open(config: ApiConfig) -> Result<Self, ApiError> {
        if !config.grpc_enabled {
            let address = config.address();
            let socket = open_socket(config.socket.as_deref())?;
            let none = config.register_with.is_none().then_some(()).ok_or(ApiError::NoPort);
            return none.map(|()| Self { config, port: None, address, socket, tls: None, registration: None });
        }
        let tls = config.tls_enabled.then(|| Credentials::open(&config)).transpose()?;
        let tls = tls.map(|(files, credentials)| (Arc::new(Tls::new(credentials)), files));
        let address = config.address();
        let failed = |source| listen_error(address, source);
        let port = TcpListener::bind(address).await.map_err(failed)?;
        let address = port.local_addr().map_err(failed)?;
        let socket = open_socket(config.socket.as_deref())?;
        Ok(Self { config, port: Some(port), address, socket, tls, registration: None })
    }

    /// The address for schedulers, with the port that the system chose for port 0.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes the agent register as this machine while it serves, if `--register-with` names a scheduler.
    #[must_use]
    pub fn registering(self, identity: Identity) -> Self {
        Self { registration: Registration::new(&self.config, self.address, identity), ..self }
    }

    /// Answers calls.
    ///
    /// # Errors
    /// [`ApiError::Reflection`], for bugs only.
    pub fn serve(self, manager: Arc<Manager>, metrics: Arc<Metrics>) -> Result<Api, ApiError> {
        let Self { config, port, socket, tls, registration, .. } = self;
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let (tls, files) = tls.unzip();
        let access = Access { tls: tls.clone(), is_role_required: config.require_role };
        if let Some((tls, files)) = tls.clone().zip(files) {
            tasks.spawn(follow(tls, files, Arc::clone(&metrics), stop.clone()));
        }
        let version = config.reported_version.unwrap_or_else(|| env!("CARGO_PKG_VERSION").to_owned());
        let load = load::measure();
        let is_registered = registration.is_some();
        if let Some(registration) = registration {
            let run = registration.run(Arc::clone(&manager), load.clone(), version.clone());
            tasks.spawn(stop.clone().run_until_cancelled_owned(run).map(drop));
        }
        let services = Services { manager, metrics, load, version, is_registered, stop: stop.clone() };
        let service = ConnectRpcService::new(router(services)?);
        let (socket, socket_file) = socket.unzip();
        if let Some(socket) = socket {
            let service = TowerToHyperService::new(service.clone());
            tasks.spawn(serve(UnixListenerStream::new(socket), move |_| service.clone(), stop.clone()));
        }
        let service = TowerToHyperService::new(service.with_interceptor(access));
        match (port, tls) {
            (None, _) => {}
            (Some(port), Some(tls)) => {
                let service = move |stream: &TlsStream<TcpStream>| {
                    let (stream, session) = stream.get_ref();
                    WithPeer::new(service.clone(), stream, session.peer_certificates())
                };
                tasks.spawn(serve(accept_tls(port, move || tls.current().config), service, stop.clone()));
            }
            (Some(port), None) => {
                let service = move |stream: &TcpStream| WithPeer::new(service.clone(), stream, None);
                tasks.spawn(serve(accept(port), service, stop.clone()));
            }
        }
        Ok(Api { stop, tasks, _socket_file: socket_file })
    }
}

/// A port that is in use has its own error, because the user can choose another.
fn listen_error(address: SocketAddr, source: io::Error) -> ApiError {
    match source.kind() {
        io::ErrorKind::AddrInUse => ApiError::PortInUse(address),
        _ => ApiError::Listen { address, source },
    }
}

/// A service whose requests carry the address and the certificates of their caller.
struct WithPeer<S> {
    service: S,
    address: Option<PeerAddr>,
    certificates: PeerCertificates,
}

impl<S> WithPeer<S> {
    fn new(service: S, stream: &TcpStream, certificates: Option<&[CertificateDer<'static>]>) -> Self {
        let certificates = PeerCertificates(certificates.unwrap_or_default().into());
        Self { service, address: stream.peer_addr().ok().map(PeerAddr), certificates }
    }
}

impl<S: Service<Request<Incoming>>> Service<Request<Incoming>> for WithPeer<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<Incoming>) -> S::Future {
        request.extensions_mut().insert(self.certificates.clone());
        if let Some(address) = &self.address {
            request.extensions_mut().insert(address.clone());
        }
        self.service.call(request)
    }
}

/// The running API. Dropping it closes every connection at once.
#[derive(Debug)]
pub struct Api {
    stop: CancellationToken,
    tasks: JoinSet<()>,
    _socket_file: Option<SocketFile>,
}

impl Api {
    /// Accepts no more calls, and waits for those that run. Streams end with UNAVAILABLE.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Opens the socket at `path`, or at the default path if that is possible.
fn open_socket(path: Option<&Path>) -> Result<Option<(UnixListener, SocketFile)>, ApiError> {
    let Some(path) = path else {
        let socket = socket::bind(DEFAULT_SOCKET.as_ref(), SOCKET_MODE);
        let socket = socket.inspect_err(|error| {
            tracing::warn!(%error, "no socket at {DEFAULT_SOCKET}: commands on this machine need --socket or a certificate");
        });
        return Ok(socket.ok());
    };
    socket::bind(path, SOCKET_MODE).map(Some).map_err(|source| ApiError::Socket { path: path.to_owned(), source })
}

fn router(services: Services) -> Result<Router, ReflectionError> {
    // The agent serves until it stops. The RPC `HealthCheck` reports the runtimes.
    let names = &[AGENT_SERVICE_SERVICE_NAME, AGENT_SERVICE_NAME];
    let router = grpc_health::register(Router::new(), names, || true, ready(()), services.stop.clone());
    let services = Arc::new(services);
    let router = AgentServiceExt::register(Arc::clone(&services), router);
    let router = AgentExt::register(services, router);
    let mut reflector = Reflector::from_descriptor_set_bytes(DESCRIPTOR_SET)?;
    reflector.add_descriptor_set_bytes(HEALTH_DESCRIPTOR_SET)?;
    // The second set has services of the node too.
    let names = [AGENT_SERVICE_SERVICE_NAME, AGENT_SERVICE_NAME, HEALTH_SERVICE_NAME];
    Ok(connectrpc_reflection::install(router, reflector.with_services(names)))
}

/// Uses new certificates, keys and authorities until `stop`.
async fn follow(tls: Arc<Tls>, files: TlsFiles, metrics: Arc<Metrics>, stop: CancellationToken) {
    metrics.set_certificate_expiry(tls.current().not_after);
    let apply = async |checked| apply_tls_files(&tls, &metrics, checked);
    peat_files::follow("TLS files of the API", files, WatchedFiles::check, apply, &stop).await;
}

/// Switches to TLS files that have changed. Invalid files leave the API with its current credentials.
fn apply_tls_files(tls: &Tls, metrics: &Metrics, checked: Checked<Credentials>) {
    match checked.change {
        Some(Ok(credentials)) => {
            metrics.set_certificate_expiry(credentials.not_after);
            tls.replace(credentials);
            tracing::info!("the API uses new TLS files");
        }
        Some(Err(error)) => {
            let error = anyhow::Error::from(error);
            tracing::warn!("cannot use the new TLS files, the old ones stay in use: {error:#}");
        }
        None => {}
    }
}
