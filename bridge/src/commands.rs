//! The commands for people. They need no running bridge.

use crate::config::Config;
use crate::node::Node;
use crate::postgres::import;
use crate::stream::consumer::{REASON_HEADER, SITE_HEADER};
use crate::stream::epoch::Epoch;
use crate::stream::feed::{Feed, Update};
use crate::stream::format::{self, EpochId, HUB, Part, REJECTED};
use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_cli::output::{printable, size, table};
use serde_json::json;
use std::collections::BTreeMap;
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
    let mut gaps = String::new();
    for (_, stream) in config.streams() {
        for (id, epoch) in epochs(node, stream, config.site.as_deref()).await? {
            let site = printable(&id.site);
            let writer = printable(&format!("{}:{}", id.writer, id.epoch));
            let mut lost = 0_u64;
            for gap in epoch.receipt.iter().flat_map(|receipt| &receipt.gaps) {
                let count = gap.numbers.end.saturating_sub(gap.numbers.start);
                lost = lost.saturating_add(count);
                let first = gap.numbers.start;
                let reason = gap.loss.explanation();
                gaps += &format!(
                    "\n{stream} {site} {writer}: {count} messages from number {first} are lost, because {reason}."
                );
            }
            let pending = epoch.pending();
            let counts = [epoch.next().saturating_sub(lost), lost, pending.messages].map(|count| count.to_string());
            let [delivered, lost, waiting] = counts;
            rows.push([stream.to_owned(), site, writer, delivered, lost, waiting, size(pending.bytes)]);
        }
    }
    Ok(table(["STREAM", "SITE", "WRITER", "DELIVERED", "LOST", "WAITING", "SIZE"], &rows) + &gaps)
}

async fn print_rejected(config: &Config, node: &Node, stream: &str) -> Result<()> {
    ensure!(config.streams().iter().any(|(_, name)| *name == stream), "the configuration has no stream `{stream}`");
    let stream = format!("{stream}{REJECTED}");
    let mut batches = Vec::new();
    for (id, epoch) in epochs(node, &stream, Some(config.site.as_deref().unwrap_or(HUB))).await? {
        for (slot, batch) in epoch.undelivered() {
            batches.push((batch.content.time, batch.content.first, id.document(Part::Batch(slot))));
        }
    }
    batches.sort();
    for (_, _, name) in batches {
        let Some(document) = node.read(&format::collection(&stream), &name).await? else { continue };
        for mut message in format::decode_batch(&document.json)?.1 {
            let site = message.take_header(SITE_HEADER);
            let reason = message.take_header(REASON_HEADER);
            let mut line = json!({"site": site, "reason": reason, "topic": message.topic, "headers": message.headers});
            match str::from_utf8(&message.payload) {
                Ok(text) => line["text"] = text.into(),
                Err(_) => line["base64"] = STANDARD.encode(&message.payload).into(),
            }
            writeln!(stdout(), "{line}")?;
        }
    }
    Ok(())
}
