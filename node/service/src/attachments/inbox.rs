//! Fetches the distributions that name this node, writes them into its inbox, and reports that by receipts.

use super::copies::{self, TRIM_INTERVAL};
use super::documents::{LIFETIME, Receipt, Status, Subject, follow, short};
use super::folders::{Folders, Place};
use crate::changes::{Change, FeedEvent};
use crate::handle::{FileError, HandleError, NodeHandle};
use futures::TryStreamExt as _;
use peat_cli::output::ErrorChain;
use peat_content::{Contents, Description, DescriptionError, Lease, Reader, Spec, State, View};
use peat_node_core::ids::Key;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

/// How often the inbox is announced, well within [`LIFETIME`].
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(86_400);

/// Least time between two receipts that only report progress. Each travels to all nodes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a distribution waits after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Time between two attempts to write the receipt of a delivered file.
const RECEIPT_PAUSE: Duration = Duration::from_secs(5);

/// Why a file is not in the inbox.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("write into the inbox")]
    Inbox(#[from] io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0}")]
    Content(&'static str),
    #[error("the inbox shares its disk with the data directory, and needs twice the file's size there: free that disk")]
    SharedDisk,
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

/// Whether `receipt` should replace the one `before`. Each receipt is a write that syncs, so mere progress is reported
/// only in steps of `min_step` bytes, and not while the last receipt `is_recent`.
fn is_worth_writing(receipt: &Receipt, before: &Receipt, is_recent: bool, min_step: u64) -> bool {
    if receipt == before {
        return false;
    }
    let is_only_progress = before.status == Status::InProgress && receipt.status == Status::InProgress;
    if is_only_progress { !is_recent && receipt.bytes >= before.bytes + min_step } else { true }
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
    folders: Folders,
    /// By the id of the distribution, as are the receipts of this node.
    offers: BTreeMap<String, Offer>,
    receipts: BTreeMap<String, Receipt>,
    /// The distributions that other inboxes are fetching, possibly from this node, with their endpoint ids.
    fetched_by_others: BTreeSet<(String, String)>,
}

/// Delivers into the inbox, and looks for arrivals once in a `period`.
pub(super) async fn run(
    node: NodeHandle,
    node_id: String,
    folders: Folders,
    period: Duration,
) -> Result<(), FileError> {
    if let Err(error) = tokio::fs::create_dir_all(&folders.inbox).await {
        let folder = folders.inbox.display();
        warn!(%error, %folder, "cannot create --attachment-inbox: deliveries fail until it exists");
    }
    let cleaned = folders.clone();
    let last = spawn_blocking(move || cleaned.recover()).await.map_err(|_| HandleError::Stopped)?;
    let endpoint = node.status().endpoint.to_string();
    let mut events = follow(&node)?;
    let (offers, receipts, fetched_by_others) = Default::default();
    let mut inbox = Inbox { node, node_id, endpoint, folders, offers, receipts, fetched_by_others };
    while let FeedEvent::Change(change) = events.try_next().await?.ok_or(HandleError::Stopped)? {
        inbox.apply(change);
    }
    if let Some((id, offer)) = last.and_then(|id| inbox.offers.get_key_value(&id)).filter(|(id, _)| !inbox.is_done(id))
    {
        let id = id.clone();
        let receipt = Receipt::new(&inbox.node_id, Status::Completed, offer.content.size);
        inbox.store(&id, receipt).await?;
    }
    let [mut polls, mut trims, mut announcements] = [period, TRIM_INTERVAL, ANNOUNCE_INTERVAL].map(interval);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    trims.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.try_next() => match event? {
                Some(FeedEvent::Change(change)) => inbox.apply(change),
                Some(FeedEvent::SnapshotComplete { .. }) | None => return Ok(()),
            },
            _ = polls.tick() => inbox.reconcile().await?,
            _ = trims.tick() => inbox.trim()?,
            _ = announcements.tick() => {
                let announcement = Receipt::new(&inbox.node_id, Status::Pending, 0);
                Subject::Inbox { endpoint: &inbox.endpoint }.write(&inbox.node, &announcement, LIFETIME).await?;
            }
        }
    }
}

impl Inbox {
    /// Whether this node receives the distribution `id`. A send to all nodes leaves out the sender's own inbox.
    fn is_receiver(&self, id: &str, description: &Description) -> bool {
        let is_own_broadcast = id.starts_with(short(&self.endpoint)) && description.targets == ["*"];
        description.is_for(&self.node_id, &self.node.status().endpoint) && !is_own_broadcast
    }

