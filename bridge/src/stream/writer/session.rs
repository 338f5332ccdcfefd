//! One epoch of a writer: executes the decisions of its backlogs on the node.

use super::requests::{self, Receivers};
use super::space::Space;
use super::{Request, Settings, WhenFull};
use crate::health::Status;
use crate::node::{self, MAX_EDITS, NO_KEY, NO_VOLUME, Node, NodeInfo};
use crate::stream::backlog::{Backlog, Step};
use crate::stream::epoch::{ARCHIVE_TIME, Pending, Stored};
use crate::stream::feed::{Feed, Update};
use crate::stream::format::{self, Content, EpochId, Extent, Head, MAX_DOCUMENT_BYTES, Message, Part, Receipt};
use crate::stream::window::Promotion;
use anyhow::{Context as _, Result, bail, ensure};
use peat_cli::output::size;
use peat_proto::sidecar::peat::node::v1::{Edit, WatchEvent};
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// How often the use of the disk is read while messages come.
const DISK_INTERVAL: Duration = Duration::from_secs(2);

/// As [`ARCHIVE_TIME`], for an epoch without gaps. It bounds the receipts of a writer that restarts too often to delete them.
const CLEAN_ARCHIVE_TIME: Duration = Duration::from_secs(86_400);

/// A site that sends no receipt for this long counts as absent.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Session {
    settings: Settings,
    node: Node,
    info: NodeInfo,
    status: Status,
    pub(super) feed: Feed,
    epoch: String,
    space: Space,
    disk_read_at: Instant,
    /// Whether senders were last kept waiting by the limit or the disk.
    is_full: bool,
    /// When it had read what was stored at its start.
    opened: Option<Instant>,
    /// By site.
    backlogs: BTreeMap<String, Backlog>,
    /// By site: when its last receipt came, or its backlog began.
    awaited_since: BTreeMap<String, Instant>,
    receivers: Receivers,
}

impl Session {
    /// Reads what earlier sessions have left, so that new messages follow theirs.
    pub(super) async fn open(settings: &Settings, node: &Node, status: &Status) -> Result<Self> {
        let info = node.info().await?;
        let is_named = settings.site.as_ref().is_some_and(|site| site != format::HUB);
        ensure!(
            is_named || !info.belongs_to_site,
            "the node belongs to a site: set `site` to the name of its PeatPeer"
        );
        let space = Space::new(settings, node.disk().await?);
        let limit = space.limit();
        if settings.limit.is_some_and(|configured| configured > limit) {
            let text = format!("the limit is lowered to {}, a fifth of the node's disk budget", size(limit));
            status.route.warn("limit", text);
        }
        status.route.limit_bytes.set(limit.cast_signed());
        let mut session = Self {
            feed: Feed::open(node, &settings.stream, settings.site.as_deref()).await?,
            settings: settings.clone(),
            node: node.clone(),
            info,
            status: status.clone(),
            epoch: format::new_epoch(),
            space,
            disk_read_at: Instant::now(),
            is_full: false,
            opened: None,
            backlogs: BTreeMap::new(),
            awaited_since: BTreeMap::new(),
            receivers: Receivers::default(),
        };
        while !session.feed.is_complete {
            let events = session.feed.events().await?;
            session.read(events).await?;
        }
        session.opened = Some(Instant::now());
        if let Some(site) = &settings.site {
            if let Some(problem) = session.missing_key() {
                bail!(problem);
            }
            let head = session.id(site, &session.epoch).document(Part::Head);
            let allowed = node.check_may_write(&session.feed.collection, head).await;
            allowed.with_context(|| format!("the node refuses ids that begin with `{site}:`"))?;
        }
        session.report_working();
        Ok(session)
    }

    fn missing_key(&self) -> Option<String> {
        let batch = self.feed.encrypted_batch()?;
        Some(format!(
            "{batch} waits, but {NO_KEY}. Restore the key, or give the bridge a new `name` to leave that backlog"
        ))
    }

    /// A hub does not wait for a missing key, because one site could then hold up the messages for all others.
    fn report_working(&self) {
        match self.missing_key() {
            Some(problem) => self.status.problem(problem),
            None => self.status.working(),
        }
    }

