//! MQTT with QoS 1: a PUBACK follows the write to the node, and a receipt follows the PUBACK of the far broker.

mod connection;

use crate::config::brokers::Broker;
use crate::health::{Retry, Status};
use crate::stream::consumer::{Delivery, Failure, Outcome};
use crate::stream::format::Message;
use crate::subscription::{Subscription, Unanswered};
use crate::topics::Topics;
use anyhow::{Context as _, Result, bail};
use connection::{Client, Event, Events, Session};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A broker that takes longer for a PUBACK gets a new connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes messages from the broker, in a session that it keeps while the bridge is away.
pub(crate) async fn subscribe(broker: Broker, client_id: String, subscription: Subscription, stop: CancellationToken) {
    let mut retry = Retry::new(&subscription.status, &stop);
    while retry.after_whole(subscribe_once(&broker, &client_id, &subscription, &stop)).await {}
}

/// A packet id means nothing on another connection, so the pending acknowledgements end with this one.
async fn subscribe_once(
    broker: &Broker,
    client_id: &str,
    subscription: &Subscription,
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
    let receive = async move {
        while let Some(event) = stop.run_until_cancelled(events.next()).await {
            match event.with_context(|| format!("the session {client_id}, which no other bridge may use"))? {
                Event::Subscribed => subscription.status.working(),
                Event::Message(message, id) => {
                    drop(unanswered.send(subscription.send(&filters, message, id).await).await)
                }
                Event::Acknowledged { .. } => {}
            }
        }
        // The connection is still needed for the last acknowledgements.
        anyhow::Ok(events)
    };
    let acknowledge = async {
        while let Some(message) = answers.recv().await {
            if let Some(id) = message.stored().await? {
                client.acknowledge(id).await?;
            }
        }
        Ok(())
    };
    let (events, ()) = tokio::try_join!(receive, acknowledge)?;
    client.disconnect(events).await;
    Ok(())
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
        let mut outcome = Outcome::default();
        let is_single = messages.len() == 1;
        let result = publish_all(&client, &mut events, topics, &site, messages, &mut outcome).await;
        if let Err(error) = &result {
            outcome.failure = Some(failure_of_the_connection(error, is_single));
        }
        // The consumer may have started a new session.
        let _ = answer.send(outcome);
        if result.is_err() {
            // The consumer pauses for this writer, and the others need not wait.
            (client, events) = connection::open(broker, &client_id, Session::Clean).await?;
        }
    }
}

/// The last acknowledgements may be lost with a connection, so only a message that was sent alone can be blamed.
fn failure_of_the_connection(error: &anyhow::Error, is_single: bool) -> Failure {
    if !connection::is_too_large(error) {
        return Failure::Doubtful(format!("{error:#}. The broker's log may say why"));
    }
    let reason = "the broker answers that the message is too large".to_owned();
    if is_single { Failure::Rejected(reason) } else { Failure::Doubtful(reason) }
}

/// Counts in `outcome` as it goes, because an error does not undo what the broker has acknowledged.
async fn publish_all(
    client: &Client,
    events: &mut Events,
    topics: &Topics,
    site: &str,
    messages: Vec<Message>,
    outcome: &mut Outcome,
) -> Result<()> {
    let mut sent = 0;
    let mut unsendable = None;
    for message in messages {
        let checked = topics.local(site, &message.topic).and_then(|topic| client.check(Message { topic, ..message }));
        match checked {
            Ok(message) => client.publish(message).await?,
            Err(reason) => {
                unsendable = Some(Failure::Rejected(reason));
                break;
            }
        }
        sent += 1;
    }
    // A broker acknowledges in the order of the messages. Those after a refused one are sent again.
    for _ in 0..sent {
        let event = timeout(ANSWER_TIMEOUT, events.next()).await.context("the broker does not acknowledge")??;
        let Event::Acknowledged { failure } = event else {
            bail!("the broker has sent a message without a subscription")
        };
        if outcome.failure.is_none() {
            outcome.taken += usize::from(failure.is_none());
            outcome.failure = failure;
        }
    }
    outcome.failure = outcome.failure.take().or(unsendable);
    Ok(())
}
