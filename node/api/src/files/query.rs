//! The parameters in the URL of a request about files.

use crate::status::invalid_value;
use connectrpc::ConnectError;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use peat_cli::value;
use peat_content::{Hash, ImageOptions};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_service::handle::NewFile;
use std::num::NonZeroUsize;
use std::time::Duration;

const MAX_WAIT: Duration = Duration::from_secs(7 * 86_400);
const MAX_TARGETS: usize = 256;

/// Longest target and content type.
const MAX_TEXT_BYTES: usize = 255;

pub(super) struct Query(Vec<(String, String)>);

impl Query {
    /// Refuses parameters that are not `known`.
    pub(super) fn parse(query: &str, known: &[&str]) -> Result<Self, ConnectError> {
        let pairs: Vec<_> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        match pairs.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) => Err(invalid_value(
                format_args!("this request takes only the parameters {known:?}; unknown parameter"),
                name,
            )),
            None => Ok(Self(pairs)),
        }
    }

    /// Empty if the parameter is not set.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.iter().rfind(|(other, _)| other == name).map_or("", |(_, value)| value)
    }

    pub(super) fn wait(&self) -> Result<Option<Duration>, ConnectError> {
        self.get("wait", |text| value::duration(text).map(|wait| wait.min(MAX_WAIT)))
    }

    pub(super) fn limit(&self) -> Result<Option<usize>, ConnectError> {
        self.get("limit", |text| text.parse().map(NonZeroUsize::get).map_err(|_| "write a number of at least 1"))
    }

    /// False if the parameter is not set.
    pub(super) fn flag(&self, name: &str) -> Result<bool, ConnectError> {
        Ok(self.get(name, value::boolean)?.unwrap_or_default())
    }

    pub(super) fn older_than(&self) -> Result<Duration, ConnectError> {
        self.get("older-than", value::duration)?.ok_or_else(|| ConnectError::invalid_argument("older-than is missing"))
    }

    pub(super) fn image_options(&self) -> Result<ImageOptions, ConnectError> {
        Ok(ImageOptions {
            targets: self.0.iter().any(|(name, _)| name == "to").then(|| self.targets()).transpose()?,
            priority: self.get("priority", str::parse)?,
            ttl_secs: self.ttl()?.map(|ttl| ttl.duration().as_secs()),
            is_pinned: self.flag("pin")?,
        })
    }

    fn ttl(&self) -> Result<Option<Ttl>, ConnectError> {
        self.get("ttl", |text| Ttl::from_secs(value::seconds(text)?).ok_or("write a time from 1 s to 136 years"))
    }

    fn targets(&self) -> Result<Vec<String>, ConnectError> {
        let lists: Vec<String> = self.0.iter().filter(|(name, _)| name == "to").map(|(_, list)| list.clone()).collect();
        let targets: Vec<String> = value::list(&lists).map(str::to_owned).collect();
        if targets.len() > MAX_TARGETS || targets.iter().any(|target| target.len() > MAX_TEXT_BYTES) {
            let text = format!("to: at most {MAX_TARGETS} nodes, with names of at most {MAX_TEXT_BYTES} bytes");
            return Err(ConnectError::invalid_argument(text));
        }
        Ok(targets)
    }

    pub(super) fn new_file(&self, headers: &HeaderMap) -> Result<NewFile, ConnectError> {
        let content_type = headers.get(CONTENT_TYPE).map_or(Some(""), |value| value.to_str().ok());
        let content_type = content_type.filter(|text| text.len() <= MAX_TEXT_BYTES).ok_or_else(|| {
            ConnectError::invalid_argument(format!("content-type: at most {MAX_TEXT_BYTES} characters of ASCII"))
        })?;
        Ok(NewFile {
            content_type: content_type.to_owned(),
            priority: self.get("priority", str::parse)?.unwrap_or_default(),
            targets: self.targets()?,
            ttl: self.ttl()?,
            sha256: self.get("sha256", |text| Hash::try_from(text.to_owned()))?,
        })
    }

    fn get<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T, &'static str>) -> Result<Option<T>, ConnectError> {
        let parse = |text| parse(text).map_err(|reason| invalid_value(format_args!("{name}: {reason}"), text));
        Some(self.text(name)).filter(|text| !text.is_empty()).map(parse).transpose()
    }
}
