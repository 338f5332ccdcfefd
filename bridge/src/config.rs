//! The configuration file. [`Config::load`] finds every mistake that needs no connection, and names its field.

pub(crate) mod brokers;
pub(crate) mod postgres;
mod summary;
pub(crate) mod telemetry;
pub(crate) mod upstream;

use crate::stream::format::{HUB, REJECTED, is_name};
use crate::stream::writer::WhenFull;
use crate::topics::Syntax;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use brokers::{Broker, Rule};
use postgres::Postgres;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use telemetry::{Protocol, Telemetry};
use upstream::{DocumentBridge, NatsFlags};
use url::Url;

const DEFAULT_FILE: &str = "/etc/peat-bridge/config.yaml";

/// A smaller limit is a number whose unit was forgotten.
const MIN_LIMIT: u64 = 10_000;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// None at the hub.
    pub(crate) site: Option<String>,
    name: Option<String>,
    pub(crate) postgres: Option<Postgres>,
    pub(crate) mqtt: Option<Broker>,
    pub(crate) nats: Option<Broker>,
    prometheus: Option<Telemetry>,
    otlp: Option<Telemetry>,
    #[serde(skip)]
    pub(crate) documents: Option<DocumentBridge>,
}

/// The limit of a stream that this bridge sends.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limit {
    pub(crate) bytes: Option<u64>,
    pub(crate) when_full: WhenFull,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Send,
    Receive,
}

impl Config {
    pub(crate) fn load(path: Option<&Path>, flags: &NatsFlags) -> Result<Self> {
        let documents = flags.parse()?;
        if path.is_none() && !Path::new(DEFAULT_FILE).exists() {
            ensure!(
                documents.is_some(),
                "there is no {DEFAULT_FILE}: name a file with --config. `--help` has an example"
            );
            return Ok(Self { documents, ..Self::default() });
        }
        let path = path.unwrap_or_else(|| Path::new(DEFAULT_FILE));
        let text =
            File::open(path).and_then(peat_files::text::read).with_context(|| format!("read {}", path.display()))?;
        Self::parse(&text, documents).with_context(|| path.display().to_string())
    }

    fn parse(text: &str, documents: Option<DocumentBridge>) -> Result<Self> {
        // Text that was copied from a web page has non-breaking spaces, which YAML takes for letters.
        let text = text.replace('\u{a0}', " ");
        let file: Option<Self> = serde_yaml::from_str(&text).map_err(|error| anyhow!(explain(&error, &text)))?;
        let config = Self { documents, ..file.unwrap_or_default() };
        config.check()?;
        Ok(config)
    }

    /// Tells the bridges of one site apart.
    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("bridge")
    }

    /// The partition of the documents that are the bridge's own.
    pub(crate) fn partition(&self) -> &str {
        self.site.as_deref().unwrap_or(HUB)
    }

    /// The name under which a broker knows a rule. It keeps a sender's messages under it while the bridge is away.
    pub(crate) fn client_name(&self, direction: Direction, rule: &Rule) -> String {
        let name = format!("peat-{}-{}-{}", self.site.as_deref().unwrap_or("hub"), self.name(), rule.stream);
        match (&rule.client_id, direction) {
            (Some(id), _) => id.clone(),
            (None, Direction::Send) => name,
            // Every broker allows ids of 23 letters and digits.
            (None, Direction::Receive) => {
                format!("peat{}", hex::encode(&digest(&SHA256, name.as_bytes()).as_ref()[..8]))
            }
        }
    }

    pub(crate) fn brokers(&self) -> impl Iterator<Item = (Syntax, &Broker)> {
        let mqtt = self.mqtt.iter().map(|broker| (Syntax::Mqtt, broker));
        mqtt.chain(self.nats.iter().map(|broker| (Syntax::Nats, broker)))
    }

    pub(crate) fn telemetry(&self) -> impl Iterator<Item = (Protocol, &Telemetry)> {
        let prometheus = self.prometheus.iter().map(|section| (Protocol::RemoteWrite, section));
        prometheus.chain(self.otlp.iter().map(|section| (Protocol::Otlp, section)))
    }

    pub(crate) fn streams(&self) -> Vec<(Direction, &str)> {
        let mut streams = Vec::new();
        for (_, broker) in self.brokers() {
            streams.extend(broker.send.iter().map(|rule| (Direction::Send, rule.stream.as_str())));
            streams.extend(broker.receive.iter().map(|rule| (Direction::Receive, rule.stream.as_str())));
        }
        for (protocol, section) in self.telemetry() {
            streams.extend(section.send.iter().map(|send| (Direction::Send, protocol.stream(send.stream.as_ref()))));
            streams.extend(section.receive.iter().map(|it| (Direction::Receive, protocol.stream(it.stream.as_ref()))));
        }
        streams
    }

    fn check(&self) -> Result<()> {
        let site = self.site.as_deref();
        check_name("name", self.name())?;
        if let Some(site) = site {
            check_name("site", site)?;
            ensure!(
                site != peat_names::command::EVERYBODY,
                "site: `{site}` is the partition that all sites read: choose another name"
            );
        }
        if let Some(postgres) = &self.postgres {
            postgres.check().context("postgres")?;
        }
        for (syntax, broker) in self.brokers() {
            broker.check(syntax, site).context(if syntax == Syntax::Mqtt { "mqtt" } else { "nats" })?;
        }
        for (protocol, section) in self.telemetry() {
            section.check(site).context(protocol.section())?;
        }
        let mut names = BTreeSet::new();
        for (direction, stream) in self.streams() {
            check_name("stream", stream)?;
            ensure!(
                names.insert(stream),
                "stream: `{stream}` is named twice, and a stream has one source and one direction"
            );
            if direction == Direction::Send && stream.ends_with(REJECTED) {
                bail!("stream: `{stream}` is the name of a quarantine: choose another name");
            }
        }
        let is_idle = names.is_empty() && self.postgres.is_none() && self.documents.is_none();
        ensure!(
            !is_idle,
            "there is nothing to carry: add one of the sections postgres, mqtt, nats, prometheus and otlp"
        );
        Ok(())
    }
}

