//! The TLS of the API: certificate, key and client authorities are one set, which is replaced while the agent runs.

use crate::config::ApiConfig;
use peat_files::tls::{self, Identity};
use peat_files::{FileError, FileSource, WatchedFiles};
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{Error, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::sync::{Arc, PoisonError, RwLock};

/// The three files, watched for changes.
pub(super) type TlsFiles = WatchedFiles<Credentials, 3>;

/// The content of the three files.
#[derive(Debug, Clone)]
pub(super) struct Credentials {
    /// The settings of new connections.
    pub(super) config: Arc<ServerConfig>,
    clients: Arc<dyn ClientCertVerifier>,
    /// The end of the agent's certificate, in seconds since the Unix epoch.
    pub(super) not_after: i64,
}

impl Credentials {
    /// Reads the files of `--tls-*`.
    pub(super) fn open(config: &ApiConfig) -> Result<(TlsFiles, Self), FileError> {
        let sources = [("tls-cert", &config.tls_cert), ("tls-key", &config.tls_key), ("tls-ca", &config.tls_ca)];
        WatchedFiles::open(sources.map(|(flag, path)| FileSource::new(flag, path)), Box::new(Self::parse))
    }

    fn parse(
        [chain_file, key_file, ca_file]: [&FileSource; 3],
        [chain, key, ca]: [&[u8]; 3],
    ) -> Result<Self, FileError> {
        let identity = Identity::parse([chain_file, key_file], [chain, key])?;
        let roots = Arc::new(tls::roots(ca_file, ca)?);
        let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::new(ring::default_provider()));
        // Without hints, clients present the certificate that they have.
        let clients = clients.clear_root_hint_subjects().build();
        let clients = clients.map_err(|error| FileError::content(ca_file, format!("cannot be used: {error}")))?;
        let not_after = identity.not_after.as_secs().try_into().unwrap_or(i64::MAX);
        Ok(Self { config: tls::server_config(&identity, Some(Arc::clone(&clients)))?, clients, not_after })
    }
}

/// The set that is in use. New connections and calls see a change at once.
#[derive(Debug)]
pub(super) struct Tls(RwLock<Credentials>);

impl Tls {
    pub(super) const fn new(credentials: Credentials) -> Self {
        Self(RwLock::new(credentials))
    }

    pub(super) fn replace(&self, credentials: Credentials) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = credentials;
    }

    pub(super) fn current(&self) -> Credentials {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Verifies the chain of a caller, leaf first.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let verified = self.current().clients.verify_client_cert(leaf, intermediates, UnixTime::now());
        verified.map(drop).inspect_err(super::http::log_refusal)
    }
}
