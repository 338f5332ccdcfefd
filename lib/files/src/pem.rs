//! Certificates and private keys in PEM files.
//!
//! Errors continue a sentence that begins with the name of the file, and never show its content.

use crate::{FileError, FileSource, text};
use rustls::RootCertStore;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The PEM files of one side of TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate chain of this side.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The certificate authorities of the other side.
    pub ca: Option<PathBuf>,
}

/// Reads the certificates of a file, at least one.
///
/// # Errors
/// If the file cannot be read or has no certificate.
pub fn read_certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(parse_certificates(&read(path)?)?)
}

/// Reads the private key of a file.
///
/// # Errors
/// If the file cannot be read or has no key.
pub fn read_key(path: &str) -> Result<PrivateKeyDer<'static>, String> {
    Ok(parse_key(&read(path)?)?)
}

/// Parses the certificates in the content of `source`, at least one.
///
/// # Errors
/// If there is none.
pub fn certificates(source: &FileSource, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    parse_certificates(pem).map_err(|reason| FileError::content(source, reason))
}

/// Parses the private key in the content of `source`.
///
/// # Errors
/// If there is none.
pub fn key(source: &FileSource, pem: &[u8]) -> Result<PrivateKeyDer<'static>, FileError> {
    parse_key(pem).map_err(|reason| FileError::content(source, reason))
}

/// A store that trusts these certificate authorities.
///
/// # Errors
/// If TLS cannot use one of them.
pub fn root_store(authorities: Vec<CertificateDer<'static>>) -> Result<RootCertStore, rustls::Error> {
    let mut roots = RootCertStore::empty();
    authorities.into_iter().try_for_each(|authority| roots.add(authority))?;
    Ok(roots)
}

pub(crate) fn read(path: impl AsRef<Path>) -> Result<Vec<u8>, String> {
    File::open(path).and_then(text::read_bytes).map_err(|error| format!("cannot be read: {error}"))
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&unindented(pem)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ if is_binary(pem) => Err("is binary, not PEM: convert it with `openssl x509` or `openssl pkcs12`"),
        Ok(_) => Err("has no PEM certificate"),
        Err(_) => Err("has a PEM certificate that is incomplete or damaged"),
    }
}

fn parse_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    let is_encrypted = || pem.windows(ENCRYPTED.len()).any(|window| window == ENCRYPTED);
    // The parser's error may contain a part of the key.
    PrivateKeyDer::from_pem_slice(&unindented(pem)).map_err(|_| {
        if is_binary(pem) {
            "is binary, not PEM: convert it with `openssl pkey` or `openssl pkcs12`"
        } else if is_encrypted() {
            "has a key with a password: remove that with `openssl pkey -in OLD -out NEW`"
        } else {
            "has no PEM key"
        }
    })
}

/// In the label of a key with a password, or in its header.
const ENCRYPTED: &[u8] = b"ENCRYPTED";

/// Whether the content is DER or PKCS #12: a sequence with a length of several bytes.
fn is_binary(content: &[u8]) -> bool {
    matches!(content, [0x30, 0x81..=0x84, ..])
}

/// Removes blanks around lines, as text copied from YAML has them. The parser would skip such a certificate.
fn unindented(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem);
    text.lines().flat_map(|line| [text::trim(line), "\n"]).collect::<String>().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of the PEM parser, which does not look into a certificate.
    fn section(label: &str) -> String {
        format!("-----BEGIN {label}-----\nMIIB\nMAA=\n-----END {label}-----\n")
    }

    #[test]
    fn every_certificate_of_a_file_is_found() {
        let one = section("CERTIFICATE");
        for text in [
            one.repeat(2),
            format!("# mine\n{one}{}", one.replace('\n', "\n    ")),
            format!("{one}  {}", one.replace('\n', "\u{a0}\n\t")),
            format!("{one}subject=f\u{e4}hre\n{}", one.replace('\n', "\r\n")),
        ] {
            assert_eq!(parse_certificates(text.as_bytes()).map(|found| found.len()), Ok(2), "{text}");
        }
    }

    #[test]
    fn unusable_files_are_named_by_their_cause() {
        let (certificate, key) = (section("CERTIFICATE"), section("PRIVATE KEY"));
        for (content, word) in [
            (&b""[..], "no PEM certificate"),
            (key.as_bytes(), "no PEM certificate"),
            (&certificate.as_bytes()[..60], "incomplete"),
            (b"\x30\x82\x01\x02", "binary"),
        ] {
            let reason = parse_certificates(content).unwrap_err();
            assert!(reason.contains(word), "{content:?}: {reason}");
        }
        assert!(parse_key(key.replace('\n', "\n  ").as_bytes()).is_ok());
        let old = key.replace("MIIB", "Proc-Type: 4,ENCRYPTED\n\nMIIB");
        for (content, word) in [
            (&b""[..], "no PEM key"),
            (certificate.as_bytes(), "no PEM key"),
            (section("ENCRYPTED PRIVATE KEY").as_bytes(), "password"),
            (old.as_bytes(), "password"),
            (b"\x30\x82\x01\x02", "binary"),
        ] {
            let reason = parse_key(content).unwrap_err();
            assert!(reason.contains(word), "{content:?}: {reason}");
        }
    }
}
