//! Passes the descriptions of files from the store to the node's [`Contents`].

pub mod leftovers;

use crate::attachments::is_attachment;
use crate::changes::{Change, CollectionFilter, FeedError, FeedEvent, FeedSource};
use futures::TryStreamExt as _;
use peat_cli::output::ErrorChain;
use peat_content::{Claim, Contents, Description};
use peat_node_core::ids::{Collection, FILE_COLLECTION, PeerId};
use peat_store::encryption::documents::DocumentCipher;
use std::pin::pin;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The folder of the content, in the data folder.
pub const FOLDER: &str = "files";

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Follows the descriptions until `stop`. Returns when `contents` has the stored ones, or the store has failed.
///
/// `names`: node id and endpoint id of this node.
pub async fn start(contents: Contents, feed: FeedSource, names: (String, PeerId), stop: CancellationToken) {
    let (loaded, failed) = (CancellationToken::new(), CancellationToken::new());
    let (has_loaded, has_failed) = (loaded.clone(), failed.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        let follow = async {
            loop {
                match follow(&contents, feed.clone(), &names, &loaded).await {
                    Ok(()) | Err(FeedError::Stopped) => return failed.cancel(),
                    Err(error) => warn!(error = %ErrorChain(&error), "cannot read the descriptions of files"),
                }
                failed.cancel();
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        // Before that, all content would seem to have no description.
        let run = async {
            loaded.cancelled().await;
            contents.run().await;
        };
        tokio::join!(follow, run)
    }));
    stop.run_until_cancelled(has_failed.run_until_cancelled(has_loaded.cancelled())).await;
}

async fn follow(
    contents: &Contents,
    feed: FeedSource,
    (node_id, endpoint): &(String, PeerId),
    loaded: &CancellationToken,
) -> Result<(), FeedError> {
    let filter = CollectionFilter::new(Collection::parse(FILE_COLLECTION), "");
    let (mut events, mut gone) = (pin!(feed.follow(None, filter, DocumentCipher::default())), contents.names());
    while let Some(event) = events.try_next().await? {
        match event {
            FeedEvent::Change(Change { key, json, .. }) => {
                // Lists and reads report an invalid description.
                let claim = json.and_then(|json| Description::parse(&json).ok()).map(|description| Claim {
                    spec: description.content,
                    priority: description.priority,
                    // The inbox fetches these, and keeps a copy of its own.
                    is_target: description.is_for(node_id, endpoint) && !is_attachment(key.doc_id()),
                });
                contents.describe(key.doc_id(), claim);
                gone.remove(key.doc_id());
            }
            FeedEvent::SnapshotComplete { .. } => {
                std::mem::take(&mut gone).iter().for_each(|name| contents.describe(name, None));
                loaded.cancel();
            }
        }
    }
    Ok(())
}