/// The parser's error without the value that it quotes, which may have a password, and with a hint for its line.
fn explain(error: &serde_yaml::Error, text: &str) -> String {
    let mut message = error.to_string();
    if let Some(start) = message.find(['"', '`'])
        && let Some(end) = message.rfind(", expected").filter(|end| *end > start)
    {
        let is_a_typo = message[..start].contains("unknown ") && is_name(message[start..end].trim_matches('`'));
        if !is_a_typo {
            message.replace_range(start..end, "(not shown)");
        }
    }
    let Some(number) = error.location().map(|location| location.line()) else { return message };
    match text.lines().nth(number.saturating_sub(1)).unwrap_or_default() {
        line if line.contains('\t') => format!("{message}. Line {number} has a tab, and YAML needs spaces"),
        line if line.starts_with("```") => {
            format!("{message}. Line {number} is a fence of a Markdown code block: remove it")
        }
        _ if message.contains("invalid type: map, expected a string") => {
            format!("{message}. Put a text that begins with `{{` in quotes")
        }
        _ => message,
    }
}

fn check_name(field: &str, name: &str) -> Result<()> {
    let rule = "write up to 128 letters, digits, `-`, `_` and `.`, beginning with a letter or digit";
    ensure!(is_name(name), "{field}: `{}` is no valid name: {rule}", name.escape_debug());
    Ok(())
}

/// Parses the field `url`. An error does not repeat it, because it may have a password.
fn parse_url(text: &str, schemes: &[&str]) -> Result<Url> {
    let forms = schemes.iter().map(|scheme| format!("{scheme}://HOST:PORT")).collect::<Vec<_>>().join(" or ");
    let url = Url::parse(text).ok().filter(|url| schemes.contains(&url.scheme()) && url.host_str().is_some());
    let url = url.with_context(|| format!("url: write {forms}"))?;
    ensure!(
        url.username().is_empty() && url.password().is_none(),
        "url has credentials: use username and password_file"
    );
    Ok(url)
}

/// Reads a size such as `500Mi`.
fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    size(deserializer, MIN_LIMIT, "limit: write a size of at least 10kB, such as 500Mi")
}

