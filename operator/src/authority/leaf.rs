//! Issues leaf certificates: TLS server certificates of the operator, and X.509-SVIDs of nodes, which are certificates
//! with a SPIFFE ID.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use peat_operator_core::identity::CertificateRequest;
use rcgen::{
    CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SanType, SignatureAlgorithm, string::Ia5String,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::CertificateAuthority;
use super::x509::{CLOCK_SKEW, random_serial, set_validity};

/// Lifetime of server certificates.
const SERVER_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// A leaf certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum LeafError {
    /// A name has characters that are not allowed in a certificate.
    #[error("{name:?} is not allowed in a certificate")]
    Name {
        /// The name.
        name: String,
        /// The cause.
        source: rcgen::Error,
    },
    /// Signing failed.
    #[error("cannot sign a certificate")]
    Sign(#[source] rcgen::Error),
}

/// A TLS server certificate with its private key.
pub struct ServerCertificate {
    /// The certificate.
    pub certificate: CertificateDer<'static>,
    /// Its private key.
    pub key: PrivateKeyDer<'static>,
    /// When to renew it: after a third of its lifetime.
    pub renew_at: Timestamp,
}

impl std::fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerCertificate").field("renew_at", &self.renew_at).finish_non_exhaustive()
    }
}

/// Issues a TLS server certificate with a new key. `names`: DNS names and IP addresses.
pub fn issue_server_certificate(
    authority: &CertificateAuthority,
    names: &[String],
    now: Timestamp,
) -> Result<ServerCertificate, LeafError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(LeafError::Sign)?;
    let start = SystemTime::from(now);
    let mut params = leaf_params(start - CLOCK_SKEW, start + SERVER_LIFETIME);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = names.iter().map(|name| server_name(name)).collect::<Result<_, _>>()?;
    let certificate = params.signed_by(&key, authority.issuer(now)).map_err(LeafError::Sign)?;
    Ok(ServerCertificate {
        certificate: certificate.der().clone(),
        key: PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der())),
        renew_at: now.checked_add(SERVER_LIFETIME / 3).unwrap_or(Timestamp::MAX),
    })
}

/// Issues the X.509-SVID of a node, as DER. The caller must have verified that the node has the private key.
pub fn issue_svid(
    authority: &CertificateAuthority,
    request: &CertificateRequest,
    now: Timestamp,
) -> Result<Vec<u8>, LeafError> {
    let CertificateRequest { spiffe_id, is_restricted, endpoint_id, not_before, not_after } = request;
    let mut params = leaf_params(*not_before, *not_after);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = vec![SanType::URI(ia5(spiffe_id.as_str())?)];
    if *is_restricted {
        params.subject_alt_names.push(SanType::DnsName(ia5(peat_federation::RESTRICTED_NAME)?));
    }
    let certificate = params.signed_by(&EndpointKey(endpoint_id.0), authority.issuer(now)).map_err(LeafError::Sign)?;
    Ok(certificate.der().to_vec())
}

/// The fields that all leaf certificates have in common.
fn leaf_params(not_before: SystemTime, not_after: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.serial_number = Some(random_serial());
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, not_before, not_after);
    params
}

fn server_name(name: &str) -> Result<SanType, LeafError> {
    match name.parse() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => Ok(SanType::DnsName(ia5(name)?)),
    }
}

fn ia5(name: &str) -> Result<Ia5String, LeafError> {
    Ia5String::try_from(name).map_err(|source| LeafError::Name { name: name.to_owned(), source })
}

/// An Ed25519 public key, for rcgen.
struct EndpointKey([u8; 32]);

impl PublicKeyData for EndpointKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}
