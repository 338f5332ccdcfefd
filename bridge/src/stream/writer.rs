//! Stores the messages of a stream as batches, acknowledges them once they are on a volume, and frees delivered ones.

mod requests;
mod session;
mod space;

use super::backlog::Backlog;
use super::format::{self, BATCH_BYTES, BATCH_MESSAGES, Message};
use crate::health::{Retry, Status, back_off};
use crate::node::Node;
use crate::queue;
use anyhow::Result;
use peat_names::command::EVERYBODY;
use serde::Deserialize;
use session::Session;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How often refused writes are repeated, and silent epochs are examined.
const TICK: Duration = Duration::from_secs(2);

/// The writer stores a batch once no further message has arrived for this long.
const LINGER: Duration = Duration::from_millis(1);

/// While messages keep arriving, the writer waits at most this long for a batch to fill.
const MAX_LINGER: Duration = Duration::from_millis(50);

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
    Lost,
}

struct Request {
    /// Of a message for all sites: `all` at first, and then each site in its turn, by name.
    site: String,
    is_for_all: bool,
    message: Message,
    answer: oneshot::Sender<Accepted>,
}

/// Passes messages to the [`Writer`] of a stream. The writer exits when all its handles are dropped.
#[derive(Clone)]
pub(crate) struct WriterHandle(queue::Sender<Request>);

impl WriterHandle {
    /// Waits for room in the queue. Dropping the result withdraws a message that is not being stored yet.
    pub(crate) async fn send(&self, site: &str, message: Message) -> oneshot::Receiver<Accepted> {
        let (answer, accepted) = oneshot::channel();
        let bytes = message.size();
        self.0.send(Request { site: site.to_owned(), is_for_all: site == EVERYBODY, message, answer }, bytes).await;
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
    /// The backlogs of the last session, by site.
    earlier: BTreeMap<String, Backlog>,
    /// An epoch without messages, whose receipt counts those that this process has lost before it could store them.
    loss_epoch: String,
    /// The count in that receipt.
    recorded_losses: u64,
}

impl Writer {
    pub(crate) fn new(settings: Settings, node: &Node, status: Status) -> (Self, WriterHandle) {
        let (sender, requests) = queue::channel();
        let writer = Self {
            settings,
            node: node.clone(),
            status,
            requests,
            waiting: VecDeque::new(),
            earlier: BTreeMap::new(),
            loss_epoch: format::new_epoch(),
            recorded_losses: 0,
        };
        (writer, WriterHandle(sender))
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        while retry.after_whole(self.session()).await {}
        // Nobody else has the messages of Core NATS, so only the shutdown timeout ends these attempts.
        while self.has_messages().await && self.session().await.is_err() {
            sleep(back_off(0)).await;
        }
    }

    /// Whether a sender still waits for an answer.
    async fn has_messages(&mut self) -> bool {
        loop {
            self.waiting.retain(|request| !request.answer.is_closed());
            if !self.waiting.is_empty() || self.requests.len() == 0 {
                return !self.waiting.is_empty();
            }
            self.waiting = self.requests.receive_all().await.into();
        }
    }

    /// Lets a burst become one batch. Small ones cost a commit each, and another one when they are joined.
    async fn gather(&mut self) {
        // A sender that waits for each acknowledgement has no more.
        if self.waiting.len() == 1 {
            return;
        }
        let began = Instant::now();
        let mut bytes: usize = self.waiting.iter().map(|request| request.message.size()).sum();
        while self.waiting.len() < BATCH_MESSAGES && bytes < BATCH_BYTES && began.elapsed() < MAX_LINGER {
            let Ok(Some(request)) = timeout(LINGER, self.requests.receive()).await else { return };
            bytes += request.message.size();
            self.waiting.push_back(request);
        }
    }

    /// Each session has a new epoch, because the node may have lost batches, or made a write whose answer was lost.
    async fn session(&mut self) -> Result<()> {
        let mut session = Session::open(&self.settings, &self.node, &self.status).await?;
        session.succeed(std::mem::take(&mut self.earlier));
        let result = self.serve(&mut session).await;
        self.earlier = session.into_backlogs();
        result
    }

    /// Lets `peat-bridge status` show the losses that no receiver can count.
    async fn record_losses(&mut self, session: &mut Session) -> Result<()> {
        let count = self.status.route.unstored.get();
        if count == self.recorded_losses {
            return Ok(());
        }
        if session.put_losses(&self.loss_epoch, count).await? {
            self.recorded_losses = count;
        }
        Ok(())
    }

    async fn serve(&mut self, session: &mut Session) -> Result<()> {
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
                    for site in session.sites() {
                        session.tidy(&site).await?;
                    }
                    self.record_losses(session).await?;
                    session.report().await?;
                    is_blocked = false;
                }
                requests = self.requests.receive_all(), if self.waiting.is_empty() => {
                    if requests.is_empty() {
                        return self.record_losses(session).await;
                    }
                    self.waiting = requests.into();
                    self.gather().await;
                }
            }
            self.waiting.retain(|request| !request.answer.is_closed());
            while !is_blocked && !self.waiting.is_empty() {
                is_blocked = !session.store_some(&mut self.waiting).await?;
            }
        }
    }
}
