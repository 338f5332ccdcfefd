//! The first sync of the node, its unsent writes, and the peers that it has seen.

use super::{HandleError, NodeHandle, Phase};
use peat_node_core::FirstSync;
use peat_node_core::ids::PeerId;
use peat_node_messages::{Contact, MeteredUse, RadioSilence, RelayStatus, fresh_view};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// How often a waiting caller looks at the driver's view.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Longest wait for a new view. The status must be readable while the disk hangs.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

impl NodeHandle {
    /// Waits until the first sync is done, at most for `limit`.
    ///
    /// # Errors
    /// `Starting` and `Stopped`.
    pub async fn await_first_sync(&self, limit: Duration) -> Result<FirstSync, HandleError> {
        let end = Instant::now() + limit;
        self.first_sync_when(|state| state == FirstSync::Done || Instant::now() >= end).await
    }

    /// Holds back calls until [`Self::release_calls`]. Call it before the API starts.
    pub fn hold_calls(&self) {
        self.0.is_held.send_replace(true);
    }

    /// Resolves when the store is open and calls are not held back.
    pub async fn wait_until_released(&self) {
        self.wait_until_started().await;
        // Never fails: the sender lives as long as this handle.
        let _ = self.0.is_held.subscribe().wait_for(|is_held| !is_held).await;
    }

    /// Lets calls through again.
    pub fn release_calls(&self) {
        self.0.is_held.send_replace(false);
    }

    /// Resolves once the first sync is done, at the latest after `limit`.
    ///
    /// `is_managed`: an operator names all peers, so that a node without any has nothing to wait for. `without_hub`:
    /// the documents of its own cluster are enough.
    pub async fn wait_for_first_sync(self, limit: Duration, is_managed: bool, without_hub: bool) {
        let has_own_site = || self.view().is_some_and(|view| view.stats.has_met_own_site);
        let wait = async {
            loop {
                // Read first: the driver has the operator's peers by the time that this is true.
                let knows_all_peers = is_managed && *self.backend()?.peers_known.borrow();
                match self.first_sync_when(|_| true).await? {
                    FirstSync::Done => return Ok::<_, HandleError>("the initial sync is done"),
                    FirstSync::Alone if knows_all_peers => return Ok("the node is alone in its mesh"),
                    FirstSync::Waiting if without_hub && knows_all_peers && has_own_site() => {
                        return Ok("it has the documents of its site");
                    }
                    FirstSync::Alone | FirstSync::Waiting | FirstSync::Running => sleep(4 * POLL_INTERVAL).await,
                }
            }
        };
        info!(?limit, "calls wait for the initial sync");
        match timeout(limit, wait).await {
            Ok(Ok(reason)) => info!(reason, "calls are answered now"),
            Ok(Err(_)) => {}
            Err(_) => warn!(?limit, "the initial sync is not done in time: calls are answered, and may miss documents"),
        }
    }

    /// Waits while the node has only a part of the documents of a peer.
    ///
    /// # Errors
    /// `Starting` and `Stopped`.
    pub async fn await_no_partial_sync(&self) -> Result<(), HandleError> {
        self.first_sync_when(|state| state != FirstSync::Running).await.map(drop)
    }

    /// The state of the first sync, once `holds` for it. It is never older than a document that the caller has read.
    async fn first_sync_when(&self, holds: impl Fn(FirstSync) -> bool) -> Result<FirstSync, HandleError> {
        let backend = self.backend()?;
        let published = || self.view().map(|view| view.stats.first_sync);
        if published() == Some(FirstSync::Done) {
            return Ok(FirstSync::Done);
        }
        let mut state = fresh_view(&backend.messages).await.ok_or(HandleError::Stopped)?.stats.first_sync;
        while !holds(state) {
            if self.status().phase == Phase::ShuttingDown {
                return Err(HandleError::Stopped);
            }
            sleep(POLL_INTERVAL).await;
            state = published().unwrap_or(state);
        }
        Ok(state)
    }

    /// Has the driver publish a view that includes every answered call. A stuck driver leaves the earlier one.
    pub async fn refresh_view(&self) {
        if let Ok(backend) = self.backend() {
            let _ = timeout(REFRESH_TIMEOUT, fresh_view(&backend.messages)).await;
        }
    }

    /// Peers that have dialled this node before, and that it does not know otherwise.
    pub fn absent_peers(&self) -> Vec<(PeerId, Contact)> {
        let known = self.peers();
        let mut all = self.0.traffic.contacts();
        all.retain(|(id, _)| known.binary_search_by_key(id, |known| known.peer).is_err());
        all
    }

    /// The switch of the radio silence.
    pub fn radio_silence(&self) -> Result<&RadioSilence, HandleError> {
        Ok(&self.backend()?.silence)
    }

    /// Whether it is on.
    pub fn keeps_radio_silence(&self) -> bool {
        self.radio_silence().is_ok_and(RadioSilence::is_on)
    }

    /// None if the node has no metered path.
    pub fn metered_use(&self) -> Option<MeteredUse> {
        self.0.traffic.metered_use()
    }

    /// None if the node has no relay.
    pub fn relay(&self) -> Option<RelayStatus> {
        self.0.traffic.relay()
    }
}
