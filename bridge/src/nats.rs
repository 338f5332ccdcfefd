//! NATS. JetStream has acknowledgements in both directions. Core NATS loses what is published while the bridge is away.

mod connection;
pub(crate) mod documents;
mod durable;
mod headers;
mod history;
mod login;
pub(crate) mod publisher;
mod stored;
mod subscriber;
mod wire;

use crate::config::brokers::Broker;
use crate::health::Retry;
use crate::stream::format::Message;
use crate::subscription::{Filters, Subscription, Unanswered};
use anyhow::Result;
use async_nats::Subject;
use connection::Connection;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use login::Login;
use std::pin::pin;
use tokio_util::sync::CancellationToken;

/// Takes messages from the server. `durable`: the name of the consumer of JetStream, or none for Core NATS.
pub(crate) async fn subscribe(
    broker: Broker,
    durable: Option<String>,
    subscription: Subscription,
    stop: CancellationToken,
) {
    let mut retry = Retry::new(&subscription.status, &stop);
    while retry.after_whole(subscribe_once(&broker, durable.as_deref(), &subscription, &stop)).await {}
}

async fn subscribe_once(
    broker: &Broker,
    durable: Option<&str>,
    subscription: &Subscription,
    stop: &CancellationToken,
) -> Result<()> {
    let filters = subscription.filters().await?;
    let login = Login::read(broker, None)?;
    if let Some(name) = durable {
        let connection = Connection::open(broker, login).await?;
        return durable::follow(&Session { connection, subscription, filters, stop }, name).await;
    }
    let messages = subscriber::subscribe(broker, &login, &filters.text(), &subscription.status, stop).await?;
    let messages = messages.map_ok(|message| Received { message: Some(message), reply: () });
    carry(subscription, &filters, messages, |()| std::future::ready(Ok(()))).await
}

/// A message, and the address of its acknowledgement.
struct Received<A = Subject> {
    /// None if it was carried before, and only needs the acknowledgement.
    message: Option<Message>,
    reply: A,
}

/// One connection of a subscription to JetStream.
struct Session<'a> {
    connection: Connection,
    subscription: &'a Subscription,
    filters: Filters,
    stop: &'a CancellationToken,
}

impl Session<'_> {
    /// Carries `messages` until the bridge stops. Returns when the server has recorded their acknowledgements.
    async fn carry(&self, messages: impl Stream<Item = Result<Received>>) -> Result<()> {
        let client = &self.connection.client;
        let mut last = None;
        let acknowledge = |reply: Subject| {
            last = Some(reply.clone());
            async { Ok(client.publish(reply, "".into()).await?) }
        };
        carry(self.subscription, &self.filters, messages.take_until(self.stop.cancelled()), acknowledge).await?;
        // A consumer handles acknowledgements in their order, and answers one that is a request.
        if let Some(reply) = last {
            client.request(reply, "".into()).await?;
        }
        self.connection.confirm().await
    }
}

/// Stores `messages`, and then acknowledges them. An error of the stream ends it after its messages.
async fn carry<A, F: Future<Output = Result<()>>>(
    subscription: &Subscription,
    filters: &Filters,
    messages: impl Stream<Item = Result<Received<A>>>,
    mut acknowledge: impl FnMut(A) -> F,
) -> Result<()> {
    let (unanswered, mut answers) = Unanswered::channel();
    let receive = async move {
        let mut messages = pin!(messages);
        while let Some(received) = messages.next().await {
            let next = match received {
                Ok(Received { message: Some(message), reply }) => {
                    if message.topic.contains(char::REPLACEMENT_CHARACTER) {
                        let text = format!("a subject that is not UTF-8 is carried as `{}`", message.topic);
                        subscription.status.route.warn("malformed", text);
                    }
                    subscription.send(filters, message, reply).await
                }
                Ok(Received { message: None, reply }) => Unanswered::skipped(reply),
                Err(error) => return Ok(Err(error)),
            };
            drop(unanswered.send(next).await);
        }
        anyhow::Ok(Ok(()))
    };
    let answer = async {
        while let Some(message) = answers.recv().await {
            acknowledge(message.stored().await?).await?;
        }
        Ok(())
    };
    let (end, ()) = tokio::try_join!(receive, answer)?;
    end
}
