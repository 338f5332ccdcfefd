//! The sections `mqtt` and `nats`.

use super::{Limit, limit, parse_url};
use crate::credentials::{Tls, jwt_and_key, secret};
use crate::stream::writer::WhenFull;
use crate::topics::{Syntax, Topics};
use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Deserializer};
use serde_yaml::Value;
use std::collections::BTreeSet;
use url::Url;

const MAX_CLIENT_ID_BYTES: usize = 256;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Broker {
    pub(crate) url: String,
    pub(crate) username: Option<String>,
    pub(crate) password_file: Option<String>,
    /// Of NATS: a JWT with its seed.
    pub(crate) credentials_file: Option<String>,
    /// Of NATS: whether TLS begins before the server's greeting. The server's setting has the same name.
    #[serde(default)]
    pub(crate) handshake_first: bool,
    /// Of MQTT.
    version: Option<String>,
    #[serde(default)]
    pub(crate) tls: Tls,
    #[serde(default)]
    pub(crate) send: Vec<Rule>,
    #[serde(default)]
    pub(crate) receive: Vec<Rule>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    pub(crate) stream: String,
    #[serde(alias = "subjects", deserialize_with = "filters")]
    pub(crate) topics: Vec<String>,
    /// Of MQTT.
    pub(crate) client_id: Option<String>,
    #[serde(default)]
    pub(crate) prefix: String,
    #[serde(default)]
    pub(crate) jetstream: bool,
    #[serde(default, deserialize_with = "limit")]
    limit: Option<u64>,
    when_full: Option<WhenFull>,
}

/// Reads a filter, or a list of them.
fn filters<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Sequence(list) => list.into_iter().map(filter_text).collect(),
        one => Ok(vec![filter_text::<D::Error>(one)?]),
    }
}

/// The text of one filter, which YAML may have read as another type.
fn filter_text<E: serde::de::Error>(value: Value) -> Result<String, E> {
    match value {
        Value::String(text) => Ok(text),
        // YAML takes `#` for a comment.
        Value::Null => Ok(String::new()),
        Value::Bool(word) => Ok(word.to_string()),
        Value::Number(number) if !number.is_f64() => Ok(number.to_string()),
        _ => Err(E::custom("topics: write a filter in quotes, or a list of them")),
    }
}

impl Rule {
    /// At least one, and for NATS only one.
    pub(crate) fn topics(&self, syntax: Syntax, site: Option<&str>) -> Result<Vec<Topics>> {
        ensure!(!self.topics.is_empty(), "topics is an empty list: add at least one filter");
        ensure!(syntax == Syntax::Mqtt || self.topics.len() == 1, "subjects: NATS takes one filter for each stream");
        let mut all: Vec<Topics> = Vec::new();
        for filter in &self.topics {
            let topics = Topics::parse(syntax, &self.prefix, filter, site)?;
            if let Some(other) = all.iter().position(|other| other.overlaps(&topics)) {
                bail!(
                    "topics: `{filter}` overlaps `{}`, so a broker would send some messages twice",
                    self.topics[other]
                );
            }
            all.push(topics);
        }
        Ok(all)
    }

    pub(crate) fn limit(&self) -> Limit {
        Limit { bytes: self.limit, when_full: self.when_full.unwrap_or_default() }
    }
}

impl Broker {
    pub(crate) fn url(&self, syntax: Syntax) -> Result<Url> {
        parse_url(&self.url, if syntax == Syntax::Mqtt { &["mqtt", "mqtts"] } else { &["nats", "tls"] })
    }

    pub(crate) fn is_mqtt_5(&self) -> bool {
        self.version.as_deref() != Some("3.1.1")
    }

    pub(super) fn check(&self, syntax: Syntax, site: Option<&str>) -> Result<()> {
        ensure!(!self.url.contains(','), "url: write one server, or a DNS name that resolves to all of them");
        ensure!(!self.url.starts_with("ws"), "url: the bridge has no WebSockets: name the broker's TCP port");
        let url = self.url(syntax)?;
        let has_tls = matches!(url.scheme(), "mqtts" | "tls");
        ensure!(has_tls || !self.tls.is_set(), "url: `tls` is set, but {}:// is not encrypted", url.scheme());
        ensure!(!self.handshake_first || url.scheme() == "tls", "handshake_first is a field of nats, and needs tls://");
        self.tls.client_config()?;
        secret("password_file", self.password_file.as_ref())?;
        jwt_and_key(self.credentials_file.as_ref())?;
        match (syntax, self.version.as_deref()) {
            (_, None) | (Syntax::Mqtt, Some("5" | "5.0" | "3.1.1")) => {}
            (Syntax::Mqtt, Some(_)) => bail!("version: write 5 or 3.1.1"),
            (Syntax::Nats, Some(_)) => bail!("version is a field of mqtt only: remove it"),
        }
        if syntax == Syntax::Mqtt {
            ensure!(
                self.credentials_file.is_none(),
                "credentials_file is a field of nats only: use username and password_file"
            );
            ensure!(self.password_file.is_none() || self.username.is_some(), "password_file is set without username");
            ensure!(
                !self.send.iter().chain(&self.receive).any(|rule| rule.jetstream),
                "jetstream is a field of nats only: remove it"
            );
        }
        ensure!(
            !self.send.is_empty() || !self.receive.is_empty(),
            "there is nothing to carry: add `send` or `receive`"
        );
        let mut client_ids = BTreeSet::new();
        for id in self.send.iter().chain(&self.receive).filter_map(|rule| rule.client_id.as_ref()) {
            ensure!(syntax == Syntax::Mqtt, "client_id is a field of mqtt only: remove it");
            let is_valid =
                (1..=MAX_CLIENT_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
            ensure!(is_valid, "client_id: write 1 to {MAX_CLIENT_ID_BYTES} characters of ASCII, without spaces");
            ensure!(client_ids.insert(id), "client_id: `{id}` is named twice, and each rule has its own connection");
        }
        let mut sent = Vec::new();
        for (index, rule) in self.send.iter().enumerate() {
            let topics = rule.topics(syntax, site).with_context(|| format!("send[{index}]"))?;
            if site.is_none() && !topics.iter().all(Topics::names_site) {
                bail!(
                    "send[{index}]: prefix: a hub needs `{{site}}` in it, to choose the receiver. A site sets `site`"
                );
            }
            sent.push(topics);
        }
        for (index, rule) in self.receive.iter().enumerate() {
            let topics = rule.topics(syntax, site).with_context(|| format!("receive[{index}]"))?;
            ensure!(rule.limit.is_none() && rule.when_full.is_none(), "receive[{index}]: only the sender has a limit");
            if let Some(other) =
                sent.iter().position(|sent| sent.iter().any(|one| topics.iter().any(|other| one.overlaps(other))))
            {
                bail!(
                    "receive[{index}]: topics: send[{other}] would send these messages back. Give one of them a prefix"
                );
            }
        }
        Ok(())
    }
}
