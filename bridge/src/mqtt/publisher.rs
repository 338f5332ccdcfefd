//! Publishes the messages of a stream, and gives a broker that has lost its state the retained values again.

use super::connection::{self, Client, Event, Events, Session};
use super::retained::Retained;
use crate::config::brokers::Broker;
use crate::health::{Retry, Status};
use crate::stream::consumer::{Delivery, Failure, Outcome};
use crate::stream::format::Message;
use crate::topics::Topics;
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// A broker that takes longer for a PUBACK gets a new connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

const TOO_LARGE: &str = "the broker answers that the message is too large";

/// A rule under `receive`.
pub(crate) struct Publisher {
    pub(crate) broker: Broker,
    pub(crate) client_id: String,
    pub(crate) topics: Vec<Topics>,
    pub(crate) retained: Retained,
    pub(crate) status: Status,
}

impl Publisher {
    /// Publishes deliveries until the consumer ends.
    pub(crate) async fn run(self, mut deliveries: mpsc::Receiver<Delivery>, stop: CancellationToken) {
        let mut retry = Retry::new(&self.status, &stop);
        while retry.after_whole(self.session(&mut deliveries)).await {}
    }

    async fn session(&self, deliveries: &mut mpsc::Receiver<Delivery>) -> Result<()> {
        let (mut client, mut events) = self.connect().await?;
        self.status.working();
        loop {
            let Delivery { site, messages, outcome: answer, .. } = tokio::select! {
                delivery = deliveries.recv() => match delivery {
                    Some(delivery) => delivery,
                    None => return Ok(()),
                },
                event = events.next() => {
                    event.with_context(|| format!("the session {}, which no other bridge may use", self.client_id))?;
                    continue;
                }
            };
            let (count, unsendable) = self.send_all(&client, &site, &messages).await;
            let Outcome { taken, failure, .. } = wait_for_answers(&mut events, count).await;
            self.retained.save(&site, &messages[..taken], &self.status.route).await?;
            // Further answers may follow a refusal, and Mosquitto 2.0.11 closes the connection after one.
            let must_reconnect = failure.is_some();
            // The consumer may have started a new session.
            let _ = answer.send(Outcome::new(taken, failure.or(unsendable)));
            if must_reconnect {
                // Without a pause: the consumer makes one for this writer, and the others need not wait.
                (client, events) = self.connect().await?;
            }
        }
    }

    /// The session has no subscription. It only shows whether the broker has kept its state.
    async fn connect(&self) -> Result<(Client, Events)> {
        let (client, events) = self.open(Session::Persistent).await?;
        if events.is_resumed {
            return Ok((client, events));
        }
        client.disconnect(events).await;
        // That ends the new session, so a restore that is interrupted begins again.
        self.restore(self.open(Session::Clean).await?).await?;
        self.open(Session::Persistent).await
    }

    async fn open(&self, session: Session) -> Result<(Client, Events)> {
        connection::open(&self.broker, &self.client_id, session).await
    }

    async fn restore(&self, (mut client, mut events): (Client, Events)) -> Result<()> {
        let mut restored = 0;
        for id in self.retained.ids().await? {
            let Some((site, message)) = self.retained.read(&id).await? else { continue };
            let (count, _) = self.send_all(&client, &site, &[message]).await;
            let Outcome { taken, failure, .. } = wait_for_answers(&mut events, count).await;
            restored += taken;
            if let Some(failure) = failure {
                self.status
                    .route
                    .warn("retained", format_args!("a retained value of {site} is not restored: {failure}"));
                (client, events) = self.open(Session::Clean).await?;
            }
        }
        if restored > 0 {
            info!(
                route = self.status.route.name,
                "the broker had lost its state, and has {restored} retained values again"
            );
        }
        client.disconnect(events).await;
        Ok(())
    }

