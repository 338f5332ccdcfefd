//! The node's handle: every operation that the API and other parts need from a running node.
//!
//! Writes, and requests to connect or disconnect a peer, go to the driver. Writes are answered once they are durable.
//! Reads go to the store and do not wait for the driver. The handle exists before the store is open, because the API
//! opens first: until then all operations on documents and peers fail with [`HandleError::Starting`].

mod bundles;
mod damage;
mod documents;
mod files;
mod images;
mod missing;
mod reader;
mod releases;
mod scan;
mod sync_state;
mod time;
mod writes;

pub use bundles::BundleRequest;
pub use damage::Damage;
pub use documents::{Items, ListedDocument};
pub use files::{File, FileError, NewFile, file_key};
pub use images::{ManifestError, NewManifest};
pub use reader::DocumentReader;
pub use scan::ScannedDocument;

use crate::budget::{Budget, DiskUse};
use crate::call_memory::Shortage;
use crate::changes::{FeedError, RecentChanges, Subscribers};
use crate::command_policy::{CommandPolicy, CommandRefused};
use crate::drain::{Drain, DrainError, DrainFor, Pending};
use crate::indexes::Indexes;
use arc_swap::ArcSwapOption;
use peat_content::Contents;
use peat_node_core::docs::Kinds;
use peat_node_core::event::{Address, Reply, RequestError};
use peat_node_core::hold::{Extent, Hold};
use peat_node_core::ids::{FILE_COLLECTION, PeerId, partition_of};
use peat_node_core::{PeerState, PeerView};
use peat_node_identity::hold::Epoch;
use peat_node_messages::{ConnectionInfo, Contact, Message, NodeView, RadioSilence, Request, Traffic, TrafficStats};
use peat_store::encryption::documents::{DocumentCipher, EncryptError};
use peat_store::{Quarantine, Seq, Store, StoreError};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, oneshot, watch};

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    /// The store is not open yet. A retry soon helps.
    #[error("the node is starting: its store is not open yet")]
    Starting,
    /// The node is shutting down, or its driver has ended.
    #[error("the node is shutting down")]
    Stopped,
    /// Documents have disappeared or reappeared, which the change log does not show. A new snapshot helps.
    #[error(
        "the pod or the site has other rights now, or documents were discarded or quarantined: subscribe again, beginning with a snapshot"
    )]
    ResyncRequired,
    /// The call takes more than the memory of all calls.
    #[error(transparent)]
    Memory(Shortage),
    /// The engine refused the request or failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The application may not write this command.
    #[error(transparent)]
    Command(#[from] CommandRefused),
    /// The store could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A document could not be encrypted.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    /// No peer had everything in time.
    #[error(transparent)]
    Drain(#[from] DrainError),
}

impl From<FeedError> for HandleError {
    fn from(error: FeedError) -> Self {
        match error {
            FeedError::Store(error) => Self::Store(error),
            FeedError::ResyncRequired => Self::ResyncRequired,
            FeedError::Memory(shortage) => Self::Memory(shortage),
            FeedError::Stopped => Self::Stopped,
        }
    }
}

/// Phase of a node's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The API answers, but the store is not open. Ends when the driver runs.
    Initializing,
    /// Running with sync off. Ends with `StartSync` or a stop signal.
    Ready,
    /// Running with sync on. Ends with `StopSync` or a stop signal.
    Syncing,
    /// A stop signal came. Ends with the process.
    ShuttingDown,
}

/// Status of a node, as `GetStatus` reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The node's endpoint id.
    pub endpoint: PeerId,
    /// The node's phase.
    pub phase: Phase,
    /// Whether documents are exchanged with peers.
    pub sync_active: bool,
    /// Authenticated peers with a live connection.
    pub connected_peers: usize,
}

/// A peer with its connection.
#[derive(Debug, Clone)]
pub struct PeerDetail {
    /// The engine's view of the peer.
    pub view: PeerView,
    /// The live connection, if there is one.
    pub link: Option<ConnectionInfo>,
    /// Time of the next dial, if the peer waits for one.
    pub next_dial: Option<SystemTime>,
    /// See [`Traffic::spent`].
    pub bytes_spent: u64,
    /// The peer's name and last contact.
    pub contact: Contact,
    /// Whether two nodes have its key.
    pub has_clone: bool,
}