    fn apply(&mut self, Change { key, json, written, .. }: Change) {
        match (Subject::of(&key), json) {
            (Some(Subject::File { id, path }), json) => {
                let description = json.and_then(|json| Description::parse(&json).ok());
                let description = description.filter(|description| self.is_receiver(id, description));
                if let Some(Description { content, .. }) = description {
                    let key = key.clone();
                    let path = path.to_owned();
                    self.offers
                        .insert(id.to_owned(), Offer { key, path, written, content, fetch: None, reported: None });
                } else if let Some(offer) = self.offers.remove(id)
                    && self.is_done(id)
                    && let Ok(contents) = self.node.contents()
                {
                    contents.discard(&offer.content);
                }
            }
            (Some(Subject::Receipt { id, endpoint }), json) if endpoint != self.endpoint => {
                let receipt = json.and_then(|json| serde_json::from_str::<Receipt>(&json).ok());
                let fetch = (id.to_owned(), endpoint.to_owned());
                if receipt.is_some_and(|receipt| receipt.status == Status::InProgress) {
                    self.fetched_by_others.insert(fetch);
                } else {
                    self.fetched_by_others.remove(&fetch);
                }
            }
            // The feed repeats the receipts that this process has written, also outdated ones.
            (Some(Subject::Receipt { id, .. }), Some(json)) if !self.receipts.contains_key(id) => {
                self.receipts.extend(serde_json::from_str(&json).ok().map(|receipt| (id.to_owned(), receipt)));
            }
            _ => {}
        }
    }

    fn is_done(&self, id: &str) -> bool {
        self.receipts.get(id).is_some_and(Receipt::is_done)
    }

    /// Discards the oldest copies of delivered files that exceed [`copies::limit`].
    fn trim(&self) -> Result<(), FileError> {
        let in_use: BTreeSet<_> = self.fetched_by_others.iter().map(|(id, _)| id).collect();
        let spare = self.offers.iter().filter(|(id, _)| self.is_done(id) && !in_use.contains(id));
        let mut spare: Vec<_> = spare.map(|(_, offer)| offer).collect();
        if spare.is_empty() {
            return Ok(());
        }
        // A copy that is gone counts too, but only older ones go because of it.
        spare.sort_unstable_by_key(|offer| offer.written);
        let contents = self.node.contents()?;
        for offer in copies::excess(&spare, |offer| offer.content.size, copies::limit(contents.room())) {
            contents.discard(&offer.content);
        }
        Ok(())
    }