    /// Returns how many of the first messages the broker must answer, and why the next one cannot be sent.
    async fn send_all(&self, client: &Client, site: &str, messages: &[Message]) -> (usize, Option<Failure>) {
        for (count, message) in messages.iter().enumerate() {
            let topic = Topics::local_in_any(&self.topics, site, &message.topic);
            let message = match topic.and_then(|topic| client.check(Message { topic, ..message.clone() })) {
                Ok(message) => message,
                Err(reason) => return (count, Some(Failure::Rejected(reason))),
            };
            if !client.publish(message).await {
                return (count + 1, None);
            }
        }
        (messages.len(), None)
    }
}

/// Returns when the first messages all have an answer. Those after a refused one are sent again.
async fn wait_for_answers(events: &mut Events, count: usize) -> Outcome {
    let mut answers = Answers::default();
    loop {
        if let Some(outcome) = answers.outcome(count) {
            return outcome;
        }
        match timeout(ANSWER_TIMEOUT, events.next()).await.context("the broker does not acknowledge").flatten() {
            Ok(event) => answers.apply(event),
            Err(error) => answers.fail(Failure::Doubtful(format!("{error:#}. The broker's log may say why"))),
        }
    }
}

/// The answers to the messages of one delivery. Some brokers send them in any order. No I/O.
#[derive(Default)]
struct Answers {
    sent: usize,
    /// The places of the messages without an answer, by packet id. The library may use an id again before it reports that.
    open: BTreeMap<u16, VecDeque<usize>>,
    /// This many of the first messages are acknowledged.
    taken: usize,
    /// The answers to later ones, by their places.
    later: BTreeMap<usize, Option<Failure>>,
}

impl Answers {
    fn apply(&mut self, event: Event) {
        match event {
            Event::Sent(id) => {
                self.open.entry(id).or_default().push_back(self.sent);
                self.sent += 1;
            }
            Event::Acknowledged { id, failure } => {
                if let Some(place) = self.open.get_mut(&id).and_then(VecDeque::pop_front) {
                    self.later.insert(place, failure);
                }
                while matches!(self.later.get(&self.taken), Some(None)) {
                    self.later.remove(&self.taken);
                    self.taken += 1;
                }
            }
            Event::TooLarge if self.sent == self.taken + 1 => self.fail(Failure::Rejected(TOO_LARGE.to_owned())),
            Event::TooLarge => self.fail(Failure::Doubtful(TOO_LARGE.to_owned())),
            Event::Subscribed | Event::Message(..) => {
                self.fail(Failure::unavailable(
                    "the broker sends messages to this client id: give the rule another one",
                ));
            }
        }
    }

    /// Ends the wait at the first message without an answer.
    fn fail(&mut self, failure: Failure) {
        self.later.insert(self.taken, Some(failure));
    }

    fn outcome(&self, count: usize) -> Option<Outcome> {
        let failure = self.later.get(&self.taken).cloned().flatten();
        (self.taken == count || failure.is_some()).then_some(Outcome::new(self.taken, failure))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leading_messages_count_in_any_order_of_answers() {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            for refused in 0..=3 {
                let mut answers = Answers::default();
                [99, 100, 1].into_iter().for_each(|id| answers.apply(Event::Sent(id)));
                let outcome = order.iter().find_map(|place| {
                    let failure = (*place == refused).then(|| Failure::Rejected(String::new()));
                    answers.apply(Event::Acknowledged { id: [99, 100, 1][*place], failure });
                    answers.outcome(3)
                });
                let Outcome { taken, failure, .. } = outcome.unwrap();
                assert_eq!((taken, failure.is_some()), (refused, refused < 3), "{order:?}");
            }
        }
    }

    #[test]
    fn end_of_the_connection_keeps_a_message_whose_successor_has_an_answer() {
        let mut answers = Answers::default();
        for event in [Event::Sent(1), Event::Sent(2), Event::Acknowledged { id: 2, failure: None }] {
            answers.apply(event);
        }
        assert!(answers.outcome(2).is_none());
        answers.apply(Event::TooLarge);
        assert!(matches!(answers.outcome(2), Some(Outcome { taken: 0, failure: Some(Failure::Doubtful(_)), .. })));
    }
}
