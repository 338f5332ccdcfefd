//! The commands for people. They need no running bridge.

use crate::config::Config;
use crate::node::{self, Node};
use crate::postgres::import;
use crate::stream::consumer::{REASON_HEADER, SITE_HEADER};
use crate::stream::epoch::{Epoch, Pending};
use crate::stream::feed::{Feed, Update};
use crate::stream::format::{self, EpochId, HUB, Part, REJECTED, Receipt, TOO_LARGE};
use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_cli::output::{printable, size, table};
use peat_names::stream::COLLECTION_PREFIX;
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Write as _, stdout};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Check the configuration and its files, without connecting
    Check,
    /// Show the backlog and the gaps of each stream, as the node has them
    Status,
    /// Print the messages that the destination of a stream has rejected, one JSON object in a line
    Rejected {
        /// A stream that this bridge receives
        stream: String,
    },
    /// Give up the rejected messages of a stream for good, so that its quarantine has space again
    DiscardRejected {
        /// A stream that this bridge receives
        stream: String,
    },
    /// Let an import delete the documents that its table does not have
    ConfirmDeletes {
        /// As the configuration names it
        table: String,
    },
    /// Drop the replication slot of the imports, so that PostgreSQL keeps no WAL for them. Stop the bridge first
    DropSlot,
}

impl Command {
    pub(crate) async fn run(self, config: &Config, node: &Node) -> Result<()> {
        let postgres = || config.postgres.as_ref().context("the configuration has no section postgres");
        let text = match self {
            Self::Check => "The configuration is valid.".to_owned(),
            Self::Status => status(config, node).await?,
            Self::Rejected { stream } => return print_rejected(config, node, &stream).await,
            Self::DiscardRejected { stream } => discard_rejected(config, node, &stream).await?,
            Self::ConfirmDeletes { table } => import::confirm_deletes(postgres()?, config.name(), &table).await?,
            Self::DropSlot => import::drop_slot(postgres()?, config.name()).await?,
        };
        Ok(writeln!(stdout(), "{}", text.trim_end())?)
    }
}

async fn epochs(node: &Node, stream: &str, site: Option<&str>) -> Result<BTreeMap<EpochId, Epoch>> {
    let mut feed = Feed::open(node, stream, site).await?;
    let mut epochs = BTreeMap::<EpochId, Epoch>::new();
    while !feed.is_complete {
        let events = feed.events().await?;
        for Update { id, part, document } in feed.read(events).await? {
            epochs.entry(id).or_default().apply(part, document);
        }
    }
    if let Some(problem) = feed.problem() {
        tracing::warn!(stream, "{}", printable(&problem));
    }
    Ok(epochs)
}

async fn status(config: &Config, node: &Node) -> Result<String> {
    ensure!(
        !config.streams().is_empty(),
        "the configuration has no streams. /metrics and /readyz show the other routes"
    );
    let mut rows = Vec::new();
    let mut notes = String::new();
    for (_, stream) in config.streams() {
        for (id, epoch) in epochs(node, stream, config.site.as_deref()).await? {
            let site = printable(&id.site);
            let writer = printable(&format!("{}:{}", id.writer, id.epoch));
            let known_losses = epoch.receipt.as_ref().map_or(0, Receipt::lost);
            for gap in epoch.receipt.iter().flat_map(|receipt| &receipt.gaps) {
                let count = gap.count();
                let first = gap.numbers.start;
                let reason = gap.loss.explanation();
                notes += &format!(
                    "\n{stream} {site} {writer}: {count} messages from number {first} are lost, because {reason}."
                );
            }
            if let Some(count @ 1..) = epoch.receipt.as_ref().map(|receipt| receipt.lost_unlisted) {
                notes += &format!(
                    "\n{stream} {site} {writer}: {count} messages were too large, invalid or in older gaps. See the \
                     receiver's log."
                );
            }
            let pending = epoch.pending();
            let rejected = epoch.receipt.as_ref().map_or(0, |receipt| receipt.rejected);
            let delivered = epoch.next().saturating_sub(known_losses).saturating_sub(rejected);
            let [delivered, mut lost, waiting, rejected] =
                [delivered, known_losses, pending.messages, rejected].map(|count| count.to_string());
            if let Some(gone @ 1..) = epoch.head.as_ref().map(|head| head.begin.saturating_sub(epoch.next())) {
                notes += &format!(
                    "\n{stream} {site} {writer}: the sender has given up {gone} messages without a receipt. Those \
                     that had not crossed are lost."
                );
                lost = format!("up to {}", gone.saturating_add(known_losses));
            }
            rows.push([stream.to_owned(), site, writer, delivered, lost, waiting, size(pending.bytes), rejected]);
        }
        let quarantined: Pending = quarantine(config, node, stream).await?.values().map(Epoch::pending).sum();
        if let count @ 1.. = quarantined.messages {
            notes += &format!(
                "\n{stream}: {count} messages are in the quarantine. `peat-bridge rejected {stream}` lists them."
            );
        }
    }
    for stream in earlier_streams(config, node).await? {
        let pending: Pending = epochs(node, &stream, config.site.as_deref()).await?.values().map(Epoch::pending).sum();
        if let count @ 1.. = pending.messages {
            let stream = printable(&stream);
            notes += &format!(
                "\n{stream}: {count} messages wait in this stream, which the configuration no longer has. They need \
                 a `receive` at the other end, and a `send` here to free them."
            );
        }
    }
    Ok(table(["STREAM", "SITE", "WRITER", "DELIVERED", "LOST", "WAITING", "SIZE", "REJECTED"], &rows) + &notes)
}