impl PeerDetail {
    /// Bytes that are under way to the peer: the rest of large documents, and what it has not acknowledged.
    pub fn bytes_under_way(&self) -> u64 {
        self.view.backlog_bytes as u64 + self.link.as_ref().map_or(0, |link| link.unacknowledged)
    }

    /// Addresses of the peer (`ip:port`, `host:port` or a relay's URL): first that of the live connection, then those
    /// of the dial candidates.
    pub fn addresses(&self) -> Vec<String> {
        let live = self.link.as_ref().and_then(|link| link.remote.clone());
        let others = self.view.addresses.iter().filter(|address| live.as_ref() != Some(*address));
        live.iter().chain(others).cloned().collect()
    }
}

/// The parts of a node that exist once its store is open.
#[derive(Debug)]
pub struct Backend {
    /// Turns the radio silence of the transport on and off.
    pub silence: RadioSilence,
    /// The driver's queue.
    pub messages: mpsc::Sender<Message>,
    /// The store.
    pub store: Arc<dyn Store>,
    /// Its indexes.
    pub indexes: Arc<Indexes>,
    /// Its disk budget.
    pub budget: Arc<Budget>,
    /// The highest committed sequence number.
    pub committed: watch::Receiver<Seq>,
    /// The latest changes up to that number.
    pub recent: Arc<RecentChanges>,
    /// Which of the stored documents applications see.
    pub read_view: watch::Receiver<Arc<crate::changes::ReadView>>,
    /// Takes the requests for the support bundles of sites.
    pub bundles: mpsc::Sender<BundleRequest>,
    /// Whether the driver has the peers of this node, from flags, the operator or the saved state, and no more are
    /// expected.
    pub peers_known: watch::Receiver<bool>,
    /// Encryption of documents.
    pub document_cipher: DocumentCipher,
    /// None: `--files none`.
    pub contents: Option<Contents>,
    /// None: everybody may issue commands.
    pub commands: Option<CommandPolicy>,
    /// The part that the node holds.
    pub hold: Arc<Hold>,
    /// The epoch of that part.
    pub epoch: Epoch,
    /// How new documents merge.
    pub kinds: Kinds,
    /// How long tombstones are kept in collections whose policy sets no time.
    pub tombstone_ttl: Duration,
    /// URL of the relay that this node uses.
    pub relay: Option<Address>,
    /// UDP sockets of the mesh.
    pub udp: Vec<SocketAddr>,
}

struct Shared {
    endpoint: PeerId,
    traffic: Arc<dyn Traffic>,
    /// Published by the driver; none before it runs.
    view: Arc<ArcSwapOption<NodeView>>,
    is_stopping: AtomicBool,
    started: watch::Sender<bool>,
    /// Calls wait for the first sync, as they do for the store.
    is_held: watch::Sender<bool>,
    subscribers: Arc<Subscribers>,
    backend: OnceLock<Backend>,
}

/// A handle of a node. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandle(Arc<Shared>);

impl std::fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("NodeHandle").field(&self.0.endpoint).finish()
    }
}

impl NodeHandle {
    /// A handle of a node that is still starting.
    pub fn starting(endpoint: PeerId, traffic: Arc<dyn Traffic>) -> Self {
        Self(Arc::new(Shared {
            endpoint,
            traffic,
            view: Arc::default(),
            is_stopping: AtomicBool::new(false),
            started: watch::Sender::new(false),
            is_held: watch::Sender::new(false),
            subscribers: Arc::default(),
            backend: OnceLock::new(),
        }))
    }

    /// Completes the handle once the driver runs.
    pub fn attach(&self, backend: Backend) {
        // A second call is a programming error; the first one stays.
        let _ = self.0.backend.set(backend);
        self.0.started.send_replace(true);
    }

    /// Checks that the store is open and calls are not held back. After that no call fails with `Starting`.
    ///
    /// # Errors
    /// `Starting`.
    pub fn check_started(&self) -> Result<(), HandleError> {
        if *self.0.is_held.borrow() { Err(HandleError::Starting) } else { self.backend().map(drop) }
    }

