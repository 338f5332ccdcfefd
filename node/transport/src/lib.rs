//! QUIC connections between the nodes of a mesh.
//!
//! The engine decides which peers to dial and when. This crate dials them, accepts peers that dial this node,
//! authenticates both sides and carries frames. A node contacts only addresses that it was given, and no relay but the
//! one of `--relay`.
//!
//! # The life of a connection
//! 1. `dial.rs` or `accept.rs` opens the QUIC connection, which proves the peer's key.
//! 2. `handshake.rs` proves that both sides belong to the mesh.
//! 3. `session.rs` reports the connection to the driver, and runs its tasks until one of them ends.
//! 4. [`Transport`] queues the frames of the driver, and `streams.rs` writes them. That file also reads the frames of the
//!    peer, and queues them for the driver.
//! 5. `session.rs` reports the end of the connection, and the engine decides whether to dial again.

mod accept;
mod ack_pacing;
pub mod certificate;
mod close;
mod config;
mod congestion;
mod connection;
mod cost;
mod credentials;
mod datagram;
mod dial;
mod echo;
mod endpoint;
mod estimate;
mod evidence;
mod files;
mod forward;
mod handshake;
mod history;
mod hub_time;
mod key_file;
mod keyring;
mod metrics;
mod network;
mod notices;
mod offload;
mod path;
mod probe;
mod punch;
mod relay;
mod request;
mod session;
mod site_bundles;
mod site_clocks;
mod site_health;
mod sites;
mod socket;
mod split;
mod stats;
mod streams;
mod tariff;
mod time;
mod tls;

pub use close::Refusal;
pub use config::{Config, FreePath, Proxy, Relay, Tariff};
pub use credentials::{Credentials, IssuedCertificate, MeshCredentials};
pub use endpoint::TransportError;
pub use evidence::Exhibit;
pub use files::Files;
pub use handshake::PROTOCOL_VERSIONS;
pub use keyring::Keyring;
pub use metrics::TransportMetrics;
pub use probe::Reach;
pub use request::MAX_REQUESTS_AT_ONCE;
pub use sites::{SiteRequest, Sites};
pub use stats::ConnectionStats;
pub use tls::ALPN;

use arc_swap::ArcSwapOption;
use close::CloseCode;
use connection::Connection;
use credentials::PeerProof;
use dial::{DialFailures, DialRequest};
use echo::Echo;
use endpoint::Endpoints;
use futures::future::join_all;
use network::Interfaces;
use peat_node_core::event::{Address, Input, NetworkAction, Priority};
use peat_node_core::ids::{ConnId, PeerId};
use peat_node_identity::Identity;
use peat_node_messages::{Message, Network, NodeView, RadioSilence};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use streams::{FrameQueue, ReceiveBudget};
use tariff::{PathTerms, Paths};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

/// The timeout of the QUIC handshake, and also of the mesh handshake. On an incoming connection, both share one such
/// timeout. `first_answer` estimates how long the first packet of a handshake waits for its answer, so a slow link gets
/// more time.
fn handshake_timeout(first_answer: Duration) -> Duration {
    Duration::from_secs(10) + first_answer * 8
}

/// When a node shuts down, its peers have this long to persist what they received.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1500);

/// What [`Transport::bind`] needs.
#[derive(Debug)]
pub struct Setup<'a> {
    /// The key of this node.
    pub identity: &'a Identity,
    /// The name of this node (its node id), which peers show to people.
    pub name: &'a str,
    /// Addresses to bind, and the relay.
    pub config: &'a Config,
    /// How this node and its peers prove their membership.
    pub credentials: Credentials,
    /// The driver's latest snapshot of the node's state. It has the node's time, which can differ from the system
    /// clock. The transport checks certificates against that time.
    pub view: Arc<ArcSwapOption<NodeView>>,
    /// Receives connections, frames and failures.
    pub messages: mpsc::Sender<Message>,
    /// Statistics of each connection.
    pub traffic: Arc<ConnectionStats>,
    /// Counters.
    pub metrics: Arc<TransportMetrics>,
    /// Serves and fetches the content of files. With `None`, the node exchanges no such content.
    pub files: Option<Files>,
    /// The switch that stops all traffic, except on the network paths that `--unmetered` lists.
    pub silence: RadioSilence,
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
    /// What the network path costs, and which documents may use it, as of the handshake.
    terms: PathTerms,
}

