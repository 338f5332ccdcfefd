//! The connection to one neighbour: what is pending for it, and what it has acknowledged. The engine passes it frames
//! and changes, and gets [`Event`]s back.
//!
//! Everything pending is a set, keyed by document or bucket. So memory is bounded by what exists, and a slow neighbour
//! gets the latest state when it reads again. Frames are made only while the window of bytes in flight has room.
//!
//! The state is divided into parts, which are the fields of [`Neighbour`]. Each is a type with private fields, whose
//! methods say what has happened or what is due. The steps that concern several parts are methods of `Neighbour`:
//! - `lifecycle` handles the events of this node, and `receive` the frames of the peer.
//! - `send` lists the kinds of work in the order of their frames.
//! - `compare` finds differences, `content` sends documents, `documents` merges them, and `deletes` passes on deletes.
//! - `confirm` turns the peer's answers into receipts, and `answer` answers the peer's questions.
//! - `transactions` sends the lists of edits that belong together, and `deferred` holds back documents that can wait.

// The state of this node, which all neighbours share.
pub(crate) mod local;

// The parts.
mod clock;
mod comparison;
mod confirmation;
mod connection;
mod delete_probes;
mod first_sync;
mod parting;
mod pending;
mod receipts;
mod replies;
mod status;
mod streams;
mod transaction_state;
mod unqueued;
mod wants;

// The steps.
mod answer;
mod compare;
mod confirm;
mod content;
mod deferred;
mod deletes;
mod documents;
mod lifecycle;
mod receive;
mod send;
mod transactions;

// Rules without state.
mod filter;
mod full_disk;

pub(crate) use connection::PeerConnection;
pub(crate) use receive::Event;

use crate::base::ids::ConnId;
use crate::connection::capability::Capability;
use crate::docs::row::Revision;
use crate::policies::access::Origin;
use crate::sync::absent::Unfinished;
use crate::sync::broadcast::PushState;
use crate::sync::flow::Flow;
use crate::sync::frame::HubReport;
use crate::sync::pieces::Assembly;
use crate::sync::recent::Recent;
use crate::sync::send_queue::SendQueue;
use crate::sync::unsent::Obstacle;
use clock::ClockReports;
use comparison::Comparison;
use confirmation::Confirmation;
use delete_probes::DeleteProbes;
use first_sync::FirstSyncProgress;
use parting::Parting;
use pending::{PendingFrames, Signal};
use receipts::AwaitedReceipts;
use replies::Replies;
use status::PeerStatus;
use std::time::Duration;
use streams::SendStreams;
use transaction_state::TransactionState;
use wants::Wants;

/// Most buckets in one frame, with sixteen digests each.
const MAX_BUCKETS: usize = 128;

/// Most requests, or acknowledgements, in one frame.
const MAX_REQUESTS: usize = 256;

/// Buckets with at most this many rows are listed instead of compared further: another level of digests costs as much.
const MAX_LISTED: usize = 16;

/// A connected peer.
#[derive(Debug)]
pub(crate) struct Neighbour {
    connection: PeerConnection,
    status: PeerStatus,
    clocks: ClockReports,
    streams: SendStreams,
    pending: PendingFrames,

    // Documents.
    queue: SendQueue,
    /// How many documents a comparison puts into the queue at a time.
    most_queued: usize,
    wants: Wants,
    /// How changes are pushed to the peer, and by it.
    push: PushState,
    /// By priority: the pieces that the peer has sent.
    assemblies: [Assembly; 2],
    recent: Recent,
    transactions: TransactionState,
    /// Whether this node has asked the peer to keep its [deferred documents](deferred).
    refuses_deferred: bool,

    // What differs between the two nodes.
    comparison: Comparison,
    parting: Parting,
    first_sync: FirstSyncProgress,

    // What the peer has stored.
    confirmation: Confirmation,
    receipts: AwaitedReceipts,
    deletes: DeleteProbes,

    // What this node has stored.
    replies: Replies,
}

