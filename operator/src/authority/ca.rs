//! A certificate authority with one or more overlapping generations of its key.
//!
//! In a Secret, `ca.crt` and `ca.key` contain the PEM blocks of all generations, oldest first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use k8s_openapi::ByteString;
use peat_crds::mesh::status::AuthorityCertificate;
use peat_federation::{Lineage, MAX_LINKS, Signer, SiteTable};
use peat_operator_core::mesh::ValidatedMesh;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SignatureAlgorithm, SigningKey as _,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::Federation;
use super::x509::{CLOCK_SKEW, random_serial, set_validity};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a new generation is trusted before it signs, so that all readers of the trust bundle know it.
const OVERLAP: Duration = DAY.saturating_mul(2);
/// Maximum number of generations in a Secret. A rotation needs two.
const MAX_GENERATIONS: usize = 4;

pub(super) const CERTIFICATES: &str = "ca.crt";
pub(super) const KEYS: &str = "ca.key";

/// What an authority signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorityKind {
    /// Server certificates of webhook and membership server. ECDSA P-256, valid for one year.
    Operator,
    /// Identities of the nodes of a mesh (X.509-SVIDs). Ed25519, valid for ten years.
    Mesh,
}

impl AuthorityKind {
    fn algorithm(self) -> &'static SignatureAlgorithm {
        match self {
            Self::Operator => &PKCS_ECDSA_P256_SHA256,
            Self::Mesh => &PKCS_ED25519,
        }
    }

    fn lifetime(self) -> Duration {
        match self {
            Self::Operator => DAY.saturating_mul(365),
            Self::Mesh => DAY.saturating_mul(3650),
        }
    }
}

/// A certificate authority could not be created or read.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The certificate could not be created.
    #[error("cannot create a CA certificate")]
    Create(#[source] rcgen::Error),
    /// A key of the Secret is missing.
    #[error("the Secret has no key {0}")]
    Missing(&'static str),
    /// A value of the Secret is invalid.
    #[error("{key} in the Secret is invalid: {detail}")]
    Invalid {
        /// Key of the Secret.
        key: &'static str,
        /// Description without key material.
        detail: String,
    },
}

/// A CA certificate and its private key.
struct Generation {
    pem: String,
    subject: String,
    der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    not_before: Timestamp,
    not_after: Timestamp,
}

/// A certificate authority. It always has at least one generation; the oldest is first.
#[derive(Clone)]
pub struct CertificateAuthority {
    kind: AuthorityKind,
    generations: Vec<Arc<Generation>>,
    /// Only the authority of a mesh uses it.
    pub federation: Federation,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateAuthority")
            .field("kind", &self.kind)
            .field("generations", &self.generations.len())
            .finish()
    }
}

impl CertificateAuthority {
    /// Creates an authority with one generation and a new key. `name` is part of its subject.
    pub fn create(kind: AuthorityKind, name: &str, now: Timestamp) -> Result<Self, AuthorityError> {
        Ok(Self::new(kind, vec![Arc::new(Generation::create(kind, name, now)?)], Federation::default()))
    }

    /// Somebody may have added or replaced generations by hand, so the lineage follows them.
    fn new(kind: AuthorityKind, generations: Vec<Arc<Generation>>, mut federation: Federation) -> Self {
        if kind == AuthorityKind::Mesh {
            if !generations.iter().any(|generation| generation.key() == federation.lineage.newest()) {
                federation.lineage = Lineage::new(generations[0].key());
            }
            for (old, new) in generations.iter().zip(&generations[1..]) {
                if federation.lineage.newest() == old.key() {
                    federation.lineage.push(old.as_ref(), new.key(), unix(old.not_after));
                }
            }
            federation.site_table.take_if(|site_table| site_table.hub.lineage.first != federation.lineage.first);
        }
        Self { kind, generations, federation }
    }

