//! QUIC connections between the nodes of a mesh, on Iroh.
//!
//! The engine decides which peers to dial and when. This module dials them, accepts peers that dial this node,
//! authenticates both sides and carries frames. A node contacts only addresses that it was given, and no relay but the
//! one of `--relay`.

mod accept;
pub mod certificate;
mod close;
mod credentials;
mod dial;
mod endpoint;
mod handshake;
mod identify;
mod key_file;
mod keyring;
mod metrics;
mod path;
mod relay;
mod stats;
mod streams;

pub use close::Refusal;
pub use credentials::{Credentials, IssuedCertificate, MeshCredentials};
pub use endpoint::TransportError;
pub use handshake::PROTOCOL_VERSIONS;
pub use keyring::Keyring;
pub use metrics::TransportMetrics;
pub use stats::{ConnectionInfo, ConnectionStats, TrafficStats};

use crate::config::{MeshConfig, Relay};
use crate::driver::{Message, Network};
use crate::identity::Identity;
use close::CloseCode;
use credentials::PeerProof;
use dial::{DialFailures, DialRequest};
use handshake::{HandshakeData, HandshakeError, handshake};
use iroh::Endpoint;
use iroh::endpoint::{Connection, RecvStream, SendStream, VarInt};
use keyring::{ChannelBinding, Role};
use metrics::HandshakeOutcome;
use peat_node_core::event::{Address, CloseReason, Direction, Input, NetworkAction, Priority};
use peat_node_core::ids::{ConnId, PeerId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use streams::{FrameQueue, OutgoingStream, ReceiveBudget, StreamError, Streams};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

/// ALPN of the mesh protocol. Its version is negotiated by the [`mod@handshake`].
pub const ALPN: &[u8] = b"peat/mesh/1";

/// Label of the TLS exporter that binds a proof to its connection.
const EXPORTER_LABEL: &[u8] = b"EXPORTER-peat-mesh-proof";

/// Timeout of the mesh handshake. For a peer that dials this node, it includes the QUIC handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// When a node shuts down, its peers have this long to persist what they received.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1500);

/// What [`Transport::bind`] needs.
#[derive(Debug)]
pub struct Setup<'a> {
    /// The key of this node.
    pub identity: &'a Identity,
    /// Addresses to bind, and the relay.
    pub config: &'a MeshConfig,
    /// How this node and its peers prove their membership.
    pub credentials: Credentials,
    /// Receives connections, frames and failures.
    pub messages: mpsc::Sender<Message>,
    /// Statistics of each connection.
    pub traffic: Arc<ConnectionStats>,
    /// Counters.
    pub metrics: Arc<TransportMetrics>,
    /// Stops all tasks.
    pub stop: CancellationToken,
}

/// A connection that frames can be sent on.
struct LiveConnection {
    queue: FrameQueue,
    /// For urgent frames. None if the peer accepts no priority stream.
    urgent_queue: Option<FrameQueue>,
    connection: Connection,
    proof: PeerProof,
}

struct Shared {
    endpoint: Endpoint,
    local_id: PeerId,
    credentials: Credentials,
    relay: Option<Address>,
    messages: mpsc::Sender<Message>,
    traffic: Arc<ConnectionStats>,
    metrics: Arc<TransportMetrics>,
    connections: Mutex<BTreeMap<ConnId, LiveConnection>>,
    dial_failures: DialFailures,
    next_conn: AtomicU64,
    receive_budget: ReceiveBudget,
    runtime: tokio::runtime::Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelled when the endpoint closed although the node did not close it.
    lost: CancellationToken,
}

/// The network of one node. Clones share it.
#[derive(Clone)]
pub struct Transport(Arc<Shared>);

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Transport").field(&self.0.local_id).finish()
    }
}

