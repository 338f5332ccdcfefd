//! Stores the messages of a stream as batches, acknowledges them once they are on a volume, and frees delivered ones.

use super::backlog::{Backlog, Step};
use super::epoch::{Pending, Stored};
use super::feed::{Feed, Update};
use super::format::{self, BATCH_BYTES, BATCH_MESSAGES, Content, EpochId, Extent, Message, Part};
use super::format::{MAX_DOCUMENT_BYTES, MAX_MESSAGE_BYTES};
use crate::health::{Retry, Route, Status};
use crate::node::{self, MAX_EDITS, NO_VOLUME, Node, NodeInfo};
use crate::queue;
use anyhow::{Context as _, Result, ensure};
use peat_cli::output::size;
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// How often refused writes are repeated, and silent epochs are examined.
const TICK: Duration = Duration::from_secs(2);

/// What a writer does with a new message when its backlog is at the limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WhenFull {
    #[default]
    DropOldest,
    /// The sender gets no acknowledgement until there is room.
    Refuse,
}

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) stream: String,
    /// The name of this writer.
    pub(crate) name: String,
    /// The only partition in which it writes. None at a hub that sends to many sites.
    pub(crate) site: Option<String>,
    /// Bytes of all backlogs together. None: the node's disk budget, divided by `disk_shares`.
    pub(crate) limit: Option<u64>,
    pub(crate) disk_shares: u64,
    pub(crate) when_full: WhenFull,
}

/// The answer to a message. Its sender may be acknowledged after either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// It is on a volume.
    Stored,
    /// It never will be, and is counted as lost.
    TooLarge,
}

struct Request {
    site: String,
    message: Message,
    answer: oneshot::Sender<Accepted>,
}

/// The entrance of a stream. The writer ends when all of these are dropped.
#[derive(Clone)]
pub(crate) struct Outbox(queue::Sender<Request>);

impl Outbox {
    /// Waits for room in the queue. Dropping the result withdraws a message that is not being stored yet.
    pub(crate) async fn send(&self, site: &str, message: Message) -> oneshot::Receiver<Accepted> {
        let (answer, accepted) = oneshot::channel();
        let bytes = message.size();
        self.0.send(Request { site: site.to_owned(), message, answer }, bytes).await;
        accepted
    }
}

pub(crate) struct Writer {
    settings: Settings,
    node: Node,
    status: Status,
    requests: queue::Receiver<Request>,
    /// Taken from the queue, and not stored yet. They outlast a session.
    waiting: VecDeque<Request>,
}

impl Writer {
    pub(crate) fn new(settings: Settings, node: &Node, status: Status) -> (Self, Outbox) {
        let (sender, requests) = queue::channel();
        (Self { settings, node: node.clone(), status, requests, waiting: VecDeque::new() }, Outbox(sender))
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        while retry.after_whole(self.session()).await {}
    }

    /// Each session has a new epoch, because the node may have lost batches, or made a write whose answer was lost.
    async fn session(&mut self) -> Result<()> {
        let mut session = Session::open(&self.settings, &self.node, &self.status).await?;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_blocked = false;
        loop {
            tokio::select! {
                events = session.feed.events() => {
                    for site in session.read(events?).await? {
                        session.tidy(&site).await?;
                        is_blocked = false;
                    }
                }
                _ = ticks.tick() => {
                    for site in session.backlogs.keys().cloned().collect::<Vec<_>>() {
                        session.tidy(&site).await?;
                    }
                    session.report();
                    is_blocked = false;
                }
                requests = self.requests.receive_all(), if self.waiting.is_empty() => {
                    if requests.is_empty() {
                        return Ok(());
                    }
                    self.waiting = requests.into();
                }
            }
            self.waiting.retain(|request| !request.answer.is_closed());
            while !is_blocked && !self.waiting.is_empty() {
                is_blocked = !session.store_some(&mut self.waiting).await?;
            }
        }
    }
}

pub(super) fn report(route: &Route, pending: Pending) {
    route.backlog.set(pending.messages.cast_signed());
    route.backlog_bytes.set(pending.bytes.cast_signed());
    route.set_behind_since(pending.oldest.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds))));
}

struct Session {
    settings: Settings,
    node: Node,
    info: NodeInfo,
    status: Status,
    feed: Feed,
    epoch: String,
    limit: u64,
    /// Whether senders were last kept waiting by the limit.
    is_full: bool,
    started: Instant,
    /// By site.
    backlogs: BTreeMap<String, Backlog>,
}

