//! One attempt to deliver a batch, and what becomes of each message that the destination does not take.
//!
//! A destination that is down or has a wrong setting refuses every message. So a message is dropped, or quarantined for an
//! answer that an outage gives too, only after the destination has taken a later one and has then refused it again.

use super::{Consumer, Delivery, Failure, Outcome, REASON_HEADER, SITE_HEADER};
use crate::stream::format::{self, EpochId, Extent, Message, Part, REJECTED, TOO_LARGE};
use crate::stream::writer::Accepted;
use anyhow::{Context as _, Result};
use std::ops::Range;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// A message that fails this many times in a row is quarantined.
const MAX_ATTEMPTS: u32 = 5;

/// After this many attempts, the consumer skips a later batch that is missing. Its writer may have lost it.
const ATTEMPTS_FOR_LATE_BATCH: u32 = 2 * MAX_ATTEMPTS;

/// A quarantine counts as full if it has not accepted a message within this time.
const QUARANTINE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the consumer then assumes that the quarantine is still full.
const QUARANTINE_COOLDOWN: Duration = Duration::from_secs(10);

/// A prime above any number of waiting messages, so its multiples reach each of them once.
const PROBE_STEP: u64 = 4_294_967_291;

/// How often the delivery of the next message of an epoch has failed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RetryCounts {
    /// The failures that may be due to it.
    attempts: u32,
    /// The later messages that have failed too.
    probes: u32,
}

/// The end of an attempt.
pub(super) struct Finished {
    pub(super) id: EpochId,
    pub(super) delivered: Range<u64>,
    /// This many of them have gone to the quarantine.
    pub(super) rejected: u64,
    /// This many of them have gone nowhere, or have arrived only in part.
    pub(super) lost: u64,
    pub(super) failure: Option<Failure>,
    pub(super) retries: RetryCounts,
}

pub(super) struct Attempt {
    consumer: Arc<Consumer>,
    /// The slot and the numbers of each batch of the epoch.
    batches: Vec<(u32, Range<u64>)>,
    /// After a failure the messages go one by one: each failure repeats those that were sent behind it, and a broker that
    /// closes its connection does not say for which one.
    goes_singly: bool,
    /// The number of a later message that the destination has taken.
    proof: u64,
    /// In seconds since 1970.
    began: u64,
    finished: Finished,
}

impl Attempt {
    /// `retries`: none unless the last attempt has failed.
    pub(super) fn new(
        consumer: Arc<Consumer>,
        batches: Vec<(u32, Range<u64>)>,
        id: EpochId,
        first: u64,
        retries: Option<RetryCounts>,
    ) -> Self {
        let finished = Finished {
            id,
            delivered: first..first,
            rejected: 0,
            lost: 0,
            failure: None,
            retries: retries.unwrap_or_default(),
        };
        Self { consumer, batches, goes_singly: retries.is_some(), proof: 0, began: format::now(), finished }
    }

    pub(super) async fn deliver(mut self, slot: u32, numbers: Range<u64>) -> Result<Finished> {
        let consumer = Arc::clone(&self.consumer);
        let route = &consumer.status.route;
        let messages = match self.read(slot, &numbers).await? {
            Some(Ok(messages)) => messages,
            Some(Err(error)) => {
                let name = self.finished.id.document(Part::Batch(slot));
                route.lose(numbers.end - numbers.start, format_args!("the batch {name} is invalid: {error}"));
                return Ok(Finished { lost: numbers.end - numbers.start, delivered: numbers, ..self.finished });
            }
            None => return Ok(self.finished),
        };
        while self.next() < numbers.end && self.finished.failure.is_none() {
            let left = &messages[(self.next() - numbers.start) as usize..];
            if let Some(reason) = self.reason_to_skip(&left[0]) {
                self.lose(&left[0], reason);
                continue;
            }
            let most = if self.goes_singly { 1 } else { left.len() };
            let count = left[..most].iter().take_while(|message| self.reason_to_skip(message).is_none()).count();
            let Outcome { taken, incomplete, failure } = self.hand_over(self.next(), &left[..count]).await;
            route.carried.inc_by(taken as u64);
            self.finished.lost += incomplete;
            self.advance(taken as u64);
            if let Some(failure) = failure {
                self.goes_singly = true;
                self.finished.failure = self.handle_failure(&left[taken], failure).await?;
            }
        }
        Ok(self.finished)
    }

