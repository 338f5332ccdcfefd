//! Hands the messages of a stream to their destination in order, quarantines those that it rejects, and writes receipts.

use super::feed::{Feed, Update};
use super::format::{self, EpochId, Extent, Message, Part, Receipt, TOO_LARGE};
use super::inbox::{Inbox, Next};
use super::writer::{Accepted, Outbox};
use crate::health::{Retry, Status, back_off};
use crate::node::{self, MAX_EDITS, Node};
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// Writers whose messages are delivered at a time. Each holds one batch in memory.
pub(crate) const MAX_DELIVERIES: usize = 8;

/// Receipts cross the link so often, unless a window waits. A crash repeats what was delivered since.
const RECEIPT_INTERVAL: Duration = Duration::from_secs(1);

/// A message that fails so often in a row is quarantined.
const MAX_ATTEMPTS: u32 = 5;

/// A message that the quarantine has not taken in this time leaves its turn to other writers.
const QUARANTINE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping bridge waits for deliveries that are under way.
const LAST_DELIVERIES: Duration = Duration::from_secs(2);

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
    /// Repeating the message cannot help.
    Rejected(String),
}

impl Failure {
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { reason: reason.into(), pause: Duration::ZERO }
    }
}

/// How far a destination has come.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// It has taken so many of the first messages.
    pub(crate) taken: usize,
    /// Why it has not taken the next one.
    pub(crate) failure: Option<Failure>,
}

/// Messages for a destination, in their order.
pub(crate) struct Delivery {
    /// The site that has sent them, or that of this bridge.
    pub(crate) site: String,
    pub(crate) messages: Vec<Message>,
    pub(crate) outcome: oneshot::Sender<Outcome>,
}

pub(crate) struct Consumer {
    pub(crate) stream: String,
    /// The only partition that it reads. None at a hub.
    pub(crate) site: Option<String>,
    pub(crate) node: Node,
    pub(crate) status: Status,
    pub(crate) destination: mpsc::Sender<Delivery>,
    pub(crate) quarantine: Outbox,
    /// The partition of the quarantine.
    pub(crate) quarantine_site: String,
}

/// An epoch whose last delivery has failed.
struct Stall {
    reason: String,
    failures: u32,
    /// Those of them that may be due to the message.
    attempts: u32,
    retry_at: Instant,
}

/// The end of the delivery of one batch.
struct Finished {
    id: EpochId,
    delivered: Range<u64>,
    /// So many of them have gone to the quarantine.
    rejected: u64,
    /// So many of them have gone nowhere.
    lost: u64,
    failure: Option<Failure>,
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