    /// Takes over what the session before it has acknowledged, which a restored or replaced node may lack.
    pub(super) fn succeed(&mut self, earlier: BTreeMap<String, Backlog>) {
        for (site, backlog) in earlier {
            self.backlog(&site).succeed(&backlog);
        }
    }

    pub(super) fn into_backlogs(self) -> BTreeMap<String, Backlog> {
        self.backlogs
    }

    /// None while it reads what was stored at its start.
    fn uptime(&self) -> Option<Duration> {
        self.opened.map(|opened| opened.elapsed())
    }

    fn backlog(&mut self, site: &str) -> &mut Backlog {
        self.backlogs.entry(site.to_owned()).or_insert_with(|| Backlog::new(&self.epoch, &self.info.endpoint_id))
    }

    fn pending(&self) -> Pending {
        self.backlogs.values().map(Backlog::pending).sum()
    }

    pub(super) async fn report(&mut self) -> Result<()> {
        self.pending().report(&self.status.route);
        if self.is_full {
            self.read_disk().await?;
            if self.reason_to_wait().is_none() {
                self.is_full = false;
                self.report_working();
            }
        }
        Ok(())
    }

    async fn read_disk(&mut self) -> Result<()> {
        if self.disk_read_at.elapsed() >= DISK_INTERVAL {
            self.space.set_disk(self.node.disk().await?);
            self.disk_read_at = Instant::now();
            self.status.route.limit_bytes.set(self.space.limit().cast_signed());
        }
        Ok(())
    }

    /// Why no message can be stored now.
    fn reason_to_wait(&self) -> Option<String> {
        let limit = self.space.limit();
        if self.space.is_disk_nearly_full() {
            Some("the node's disk is nearly full, so senders must wait: the rest is kept for documents".to_owned())
        } else if self.settings.when_full == WhenFull::DropOldest {
            None
        } else if self.bytes_of_present_sites() >= limit {
            Some(format!("the backlog has reached its limit of {}, so senders must wait", size(limit)))
        } else if self.pending().bytes >= self.space.highest_limit() {
            let advice = "`peat-bridge status` shows whose they are, and how to give them up";
            Some(format!("messages for absent sites take a fifth of the disk budget, so senders must wait: {advice}"))
        } else {
            None
        }
    }

    /// A broker sends the messages for all sites in one order. So to wait for an absent site would block the others.
    fn bytes_of_present_sites(&self) -> u64 {
        self.backlogs.iter().filter(|(site, _)| !self.is_absent(site)).map(|(_, backlog)| backlog.pending().bytes).sum()
    }

    /// Whether a hub has waited too long for a receipt from a site. A writer with a `site` of its own has no absent
    /// sites.
    fn is_absent(&self, site: &str) -> bool {
        let since = self.awaited_since.get(site).copied().or(self.opened);
        self.settings.site.is_none() && since.is_some_and(|since| since.elapsed() >= RECEIPT_TIMEOUT)
    }

    fn id(&self, site: &str, epoch: &str) -> EpochId {
        EpochId { site: site.to_owned(), writer: self.settings.name.clone(), epoch: epoch.to_owned() }
    }

    fn apply(&mut self, Update { id, part, document }: Update) {
        let now = self.uptime();
        match document.as_ref().map(|document| &document.content) {
            Some(Content::Head(Head { limit: Some(limit), .. })) => self.space.record_earlier_limit(*limit),
            Some(Content::Receipt(_)) => drop(self.awaited_since.insert(id.site.clone(), Instant::now())),
            Some(Content::Batch(_)) if self.backlog(&id.site).pending().messages == 0 => {
                self.awaited_since.insert(id.site.clone(), Instant::now());
            }
            Some(_) | None => {}
        }
        self.backlog(&id.site).apply(&id.epoch, part, document, now);
    }

    /// Returns the sites whose documents have changed.
    pub(super) async fn read(&mut self, mut events: Vec<WatchEvent>) -> Result<BTreeSet<String>> {
        for event in &events {
            self.receivers.apply(&event.doc_id, event.change_type != ChangeType::CHANGE_TYPE_DELETE);
        }
        events.retain(|event| event.snapshot_complete || self.is_news(event));
        let mut sites = BTreeSet::new();
        for update in self.feed.read(events).await? {
            sites.insert(update.id.site.clone());
            self.apply(update);
        }
        Ok(sites)
    }