    /// None if the writer has reused the slot, which the feed will report. The inner error is that of an invalid batch.
    async fn read(&self, slot: u32, numbers: &Range<u64>) -> Result<Option<Result<Vec<Message>>>> {
        let id = self.finished.id.document(Part::Batch(slot));
        let document = self.consumer.node.read(&format::collection(&self.consumer.stream), &id).await?;
        let Some(document) = document else { return Ok(None) };
        Ok(match format::decode_batch(&document.json) {
            Ok((extent, mut messages)) if has_numbers(&extent, numbers) => {
                let wanted = (numbers.start - extent.first) as usize..(numbers.end - extent.first) as usize;
                Some(Ok(messages.drain(wanted).map(|message| self.prepare(message)).collect()))
            }
            Err(error) if format::parse_extent(&document.json).is_ok_and(|it| has_numbers(&it, numbers)) => {
                Some(Err(error))
            }
            Ok(_) | Err(_) => None,
        })
    }

    fn prepare(&self, mut message: Message) -> Message {
        if self.is_of_a_quarantine() {
            // It must not replace a later message that the broker retains.
            message.retain = false;
        }
        if message.retain && self.has_expired(&message) {
            // It has replaced the retained value before it, so an empty one must remove that.
            return Message { topic: message.topic, retain: true, ..Message::default() };
        }
        message
    }

    fn is_of_a_quarantine(&self) -> bool {
        self.consumer.stream.ends_with(REJECTED)
    }

    fn has_expired(&self, message: &Message) -> bool {
        message.time_to_live(self.began) == Some(0)
    }

