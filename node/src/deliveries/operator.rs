//! Passes the updates of a store to the session with its operator, one at a time.

use peat_delivery::link::{Tasks, Update};
use peat_node_core::docs::Document;
use peat_node_core::ids::{Collection, Key};
use peat_node_service::handle::NodeHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;
use tracing::warn;

/// The time between two updates.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// After this time an update is out of date.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes the JSON of the operator's answer.
pub(crate) type Answer = oneshot::Sender<Vec<u8>>;

/// The JSON of updates. The session locks it while there is one.
pub(crate) type Requests = Arc<Mutex<mpsc::Receiver<(Vec<u8>, Answer)>>>;

#[derive(Debug)]
pub(crate) struct Operator(mpsc::Sender<(Vec<u8>, Answer)>);

impl Operator {
    pub(crate) fn new() -> (Self, Requests) {
        let (sender, requests) = mpsc::channel(1);
        (Self(sender), Arc::new(Mutex::new(requests)))
    }

    /// None if the operator does not answer.
    pub(super) async fn ask(&self, update: &Update) -> Option<Tasks> {
        let (answer, answered) = oneshot::channel();
        let ask = async {
            self.0.send((serde_json::to_vec(update).ok()?, answer)).await.ok()?;
            serde_json::from_slice(&answered.await.ok()?).ok()
        };
        timeout(ANSWER_TIMEOUT, ask).await.ok()?
    }
}

pub(super) fn key(collection: &str, id: &str) -> Option<Key> {
    Key::new(&Collection::parse(collection).ok()?, id).ok()
}

/// Writes a document. Returns whether it is durable.
pub(super) async fn put(node: &NodeHandle, collection: &str, id: &str, json: &str) -> bool {
    let Some((key, document)) = key(collection, id).zip(Document::parse(json).ok()) else { return false };
    node.put(key, document)
        .await
        .inspect_err(|error| warn!(id, %error, "cannot record the state of a delivery"))
        .is_ok()
}