    fn finish(&mut self, id: &EpochId, has_advanced: bool, failure: Option<Failure>) {
        self.running.remove(id);
        let earlier = self.stalls.remove(id).filter(|_| !has_advanced);
        let (failures, attempts) = earlier.map_or((0, 0), |stall| (stall.failures, stall.attempts));
        let (reason, pause, attempts) = match failure {
            None => return,
            Some(Failure::Unavailable { reason, pause }) => (reason, pause, attempts),
            Some(Failure::Doubtful(reason) | Failure::Rejected(reason)) => (reason, Duration::ZERO, attempts + 1),
        };
        let retry_at = Instant::now() + back_off(failures).max(pause);
        self.stalls.insert(id.clone(), Stall { reason, failures: failures.saturating_add(1), attempts, retry_at });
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
        let mut inbox = Inbox::default();
        let mut schedule = Schedule::default();
        let mut deliveries = JoinSet::new();
        let mut ticks = interval(RECEIPT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !stop.is_cancelled() {
            tokio::select! {
                () = stop.cancelled() => {}
                events = feed.events() => {
                    for Update { id, part, document } in feed.read(events?).await? {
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
        while let Ok(Some(finished)) = timeout(LAST_DELIVERIES, deliveries.join_next()).await {
            finish(finished??, &mut inbox, &mut schedule);
        }
        self.save_receipts(&inbox.unsaved(), &mut inbox).await.map(drop)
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
                let attempts = schedule.stalls.get(&id).map(|stall| stall.attempts);
                schedule.running.insert(id.clone());
                deliveries.spawn(Arc::clone(self).deliver(id, slot, numbers, attempts));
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

    /// `attempts`: those of the [`Stall`], if the last delivery has failed.
    async fn deliver(
        self: Arc<Self>,
        id: EpochId,
        slot: u32,
        numbers: Range<u64>,
        attempts: Option<u32>,
    ) -> Result<Finished> {
        let part = Part::Batch(slot);
        let document = self.node.read(&format::collection(&self.stream), &id.document(part)).await?;
        let mut finished =
            Finished { id, delivered: numbers.start..numbers.start, rejected: 0, lost: 0, failure: None };
        // The writer may have reused the slot, which the feed will report.
        let has_numbers = |extent: &Extent| extent.first <= numbers.start && numbers.end <= extent.numbers().end;
        let Some(document) = document else { return Ok(finished) };
        let (extent, messages) = match format::decode_batch(&document.json) {
            Ok((extent, messages)) if has_numbers(&extent) => (extent, messages),
            Err(error) if format::parse_extent(&document.json).is_ok_and(|extent| has_numbers(&extent)) => {
                let name = finished.id.document(part);
                self.status
                    .route
                    .lose(numbers.end - numbers.start, format_args!("the batch {name} is invalid: {error}"));
                return Ok(Finished { lost: numbers.end - numbers.start, delivered: numbers, ..finished });
            }
            Ok(_) | Err(_) => return Ok(finished),
        };
        drop(document);
        let mut left = &messages[(numbers.start - extent.first) as usize..(numbers.end - extent.first) as usize];
        while !left.is_empty() && finished.failure.is_none() {
            let site = &finished.id.site;
            if left[0].is_placeholder {
                self.status.route.lose(1, format_args!("a message of {site} for `{:.200}` {TOO_LARGE}", left[0].topic));
                finished.lost += 1;
                finished.delivered.end += 1;
                left = &left[1..];
                continue;
            }
            // After a failure they go one by one: each failure repeats the messages that were sent behind it, and a
            // broker that closes its connection does not say for which one.
            let next = if attempts.is_some() || finished.rejected > 0 {
                &left[..1]
            } else {
                &left[..left.iter().take_while(|message| !message.is_placeholder).count()]
            };
            let Outcome { mut taken, failure } = self.hand_over(site, next).await;
            self.status.route.carried.inc_by(taken as u64);
            let is_last_attempt = finished.delivered.is_empty() && attempts.unwrap_or(0) + 1 >= MAX_ATTEMPTS;
            match failure {
                Some(Failure::Doubtful(reason)) if !is_last_attempt => {
                    finished.failure = Some(Failure::Doubtful(reason))
                }
                Some(Failure::Doubtful(reason) | Failure::Rejected(reason)) => {
                    match timeout(QUARANTINE_TIMEOUT, self.quarantine(site, &left[taken], &reason)).await {
                        Ok(stored) => {
                            match stored? {
                                Accepted::Stored => finished.rejected += 1,
                                Accepted::TooLarge => finished.lost += 1,
                            }
                            taken += 1;
                        }
                        Err(_) => finished.failure = Some(self.full_quarantine(&reason)),
                    }
                }
                failure => finished.failure = failure,
            }
            finished.delivered.end += taken as u64;
            left = &left[taken..];
        }
        Ok(finished)
    }

    /// Hands over the first messages that are of one site. Only a quarantine has those of several.
    async fn hand_over(&self, site: &str, messages: &[Message]) -> Outcome {
        let mut site = site.to_owned();
        let mut messages = messages.to_vec();
        if self.stream.ends_with(format::REJECTED) {
            messages.truncate(1);
            site = messages[0].take_header(SITE_HEADER).unwrap_or(site);
            messages[0].take_header(REASON_HEADER);
            // It must not replace a later message that the broker retains.
            messages[0].retain = false;
        }
        let (outcome, answer) = oneshot::channel();
        // Without a destination, the answer is dropped too.
        let _ = self.destination.send(Delivery { site, messages, outcome }).await;
        answer
            .await
            .unwrap_or_else(|_| Outcome { taken: 0, failure: Some(Failure::unavailable("the connection has ended")) })
    }

    /// A destination with a wrong setting rejects everything. The messages are safer at their senders than dropped here.
    fn full_quarantine(&self, reason: &str) -> Failure {
        let command = format!("peat-bridge discard-rejected {}", self.stream);
        Failure::unavailable(format!("{reason}. The quarantine takes no more: remove the cause, or run `{command}`"))
    }

    /// Returns once the message is on a volume, because the receipt will let its writer delete it.
    async fn quarantine(&self, site: &str, message: &Message, reason: &str) -> Result<Accepted> {
        let mut message = message.clone();
        let mut site = site.to_owned();
        if self.stream.ends_with(format::REJECTED) {
            site = message.take_header(SITE_HEADER).unwrap_or(site);
            message.take_header(REASON_HEADER);
        }
        let what = format!("a message of {site} for `{}`", message.topic.chars().take(200).collect::<String>());
        // In front, so that a header of the same name from a site does not count.
        message.headers.splice(..0, [(SITE_HEADER.to_owned(), site), (REASON_HEADER.to_owned(), reason.to_owned())]);
        let accepted =
            self.quarantine.send(&self.quarantine_site, message).await.await.context("the quarantine has ended")?;
        match accepted {
            Accepted::Stored => self.status.route.reject(what, reason),
            Accepted::TooLarge => self.status.route.lose(1, format_args!("{what} is rejected: {reason}")),
        }
        Ok(accepted)
    }
}

fn finish(finished: Finished, inbox: &mut Inbox, schedule: &mut Schedule) -> EpochId {
    let Finished { id, delivered, rejected, lost, failure } = finished;
    inbox.delivered(&id, &delivered);
    inbox.count_failures(&id, rejected, lost);
    schedule.finish(&id, !delivered.is_empty(), failure);
    schedule.add(inbox.siblings(&id));
    id
}
