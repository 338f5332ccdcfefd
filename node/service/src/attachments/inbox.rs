//! Fetches the distributions that name this node, writes them into its inbox, and reports that by receipts.

use super::documents::{LIFETIME, Receipt, Status, Subject, follow, short};
use super::folders::Place;
use crate::changes::{Change, FeedEvent};
use crate::handle::{FileError, HandleError, NodeHandle};
use futures::TryStreamExt as _;
use peat_cli::output::ErrorChain;
use peat_content::{Description, DescriptionError, Lease, Reader, Spec, State, View};
use peat_node_core::ids::Key;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

/// How often the inbox is announced, well within [`LIFETIME`].
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(86_400);

/// Least time between two receipts that only report progress. Each travels to all nodes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a distribution waits after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Why a file is not in the inbox.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("write into the inbox")]
    Inbox(#[from] io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0}")]
    Content(&'static str),
}

/// A distribution that names this node.
struct Offer {
    key: Key,
    path: String,
    written: SystemTime,
    content: Spec,
    /// Set while the node fetches the content.
    fetch: Option<(View, Lease)>,
    /// When its last receipt was written, or it failed again.
    reported: Option<Instant>,
}

/// What the other versions of its path mean for a distribution.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Deliver,
    /// Another one is on its way.
    Wait,
    /// A later one has brought the same content.
    Delivered,
    /// A later one has brought other content.
    Replaced,
}

struct Inbox {
    node: NodeHandle,
    node_id: String,
    endpoint: String,
    folder: PathBuf,
    /// By the id of the distribution, as are the receipts of this node.
    offers: BTreeMap<String, Offer>,
    receipts: BTreeMap<String, Receipt>,
}

/// Delivers into `folder`, and looks for arrivals once in a `period`.
pub(super) async fn run(node: NodeHandle, node_id: String, folder: PathBuf, period: Duration) -> Result<(), FileError> {
    if let Err(error) = tokio::fs::create_dir_all(&folder).await {
        warn!(%error, folder = %folder.display(), "cannot create --attachment-inbox: deliveries fail until it exists");
    }
    let (endpoint, mut events) = (node.status().endpoint.to_string(), follow(&node)?);
    let mut inbox = Inbox { node, node_id, endpoint, folder, offers: BTreeMap::new(), receipts: BTreeMap::new() };
    while let FeedEvent::Change(change) = events.try_next().await?.ok_or(HandleError::Stopped)? {
        inbox.apply(change);
    }
    let [mut polls, mut announcements] = [period, ANNOUNCE_INTERVAL].map(interval);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.try_next() => match event? {
                Some(FeedEvent::Change(change)) => inbox.apply(change),
                Some(FeedEvent::SnapshotComplete { .. }) | None => return Ok(()),
            },
            _ = polls.tick() => inbox.reconcile().await?,
            _ = announcements.tick() => {
                let announcement = Receipt::new(&inbox.node_id, Status::Pending, 0);
                Subject::Inbox { endpoint: &inbox.endpoint }.write(&inbox.node, &announcement, LIFETIME).await?;
            }
        }
    }
}

impl Inbox {
    fn apply(&mut self, Change { key, json, written, .. }: Change) {
        match (Subject::of(&key), json) {
            (Some(Subject::File { id, path }), json) => {
                let is_own = id.starts_with(short(&self.endpoint));
                let is_for_this = |description: &Description| {
                    description.is_for(&self.node_id, &self.node.status().endpoint)
                        && !(is_own && description.targets == ["*"])
                };
                let description = json.and_then(|json| Description::parse(&json).ok()).filter(is_for_this);
                if let Some(Description { content, .. }) = description {
                    let (key, path) = (key.clone(), path.to_owned());
                    self.offers
                        .insert(id.to_owned(), Offer { key, path, written, content, fetch: None, reported: None });
                } else {
                    self.offers.remove(id);
                }
            }
            // The feed repeats the receipts that this process has written, also outdated ones.
            (Some(Subject::Receipt { id, endpoint }), Some(json))
                if endpoint == self.endpoint && !self.receipts.contains_key(id) =>
            {
                self.receipts.extend(serde_json::from_str(&json).ok().map(|receipt| (id.to_owned(), receipt)));
            }
            _ => {}
        }
    }

