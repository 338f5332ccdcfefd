//! TCP and Unix listeners of the API.

use super::connection::{Channel, HttpServer};
use crate::Listen;
use crate::access::{Acceptor, CallerIdentity};
use peat_serve::socket::{self, SocketError, SocketFile};
use socket2::{SockRef, TcpKeepalive};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Connections that the kernel queues before they are accepted. It refuses more.
const BACKLOG: u32 = 1024;

/// Silence after which the kernel probes a connection.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// Time between two probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Probes without an answer until the connection ends.
const KEEPALIVE_RETRIES: u32 = 3;

/// The kernel would otherwise queue megabytes for each stalled client, which count against the node's memory limit.
const MAX_UNSENT_BYTES: u32 = 128 * 1024;

/// Further connections get a small send buffer, which slows large downloads.
const FAST_CONNECTIONS: usize = 32;
const SMALL_BUFFER_BYTES: usize = 24 * 1024;

/// Pause after a failed accept, for example for lack of file descriptors, so that the loop does not spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Why an address cannot be bound.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The system refused the address.
    #[error("listen on {listen}")]
    Bind {
        /// The address.
        listen: Listen,
        /// The reason.
        source: io::Error,
    },
    /// The path exists and is not a socket. It is not removed: it may be a user's file.
    #[error(
        "listen on unix://{}: the file there is not a socket: remove it, or choose another path with --listen",
        path.display()
    )]
    NotASocket {
        /// The path.
        path: PathBuf,
    },
    /// Another process listens there.
    #[error("listen on {listen}: another process, perhaps a node, listens there: choose another address with --listen")]
    InUse {
        /// The address.
        listen: Listen,
    },
}

/// A bound listener.
#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, SocketFile),
}

impl Listener {
    /// Binds an address. `socket_mode`: permission bits of a Unix socket.
    pub(crate) fn bind(listen: &Listen, socket_mode: u32) -> Result<Self, ListenError> {
        match listen {
            Listen::Tcp(address) => bind_tcp(*address).map(Self::Tcp).map_err(|source| bind_error(listen, source)),
            Listen::Unix(path) => match socket::bind(path, socket_mode) {
                Ok((listener, file)) => Ok(Self::Unix(listener, file)),
                Err(SocketError::NotASocket) => Err(ListenError::NotASocket { path: path.clone() }),
                Err(SocketError::Io(source)) => Err(bind_error(listen, source)),
            },
        }
    }

    /// The bound address, with the port that the system chose for port 0.
    pub(crate) fn address(&self) -> io::Result<Listen> {
        match self {
            Self::Tcp(listener) => listener.local_addr().map(Listen::Tcp),
            Self::Unix(_, file) => Ok(Listen::Unix(file.path().to_owned())),
        }
    }

    /// Accepts connections until the API stops, then waits for the running calls.
    pub(crate) async fn serve(self, acceptor: Acceptor, server: HttpServer) {
        match self {
            Self::Tcp(listener) => accept_loop(listener, acceptor, server).await,
            Self::Unix(listener, file) => {
                accept_loop(listener, acceptor, server).await;
                drop(file);
            }
        }
    }
}

/// An address that is in use has its own error, because the user can choose another.
fn bind_error(listen: &Listen, source: io::Error) -> ListenError {
    match source.kind() {
        io::ErrorKind::AddrInUse => ListenError::InUse { listen: listen.clone() },
        _ => ListenError::Bind { listen: listen.clone(), source },
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Ends the connection about a minute after its caller lost the network. HTTP/1.1 has no pings for that.
fn detect_lost_caller(stream: &TcpStream, caller: IpAddr) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_RETRIES))?;
    // The kernel does not probe while sent data is not acknowledged. Its timeout for that also ends connections whose
    // caller is there but reads nothing for so long. On loopback there is no network to lose.
    if !caller.to_canonical().is_loopback() {
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(KEEPALIVE_TIME + KEEPALIVE_INTERVAL * KEEPALIVE_RETRIES))?;
    }
    Ok(())
}

/// Limits the bytes that wait in the kernel.
fn limit_unsent(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return SockRef::from(stream).set_tcp_notsent_lowat(bytes);
    #[cfg(not(target_os = "linux"))]
    return SockRef::from(stream).set_send_buffer_size(bytes as usize);
}

