//! Hands the messages of a stream to their destination in order, quarantines those that it rejects, and writes receipts.

mod attempt;

use super::feed::{Feed, Update};
use super::format::{self, EpochId, HUB, Message, Part, Receipt};
use super::inbox::{Inbox, Next};
use super::writer::WriterHandle;
use crate::health::{Retry, Status, back_off};
use crate::node::{self, MAX_EDITS, Node};
use anyhow::Result;
use attempt::{Attempt, Finished, RetryCounts};
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// Writers whose messages are delivered at a time. Each holds one batch in memory.
pub(crate) const MAX_DELIVERIES: usize = 8;

/// How often receipts cross the link, unless a window waits. A crash repeats what was delivered since.
const RECEIPT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stopping bridge waits for deliveries that are under way.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Headers of a quarantined message.
pub(crate) const SITE_HEADER: &str = "peat-rejected-site";
pub(crate) const REASON_HEADER: &str = "peat-rejected-reason";

/// Why a destination has not taken a message.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// It says nothing about the message, which is repeated without end, and not before `pause`.
    Unavailable { reason: String, pause: Duration },
    /// It may be due to the message, which is repeated a few times.
    Doubtful(String),
    /// It may be due to the message or to an outage. It is repeated until the destination takes a later one.
    Undecided(String),
    /// Repeating the message cannot help.
    Rejected(String),
}

impl Failure {
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { reason: reason.into(), pause: Duration::ZERO }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable { reason, .. }
        | Self::Doubtful(reason)
        | Self::Undecided(reason)
        | Self::Rejected(reason)) = self;
        f.write_str(reason)
    }
}

/// How far a destination has come.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// It has taken this many of the first messages.
    pub(crate) taken: usize,
    /// It has dropped a part of this many of those, which therefore count as lost.
    pub(crate) incomplete: u64,
    /// Why it has not taken the next one.
    pub(crate) failure: Option<Failure>,
}

impl Outcome {
    /// That of a destination which takes only whole messages.
    pub(crate) const fn new(taken: usize, failure: Option<Failure>) -> Self {
        Self { taken, incomplete: 0, failure }
    }
}

/// Messages for a destination, in their order.
pub(crate) struct Delivery {
    /// The site that has sent them, or that of this bridge.
    pub(crate) site: String,
    /// With a message's number, it names that message among all of its site.
    pub(crate) origin: String,
    /// The number of the first one.
    pub(crate) first: u64,
    pub(crate) messages: Vec<Message>,
    pub(crate) outcome: oneshot::Sender<Outcome>,
}

pub(crate) struct Consumer {
    pub(crate) stream: String,
    /// The name of the bridge.
    pub(crate) name: String,
    /// The only partition that it reads. None at a hub.
    pub(crate) site: Option<String>,
    pub(crate) node: Node,
    pub(crate) status: Status,
    pub(crate) destination: mpsc::Sender<Delivery>,
    pub(crate) quarantine: WriterHandle,
    /// The partition of the quarantine.
    pub(crate) quarantine_site: String,
    /// When the quarantine has last failed to take a message.
    pub(crate) quarantine_full_at: Mutex<Option<Instant>>,
}

/// An epoch whose last delivery has failed.
struct Stall {
    reason: String,
    failures: u32,
    retries: RetryCounts,
    retry_at: Instant,
}

/// Gives each epoch its turn, with one delivery at a time.
#[derive(Default)]
struct Schedule {
    queue: VecDeque<EpochId>,
    queued: BTreeSet<EpochId>,
    running: BTreeSet<EpochId>,
    stalls: BTreeMap<EpochId, Stall>,
}

impl Schedule {
    fn add(&mut self, ids: impl IntoIterator<Item = EpochId>) {
        for id in ids {
            if self.queued.insert(id.clone()) {
                self.queue.push_back(id);
            }
        }
    }

    /// An epoch that is skipped here is added again when its delivery or its pause ends.
    fn take(&mut self) -> Option<EpochId> {
        loop {
            let id = self.queue.pop_front()?;
            self.queued.remove(&id);
            let pauses = self.stalls.get(&id).is_some_and(|stall| stall.retry_at > Instant::now());
            if !pauses && !self.running.contains(&id) {
                return Some(id);
            }
        }
    }

    fn finish(&mut self, finished: &Finished) {
        let Finished { id, delivered, failure, retries, .. } = finished;
        self.running.remove(id);
        let earlier = self.stalls.remove(id);
        let failures = if delivered.is_empty() { earlier.map_or(0, |stall| stall.failures) } else { 0 };
        let Some(failure) = failure else { return };
        let pause = if let Failure::Unavailable { pause, .. } = failure { *pause } else { Duration::ZERO };
        let retry_at = Instant::now() + back_off(failures).max(pause);
        let stall =
            Stall { reason: failure.to_string(), failures: failures.saturating_add(1), retries: *retries, retry_at };
        self.stalls.insert(id.clone(), stall);
    }
}

