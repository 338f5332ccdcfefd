//! Keeps a node that has lost its database from beginning a new mesh with the first empty node that dials it.
//!
//! Its first sync ends with a peer whose own is done, or when all its former peers have shown what they have.

use peat_node_core::FirstSync;
use peat_node_core::event::Input;
use peat_node_core::ids::PeerId;
use peat_node_messages::Message;
use peat_node_service::handle::NodeHandle;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::warn;

const INTERVAL: Duration = Duration::from_millis(250);

/// Call this before any peer can connect.
pub(super) async fn expect(
    mut awaited: BTreeSet<PeerId>,
    node: NodeHandle,
    messages: mpsc::Sender<Message>,
    stop: &CancellationToken,
) {
    if awaited.is_empty() {
        return;
    }
    warn!(
        peers = awaited.len(),
        "the database was lost, so the initial sync waits for the former peers; if none will come, stop the node and run \
         `peat-node reset first-sync`"
    );
    // The driver ends only with the node.
    let _ = messages.send(Message::Event(Input::ExpectPeers(true))).await;
    tokio::spawn(stop.child_token().run_until_cancelled_owned(async move {
        while !awaited.is_empty() {
            tokio::time::sleep(INTERVAL).await;
            let Some(view) = node.view() else { continue };
            if view.stats.first_sync == FirstSync::Done {
                break;
            }
            for peer in view.peers.iter().filter(|peer| peer.is_up_to_date) {
                awaited.remove(&peer.peer);
            }
        }
        let _ = messages.send(Message::Event(Input::ExpectPeers(false))).await;
    }));
}