/// A TCP or Unix listener.
trait Accept: Send + 'static {
    type Stream: Send + 'static;

    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Makes the kernel queue less for a client that does not read.
    fn shrink_buffer(stream: &Self::Stream) -> io::Result<()>;

    /// Does the TLS handshake, if any, and serves the connection until it ends.
    fn serve(stream: Self::Stream, identity: CallerIdentity, server: HttpServer) -> impl Future<Output = ()> + Send;
}

impl Accept for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, caller) = Self::accept(self).await?;
        stream.set_nodelay(true)?;
        // Some sandboxes lack the option, and the connection works without it.
        let _ = limit_unsent(&stream, MAX_UNSENT_BYTES);
        detect_lost_caller(&stream, caller.ip())?;
        Ok(stream)
    }

    fn shrink_buffer(stream: &TcpStream) -> io::Result<()> {
        // Unlike a small send buffer, this does not limit the bytes in flight on a long link.
        limit_unsent(stream, SMALL_BUFFER_BYTES as u32)
    }

    async fn serve(stream: TcpStream, identity: CallerIdentity, server: HttpServer) {
        match identity {
            CallerIdentity::Plain(caller) => server.serve(stream, caller, Channel::Plain).await,
            CallerIdentity::Tls(handshake) => {
                let shutdown = server.shutdown.clone();
                let secured = shutdown.run_until_cancelled(handshake.run(stream)).await;
                if let Some((stream, caller)) = secured.flatten() {
                    server.serve(stream, caller, Channel::Tls).await;
                }
            }
        }
    }
}

impl Accept for UnixListener {
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<UnixStream> {
        Self::accept(self).await.map(|(stream, _)| stream)
    }

    fn shrink_buffer(stream: &UnixStream) -> io::Result<()> {
        SockRef::from(stream).set_send_buffer_size(SMALL_BUFFER_BYTES)
    }

    async fn serve(stream: UnixStream, identity: CallerIdentity, server: HttpServer) {
        // Unix sockets never use TLS.
        if let CallerIdentity::Plain(caller) = identity {
            server.serve(stream, caller, Channel::Plain).await;
        }
    }
}

/// Shortest time between two warnings that callers wait for a connection.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

async fn accept_loop<L: Accept>(listener: L, acceptor: Acceptor, server: HttpServer) {
    let free = Arc::new(Semaphore::new(server.config.max_connections));
    let mut connections = JoinSet::new();
    let mut next_warning = Instant::now();
    loop {
        if free.available_permits() == 0 && next_warning <= Instant::now() {
            next_warning = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(
                limit = server.config.max_connections,
                "the API has reached its limit of connections, so further callers wait: use HTTP/2, which shares one among many \
                 watches, or raise --http-max-connections"
            );
        }
        let accept = async {
            let permit = Arc::clone(&free).acquire_owned().await;
            listener.accept().await.map(|stream| (stream, permit))
        };
        let accepted = tokio::select! {
            biased;
            () = server.shutdown.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = accept => accepted,
        };
        match accepted {
            Ok((stream, permit)) => {
                if connections.len() >= FAST_CONNECTIONS
                    && let Err(error) = L::shrink_buffer(&stream)
                {
                    tracing::debug!(%error, "an API connection keeps its large send buffer");
                }
                let open = (permit, server.metrics.connection());
                let connection = L::serve(stream, acceptor.identify(), server.clone());
                connections.spawn(async move {
                    connection.await;
                    drop(open);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "the API could not accept a connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lost_callers_are_detected_within_a_minute() {
        let listener = bind_tcp("127.0.0.1:0".parse().unwrap()).unwrap();
        let (caller, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), Accept::accept(&listener));
        let (_caller, accepted) = (caller.unwrap(), accepted.unwrap());
        let socket = SockRef::from(&accepted);
        assert!(socket.keepalive().unwrap());
        let silence = socket.tcp_keepalive_time().unwrap();
        let probes = socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        assert_eq!(silence + probes, Duration::from_secs(60));
        assert_eq!(socket.tcp_user_timeout().unwrap(), None, "a caller on this machine may pause");
        detect_lost_caller(&accepted, "10.0.0.1".parse().unwrap()).unwrap();
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_secs(60)));
    }

    #[tokio::test]
    async fn port_in_use_is_named_with_the_flag() {
        let first = bind_tcp("127.0.0.1:0".parse().unwrap()).unwrap();
        let listen = Listen::Tcp(first.local_addr().unwrap());
        let error = Listener::bind(&listen, 0o600).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("listen on {listen}: another process")) && error.contains("--listen"),
            "{error}"
        );
    }
}