    /// Resolves when the store is open.
    pub async fn wait_until_started(&self) {
        // Never fails: the sender lives as long as this handle.
        let _ = self.0.started.subscribe().wait_for(|started| *started).await;
    }

    /// Reports the phase `ShuttingDown` from now on.
    pub fn set_stopping(&self) {
        self.0.is_stopping.store(true, Ordering::Release);
    }

    /// Whether the driver still accepts messages.
    pub fn is_driver_alive(&self) -> bool {
        self.0.backend.get().is_some_and(|backend| !backend.messages.is_closed())
    }

    /// The status of the node. Needs neither the store nor the driver.
    pub fn status(&self) -> Status {
        let view = self.0.view.load();
        // The driver publishes a moment before the handle is complete, and a node that reports `Ready` must answer
        // calls.
        let view = if self.0.backend.get().is_some() { view.as_ref() } else { None };
        let sync_active = view.is_some_and(|view| view.stats.sync_active);
        let phase = match view {
            _ if self.0.is_stopping.load(Ordering::Acquire) => Phase::ShuttingDown,
            None => Phase::Initializing,
            Some(_) if sync_active => Phase::Syncing,
            Some(_) => Phase::Ready,
        };
        let connected_peers = view.map_or(0, |view| view.stats.connected_peers);
        Status { endpoint: self.0.endpoint, phase, sync_active, connected_peers }
    }

    /// The use of the disk budget.
    pub fn disk_use(&self) -> DiskUse {
        self.backend().map(|backend| backend.budget.disk_use()).unwrap_or_default()
    }

    /// What the driver published last.
    pub fn view(&self) -> Option<Arc<NodeView>> {
        self.0.view.load_full()
    }

    /// The place where the driver publishes its view.
    pub fn shared_view(&self) -> Arc<ArcSwapOption<NodeView>> {
        Arc::clone(&self.0.view)
    }

    /// Every known peer, connected or not.
    pub fn peers(&self) -> Vec<PeerView> {
        self.view().map(|view| view.peers.clone()).unwrap_or_default()
    }

    /// Every known peer with its connection, by id.
    pub fn peer_details(&self) -> Vec<PeerDetail> {
        let Some(view) = self.view() else { return Vec::new() };
        let details = view.peers.iter().map(|peer| {
            let link = peer.connected.and_then(|conn| self.0.traffic.connection(conn));
            let next_dial = match peer.state {
                PeerState::Waiting(uptime) => Some(system_time(view.started + uptime)),
                PeerState::Idle | PeerState::Banned | PeerState::Dialing | PeerState::Connected(_) => None,
            };
            let (contact, has_clone) = self.0.traffic.contact(&peer.peer);
            let bytes_spent = self.0.traffic.spent(&peer.peer);
            PeerDetail { view: peer.clone(), link, next_dial, bytes_spent, contact, has_clone }
        });
        details.collect()
    }

    /// Whether any source names `peer` as a dial candidate.
    pub fn is_candidate(&self, peer: &PeerId) -> bool {
        self.view().is_some_and(|view| view.peers.iter().any(|known| known.peer == *peer && !known.sources.is_empty()))
    }

    /// Makes `peer` a dial candidate and lifts a ban. Returns when it is connected, or when the next dial failed.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `NoAddress`, `Unreachable`, `Refused`, `OwnEndpoint`, `Revoked` or `TooManyPeers`;
    /// `Starting` and `Stopped`.
    pub async fn connect(&self, peer: PeerId, addresses: Vec<Address>) -> Result<(), HandleError> {
        self.request(Request::Connect { peer, addresses }).await.map(drop)
    }

    /// Disconnects `peer` and bans it until the next [`NodeHandle::connect`]. Returns when it is disconnected.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `TooManyPeers`; `Starting` and `Stopped`.
    pub async fn disconnect(&self, peer: PeerId) -> Result<(), HandleError> {
        self.request(Request::Disconnect { peer }).await.map(drop)
    }

    /// Turns the exchange of documents with peers on or off.
    ///
    /// # Errors
    /// `Starting` and `Stopped`.
    pub async fn set_sync(&self, active: bool) -> Result<(), HandleError> {
        self.request(Request::Sync { active }).await.map(drop)
    }

