//! What the subscriptions to both kinds of brokers share: the way of a message into its stream, and of its answer back.

use crate::health::Status;
use crate::node::{self, Node};
use crate::stream::format;
use crate::stream::format::{Message, is_name};
use crate::stream::writer::{Accepted, WriterHandle};
use crate::topics::{Syntax, Topics};
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

/// Above what the queue of a stream holds, so that this one is not the limit.
const MAX_UNANSWERED: usize = 16_384;

/// The number of filters that the bridge remembers from earlier configurations.
const EARLIER_RULES: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub(crate) prefix: String,
    pub(crate) topics: String,
}

/// The document `PARTITION:WRITER:rules` of a stream. The newest comes first.
#[derive(Default, Serialize, Deserialize)]
struct History {
    rules: Vec<Rule>,
}

/// A rule under `send`.
pub(crate) struct Subscription {
    pub(crate) syntax: Syntax,
    /// One for each filter. NATS has only one.
    pub(crate) rules: Vec<Rule>,
    pub(crate) stream: String,
    /// The name of the bridge.
    pub(crate) writer: String,
    /// None at a hub, where the topic names the site.
    pub(crate) site: Option<String>,
    pub(crate) node: Node,
    pub(crate) writer_handle: WriterHandle,
    pub(crate) status: Status,
}

/// The topics of one connection.
pub(crate) struct Filters {
    pub(crate) present: Vec<Topics>,
    /// The broker may still have messages for these, and a mistyped edit must not cost them.
    pub(crate) earlier: Vec<Topics>,
    /// Whether the route has run before.
    pub(crate) is_known: bool,
}

impl Filters {
    /// The present ones, which for NATS is the one to subscribe to.
    pub(crate) fn text(&self) -> String {
        self.present.iter().map(Topics::filter).collect::<Vec<_>>().join(", ")
    }
}

/// A message that the broker waits to be acknowledged with `A`.
pub(crate) struct Unanswered<A> {
    /// None if it is not stored at all.
    accepted: Option<oneshot::Receiver<Accepted>>,
    acknowledgement: A,
}

impl<A> Unanswered<A> {
    pub(crate) fn channel() -> (mpsc::Sender<Self>, mpsc::Receiver<Self>) {
        mpsc::channel(MAX_UNANSWERED)
    }

    pub(crate) const fn skipped(acknowledgement: A) -> Self {
        Self { accepted: None, acknowledgement }
    }

    /// Waits until the message is on a volume.
    pub(crate) async fn stored(self) -> Result<A> {
        if let Some(accepted) = self.accepted {
            accepted.await.context("the writer of the stream has ended")?;
        }
        Ok(self.acknowledgement)
    }
}

impl Subscription {
    /// Records the present rule in the mesh, and returns it with the earlier ones.
    pub(crate) async fn filters(&self) -> Result<Filters> {
        self.node.info().await?;
        let collection = format::collection(&self.stream);
        let id = format!("{}:{}:rules", self.site.as_deref().unwrap_or(format::HUB), self.writer);
        let stored = self.node.read(&collection, &id).await?;
        let History { mut rules } = stored.and_then(|it| serde_json::from_str(&it.json).ok()).unwrap_or_default();
        let is_known = !rules.is_empty();
        if !rules.starts_with(&self.rules) {
            rules.retain(|rule| !self.rules.contains(rule));
            rules.truncate(EARLIER_RULES);
            rules.splice(..0, self.rules.clone());
            // If the node refuses this, it also refuses batches, which the writer reports.
            self.node
                .write(vec![node::put(&collection, id, format::encode(&History { rules: rules.clone() })?)])
                .await?;
        }
        let parse = |rule: &Rule| Topics::parse(self.syntax, &rule.prefix, &rule.topics, self.site.as_deref());
        Ok(Filters {
            present: self.rules.iter().map(parse).collect::<Result<_>>()?,
            earlier: rules[self.rules.len()..].iter().filter_map(|rule| parse(rule).ok()).collect(),
            is_known,
        })
    }

    /// Waits for room in the queue of the stream. `message` has the broker's topic.
    pub(crate) async fn send<A>(&self, filters: &Filters, message: Message, acknowledgement: A) -> Unanswered<A> {
        let route = &self.status.route;
        let mut accepted = None;
        let mut all = filters.present.iter().chain(&filters.earlier);
        match all.find_map(|topics| topics.matches(&message.topic)) {
            None => route.lose_unstored(1, format_args!("`{}` is not in `{}`", message.topic, filters.text())),
            Some(found) => match self.site.as_deref().or(found.site).filter(|site| is_name(site)) {
                None => route.lose_unstored(1, format_args!("`{}` does not have the name of one site", message.topic)),
                Some(site) => {
                    let site = site.to_owned();
                    let topic = found.carried.to_owned();
                    accepted = Some(self.writer_handle.send(&site, Message { topic, ..message }).await);
                }
            },
        }
        Unanswered { accepted, acknowledgement }
    }
}
