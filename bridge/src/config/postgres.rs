//! The section `postgres`.

use super::size;
use crate::credentials::{Tls, secret};
use crate::template::Template;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;
use tokio_postgres::config::SslMode;

/// Two segments of the WAL. A slot that keeps up needs about as much.
pub(crate) const MIN_WAL_LIMIT: u64 = 32 << 20;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Postgres {
    url: Option<String>,
    url_file: Option<String>,
    password_file: Option<String>,
    #[serde(default)]
    pub(crate) tls: Tls,
    /// The most bytes of WAL that the slot of the imports may keep.
    #[serde(default, deserialize_with = "wal_limit")]
    pub(crate) wal_limit: Option<u64>,
    #[serde(default)]
    pub(crate) export: Vec<Export>,
    #[serde(default)]
    pub(crate) import: Vec<Import>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Export {
    pub(crate) collection: String,
    /// As SQL writes it.
    pub(crate) table: String,
    #[serde(default)]
    pub(crate) on_expiry: OnExpiry,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OnExpiry {
    #[default]
    Keep,
    Delete,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Import {
    pub(crate) table: String,
    pub(crate) collection: String,
    pub(crate) id: String,
    /// None: all. A key without a value is refused, because it would send more than was meant.
    #[serde(default, deserialize_with = "not_null")]
    pub(crate) columns: Option<Vec<String>>,
    /// A condition in SQL.
    #[serde(default, rename = "where", deserialize_with = "not_null")]
    pub(crate) filter: Option<String>,
}

fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<Option<T>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or_default()))
}

fn wal_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    size(deserializer, MIN_WAL_LIMIT, "wal_limit: write a size of at least 32Mi, such as 10Gi")
}

impl Postgres {
    /// Reads the files of the secrets.
    pub(crate) fn connection(&self) -> Result<tokio_postgres::Config> {
        let (field, text) = match (&self.url, secret("url_file", self.url_file.as_ref())?) {
            (Some(url), None) => ("url", url.clone()),
            (None, Some(url)) => ("url_file", url),
            _ => bail!("set either url or url_file"),
        };
        ensure!(!text.contains("sslrootcert="), "{field} has sslrootcert: name that file in tls.ca_file instead");
        // The library lacks these modes. The bridge verifies each certificate anyway.
        let text =
            text.replace("sslmode=verify-full", "sslmode=require").replace("sslmode=verify-ca", "sslmode=require");
        let form = "write postgres://USER@HOST:PORT/DATABASE, optionally with ?sslmode=require or disable";
        // The library's error may repeat a part of the password.
        let mut config: tokio_postgres::Config = text.trim().parse().map_err(|_| anyhow!("{field}: {form}"))?;
        ensure!(!config.get_hosts().is_empty(), "{field} has no host: {form}");
        ensure!(field != "url" || config.get_password().is_none(), "url has a password: use password_file or url_file");
        if let Some(password) = secret("password_file", self.password_file.as_ref())? {
            config.password(password);
        }
        if self.tls.is_set() {
            ensure!(config.get_ssl_mode() != SslMode::Disable, "{field}: `tls` is set, but sslmode is disable");
            config.ssl_mode(SslMode::Require);
        }
        Ok(config)
    }

    pub(super) fn check(&self) -> Result<()> {
        self.connection()?;
        self.tls.client_config()?;
        ensure!(
            !self.export.is_empty() || !self.import.is_empty(),
            "there is nothing to carry: add `export` or `import`"
        );
        for (index, import) in self.import.iter().enumerate() {
            Template::parse(&import.id).with_context(|| format!("import[{index}]: id"))?;
            ensure!(
                import.columns.as_ref().is_none_or(|columns| !columns.is_empty()),
                "import[{index}]: columns is empty: name some, or leave it out for all"
            );
            ensure!(
                import.filter.as_ref().is_none_or(|filter| !filter.trim().is_empty()),
                "import[{index}]: where is empty: write a condition, or leave it out for all rows"
            );
        }
        let exports =
            self.export.iter().enumerate().map(|(index, it)| (format!("export[{index}]"), &it.collection, &it.table));
        let imports =
            self.import.iter().enumerate().map(|(index, it)| (format!("import[{index}]"), &it.collection, &it.table));
        let mut collections = BTreeSet::new();
        let mut tables = BTreeSet::new();
        for (field, collection, table) in exports.chain(imports) {
            let is_valid =
                (1..=255).contains(&collection.len()) && !collection.contains(|c: char| c == ':' || c.is_control());
            ensure!(is_valid, "{field}: collection: write 1 to 255 bytes without `:`");
            ensure!(!table.is_empty(), "{field}: table is empty");
            ensure!(
                collections.insert(collection),
                "{field}: collection: `{collection}` is named twice, but can have only one direction and one table"
            );
            ensure!(
                tables.insert(table),
                "{field}: table: `{table}` is named twice, but can have only one direction and one collection"
            );
        }
        Ok(())
    }
}