    fn reason_to_skip(&self, message: &Message) -> Option<&'static str> {
        if message.is_placeholder {
            Some(TOO_LARGE)
        } else if self.has_expired(message) {
            Some("has expired on its way, unless the clocks of the two ends differ")
        } else {
            None
        }
    }

    /// The number of the message whose turn it is.
    const fn next(&self) -> u64 {
        self.finished.delivered.end
    }

    fn advance(&mut self, count: u64) {
        self.finished.delivered.end += count;
        if count > 0 {
            self.finished.retries = RetryCounts::default();
        }
    }

    fn lose(&mut self, message: &Message, reason: &str) {
        self.consumer.status.route.lose(1, format_args!("{} {reason}", self.describe(message)));
        self.finished.lost += 1;
        self.advance(1);
    }

    fn describe(&self, message: &Message) -> String {
        format!("a message of {} for `{:.200}`", self.site_of(message), message.topic)
    }

    /// Only a quarantine has the messages of several sites.
    fn site_of<'a>(&'a self, message: &'a Message) -> &'a str {
        let named = if self.is_of_a_quarantine() { message.header(SITE_HEADER) } else { None };
        named.unwrap_or(&self.finished.id.site)
    }

    /// As its site has sent it.
    fn original(&self, message: &Message) -> Message {
        let mut message = message.clone();
        if self.is_of_a_quarantine() {
            message.take_header(SITE_HEADER);
            message.take_header(REASON_HEADER);
        }
        message
    }

    /// Hands over the first messages that are of one site. `first`: the number of the first one.
    async fn hand_over(&self, first: u64, messages: &[Message]) -> Outcome {
        let EpochId { writer, epoch, .. } = &self.finished.id;
        let site = self.site_of(&messages[0]).to_owned();
        let count = if self.is_of_a_quarantine() { 1 } else { messages.len() };
        let messages = messages[..count].iter().map(|message| self.original(message)).collect();
        let (outcome, answer) = oneshot::channel();
        // Without a destination, the answer is dropped too.
        let delivery = Delivery { site, origin: format!("{writer}:{epoch}"), first, messages, outcome };
        let _ = self.consumer.destination.send(delivery).await;
        let ended = || Outcome::new(0, Some(Failure::unavailable("the connection has ended")));
        answer.await.unwrap_or_else(|_| ended())
    }

    /// Decides about the next message, which has failed. Returns why the attempt ends with it.
    async fn handle_failure(&mut self, message: &Message, failure: Failure) -> Result<Option<Failure>> {
        let is_proven = self.proof > self.next();
        if !matches!(failure, Failure::Unavailable { .. }) {
            self.finished.retries.attempts = self.finished.retries.attempts.saturating_add(1);
        }
        let has_attempts_left = self.finished.retries.attempts < MAX_ATTEMPTS;
        let reason = match failure {
            Failure::Unavailable { .. } => return Ok(Some(failure)),
            Failure::Doubtful(_) | Failure::Undecided(_) if has_attempts_left => return Ok(Some(failure)),
            Failure::Undecided(_) if !is_proven => return self.probe(failure).await,
            Failure::Doubtful(reason) | Failure::Undecided(reason) | Failure::Rejected(reason) => reason,
        };
        let command = format!("peat-bridge discard-rejected {}", self.consumer.stream);
        let is_known_full = self.is_quarantine_known_full();
        let accepted = if is_known_full { None } else { self.quarantine(message, &reason).await? };
        match accepted {
            Some(Accepted::Stored) => {
                self.consumer.status.route.reject(self.describe(message), &reason);
                self.finished.rejected += 1;
                self.advance(1);
            }
            Some(Accepted::Lost) => self.lose(message, &format!("is rejected: {reason}")),
            None if is_proven => {
                self.lose(message, &format!("is rejected: {reason}. The quarantine is full: run `{command}`"));
            }
            // The destination may have recovered during the wait, so the message goes again before a later one does.
            None if !is_known_full => {}
            None => {
                let reason = format!("{reason}. The quarantine takes no more: remove the cause, or run `{command}`");
                return self.probe(Failure::unavailable(reason)).await;
            }
        }
        Ok(None)
    }

    /// Tries one later message, and first the one that keeps the order. Returns `failure` unless that is taken.
    async fn probe(&mut self, failure: Failure) -> Result<Option<Failure>> {
        let end = self.batches.iter().map(|(_, numbers)| numbers.end).max().unwrap_or_default();
        let later @ 1.. = end.saturating_sub(self.next() + 1) else { return Ok(Some(failure)) };
        let number = self.next() + 1 + u64::from(self.finished.retries.probes) * PROBE_STEP % later;
        let batch = match self.batches.iter().find(|(_, numbers)| numbers.contains(&number)) {
            Some((slot, _)) => self.read(*slot, &(number..number + 1)).await?,
            None => None,
        };
        // Batches arrive in any order. To pass over one that is on its way would break the order without need.
        if batch.is_none() && self.finished.retries.attempts < ATTEMPTS_FOR_LATE_BATCH {
            return Ok(Some(failure));
        }
        self.finished.retries.probes = self.finished.retries.probes.saturating_add(1);
        if let Some(Ok(messages)) = batch
            && self.reason_to_skip(&messages[0]).is_none()
            && self.hand_over(number, &messages).await.taken > 0
        {
            self.proof = number;
            return Ok(None);
        }
        Ok(Some(failure))
    }

    fn is_quarantine_known_full(&self) -> bool {
        let full_at = self.consumer.quarantine_full_at.lock().unwrap_or_else(PoisonError::into_inner);
        full_at.is_some_and(|at| at.elapsed() < QUARANTINE_COOLDOWN)
    }

    /// Returns once the message is on a volume, because the receipt will let its writer delete it. None if it is full.
    async fn quarantine(&self, message: &Message, reason: &str) -> Result<Option<Accepted>> {
        let Consumer { quarantine, quarantine_site, quarantine_full_at, .. } = &*self.consumer;
        let headers = [(SITE_HEADER, self.site_of(message)), (REASON_HEADER, reason)];
        let mut message = self.original(message);
        // In front, so that a header of the same name from a site does not count.
        message.headers.splice(..0, headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let stored = timeout(QUARANTINE_TIMEOUT, async { quarantine.send(quarantine_site, message).await.await }).await;
        if stored.is_err() {
            *quarantine_full_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        stored.ok().transpose().context("the quarantine has ended")
    }
}

/// Whether a batch has all the messages with these numbers. If not, the writer has reused its slot.
fn has_numbers(extent: &Extent, numbers: &Range<u64>) -> bool {
    extent.first <= numbers.start && numbers.end <= extent.numbers().end
}
