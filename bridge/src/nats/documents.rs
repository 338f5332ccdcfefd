//! Messages of Core NATS as one document each, in the envelope of peat-node 0.4.15 by Defense Unicorns.

use super::connection::Connection;
use super::login::Login;
use super::subscriber::subscribe;
use crate::config::upstream::{DocumentBridge, Mapping};
use crate::health::{Retry, Status};
use crate::node::{self, MAX_EDITS, Node, NodeInfo};
use crate::stream::format::Message;
use anyhow::{Context as _, Result, ensure};
use async_nats::{HeaderMap, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use peat_cli::output::ErrorChain;
use peat_proto::sidecar::peat::node::v1::{Edit, WatchEvent, WatchRequest};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const KIND: &str = "peat.nats-bridge";
const VERSION: u32 = 1;
const ORIGIN_HEADER: &str = "Peat-Nats-Bridge-Origin";
const MAX_PAYLOAD_BYTES: usize = 1 << 20;

const WRITE_PAUSE: Duration = Duration::from_millis(500);

/// Each node's place in each collection. Its documents cross the link, so they are written seldom.
const CURSORS: &str = "peat.bridge.cursors";
const CURSOR_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Envelope {
    kind: String,
    version: u32,
    subject: String,
    source_node_id: String,
    /// The exact text of the message.
    payload: String,
}

#[derive(Serialize, Deserialize)]
struct Cursor {
    token: String,
}

/// One `--nats-mapping`.
pub(crate) struct Mapper {
    pub(crate) bridge: DocumentBridge,
    pub(crate) mapping: Mapping,
    /// The partition of the cursors.
    pub(crate) partition: String,
    /// If the bridge has one, it begins the ids, as the site's rights demand.
    pub(crate) site: Option<String>,
    pub(crate) node: Node,
    pub(crate) subscriber: Status,
    pub(crate) writer: Status,
    pub(crate) publisher: Status,
}

impl Mapper {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let store = async {
            let mut retry = Retry::new(&self.subscriber, &stop);
            while retry.after_whole(self.store(&stop)).await {}
        };
        let publish = async {
            let mut retry = Retry::new(&self.publisher, &stop);
            while retry.after_whole(self.publish(&stop)).await {}
        };
        tokio::join!(store, publish);
    }

    fn login(&self) -> Result<Login> {
        Login::read(&self.bridge.broker, self.bridge.password.as_deref())
    }

    async fn store(&self, stop: &CancellationToken) -> Result<()> {
        let info = &self.node.info().await?;
        self.writer.working();
        let messages =
            subscribe(&self.bridge.broker, &self.login()?, &self.mapping.subject, &self.subscriber, stop).await?;
        let mut messages = pin!(messages.fuse());
        while let Some(first) = messages.try_next().await? {
            let mut bytes = first.payload.len();
            let mut edits = Vec::from_iter(self.edit(info, &first)?);
            let mut end = Ok(());
            while edits.len() < MAX_EDITS && bytes < MAX_PAYLOAD_BYTES / 2 {
                match messages.next().now_or_never().flatten() {
                    Some(Ok(message)) => {
                        bytes += message.payload.len();
                        edits.extend(self.edit(info, &message)?);
                    }
                    Some(Err(error)) => end = Err(error),
                    None => break,
                }
            }
            if !edits.is_empty() {
                self.write(&edits).await;
            }
            end?;
        }
        Ok(())
    }

    /// None for a message that this node has published, or that cannot be a document.
    fn edit(&self, info: &NodeInfo, message: &Message) -> Result<Option<Edit>> {
        if message.header(ORIGIN_HEADER) == Some(&info.name) {
            return Ok(None);
        }
        let Some(payload) = str::from_utf8(&message.payload).ok().filter(|text| fits_a_document(text)) else {
            self.subscriber.route.lose(1, "a message is not JSON, or is larger than 1 MiB");
            return Ok(None);
        };
        let envelope = Envelope {
            kind: KIND.to_owned(),
            version: VERSION,
            subject: self.mapping.subject.clone(),
            source_node_id: info.name.clone(),
            payload: payload.to_owned(),
        };
        let id = match &self.site {
            Some(site) => format!("{site}:{}", uuid::Uuid::new_v4()),
            None => uuid::Uuid::new_v4().to_string(),
        };
        Ok(Some(node::put(&self.mapping.collection, id, serde_json::to_string(&envelope)?)))
    }

    /// Waits for the node without end, also during a shutdown, because Core NATS keeps no message.
    async fn write(&self, edits: &[Edit]) {
        let route = &self.subscriber.route;
        let results = loop {
            match self.node.write(edits.to_vec()).await {
                Ok(results) => break results,
                Err(error) => self.writer.problem(ErrorChain(error.as_ref())),
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        };
        self.writer.working();
        for result in results {
            match node::refusal(&result) {
                None => drop(route.carried.inc()),
                Some(reason) => route.lose(1, reason),
            }
        }
    }

    /// Publishes the documents that other nodes have made. Those that are stored at the first start count as published.
    async fn publish(&self, stop: &CancellationToken) -> Result<()> {
        let info = &self.node.info().await?;
        // Otherwise each new pod would publish all earlier documents again, as its node receives them.
        ensure!(!(info.is_ephemeral && info.awaits_first_sync), "the node has not had its initial sync");
        let connection = &Connection::open(&self.bridge.broker, self.login()?).await?;
        let cursor_id = format!("{}:{}:{}", self.partition, info.endpoint_id, self.mapping.collection);
        let cursor =
            self.node.read(CURSORS, &cursor_id).await?.and_then(|it| serde_json::from_str::<Cursor>(&it.json).ok());
        let after = cursor.and_then(|cursor| STANDARD.decode(cursor.token).ok()).unwrap_or_default();
        let request =
            WatchRequest { collections: vec![self.mapping.collection.clone()], mirror: true, ..Default::default() };
        let mut is_live = !after.is_empty();
        let (mut watch, mut events) = match self.node.resume(WatchRequest { after, ..request.clone() }).await? {
            Some(resumed) => resumed,
            None => {
                let text = "the node was restored, so the documents that it has now count as published";
                self.publisher.route.warn("cursor", text);
                is_live = false;
                (self.node.watch(request).await?, Vec::new())
            }
        };
        let mut unsaved = None;
        let mut save_at = Instant::now();
        loop {
            for event in events {
                is_live |= event.snapshot_complete;
                if is_live && (event.snapshot_complete || self.publish_one(connection, info, &event).await?) {
                    unsaved = Some(event.token);
                }
            }
            if let Some(token) = unsaved.take_if(|_| stop.is_cancelled() || Instant::now() >= save_at) {
                connection.confirm().await?;
                let cursor = serde_json::to_string(&Cursor { token: STANDARD.encode(token) })?;
                self.node.write(vec![node::put(CURSORS, cursor_id.clone(), cursor)]).await?;
                save_at = Instant::now() + CURSOR_INTERVAL;
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            if is_live {
                self.publisher.working();
            }
            events = tokio::select! {
                events = watch.next() => events?,
                () = tokio::time::sleep_until(save_at), if unsaved.is_some() => Vec::new(),
                fault = connection.fault() => return Err(fault),
                () = stop.cancelled() => Vec::new(),
            };
        }
    }

    /// Returns whether the event was one to publish.
    async fn publish_one(&self, connection: &Connection, info: &NodeInfo, event: &WatchEvent) -> Result<bool> {
        if event.json_data.as_deref().is_some_and(node::is_encrypted) {
            self.publisher.route.lose(1, format_args!("{}: {}", event.doc_id, node::NO_KEY));
        }
        let envelope = event.json_data.as_ref().and_then(|json| serde_json::from_str::<Envelope>(json).ok());
        let Some(Envelope { kind, version, subject, source_node_id, payload }) = envelope else { return Ok(false) };
        if kind != KIND || version != VERSION || subject != self.mapping.subject || source_node_id == info.name {
            return Ok(false);
        }
        let mut headers = HeaderMap::new();
        headers.insert(
            ORIGIN_HEADER,
            info.name.parse::<HeaderValue>().context("the node's name is not a valid header value")?,
        );
        match connection.client.publish_with_headers(subject, headers, payload.into()).await {
            Err(error) if error.kind() == async_nats::client::PublishErrorKind::MaxPayloadExceeded => {
                self.publisher.route.lose(1, format_args!("{} is above the server's max_payload", event.doc_id));
            }
            published => {
                published?;
                self.publisher.route.carried.inc();
            }
        }
        Ok(true)
    }
}

/// Whether a payload can become a document. The size is checked first, so that an oversized one is not parsed.
fn fits_a_document(text: &str) -> bool {
    text.len() <= MAX_PAYLOAD_BYTES && serde_json::from_str::<IgnoredAny>(text).is_ok()
}