impl Neighbour {
    /// `unfinished`: what is left of an earlier connection.
    pub(crate) fn new(connection: PeerConnection, mut unfinished: Unfinished, most_queued: usize) -> Self {
        if connection.has(Capability::Pieces) {
            for assembly in &mut unfinished.assemblies {
                assembly.reconnected();
            }
        } else {
            // The peer runs an earlier release now.
            unfinished = Unfinished::default();
        }
        if connection.is_rationed() {
            // A document in transfer would otherwise go on.
            unfinished.queue = SendQueue::default();
        }
        let mut pending = PendingFrames::default();
        pending.queue(Signal::Clock);
        Self {
            connection,
            status: PeerStatus::default(),
            clocks: ClockReports::default(),
            streams: SendStreams::default(),
            pending,
            queue: unfinished.queue,
            most_queued,
            wants: Wants::default(),
            push: PushState::new(),
            assemblies: unfinished.assemblies,
            recent: Recent::default(),
            refuses_deferred: false,
            transactions: TransactionState::default(),
            comparison: Comparison::default(),
            parting: Parting::default(),
            first_sync: FirstSyncProgress::default(),
            confirmation: Confirmation::new(most_queued),
            receipts: AwaitedReceipts::default(),
            deletes: DeleteProbes::default(),
            replies: Replies::default(),
        }
    }

    pub(crate) const fn conn(&self) -> ConnId {
        self.connection.conn()
    }

    pub(crate) const fn origin(&self) -> &Origin {
        self.connection.origin()
    }

    /// Which documents flow on this connection.
    #[inline]
    pub(crate) const fn flow(&self) -> &Flow {
        self.connection.flow()
    }

    /// Whether the peer is known to hold all that this node holds.
    #[inline]
    pub(crate) const fn covers(&self) -> bool {
        self.connection.covers()
    }

    /// Whether the peer is the hub of this site.
    pub(crate) const fn is_hub(&self) -> bool {
        self.connection.is_hub()
    }

    /// The name of the peer's site, unless it is in the same place or at the hub.
    pub(crate) fn site(&self) -> Option<&str> {
        self.connection.site()
    }

    /// Whether the peer is a pod of this cluster that may not read or write everything.
    pub(crate) const fn is_restricted_pod(&self) -> bool {
        self.connection.is_restricted_pod()
    }

    /// Whether the peer is in the same site, and exchanges reports about the hub.
    pub(crate) fn is_sibling(&self) -> bool {
        *self.origin() == Origin::OwnSite && self.connection.has_receipts() && !self.connection.awaits_terms()
    }

    /// Whether the two nodes name their commits to each other, and the rows that their hub lacks.
    pub(crate) fn names_commits(&self) -> bool {
        self.connection.has(Capability::Commits)
    }

    pub(crate) fn has_thin_link(&self) -> bool {
        self.connection.link().is_thin()
    }

    /// Whether the peer's disk may end with its pod.
    pub(crate) fn may_be_ephemeral(&self, has_operator: bool) -> bool {
        if self.connection.has(Capability::Ephemeral) {
            return true;
        }
        // An earlier release does not say. In the cluster of an operator, most neighbours are pods without a volume.
        !self.connection.has_receipts() && has_operator && *self.origin() == Origin::OwnSite
    }

    /// Why the peer gets no ordinary documents now.
    pub(crate) const fn obstacle(&self) -> Option<Obstacle> {
        match self.status.obstacle() {
            None if self.connection.is_rationed() => Some(Obstacle::LinkBudget),
            reported => reported,
        }
    }

    /// The peer's last report about the hub.
    pub(crate) const fn hub_report(&self) -> Option<&HubReport> {
        self.status.hub_report()
    }

    /// Documents that were not sent to the peer, and that it does not have as far as is known.
    pub(crate) fn backlog(&self, uptime: Duration) -> usize {
        self.queue.len() + self.comparison.unqueued.len() + self.push.unannounced(uptime)
    }

    /// Whether a comparison is under way: requests, key lists or digests wait to be sent.
    fn is_comparing(&self) -> bool {
        self.wants.is_due() || self.comparison.has_frames()
    }

    /// Whether no documents, requests for documents, key lists or digests wait to be sent.
    fn is_settled(&self) -> bool {
        self.queue.is_empty() && self.comparison.unqueued.is_empty() && !self.is_comparing()
    }
}

/// Size of the heads in bytes: the variable part of a request.
fn heads_size(revision: &Revision) -> usize {
    match revision {
        Revision::Full { heads, .. } => size_of_val(heads.as_slice()),
        Revision::Latest { .. } => 0,
    }
}
