//! Verification of member certificates: X.509-SVIDs, as SPIFFE defines them.
//!
//! It needs no network. webpki verifies the chain, the signatures and the dates of the leaf. The rules that webpki
//! leaves to its caller are checked here: for a certificate authority when it is loaded, for a member when it connects.
//! Source: SPIFFE X.509-SVID standard, <https://spiffe.io/docs/latest/spiffe-specs/x509-svid/>.

use peat_federation::RESTRICTED_NAME;
use peat_files::x509::{is_authority, parse};
use peat_node_core::access::Origin;
use peat_node_core::ids::PeerId;
use peat_node_messages::Svid;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{GeneralName, X509Error};

/// Maximum size of a member's certificate in bytes. The operator issues about 450.
pub const MAX_CERTIFICATE_BYTES: usize = 8 * 1024;

/// Encoding of an Ed25519 public key (SubjectPublicKeyInfo), up to the key itself. Source: RFC 8410, section 4.
pub(super) const ED25519_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// Why the certificate of a peer is refused. The peer receives the text, so it reveals only the ID of the mesh.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// Not an X.509 certificate, or longer than [`MAX_CERTIFICATE_BYTES`].
    #[error("certificate cannot be read")]
    Unreadable,
    /// It certifies another key than that of the QUIC connection.
    #[error("certificate is for another key than this connection's")]
    WrongKey,
    /// Extended key usage `clientAuth` or key usage `digitalSignature` is missing.
    #[error("certificate is not for client authentication and signatures")]
    KeyUsage,
    /// Basic constraint `cA`, or key usage `keyCertSign` or `cRLSign`, is set.
    #[error("certificate is that of a CA, not of a member")]
    Authority,
    /// The subject alternative names are not exactly one URI.
    #[error("certificate has {names} alternative names, {uris} of them URIs: exactly one URI is allowed")]
    AlternativeNames {
        /// Number of names.
        names: usize,
        /// Number of names that are URIs.
        uris: usize,
    },
    /// It is that of a restricted pod in another cluster.
    #[error("certificate is that of a restricted pod, which may connect only to the pods of its own cluster")]
    Restricted,
    /// It was issued for another mesh.
    #[error("certificate is not of mesh {0}")]
    TrustDomain(String),
    /// It has expired, and so has the grace period that dial candidates have.
    #[error("certificate has expired")]
    Expired,
    /// It is not valid yet.
    #[error("certificate is not valid yet: compare the clocks")]
    NotYetValid,
    /// No valid certificate authority of the mesh signed it.
    #[error("certificate is not signed by a CA of this mesh: {0}")]
    Untrusted(String),
}

impl From<X509Error> for CertificateError {
    fn from(_: X509Error) -> Self {
        Self::Unreadable
    }
}

/// Why a certificate authority is not added to a [`TrustBundle`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RootError {
    /// Not an X.509 certificate.
    #[error("cannot be read")]
    Unreadable,
    /// Basic constraint `cA` or key usage `keyCertSign` is missing. webpki does not check them for roots.
    #[error("is not a CA certificate")]
    NotAnAuthority,
}

struct Root {
    certificate: CertificateDer<'static>,
    not_before: Duration,
    not_after: Duration,
}

/// The certificate authorities of a mesh. Expired ones are ignored.
#[derive(Default)]
pub struct TrustBundle(Vec<Root>);

impl std::fmt::Debug for TrustBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TrustBundle({})", self.0.len())
    }
}

impl TrustBundle {
    /// Loads certificate authorities. Returns the rejected ones by position.
    pub fn load<'a>(roots: impl IntoIterator<Item = &'a [u8]>) -> (Self, Vec<(usize, RootError)>) {
        let mut loaded = Vec::new();
        let mut rejected = Vec::new();
        for (index, root) in roots.into_iter().enumerate() {
            match Root::read(root) {
                Ok(root) => loaded.push(root),
                Err(error) => rejected.push((index, error)),
            }
        }
        (Self(loaded), rejected)
    }

    /// Whether no authority was loaded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies that `leaf` makes `peer` a member of the mesh `trust_domain`.
    ///
    /// `now`: since the Unix epoch. `grace`: how long the certificate is accepted after it has expired.
    ///
    /// # Errors
    /// [`CertificateError`] for the first check that fails. The cheapest come first.
    pub fn verify(
        &self,
        leaf: &[u8],
        peer: &PeerId,
        trust_domain: &str,
        now: Duration,
        grace: Duration,
    ) -> Result<Svid, CertificateError> {
        let der = CertificateDer::from(leaf);
        let (certificate, svid) = read_leaf(&der, peer)?;
        check_trust_domain(&svid.spiffe_id, trust_domain)?;
        let at = verification_time(now, grace, svid.not_after)?;
        let current = self.0.iter().filter(|root| root.not_before <= at && at <= root.not_after);
        // This cannot fail: it succeeded when the authority was loaded.
        let anchors: Vec<_> = current.filter_map(|root| anchor_from_trusted_cert(&root.certificate).ok()).collect();
        verify_chain(&certificate, &anchors, at).map(|()| svid)
    }
}

