//! What the bridge has understood of its configuration, for `peat-bridge check`. It has no secret.

use super::brokers::Rule;
use super::postgres::{OnExpiry, Postgres};
use super::{Config, Direction, Limit};
use crate::stream::writer::WhenFull;
use crate::topics::{Syntax, Topics};
use anyhow::Result;
use peat_cli::output::{printable, size};

impl Config {
    /// A line for the bridge, and one for each route.
    pub(crate) fn summary(&self) -> Result<Vec<String>> {
        let place = self.site.as_ref().map_or_else(|| "the hub".to_owned(), |site| format!("the site {site}"));
        let mut lines = vec![format!("The bridge `{}` runs at {place}.", self.name())];
        for (syntax, broker) in self.brokers() {
            let url = broker.url(syntax)?;
            let server = &url[..url::Position::BeforePath];
            for rule in &broker.send {
                let topics = self.describe_rule(syntax, Direction::Send, rule)?;
                lines.push(format!("send/{}: from {server} {topics}; {}", rule.stream, describe_limit(rule.limit())));
            }
            for rule in &broker.receive {
                let topics = self.describe_rule(syntax, Direction::Receive, rule)?;
                lines.push(format!("receive/{}: to {server} {topics}", rule.stream));
            }
        }
        for (protocol, section) in self.telemetry() {
            if let Some(send) = &section.send {
                let stream = protocol.stream(send.stream.as_ref());
                lines.push(format!("send/{stream}: from {}; {}", send.listen, describe_limit(send.limit())));
            }
            for server in &section.receive {
                // The path and the query may have a token.
                let origin = server.url()?.origin().ascii_serialization();
                lines.push(format!("receive/{}: to {origin}", protocol.stream(server.stream.as_ref())));
            }
        }
        lines.extend(self.postgres.iter().flat_map(describe_tables));
        for mapping in self.documents.iter().flat_map(|documents| &documents.mappings) {
            lines.push(format!("documents/{}: from and to `{}`", mapping.collection, mapping.subject));
        }
        Ok(lines.iter().map(|line| printable(line)).collect())
    }

    fn describe_rule(&self, syntax: Syntax, direction: Direction, rule: &Rule) -> Result<String> {
        let filters = rule.topics(syntax, self.site.as_deref())?;
        let filters = filters.iter().map(|topics| format!("`{}`", topics.filter())).collect::<Vec<_>>().join(" and ");
        Ok(match syntax {
            Syntax::Mqtt => format!("{filters}, as the client {}", self.client_name(direction, rule)),
            Syntax::Nats if rule.jetstream => format!("{filters}, with JetStream"),
            Syntax::Nats => format!("{filters}, without acknowledgements"),
        })
    }

    /// What is valid, and hardly meant. Earlier releases ran with it, so only `check` refuses it.
    pub(crate) fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        for (syntax, broker) in self.brokers() {
            for rule in broker.send.iter().chain(&broker.receive) {
                let filters = rule.topics(syntax, self.site.as_deref()).unwrap_or_default();
                let found = filters.iter().filter_map(Topics::doubt);
                doubts.extend(found.map(|doubt| printable(&format!("the stream {}: topics: {doubt}", rule.stream))));
            }
        }
        doubts
    }
}

fn describe_limit(limit: Limit) -> String {
    let bytes = limit.bytes.map_or_else(|| "the default limit".to_owned(), size);
    match limit.when_full {
        WhenFull::DropOldest => format!("at {bytes}, the oldest messages are dropped"),
        WhenFull::Refuse => format!("at {bytes}, senders must wait"),
    }
}

fn describe_tables(postgres: &Postgres) -> Vec<String> {
    let mut lines = Vec::new();
    for export in &postgres.export {
        let expired = if export.on_expiry == OnExpiry::Keep { "keep their rows" } else { "count as deleted" };
        lines.push(format!(
            "export/{}: from the collection {}; expired documents {expired}",
            export.table, export.collection
        ));
    }
    for import in &postgres.import {
        let columns = import.columns.as_ref().map(|names| format!("the columns `{}`", names.join("`, `")));
        let rows = import.filter.as_ref().map(|filter| format!("the rows where {filter}"));
        lines.push(format!(
            "import: from {} to the collection {}, with the id `{}`; {} of {}",
            import.table,
            import.collection,
            import.id,
            columns.as_deref().unwrap_or("all published columns"),
            rows.as_deref().unwrap_or("all published rows"),
        ));
    }
    lines.extend(postgres.wal_limit.map(|bytes| format!("import: the slot is given up at {} of WAL", size(bytes))));
    lines
}