impl Session {
    /// Reads what earlier sessions have left, so that new messages follow theirs.
    async fn open(settings: &Settings, node: &Node, status: &Status) -> Result<Self> {
        let info = node.info().await?;
        let is_named = settings.site.as_ref().is_some_and(|site| site != format::HUB);
        ensure!(
            is_named || !info.belongs_to_site,
            "the node belongs to a site: set `site` to the name of its PeatPeer"
        );
        let limit = settings.limit.unwrap_or(info.disk_budget / settings.disk_shares);
        ensure!(limit > 0, "the node has not measured its disk yet");
        status.route.limit_bytes.set(limit.cast_signed());
        let mut session = Self {
            feed: Feed::open(node, &settings.stream, settings.site.as_deref()).await?,
            settings: settings.clone(),
            node: node.clone(),
            info,
            status: status.clone(),
            epoch: format!("{:016x}", uuid::Uuid::new_v4().as_u64_pair().1),
            limit,
            is_full: false,
            started: Instant::now(),
            backlogs: BTreeMap::new(),
        };
        while !session.feed.is_complete {
            let events = session.feed.events().await?;
            session.read(events).await?;
        }
        status.working();
        Ok(session)
    }

    fn backlog(&mut self, site: &str) -> &mut Backlog {
        self.backlogs.entry(site.to_owned()).or_insert_with(|| Backlog::new(&self.epoch, &self.info.endpoint_id))
    }

    fn pending(&self) -> Pending {
        self.backlogs.values().map(Backlog::pending).sum()
    }

    fn report(&mut self) {
        let pending = self.pending();
        report(&self.status.route, pending);
        if self.is_full && pending.bytes < self.limit {
            self.is_full = false;
            self.status.working();
        }
    }

    fn id(&self, site: &str, epoch: &str) -> EpochId {
        EpochId { site: site.to_owned(), writer: self.settings.name.clone(), epoch: epoch.to_owned() }
    }

    fn apply(&mut self, Update { id, part, document }: Update) {
        let now = self.started.elapsed();
        self.backlog(&id.site).apply(&id.epoch, part, document, now);
    }

    /// Returns the sites whose documents have changed. The session knows its own batches without reading them.
    async fn read(&mut self, events: Vec<WatchEvent>) -> Result<BTreeSet<String>> {
        let (name, epoch) = (&self.settings.name, &self.epoch);
        let is_wanted =
            |id: &EpochId, part| id.writer == *name && !(id.epoch == *epoch && matches!(part, Part::Batch(_)));
        let mut sites = BTreeSet::new();
        for update in self.feed.read(events, is_wanted).await? {
            sites.insert(update.id.site.clone());
            self.apply(update);
        }
        Ok(sites)
    }

    async fn tidy(&mut self, site: &str) -> Result<()> {
        let now = self.started.elapsed();
        let steps = self.backlog(site).tidy(now);
        for steps in steps.chunks(MAX_EDITS) {
            self.execute(site, steps).await?;
        }
        Ok(())
    }

    /// Returns whether all steps were made. One that is refused does not stop the others, so a full disk is freed too.
    async fn execute(&mut self, site: &str, steps: &[Step]) -> Result<bool> {
        let collection = &self.feed.collection;
        let mut edits = Vec::new();
        let mut updates = Vec::new();
        for step in steps {
            match step.clone() {
                Step::PutHead { epoch, head } => {
                    let id = self.id(site, &epoch);
                    edits.push(node::put(collection, id.document(Part::Head), format::encode(&head)?));
                    let document = Stored { content: Content::Head(head), version: Vec::new(), bytes: 0 };
                    updates.push(Update { id, part: Part::Head, document: Some(document) });
                }
                Step::Delete { epoch, part, version } => {
                    let id = self.id(site, &epoch);
                    // No other process writes this epoch's batches, and one that it has dropped must free its slot.
                    edits.push(node::delete(collection, id.document(part), version.filter(|_| epoch != self.epoch)));
                    updates.push(Update { id, part, document: None });
                }
            }
        }
        let mut is_done = true;
        for (update, result) in updates.into_iter().zip(self.node.write(edits).await?) {
            match node::refusal(&result) {
                None => self.apply(update),
                Some(reason) => {
                    is_done = false;
                    self.status.route.warn("tidy", format_args!("{}: {reason}", update.id.document(update.part)));
                }
            }
        }
        Ok(is_done)
    }

    /// Stores the first waiting messages of one site as a batch. False if they must wait for room.
    async fn store_some(&mut self, waiting: &mut VecDeque<Request>) -> Result<bool> {
        let Some(site) = waiting.front().map(|request| request.site.clone()) else { return Ok(true) };
        let (_, first) = self.backlog(&site).next_batch();
        let Some((extent, json)) = encode_first(waiting, &site, first)? else {
            let reason = format!(
                "a message is above {}, or above {} when compressed",
                size(MAX_MESSAGE_BYTES as u64),
                size(1 << 20)
            );
            self.status.route.lose(1, reason);
            answer(waiting, &site, 1, Accepted::TooLarge);
            return Ok(true);
        };
        if !self.make_room().await? {
            return Ok(false);
        }
        if let Some(head) = self.backlog(&site).missing_head()
            && !self.execute(&site, &[head]).await?
        {
            self.status.problem("the node refuses writes");
            return Ok(false);
        }
        let count = extent.count;
        let (slot, _) = self.backlog(&site).next_batch();
        if !self.put_batch(&site, slot, extent, json).await? {
            return Ok(false);
        }
        self.status.route.carried.inc_by(count);
        answer(waiting, &site, count, Accepted::Stored);
        while let Some(slots) = self.backlog(&site).take_joinable() {
            if !self.join(&site, &slots).await? {
                break;
            }
        }
        Ok(true)
    }