    /// Reads the data of a Secret, as written by [`Self::to_data`].
    pub fn from_data(kind: AuthorityKind, data: &BTreeMap<String, ByteString>) -> Result<Self, AuthorityError> {
        let certificates = blocks(data, CERTIFICATES)?;
        let keys = blocks(data, KEYS)?;
        if certificates.is_empty() || certificates.len() != keys.len() || certificates.len() > MAX_GENERATIONS {
            let detail = format!("{} certificates and {} keys", certificates.len(), keys.len());
            return Err(AuthorityError::Invalid { key: CERTIFICATES, detail });
        }
        let generations = certificates
            .iter()
            .zip(&keys)
            .map(|(c, k)| Generation::read(c, k).map(Arc::new))
            .collect::<Result<_, _>>()?;
        let federation =
            Federation::from_data(data).map_err(|key| AuthorityError::Invalid { key, detail: "damaged".to_owned() })?;
        Ok(Self::new(kind, generations, federation))
    }

    /// Returns the data of a Secret, including private keys.
    pub fn to_data(&self) -> BTreeMap<String, ByteString> {
        let keys: String = self.generations.iter().map(|g| g.issuer.key().serialize_pem()).collect();
        let keys = [
            (CERTIFICATES.to_owned(), ByteString(self.bundle_pem().into_bytes())),
            (KEYS.to_owned(), ByteString(keys.into_bytes())),
        ];
        keys.into_iter().chain(self.federation.to_data()).collect()
    }

    /// The trust bundle as PEM, oldest certificate first.
    pub fn bundle_pem(&self) -> String {
        self.generations.iter().map(|g| g.pem.as_str()).collect()
    }

    /// The trust bundle as DER, oldest certificate first.
    pub fn bundle_der(&self) -> Vec<Vec<u8>> {
        self.generations.iter().map(|g| g.der.to_vec()).collect()
    }

    /// The newest valid generation that has been trusted long enough, else the oldest valid one, else the oldest.
    fn signing_generation(&self, now: Timestamp) -> &Generation {
        let mut valid = self.generations.iter().filter(|g| g.is_valid(now));
        let known = valid.clone().rfind(|g| duration_between(g.not_before, now) >= OVERLAP);
        known.or_else(|| valid.next()).unwrap_or(&self.generations[0])
    }