    /// The session knows its own batches without reading them, unless somebody else may have deleted one.
    fn is_news(&self, event: &WatchEvent) -> bool {
        match EpochId::parse(&event.doc_id).filter(|(id, _)| id.writer == self.settings.name) {
            None => false,
            Some((id, Part::Batch(slot))) if id.epoch == self.epoch => {
                let is_kept = self.backlogs.get(&id.site).is_some_and(|backlog| backlog.has_batch(slot));
                is_kept && event.change_type == ChangeType::CHANGE_TYPE_DELETE
            }
            Some(_) => true,
        }
    }

    pub(super) fn sites(&self) -> Vec<String> {
        self.backlogs.keys().cloned().collect()
    }

    pub(super) async fn tidy(&mut self, site: &str) -> Result<()> {
        let now = self.uptime().unwrap_or_default();
        let steps = self.backlog(site).tidy(now);
        for steps in steps.chunks(MAX_EDITS) {
            self.execute(site, steps).await?;
        }
        while let Some((epoch, promotion)) = self.backlog(site).next_promotion(now) {
            if !self.promote(self.id(site, &epoch), promotion).await? {
                break;
            }
        }
        Ok(())
    }

    /// Writes the receipt of an epoch that has only `count` lost messages. False if the node refuses it.
    pub(super) async fn put_losses(&mut self, epoch: &str, count: u64) -> Result<bool> {
        let site = self.settings.site.clone().unwrap_or_else(|| format::HUB.to_owned());
        let receipt = Receipt { lost_unlisted: count, ..Receipt::default() };
        let step = Step::ArchiveReceipt { epoch: epoch.to_owned(), receipt };
        let refusal = self.execute(&site, &[step]).await?;
        Ok(refusal.is_none())
    }

    /// The batch is on a volume in its new slot before it leaves the old one. False if it stays where it is.
    async fn promote(&mut self, id: EpochId, Promotion { from, to }: Promotion) -> Result<bool> {
        let document = self.node.read(&self.feed.collection, &id.document(Part::Batch(from))).await?;
        let Some(document) = document else { return Ok(false) };
        if let Some(reason) = self.put_batch(&id, to, format::parse_extent(&document.json)?, document.json).await? {
            self.status.route.warn("tidy", format_args!("{}: {reason}", id.document(Part::Batch(to))));
            return Ok(false);
        }
        // Another successor may fill the same slot, so the batch of an earlier epoch stays until its receipt.
        if id.epoch == self.epoch {
            self.execute(&id.site, &[Step::Delete { epoch: id.epoch, part: Part::Batch(from), version: None }]).await?;
        }
        Ok(true)
    }

    /// Returns why a step was refused. One that is refused does not stop the others, so a full disk is freed too.
    async fn execute(&mut self, site: &str, steps: &[Step]) -> Result<Option<String>> {
        let collection = &self.feed.collection;
        let mut edits = Vec::new();
        let mut updates = Vec::new();
        for step in steps {
            match step.clone() {
                Step::PutHead { epoch, mut head } => {
                    head.limit.get_or_insert_with(|| self.space.limit());
                    let id = self.id(site, &epoch);
                    edits.push(node::put(collection, id.document(Part::Head), format::encode(&head)?));
                    let document = Stored { content: Content::Head(head), version: Vec::new(), bytes: 0 };
                    updates.push(Update { id, part: Part::Head, document: Some(document) });
                }
                Step::ArchiveReceipt { epoch, receipt } => {
                    let id = self.id(site, &epoch);
                    let put = node::put(collection, id.document(Part::Receipt), format::encode(&receipt)?);
                    let time = if receipt.is_clean() { CLEAN_ARCHIVE_TIME } else { ARCHIVE_TIME };
                    edits.push(Edit { ttl_secs: time.as_secs(), ..put });
                    let document = Stored { content: Content::Receipt(receipt), version: Vec::new(), bytes: 0 };
                    updates.push(Update { id, part: Part::Receipt, document: Some(document) });
                }
                Step::Delete { epoch, part, version } => {
                    let id = self.id(site, &epoch);
                    // No other process writes this epoch's batches, and one that it has dropped must free its slot.
                    let expected = if epoch == self.epoch { None } else { version };
                    edits.push(node::delete(collection, id.document(part), expected));
                    updates.push(Update { id, part, document: None });
                }
            }
        }
        let mut refusal = None;
        for (update, result) in updates.into_iter().zip(self.node.write(edits).await?) {
            match node::refusal(&result) {
                None => self.apply(update),
                Some(reason) => {
                    refusal = Some(reason.to_owned());
                    self.status.route.warn("tidy", format_args!("{}: {reason}", update.id.document(update.part)));
                }
            }
        }
        Ok(refusal)
    }

