//! What the subscriptions to both kinds of brokers share: the way of a message into its stream, and of its answer back.

use crate::health::Status;
use crate::stream::format::{Message, is_name};
use crate::stream::writer::{Accepted, Outbox};
use crate::topics::Topics;
use anyhow::{Context as _, Result};
use tokio::sync::{mpsc, oneshot};

/// Above what the queue of a stream holds, so that this one is not the limit.
const MAX_UNANSWERED: usize = 16_384;

/// A rule under `send`.
pub(crate) struct Subscription {
    pub(crate) topics: Topics,
    /// None at a hub, where the topic names the site.
    pub(crate) site: Option<String>,
    pub(crate) outbox: Outbox,
    pub(crate) status: Status,
}

/// A message that the broker waits to be acknowledged with `A`.
pub(crate) struct Unanswered<A> {
    /// None if it is not stored at all.
    accepted: Option<oneshot::Receiver<Accepted>>,
    acknowledgement: A,
}

impl<A> Unanswered<A> {
    pub(crate) fn channel() -> (mpsc::Sender<Self>, mpsc::Receiver<Self>) {
        mpsc::channel(MAX_UNANSWERED)
    }

    /// Waits until the message is on a volume.
    pub(crate) async fn stored(self) -> Result<A> {
        if let Some(accepted) = self.accepted {
            accepted.await.context("the writer of the stream has ended")?;
        }
        Ok(self.acknowledgement)
    }
}

impl Subscription {
    /// Waits for room in the queue of the stream. `message` has the broker's topic.
    pub(crate) async fn send<A>(&self, message: Message, acknowledgement: A) -> Unanswered<A> {
        let route = &self.status.route;
        let mut accepted = None;
        match self.topics.matches(&message.topic) {
            // The broker keeps the subscription of an earlier configuration in the session.
            None => route
                .warn("topic", format_args!("`{}` is ignored: it is not in `{}`", message.topic, self.topics.filter())),
            Some(found) => match self.site.as_deref().or(found.site).filter(|site| is_receiver(site)) {
                None => route.lose(1, format_args!("`{}` does not have the name of one site", message.topic)),
                Some(site) => {
                    let site = site.to_owned();
                    let topic = found.carried.to_owned();
                    accepted = Some(self.outbox.send(&site, Message { topic, ..message }).await);
                }
            },
        }
        Unanswered { accepted, acknowledgement }
    }
}

/// Every site would get the partition `all`, and none would write its receipts.
fn is_receiver(site: &str) -> bool {
    is_name(site) && site != peat_names::command::EVERYBODY
}