    /// Certificate and private key that sign now.
    pub(super) fn issuer(&self, now: Timestamp) -> &Issuer<'static, KeyPair> {
        &self.signing_generation(now).issuer
    }

    /// The certificate that signs now, as PEM.
    pub(crate) fn signer_pem(&self, now: Timestamp) -> &str {
        &self.signing_generation(now).pem
    }

    /// End of validity of the certificate that signs now. No leaf certificate may be valid for longer.
    pub fn signer_not_after(&self, now: Timestamp) -> Timestamp {
        self.signing_generation(now).not_after
    }

    /// The trust bundle for the status of a mesh, the signing certificate first.
    pub fn describe(&self, now: Timestamp) -> Vec<AuthorityCertificate> {
        let signer = self.signing_generation(now);
        let others = self.generations.iter().map(Arc::as_ref).filter(|g| !std::ptr::eq(*g, signer));
        let describe = |g: &Generation| AuthorityCertificate {
            subject: g.subject.clone(),
            public_key: hex::encode(g.issuer.key().public_key_raw()),
            not_after: g.not_after.to_string(),
        };
        std::iter::once(signer).chain(others).map(describe).collect()
    }

    /// Adds a generation in the last third of the newest one's lifetime, and removes expired ones. For the
    /// operator's own authority.
    ///
    /// Returns whether the authority changed and must be stored.
    pub fn rotate(&mut self, name: &str, now: Timestamp) -> Result<bool, AuthorityError> {
        let before = self.bundle_pem();
        let lifetime = self.kind.lifetime();
        // A generation from a clock that was ahead is of no use yet.
        if !self.generations.iter().any(|g| g.is_valid(now) && duration_between(now, g.not_after) >= lifetime / 3) {
            self.generations.push(Arc::new(Generation::create(self.kind, name, now)?));
            self.generations.sort_by_key(|g| g.not_before);
        }
        // If the successor is still young, the clock may have jumped, and running pods trust only the old one.
        while let [oldest, next, ..] = &self.generations[..]
            && oldest.not_after <= now
            && duration_between(next.not_before, now) > lifetime / 4
        {
            self.generations.remove(0);
        }
        if self.generations.len() > MAX_GENERATIONS {
            let unusable = self.generations.iter().rposition(|g| !g.is_valid(now));
            self.generations.remove(unusable.unwrap_or(0));
        }
        Ok(self.bundle_pem() != before)
    }

    /// Adds a generation to the authority of `mesh` on request, or in the last third of the newest one's lifetime. Removes
    /// those whose pods have certificates of a later one.
    pub fn rotate_for(&mut self, mesh: &ValidatedMesh, now: Timestamp) -> Result<(), AuthorityError> {
        let pods = mesh.certificate_ttl + mesh.expiry_grace;
        let is_replaced = |pair: &[Arc<Generation>]| self.is_replaced(&pair[0], &pair[1], pods, now);
        if let Some(last) = self.generations.windows(2).rposition(is_replaced) {
            self.generations.drain(..=last);
        }
        let newest = Arc::clone(self.newest());
        let is_requested = mesh.rotate_authority == Some(hex::encode(newest.key()));
        let is_due = duration_between(now, newest.not_after) < self.kind.lifetime() / 3;
        let has_room = self.generations.len() < MAX_GENERATIONS && self.federation.lineage.links.len() < MAX_LINKS;
        // Sites would accept no successor but the one that they know.
        let is_outdated = self.federation.site_table.as_ref().is_some_and(peat_federation::SiteTable::lacks_newest_key);
        if (is_requested || is_due) && has_room && !is_outdated {
            let next = Generation::create(self.kind, &format!("mesh {}", mesh.uid), now)?;
            let sites = self.federation.site_table.iter().flat_map(|site_table| site_table.sites.values());
            let retired = sites.map(|site| site.not_after).fold(unix(now) + (OVERLAP + pods).as_secs(), u64::max);
            self.federation.lineage.push(newest.as_ref(), next.key(), retired);
            self.generations.push(Arc::new(next));
        }
        Ok(())
    }

    /// Whether `old` and its predecessors may be removed. `pods`: how long the certificate of a pod is accepted.
    fn is_replaced(&self, old: &Generation, next: &Generation, pods: Duration, now: Timestamp) -> bool {
        let lifetime = self.kind.lifetime();
        let was_due = duration_between(next.not_before, old.not_after) <= lifetime / 3 + CLOCK_SKEW;
        // Only the clock has asked for such a rotation. If it is years ahead, `next` is not valid after its correction.
        let wait = if was_due { lifetime / 4 } else { OVERLAP + pods };
        duration_between(next.not_before, now) > wait
    }

    fn newest(&self) -> &Arc<Generation> {
        &self.generations[self.generations.len() - 1]
    }

    /// The oldest key, which a hub certifies: it leads to all that sign the certificates of pods.
    pub fn oldest_key(&self) -> &dyn Signer {
        self.generations[0].as_ref()
    }

    /// Calls `action` with the site table of `mesh`, if it has one. The newest key signs: sites learn it from its link.
    pub fn with_site_table<T>(
        &mut self,
        mesh: &ValidatedMesh,
        now: Timestamp,
        action: impl FnOnce(&mut SiteTable, peat_federation::Issuer<'_>) -> T,
    ) -> Option<T> {
        let signer = Arc::clone(self.newest());
        let lifetime = mesh.site_certificate_ttl.as_secs();
        let Federation { lineage, site_table, .. } = &mut self.federation;
        Some(action(
            site_table.as_mut()?,
            peat_federation::Issuer { lineage, signer: signer.as_ref(), lifetime, now: unix(now) },
        ))
    }

    /// The document of an order or a report, signed by the newest key.
    pub fn sign_statement(&self, statement: &impl peat_delivery::Statement) -> String {
        peat_delivery::sign(statement, &self.federation.lineage, self.newest().as_ref())
    }

    /// Whether this CA was created only because the Secret of `restored` was still missing.
    pub(super) fn is_superseded_by(&self, restored: &Self) -> bool {
        let is_other = restored.federation.lineage.first != self.federation.lineage.first;
        let is_older = restored.generations[0].not_before <= self.generations[0].not_before;
        is_other && is_older && restored.federation.is_known_outside() && !self.federation.is_relied_on()
    }

    /// Whether both would be stored alike.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.federation == other.federation && self.bundle_pem() == other.bundle_pem()
    }
}

