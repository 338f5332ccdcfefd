//! NATS. JetStream has acknowledgements in both directions. Core NATS loses what is published while the bridge is away.

mod connection;
pub(crate) mod documents;
mod durable;
pub(crate) mod publisher;
mod stored;

use crate::config::brokers::Broker;
use crate::health::Retry;
use crate::stream::format::Message;
use crate::subscription::{Filters, Subscription, Unanswered};
use anyhow::Result;
use async_nats::{HeaderMap, Subject};
use connection::Connection;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use std::pin::pin;
use tokio_util::sync::CancellationToken;

/// Headers that control the server, such as the one that empties a stream. They do not cross.
const CONTROL_HEADERS: &str = "nats-";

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
    let connection = Connection::open(broker, None, &subscription.status).await?;
    let session = Session { connection, subscription, filters, stop };
    if let Some(name) = durable {
        return durable::follow(&session, name).await;
    }
    let messages = session.connection.subscribe(session.filters.present.filter(), stop).await?;
    subscription.status.working();
    session.carry(messages.map_ok(|message| Received { reply: None, ..message.into() })).await
}

/// A message, and the subject of its acknowledgement.
struct Received {
    message: Message,
    reply: Option<Subject>,
}

impl From<async_nats::Message> for Received {
    fn from(async_nats::Message { subject, reply, payload, headers, .. }: async_nats::Message) -> Self {
        let message = Message { topic: subject.into_string(), payload, headers: to_pairs(headers), retain: false };
        Self { message, reply }
    }
}

/// One connection of a subscription.
struct Session<'a> {
    connection: Connection,
    subscription: &'a Subscription,
    filters: Filters,
    stop: &'a CancellationToken,
}

impl Session<'_> {
    /// Stores `messages`, and then acknowledges them. An error of the stream ends it after its messages.
    async fn carry(&self, messages: impl Stream<Item = Result<Received>>) -> Result<()> {
        let (unanswered, mut answers) = Unanswered::channel();
        let receive = async move {
            let mut messages = pin!(messages);
            while let Some(received) = messages.next().await {
                let Received { message, reply } = match received {
                    Ok(received) => received,
                    Err(error) => return Ok(Err(error)),
                };
                drop(unanswered.send(self.subscription.send(&self.filters, message, reply).await).await);
            }
            anyhow::Ok(Ok(()))
        };
        let acknowledge = async {
            while let Some(message) = answers.recv().await {
                if let Some(reply) = message.stored().await? {
                    self.connection.client.publish(reply, "".into()).await?;
                }
            }
            Ok(())
        };
        let (end, ()) = tokio::try_join!(receive, acknowledge)?;
        end?;
        self.connection.confirm().await
    }
}

fn to_pairs(headers: Option<HeaderMap>) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (name, values) in headers.iter().flat_map(HeaderMap::iter) {
        pairs.extend(values.iter().map(|value| (name.to_string(), value.to_string())));
    }
    pairs.retain(|(name, _)| !is_control(name));
    pairs
}

fn is_control(name: &str) -> bool {
    name.get(..CONTROL_HEADERS.len()).is_some_and(|start| start.eq_ignore_ascii_case(CONTROL_HEADERS))
}
