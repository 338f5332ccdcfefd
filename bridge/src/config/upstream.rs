//! The flags with which peat-node 0.4.15 by Defense Unicorns turns messages of NATS into documents.

use super::brokers::Broker;
use crate::topics::Syntax;
use anyhow::{Context as _, Result, bail, ensure};
use percent_encoding::percent_decode_str;
use std::time::Duration;
use url::Url;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "For those who migrate from peat-node 0.4.15")]
pub(crate) struct NatsFlags {
    /// The NATS server: nats://HOST:PORT or tls://HOST:PORT, optionally with USER:PASSWORD@ or TOKEN@ before the host
    #[arg(long, env = "PEAT_NODE_NATS_URL", value_name = "URL", hide_env_values = true)]
    nats_url: Option<String>,
    /// Store each JSON message of the subject as a document, and publish the documents of other nodes to the subject.
    /// Can be repeated
    #[arg(long, env = "PEAT_NODE_NATS_MAPPING", value_name = "SUBJECT=COLLECTION", value_delimiter = ',')]
    nats_mapping: Vec<String>,
    /// How long the bridge may take at shutdown to store the messages that it has received. It applies to all protocols
    #[arg(long, env = "PEAT_NODE_NATS_SHUTDOWN_TIMEOUT_SECS", value_name = "SECONDS", default_value = "10")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=300))]
    nats_shutdown_timeout_secs: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Mapping {
    pub(crate) subject: String,
    pub(crate) collection: String,
}

#[derive(Clone)]
pub(crate) struct DocumentBridge {
    pub(crate) broker: Broker,
    /// With the broker's username a password, and without one a token.
    pub(crate) password: Option<String>,
    pub(crate) mappings: Vec<Mapping>,
}

impl std::fmt::Debug for DocumentBridge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DocumentBridge").field("mappings", &self.mappings).finish_non_exhaustive()
    }
}

impl NatsFlags {
    pub(crate) const fn shutdown_timeout(&self) -> Duration {
        Duration::from_secs(self.nats_shutdown_timeout_secs)
    }

    /// None without a mapping.
    pub(super) fn parse(&self) -> Result<Option<DocumentBridge>> {
        let mut mappings: Vec<Mapping> = Vec::new();
        for text in self.nats_mapping.iter().filter(|text| !text.trim().is_empty()) {
            let invalid = || format!("--nats-mapping: write SUBJECT=COLLECTION without wildcards, not `{text}`");
            let (subject, collection) = text.split_once('=').with_context(invalid)?;
            let mapping = Mapping { subject: subject.trim().to_owned(), collection: collection.trim().to_owned() };
            ensure!(Syntax::Nats.is_topic(&mapping.subject) && !mapping.collection.is_empty(), invalid());
            if mappings.iter().any(|other| other.subject == mapping.subject || other.collection == mapping.collection) {
                bail!("--nats-mapping: the subject or the collection of `{text}` is named twice");
            }
            mappings.push(mapping);
        }
        if mappings.is_empty() {
            return Ok(None);
        }
        let url = self.nats_url.as_deref().context("--nats-mapping needs --nats-url")?;
        let mut url = Url::parse(url.trim()).context("--nats-url")?;
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let user = Some(decode(url.username())).filter(|user| !user.is_empty());
        let (username, password) = match url.password() {
            Some(password) => (user, Some(decode(password))),
            None => (None, user),
        };
        // These fail only without a host, which the next step reports.
        let _ = url.set_username("").and_then(|()| url.set_password(None));
        let mut broker = Broker::default();
        broker.url = url.into();
        broker.username = username;
        broker.url(Syntax::Nats).context("--nats-url")?;
        Ok(Some(DocumentBridge { broker, password, mappings }))
    }
}
