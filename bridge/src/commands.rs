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
    /// Check the configuration and its files without connecting, and print each route as it is understood
    Check,
    /// Show the state of each stream and table, and what earlier configurations or retired sites have left behind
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
    /// Give up all that a stream has from or for a site, such as a retired or a mistyped one
    Discard {
        /// Also one that the configuration no longer has
        stream: String,
        /// The name of the site. SITE:NAME gives up only what a bridge with that name has sent
        site: String,
        /// Do it. Otherwise the command only says what would be lost
        #[arg(long)]
        yes: bool,
    },
    /// Let an import delete the documents that its table does not have, and replace those of other writers
    ConfirmDeletes {
        /// As the configuration names it
        table: String,
    },
    /// Delete the documents that an earlier import has left in a collection
    DropImport {
        /// One that the configuration no longer imports, as `status` shows it
        collection: String,
        /// Do it. Otherwise the command only says what would be deleted
        #[arg(long)]
        yes: bool,
    },
    /// Drop the replication slot of the imports, so that PostgreSQL keeps no WAL for them. Stop the bridge first
    DropSlot {
        /// That of an earlier `name`, as `status` shows it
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