fn size<'de, D: Deserializer<'de>>(deserializer: D, least: u64, advice: &str) -> Result<Option<u64>, D::Error> {
    let bytes = match serde_yaml::Value::deserialize(deserializer)? {
        serde_yaml::Value::Null => return Ok(None),
        serde_yaml::Value::Number(number) => peat_names::flags::value::bytes(&number.to_string()),
        serde_yaml::Value::String(text) => peat_names::flags::value::bytes(&text),
        _ => None,
    };
    let bytes = bytes.filter(|bytes| *bytes >= least);
    bytes.map(Some).ok_or_else(|| serde::de::Error::custom(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_in_the_syntax_of_another_broker_is_doubted() {
        for (section, filter, is_doubted) in [
            ("mqtt", "sensors/*", true),
            ("mqtt", "sensors.>", true),
            ("mqtt", "a/temp, b/temp", true),
            ("mqtt", "a/temp,b/temp", true),
            ("nats", "sensors/#", true),
            ("nats", "sensors.+.temp", true),
            ("mqtt", "spBv1.0/+/a*b/1,5", false),
            ("nats", "c++.a/b.>", false),
        ] {
            let text =
                format!("site: a\n{section}: {{url: '{section}://h', send: [{{stream: s, topics: '{filter}'}}]}}");
            assert_eq!(Config::parse(&text, None).unwrap().doubts().len(), usize::from(is_doubted), "{filter}");
        }
    }

    #[test]
    fn each_mistake_names_its_field() {
        let mqtt = |rules: &str| format!("site: a\nmqtt: {{url: 'mqtt://h', {rules}}}");
        let postgres = |rules: &str| format!("postgres: {{url: 'postgres://u@h/d', {rules}}}");
        for (text, expected) in [
            (String::new(), "nothing to carry"),
            ("otlp:\n\tsend: {}".to_owned(), "Line 2 has a tab"),
            ("```yaml\nsite: a".to_owned(), "Line 1 is a fence"),
            ("site:\u{a0}a".to_owned(), "nothing to carry"),
            ("postgres: postgres://u:secret@h".to_owned(), "postgres: invalid type: string (not shown)"),
            ("postgres: {'postgres://u:secret@h'}".to_owned(), "postgres: unknown field (not shown)"),
            ("otlp: {receive: {url: 'http://h', headers: 'a=Bearer secret'}}".to_owned(), "headers: invalid type"),
            ("sit: a".to_owned(), "unknown field `sit`"),
            ("site: 'a:b'".to_owned(), "site: `a:b` is no valid name"),
            ("mqtt: {url: 'mqtt://u:secret@h'}".to_owned(), "mqtt: url has credentials"),
            ("nats: {url: 'u:secret@h'}".to_owned(), "nats: url: write nats://HOST:PORT"),
            ("postgres: {url: 'postgres://u:secret@h/d'}".to_owned(), "postgres: url has a password"),
            ("mqtt: {url: 'mqtt://h', send: [{stream: s, topics: 'a/#'}]}".to_owned(), "send[0]: prefix: a hub"),
            ("otlp: {send: {listen: '127.0.0.1:1'}}".to_owned(), "otlp: send: set `site`"),
            ("otlp: {receive: {url: 'http://h', headers: {'a secret': c}}}".to_owned(), "receive: headers: a name"),
            (mqtt("send: [{stream: s, topics: 'a/#/b'}]"), "send[0]: topics: `#` must be the last"),
            (mqtt("send: [{stream: s, topics: a, limit: 500}]"), "limit: write a size"),
            (mqtt("send: [{stream: s, topics: a, when_full: drop}]"), "when_full: unknown variant"),
            (mqtt("send: [{stream: s, topics: a}, {stream: s, topics: b}]"), "`s` is named twice"),
            (
                mqtt("send: [{stream: s, topics: 'a/#'}], receive: [{stream: t, topics: a/b}]"),
                "receive[0]: topics: send[0]",
            ),
            (
                mqtt("username: u, password_file: secret, send: [{stream: s, topics: a}]"),
                "password_file: open the file",
            ),
            (mqtt("tls: {ca_file: /none}, send: [{stream: s, topics: a}]"), "url: `tls` is set"),
            (
                postgres("export: [{collection: c, table: t}], import: [{table: u, collection: c, id: '{i}'}]"),
                "one direction",
            ),
            (postgres("import: [{table: t, collection: c, id: '{a}{b}'}]"), "import[0]: id:"),
            (postgres("import: [{table: t, collection: c, id: {a}}]"), "begins with `{` in quotes"),
            (postgres("import: [{table: t, collection: c, id: '{a}', columns: }]"), "columns is empty"),
            (postgres("import: [{table: t, collection: c, id: '{a}', where: }]"), "where is empty"),
            (postgres("wal_limit: 31Mi"), "wal_limit: write a size"),
            (mqtt("send: [{stream: s, topics: #\n}]"), "with these quotes"),
            (mqtt("send: [{stream: s, topics: [a/b, 'a/+']}]"), "overlaps `a/b`"),
            (
                mqtt("send: [{stream: s, topics: a, client_id: c}, {stream: t, topics: b, client_id: c}]"),
                "`c` is named twice",
            ),
            ("site: a\nnats: {url: 'nats://h', send: [{stream: s, subjects: [a, b]}]}".to_owned(), "one filter"),
            ("nats: {url: 'nats://a,nats://b'}".to_owned(), "write one server"),
            ("mqtt: {url: 'wss://h'}".to_owned(), "no WebSockets"),
        ] {
            let error = format!("{:#}", Config::parse(&text, None).unwrap_err());
            assert!(error.contains(expected) && !error.contains("secret"), "{text}\n{error}");
        }
    }
}
