//! The sections `mqtt` and `nats`.

use super::{Limit, limit, parse_url};
use crate::credentials::{Tls, jwt_and_key, secret};
use crate::stream::writer::WhenFull;
use crate::topics::{Syntax, Topics};
use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use url::Url;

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
    #[serde(alias = "subjects")]
    pub(crate) topics: String,
    #[serde(default)]
    pub(crate) prefix: String,
    #[serde(default)]
    pub(crate) jetstream: bool,
    #[serde(default, deserialize_with = "limit")]
    limit: Option<u64>,
    when_full: Option<WhenFull>,
}

impl Rule {
    pub(crate) fn topics(&self, syntax: Syntax, site: Option<&str>) -> Result<Topics> {
        Topics::parse(syntax, &self.prefix, &self.topics, site)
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
            (Syntax::Nats, Some(_)) => bail!("version is a field of mqtt"),
        }
        if syntax == Syntax::Mqtt {
            ensure!(self.credentials_file.is_none(), "credentials_file is a field of nats");
            ensure!(self.password_file.is_none() || self.username.is_some(), "password_file is set without username");
            ensure!(!self.send.iter().chain(&self.receive).any(|rule| rule.jetstream), "jetstream is a field of nats");
        }
        ensure!(
            !self.send.is_empty() || !self.receive.is_empty(),
            "there is nothing to carry: add `send` or `receive`"
        );
        let mut sent = Vec::new();
        for (index, rule) in self.send.iter().enumerate() {
            let topics = rule.topics(syntax, site).with_context(|| format!("send[{index}]"))?;
            if site.is_none() && !topics.names_site() {
                bail!(
                    "send[{index}]: prefix: a hub needs `{{site}}` in it, to choose the receiver. A site sets `site`"
                );
            }
            sent.push(topics);
        }
        for (index, rule) in self.receive.iter().enumerate() {
            let topics = rule.topics(syntax, site).with_context(|| format!("receive[{index}]"))?;
            ensure!(rule.limit.is_none() && rule.when_full.is_none(), "receive[{index}]: only the sender has a limit");
            if let Some(other) = sent.iter().position(|sent| sent.overlaps(&topics)) {
                bail!(
                    "receive[{index}]: topics: send[{other}] would send these messages back. Give one of them a prefix"
                );
            }
        }
        Ok(())
    }
}