/// The streams in which a bridge of this name has written, and which it no longer has, as after a typo.
///
/// The node reads all its ids for that, so a hub is not asked.
async fn earlier_streams(config: &Config, node: &Node) -> Result<BTreeSet<String>> {
    let mut streams = BTreeSet::new();
    let Some(site) = &config.site else { return Ok(streams) };
    let id_prefix = format!("{site}:{}:", config.name());
    let mut watch = node.watch(WatchRequest { id_prefix, omit_documents: true, ..Default::default() }).await?;
    let mut is_complete = false;
    while !is_complete {
        for event in watch.next().await? {
            is_complete |= event.snapshot_complete;
            streams.extend(event.collection.strip_prefix(COLLECTION_PREFIX).map(str::to_owned));
        }
    }
    for (_, stream) in config.streams() {
        streams.remove(stream);
        streams.remove(&format!("{stream}{REJECTED}"));
    }
    Ok(streams)
}

/// The epochs of the quarantine of `stream`.
async fn quarantine(config: &Config, node: &Node, stream: &str) -> Result<BTreeMap<EpochId, Epoch>> {
    ensure!(config.streams().iter().any(|(_, name)| *name == stream), "the configuration has no stream `{stream}`");
    epochs(node, &format!("{stream}{REJECTED}"), Some(config.site.as_deref().unwrap_or(HUB))).await
}

/// Writes the receipts on which the quarantine's writer deletes its batches.
async fn discard_rejected(config: &Config, node: &Node, stream: &str) -> Result<String> {
    let collection = format::collection(&format!("{stream}{REJECTED}"));
    let mut count = 0;
    for (id, epoch) in quarantine(config, node, stream).await? {
        let Some(end) = epoch.undelivered().map(|(_, batch)| batch.content.numbers().end).max() else { continue };
        let receipt = format::encode(&Receipt { next: end.max(epoch.next()), ..Receipt::default() })?;
        let results = node.write(vec![node::put(&collection, id.document(Part::Receipt), receipt)]).await?;
        if let Some(reason) = results.first().and_then(node::refusal) {
            bail!("the node refuses a receipt: {reason}");
        }
        count += epoch.pending().messages;
    }
    Ok(format!("{count} rejected messages of {stream} are discarded."))
}

async fn print_rejected(config: &Config, node: &Node, stream: &str) -> Result<()> {
    let collection = format::collection(&format!("{stream}{REJECTED}"));
    let mut batches = Vec::new();
    for (id, epoch) in quarantine(config, node, stream).await? {
        for (slot, batch) in epoch.undelivered() {
            batches.push((batch.content.time, batch.content.first, id.document(Part::Batch(slot))));
        }
    }
    batches.sort();
    for (_, _, name) in batches {
        let Some(document) = node.read(&collection, &name).await? else { continue };
        for mut message in format::decode_batch(&document.json)?.1 {
            let site = message.take_header(SITE_HEADER);
            let reason = message.take_header(REASON_HEADER);
            let mut line = json!({"site": site, "reason": reason, "topic": message.topic, "headers": message.headers});
            match str::from_utf8(&message.payload) {
                _ if message.is_placeholder => line["reason"] = format!("it is lost, because it {TOO_LARGE}").into(),
                Ok(text) => line["text"] = text.into(),
                Err(_) => line["base64"] = STANDARD.encode(&message.payload).into(),
            }
            writeln!(stdout(), "{line}")?;
        }
    }
    Ok(())
}
