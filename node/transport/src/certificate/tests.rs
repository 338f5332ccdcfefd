use super::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SignatureAlgorithm,
};

pub(crate) const MESH: &str = "0f9a3c5d-1111-2222-3333-444455556666";
pub(crate) const NOW: Duration = Duration::from_secs(1_800_000_000);
const HOUR: Duration = Duration::from_secs(3600);
const PEER: PeerId = PeerId([7; 32]);

/// A public key whose private key the issuer does not have.
struct NodeKey([u8; 32]);

impl PublicKeyData for NodeKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn authority(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + (NOW - 24 * HOUR);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + (NOW + 1000 * HOUR);
    change(&mut params);
    CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ED25519).unwrap()).unwrap()
}

fn uri(text: &str) -> SanType {
    SanType::URI(text.to_owned().try_into().unwrap())
}

fn leaf(authority: &Authority, change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
    leaf_of(&PEER, authority, change)
}

pub(crate) fn leaf_of(peer: &PeerId, authority: &Authority, change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names = vec![uri(&format!("spiffe://{MESH}/ns/pier/sa/ferry/pod/ferry-0"))];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + (NOW - HOUR);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + (NOW + HOUR);
    change(&mut params);
    params.signed_by(&NodeKey(peer.0), authority).unwrap().der().to_vec()
}

fn bundle(authorities: &[&Authority]) -> TrustBundle {
    let (bundle, refused) = TrustBundle::load(authorities.iter().map(|authority| authority.der().as_ref()));
    assert_eq!(refused, []);
    bundle
}

fn verify(bundle: &TrustBundle, leaf: &[u8]) -> Result<Svid, CertificateError> {
    bundle.verify(leaf, &PEER, MESH, NOW, Duration::ZERO)
}

/// Verifies a leaf of a trusted authority.
fn verify_leaf(change: impl FnOnce(&mut CertificateParams)) -> Result<Svid, CertificateError> {
    let authority = authority("one", |_| {});
    verify(&bundle(&[&authority]), &leaf(&authority, change))
}

#[test]
fn certificate_of_the_mesh_is_accepted() {
    let member = verify_leaf(|_| {}).unwrap();
    assert_eq!(member.spiffe_id, format!("spiffe://{MESH}/ns/pier/sa/ferry/pod/ferry-0"));
    assert_eq!(member.not_after, NOW + HOUR);
}

#[test]
fn any_authority_of_the_bundle_is_sufficient() {
    let (old, new) = (authority("one", |_| {}), authority("two", |_| {}));
    let both = bundle(&[&old, &new]);
    verify(&both, &leaf(&old, |_| {})).unwrap();
    verify(&both, &leaf(&new, |_| {})).unwrap();
}

#[test]
fn certificate_of_another_key_is_refused() {
    let authority = authority("one", |_| {});
    let refused = bundle(&[&authority]).verify(&leaf(&authority, |_| {}), &PeerId([8; 32]), MESH, NOW, Duration::ZERO);
    assert_eq!(refused, Err(CertificateError::WrongKey));
}

#[test]
fn expired_and_future_authorities_are_ignored() {
    let expired = authority("one", |params| params.not_after = rcgen::date_time_ymd(1970, 1, 1) + (NOW - HOUR));
    let refused = verify(&bundle(&[&expired]), &leaf(&expired, |_| {}));
    assert!(matches!(refused, Err(CertificateError::Untrusted(_))), "{refused:?}");
    let future = authority("two", |params| params.not_before = rcgen::date_time_ymd(1970, 1, 1) + (NOW + HOUR));
    assert!(matches!(verify(&bundle(&[&future]), &leaf(&future, |_| {})), Err(CertificateError::Untrusted(_))));
}

#[test]
fn leaf_is_not_loaded_as_authority() {
    let authority = authority("one", |_| {});
    let leaf = leaf(&authority, |_| {});
    let (bundle, refused) = TrustBundle::load([&leaf[..], b"nonsense", authority.der().as_ref()]);
    assert_eq!(refused, [(0, RootError::NotAnAuthority), (1, RootError::Unreadable)]);
    verify(&bundle, &leaf).unwrap();
}

#[test]
fn authority_without_cert_sign_usage_is_not_loaded() {
    let no_cert_sign = authority("one", |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature]);
    let (bundle, refused) = TrustBundle::load([no_cert_sign.der().as_ref()]);
    assert_eq!(refused, [(0, RootError::NotAnAuthority)]);
    assert!(bundle.is_empty());
}

#[test]
fn authority_whose_flag_is_not_der_is_not_loaded() {
    let mut root = authority("one", |_| {}).der().to_vec();
    let constraints = root.windows(5).position(|bytes| bytes == [0x30, 0x06, 0x01, 0x01, 0xff]).unwrap();
    root[constraints + 4] = 0x01;
    assert_eq!(TrustBundle::load([&root[..]]).1, [(0, RootError::NotAnAuthority)]);
}

