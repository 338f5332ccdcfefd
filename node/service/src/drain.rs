//! Draining: waiting until a peer has stored every document and file of this node.

mod stall;

use peat_content::Contents;
use peat_node_core::event::Input;
use peat_node_core::ids::ConnId;
use peat_node_core::{PeerView, Verdict};
use peat_node_messages::{Message, NodeView, Traffic, fresh_view};
use stall::{Progress, StallDetector};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

pub use peat_node_core::{DrainFor, Pending};

/// Time between two looks at the driver's view.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A drain that did not succeed in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    /// No peer has all documents.
    #[error("no peer has everything: {0}")]
    Pending(Pending),
    /// No peer is connected, and this may be the cause.
    #[error("no peer has everything: no peer is connected, and the node keeps radio silence")]
    RadioSilence,
    /// A second Ctrl-C came.
    #[error("a second Ctrl-C ended the wait for peers")]
    Aborted,
    /// The disk may be slow, or the driver has ended.
    #[error("the node's driver does not answer: see the log")]
    NoAnswer,
}

/// Waits until a connected peer has acknowledged every document of this node.
#[derive(Debug)]
pub struct Drain<'a> {
    /// The kind of caller that waits.
    pub caller: DrainFor,
    /// The driver's queue.
    pub messages: &'a mpsc::Sender<Message>,
    /// The content of files. None with `--files none`.
    pub contents: Option<&'a Contents>,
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
    /// Returns once a peer has acknowledged everything, or if waiting does not help. The result is never
    /// [`Verdict::Wait`].
    ///
    /// # Errors
    /// [`DrainError`] after a timeout.
    pub async fn run(self) -> Result<Verdict, DrainError> {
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
        let _draining = self.contents.map(|contents| contents.drain(self.caller));
        loop {
            // Before the view, which then has the peers that made it true.
            let peers_known = *self.peers_known.borrow();
            let Ok(Some(view)) = timeout_at(end, self.view()).await else { return Err(last) };
            let now = Instant::now().into_std();
            let pending = match view.copies.map(|copies| copies.verdict(self.caller, peers_known)) {
                Some(verdict @ (Verdict::Safe | Verdict::StoredEarlier)) => return Ok(verdict),
                Some(Verdict::OnlyCopy(reason)) => {
                    warn!(
                        %reason,
                        "no running peer has all data of this node: it lasts only as long as its data directory"
                    );
                    return Ok(Verdict::OnlyCopy(reason));
                }
                Some(Verdict::Wait(pending)) => pending,
                None => return Err(last),
            };
            let files = if let Pending::Files(files) = pending { files } else { 0 };
            stall.update(now, self.progress(&view.peers, files));
            let is_same = matches!(last, DrainError::Pending(last) if discriminant(&last) == discriminant(&pending));
            if self.caller == DrainFor::Shutdown && !is_same {
                info!(reason = %pending, "the node waits for a peer to store all documents");
            }
            last = DrainError::Pending(pending);
            let delays = view.peers.iter().filter_map(|peer| self.traffic.answer_delay(peer.connected?));
            let stall_timeout = self.stall_timeout + delays.max().unwrap_or_default() * 3;
            let may_stall = matches!(
                pending,
                Pending::Unacknowledged
                    | Pending::PeerDisk
                    | Pending::PeerMemory
                    | Pending::OverBudget
                    | Pending::LinkBudget
                    | Pending::PeerSyncOff
                    | Pending::Files(_)
            );
            if pending == Pending::FilesOff || may_stall && stall.is_stalled(now, stall_timeout) {
                return Err(last);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// None if the driver has ended.
    async fn view(&self) -> Option<std::sync::Arc<NodeView>> {
        if let Some(contents) = self.contents {
            report_files(contents, self.messages).await?;
        }
        fresh_view(self.messages).await
    }

    fn progress(&self, peers: &[PeerView], files: usize) -> BTreeMap<ConnId, Progress> {
        let connections = peers.iter().filter_map(|peer| {
            let conn = peer.connected?;
            let bytes = self.traffic.bytes(conn).unwrap_or_default();
            let progress = Progress {
                unsent: peer.backlog,
                unacknowledged: peer.unacknowledged + files,
                bytes_sent: bytes.bytes_sent,
                bytes_received: bytes.bytes_received,
            };
            Some((conn, progress))
        });
        connections.collect()
    }
}

/// Passes the news about the copies of files to the engine. None if the driver has ended.
pub(crate) async fn report_files(contents: &Contents, messages: &mpsc::Sender<Message>) -> Option<()> {
    let permit = messages.reserve().await.ok()?;
    contents.report(|report| permit.send(Message::Event(Input::Files(report))));
    Some(())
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
