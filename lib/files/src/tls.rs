//! The TLS settings of servers and clients, from PEM files.

use crate::{FileError, FileSource, pem};
use rustls::crypto::ring;
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InconsistentKeys, RootCertStore, ServerConfig};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::parse_x509_certificate;

const UNUSABLE: &str = "has a certificate that cannot be used: it must be of X.509 version 3";

/// A certificate chain with its private key, which `Debug` does not print.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    /// The end of the leaf's validity, since the Unix epoch. Zero if its dates cannot be read: peers check them.
    pub not_after: Duration,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity(until {:?})", self.not_after)
    }
}

impl Identity {
    /// Parses the files of a certificate chain, leaf first, and of its key.
    ///
    /// # Errors
    /// One of them cannot be used, or they do not belong together.
    pub fn parse([chain_file, key_file]: [&FileSource; 2], [chain, key]: [&[u8]; 2]) -> Result<Self, FileError> {
        let chain = pem::certificates(chain_file, chain)?;
        let key = pem::key(key_file, key)?;
        let leaf = chain.first().and_then(|leaf| parse_x509_certificate(leaf).ok());
        let not_after = leaf.and_then(|(_, leaf)| leaf.validity().not_after.timestamp().try_into().ok());
        let key = CertifiedKey::from_der(chain, key, &ring::default_provider()).map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                FileError::content(key_file, "is not the key of the certificate")
            }
            Error::InvalidCertificate(_) => FileError::content(chain_file, UNUSABLE),
            _ => FileError::content(key_file, "has a key that cannot be used"),
        })?;
        Ok(Self { key: Arc::new(key), not_after: Duration::from_secs(not_after.unwrap_or(0)) })
    }

    fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)))
    }
}

/// Parses the certificate authorities in the content of `source`.
///
/// # Errors
/// There is none, or TLS cannot use one of them.
pub fn roots(source: &FileSource, content: &[u8]) -> Result<RootCertStore, FileError> {
    let roots = pem::root_store(pem::certificates(source, content)?);
    roots.map_err(|_| FileError::content(source, "has a certificate that cannot be used"))
}

/// The settings of a server for HTTP/2 and HTTP/1.1. Without `clients`, no caller is asked for a certificate.
///
/// Sessions cannot be resumed: a resumed session skips the check of the client certificate, so that a client whose
/// certificate has expired or whose authority was removed would be accepted again.
///
/// # Errors
/// [`FileError::Tls`], for bugs only.
pub fn server_config(
    identity: &Identity,
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<ServerConfig>, FileError> {
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = match clients {
        Some(clients) => builder.with_client_cert_verifier(clients),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(identity.resolver());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The settings of a client for HTTP/2 that trusts only `roots`.
///
/// # Errors
/// [`FileError::Tls`], for bugs only.
pub fn client_config(roots: RootCertStore, identity: Option<&Identity>) -> Result<ClientConfig, FileError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// As [`client_config`], from files that are read once. `identity`: the files of the certificate chain and its key.
///
/// # Errors
/// The first file that cannot be read or used.
pub fn read_client_config(ca: &FileSource, identity: Option<[FileSource; 2]>) -> Result<ClientConfig, FileError> {
    let read = |file: &FileSource| pem::read(&file.path).map_err(|reason| FileError::content(file, reason));
    let roots = roots(ca, &read(ca)?)?;
    let identity = identity.map(|[chain, key]| Identity::parse([&chain, &key], [&read(&chain)?, &read(&key)?]));
    client_config(roots, identity.transpose()?.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn parse(chain: &str, key: &str) -> Result<Identity, String> {
        let sources = [("api-tls-cert", "/etc/tls.crt"), ("api-tls-key", "/etc/tls.key")];
        let sources = sources.map(|(flag, path)| FileSource::new(flag, Path::new(path)));
        Identity::parse(sources.each_ref(), [chain.as_bytes(), key.as_bytes()]).map_err(|error| error.to_string())
    }

    #[test]
    fn certificate_needs_its_own_key() {
        let [one, two] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
        let [chain, key] = [one.cert.pem(), one.signing_key.serialize_pem()];
        let certificate = parse(&chain, &key).unwrap();
        assert!(!format!("{certificate:?}").contains("key"));
        assert_eq!(certificate.not_after.as_secs(), 67_090_118_400, "1 January 4096, the default of rcgen");
        let config = server_config(&certificate, None).unwrap();
        assert!(!config.session_storage.can_cache() && config.send_tls13_tickets == 0, "sessions cannot be resumed");
        let broken = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n";
        for (chain, key, start, reason) in [
            (&chain, &two.signing_key.serialize_pem(), "--api-tls-key: /etc/tls.key ", "not the key"),
            (&chain, &chain, "--api-tls-key: ", "has no PEM key"),
            (&chain, &broken.to_owned(), "--api-tls-key: ", "cannot be used"),
            (&key, &key, "--api-tls-cert: /etc/tls.crt ", "has no PEM certificate"),
            (&chain.replace('M', "?"), &key, "--api-tls-cert: ", ""),
        ] {
            let text = parse(chain, key).unwrap_err();
            assert!(text.starts_with(start) && text.contains(reason) && !text.contains("c2Vj"), "{text}");
        }
    }
}