struct Shared {
    endpoints: Endpoints,
    interfaces: Arc<Interfaces>,
    is_metered: bool,
    is_partial: bool,
    /// Whether the node's data directory is deleted with its pod.
    is_ephemeral: bool,
    memory_limit: usize,
    local_id: PeerId,
    name: String,
    /// A random id of this process. Peers use it to detect two running nodes that have the same key.
    process: u64,
    credentials: Credentials,
    view: Arc<ArcSwapOption<NodeView>>,
    /// The relay client, until `Transport::listen` takes it and starts it.
    relay_client: Mutex<Option<relay::Client>>,
    /// Counts the changes of the addresses and of the default route.
    network_changes: watch::Sender<u64>,
    public_address: punch::PublicAddress,
    messages: mpsc::Sender<Message>,
    traffic: Arc<ConnectionStats>,
    metrics: Arc<TransportMetrics>,
    files: Option<Files>,
    connections: Mutex<BTreeMap<ConnId, LiveConnection>>,
    dial_failures: DialFailures,
    /// The routes on which this machine reaches its *hub*, the cluster that it has joined, through another site.
    detours: forward::Detours,
    next_conn: AtomicU64,
    receive_budget: ReceiveBudget,
    runtime: tokio::runtime::Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelled when the connections are closed, after `stop`.
    closed: CancellationToken,
    /// Cancelled when a local QUIC endpoint has closed by itself.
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
        let Setup { identity, name, config, credentials, view, messages, traffic, metrics, files, silence, stop } =
            setup;
        let interfaces = Arc::new(Interfaces::watch().await);
        let is_pod = matches!(credentials, Credentials::Certificate(_));
        let paths = Paths { tariff: config.tariff.clone(), interfaces: Arc::clone(&interfaces), silence, is_pod };
        let (endpoints, relay_client) = Endpoints::bind(identity, config, paths)?;
        let shared = Arc::new(Shared {
            endpoints,
            interfaces,
            is_metered: config.is_metered,
            is_partial: config.is_partial,
            is_ephemeral: config.is_ephemeral,
            memory_limit: config.memory_limit,
            local_id: identity.id(),
            name: name.to_owned(),
            process: rand::random(),
            credentials,
            view,
            relay_client: Mutex::new(relay_client),
            network_changes: watch::Sender::new(0),
            public_address: punch::PublicAddress::default(),
            messages,
            traffic,
            metrics,
            files,
            connections: Mutex::default(),
            dial_failures: DialFailures::default(),
            detours: forward::Detours::default(),
            next_conn: AtomicU64::new(1),
            receive_budget: ReceiveBudget::default(),
            runtime: tokio::runtime::Handle::current(),
            tasks: TaskTracker::new(),
            stop,
            closed: CancellationToken::new(),
            lost: CancellationToken::new(),
        });
        // `cost::run` reads the stored count of metered bytes at once. It starts here, because the first dial must know
        // how much of the traffic budget is left.
        shared.tasks.spawn(cost::run(Arc::clone(&shared)));
        Ok(Self(shared))
    }

    /// The bound UDP sockets.
    pub fn bound_sockets(&self) -> Vec<SocketAddr> {
        self.0.bound_sockets()
    }

    /// Where peers can reach this node: `IP:PORT`, and the URL of its relay. Loopback addresses only if there is no other.
    pub fn addresses(&self) -> Vec<Address> {
        let sockets = self.0.interfaces.addresses(&self.bound_sockets());
        sockets.iter().map(ToString::to_string).chain(self.0.relay_url()).collect()
    }

    /// The URL of the relay that this node uses now.
    pub fn relay_url(&self) -> Option<String> {
        self.0.relay_url()
    }

    /// The switch for radio silence, which stops all traffic of this node except on the paths that `--unmetered` lists.
    pub fn silence(&self) -> &RadioSilence {
        &self.0.paths().silence
    }

    /// Whether this node is a pod with restricted permissions. Nodes outside its own cluster do not accept such a pod.
    pub fn is_restricted(&self) -> bool {
        self.0.credentials.is_restricted()
    }

    /// Uses another relay from now on. Has no effect if the node started without a relay.
    pub fn use_relay(&self, relay: &Relay) {
        if let Some(Err(error)) = self.0.endpoints.relay().map(|present| present.replace(relay)) {
            tracing::warn!(%error, "cannot use the relay {}", relay.url);
        }
    }

    /// Starts to accept connections, to watch the network, and to connect to the relay.
    pub fn listen(&self) {
        let shared = Arc::clone(&self.0);
        self.0.tasks.spawn(async move {
            shared.stop.run_until_cancelled(shared.interfaces.on_change(|| shared.on_network_change())).await;
        });
        if let Some(client) = self.0.relay_client.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let shared = Arc::clone(&self.0);
            // The relay client outlasts the other tasks, because their connections close through it.
            tokio::spawn(async move { shared.closed.run_until_cancelled(client.run(&shared)).await });
        }
        self.0.tasks.spawn(accept::run(Arc::clone(&self.0)));
    }

    /// Closes the connection to a gateway that this node does not need. A *gateway* is a node of the hub that sites
    /// dial.
    pub fn leave_gateway(&self, gateway: &PeerId) {
        self.disconnect(gateway, CloseCode::NOT_NEEDED);
    }

    /// Closes the connection to `peer`, so that the peer sees this node's new certificate in the next handshake.
    pub fn reconnect(&self, peer: &PeerId) {
        self.disconnect(peer, CloseCode::RIGHTS_CHANGED);
    }

    fn disconnect(&self, peer: &PeerId, code: CloseCode) {
        for live in self.0.connections().values().filter(|live| live.connection.peer == *peer) {
            code.close(&live.connection);
        }
    }

    /// Resolves when a local QUIC endpoint has closed by itself. The node is unreachable until it binds new sockets.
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
            join_all(self.0.endpoints.all.iter().map(|endpoint| {
                endpoint.quic.close(0_u32.into(), b"");
                endpoint.quic.wait_all_draining()
            }))
            .await;
        };
        if timeout(limit, finish).await.is_err() {
            debug!(?limit, "the node stops with open connections: they did not close in time");
        }
        self.0.closed.cancel();
    }
}

