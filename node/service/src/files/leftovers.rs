//! Hands over the files that a node holds no longer.
//!
//! Content goes with its description. So that is pinned until a neighbour that keeps the file has confirmed a copy.

use crate::changes;
use crate::handle::file_key;
use futures::StreamExt as _;
use peat_content::Contents;
use peat_node_core::Input;
use peat_node_core::hold::Hold;
use peat_node_core::ids::{Collection, FILE_COLLECTION, Key};
use peat_node_messages::Message;
use peat_store::{Position, Store};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Each release of pins costs a comparison with every neighbour.
const INTERVAL: Duration = Duration::from_secs(2);

/// Pins the descriptions, and releases them in the background. Call it before the first connection.
pub async fn start(contents: Contents, hold: Hold, messages: mpsc::Sender<Message>, stop: CancellationToken) {
    if hold.is_all() {
        return;
    }
    let leftover = move |name: &str| file_key(name).ok().filter(|key| !hold.has(key));
    contents.reset_confirmations_of(|name| leftover(name).is_some());
    let unconfirmed =
        move || -> BTreeSet<Key> { contents.unconfirmed_names().iter().filter_map(|name| leftover(name)).collect() };
    let mut pinned = unconfirmed();
    if pinned.is_empty() {
        return;
    }
    info!(files = pinned.len(), "files outside of --hold stay until a peer with `--files all` has them");
    pin(&messages, &pinned).await;
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        while !pinned.is_empty() {
            tokio::time::sleep(INTERVAL).await;
            if std::mem::replace(&mut pinned, unconfirmed()) != pinned {
                pin(&messages, &pinned).await;
            }
        }
    }));
}

/// For a node with `--files none` that has content from earlier: it cannot hand that over, so all descriptions stay.
pub async fn pin_all(store: Arc<dyn Store>, hold: &Hold, messages: &mpsc::Sender<Message>) {
    let Some(files) = Collection::parse(FILE_COLLECTION).ok().filter(|_| !hold.is_all()) else { return };
    let rows = changes::rows(store, Position::in_collection(&files));
    let keys = rows.filter_map(async |row| row.ok().map(|(key, _)| key).filter(|key| !hold.has(key)));
    pin(messages, &keys.collect().await).await;
}

async fn pin(messages: &mpsc::Sender<Message>, keys: &BTreeSet<Key>) {
    // Fails if the driver has ended.
    let _ = messages.send(Message::Event(Input::Pin { keys: keys.clone() })).await;
}
