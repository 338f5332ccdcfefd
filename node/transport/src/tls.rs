//! TLS of direct connections, as Iroh does it: version 1.3, and both sides present their endpoint id as a raw public key
//! (RFC 7250). Any key is accepted here: the dialer then checks that it is the expected one. Membership is proved afterwards, by the [handshake](mod@super::handshake).

use super::certificate::ED25519_PREFIX;
use noq::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use peat_node_core::ids::PeerId;
use peat_node_identity::{Identity, is_signed_by};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig};
use rustls::{SignatureAlgorithm, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// ALPN of the mesh protocol. Its version is negotiated by the handshake.
pub const ALPN: &[u8] = b"peat/mesh/1";

/// The key of this node.
#[derive(Debug, Clone)]
pub(super) struct Tls(Arc<CertifiedKey>);

impl Tls {
    pub(super) fn new(identity: &Identity) -> Self {
        let public = [&ED25519_PREFIX[..], &identity.id().0].concat();
        Self(Arc::new(CertifiedKey::new(vec![public.into()], Arc::new(OwnKey(identity.clone())))))
    }

    pub(super) fn server(&self) -> Result<QuicServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::new(Verifier))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&self.0))));
        config.alpn_protocols = vec![ALPN.to_vec()];
        // A resumed handshake has as many packets.
        config.send_tls13_tickets = 0;
        config.try_into().map_err(|error| Error::General(format!("{error}")))
    }

    pub(super) fn client(&self) -> Result<QuicClientConfig, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&self.0))));
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.enable_sni = false;
        config.resumption = Resumption::disabled();
        config.try_into().map_err(|error| Error::General(format!("{error}")))
    }
}

/// The endpoint id in a raw public key.
pub(super) fn id_of(key: &CertificateDer<'_>) -> Option<PeerId> {
    key.strip_prefix(&ED25519_PREFIX)?.try_into().ok().map(PeerId)
}

#[derive(Debug, Clone)]
struct OwnKey(Identity);

impl SigningKey for OwnKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SignatureScheme::ED25519).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for OwnKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign(message).to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}

/// Checks that the other side has the key that it presents.
#[derive(Debug)]
struct Verifier;

fn check_key(key: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
    if id_of(key).is_some() && intermediates.is_empty() { Ok(()) } else { Err(CertificateError::BadEncoding.into()) }
}

/// The methods that the verifiers of clients and of servers have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _key: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let is_valid = signature.scheme == SignatureScheme::ED25519
                && id_of(key).is_some_and(|id| is_signed_by(&id, message, signature.signature()));
            if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_key(key, intermediates).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_key(key, intermediates).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