    async fn reconcile(&mut self) -> Result<(), FileError> {
        let orphans: Vec<_> = self.receipts.keys().filter(|id| !self.offers.contains_key(*id)).cloned().collect();
        for id in orphans {
            self.node.delete(Subject::Receipt { id: &id, endpoint: &self.endpoint }.key()?).await?;
            self.receipts.remove(&id);
        }
        if self.offers.keys().all(|id| self.is_done(id)) {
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
        // The node first finishes a version that it has begun, if that at most doubles the wait. Otherwise a file that
        // changes often would never arrive.
        let contents = self.node.contents()?;
        let latest = self.offers[versions[0]].content.size;
        let begun = versions
            .iter()
            .find(|id| self.offers[**id].fetch.is_some() && is_near_end(&self.offers[**id], contents, latest));
        let mut under_way = begun.copied();
        let mut has_later = false;
        let mut in_inbox = None;
        for &id in versions {
            let content = self.offers[id].content;
            let turn = match under_way {
                _ if in_inbox == Some(content) => Turn::Delivered,
                _ if has_later => Turn::Replaced,
                Some(other) if other != id => Turn::Wait,
                _ => Turn::Deliver,
            };
            if !self.is_done(id) {
                self.advance(id, turn).await?;
            }
            under_way = under_way.or_else(|| self.offers[id].fetch.as_ref().map(|_| id));
            if let Some(receipt) = self.receipts.get(id).filter(|receipt| receipt.is_done() && !has_later) {
                has_later = true;
                in_inbox = (!receipt.replaced).then_some(content);
            }
        }
        Ok(())
    }

    /// Takes one distribution a step further, and writes its receipt if that has news.
    async fn advance(&mut self, id: &str, turn: Turn) -> Result<(), FileError> {
        let Some(offer) = self.offers.get_mut(id) else { return Ok(()) };
        let is_within = |time| offer.reported.is_some_and(|reported| reported.elapsed() < time);
        let is_recent = is_within(PROGRESS_INTERVAL);
        let has_failed = self.receipts.get(id).is_some_and(|it| it.status == Status::Failed);
        let node_id = self.node_id.clone();
        let failed = |error: String| Receipt { error: Some(error), ..Receipt::new(&node_id, Status::Failed, 0) };
        let receipt = match turn {
            Turn::Wait => {
                offer.fetch = None;
                return Ok(());
            }
            Turn::Deliver if offer.fetch.is_none() && has_failed && is_within(RETRY_PAUSE) => return Ok(()),
            Turn::Deliver => match self.deliver(id, has_failed).await {
                Ok((status, bytes)) => Receipt::new(&node_id, status, bytes),
                // It was cancelled, as the feed will show.
                Err(Failure::File(FileError::NotFound)) => return Ok(()),
                Err(failure) => failed(ErrorChain(&failure).to_string()),
            },
            Turn::Delivered => Receipt::new(&node_id, Status::Completed, offer.content.size),
            Turn::Replaced => {
                Receipt { replaced: true, ..failed("a later file of the same name has arrived first".to_owned()) }
            }
        };
        let (Some(offer), before) = (self.offers.get_mut(id), self.receipts.get(id)) else { return Ok(()) };
        let tenth = offer.fetch.as_ref().map_or(0, |(view, _)| view.size / 10);
        if receipt.status.is_final() {
            offer.fetch = None;
            offer.reported = Some(Instant::now());
        }
        if before.is_some_and(|before| !is_worth_writing(&receipt, before, is_recent, tenth)) {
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
        self.store(id, receipt).await
    }

    /// Writes a receipt. That of a delivered file is retried here, or the file would be delivered at each attempt.
    async fn store(&mut self, id: &str, receipt: Receipt) -> Result<(), FileError> {
        let subject = Subject::Receipt { id, endpoint: &self.endpoint };
        // It outlasts the description, or the file would be delivered again.
        while let Err(error) = subject.write(&self.node, &receipt, 2 * LIFETIME).await {
            if receipt.status != Status::Completed || matches!(error, FileError::Node(HandleError::Stopped)) {
                return Err(error);
            }
            warn!(error = %ErrorChain(&error), "cannot write the receipt of an attachment; the node tries again");
            // Their space may be what the store lacks.
            self.offers.values_mut().for_each(|offer| offer.fetch = None);
            sleep(RECEIPT_PAUSE).await;
        }
        self.receipts.insert(id.to_owned(), receipt);
        Ok(())
    }

    /// Begins to fetch a file, or writes it if it has arrived. Returns the status and the bytes that are here.
    async fn deliver(&mut self, id: &str, is_retry: bool) -> Result<(Status, u64), Failure> {
        let node = self.node.clone();
        let folders = self.folders.clone();
        let offer = self.offers.get_mut(id).ok_or(FileError::NotFound)?;
        let place = {
            let inbox = folders.inbox.clone();
            let path = offer.path.clone();
            let id = id.to_owned();
            move || Place::new(&inbox, &path, &id)
        };
        let shares_disk = move || Ok(folders.share_disk());
        let (view, lease) = match offer.fetch.take() {
            Some(fetch) => fetch,
            None => {
                let view = node.file(&offer.key).await?.view.ok_or(FileError::Description(DescriptionError::NoKey))?;
                let place = place.clone();
                let expected = view.clone();
                if blocking(move || has_content(&place()?, &expected)).await? {
                    return Ok((Status::Completed, view.size));
                }
                // Or files that do not fit would evict each other, and cross the link again each minute.
                let contents = node.contents()?;
                if is_retry
                    && contents.status(&view.content).state != State::Here
                    && blocking(shares_disk.clone()).await?
                    && contents.room_on_disk().await? / 2 < view.size
                {
                    return Err(Failure::SharedDisk);
                }
                let lease = contents.request_while_leased(view.content);
                (view, lease)
            }
        };
        let status = node.contents()?.status(&view.content);
        let size = view.size;
        match status.state {
            State::Here => {}
            State::NoSpace => {
                let reason = "it does not fit: see the disk and --disk-limit-bytes (or --files-max-bytes, if set)";
                return Err(Failure::Content(reason));
            }
            State::Invalid => return Err(Failure::Content("its content does not have the hash of its description")),
            State::Fetching | State::Searching | State::Elsewhere | State::DiskError => {
                offer.fetch = Some((view, lease));
                return Ok((Status::InProgress, status.bytes_here.min(size)));
            }
        }
        // Fails if the sender has cancelled it meanwhile.
        node.file(&offer.key).await?;
        if blocking(shares_disk).await? && !node.contents()?.make_room_on_disk(size).await? {
            // The copies of other arrivals give way too, or they could block each other. They are requested again.
            self.offers.values_mut().for_each(|offer| offer.fetch = None);
            if !node.contents()?.make_room_on_disk(size).await? {
                return Err(Failure::SharedDisk);
            }
        }
        let folders = self.folders.clone();
        let mut reader = Reader::new(lease, view, 0..size);
        let runtime = Handle::current();
        let copy = move |file: &mut std::fs::File| copy_content(&runtime, &mut reader, file);
        blocking(move || place()?.write(&folders, size, copy)).await?;
        Ok((Status::Completed, size))
    }
}

/// Copies the content into a file. Blocks the thread.
fn copy_content(runtime: &Handle, reader: &mut Reader, file: &mut std::fs::File) -> io::Result<()> {
    while let Some(bytes) = runtime.block_on(reader.next())? {
        file.write_all(&bytes)?;
    }
    Ok(())
}

/// Whether finishing `offer` at most doubles the wait for the latest version of its path, which has `latest` bytes.
fn is_near_end(offer: &Offer, contents: &Contents, latest: u64) -> bool {
    let status = contents.status(&offer.content);
    matches!(status.state, State::Fetching | State::Here)
        && offer.content.size.saturating_sub(status.bytes_here) <= latest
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