    async fn reconcile(&mut self) -> Result<(), FileError> {
        let orphans: Vec<_> = self.receipts.keys().filter(|id| !self.offers.contains_key(*id)).cloned().collect();
        for id in orphans {
            self.node.delete(Subject::Receipt { id: &id, endpoint: &self.endpoint }.key()?).await?;
            self.receipts.remove(&id);
        }
        if self.offers.keys().all(|id| self.receipts.get(id).is_some_and(Receipt::is_done)) {
            return Ok(());
        }
        let mut order: Vec<_> =
            self.offers.iter().map(|(id, offer)| (offer.path.clone(), offer.written, id.clone())).collect();
        order.sort_unstable_by(|a, b| b.cmp(a));
        for versions in order.chunk_by(|a, b| a.0 == b.0) {
            self.advance_path(&versions.iter().map(|(.., id)| id.as_str()).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    /// Fetches at most one of the `versions` of a path, which begin with the latest.
    async fn advance_path(&mut self, versions: &[&str]) -> Result<(), FileError> {
        // A begun one is finished first if that at most doubles the wait. Else a file that changes often never arrives.
        let (contents, latest) = (self.node.contents()?, self.offers[versions[0]].content.size);
        let is_near_end = |offer: &Offer| {
            let status = contents.status(&offer.content);
            matches!(status.state, State::Fetching | State::Here)
                && offer.content.size.saturating_sub(status.bytes_here) <= latest
        };
        let begun = versions.iter().find(|id| self.offers[**id].fetch.is_some() && is_near_end(&self.offers[**id]));
        let (mut under_way, mut has_later, mut in_inbox) = (begun.copied(), false, None);
        for &id in versions {
            let content = self.offers[id].content;
            let turn = match under_way {
                _ if in_inbox == Some(content) => Turn::Delivered,
                _ if has_later => Turn::Replaced,
                Some(other) if other != id => Turn::Wait,
                _ => Turn::Deliver,
            };
            if !self.receipts.get(id).is_some_and(Receipt::is_done) {
                self.advance(id, turn).await?;
            }
            under_way = under_way.or_else(|| self.offers[id].fetch.as_ref().map(|_| id));
            if let Some(receipt) = self.receipts.get(id).filter(|receipt| receipt.is_done() && !has_later) {
                (has_later, in_inbox) = (true, (!receipt.replaced).then_some(content));
            }
        }
        Ok(())
    }

    /// Takes one distribution a step further, and writes its receipt if that has news.
    async fn advance(&mut self, id: &str, turn: Turn) -> Result<(), FileError> {
        let (Some(offer), before) = (self.offers.get_mut(id), self.receipts.get(id)) else { return Ok(()) };
        let is_within = |time| offer.reported.is_some_and(|reported| reported.elapsed() < time);
        let (is_recent, has_failed) =
            (is_within(PROGRESS_INTERVAL), before.is_some_and(|it| it.status == Status::Failed));
        let failed = |error: String| Receipt { error: Some(error), ..Receipt::new(&self.node_id, Status::Failed, 0) };
        let receipt = match turn {
            Turn::Wait => {
                offer.fetch = None;
                return Ok(());
            }
            Turn::Deliver if offer.fetch.is_none() && has_failed && is_within(RETRY_PAUSE) => return Ok(()),
            Turn::Deliver => match offer.deliver(&self.node, &self.folder, id).await {
                Ok((status, bytes)) => Receipt::new(&self.node_id, status, bytes),
                // It was cancelled, as the feed will show.
                Err(Failure::File(FileError::NotFound)) => return Ok(()),
                Err(failure) => failed(ErrorChain(&failure).to_string()),
            },
            Turn::Delivered => Receipt::new(&self.node_id, Status::Completed, offer.content.size),
            Turn::Replaced => {
                Receipt { replaced: true, ..failed("a later file of the same name has arrived first".to_owned()) }
            }
        };
        let tenth = offer.fetch.as_ref().map_or(0, |(view, _)| view.size / 10);
        if receipt.status.is_final() {
            (offer.fetch, offer.reported) = (None, Some(Instant::now()));
        }
        let is_small_step = |before: &Receipt| {
            [before.status, receipt.status] == [Status::InProgress; 2]
                && (is_recent || receipt.bytes < before.bytes + tenth)
        };
        if before.is_some_and(|before| *before == receipt || is_small_step(before)) {
            return Ok(());
        }
        match &receipt.error {
            Some(error) if !receipt.replaced => {
                warn!(path = offer.path, error, "cannot deliver an attachment; the node tries again each minute")
            }
            None if receipt.is_done() => {
                info!(path = offer.path, bytes = receipt.bytes, "an attachment is in the inbox")
            }
            Some(_) | None => {}
        }
        offer.reported = Some(Instant::now());
        // It outlasts the description, or the file would be delivered again.
        Subject::Receipt { id, endpoint: &self.endpoint }.write(&self.node, &receipt, 2 * LIFETIME).await?;
        self.receipts.insert(id.to_owned(), receipt);
        Ok(())
    }
}

impl Offer {
    /// Begins to fetch the file, or writes it if it has arrived. Returns the status and the bytes that are here.
    async fn deliver(&mut self, node: &NodeHandle, inbox: &Path, id: &str) -> Result<(Status, u64), Failure> {
        let place = || {
            let (inbox, path, id) = (inbox.to_owned(), self.path.clone(), id.to_owned());
            move || Place::new(&inbox, &path, &id)
        };
        let (view, lease) = match self.fetch.take() {
            Some(fetch) => fetch,
            None => {
                let view = node.file(&self.key).await?.view.ok_or(FileError::Description(DescriptionError::NoKey))?;
                let (place, expected) = (place(), view.clone());
                if blocking(move || has_content(&place()?, &expected)).await? {
                    return Ok((Status::Completed, view.size));
                }
                let lease = node.contents()?.request_while_leased(view.content);
                (view, lease)
            }
        };
        let (status, size) = (node.contents()?.status(&view.content), view.size);
        match status.state {
            State::Here => {}
            State::NoSpace => return Err(Failure::Content("it does not fit: see --files-max-bytes, and the disk")),
            State::Invalid => return Err(Failure::Content("its content does not have the hash of its description")),
            State::Fetching | State::Searching | State::Elsewhere | State::DiskError => {
                self.fetch = Some((view, lease));
                return Ok((Status::InProgress, status.bytes_here.min(size)));
            }
        }
        // Fails if the sender has cancelled it meanwhile.
        node.file(&self.key).await?;
        let (place, mut reader, runtime) = (place(), Reader::new(lease, view, 0..size), Handle::current());
        let copy = move |file: &mut std::fs::File| {
            while let Some(bytes) = runtime.block_on(reader.next())? {
                file.write_all(&bytes)?;
            }
            Ok(())
        };
        blocking(move || place()?.write(copy)).await?;
        Ok((Status::Completed, size))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Whether the inbox has this very file already.
fn has_content(place: &Place, view: &View) -> io::Result<bool> {
    let Some(mut file) = place.present().filter(|file| file.metadata().is_ok_and(|found| found.len() == view.size))
    else {
        return Ok(false);
    };
    let mut hash = Sha256::new();
    io::copy(&mut file, &mut hash)?;
    Ok(hash.finalize()[..] == view.sha256.0)
}
