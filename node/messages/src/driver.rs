//! Interface of the driver: messages in, network actions and the published state out.

use peat_node_core::docs::row::Version;
use peat_node_core::event::{
    Address, DocumentEdit, Edit, Reply, RequestError, UnsentQuery, WriteConcern, WriteOptions,
};
use peat_node_core::ids::{Key, PeerId};
use peat_node_core::quarantine::Cause;
use peat_node_core::wall_clock::ClockCheckpoint;
use peat_node_core::{Input, NetworkAction, PeerView, Stats};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// A call of an application.
#[expect(missing_docs, reason = "the fields are those of the linked inputs")]
#[derive(Debug)]
pub enum Request {
    /// See [`Input::Write`].
    Write { key: Key, edit: Edit, options: WriteOptions },
    /// See [`Input::WriteAll`].
    WriteAll { edits: Vec<DocumentEdit> },
    /// See [`Input::ListUnsent`].
    Unsent { query: UnsentQuery },
    /// See [`Input::Discard`].
    Discard { rows: Vec<(Key, Version)> },
    /// See [`Input::AwaitConcern`].
    Await { key: Key, concern: WriteConcern, limit: Duration },
    /// See [`Input::ReadConflicts`].
    Conflicts { key: Key },
    /// See [`Input::Connect`].
    Connect { peer: PeerId, addresses: Vec<Address> },
    /// See [`Input::Disconnect`].
    Disconnect { peer: PeerId },
    /// See [`Input::Sync`].
    Sync { active: bool },
}

/// A message to the driver.
#[derive(Debug)]
pub enum Message {
    /// A call that waits for its answer.
    Request {
        /// The call.
        request: Request,
        /// Dropped without an answer when the driver ends.
        answer: oneshot::Sender<Result<Reply, RequestError>>,
    },
    /// An event for the engine.
    Event(Input),
    /// A frame of a peer.
    Frame {
        /// [`Input::Frame`].
        input: Input,
        /// Its share of the memory for received frames, released once the frame is handled.
        memory: OwnedSemaphorePermit,
    },
    /// Asks for the state of the node after all earlier events and frames.
    View(oneshot::Sender<Arc<NodeView>>),
    /// Ends the driver after all earlier messages.
    Stop,
}

/// The network, as the driver uses it.
pub trait Network: Send + 'static {
    /// Starts an action of the engine. Must not block.
    fn execute(&self, action: NetworkAction);
}

/// State of the node, published for readers that must not wait for the driver.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// Every peer that the engine knows.
    pub peers: Vec<PeerView>,
    /// Counters and gauges of the engine.
    pub stats: Stats,
    /// What the receipts of peers show, while a caller drains the node.
    pub copies: Option<peat_node_core::Copies>,
    /// The first of the documents that are quarantined.
    pub quarantined: Vec<(Key, Cause)>,
    /// The instant from which the uptimes in `peers` count.
    pub started: Instant,
    /// The time of the node when this was published, and how far it can be trusted.
    pub clock: ClockCheckpoint,
    /// When the driver published this.
    pub published: Instant,
}

/// The state of the node after all earlier messages. None if the driver has ended.
pub async fn fresh_view(messages: &mpsc::Sender<Message>) -> Option<Arc<NodeView>> {
    let (answer, view) = oneshot::channel();
    messages.send(Message::View(answer)).await.ok()?;
    view.await.ok()
}

/// Whether the list of peers or the phase of the node may differ after this input, so that the view must be published.
pub fn changes_view(input: &Input) -> bool {
    match input {
        Input::Write { .. }
        | Input::WriteAll { .. }
        | Input::ListUnsent { .. }
        | Input::AwaitConcern { .. }
        | Input::ReadConflicts { .. }
        | Input::Expire { .. }
        | Input::CollectEarly { .. }
        | Input::DiskFull(_)
        | Input::Frame { .. }
        | Input::Sent { .. }
        | Input::HandshakeWasted { .. }
        | Input::LinkMeasured { .. }
        | Input::AwaitPeers { .. }
        | Input::Shutdown
        | Input::AccessPolicy(_)
        | Input::Border(_)
        | Input::PodRights(_)
        | Input::PeerIsPartial { .. }
        | Input::Files(_)
        | Input::Tick => false,
        Input::AddCandidate { .. }
        | Input::RemoveCandidate { .. }
        | Input::Connect { .. }
        | Input::Disconnect { .. }
        | Input::Revoke { .. }
        | Input::Reinstate { .. }
        | Input::NetworkChanged
        | Input::ExpectPeers(_)
        | Input::DialFailed { .. }
        | Input::Connected { .. }
        | Input::Disconnected { .. }
        | Input::Discard { .. }
        | Input::Sync { .. } => true,
    }
}
