//! The sections `prometheus` and `otlp`.

use super::{Limit, limit, parse_url};
use crate::credentials::{Tls, secret};
use crate::stream::writer::WhenFull;
use anyhow::{Context as _, Result, ensure};
use http::{HeaderName, HeaderValue};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use url::Url;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    RemoteWrite,
    Otlp,
}

impl Protocol {
    pub(crate) const fn section(self) -> &'static str {
        match self {
            Self::RemoteWrite => "prometheus",
            Self::Otlp => "otlp",
        }
    }

    /// The name of the stream, which is that of the section unless one is `given`.
    pub(crate) fn stream(self, given: Option<&String>) -> &str {
        given.map_or_else(|| self.section(), String::as_str)
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Telemetry {
    pub(crate) send: Option<Listener>,
    #[serde(default, deserialize_with = "one_or_more")]
    pub(crate) receive: Vec<Server>,
}

/// Reads a server, or a list of them. An untagged enum would lose the field of an error.
fn one_or_more<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Server>, D::Error> {
    struct Servers;
    impl<'de> Visitor<'de> for Servers {
        type Value = Vec<Server>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a server with a `url`, or a list of them")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            Server::deserialize(MapAccessDeserializer::new(map)).map(|server| vec![server])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(list))
        }
    }
    deserializer.deserialize_any(Servers)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Listener {
    pub(crate) stream: Option<String>,
    pub(crate) listen: SocketAddr,
    #[serde(default, deserialize_with = "limit")]
    limit: Option<u64>,
    #[serde(default)]
    when_full: WhenFull,
}

impl Listener {
    pub(crate) const fn limit(&self) -> Limit {
        Limit { bytes: self.limit, when_full: self.when_full }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Server {
    pub(crate) stream: Option<String>,
    url: String,
    /// A value may have `{site}`.
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) username: Option<String>,
    /// Without a username, a bearer token.
    pub(crate) password_file: Option<String>,
    #[serde(default)]
    pub(crate) tls: Tls,
}

impl Server {
    pub(crate) fn url(&self) -> Result<Url> {
        parse_url(&self.url, &["http", "https"])
    }

    fn check(&self) -> Result<()> {
        ensure!(
            self.url()?.scheme() == "https" || !self.tls.is_set(),
            "url: `tls` is set, but http:// is not encrypted"
        );
        self.tls.client_config()?;
        secret("password_file", self.password_file.as_ref())?;
        for (name, value) in &self.headers {
            // A name that is invalid may have its value in it.
            ensure!(HeaderName::try_from(name).is_ok(), "headers: a name is invalid: write `Name: value`");
            ensure!(HeaderValue::try_from(value).is_ok(), "headers: `{name}` has an invalid value");
        }
        Ok(())
    }
}

impl Telemetry {
    pub(super) fn check(&self, site: Option<&str>) -> Result<()> {
        ensure!(self.send.is_some() || !self.receive.is_empty(), "there is nothing to carry: add `send` or `receive`");
        ensure!(self.send.is_none() || site.is_some(), "send: set `site`, because only a site sends telemetry");
        self.receive.iter().try_for_each(Server::check).context("receive")
    }
}