impl Network for Transport {
    fn execute(&self, action: NetworkAction) {
        match action {
            NetworkAction::Send { conn, peer: _, priority, frame } => {
                let connections = self.0.connections();
                // If the connection has closed, the frame is dropped. The driver will receive `Disconnected`.
                let Some(live) = connections.get(&conn) else { return };
                let queue = match (priority, &live.urgent_queue) {
                    (Priority::Urgent, Some(urgent_queue)) => urgent_queue,
                    (Priority::Urgent, None) | (Priority::Normal, _) => &live.queue,
                };
                // The driver never waits for a peer. A connection with a full queue is closed, and the two nodes catch
                // up when they connect again.
                if queue.try_send((priority, frame)).is_err() {
                    CloseCode::BROKEN.close(&live.connection);
                }
            }
            NetworkAction::Close { conn, peer: _, reason } => {
                if let Some(live) = self.0.connections().get(&conn) {
                    CloseCode::from(reason).close(&live.connection);
                }
            }
            NetworkAction::Dial { peer, addresses, timeout, repeats, is_configured } => {
                let request = DialRequest { peer, addresses, timeout, repeats, is_configured };
                let shared = Arc::clone(&self.0);
                // The driver calls this on its own thread, outside the runtime of the transport.
                self.0.tasks.spawn_on(async move { dial::run(&shared, request).await }, &self.0.runtime);
            }
        }
    }
}

impl Shared {
    fn connections(&self) -> MutexGuard<'_, BTreeMap<ConnId, LiveConnection>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bound_sockets(&self) -> Vec<SocketAddr> {
        self.endpoints.direct().map(|endpoint| endpoint.address).collect()
    }

    fn relay_url(&self) -> Option<Address> {
        self.endpoints.relay().map(|relay| relay.url().to_string())
    }

    /// Moves open connections to this node's new addresses, and notifies the engine, which dials disconnected peers at
    /// once.
    async fn on_network_change(&self) {
        self.endpoints.direct().for_each(|endpoint| endpoint.quic.handle_network_change(None));
        self.network_changes.send_modify(|changes| *changes += 1);
        let _ = self.messages.send(Message::Event(Input::NetworkChanged)).await;
    }

    /// Resolves when something answers at one of the addresses of `peer`.
    async fn echo(&self, peer: PeerId, addresses: &[SocketAddr], intervals: (Duration, Duration)) -> Echo {
        self.endpoints
            .common
            .echoes
            .ask(addresses, intervals, |address, datagram| self.send(peer, address, datagram))
            .await
    }

    /// Sends a datagram outside of QUIC, and counts it as traffic of `peer`.
    fn send(&self, peer: PeerId, address: SocketAddr, datagram: &[u8]) {
        if !self.paths().blocks(address) {
            self.count_sent(peer, 1, datagram.len() as u64, address);
            self.endpoints.send(address, datagram);
        }
    }
}

#[cfg(test)]
mod tests;
