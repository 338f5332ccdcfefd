//! The credentials for a NATS server. Each connection reads them again.

use crate::config::brokers::Broker;
use crate::credentials::{jwt_and_key, secret};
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
        let (jwt, key) = jwt_and_key(broker.credentials_file.as_ref())?.unzip();
        auth.jwt = jwt;
        Ok(Self { auth, key })
    }

    /// The answer to a server that has sent `nonce`.
    pub(super) fn answer(&self, nonce: &[u8]) -> Result<Auth> {
        let mut auth = self.auth.clone();
        auth.signature = self.key.as_ref().map(|key| key.sign(nonce)).transpose().context("credentials_file")?;
        Ok(auth)
    }
}
