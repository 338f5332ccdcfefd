//! Reads the messages that a consumer of JetStream has delivered without an acknowledgement.
//!
//! The consumer would repeat them too, but only after newer ones. And the library ends its connection at a malformed
//! header, however often that message comes.

use super::history::AlreadyForwarded;
use super::{Received, Session, headers};
use crate::stream::format::Message;
use anyhow::Result;
use async_nats::jetstream::consumer::Info;
use async_nats::jetstream::stream::RawMessage;
use async_nats::jetstream::{self, ErrorCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{Stream, stream};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Answer {
    message: RawMessage,
}

pub(super) fn unacknowledged(session: &Session<'_>, consumer: &Info) -> impl Stream<Item = Result<Received>> {
    stream::try_unfold(consumer.ack_floor.stream_sequence, move |previous| read_after(session, consumer, previous))
}

/// The next message, with its sequence number.
async fn read_after(session: &Session<'_>, consumer: &Info, previous: u64) -> Result<Option<(Received, u64)>> {
    let Info { stream_name: stream, name, .. } = consumer;
    let request = json!({"seq": previous + 1, "next_by_subj": consumer.config.filter_subject});
    let is_the_end = |error: &jetstream::Error| error.error_code() == ErrorCode::NO_MESSAGE_FOUND;
    let Answer { message } = match session.connection.request(&format!("STREAM.MSG.GET.{stream}"), &request).await {
        Err(error) if error.downcast_ref().is_some_and(is_the_end) => return Ok(None),
        answer => answer?,
    };
    let RawMessage { subject, sequence, payload, headers, time, .. } = message;
    if sequence > consumer.delivered.stream_sequence {
        return Ok(None);
    }
    let is_new = !AlreadyForwarded::of(consumer).has(&subject, sequence, time);
    let mut headers = headers::parse(&STANDARD.decode(headers.unwrap_or_default())?);
    headers::identify(&mut headers, stream, sequence, time);
    let message = Message { topic: subject, payload: STANDARD.decode(payload)?.into(), headers, ..Message::default() };
    // Of the five numbers, the server needs only the sequence number in the stream.
    let reply = format!("$JS.ACK.{stream}.{name}.1.{sequence}.0.0.0");
    Ok(Some((Received { message: is_new.then_some(message), reply: reply.into() }, sequence)))
}