impl Transport {
    /// Binds the UDP sockets. Connections are accepted from [`Transport::listen`] on.
    ///
    /// # Errors
    /// [`TransportError::Bind`], for example if the port is in use.
    pub async fn bind(setup: Setup<'_>) -> Result<Self, TransportError> {
        let Setup { identity, config, credentials, messages, traffic, metrics, stop } = setup;
        let endpoint = endpoint::bind(identity, config).await?;
        Ok(Self(Arc::new(Shared {
            endpoint,
            local_id: identity.id(),
            credentials,
            relay: config.relay.as_ref().map(Relay::address),
            messages,
            traffic,
            metrics,
            connections: Mutex::default(),
            dial_failures: DialFailures::default(),
            next_conn: AtomicU64::new(1),
            receive_budget: ReceiveBudget::default(),
            runtime: tokio::runtime::Handle::current(),
            tasks: TaskTracker::new(),
            stop,
            lost: CancellationToken::new(),
        })))
    }

    /// The bound UDP sockets.
    pub fn bound_sockets(&self) -> Vec<SocketAddr> {
        self.0.endpoint.bound_sockets()
    }

    /// Where peers can reach this node: `IP:PORT`, and the URL of its relay. Loopback addresses only if there is no other.
    pub fn addresses(&self) -> Vec<Address> {
        let known = self.0.endpoint.addr();
        let (loopback, others): (Vec<SocketAddr>, Vec<_>) =
            known.ip_addrs().copied().partition(|address| address.ip().is_loopback());
        let sockets = if others.is_empty() { loopback } else { others };
        sockets.iter().map(ToString::to_string).chain(self.0.relay.clone()).collect()
    }

    /// Starts to accept connections.
    pub fn listen(&self) {
        if let Some(url) = self.0.relay.clone() {
            let shared = Arc::clone(&self.0);
            self.0.tasks.spawn(async move { relay::monitor(&shared, &url).await });
        }
        self.0.tasks.spawn(accept::run(Arc::clone(&self.0)));
    }

    /// Resolves when the endpoint has closed by itself. The node is unreachable until it binds new sockets.
    pub async fn lost(&self) {
        self.0.lost.cancelled().await;
    }

    /// Sends all queued frames, closes the connections and then the sockets, all within `limit`.
    pub async fn close(&self, limit: Duration) {
        self.0.stop.cancel();
        // A writer finishes its stream when its queue is dropped and empty.
        drop(std::mem::take(&mut *self.0.connections()));
        self.0.tasks.close();
        let finish = async {
            self.0.tasks.wait().await;
            self.0.endpoint.close().await;
        };
        if timeout(limit, finish).await.is_err() {
            debug!(?limit, "the node stops with open connections: they did not close in time");
        }
    }
}

impl Network for Transport {
    fn execute(&self, action: NetworkAction) {
        match action {
            NetworkAction::Send { conn, peer: _, priority, frame } => {
                let connections = self.0.connections();
                // None: the connection has closed, and the driver will receive `Disconnected`.
                let Some(live) = connections.get(&conn) else { return };
                let queue = match (priority, &live.urgent_queue) {
                    (Priority::Urgent, Some(urgent_queue)) => urgent_queue,
                    (Priority::Urgent, None) | (Priority::Normal, _) => &live.queue,
                };
                if queue.try_send((priority, frame)).is_err() {
                    CloseCode::BROKEN.close(&live.connection);
                }
            }
            NetworkAction::Close { conn, peer: _, reason } => {
                if let Some(live) = self.0.connections().get(&conn) {
                    CloseCode::from(reason).close(&live.connection);
                }
            }
            NetworkAction::Dial { peer, addresses, timeout, is_configured } => {
                let request = DialRequest { peer, addresses, quic_timeout: timeout, is_configured };
                let shared = Arc::clone(&self.0);
                self.0.tasks.spawn_on(async move { dial::run(&shared, request).await }, &self.0.runtime);
            }
        }
    }
}

/// A connection whose peer has proved its membership.
struct AuthenticatedConnection {
    peer: PeerId,
    connection: Connection,
    handshake: HandshakeData,
    /// The stream of the handshake, which carries frames from then on.
    send: SendStream,
    recv: RecvStream,
}

