//! Takes the messages of JetStream, by a durable consumer on each stream that has some of the subjects.

use super::history::{AlreadyForwarded, History};
use super::{Received, Session, headers, stored};
use crate::stream::format::Message;
use anyhow::{Context as _, Result, anyhow, ensure};
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, SequenceInfo, pull};
use async_nats::jetstream::stream::{ConsumerError, ConsumerErrorKind, RetentionPolicy};
use async_nats::jetstream::{self, ErrorCode};
use futures::future::try_join_all;
use futures::{Stream, StreamExt as _};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::info;

/// Unacknowledged messages: enough for a batch while the previous one is written.
const MAX_ACK_PENDING: i64 = 4000;

const ACK_WAIT: Duration = Duration::from_secs(10);

/// The most that a stream sends ahead. It is above the largest message that the bridge takes.
const PULL_BYTES: usize = 8 << 20;

/// Each takes up to [`PULL_BYTES`] of memory.
const MAX_STREAMS: usize = 16;

/// The server does not report a new stream or a paused consumer, so the bridge asks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A part of the server's answer about a consumer.
#[derive(Deserialize)]
struct State {
    ack_floor: SequenceInfo,
    num_redelivered: u64,
    #[serde(default)]
    paused: bool,
}

/// Runs until the bridge stops. `name`: that of the consumers.
pub(super) async fn follow(session: &Session<'_>, name: &str) -> Result<()> {
    tokio::select! {
        biased;
        fault = session.connection.fault() => Err(fault),
        result = follow_streams(session, name) => result,
    }
}

async fn follow_streams(session: &Session<'_>, name: &str) -> Result<()> {
    let filter = session.filters.text();
    let streams = session.connection.streams_with(&filter).await?;
    ensure!(!streams.is_empty(), "JetStream has no stream with `{filter}`: create one");
    ensure!(streams.len() <= MAX_STREAMS, "over {MAX_STREAMS} streams of JetStream have `{filter}`: split the rule");
    let mut consumers = Vec::new();
    for stream in &streams {
        let history = finish_earlier_session(session, stream, name).await?;
        if session.stop.is_cancelled() {
            return Ok(());
        }
        let consumer = prepare_consumer(session, stream, name, history).await;
        consumers.push(consumer.with_context(|| format!("create a consumer on {stream}"))?);
    }
    let messages = try_join_all(consumers.iter().map(|consumer| pull(consumer, usize::MAX))).await?;
    tokio::select! {
        result = session.carry(futures::stream::select_all(messages)) => result,
        result = check_periodically(session, &streams, name) => result,
    }
}

/// Carries the messages that it has not acknowledged, and those that a new filter would pass.
async fn finish_earlier_session(session: &Session<'_>, stream: &str, name: &str) -> Result<History> {
    let consumer: PullConsumer = match session.connection.jetstream.get_consumer_from_stream(name, stream).await {
        Ok(consumer) => consumer,
        Err(error) if is_missing(&error) => {
            if session.filters.is_known {
                let text = format!("{stream} has no consumer {name}. If it had one, its messages are carried again");
                session.subscription.status.route.warn("consumer", text);
            }
            return Ok(History::default());
        }
        Err(error) => return Err(error).with_context(|| format!("read the consumer on {stream}")),
    };
    let info = consumer.cached_info();
    let mut history = History::of(info);
    if history.must_restart {
        // Its position is still that of an earlier filter.
        return Ok(history);
    }
    if info.num_ack_pending > 0 {
        session.carry(stored::unacknowledged(session, info)).await?;
    }
    if info.config.filter_subject != session.filters.text() {
        let waiting = info.num_pending as usize;
        session.carry(until_silence(pull(&consumer, waiting).await?.take(waiting))).await?;
        // A stream that keeps messages by interest has none that were left out, and would drop those that wait.
        let stream = session.connection.jetstream.get_stream(stream).await?;
        history.must_restart = stream.cached_info().config.retention != RetentionPolicy::Interest;
        history.add(&info.config.filter_subject, consumer.get_info().await?.ack_floor.stream_sequence);
    }
    Ok(history)
}