/// Verifies the `leaf` of a pod in another cluster, whose authority has one of `keys`. Its trust domain decides nothing,
/// and neither does the start of its validity, since that cluster has a clock of its own.
pub(super) fn verify_signed_by(
    keys: &[Vec<u8>],
    leaf: &[u8],
    peer: &PeerId,
    now: Duration,
    grace: Duration,
) -> Result<Svid, CertificateError> {
    let der = CertificateDer::from(leaf);
    let (certificate, svid) = read_leaf(&der, peer)?;
    if svid.is_restricted {
        return Err(CertificateError::Restricted);
    }
    let anchor = |key: &Vec<u8>| TrustAnchor {
        subject: certificate.issuer().into(),
        // Without the header of its sequence.
        subject_public_key_info: [&ED25519_PREFIX[2..], key].concat().into(),
        name_constraints: None,
    };
    let at = verification_time(now, grace, svid.not_after)?.max(svid.not_before);
    verify_chain(&certificate, &keys.iter().map(anchor).collect::<Vec<_>>(), at).map(|()| svid)
}

/// Checks all that does not depend on the issuer or the time.
fn read_leaf<'a>(leaf: &'a CertificateDer<'a>, peer: &PeerId) -> Result<(EndEntityCert<'a>, Svid), CertificateError> {
    if leaf.len() > MAX_CERTIFICATE_BYTES {
        return Err(CertificateError::Unreadable);
    }
    let certificate = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::Unreadable)?;
    if certificate.subject_public_key_info().as_ref().strip_prefix(&ED25519_PREFIX) != Some(&peer.0[..]) {
        return Err(CertificateError::WrongKey);
    }
    let (fields, not_before, not_after) = parse(leaf).ok_or(CertificateError::Unreadable)?;
    let is_for_clients = fields.extended_key_usage()?.is_some_and(|usage| usage.value.client_auth);
    let usage = fields.key_usage()?.map(|usage| usage.value);
    let usage = usage.filter(|usage| is_for_clients && usage.digital_signature()).ok_or(CertificateError::KeyUsage)?;
    let is_ca = fields.basic_constraints()?.is_some_and(|constraints| constraints.value.ca);
    if is_ca || usage.key_cert_sign() || usage.crl_sign() {
        return Err(CertificateError::Authority);
    }
    let (uri, is_restricted) =
        read_names(fields.subject_alternative_name()?.map_or(&[], |names| &names.value.general_names))?;
    Ok((certificate, Svid { spiffe_id: uri.to_owned(), not_before, not_after, is_restricted, origin: Origin::OwnSite }))
}

fn verify_chain(
    certificate: &EndEntityCert<'_>,
    anchors: &[TrustAnchor<'_>],
    at: Duration,
) -> Result<(), CertificateError> {
    let algorithms = [webpki::ring::ED25519];
    let at = UnixTime::since_unix_epoch(at);
    match certificate.verify_for_usage(&algorithms, anchors, &[], at, KeyUsage::client_auth(), None, None) {
        Ok(_) => Ok(()),
        Err(webpki::Error::CertExpired { .. }) => Err(CertificateError::Expired),
        Err(webpki::Error::CertNotValidYet { .. }) => Err(CertificateError::NotYetValid),
        Err(other) => Err(CertificateError::Untrusted(other.to_string())),
    }
}

impl Root {
    fn read(der: &[u8]) -> Result<Self, RootError> {
        let (fields, not_before, not_after) = parse(der).ok_or(RootError::Unreadable)?;
        let usage = fields.key_usage().map_err(|_| RootError::Unreadable)?;
        if !(is_authority(&fields) && usage.is_some_and(|usage| usage.value.key_cert_sign())) {
            return Err(RootError::NotAnAuthority);
        }
        let certificate = CertificateDer::from(der.to_vec());
        anchor_from_trusted_cert(&certificate).map_err(|_| RootError::Unreadable)?;
        Ok(Self { not_before, not_after, certificate })
    }
}

/// The time for which the chain is verified: now, or the expiry of a certificate that is within its grace period.
fn verification_time(now: Duration, grace: Duration, not_after: Duration) -> Result<Duration, CertificateError> {
    match now.checked_sub(not_after) {
        None | Some(Duration::ZERO) => Ok(now),
        Some(late) if late <= grace => Ok(not_after),
        Some(_) => Err(CertificateError::Expired),
    }
}

/// The SPIFFE ID, and whether its pod is restricted.
fn read_names<'a>(names: &[GeneralName<'a>]) -> Result<(&'a str, bool), CertificateError> {
    match names {
        [GeneralName::URI(uri)] => Ok((uri, false)),
        [GeneralName::URI(uri), GeneralName::DNSName(RESTRICTED_NAME)] => Ok((uri, true)),
        names => {
            let uris = names.iter().filter(|name| matches!(name, GeneralName::URI(_))).count();
            Err(CertificateError::AlternativeNames { names: names.len(), uris })
        }
    }
}

/// The trust domain is compared up to the first `/`, because another one may begin with the same characters.
fn check_trust_domain(uri: &str, trust_domain: &str) -> Result<(), CertificateError> {
    let path = uri.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    match path {
        Some((domain, path)) if domain == trust_domain && !path.is_empty() => Ok(()),
        Some(_) | None => Err(CertificateError::TrustDomain(trust_domain.to_owned())),
    }
}

#[cfg(test)]
pub(super) mod tests;