impl Shared {
    fn connections(&self) -> MutexGuard<'_, BTreeMap<ConnId, LiveConnection>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the mesh handshake on the first stream of `connection`.
    async fn authenticate(
        &self,
        connection: &Connection,
        mut send: SendStream,
        mut recv: RecvStream,
        role: Role,
    ) -> Result<AuthenticatedConnection, HandshakeError> {
        let mut exporter = [0; 32];
        let exported = connection.export_keying_material(&mut exporter, EXPORTER_LABEL, b"");
        // It fails only before the TLS handshake is complete.
        exported.map_err(|_| HandshakeError::Refused(Refusal::Malformed))?;
        let peer = PeerId(*connection.remote_id().as_bytes());
        let binding = ChannelBinding { role, local: self.local_id, peer, exporter };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let data = handshake(&mut send, &mut recv, &self.credentials, &binding, now).await?;
        connection.set_receive_window(VarInt::from_u32(endpoint::CONNECTION_WINDOW));
        self.metrics.handshake(HandshakeOutcome::Accepted);
        Ok(AuthenticatedConnection { peer, connection: connection.clone(), handshake: data, send, recv })
    }

    /// Reports the connection to the driver, carries its frames, and reports its end.
    async fn serve(&self, authenticated: AuthenticatedConnection, direction: Direction) {
        let AuthenticatedConnection { peer, connection, handshake: HandshakeData { version, proof }, send, recv } =
            authenticated;
        let conn = ConnId(self.next_conn.fetch_add(1, Ordering::Relaxed));
        let (queue, main) = OutgoingStream::new(send);
        let (urgent_queue, urgent) = OutgoingStream::open_urgent(&connection).unzip();
        let live = LiveConnection { queue, urgent_queue, connection: connection.clone(), proof: proof.clone() };
        self.connections().insert(conn, live);
        // The shared key may have been withdrawn before the insert. From now on, a withdrawal finds the connection.
        if !self.credentials.accepts_key(&proof) {
            CloseCode::KEY_WITHDRAWN.close(&connection);
        }
        self.traffic.add(conn, &connection, version, proof.into_certificate());
        info!(peer = %peer.short(), ?direction, "connected to a peer");
        let connected = Input::Connected { conn, peer, direction, version };
        let mut is_lost = false;
        if self.messages.send(Message::Event(connected)).await.is_ok() {
            let streams = Streams { conn, peer, messages: self.messages.clone() };
            let ended = tokio::select! {
                ended = streams.write(main, urgent) => ended,
                ended = streams.read(recv, &connection, self.receive_budget.clone()) => ended,
                _ = connection.closed() => Ok(()),
                () = path::lost(&connection) => {
                    info!(peer = %peer.short(), "a peer no longer answers on its network path; the node connects anew");
                    is_lost = true;
                    CloseCode::PATH_LOST.close(&connection);
                    Ok(())
                }
            };
            if let Err(error @ StreamError::FrameTooLong(_)) = ended {
                warn!(peer = %peer.short(), %error, "closing the connection to a peer that breaks the protocol");
                CloseCode::from(CloseReason::Malformed).close(&connection);
            }
            self.finish(&connection).await;
        }
        self.connections().remove(&conn);
        is_lost |= close::is_lost(&connection);
        CloseCode::BROKEN.close(&connection);
        self.traffic.remove(conn);
        info!(peer = %peer.short(), reason = close::reason(&connection), "disconnected from a peer");
        // Fails only when the driver has ended.
        let _ = self.messages.send(Message::Event(Input::Disconnected { conn, peer, is_lost })).await;
    }

    /// Waits until the last frames are persisted.
    ///
    /// A node that shuts down finishes its streams. Its peer persists everything that it has received, and then closes
    /// the connection.
    async fn finish(&self, connection: &Connection) {
        if self.stop.is_cancelled() {
            let _ = timeout(SHUTDOWN_TIMEOUT, connection.closed()).await;
            CloseCode::SHUTDOWN.close(connection);
        } else if connection.close_reason().is_none() {
            self.persist_received().await;
        }
    }

    /// Waits until the driver has persisted all frames received so far.
    ///
    /// The driver handles messages in order and answers after a commit, so an answer means that the frames before it
    /// are durable.
    async fn persist_received(&self) {
        let (answer, view) = oneshot::channel();
        if self.messages.send(Message::View(answer)).await.is_ok() {
            let _ = timeout(SHUTDOWN_TIMEOUT, view).await;
        }
    }
}

#[cfg(test)]
mod tests;
