//! Draining: waiting until a peer has stored every document of this node.

mod stall;

use peat_node_core::event::{Input, Source};
use peat_node_core::ids::ConnId;
use peat_node_core::{PeerView, Replication};
use peat_node_messages::{Message, NodeView, Traffic};
use stall::{Progress, StallDetector};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

/// Time between two looks at the driver's view.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A drain that did not succeed in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    /// No peer has all documents.
    #[error("no peer has everything: {0}")]
    Pending(Pending),
    /// This many files are on no peer that keeps all files.
    #[error(
        "the documents are stored, but no peer with `--files all` has {0} of the files: `peat-node file list` shows \
         those that this node holds"
    )]
    Files(u64),
    /// The node cannot hand over its content.
    #[error(
        "the documents are stored, but this node may have the only copy of some files: start it with `--files wanted`, \
         or remove `files` from its data folder"
    )]
    FilesOff,
    /// A second Ctrl-C came.
    #[error("a second Ctrl-C ended the wait for peers")]
    Aborted,
    /// The disk may be slow, or the driver has ended.
    #[error("the node's driver does not answer: see the log")]
    NoAnswer,
}

/// Why no peer has all documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Pending {
    /// Sync is off.
    #[error("sync is off")]
    SyncOff,
    /// There is no peer to acknowledge the documents.
    #[error("no peer is connected that could have what was written last")]
    NoPeer,
    /// The connected peers hold less than this node.
    #[error("no connected peer holds all that this node has: see --hold")]
    NotCovered,
    /// The operator has not named this node's peers, or expects more.
    #[error("the operator has not named a peer that stays yet")]
    PeersUnknown,
    /// Documents are in an outbox.
    #[error("documents wait to be sent")]
    Unsent,
    /// Everything was sent.
    #[error("no peer has acknowledged all documents")]
    Unacknowledged,
    /// The peers have all that they may have.
    #[error(
        "no connected peer may have some documents that were written here: see access policy, spec.exchange and mayOrder"
    )]
    Withheld,
}

/// Why the node drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainFor {
    /// A process that ends in any case: it waits only if that may help.
    Shutdown,
    /// A client that may delete the disk afterwards: it must learn of every document that only this node has.
    Client,
}

/// Waits until a connected peer has acknowledged every document of this node.
#[derive(Debug)]
pub struct Drain<'a> {
    /// The kind of caller that waits.
    pub caller: DrainFor,
    /// The driver's queue.
    pub messages: &'a mpsc::Sender<Message>,
    /// False until the driver has the peers that the operator names, and while it expects more. Always true without an
    /// operator.
    pub peers_known: &'a watch::Receiver<bool>,
    /// Statistics of the connections.
    pub traffic: &'a dyn Traffic,
    /// Longest wait in total.
    pub timeout: Duration,
    /// How long to wait once everything is sent and no acknowledgement arrives.
    pub stall_timeout: Duration,
}

