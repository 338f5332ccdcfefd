//! The commands for people. They need no running bridge.

mod discard;
mod drop_import;
mod quarantine;
mod status;

use crate::config::Config;
use crate::node::Node;
use crate::postgres::{self, import, slot};
use crate::stream::epoch::Epoch;
use crate::stream::feed::{Feed, Update};
use crate::stream::format::EpochId;
use anyhow::{Context as _, Result, ensure};
use peat_cli::output::printable;
use std::collections::BTreeMap;
use std::io::{Write as _, stdout};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Check the configuration and its files without connecting, and print a summary of each route
    Check,
    /// Show the state of each stream and table, and what earlier configurations or retired sites have left behind
    Status,
    /// Print the messages that the destination of a stream has rejected, one JSON object per line
    Rejected {
        /// A stream that this bridge receives
        stream: String,
    },
    /// Permanently delete the rejected messages of a stream, to free its quarantine
    DiscardRejected {
        /// A stream that this bridge receives
        stream: String,
    },
    /// Permanently delete a stream's messages from or to one site, such as a retired or mistyped site
    Discard {
        /// The name of the stream. It need not be in the configuration any more
        stream: String,
        /// The name of the site. SITE:NAME deletes only the messages that the bridge with that name has sent
        site: String,
        /// Delete the messages. Without this flag, the command only prints what would be lost
        #[arg(long)]
        yes: bool,
    },
    /// Allow an import to delete documents that have no row in its table, and to replace documents of other writers
    ConfirmDeletes {
        /// The imported table, as the configuration names it
        table: String,
    },
    /// Delete the documents that an earlier import has left in a collection
    DropImport {
        /// A collection that the configuration no longer imports. `status` lists them
        collection: String,
        /// Delete the documents. Without this flag, the command only prints what would be deleted
        #[arg(long)]
        yes: bool,
    },
    /// Drop the replication slot of the imports, so that PostgreSQL keeps no WAL for them. Stop the bridge first
    DropSlot {
        /// A slot left by a bridge with an earlier `name`. `status` lists them [default: this bridge's slot]
        slot: Option<String>,
    },
}

impl Command {
    pub(crate) async fn run(self, config: &Config, node: &Node) -> Result<()> {
        let postgres = || config.postgres.as_ref().context("the configuration has no section postgres");
        match self {
            Self::Check => check(config),
            Self::Status => status(config, node).await,
            Self::Rejected { stream } => quarantine::print(config, node, &stream).await,
            Self::DiscardRejected { stream } => print(&quarantine::discard(config, node, &stream).await?),
            Self::Discard { stream, site, yes } => print(&discard::discard(config, node, &stream, &site, yes).await?),
            Self::ConfirmDeletes { table } => {
                print(&import::confirm_deletes(postgres()?, config.name(), &table).await?)
            }
            Self::DropImport { collection, yes } => {
                print(&drop_import::drop_import(config, postgres()?, node, &collection, yes).await?)
            }
            Self::DropSlot { slot } => print(&slot::drop_slot(postgres()?, config.name(), slot).await?),
        }
    }
}

fn print(text: &str) -> Result<()> {
    Ok(writeln!(stdout(), "{}", text.trim_end())?)
}

fn check(config: &Config) -> Result<()> {
    print(&config.summary()?.join("\n"))?;
    let doubts = config.doubts();
    ensure!(doubts.is_empty(), "{}", doubts.join("; "));
    print("The configuration is valid.")
}

/// Prints each part when it has it, because the search for other streams reads all ids of the node.
async fn status(config: &Config, node: &Node) -> Result<()> {
    if !config.streams().is_empty() {
        print(&status::streams(config, node).await?)?;
    }
    if let Some(postgres) = &config.postgres {
        let gap = if config.streams().is_empty() { "" } else { "\n" };
        print(&format!("{gap}{}", postgres::status::status(config, postgres, node).await?))?;
    }
    status::stored(config, node).await?.iter().try_for_each(|note| print(note))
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
