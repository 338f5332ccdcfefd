//! Passes the descriptions of files from the store to the node's [`Contents`], and its receipts to the engine.

use crate::attachments::is_attachment;
use crate::changes::{Change, CollectionFilter, FeedError, FeedEvent, FeedSource, Start};
use crate::drain::report_files;
use futures::TryStreamExt as _;
use peat_cli::output::ErrorChain;
use peat_content::{Contents, Description};
use peat_node_core::ids::{Collection, FILE_COLLECTION};
use peat_node_messages::Message;
use peat_store::encryption::documents::DocumentCipher;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A start waits for so many contents or descriptions. With more, only the work with files waits for the rest.
const QUICK_START: usize = 1000;

/// Reads the catalog, and follows the descriptions until `stop`. Returns when `contents` is available, has failed, or turns
/// out to be large.
pub async fn start(contents: Contents, feed: FeedSource, messages: mpsc::Sender<Message>, stop: CancellationToken) {
    // The engine learns that nothing is known yet.
    report_files(&contents, &messages).await;
    let may_go_on = CancellationToken::new();
    let task = run(contents, feed, messages, may_go_on.clone(), stop.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(task));
    stop.run_until_cancelled(may_go_on.cancelled()).await;
}

async fn run(
    contents: Contents,
    feed: FeedSource,
    messages: mpsc::Sender<Message>,
    may_go_on: CancellationToken,
    stop: CancellationToken,
) {
    let mut progress = Progress { count: 0, may_go_on: may_go_on.clone() };
    if !contents.load(move || count_found(&mut progress, &stop)).await {
        return may_go_on.cancel();
    }
    let set_available = || {
        contents.set_available();
        may_go_on.cancel();
    };
    let loaded = CancellationToken::new();
    let follow = async {
        loop {
            match follow(&contents, feed.clone(), Progress { count: 0, may_go_on: may_go_on.clone() }, &loaded).await {
                Ok(()) | Err(FeedError::Stopped) => return set_available(),
                Err(FeedError::ResyncRequired) if loaded.is_cancelled() => continue,
                Err(error) => warn!(error = %ErrorChain(&error), "cannot read the descriptions of files"),
            }
            set_available();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    // Before that, all content would seem to have no description.
    let run = async {
        loaded.cancelled().await;
        let report = async {
            while report_files(&contents, &messages).await.is_some() {
                set_available();
                contents.has_report().await;
            }
            set_available();
        };
        tokio::join!(contents.run(), contents.scrub(), follow_losses(&contents, &feed), report);
    };
    tokio::join!(follow, run);
}

/// Counts a file that was found on disk. The error ends the search when the node stops.
fn count_found(progress: &mut Progress, stop: &CancellationToken) -> io::Result<()> {
    progress.add();
    if stop.is_cancelled() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
}

/// Ends the wait of a start when the catalog turns out to be large.
struct Progress {
    count: usize,
    may_go_on: CancellationToken,
}

impl Progress {
    fn add(&mut self) {
        self.count += 1;
        if self.count > QUICK_START && !self.may_go_on.is_cancelled() {
            info!("the node has many files: calls for files wait until it has read their catalog");
            self.may_go_on.cancel();
        }
    }
}

fn may_lack_descriptions(feed: &FeedSource) -> bool {
    let losses = feed.store.losses();
    losses.has_unnamed || losses.documents.iter().any(|key| key.collection() == FILE_COLLECTION)
}

/// Notices when peers have repaired a loss, or the user has accepted it. Never resolves.
async fn follow_losses(contents: &Contents, feed: &FeedSource) {
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        contents.keep_undescribed(may_lack_descriptions(feed));
    }
}

async fn follow(
    contents: &Contents,
    feed: FeedSource,
    mut progress: Progress,
    loaded: &CancellationToken,
) -> Result<(), FeedError> {
    contents.keep_undescribed(may_lack_descriptions(&feed));
    let filter = CollectionFilter::new(Collection::parse(FILE_COLLECTION), "");
    let mut events = pin!(feed.follow(Start::Snapshot, filter, DocumentCipher::default()));
    let mut gone = contents.names();
    while let Some(event) = events.try_next().await? {
        match event {
            FeedEvent::Change(Change { key, json, written, .. }) => {
                // Lists and reads report an invalid description.
                let mut description = json.and_then(|json| Description::parse(&json).ok());
                // The inbox fetches these, and keeps a copy of its own.
                if is_attachment(key.doc_id())
                    && let Some(description) = &mut description
                {
                    description.targets.clear();
                }
                contents.describe(key.doc_id(), description.map(|description| (description, written)));
                gone.remove(key.doc_id());
                progress.add();
                tokio::task::consume_budget().await;
            }
            FeedEvent::SnapshotComplete { .. } => {
                std::mem::take(&mut gone).iter().for_each(|name| contents.describe(name, None));
                contents.set_loaded();
                if progress.count > QUICK_START {
                    info!(files = progress.count, "the node has read its catalog of files");
                }
                loaded.cancel();
            }
        }
    }
    Ok(())
}