impl Consumer {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        let consumer = Arc::new(self);
        while retry.after_whole(consumer.session(&stop)).await {}
    }

    async fn session(self: &Arc<Self>, stop: &CancellationToken) -> Result<()> {
        self.node.info().await?;
        let mut feed = Feed::open(&self.node, &self.stream, self.site.as_deref()).await?;
        self.announce().await?;
        let mut inbox = Inbox::default();
        let mut schedule = Schedule::default();
        let mut deliveries = JoinSet::new();
        let mut ticks = interval(RECEIPT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !stop.is_cancelled() {
            tokio::select! {
                () = stop.cancelled() => {}
                events = feed.events() => {
                    let events = events?;
                    if events.iter().any(|event| self.ends_announcement(event)) {
                        self.announce().await?;
                    }
                    for Update { id, part, document } in feed.read(events).await? {
                        inbox.apply(&id, part, document);
                        schedule.add(inbox.siblings(&id));
                    }
                }
                Some(finished) = deliveries.join_next() => {
                    let id = finish(finished??, &mut inbox, &mut schedule);
                    if let Some(receipt) = inbox.urgent_receipt(&id) {
                        // The next tick reports a refusal.
                        self.save_receipts(&[(id, receipt)], &mut inbox).await?;
                    }
                }
                _ = ticks.tick(), if feed.is_complete => {
                    inbox.tick();
                    let refusal = self.save_receipts(&inbox.unsaved(), &mut inbox).await?;
                    let stall = schedule.stalls.iter().next().map(|(id, stall)| format!("messages of {}: {}", id.site, stall.reason));
                    match refusal.or(stall).or_else(|| feed.problem()) {
                        Some(problem) => self.status.problem(problem),
                        None => self.status.working(),
                    }
                    inbox.pending().report(&self.status.route);
                    schedule.add(schedule.stalls.keys().cloned().collect::<Vec<_>>());
                }
            }
            // Before the snapshot is complete, a batch may be known without its receipt.
            while feed.is_complete
                && deliveries.len() < MAX_DELIVERIES
                && let Some(id) = schedule.take()
            {
                self.start(id, &mut inbox, &mut schedule, &mut deliveries);
            }
        }
        while let Ok(Some(finished)) = timeout(SHUTDOWN_TIMEOUT, deliveries.join_next()).await {
            finish(finished??, &mut inbox, &mut schedule);
        }
        self.save_receipts(&inbox.unsaved(), &mut inbox).await.map(drop)
    }

    /// The document that lets the hub send its messages for all sites to this one. A hub and a quarantine have none.
    fn announcement(&self) -> Option<String> {
        let site = self.site.as_ref().filter(|site| *site != HUB && !self.stream.ends_with(format::REJECTED))?;
        Some(format::receiver_id(site, &self.name))
    }

    fn ends_announcement(&self, event: &WatchEvent) -> bool {
        event.change_type == ChangeType::CHANGE_TYPE_DELETE && self.announcement().as_ref() == Some(&event.doc_id)
    }

    async fn announce(&self) -> Result<()> {
        let Some(id) = self.announcement() else { return Ok(()) };
        let put = node::put(&format::collection(&self.stream), id, format::encode(&serde_json::Map::new())?);
        if let Some(reason) = self.node.write(vec![put]).await?.first().and_then(node::refusal) {
            self.status.route.warn("announcement", format_args!("messages for all sites will not come here: {reason}"));
        }
        Ok(())
    }

    fn start(
        self: &Arc<Self>,
        id: EpochId,
        inbox: &mut Inbox,
        schedule: &mut Schedule,
        deliveries: &mut JoinSet<Result<Finished>>,
    ) {
        match inbox.next(&id) {
            Next::Wait => drop(schedule.stalls.remove(&id)),
            Next::Skipped(gap) => {
                let Range { start, end } = gap.numbers;
                let what = format!("messages {start} to {} of {}:{}:{}", end - 1, id.site, id.writer, id.epoch);
                self.status.route.lose(end - start, format_args!("{what}, because {}", gap.loss.explanation()));
                schedule.add(inbox.siblings(&id));
            }
            Next::Deliver { slot, numbers } => {
                let retries = schedule.stalls.get(&id).map(|stall| stall.retries);
                schedule.running.insert(id.clone());
                let attempt = Attempt::new(Arc::clone(self), inbox.batches(&id), id, numbers.start, retries);
                deliveries.spawn(attempt.deliver(slot, numbers));
            }
        }
    }

    /// Returns why the node has refused a receipt, which is then written again later.
    async fn save_receipts(&self, receipts: &[(EpochId, Receipt)], inbox: &mut Inbox) -> Result<Option<String>> {
        let collection = &format::collection(&self.stream);
        let mut refusal = None;
        for receipts in receipts.chunks(MAX_EDITS) {
            let mut edits = Vec::new();
            for (id, receipt) in receipts {
                edits.push(node::put(collection, id.document(Part::Receipt), format::encode(receipt)?));
            }
            for ((id, receipt), result) in receipts.iter().zip(self.node.write(edits).await?) {
                match node::refusal(&result) {
                    None => inbox.saved(id, receipt.clone()),
                    Some(reason) => refusal = Some(format!("the node refuses a receipt: {reason}")),
                }
            }
        }
        Ok(refusal)
    }
}

fn finish(finished: Finished, inbox: &mut Inbox, schedule: &mut Schedule) -> EpochId {
    schedule.finish(&finished);
    let Finished { id, delivered, rejected, lost, .. } = finished;
    inbox.delivered(&id, &delivered);
    inbox.count_failures(&id, rejected, lost);
    schedule.add(inbox.siblings(&id));
    id
}
