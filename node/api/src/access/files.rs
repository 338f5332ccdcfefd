//! The files of [`AccessConfig`], watched for changes.

use super::Credentials;
use super::client_ca::ClientCa;
use super::tokens::{Tokens, tag_key};
use crate::AccessConfig;
use peat_files::pem::TlsFiles;
use peat_files::tls::Identity;
use peat_files::{Checked, FileError, FileSource, WatchedFiles};
use std::path::Path;
use std::sync::Arc;

/// The configured files; `None` where a flag is not set.
#[derive(Debug)]
pub(crate) struct AccessFiles {
    certificate: Option<WatchedFiles<Identity, 2>>,
    client_ca: Option<WatchedFiles<ClientCa>>,
    tokens: Option<WatchedFiles<Tokens>>,
}

/// What one check of the files found.
pub(super) struct Changes {
    pub(super) certificate: Option<Checked<Identity>>,
    pub(super) client_ca: Option<Checked<ClientCa>>,
    pub(super) tokens: Option<Checked<Tokens>>,
}

impl AccessFiles {
    /// Reads all files for the first time.
    pub(super) fn open(config: &AccessConfig) -> Result<(Self, Credentials), FileError> {
        let client_ca = config.tls.as_ref().and_then(|tls| tls.ca.as_deref());
        // A caller may show a token instead of a certificate, if there are tokens.
        let is_certificate_required = config.token_file.is_none();
        let (certificate_files, certificate) = config.tls.as_ref().map(open_certificate).transpose()?.unzip();
        let client_ca = client_ca.map(|path| open_client_ca(path, is_certificate_required));
        let (client_ca_file, client_ca) = client_ca.transpose()?.unzip();
        let (token_file, tokens) = config.token_file.as_deref().map(open_tokens).transpose()?.unzip();
        let files = Self { certificate: certificate_files, client_ca: client_ca_file, tokens: token_file };
        let client_ca = client_ca.map(Arc::new);
        let tokens = tokens.map(Arc::new);
        Ok((files, Credentials { certificate, client_ca, tls: None, tokens }))
    }

    /// Reads all files again.
    pub(super) fn check(&mut self) -> Changes {
        Changes {
            certificate: self.certificate.as_mut().map(WatchedFiles::check),
            client_ca: self.client_ca.as_mut().map(WatchedFiles::check),
            tokens: self.tokens.as_mut().map(WatchedFiles::check),
        }
    }
}

fn open_certificate(tls: &TlsFiles) -> Result<(WatchedFiles<Identity, 2>, Identity), FileError> {
    let sources = [FileSource::new("api-tls-cert", &tls.certificate), FileSource::new("api-tls-key", &tls.key)];
    WatchedFiles::open(sources, Box::new(Identity::parse))
}

fn open_client_ca(path: &Path, is_required: bool) -> Result<(WatchedFiles<ClientCa>, ClientCa), FileError> {
    let sources = [FileSource::new("api-tls-client-ca", path)];
    WatchedFiles::open(sources, Box::new(move |[source], [content]| ClientCa::parse(source, content, is_required)))
}

fn open_tokens(path: &Path) -> Result<(WatchedFiles<Tokens>, Tokens), FileError> {
    let key = tag_key();
    let sources = [FileSource::new("api-token-file", path)];
    WatchedFiles::open(sources, Box::new(move |[source], [content]| Tokens::parse(source, content, &key)))
}
