//! The TCP connection to the relay.
//!
//! Iroh's client gives up on a TCP connection after 1.5 s, which is less than a round trip of a satellite phone. So the
//! node connects by itself, and hands that connection to the client as an HTTP proxy on loopback would. TLS stays between
//! the client and the relay.

use super::proxy::Hop;
use futures::FutureExt as _;
use futures::future::select_ok;
use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

/// The kernel sends four requests in this time, and would then wait for eight seconds more.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);

/// An address has this long to answer before the next one is tried too.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Data stays unacknowledged for at most this long. By then, the relay has dropped a silent client.
const UNACKNOWLEDGED: Duration = Duration::from_secs(30);

const BUFFER_BYTES: usize = 32 * 1024;

/// A connection to the relay that waits for its user.
pub(super) struct Tunnel {
    listener: TcpListener,
    remote: TcpStream,
    pub(super) address: SocketAddr,
}

impl Tunnel {
    /// Connects to the first of `addresses` that answers.
    pub(super) async fn open(addresses: &[SocketAddr]) -> io::Result<Self> {
        let attempt = |(address, number): (SocketAddr, u32)| {
            async move {
                sleep(CONNECTION_ATTEMPT_DELAY * number).await;
                TcpStream::connect(address).await
            }
            .boxed()
        };
        let attempts: Vec<_> = addresses.iter().copied().zip(0..).map(attempt).collect();
        if attempts.is_empty() {
            return Err(io::Error::other("its name has no address"));
        }
        let silent = |_| io::Error::other(format!("no answer on TCP port {}", addresses[0].port()));
        let (remote, _) = timeout(CONNECT_TIMEOUT, select_ok(attempts)).await.map_err(silent)??;
        remote.set_nodelay(true)?;
        limit_silence(&remote)?;
        // Otherwise the kernel would go on sending after the node has left, also during a radio silence.
        SockRef::from(&remote).set_linger(Some(Duration::ZERO))?;
        Ok(Self { listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?, address: remote.peer_addr()?, remote })
    }

    /// Connects to `target` through a web proxy.
    pub(super) async fn open_through(proxy: &Hop, target: &str) -> io::Result<Self> {
        let mut tunnel = Self::open(&Vec::from_iter(lookup_host(proxy.address()).await?)).await?;
        let connected = timeout(UNACKNOWLEDGED, proxy.connect(&mut tunnel.remote, target)).await;
        connected.map_err(|_| io::Error::other("it does not answer"))??;
        Ok(tunnel)
    }

    /// The URL of the proxy on loopback.
    pub(super) fn url(&self) -> io::Result<String> {
        Ok(format!("http://{}", self.listener.local_addr()?))
    }

    /// Serves one user, whichever host it asks for, until both sides have closed.
    pub(super) async fn run(self) -> io::Result<()> {
        let Self { listener, mut remote, .. } = self;
        let (mut local, _) = listener.accept().await?;
        drop(listener);
        local.set_nodelay(true)?;
        // The request is of no interest, and ends with an empty line.
        let mut last_bytes = 0_u32;
        while last_bytes.to_be_bytes() != *b"\r\n\r\n" {
            last_bytes = last_bytes << 8 | u32::from(local.read_u8().await?);
        }
        local.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        copy_bidirectional_with_sizes(&mut local, &mut remote, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
    }
}

#[cfg(target_os = "linux")]
fn limit_silence(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED))
}

#[cfg(not(target_os = "linux"))]
fn limit_silence(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(UNACKNOWLEDGED))
}