    /// Drops from the largest backlog, so that one site that is away does not cost the others their messages.
    async fn make_room(&mut self) -> Result<bool> {
        while self.pending().bytes >= self.limit {
            let full = format!("the backlog has reached its limit of {}", size(self.limit));
            if self.settings.when_full == WhenFull::Refuse {
                self.status.problem(format_args!("{full}, so senders must wait"));
                self.is_full = true;
                return Ok(false);
            }
            let largest = self.backlogs.iter_mut().max_by_key(|(_, backlog)| backlog.pending().bytes);
            let (site, backlog) = largest.context("no backlog has the bytes that are counted")?;
            let site = site.clone();
            let (step, count) = backlog.drop_oldest().context("no batch has the bytes that are counted")?;
            if !self.execute(&site, &[step]).await? {
                self.status.problem(format_args!("{full}, and the node refuses to delete from it"));
                return Ok(false);
            }
            self.status.route.lose(count, format_args!("{full}, so the oldest messages were dropped"));
        }
        Ok(true)
    }

    /// Returns once the batch is on a volume, or false if the node has refused it.
    async fn put_batch(&mut self, site: &str, slot: u32, extent: Extent, json: String) -> Result<bool> {
        let id = self.id(site, &self.epoch);
        let bytes = json.len();
        let edit = node::put(&self.feed.collection, id.document(Part::Batch(slot)), json);
        let mut is_written = false;
        let result = loop {
            // Writing the same batch again only waits again. A sender that is refused would add a copy each time.
            match self.node.write_durably(&self.info, vec![edit.clone()]).await? {
                Some(mut results) => break results.pop().context("the node has answered no edit")?,
                None => self.status.problem(NO_VOLUME),
            }
            is_written = true;
        };
        if let Some(reason) = node::refusal(&result) {
            // The numbers of a batch that may have left the node must not be given to other messages.
            ensure!(!is_written, "the node refuses a batch: {reason}");
            self.status.problem(format_args!("the node refuses a batch: {reason}"));
            return Ok(false);
        }
        let document = Stored { content: Content::Batch(extent), version: result.version, bytes };
        self.apply(Update { id, part: Part::Batch(slot), document: Some(document) });
        self.status.working();
        Ok(true)
    }

    /// The joined batch is on a volume before its parts are deleted. Meanwhile they overlap, which is harmless.
    async fn join(&mut self, site: &str, slots: &[u32]) -> Result<bool> {
        let id = self.id(site, &self.epoch);
        let names: Vec<String> = slots.iter().map(|slot| id.document(Part::Batch(*slot))).collect();
        let mut extents = Vec::new();
        let mut messages = Vec::new();
        while extents.len() < names.len() {
            for document in self.node.read_some(&self.feed.collection, &names[extents.len()..]).await? {
                let (extent, part) =
                    format::decode_batch(&document.context("another process has deleted a batch")?.json)?;
                extents.push(extent);
                messages.extend(part);
            }
        }
        let (extent, json) = format::encode_batch(extents[0].first, extents[0].time, &Vec::from_iter(&messages))?;
        if json.len() > MAX_DOCUMENT_BYTES || !self.put_batch(site, slots[0], extent, json).await? {
            return Ok(false);
        }
        let delete = |slot: &u32| Step::Delete { epoch: self.epoch.clone(), part: Part::Batch(*slot), version: None };
        let steps: Vec<Step> = slots[1..].iter().map(delete).collect();
        self.execute(site, &steps).await
    }
}

/// Encodes as many of the first messages of `site` as fit into a batch. None if the first one alone is too large.
fn encode_first(waiting: &VecDeque<Request>, site: &str, first: u64) -> Result<Option<(Extent, String)>> {
    let mut messages = Vec::new();
    let mut bytes = 0;
    for request in waiting.iter().filter(|request| request.site == site).take(BATCH_MESSAGES) {
        bytes += request.message.size();
        if bytes > if messages.is_empty() { MAX_MESSAGE_BYTES } else { BATCH_BYTES } {
            break;
        }
        messages.push(&request.message);
    }
    let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    while !messages.is_empty() {
        let (extent, json) = format::encode_batch(first, time, &messages)?;
        if json.len() <= MAX_DOCUMENT_BYTES {
            return Ok(Some((extent, json)));
        }
        messages.truncate(messages.len() / 2);
    }
    Ok(None)
}

/// Answers and removes the first `count` requests of `site`.
fn answer(waiting: &mut VecDeque<Request>, site: &str, mut count: u64, accepted: Accepted) {
    for request in std::mem::take(waiting) {
        if count > 0 && request.site == site {
            count -= 1;
            // A sender that has given up sends the message again.
            let _ = request.answer.send(accepted);
        } else {
            waiting.push_back(request);
        }
    }
}
