//! Takes the messages of Core NATS, and counts each one that it cannot pass on.
//!
//! It does not use the library, which ends its connection at a malformed header and limits its queue only by count.

use super::login::Login;
use super::wire::{Operation, Wire};
use crate::config::brokers::Broker;
use crate::health::{Route, Status};
use crate::queue;
use crate::stream::format::Message;
use crate::topics::Syntax;
use anyhow::{Context as _, Result};
use futures::{Stream, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Of the messages that wait while the node is slow. Core NATS cannot be asked to pause, so further ones are lost.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// What a header takes in memory besides its text.
const HEADER_BYTES: usize = 128;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

struct Subscriber {
    waiting: queue::Receiver<Message>,
    reader: AbortOnDropHandle<Option<Result<()>>>,
    route: Arc<Route>,
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        if let count @ 1.. = self.waiting.len() {
            self.route.lose_unstored(count as u64, "the node has not stored them before the subscription ended");
        }
    }
}

/// Nobody else has the messages, so those that have arrived still follow a stop or a fault.
pub(super) async fn subscribe(
    broker: &Broker,
    login: &Login,
    filter: &str,
    status: &Status,
    stop: &CancellationToken,
) -> Result<impl Stream<Item = Result<Message>> + use<>> {
    let url = broker.url(Syntax::Nats)?;
    let wire = timeout(CONNECT_TIMEOUT, Wire::subscribe(broker, &url, login, filter)).await;
    let wire = wire.context("the server does not answer").flatten().with_context(|| format!("connect to {url}"))?;
    let (sender, waiting) = queue::with_capacity(MAX_WAITING_BYTES);
    let reader = tokio::spawn(stop.clone().run_until_cancelled_owned(read(wire, sender, status.clone())));
    let subscriber = Subscriber { waiting, reader: AbortOnDropHandle::new(reader), route: Arc::clone(&status.route) };
    Ok(stream::try_unfold(subscriber, |mut subscriber| async {
        // Without it, a busy task would see no message although one is there.
        if let Some(message) = tokio::task::unconstrained(subscriber.waiting.receive()).await {
            return Ok(Some((message, subscriber)));
        }
        (&mut subscriber.reader).await?.transpose()?;
        Ok(None)
    }))
}

/// Never waits for the queue: the server would disconnect a slow reader, and not say how much it has dropped.
async fn read(mut wire: Wire, queue: queue::Sender<Message>, status: Status) -> Result<()> {
    let route = &status.route;
    loop {
        match wire.next().await.context("the connection has failed")? {
            Operation::Message(message) => {
                let bytes = message.size() + HEADER_BYTES * message.headers.len();
                if !queue.has_space_for(bytes) || !queue.send(message, bytes).await {
                    route.lose_unstored(1, "Core NATS sends faster than the node stores: use `jetstream`");
                }
            }
            Operation::Pong => status.working(),
            Operation::Other => {}
        }
    }
}
