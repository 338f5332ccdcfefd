//! Publishes the messages of a stream to Core NATS or to JetStream.

use super::connection::Connection;
use super::headers::{MESSAGE_ID, is_control};
use super::login::Login;
use crate::config::brokers::Broker;
use crate::health::{Retry, Status};
use crate::stream::consumer::{Delivery, Failure, Outcome};
use crate::stream::format::Message;
use crate::topics::Topics;
use anyhow::Result;
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::{HeaderMap, HeaderName, HeaderValue, jetstream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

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
        let connection = Connection::open(&self.broker, Login::read(&self.broker, None)?).await?;
        self.status.working();
        loop {
            let delivery = tokio::select! {
                delivery = deliveries.recv() => delivery,
                fault = connection.fault() => return Err(fault),
            };
            let Some(Delivery { site, origin, first, messages, outcome: answer }) = delivery else { return Ok(()) };
            let mut checked = Vec::new();
            let mut unsendable = None;
            for (number, mut message) in (first..).zip(messages) {
                let id = message.take_header(MESSAGE_ID).unwrap_or_else(|| format!("{origin}:{number}"));
                match self.check(&connection, &site, message, &id) {
                    Ok(message) => checked.push(message),
                    Err(reason) => {
                        unsendable = Some(Failure::Rejected(reason));
                        break;
                    }
                }
            }
            // After an error, the consumer takes the missing answer for a failure.
            let Outcome { taken, failure, .. } = self.publish(&connection, checked).await?;
            let _ = answer.send(Outcome::new(taken, failure.or(unsendable)));
        }
    }

    fn check(&self, connection: &Connection, site: &str, mut message: Message, id: &str) -> Result<Checked, String> {
        let subject = self.topics.local(site, &message.topic)?;
        message.headers.retain(|(name, _)| !is_control(name));
        let limit = connection.client.max_payload();
        if self.jetstream {
            // With its name in front, a site cannot make the server drop the messages of another. The server compares
            // only the ids, and two routes may publish one message under different subjects.
            message.headers.push((MESSAGE_ID.to_owned(), format!("{site}:{subject} {id}")));
            if size_on_the_wire(&message) > limit {
                // It may then be stored twice, which is better than not at all.
                message.headers.pop();
            }
        }
        if size_on_the_wire(&message) > limit {
            return Err(format!("it is above the server's max_payload of {limit} bytes"));
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &message.headers {
            match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
                (Ok(name), Ok(value)) => headers.append(name, value),
                _ => return Err("NATS does not allow one of its headers".to_owned()),
            }
        }
        Ok(Checked { subject, headers, payload: message.payload })
    }

    async fn publish(&self, connection: &Connection, messages: Vec<Checked>) -> Result<Outcome> {
        let subjects = Vec::from_iter(messages.iter().map(|message| message.subject.clone()));
        let mut answers = Vec::new();
        for Checked { subject, headers, payload } in messages {
            if self.jetstream {
                answers.push(connection.jetstream.publish_with_headers(subject, headers, payload).await?);
            } else {
                connection.client.publish_with_headers(subject, headers, payload).await?;
            }
        }
        let denied = connection.first_denied(&subjects).await?;
        let allowed = denied.unwrap_or(subjects.len());
        for (taken, answer) in answers.into_iter().take(allowed).enumerate() {
            if let Err(error) = answer.await {
                let failure = self.failure(connection, &subjects[taken], &error).await?;
                return Ok(Outcome::new(taken, Some(failure)));
            }
        }
        let reason = denied.map(|index| format!("the server does not permit the subject `{}`", subjects[index]));
        Ok(Outcome::new(allowed, reason.map(Failure::Rejected)))
    }

    /// A stream that is full or away is waited for, and so is the first one of the route.
    async fn failure(&self, connection: &Connection, subject: &str, error: &PublishError) -> Result<Failure> {
        let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<jetstream::Error>());
        let too_large = [ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM, ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM];
        let is_too_large = error.kind() == PublishErrorKind::MaxPayloadExceeded
            || cause.is_some_and(|it| too_large.contains(&it.error_code()));
        let is_left_out = error.kind() == PublishErrorKind::StreamNotFound
            && !connection.streams_with(&self.topics.filter()).await?.is_empty()
            && connection.streams_with(subject).await?.is_empty();
        let reason = format!("JetStream answers to `{subject}`: {error}");
        Ok(if is_too_large || is_left_out { Failure::Rejected(reason) } else { Failure::unavailable(reason) })
    }
}

/// What counts against `max_payload`.
fn size_on_the_wire(message: &Message) -> usize {
    // `NATS/1.0`, an empty line, and a colon, a space and a line end for each header.
    let framing = if message.headers.is_empty() { 0 } else { 12 + 4 * message.headers.len() };
    message.size() - message.topic.len() + framing
}