    /// Waits until some peer has acknowledged every document of this node, and peers that keep all files have its files.
    /// The node goes on running.
    ///
    /// # Errors
    /// `Starting`; [`HandleError::Drain`] after `timeout`, with the reason.
    pub async fn drain(&self, timeout: Duration) -> Result<(), HandleError> {
        let backend = self.backend()?;
        let drain = Drain {
            caller: DrainFor::Client,
            messages: &backend.messages,
            contents: backend.contents.as_ref(),
            peers_known: &backend.peers_known,
            traffic: self.traffic(),
            timeout,
            stall_timeout: timeout,
        };
        match drain.run().await {
            Ok(_) => Ok(()),
            Err(DrainError::Pending(Pending::NoPeer)) if backend.silence.is_on() => {
                Err(DrainError::RadioSilence.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// How new documents merge.
    ///
    /// # Errors
    /// `Starting`.
    pub fn kinds(&self) -> Result<&Kinds, HandleError> {
        Ok(&self.backend()?.kinds)
    }

    /// The indexes of its collections.
    ///
    /// # Errors
    /// `Starting`.
    pub fn indexes(&self) -> Result<&Arc<Indexes>, HandleError> {
        Ok(&self.backend()?.indexes)
    }

    /// What this node holds. Everything until its store is open.
    pub fn hold(&self) -> &Hold {
        static ALL: Hold = Hold::ALL;
        self.backend().map_or(&ALL, |backend| &backend.hold)
    }

    /// Whether `--hold` has only some of the documents in `collection` whose ids begin with `id_prefix`. See also
    /// [`NodeHandle::is_partial`].
    ///
    /// # Errors
    /// [`HandleError::Request`] with `NotHeld` if it holds none of them; `Starting`.
    pub fn holds_part_of(&self, collection: &str, id_prefix: &str) -> Result<bool, HandleError> {
        match self.backend()?.hold.extent(collection, id_prefix) {
            Extent::Nothing if id_prefix.contains(':') || collection == FILE_COLLECTION => {
                Err(RequestError::partition_not_held(collection, partition_of(collection, id_prefix)).into())
            }
            Extent::Nothing => Err(RequestError::NotHeld(collection.to_owned()).into()),
            extent => Ok(extent == Extent::Part),
        }
    }

    /// How long tombstones are kept in collections whose policy sets no time.
    ///
    /// # Errors
    /// `Starting`.
    pub fn tombstone_ttl(&self) -> Result<Duration, HandleError> {
        Ok(self.backend()?.tombstone_ttl)
    }

    /// URL of the relay that this node uses.
    ///
    /// # Errors
    /// `Starting`.
    pub fn relay_url(&self) -> Result<Option<&Address>, HandleError> {
        Ok(self.backend()?.relay.as_ref())
    }

    /// Addresses of the mesh's UDP sockets.
    ///
    /// # Errors
    /// `Starting`.
    pub fn udp_addresses(&self) -> Result<&[SocketAddr], HandleError> {
        Ok(&self.backend()?.udp)
    }

    /// Mesh traffic since the start.
    pub fn sync_stats(&self) -> TrafficStats {
        self.0.traffic.totals()
    }

    pub(crate) fn traffic(&self) -> &dyn Traffic {
        &*self.0.traffic
    }

    /// What the store has quarantined.
    pub fn quarantined(&self) -> Quarantine {
        self.0.backend.get().map(|backend| backend.store.quarantined()).unwrap_or_default()
    }

    fn backend(&self) -> Result<&Backend, HandleError> {
        self.0.backend.get().ok_or(HandleError::Starting)
    }

    /// Queues `request` for the driver, and waits for the answer. A queued request runs even if the caller gives up.
    async fn request(&self, request: Request) -> Result<Reply, HandleError> {
        let (answer, answered) = oneshot::channel();
        let message = Message::Request { request, answer };
        // The queue is bounded, so callers wait here while the driver is behind.
        self.backend()?.messages.send(message).await.map_err(|_| HandleError::Stopped)?;
        // The driver drops a request without an answer only when it exits.
        let result = answered.await.map_err(|_| HandleError::Stopped)?;
        Ok(result?)
    }
}

fn system_time(instant: Instant) -> SystemTime {
    SystemTime::now() + instant.saturating_duration_since(Instant::now())
}