#[test]
fn leaf_without_required_key_usages_is_refused() {
    let no_extended = verify_leaf(|params| params.extended_key_usages.clear());
    assert_eq!(no_extended, Err(CertificateError::KeyUsage));
    let no_usage = verify_leaf(|params| params.key_usages.clear());
    assert_eq!(no_usage, Err(CertificateError::KeyUsage));
    let wrong = verify_leaf(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    assert_eq!(wrong, Err(CertificateError::KeyUsage));
}

#[test]
fn leaf_must_have_one_uri_as_its_only_name() {
    let named = |names: Vec<SanType>| verify_leaf(|params| params.subject_alt_names = names);
    let ours = || uri(&format!("spiffe://{MESH}/ns/a/sa/b/pod/c"));
    let dns = || SanType::DnsName("ferry.example".to_owned().try_into().unwrap());
    assert_eq!(named(vec![]), Err(CertificateError::AlternativeNames { names: 0, uris: 0 }));
    assert_eq!(named(vec![ours(), ours()]), Err(CertificateError::AlternativeNames { names: 2, uris: 2 }));
    assert_eq!(named(vec![ours(), dns()]), Err(CertificateError::AlternativeNames { names: 2, uris: 1 }));
    assert_eq!(named(vec![dns()]), Err(CertificateError::AlternativeNames { names: 1, uris: 0 }));
}

#[test]
fn similar_trust_domains_are_refused() {
    let named = |text: String| verify_leaf(|params| params.subject_alt_names = vec![uri(&text)]);
    for other in [
        format!("spiffe://{MESH}0/ns/a/sa/b/pod/c"),
        format!("spiffe://{MESH}.evil/ns/a"),
        format!("spiffe://{}/ns/a", &MESH[..35]),
        format!("spiffe://{MESH}"),
        format!("spiffe://{MESH}/"),
        format!("https://{MESH}/ns/a"),
    ] {
        assert_eq!(named(other.clone()), Err(CertificateError::TrustDomain(MESH.to_owned())), "{other}");
    }
}

#[test]
fn expired_leaf_is_accepted_within_grace_period() {
    let authority = authority("one", |_| {});
    let bundle = bundle(&[&authority]);
    let expired = leaf(&authority, |params| params.not_after = rcgen::date_time_ymd(1970, 1, 1) + (NOW - HOUR / 2));
    assert_eq!(verify(&bundle, &expired), Err(CertificateError::Expired));
    let within = |grace| bundle.verify(&expired, &PEER, MESH, NOW, grace);
    assert!(within(HOUR).is_ok());
    assert_eq!(within(HOUR / 4), Err(CertificateError::Expired));
}

#[test]
fn leaf_that_is_not_valid_yet_is_refused() {
    let early = verify_leaf(|params| params.not_before = rcgen::date_time_ymd(1970, 1, 1) + (NOW + HOUR / 2));
    assert_eq!(early, Err(CertificateError::NotYetValid));
}

#[test]
fn leaf_of_another_authority_is_refused_even_with_equal_name() {
    let (ours, other) = (authority("one", |_| {}), authority("two", |_| {}));
    let same_name = authority("one", |_| {});
    for untrusted in [&other, &same_name] {
        let refused = verify(&bundle(&[&ours]), &leaf(untrusted, |_| {}));
        assert!(matches!(refused, Err(CertificateError::Untrusted(_))), "{refused:?}");
    }
    assert!(matches!(verify(&TrustBundle::default(), &leaf(&ours, |_| {})), Err(CertificateError::Untrusted(_))));
}

#[test]
fn authority_is_not_accepted_as_member() {
    let ca = verify_leaf(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    assert_eq!(ca, Err(CertificateError::Authority));
    for usage in [KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign] {
        let signer = verify_leaf(|params| params.key_usages.push(usage));
        assert_eq!(signer, Err(CertificateError::Authority), "{usage:?}");
    }
}

#[test]
fn truncated_altered_and_oversized_certificates_are_refused() {
    let authority = authority("one", |_| {});
    let bundle = bundle(&[&authority]);
    let good = leaf(&authority, |_| {});
    for cut in 0..good.len() {
        assert!(verify(&bundle, &good[..cut]).is_err());
    }
    for at in 0..good.len() {
        let mut flipped = good.clone();
        flipped[at] ^= 1;
        assert!(verify(&bundle, &flipped).is_err(), "byte {at}");
    }
    assert_eq!(verify(&bundle, &vec![0; MAX_CERTIFICATE_BYTES + 1]), Err(CertificateError::Unreadable));
}

#[test]
fn restricted_pod_is_accepted_only_in_its_own_cluster() {
    let authority = authority("one", |_| {});
    let mark = SanType::DnsName(RESTRICTED_NAME.to_owned().try_into().unwrap());
    let restricted = leaf(&authority, |params| params.subject_alt_names.push(mark));
    assert!(verify(&bundle(&[&authority]), &restricted).unwrap().is_restricted);
    let keys = [authority.key().public_key_raw().to_vec()];
    let elsewhere = |leaf: &[u8]| verify_signed_by(&keys, leaf, &PEER, NOW, Duration::ZERO).map(drop);
    assert_eq!(
        [elsewhere(&leaf(&authority, |_| {})), elsewhere(&restricted)],
        [Ok(()), Err(CertificateError::Restricted)]
    );
}
