//! The credentials for a NATS server. Each connection reads them again.

use crate::config::brokers::Broker;
use crate::credentials::secret;
use anyhow::{Context as _, Result};
use async_nats::Auth;
use nkeys::KeyPair;

pub(super) struct Login {
    /// All but the signature.
    auth: Auth,
    key: Option<KeyPair>,
}

impl Login {
    /// `password`: one that is in no file.
    pub(super) fn read(broker: &Broker, password: Option<&str>) -> Result<Self> {
        let password = secret("password_file", broker.password_file.as_ref())?.or_else(|| password.map(str::to_owned));
        let mut auth = Auth::new();
        if broker.username.is_some() {
            auth.username.clone_from(&broker.username);
            auth.password = password;
        } else {
            auth.token = password;
        }
        let Some(text) = secret("credentials_file", broker.credentials_file.as_ref())? else {
            return Ok(Self { auth, key: None });
        };
        auth.jwt = Some(section(&text, "JWT").context("credentials_file has no JWT")?.to_owned());
        let key = section(&text, "SEED").and_then(|seed| KeyPair::from_seed(seed).ok());
        Ok(Self { auth, key: Some(key.context("credentials_file has no valid seed")?) })
    }

    /// The answer to a server that has sent `nonce`.
    pub(super) fn answer(&self, nonce: &[u8]) -> Result<Auth> {
        let mut auth = self.auth.clone();
        auth.signature = self.key.as_ref().map(|key| key.sign(nonce)).transpose().context("credentials_file")?;
        Ok(auth)
    }
}

/// The line after one such as `-----BEGIN NATS USER JWT-----`.
fn section<'a>(text: &'a str, kind: &str) -> Option<&'a str> {
    text.lines().map(str::trim).skip_while(|line| !(line.starts_with("---") && line.contains(kind))).nth(1)
}