impl Drain<'_> {
    /// Returns once a peer has acknowledged everything, or if nobody needs to.
    ///
    /// # Errors
    /// [`DrainError`] after a timeout.
    pub async fn run(self) -> Result<(), DrainError> {
        let end = Instant::now() + self.timeout;
        let mut stall = StallDetector::new(Instant::now().into_std());
        let mut last = DrainError::NoAnswer;
        if self.caller == DrainFor::Shutdown {
            // The engine then takes no more documents from peers. A driver that has ended is reported below.
            let shutdown = self.messages.send(Message::Event(Input::Shutdown));
            if timeout_at(end, shutdown).await.is_err() {
                return Err(last);
            }
        }
        // Peers acknowledge until `_request` is dropped.
        let Ok(Some(_request)) = timeout_at(end, AcknowledgementRequest::send(self.messages)).await else {
            return Err(last);
        };
        loop {
            // Before the view, which then has the peers that made it true.
            let peers_known = *self.peers_known.borrow();
            let Ok(Some(view)) = timeout_at(end, self.view()).await else { return Err(last) };
            let now = Instant::now().into_std();
            stall.update(now, self.progress(&view.peers));
            let Some(pending) = pending(self.caller, &view, peers_known) else {
                if self.caller == DrainFor::Shutdown && ends_with_only_copy(&view) {
                    warn!("no running peer has all documents of this node: they last only as long as its data folder");
                }
                return Ok(());
            };
            if self.caller == DrainFor::Shutdown && last != DrainError::Pending(pending) {
                info!(reason = %pending, "the node waits for a peer to store all documents");
            }
            last = DrainError::Pending(pending);
            let delays = view.peers.iter().filter_map(|peer| self.traffic.answer_delay(peer.connected?));
            let stall_timeout = self.stall_timeout + delays.max().unwrap_or_default() * 3;
            if pending == Pending::Unacknowledged && stall.is_stalled(now, stall_timeout) {
                return Err(last);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// None if the driver has ended.
    async fn view(&self) -> Option<std::sync::Arc<NodeView>> {
        let (answer, view) = oneshot::channel();
        self.messages.send(Message::View(answer)).await.ok()?;
        view.await.ok()
    }

    fn progress(&self, peers: &[PeerView]) -> BTreeMap<ConnId, Progress> {
        let connections = peers.iter().filter_map(|peer| {
            let conn = peer.connected?;
            let bytes = self.traffic.bytes(conn).unwrap_or_default();
            let progress = Progress {
                unsent: peer.backlog,
                unacknowledged: peer.unacknowledged,
                bytes_sent: bytes.bytes_sent,
                bytes_received: bytes.bytes_received,
            };
            Some((conn, progress))
        });
        connections.collect()
    }
}

/// Has the engine ask peers to acknowledge all documents, until this is dropped.
struct AcknowledgementRequest<'a>(&'a mpsc::Sender<Message>);

impl<'a> AcknowledgementRequest<'a> {
    /// None if the driver has ended.
    async fn send(messages: &'a mpsc::Sender<Message>) -> Option<Self> {
        messages.send(Message::Event(Input::AwaitPeers { begins: true })).await.ok()?;
        Some(Self(messages))
    }
}

impl Drop for AcknowledgementRequest<'_> {
    fn drop(&mut self) {
        let end = Message::Event(Input::AwaitPeers { begins: false });
        let Err(mpsc::error::TrySendError::Full(end)) = self.0.try_send(end) else { return };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let messages = self.0.clone();
            // Fails if the driver has ended.
            runtime.spawn(async move { drop(messages.send(end).await) });
        }
    }
}

/// Whether the documents may be lost with this node's disk.
fn is_only_copy(view: &NodeView) -> bool {
    let is_connected = view.peers.iter().any(|peer| peer.covers && !peer.is_leaving);
    view.stats.rows > 0 && view.stats.replication != Replication::Replicated && !is_connected
}

/// Whether a node that has nothing left to wait for still has documents that no peer has. A connected peer does not get
/// them while sync is off, or if an access policy keeps them from it.
fn ends_with_only_copy(view: &NodeView) -> bool {
    let stats = &view.stats;
    let is_paused = !stats.sync_active && stats.rows > 0 && stats.replication != Replication::Replicated;
    is_only_copy(view) || is_paused || stats.withholds
}

