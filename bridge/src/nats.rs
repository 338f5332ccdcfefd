//! NATS. JetStream has acknowledgements in both directions. Core NATS loses what is published while the bridge is away.

mod connection;
pub(crate) mod documents;

use crate::config::brokers::Broker;
use crate::health::{Retry, Status};
use crate::stream::consumer::{Delivery, Failure, Outcome};
use crate::stream::format::Message;
use crate::subscription::{Filters, Subscription, Unanswered};
use crate::topics::Topics;
use anyhow::{Context as _, Result};
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::stream::{ConsumerError, ConsumerErrorKind};
use async_nats::{HeaderMap, HeaderName, HeaderValue, jetstream};
use connection::Connection;
use futures::{Stream, StreamExt as _};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Unacknowledged messages of JetStream: enough for a batch while the previous one is written.
const MAX_ACK_PENDING: i64 = 4000;

const ACK_WAIT: Duration = Duration::from_secs(10);

/// The most that JetStream sends ahead. It is above the largest message that the bridge takes.
const PULL_BYTES: usize = 8 << 20;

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
    let filter = filters.present.filter();
    let Some(durable) = durable else {
        let messages = connection.subscribe(filter, stop).await?;
        let messages = messages.map(|message| Ok(async_nats::Message { reply: None, ..message? }));
        return carry(&connection, messages, subscription, &filters).await;
    };
    let context = jetstream::new(connection.client.clone());
    let stream =
        context.stream_by_subject(&filter).await.with_context(|| format!("find the one stream with `{filter}`"))?;
    let work = async {
        match context.get_consumer_from_stream::<pull::Config, _, _>(durable, &stream).await {
            // With another filter, the consumer would pass the messages that wait for the earlier one.
            Ok(earlier) if earlier.cached_info().config.filter_subject != filter => {
                let waiting = earlier.cached_info().num_pending as usize + earlier.cached_info().num_ack_pending;
                let messages = pull(&earlier, waiting, stop).await?.take(waiting);
                carry(&connection, until_silence(messages), subscription, &filters).await?;
            }
            Err(error) if !is_missing(&error) => return Err(error).context("read the consumer"),
            Ok(_) | Err(_) => {}
        }
        if stop.is_cancelled() {
            return Ok(());
        }
        let consumer = pull::Config {
            durable_name: Some(durable.to_owned()),
            filter_subject: filter,
            ack_policy: AckPolicy::Explicit,
            ack_wait: ACK_WAIT,
            max_ack_pending: MAX_ACK_PENDING,
            ..Default::default()
        };
        let consumer = context.create_consumer_on_stream(consumer, &stream).await.context("create a consumer")?;
        carry(&connection, pull(&consumer, usize::MAX, stop).await?, subscription, &filters).await
    };
    tokio::select! {
        result = work => result,
        fault = connection.fault() => Err(fault),
    }
}

fn is_missing(error: &ConsumerError) -> bool {
    matches!(error.kind(), ConsumerErrorKind::JetStream(cause) if cause.error_code() == jetstream::ErrorCode::CONSUMER_NOT_FOUND)
}

/// The messages of `consumer` until the bridge stops. `wanted`: how many the caller takes.
async fn pull<'a>(
    consumer: &PullConsumer,
    wanted: usize,
    stop: &'a CancellationToken,
) -> Result<impl Stream<Item = Result<async_nats::Message>> + use<'a>> {
    if consumer.cached_info().num_ack_pending > 0 {
        // JetStream repeats the messages of the last session only after this time, and new ones would overtake them.
        stop.run_until_cancelled(tokio::time::sleep(ACK_WAIT + Duration::from_secs(1))).await;
    }
    let pulls = consumer.stream().max_messages_per_batch(wanted.clamp(1, 1000)).max_bytes_per_batch(PULL_BYTES);
    let messages = pulls.heartbeat(Duration::from_secs(10)).messages().await?;
    Ok(messages.map(|message| Ok(message?.message)).take_until(stop.cancelled()))
}

/// Ends a stream whose last messages do not come, because the server has removed them by its limits.
fn until_silence<T>(messages: impl Stream<Item = T>) -> impl Stream<Item = T> {
    futures::stream::unfold(Box::pin(messages), |mut messages| async {
        let message = tokio::time::timeout(2 * ACK_WAIT, messages.next()).await.ok()??;
        Some((message, messages))
    })
}

