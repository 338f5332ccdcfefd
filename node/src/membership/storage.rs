//! What a node tells the operator about its disk: whether it has had the documents, and whether others have its data.

use crate::health;
use peat_node_core::Obstacle;
use peat_node_core::ids::PeerId;
use peat_node_core::{FirstSync, PeerView};
use peat_node_service::budget::Level;
use peat_node_service::handle::NodeHandle;
use peat_proto::membership::StorageState;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A drain that takes longer reports why, and begins again.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
const DRAIN_PAUSE: Duration = Duration::from_secs(3);

/// A lower level of the disk is reported after this time. Near a limit, it changes with each compaction.
const PRESSURE_TIME: Duration = Duration::from_secs(10);

/// The source of [`StorageState`].
#[derive(Debug)]
pub(super) struct StorageReport {
    node: NodeHandle,
    /// It stays true: from then on, a peer that shuts down waits until its writes are here.
    is_synced: bool,
    /// The result of the last drain while the operator asks for one, and the guard of the task that drains.
    drain: Option<(watch::Receiver<Option<String>>, DropGuard)>,
    /// The level of the disk that is reported, and when the disk last had it.
    pressure: (Level, Instant),
    is_store: bool,
    /// The mebibytes of its documents that are reported, and since when.
    documents: (u64, Instant),
}

impl StorageReport {
    pub(super) fn new(node: NodeHandle, is_store: bool) -> Self {
        let now = Instant::now();
        Self { node, is_synced: false, drain: None, pressure: (Level::Normal, now), is_store, documents: (0, now) }
    }

    /// Begins or ends draining.
    pub(super) fn set_draining(&mut self, is_wanted: bool) {
        self.drain = is_wanted.then(|| {
            let node = self.node.clone();
            let (report, result) = watch::channel(None);
            let stop = CancellationToken::new();
            tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
                loop {
                    let obstacle = node.drain(DRAIN_TIMEOUT).await.err().map(|error| error.to_string());
                    report.send_replace(Some(obstacle.unwrap_or_default()));
                    sleep(DRAIN_PAUSE).await;
                }
            }));
            (result, stop.drop_guard())
        });
    }

    /// The present state. `named`: the peers that the operator names. `expects_peers`: whether it expects more.
    pub(super) fn state(&mut self, named: &BTreeSet<PeerId>, expects_peers: bool) -> StorageState {
        if !self.is_synced
            && let Some(view) = self.node.view()
        {
            self.is_synced = is_synced(view.stats.first_sync, &view.peers, named, expects_peers);
        }
        let drain_obstacle = self.drain.as_ref().and_then(|(result, _)| result.borrow().clone());
        let level = self.node.disk_use().level;
        if level >= self.pressure.0 || self.pressure.1.elapsed() >= PRESSURE_TIME {
            self.pressure = (level, Instant::now());
        }
        StorageState {
            synced: self.is_synced,
            drain_obstacle,
            pressure: health::disk_pressure(self.pressure.0).into(),
            damaged: health::is_damaged(&self.node),
            memory: health::memory_pressure(&self.node).into(),
            document_format: health::document_format(&self.node),
            refused_writes: self
                .node
                .view()
                .is_some_and(|view| view.stats.unsent.obstacle == Obstacle::Policy && view.stats.unsent.documents > 0),
            document_mebibytes: if self.is_store { self.document_mebibytes() } else { 0 },
        }
    }

    /// Follows the figure only in steps, because each change is a message. Compactions move it up and down.
    fn document_mebibytes(&mut self) -> u64 {
        let present = self.node.disk_use().for_documents >> 20;
        let (reported, at) = self.documents;
        if present.abs_diff(reported) > reported / 8 && at.elapsed() >= PRESSURE_TIME {
            self.documents = (present, Instant::now());
        }
        self.documents.0
    }
}

/// The first sync also waits for a hub, and for pods that have yet to start. Neither has documents that a store must
/// keep, so it is enough to have caught up with the pods that run. But if the operator `expects_peers` for a store,
/// another store has an older volume, which may have the only copy of the documents.
fn is_synced(first_sync: FirstSync, peers: &[PeerView], named: &BTreeSet<PeerId>, expects_peers: bool) -> bool {
    match first_sync {
        FirstSync::Done => true,
        FirstSync::Running => false,
        FirstSync::Alone | FirstSync::Waiting if expects_peers => false,
        FirstSync::Alone | FirstSync::Waiting => {
            named.iter().all(|id| peers.iter().any(|peer| peer.peer == *id && has_nothing_more(peer)))
                && peers.iter().filter(|peer| peer.connected.is_some()).all(has_nothing_more)
        }
    }
}

/// Whether this node can expect no further documents from `peer`: it has caught up with it, or the peer has shut down.
fn has_nothing_more(peer: &PeerView) -> bool {
    let has_left = peer.is_leaving && peer.connected.is_none();
    peer.is_up_to_date || has_left
}