/// Why the drain has to go on. None if a connected peer has every document, or if no peer needs to.
///
/// A peer that is shutting down counts only if no other is connected: if two such nodes relied on each other, both
/// copies might be lost. The same holds for a peer that the access policy may keep documents from. In a mesh with an
/// operator, the node also waits for a peer that stays and may yet connect. A peer that holds less never counts.
/// For a client, neither does one that is shutting down.
fn pending(caller: DrainFor, view: &NodeView, peers_known: bool) -> Option<Pending> {
    let connected =
        || view.peers.iter().filter(|peer| peer.covers && (caller == DrainFor::Shutdown || !peer.is_leaving));
    let rank = |peer: &PeerView| (!peer.is_leaving, peer.shares_all);
    let best_rank = connected().map(rank).max();
    let relevant: Vec<_> = connected().filter(|peer| Some(rank(peer)) == best_rank).collect();
    // Dial candidates may still connect in time.
    let candidates: Vec<_> = view.peers.iter().filter(|peer| !peer.sources.is_empty()).collect();
    // A client may delete the disk. A peer that had everything earlier may have lost its own disk since.
    let has_data = view.stats.rows > 0 || view.stats.replication != Replication::Replicated;
    let must_report = caller == DrainFor::Client && has_data;
    if !view.stats.sync_active {
        return must_report.then_some(Pending::SyncOff);
    }
    let stays = |peer: &&PeerView| !peer.is_leaving && peer.sources.contains(&Source::Membership);
    if caller == DrainFor::Shutdown && is_only_copy(view) {
        if candidates.iter().any(stays) {
            return Some(Pending::NoPeer);
        } else if !peers_known {
            return Some(Pending::PeersUnknown);
        }
    }
    if relevant.is_empty() {
        let has_other = view.peers.iter().any(|peer| peer.connected.is_some() && !peer.covers);
        return match view.stats.replication {
            _ if has_other && must_report => Some(Pending::NotCovered),
            Replication::Unreplicated | Replication::PeerLeaving if has_other => Some(Pending::NotCovered),
            _ if must_report => Some(Pending::NoPeer),
            Replication::Unreplicated if !candidates.is_empty() => Some(Pending::NoPeer),
            Replication::Unreplicated if !peers_known => Some(Pending::PeersUnknown),
            // The peer that has left still has its copy. Another one is needed only if a peer stays.
            Replication::PeerLeaving if candidates.iter().any(|peer| !peer.is_leaving) => Some(Pending::NoPeer),
            Replication::Replicated | Replication::PeerLeaving | Replication::Unreplicated => None,
        };
    }
    // If no peer may have every document, each may have another part, so all must acknowledge.
    let may_have_all = relevant.iter().any(|peer| peer.shares_all);
    let is_pending = |documents: fn(&PeerView) -> usize| {
        let mut waits = relevant.iter().map(|peer| documents(peer) > 0);
        if may_have_all { waits.all(|waits| waits) } else { waits.any(|waits| waits) }
    };
    if is_pending(|peer| peer.backlog) {
        Some(Pending::Unsent)
    } else if is_pending(|peer| peer.backlog + peer.unacknowledged) {
        Some(Pending::Unacknowledged)
    } else {
        (caller == DrainFor::Client && view.stats.withholds).then_some(Pending::Withheld)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::event::{Direction, Source};
    use peat_node_core::ids::PeerId;
    use peat_node_core::{PeerState, Stats};
    use std::collections::BTreeSet;

    fn view(replication: Replication, sync_active: bool) -> NodeView {
        let stats = Stats { rows: 1, sync_active, replication, ..Stats::default() };
        NodeView {
            peers: Vec::new(),
            stats,
            started: std::time::Instant::now(),
            known_time: Duration::ZERO,
            published: std::time::Instant::now(),
        }
    }

    fn pending(view: &NodeView, peers_known: bool) -> Option<Pending> {
        super::pending(DrainFor::Shutdown, view, peers_known)
    }

    #[test]
    fn shutdown_waits_for_the_operator_to_name_peers() {
        assert!(pending(&view(Replication::Unreplicated, true), false).is_some());
        assert_eq!(pending(&view(Replication::Unreplicated, true), true), None, "there are no peers");
        assert_eq!(pending(&view(Replication::Replicated, true), false), None, "a peer has everything");
        assert_eq!(pending(&view(Replication::Unreplicated, false), false), None, "sync is off");
    }

    #[test]
    fn documents_are_the_only_copy_without_a_running_peer_that_has_them() {
        let is_only_copy = |replication, peers| super::is_only_copy(&NodeView { peers, ..view(replication, true) });
        assert!(is_only_copy(Replication::Unreplicated, vec![]));
        assert!(is_only_copy(Replication::PeerLeaving, vec![peer(0, true)]));
        assert!(!is_only_copy(Replication::Replicated, vec![]));
        assert!(!is_only_copy(Replication::Unreplicated, vec![peer(0, false)]));
    }

    #[test]
    fn client_learns_of_documents_without_another_copy() {
        let pending =
            |replication, sync_active| super::pending(DrainFor::Client, &view(replication, sync_active), true);
        for replication in [Replication::Unreplicated, Replication::PeerLeaving, Replication::Replicated] {
            assert_eq!(
                (pending(replication, true), pending(replication, false)),
                (Some(Pending::NoPeer), Some(Pending::SyncOff))
            );
        }
    }

    #[test]
    fn client_needs_a_connected_peer_that_stays_unless_the_node_is_empty() {
        let pending = |rows, peers| {
            let mut view = NodeView { peers, ..view(Replication::Replicated, true) };
            view.stats.rows = rows;
            super::pending(DrainFor::Client, &view, true)
        };
        assert_eq!((pending(0, vec![]), pending(1, vec![peer(0, false)])), (None, None));
        assert_eq!(pending(1, vec![peer(0, true)]), Some(Pending::NoPeer));
        assert_eq!(pending(1, vec![PeerView { covers: false, ..peer(0, false) }]), Some(Pending::NotCovered));
    }

    #[test]
    fn shutdown_warns_of_writes_that_a_connected_peer_does_not_get() {
        let warns = |replication, sync_active, withholds| {
            let mut view = NodeView { peers: vec![peer(0, false)], ..view(replication, sync_active) };
            view.stats.withholds = withholds;
            ends_with_only_copy(&view)
        };
        assert!(warns(Replication::Unreplicated, false, false), "sync is off");
        assert!(warns(Replication::Unreplicated, true, true), "the access policy refuses a write");
        assert!(!warns(Replication::Unreplicated, true, false) && !warns(Replication::Replicated, false, false));
    }

    fn peer(unacknowledged: usize, is_leaving: bool) -> PeerView {
        PeerView {
            peer: PeerId([1; 32]),
            addresses: Vec::new(),
            connected: Some(ConnId(1)),
            sources: BTreeSet::new(),
            state: PeerState::Connected(Direction::Out),
            failures: 0,
            last_failure: None,
            backlog: 0,
            backlog_bytes: 0,
            unacknowledged,
            is_leaving,
            is_up_to_date: false,
            shares_all: true,
            covers: true,
            access: None,
        }
    }

    #[test]
    fn peer_that_shuts_down_counts_only_if_no_other_is_connected() {
        let pending = |peers: &[(usize, bool)]| {
            let peers = peers.iter().map(|(unacknowledged, is_leaving)| peer(*unacknowledged, *is_leaving)).collect();
            pending(&NodeView { peers, ..view(Replication::Unreplicated, true) }, true)
        };
        assert_eq!(pending(&[(0, true), (3, false)]), Some(Pending::Unacknowledged));
        assert_eq!(pending(&[(3, true), (0, false)]), None);
        assert_eq!(pending(&[(3, true), (0, true)]), None);
    }

    #[test]
    fn pods_that_end_together_wait_for_one_that_stays() {
        let pending =
            |peers, peers_known| pending(&NodeView { peers, ..view(Replication::PeerLeaving, true) }, peers_known);
        let store = PeerView {
            connected: None,
            covers: false,
            sources: BTreeSet::from([Source::Membership]),
            ..peer(0, false)
        };
        assert_eq!(pending(vec![peer(0, true), store], true), Some(Pending::NoPeer));
        assert_eq!(pending(vec![peer(0, true)], false), Some(Pending::PeersUnknown), "a replacement is starting");
        assert_eq!(pending(vec![], false), Some(Pending::PeersUnknown), "the other one has ended");
        assert_eq!(pending(vec![peer(0, true), peer(0, false)], false), None);
    }

    #[test]
    fn peer_with_restricted_access_counts_only_if_all_have() {
        let part = |unacknowledged| PeerView { shares_all: false, ..peer(unacknowledged, false) };
        let pending = |peers| pending(&NodeView { peers, ..view(Replication::Unreplicated, true) }, true);
        assert_eq!(pending(vec![part(0), peer(1, false)]), Some(Pending::Unacknowledged));
        assert_eq!(pending(vec![part(0)]), None);
        assert_eq!(pending(vec![part(0), part(1)]), Some(Pending::Unacknowledged), "each may have another part");
    }

    #[test]
    fn peer_that_holds_less_never_counts() {
        let tablet = || PeerView { covers: false, shares_all: false, ..peer(0, false) };
        let pending = |replication, peers| pending(&NodeView { peers, ..view(replication, true) }, true);
        assert_eq!(pending(Replication::Unreplicated, vec![tablet()]), Some(Pending::NotCovered));
        assert_eq!(pending(Replication::Unreplicated, vec![tablet(), peer(0, false)]), None);
        assert_eq!(pending(Replication::Replicated, vec![tablet()]), None, "a full peer had everything");
    }

    #[test]
    fn shutdown_waits_for_candidates_after_the_only_copy_left() {
        let away = |is_leaving| {
            let sources = BTreeSet::from([Source::Membership]);
            PeerView { connected: None, covers: false, state: PeerState::Dialing, sources, ..peer(0, is_leaving) }
        };
        let pending = |replication, peers| pending(&NodeView { peers, ..view(replication, true) }, true);
        assert_eq!(pending(Replication::PeerLeaving, vec![away(true), away(false)]), Some(Pending::NoPeer));
        assert_eq!(pending(Replication::PeerLeaving, vec![away(true)]), None, "all are shutting down");
        assert_eq!(pending(Replication::Replicated, vec![away(false)]), None, "it had everything, and still has");
        assert_eq!(pending(Replication::Unreplicated, vec![away(true)]), Some(Pending::NoPeer), "it may reconnect");
    }
}
