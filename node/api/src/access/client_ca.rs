//! Verification of client certificates, in a handshake and at any later time of a connection.
//!
//! webpki checks the chain, its signatures and dates below a root. That a root is an authority is checked when its file
//! is loaded, and expired roots are ignored. Names are not checked: every certificate of an authority is accepted.

use peat_files::x509;
use peat_files::{FileError, FileSource, pem};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

struct Root {
    certificate: CertificateDer<'static>,
    not_before: Duration,
    not_after: Duration,
}

/// The authorities of client certificates.
pub(super) struct ClientCa {
    roots: Vec<Root>,
    /// Names of the roots, which the server sends so that a client can choose among its certificates.
    names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a handshake without a client certificate fails.
    is_required: bool,
}

impl fmt::Debug for ClientCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientCa({})", self.roots.len())
    }
}

impl ClientCa {
    /// Parses the PEM certificates of `source`. `is_required`: refuse callers without a certificate.
    pub(super) fn parse(source: &FileSource, content: &[u8], is_required: bool) -> Result<Self, FileError> {
        let invalid = |reason: String| FileError::content(source, reason);
        let mut roots = Vec::new();
        let mut names = Vec::new();
        for (number, certificate) in (1..).zip(pem::certificates(source, content)?) {
            let root =
                Root::parse(certificate).map_err(|reason| invalid(format!("has a certificate {number} {reason}")))?;
            let anchor = anchor_from_trusted_cert(&root.certificate);
            let anchor = anchor.map_err(|_| invalid(format!("has a certificate {number} that cannot be read")))?;
            names.push(DistinguishedName::in_sequence(&anchor.subject));
            roots.push(root);
        }
        let algorithms = ring::default_provider().signature_verification_algorithms;
        Ok(Self { roots, names, algorithms, is_required })
    }

    /// Verifies a chain, leaf first, at the time `now`.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let seconds = Duration::from_secs(now.as_secs());
        let current = self.roots.iter().filter(|root| root.not_before <= seconds && seconds <= root.not_after);
        // `parse` has read every root once, so this loses none.
        let anchors: Vec<_> = current.filter_map(|root| anchor_from_trusted_cert(&root.certificate).ok()).collect();
        let leaf = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let usage = KeyUsage::client_auth();
        leaf.verify_for_usage(self.algorithms.all, &anchors, intermediates, now, usage, None, None)
            .map(drop)
            .map_err(|error| Error::from(certificate_error(error)))
    }
}

impl Root {
    fn parse(certificate: CertificateDer<'static>) -> Result<Self, &'static str> {
        let (fields, not_before, not_after) = x509::parse(&certificate).ok_or("that cannot be read")?;
        // webpki accepts any certificate as a root.
        if !x509::is_authority(&fields) {
            return Err("that is not a CA certificate");
        }
        Ok(Self { not_before, not_after, certificate })
    }
}

/// The error that decides on the TLS alert for the caller.
fn certificate_error(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::BadDer | webpki::Error::BadDerTime => CertificateError::BadEncoding,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

impl ClientCertVerifier for ClientCa {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain: Vec<CertificateDer<'_>> = std::iter::once(leaf).chain(intermediates).cloned().collect();
        self.verify(&chain, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use std::path::Path;

    const NOON: u64 = 2_000_000_000;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    fn params(name: &str, valid: std::ops::Range<u64>) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        let date = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        (params.not_before, params.not_after) = (date(valid.start), date(valid.end));
        params
    }

    fn authority(name: &str, valid: std::ops::Range<u64>) -> (String, Issuer<'static, KeyPair>) {
        let mut params = params(name, valid);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
    }

    fn leaf(issuer: &Issuer<'static, KeyPair>, valid: std::ops::Range<u64>) -> Vec<CertificateDer<'static>> {
        let key = KeyPair::generate().unwrap();
        vec![params("caller", valid).signed_by(&key, issuer).unwrap().der().clone()]
    }

    fn parse(pem: &str) -> Result<ClientCa, String> {
        let source = FileSource::new("api-tls-client-ca", Path::new("/etc/ca.crt"));
        ClientCa::parse(&source, pem.as_bytes(), true).map_err(|error| error.to_string())
    }

    #[test]
    fn chain_is_valid_between_its_dates_and_those_of_its_root() {
        let (old, old_issuer) = authority("old", NOON - 1000..NOON + 10);
        let (new, new_issuer) = authority("new", NOON..NOON + 1000);
        let both = parse(&format!("{old}{new}")).unwrap();
        assert_eq!(both.root_hint_subjects().len(), 2);
        let caller = leaf(&old_issuer, NOON - 500..NOON + 500);
        assert_eq!(both.verify(&caller, at(NOON)), Ok(()));
        assert_eq!(
            both.verify(&caller, at(NOON + 11)),
            Err(CertificateError::UnknownIssuer.into()),
            "the root has expired"
        );
        let caller = leaf(&new_issuer, NOON..NOON + 100);
        assert_eq!(both.verify(&caller, at(NOON + 99)), Ok(()));
        assert_eq!(both.verify(&caller, at(NOON + 101)), Err(CertificateError::Expired.into()));
        assert_eq!(parse(&old).unwrap().verify(&caller, at(NOON)), Err(CertificateError::UnknownIssuer.into()));
        assert_eq!(both.verify(&[], at(NOON)), Err(Error::NoCertificatesPresented));
        assert!(both.verify(&[CertificateDer::from(vec![0x30, 0])], at(NOON)).is_err());
    }

    #[test]
    fn file_needs_a_root_and_every_root_is_an_authority() {
        let key = KeyPair::generate().unwrap();
        let leaf = params("leaf", 0..NOON).self_signed(&key).unwrap().pem();
        let (good, _) = authority("good", 0..NOON);
        for (pem, reason) in [
            (format!("{good}{leaf}"), "certificate 2 that is not a CA certificate"),
            ("-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n".to_owned(), "cannot be read"),
            ("-----BEGIN CERTIFICATE-----\n?\n-----END CERTIFICATE-----\n".to_owned(), "damaged"),
            (key.serialize_pem(), "has no PEM certificate"),
            (String::new(), "has no PEM certificate"),
        ] {
            let text = parse(&pem).unwrap_err();
            assert!(text.starts_with("--api-tls-client-ca: /etc/ca.crt ") && text.contains(reason), "{text}");
        }
    }
}
