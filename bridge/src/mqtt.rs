//! MQTT with QoS 1: a PUBACK follows the write to the node, and a receipt follows the PUBACK of the far broker.

mod connection;
pub(crate) mod publisher;
mod relay;
pub(crate) mod retained;

use crate::config::brokers::Broker;
use crate::health::Retry;
use crate::subscription::{Filters, Subscription, Unanswered};
use crate::topics::Topics;
use anyhow::{Context as _, Result, ensure};
use connection::{Event, Events, Session};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// While a message waits for its stream, the connection sends neither PUBACKs nor pings. So it is closed after this time,
/// before the broker drops it and repeats what is stored already.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection that closes waits for its last messages to be stored. The broker keeps the others.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes messages from the broker, in a session that it keeps while the bridge is away.
pub(crate) async fn subscribe(broker: Broker, client_id: String, subscription: Subscription, stop: CancellationToken) {
    // No broker sends a message of QoS 0 again, so it waits for its stream beyond the end of its connection.
    let (at_most_once, mut waiting) = Unanswered::channel();
    let connect = async move {
        let mut retry = Retry::new(&subscription.status, &stop);
        while retry.after_whole(subscribe_once(&broker, &client_id, &subscription, &at_most_once, &stop)).await {}
    };
    let wait = async {
        while let Some(message) = waiting.recv().await {
            drop(message.stored().await);
        }
    };
    tokio::join!(connect, wait);
}

/// A packet id means nothing on another connection, so the pending acknowledgements end with this one.
async fn subscribe_once(
    broker: &Broker,
    client_id: &str,
    subscription: &Subscription,
    at_most_once: &mpsc::Sender<Unanswered<()>>,
    stop: &CancellationToken,
) -> Result<()> {
    let filters = subscription.filters().await?;
    let (client, mut events) = connection::open(broker, client_id, Session::Persistent).await?;
    if filters.is_known && !events.is_resumed {
        let text =
            format!("the broker has no session {client_id}. If it had one, the messages that waited in it are lost");
        subscription.status.route.warn("session", text);
    }
    if let Some(seconds) = events.session_lifetime {
        let text = format!(
            "the broker keeps the session {client_id} and its messages for only {seconds} s without the bridge"
        );
        subscription.status.route.warn("lifetime", text);
    }
    let present: Vec<String> = filters.present.iter().map(Topics::filter).collect();
    client.subscribe(&present).await?;
    for earlier in filters.earlier.iter().map(Topics::filter).filter(|earlier| !present.contains(earlier)) {
        client.unsubscribe(earlier).await?;
    }
    let (unanswered, mut answers) = Unanswered::channel();
    let mut acknowledge = Box::pin(async {
        while let Some(message) = answers.recv().await {
            client.acknowledge(message.stored().await?).await?;
        }
        anyhow::Ok(())
    });
    tokio::select! {
        () = stop.cancelled() => {}
        result = receive(&mut events, subscription, &filters, at_most_once, unanswered) => {
            result.with_context(|| format!("the session {client_id}, which no other bridge may use"))?;
        }
        Err(error) = &mut acknowledge => return Err(error),
    }
    timeout(FLUSH_TIMEOUT, acknowledge).await.unwrap_or(Ok(()))?;
    // This withdraws the messages that are not stored yet.
    drop(answers);
    client.disconnect(events).await;
    ensure!(stop.is_cancelled(), "the stream takes no messages, so they wait at the broker");
    Ok(())
}

/// Passes messages to the stream, and their pending answers to the queue of their QoS. Returns if the stream is full.
async fn receive(
    events: &mut Events,
    subscription: &Subscription,
    filters: &Filters,
    at_most_once: &mpsc::Sender<Unanswered<()>>,
    at_least_once: mpsc::Sender<Unanswered<u16>>,
) -> Result<()> {
    let mut is_full = false;
    loop {
        match events.next().await? {
            Event::Subscribed => subscription.status.working(),
            Event::Message(message, None) => {
                let wait = if is_full { Duration::ZERO } else { FULL_TIMEOUT };
                let queued = timeout(wait, subscription.send(filters, message, ())).await;
                is_full = queued.is_err();
                match queued {
                    Ok(queued) => drop(at_most_once.send(queued).await),
                    Err(_) => subscription
                        .status
                        .route
                        .lose_unstored(1, "the stream takes no messages, and QoS 0 cannot wait"),
                }
            }
            Event::Message(message, Some(id)) => {
                let queued = timeout(FULL_TIMEOUT, subscription.send(filters, message, id)).await;
                let Ok(queued) = queued else { return Ok(()) };
                drop(at_least_once.send(queued).await);
            }
            Event::Sent(_) | Event::Acknowledged { .. } | Event::TooLarge => {}
        }
    }
}