impl Signer for Generation {
    fn key(&self) -> Vec<u8> {
        self.issuer.key().public_key_raw().to_vec()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        // Ed25519 cannot fail.
        self.issuer.key().sign(message).unwrap_or_default()
    }
}

fn unix(time: Timestamp) -> u64 {
    time.as_second().try_into().unwrap_or(0)
}

impl Generation {
    fn is_valid(&self, now: Timestamp) -> bool {
        self.not_before <= now && now < self.not_after
    }

    fn create(kind: AuthorityKind, name: &str, now: Timestamp) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate_for(kind.algorithm()).map_err(AuthorityError::Create)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        // Each generation has its own subject, so that verifiers find the right CA certificate.
        params.distinguished_name.push(DnType::CommonName, format!("peat {name} {}", now.as_second()));
        params.serial_number = Some(random_serial());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let start = SystemTime::from(now);
        set_validity(&mut params, start - CLOCK_SKEW, start + kind.lifetime());
        let certificate = params.self_signed(&key).map_err(AuthorityError::Create)?;
        Self::read(&certificate.pem(), &key.serialize_pem())
    }

    fn read(certificate: &str, key: &str) -> Result<Self, AuthorityError> {
        let invalid = |key: &'static str, detail: String| AuthorityError::Invalid { key, detail };
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|error| invalid(CERTIFICATES, error.to_string()))?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(&der).map_err(|error| invalid(CERTIFICATES, error.to_string()))?;
        let date =
            |second: i64| Timestamp::from_second(second).map_err(|error| invalid(CERTIFICATES, error.to_string()));
        let subject = parsed.subject().to_string();
        let not_before = date(parsed.validity().not_before.timestamp())?;
        let not_after = date(parsed.validity().not_after.timestamp())?;
        // The original error could quote the private key.
        let key = KeyPair::from_pem(key).map_err(|_| invalid(KEYS, "not a private key".to_owned()))?;
        if parsed.public_key().subject_public_key.data != key.public_key_raw() {
            return Err(invalid(KEYS, "the private key does not belong to the certificate".to_owned()));
        }
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(AuthorityError::Create)?;
        Ok(Self { pem: certificate.to_owned(), subject, der, issuer, not_before, not_after })
    }
}

/// Zero if `later` is before `earlier`.
fn duration_between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::try_from(later.duration_since(earlier)).unwrap_or(Duration::ZERO)
}

/// Splits a value of the Secret into its PEM blocks.
fn blocks(data: &BTreeMap<String, ByteString>, key: &'static str) -> Result<Vec<String>, AuthorityError> {
    const END: &str = "-----END ";
    let bytes = data.get(key).ok_or(AuthorityError::Missing(key))?;
    let text =
        std::str::from_utf8(&bytes.0).map_err(|_| AuthorityError::Invalid { key, detail: "not text".to_owned() })?;
    let mut found = Vec::new();
    let mut block = String::new();
    for line in text.lines() {
        block.push_str(line);
        block.push('\n');
        if line.starts_with(END) {
            found.push(std::mem::take(&mut block));
        }
    }
    Ok(found)
}