    /// Stores the first waiting messages of one site as a batch. False if they must wait for room.
    pub(super) async fn store_some(&mut self, waiting: &mut VecDeque<Request>) -> Result<bool> {
        requests::address(waiting, &self.receivers, &self.status.route);
        let Some(site) = waiting.front().map(|request| request.site.clone()) else { return Ok(true) };
        self.read_disk().await?;
        if let Some(reason) = self.reason_to_wait() {
            self.status.problem(reason);
            self.is_full = true;
            return Ok(false);
        }
        let first = self.backlog(&site).next_number();
        let Some((extent, json)) = requests::encode_first(waiting, &site, first)? else {
            waiting[0].message = Message::placeholder(&format!("{:.200}", waiting[0].message.topic));
            return Ok(true);
        };
        if self.settings.when_full == WhenFull::DropOldest && !self.drop_oldest().await? {
            return Ok(false);
        }
        if let Some(head) = self.backlog(&site).missing_head()
            && let Some(reason) = self.execute(&site, &[head]).await?
        {
            self.status.problem(format_args!("the node refuses writes: {reason}"));
            return Ok(false);
        }
        let count = extent.count;
        let before = self.pending().bytes;
        let slot = self.backlog(&site).next_slot();
        if let Some(reason) = self.put_batch(&self.id(&site, &self.epoch), slot, extent, json).await? {
            self.status.problem(format_args!("the node refuses a batch: {reason}"));
            return Ok(false);
        }
        self.report_working();
        requests::answer(waiting, &site, count, &self.receivers, &self.status.route);
        while let Some(slots) = self.backlog(&site).take_joinable() {
            if !self.join(&site, &slots).await? {
                break;
            }
        }
        self.space.record_change(before, self.pending().bytes);
        Ok(true)
    }

    /// Drops from the largest backlog, so that one site that is away does not cost the others their messages. False if
    /// the node refuses that.
    async fn drop_oldest(&mut self) -> Result<bool> {
        while self.pending().bytes >= self.space.limit() {
            let before = self.pending();
            let largest = self.backlogs.iter_mut().max_by_key(|(_, backlog)| backlog.pending().bytes);
            let Some((site, backlog)) = largest else { break };
            let Some(oldest) = backlog.oldest().filter(|oldest| self.space.may_drop(oldest.bytes, before)) else {
                break;
            };
            backlog.record_drop(&oldest.epoch);
            let site = site.clone();
            let full = format!("the backlog has reached its limit of {}", size(self.space.limit()));
            if let Some(reason) = self.execute(&site, &oldest.steps).await? {
                self.status.problem(format_args!("{full}, and the node refuses to delete from it: {reason}"));
                return Ok(false);
            }
            self.space.record_change(before.bytes, self.pending().bytes);
            self.status.route.lose(oldest.messages, format_args!("{full}, so the oldest messages were dropped"));
        }
        Ok(true)
    }

    /// Returns once the batch is on a volume, or with the reason why the node has refused it.
    async fn put_batch(&mut self, id: &EpochId, slot: u32, extent: Extent, json: String) -> Result<Option<String>> {
        let bytes = json.len();
        self.space.record_write(bytes);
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
            return Ok(Some(reason.to_owned()));
        }
        let document = Stored { content: Content::Batch(extent), version: result.version, bytes };
        self.apply(Update { id: id.clone(), part: Part::Batch(slot), document: Some(document) });
        if is_written {
            // The wait for a volume is over.
            self.report_working();
        }
        Ok(None)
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
        if json.len() > MAX_DOCUMENT_BYTES || self.put_batch(&id, slots[0], extent, json).await?.is_some() {
            return Ok(false);
        }
        let delete = |slot: &u32| Step::Delete { epoch: self.epoch.clone(), part: Part::Batch(*slot), version: None };
        let steps: Vec<Step> = slots[1..].iter().map(delete).collect();
        Ok(self.execute(site, &steps).await?.is_none())
    }
}
