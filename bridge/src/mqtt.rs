//! MQTT with QoS 1: a PUBACK follows the write to the node, and a receipt follows the PUBACK of the far broker.

mod connection;
mod relay;

use crate::config::brokers::Broker;
use crate::health::{Retry, Status};
use crate::stream::consumer::{Delivery, Failure, Outcome};
use crate::stream::format::Message;
use crate::subscription::{Filters, Subscription, Unanswered};
use crate::topics::Topics;
use anyhow::{Context as _, Result, ensure};
use connection::{Client, Event, Events, Session};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A broker that takes longer for a PUBACK gets a new connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// While a message waits for its stream, the connection sends neither PUBACKs nor pings. So it is closed after this time,
/// before the broker drops it and repeats what is stored already.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection that closes waits for its last messages to be stored. The broker keeps the others.
const LAST_MESSAGES: Duration = Duration::from_secs(3);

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
    let present = filters.present.filter();
    client.subscribe(present.clone()).await?;
    for earlier in filters.earlier.iter().map(Topics::filter).filter(|earlier| *earlier != present) {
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
    timeout(LAST_MESSAGES, acknowledge).await.unwrap_or(Ok(()))?;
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
                    Err(_) => subscription.status.route.lose(1, "the stream takes no messages, and QoS 0 cannot wait"),
                }
            }
            Event::Message(message, Some(id)) => {
                let queued = timeout(FULL_TIMEOUT, subscription.send(filters, message, id)).await;
                let Ok(queued) = queued else { return Ok(()) };
                drop(at_least_once.send(queued).await);
            }
            Event::Acknowledged { .. } => {}
        }
    }
}

/// Publishes deliveries until the consumer ends.
pub(crate) async fn publish(
    broker: Broker,
    topics: Topics,
    mut deliveries: mpsc::Receiver<Delivery>,
    status: Status,
    stop: CancellationToken,
) {
    let mut retry = Retry::new(&status, &stop);
    while retry.after_whole(publish_once(&broker, &topics, &mut deliveries, &status)).await {}
}

async fn publish_once(
    broker: &Broker,
    topics: &Topics,
    deliveries: &mut mpsc::Receiver<Delivery>,
    status: &Status,
) -> Result<()> {
    // Every broker allows ids of 23 letters and digits.
    let client_id = format!("peat{:016x}", uuid::Uuid::new_v4().as_u64_pair().1);
    let (mut client, mut events) = connection::open(broker, &client_id, Session::Clean).await?;
    status.working();
    loop {
        let Delivery { site, messages, outcome: answer } = tokio::select! {
            delivery = deliveries.recv() => match delivery {
                Some(delivery) => delivery,
                None => return Ok(()),
            },
            event = events.next() => {
                event?;
                continue;
            }
        };
        let Sent { count, unsendable } = send_all(&client, topics, &site, messages).await;
        let Outcome { taken, failure } = wait_for_answers(&mut events, count).await;
        // Further answers may follow a refusal, and Mosquitto 2.0.11 closes the connection after one.
        let must_reconnect = failure.is_some();
        // The consumer may have started a new session.
        let _ = answer.send(Outcome { taken, failure: failure.or(unsendable) });
        if must_reconnect {
            // Without a pause: the consumer makes one for this writer, and the others need not wait.
            (client, events) = connection::open(broker, &client_id, Session::Clean).await?;
        }
    }
}

/// The first messages of a delivery, which the broker must answer.
struct Sent {
    count: usize,
    /// Why the next one cannot be sent.
    unsendable: Option<Failure>,
}

async fn send_all(client: &Client, topics: &Topics, site: &str, messages: Vec<Message>) -> Sent {
    let mut count = 0;
    for message in messages {
        let checked = topics.local(site, &message.topic).and_then(|topic| client.check(Message { topic, ..message }));
        let message = match checked {
            Ok(message) => message,
            Err(reason) => return Sent { count, unsendable: Some(Failure::Rejected(reason)) },
        };
        count += 1;
        if !client.publish(message).await {
            break;
        }
    }
    Sent { count, unsendable: None }
}

/// A broker acknowledges in the order of the messages. Those after a refused one are sent again.
async fn wait_for_answers(events: &mut Events, count: usize) -> Outcome {
    for taken in 0..count {
        let event = timeout(ANSWER_TIMEOUT, events.next()).await.context("the broker does not acknowledge");
        let failure = match event.flatten() {
            Ok(Event::Acknowledged { failure: None }) => continue,
            Ok(Event::Acknowledged { failure: Some(failure) }) => failure,
            Ok(Event::Subscribed | Event::Message(..)) => {
                Failure::unavailable("the broker has sent a message without a subscription")
            }
            Err(error) => Failure::Doubtful(format!("{error:#}. The broker's log may say why")),
        };
        return Outcome { taken, failure: Some(failure) };
    }
    Outcome { taken: count, failure: None }
}