/// Creates or updates it. It is deleted for a restart only after the server has accepted the new filter.
async fn prepare_consumer(
    session: &Session<'_>,
    stream: &str,
    name: &str,
    mut history: History,
) -> Result<PullConsumer> {
    let jetstream = &session.connection.jetstream;
    let limits = jetstream.get_stream(stream).await?.cached_info().config.consumer_limits.clone();
    let max_ack_pending = match limits.map(|limits| limits.max_ack_pending) {
        Some(limit @ 1..MAX_ACK_PENDING) => limit,
        Some(_) | None => MAX_ACK_PENDING,
    };
    let config = |history: &History| pull::Config {
        durable_name: Some(name.to_owned()),
        description: Some(history.description()),
        filter_subject: session.filters.text(),
        ack_policy: AckPolicy::Explicit,
        ack_wait: ACK_WAIT,
        max_ack_pending,
        ..Default::default()
    };
    if history.must_restart {
        jetstream.create_consumer_on_stream(config(&history), stream).await?;
        let route = &session.subscription.status.route.name;
        info!(route, "the subjects have changed, so {stream} is read again for the messages that were left out");
        jetstream.delete_consumer_from_stream(name, stream).await?;
        history.must_restart = false;
    }
    Ok(jetstream.create_consumer_on_stream(config(&history), stream).await?)
}

/// Reports the status, and fails when only a new session helps.
async fn check_periodically(session: &Session<'_>, streams: &BTreeSet<String>, name: &str) -> Result<()> {
    let Session { connection, subscription, filters, .. } = session;
    let mut stuck_at = vec![None; streams.len()];
    loop {
        let mut paused = None;
        for (stream, stuck_at) in streams.iter().zip(&mut stuck_at) {
            let state: State = connection.request(&format!("CONSUMER.INFO.{stream}.{name}"), &json!({})).await?;
            if state.paused {
                paused = Some(stream);
            }
            // The backlog is full, or the library takes a message for a status of the server.
            let floor = (state.num_redelivered > 0).then_some(state.ack_floor.stream_sequence);
            ensure!(floor.is_none() || floor != *stuck_at, "{stream} repeats a message that is not stored yet");
            *stuck_at = floor;
        }
        match paused {
            Some(stream) => subscription.status.problem(format_args!("the consumer {name} of {stream} is paused")),
            None => subscription.status.working(),
        }
        sleep(CHECK_INTERVAL).await;
        let present = connection.streams_with(&filters.text()).await?;
        ensure!(present == *streams, "the streams of JetStream have changed");
    }
}

fn is_missing(error: &ConsumerError) -> bool {
    matches!(error.kind(), ConsumerErrorKind::JetStream(cause) if cause.error_code() == ErrorCode::CONSUMER_NOT_FOUND)
}

/// `wanted`: how many messages the caller takes.
async fn pull(consumer: &PullConsumer, wanted: usize) -> Result<impl Stream<Item = Result<Received>> + Unpin + use<>> {
    let pulls = consumer.stream().max_messages_per_batch(wanted.clamp(1, 1000)).max_bytes_per_batch(PULL_BYTES);
    let messages = pulls.heartbeat(Duration::from_secs(10)).messages().await?;
    let carried = AlreadyForwarded::of(consumer.cached_info());
    Ok(messages.map(move |message| receive(message?, &carried)))
}

fn receive(message: jetstream::Message, carried: &AlreadyForwarded) -> Result<Received> {
    let place = message.info().map_err(|error| anyhow!(error))?;
    let is_new = !carried.has(&message.subject, place.stream_sequence, place.published);
    let mut headers = headers::to_pairs(message.headers.as_ref());
    headers::identify(&mut headers, place.stream, place.stream_sequence, place.published);
    let async_nats::Message { subject, reply, payload, .. } = message.message;
    let message = Message { topic: subject.into_string(), payload, headers, ..Message::default() };
    Ok(Received { message: is_new.then_some(message), reply: reply.context("a message has no reply subject")? })
}

/// Ends a stream whose last messages do not come, because the server has removed them by its limits.
fn until_silence<T>(messages: impl Stream<Item = T> + Unpin) -> impl Stream<Item = T> {
    futures::stream::unfold(messages, |mut messages| async {
        let message = timeout(2 * ACK_WAIT, messages.next()).await.ok()??;
        Some((message, messages))
    })
}
