//! Passwords and certificates. Each connection reads their files again, so a rotated Secret needs no restart.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use nkeys::KeyPair;
use peat_files::pem;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use std::fs::File;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The field `tls` of a server.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    /// Replaces the CAs of the system.
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
}

impl Tls {
    pub(crate) const fn is_set(&self) -> bool {
        self.ca_file.is_some() || self.cert_file.is_some()
    }

    /// The server's certificate and name are always verified.
    pub(crate) fn client_config(&self) -> Result<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(self.roots()?);
        match (&self.cert_file, &self.key_file) {
            (None, None) => Ok(builder.with_no_client_auth()),
            (Some(certificate), Some(key)) => {
                let chain = pem::read_certificates(certificate).map_err(|reason| anyhow!("tls.cert_file: {reason}"))?;
                let key = pem::read_key(key).map_err(|reason| anyhow!("tls.key_file: {reason}"))?;
                builder
                    .with_client_auth_cert(chain, key)
                    .context("tls.cert_file must be of X.509 version 3, and match tls.key_file")
            }
            _ => bail!("tls: set both cert_file and key_file, or neither"),
        }
    }

    /// The contents of its files, which change when a certificate is renewed.
    pub(crate) fn contents(&self) -> Vec<Vec<u8>> {
        let files = [&self.ca_file, &self.cert_file, &self.key_file].into_iter().flatten();
        files.map(|file| std::fs::read(file).unwrap_or_default()).collect()
    }

    /// `host` is written as in a URL.
    pub(crate) async fn encrypt(&self, host: &str, tcp: TcpStream) -> Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        Ok(TlsConnector::from(Arc::new(self.client_config()?)).connect(name, tcp).await?)
    }

    fn roots(&self) -> Result<RootCertStore> {
        if let Some(file) = &self.ca_file {
            let authorities = pem::read_certificates(file).map_err(|reason| anyhow!("tls.ca_file: {reason}"))?;
            return pem::root_store(authorities).context("tls.ca_file");
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            // An image may have no certificates.
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        Ok(roots)
    }
}

/// Reads the secret in the file that `field` names, without its line end.
pub(crate) fn secret(field: &str, path: Option<&String>) -> Result<Option<String>> {
    let Some(path) = path else { return Ok(None) };
    // The error does not repeat the path, because somebody may have written the secret itself there.
    let file = File::open(path).with_context(|| format!("{field}: open the file that it names"))?;
    let text = peat_files::text::read(file).with_context(|| format!("{field}: read {path}"))?;
    let text = text.trim_end_matches(['\r', '\n']);
    ensure!(!text.is_empty(), "{field}: {path} is empty");
    Ok(Some(text.to_owned()))
}

/// Reads the `credentials_file` of NATS, in which each value follows a line such as `-----BEGIN NATS USER JWT-----`.
pub(crate) fn jwt_and_key(path: Option<&String>) -> Result<Option<(String, KeyPair)>> {
    let Some(text) = secret("credentials_file", path)? else { return Ok(None) };
    let jwt = value_after_marker(&text, "JWT").context("credentials_file has no JWT: name the user's .creds file")?;
    let key = value_after_marker(&text, "SEED").and_then(|seed| KeyPair::from_seed(seed).ok());
    Ok(Some((jwt.to_owned(), key.context("credentials_file has no valid seed")?)))
}

/// The line that follows the first marker of this `kind`.
fn value_after_marker<'a>(text: &'a str, kind: &str) -> Option<&'a str> {
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    lines.skip_while(|line| !(line.starts_with("---") && line.contains(kind))).nth(1)
}