/// Stores `messages`, and then answers those with a reply subject. An error of the stream ends it after its messages.
async fn carry(
    connection: &Connection,
    messages: impl Stream<Item = Result<async_nats::Message>>,
    subscription: &Subscription,
    filters: &Filters,
) -> Result<()> {
    subscription.status.working();
    let (unanswered, mut answers) = Unanswered::channel();
    let receive = async move {
        let mut messages = pin!(messages);
        while let Some(message) = messages.next().await {
            let async_nats::Message { subject, reply, payload, headers, .. } = match message {
                Ok(message) => message,
                Err(error) => return Ok(Err(error)),
            };
            let message = Message { topic: subject.into_string(), payload, headers: to_pairs(headers), retain: false };
            drop(unanswered.send(subscription.send(filters, message, reply).await).await);
        }
        anyhow::Ok(Ok(()))
    };
    let acknowledge = async {
        while let Some(message) = answers.recv().await {
            if let Some(reply) = message.stored().await? {
                connection.client.publish(reply, "".into()).await?;
            }
        }
        Ok(())
    };
    let (end, ()) = tokio::try_join!(receive, acknowledge)?;
    end?;
    connection.confirm().await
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

/// A rule under `receive`.
pub(crate) struct Publisher {
    pub(crate) broker: Broker,
    pub(crate) topics: Topics,
    pub(crate) jetstream: bool,
    pub(crate) status: Status,
}

/// A message that the server can take.
struct Checked {
    subject: String,
    headers: HeaderMap,
    payload: bytes::Bytes,
}

impl Publisher {
    /// Publishes deliveries until the consumer ends.
    pub(crate) async fn run(self, mut deliveries: mpsc::Receiver<Delivery>, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        while retry.after_whole(self.session(&mut deliveries)).await {}
    }

    async fn session(&self, deliveries: &mut mpsc::Receiver<Delivery>) -> Result<()> {
        let connection = Connection::open(&self.broker, None, &self.status).await?;
        let context = jetstream::new(connection.client.clone());
        self.status.working();
        loop {
            let delivery = tokio::select! {
                delivery = deliveries.recv() => delivery,
                fault = connection.fault() => return Err(fault),
            };
            let Some(Delivery { site, messages, outcome: answer }) = delivery else { return Ok(()) };
            let mut checked = Vec::new();
            let mut unsendable = None;
            for message in messages {
                match self.check(&connection, &site, message) {
                    Ok(message) => checked.push(message),
                    Err(reason) => {
                        unsendable = Some(Failure::Rejected(reason));
                        break;
                    }
                }
            }
            // After an error, the consumer takes the missing answer for a failure.
            let Outcome { taken, failure } = if self.jetstream {
                publish_acknowledged(&context, checked).await?
            } else {
                publish(&connection, checked).await?
            };
            let _ = answer.send(Outcome { taken, failure: failure.or(unsendable) });
        }
    }

    fn check(&self, connection: &Connection, site: &str, message: Message) -> Result<Checked, String> {
        let subject = self.topics.local(site, &message.topic)?;
        let mut headers = HeaderMap::new();
        for (name, value) in message.headers.iter().filter(|(name, _)| !is_control(name)) {
            match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
                (Ok(name), Ok(value)) => headers.append(name, value),
                _ => return Err("NATS does not allow one of its headers".to_owned()),
            }
        }
        // `NATS/1.0`, an empty line, and a colon, a space and a line end for each header.
        let framing = if headers.is_empty() { 0 } else { 12 + 4 * message.headers.len() };
        let limit = connection.client.max_payload();
        if message.size() - message.topic.len() + framing > limit {
            return Err(format!("it is above the server's max_payload of {limit} bytes"));
        }
        Ok(Checked { subject, headers, payload: message.payload })
    }
}

async fn publish(connection: &Connection, messages: Vec<Checked>) -> Result<Outcome> {
    let taken = messages.len();
    for Checked { subject, headers, payload } in messages {
        connection.client.publish_with_headers(subject, headers, payload).await?;
    }
    connection.confirm().await?;
    Ok(Outcome { taken, failure: None })
}

async fn publish_acknowledged(context: &jetstream::Context, messages: Vec<Checked>) -> Result<Outcome> {
    let mut answers = Vec::new();
    for Checked { subject, headers, payload } in messages {
        answers.push(context.publish_with_headers(subject, headers, payload).await?);
    }
    let mut outcome = Outcome::default();
    for answer in answers {
        match answer.await {
            Ok(_) => outcome.taken += 1,
            Err(error) => return Ok(Outcome { failure: Some(failure(&error)), ..outcome }),
        }
    }
    Ok(outcome)
}

/// A stream that is missing or full is waited for.
fn failure(error: &PublishError) -> Failure {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<jetstream::Error>());
    let too_large =
        [jetstream::ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM, jetstream::ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM];
    let reason = format!("JetStream answers: {error}");
    if error.kind() == PublishErrorKind::MaxPayloadExceeded
        || cause.is_some_and(|it| too_large.contains(&it.error_code()))
    {
        return Failure::Rejected(reason);
    }
    Failure::unavailable(reason)
}
