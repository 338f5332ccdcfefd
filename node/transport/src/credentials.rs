//! How a node proves its membership and verifies that of its peers.
//!
//! There are two modes, and nodes of different modes do not connect. In a mesh configured by flags, both sides prove
//! the shared key (see [`Keyring`]). In a mesh managed by an operator, both sides present a certificate of the mesh.
//! Nodes of a hub and its sites add a passport (see [`Sites`]), and a machine has only that.

use super::certificate::{CertificateError, TrustBundle};
use super::close::Refusal;
use super::keyring::{ChannelBinding, Keyring, MemberKey};
use super::sites::{FederatedPeer, Sites};
use super::time::HandshakeTime;
use peat_federation::{Passport, PodRights};
use peat_files::x509;
use peat_node_core::access::Origin;
use peat_node_core::ids::PeerId;
use peat_node_identity::site_state::rights_of_pod;
use peat_node_messages::Svid;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;

/// How members authenticate each other, as the byte in a Hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    SharedKey = 1,
    Certificate = 2,
    /// No membership: a site asks for its certificate.
    Request = 3,
}

/// What a peer proved in the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerProof {
    /// It has this shared key.
    SharedKey(MemberKey),
    /// This certificate was issued to it.
    Certificate(Svid),
    /// It belongs to the hub or to another site, or is a member or the host of this node.
    Federated(Box<FederatedPeer>),
}

impl PeerProof {
    pub(super) fn into_certificate(self) -> Option<Svid> {
        match self {
            Self::Certificate(svid) => Some(svid),
            Self::Federated(federated) => Some(federated.svid),
            Self::SharedKey(_) => None,
        }
    }
}

/// The credentials of this node.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// There are none: the node refuses all peers.
    Absent,
    /// The shared keys of a mesh configured by flags.
    SharedKey(Arc<Keyring>),
    /// The certificate in a mesh managed by an operator.
    Certificate(Arc<MeshCredentials>),
    /// Those of a machine that joins a hub.
    Machine(Arc<Sites>),
}

/// The credentials of a node in a managed mesh: its certificate, the trust bundle and the revoked peers. The operator
/// updates all of them while the node runs.
pub struct MeshCredentials {
    /// Identity of the mesh, and the trust domain of its certificates: `spec.meshID` of the PeatMesh, else its UID.
    mesh_id: String,
    /// For nodes outside the cluster.
    pub sites: Arc<Sites>,
    issued: watch::Sender<Option<Arc<IssuedCertificate>>>,
    revoked: RwLock<BTreeSet<PeerId>>,
    /// Revoked peers that were refused since the last [`MeshCredentials::take_turned_away`].
    turned_away: Mutex<BTreeSet<PeerId>>,
    /// Whether a peer is a dial candidate of this node. Only for those, an expired certificate has a grace period.
    is_candidate: Box<dyn Fn(&PeerId) -> bool + Send + Sync>,
}

/// What the operator issued to this node.
#[derive(Debug, Default)]
pub struct IssuedCertificate {
    /// The certificate of this node, DER.
    pub certificate: Vec<u8>,
    /// The certificate authorities of the mesh.
    pub trust_bundle: TrustBundle,
    /// How long a dial candidate is accepted after its certificate has expired.
    pub expiry_grace: Duration,
    /// Whether the certificate is that of a restricted pod.
    pub is_restricted: bool,
    /// The rights of all pods.
    pub pod_rights: PodRights,
}

impl IssuedCertificate {
    /// What a pod of this cluster is now. Its certificate may be older or newer than the rules, so either restricts it.
    fn origin_of(&self, pod: &Svid) -> Origin {
        match self.pod_rights.restriction_of_id(&pod.spiffe_id) {
            Some(rule) => Origin::RestrictedPod(rights_of_pod(rule)),
            None if pod.is_restricted => Origin::RestrictedPod(Arc::default()),
            None => Origin::OwnSite,
        }
    }
}

impl std::fmt::Debug for MeshCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshCredentials")
            .field("mesh_id", &self.mesh_id)
            .field("issued", &self.issued)
            .finish_non_exhaustive()
    }
}

impl MeshCredentials {
    /// Starts without a certificate. `is_candidate`: whether this node has a peer as a dial candidate.
    pub fn new(mesh_id: String, is_candidate: impl Fn(&PeerId) -> bool + Send + Sync + 'static) -> Self {
        Self {
            mesh_id,
            sites: Arc::default(),
            issued: watch::Sender::default(),
            revoked: RwLock::default(),
            turned_away: Mutex::default(),
            is_candidate: Box::new(is_candidate),
        }
    }

    /// Uses `issued` for all handshakes from now on. Live connections continue, unless the rights of a side change.
    pub fn install(&self, issued: IssuedCertificate) {
        self.issued.send_replace(Some(Arc::new(issued)));
    }

    /// Whether the operator has issued a certificate.
    pub fn is_issued(&self) -> bool {
        self.issued.borrow().is_some()
    }

    /// Resolves once it has.
    pub async fn wait_until_issued(&self) {
        // Never fails: `self` has the sender.
        let _ = self.issued.subscribe().wait_for(Option::is_some).await;
    }

    /// Refuses these peers until they are reinstated. The engine closes their live connections.
    pub fn revoke(&self, peers: impl IntoIterator<Item = PeerId>) {
        self.revoked.write().unwrap_or_else(PoisonError::into_inner).extend(peers);
    }

    /// Accepts these peers again.
    pub fn reinstate(&self, peers: &BTreeSet<PeerId>) {
        self.revoked.write().unwrap_or_else(PoisonError::into_inner).retain(|peer| !peers.contains(peer));
        self.lock_turned_away().retain(|peer| !peers.contains(peer));
    }

    /// At most `limit` revoked peers that were refused since they were last returned here.
    pub fn take_turned_away(&self, limit: usize) -> Vec<PeerId> {
        let mut turned_away = self.lock_turned_away();
        std::iter::from_fn(|| turned_away.pop_first()).take(limit).collect()
    }

    fn lock_turned_away(&self) -> MutexGuard<'_, BTreeSet<PeerId>> {
        self.turned_away.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn verify(
        &self,
        peer: &PeerId,
        certificate: &[u8],
        passport: Option<&Passport>,
        now: HandshakeTime,
    ) -> Result<PeerProof, Refusal> {
        if self.revoked.read().unwrap_or_else(PoisonError::into_inner).contains(peer) {
            self.lock_turned_away().insert(*peer);
            return Err(Refusal::Revoked);
        }
        let issued = self.issued.borrow().clone().ok_or(Refusal::NoCertificateYet)?;
        let at = x509::validity(certificate).map_or(now.node, |(not_before, _)| now.for_certificate(not_before));
        let verify = |grace| issued.trust_bundle.verify(certificate, peer, &self.mesh_id, at, grace);
        let verified = match verify(Duration::ZERO) {
            Err(CertificateError::Expired) if (self.is_candidate)(peer) => verify(issued.expiry_grace),
            verified => verified,
        };
        match (verified, passport) {
            (Ok(svid), _) => Ok(PeerProof::Certificate(Svid { origin: issued.origin_of(&svid), ..svid })),
            (Err(error), None) => Err(error.into()),
            (Err(error), Some(passport)) => Ok(PeerProof::Federated(Box::new(
                self.sites.verify(peer, passport, certificate, now.node)?.ok_or(error)?,
            ))),
        }
    }
}

impl Credentials {
    /// How this node authenticates.
    ///
    /// # Errors
    /// [`Refusal`] if it has no credentials, so that it neither dials nor accepts peers.
    pub(super) fn mode(&self) -> Result<Mode, Refusal> {
        match self {
            Self::Absent => Err(Refusal::NoKey),
            Self::SharedKey(_) => Ok(Mode::SharedKey),
            Self::Certificate(credentials) if credentials.is_issued() => Ok(Mode::Certificate),
            Self::Certificate(_) => Err(Refusal::NoCertificateYet),
            Self::Machine(sites) => sites.passport().map(|_| Mode::Certificate).ok_or_else(|| sites.not_joined()),
        }
    }

    pub(super) fn sites(&self) -> Option<&Sites> {
        match self {
            Self::Absent | Self::SharedKey(_) => None,
            Self::Certificate(credentials) => Some(&credentials.sites),
            Self::Machine(sites) => Some(sites),
        }
    }

    /// Whether this node shows the certificate of a restricted pod.
    pub(super) fn is_restricted(&self) -> bool {
        matches!(self, Self::Certificate(it) if it.issued.borrow().as_ref().is_some_and(|issued| issued.is_restricted))
    }

    /// Resolves when a new handshake with another pod would give either side other rights. `was_restricted`: as
    /// [`Self::is_restricted`] was before the last one.
    pub(super) async fn rights_changed(&self, peer: &PeerProof, was_restricted: bool) {
        let (Self::Certificate(credentials), PeerProof::Certificate(pod)) = (self, peer) else {
            return std::future::pending().await;
        };
        // The sender outlives this call.
        let _ = credentials
            .issued
            .subscribe()
            .wait_for(|issued| issued.as_ref().is_some_and(|issued| changes_rights(issued, pod, was_restricted)))
            .await;
    }

    /// The proof of this node: its certificate, or a proof of the shared key. `dialer`: for an acceptor, the proof of
    /// the dialer, which it answers with the same key.
    pub(super) fn prove(&self, binding: &ChannelBinding, dialer: Option<&PeerProof>) -> Result<Vec<u8>, Refusal> {
        match self {
            Self::Absent => Err(Refusal::NoKey),
            Self::SharedKey(keyring) => {
                let key = dialer.and_then(|proof| match proof {
                    PeerProof::SharedKey(key) => Some(key),
                    PeerProof::Certificate(_) | PeerProof::Federated(_) => None,
                });
                Ok(keyring.prove(binding, key))
            }
            Self::Certificate(credentials) => {
                let issued = credentials.issued.borrow();
                issued.as_ref().map(|issued| issued.certificate.clone()).ok_or(Refusal::NoCertificateYet)
            }
            Self::Machine(_) => Ok(Vec::new()),
        }
    }

    /// Verifies the proof of the peer.
    pub(super) fn verify(
        &self,
        binding: &ChannelBinding,
        proof: &[u8],
        passport: Option<&Passport>,
        now: HandshakeTime,
    ) -> Result<PeerProof, Refusal> {
        match self {
            Self::Absent => Err(Refusal::NoKey),
            Self::SharedKey(keyring) => keyring.verify(binding, proof).map(PeerProof::SharedKey),
            Self::Certificate(credentials) => credentials.verify(&binding.peer, proof, passport, now),
            Self::Machine(sites) => {
                let unknown = || Refusal::Site("the peer's mesh has not joined the hub of this node".to_owned());
                let federated = sites.verify(&binding.peer, passport.ok_or_else(unknown)?, proof, now.node)?;
                Ok(PeerProof::Federated(Box::new(federated.ok_or_else(unknown)?)))
            }
        }
    }

    /// Whether the shared key that a peer proved is still accepted. Always true for certificates: the engine closes the
    /// connections of revoked peers.
    pub(super) fn accepts_key(&self, proof: &PeerProof) -> bool {
        match (self, proof) {
            (Self::SharedKey(keyring), PeerProof::SharedKey(key)) => keyring.contains(key),
            (_, _) => true,
        }
    }
}

/// Whether a handshake with the certificate `issued` would give this node or `pod` other rights than the last one did.
fn changes_rights(issued: &IssuedCertificate, pod: &Svid, was_restricted: bool) -> bool {
    issued.is_restricted != was_restricted || issued.origin_of(pod) != pod.origin
}

#[cfg(test)]
mod tests {
    use super::super::certificate::tests::{MESH, NOW, authority, leaf_of};
    use super::super::keyring::tests::bindings;
    use super::*;
    use peat_node_core::wall_clock::ClockState;

    #[test]
    fn certificates_are_checked_by_the_time_of_the_node() {
        const LONG: Duration = Duration::from_secs(100 * 86_400);
        let peer = PeerId([7; 32]);
        let authority = authority("any", |_| {});
        let leaf = leaf_of(&peer, &authority, |_| {});
        let (trust_bundle, _) = TrustBundle::load([authority.der().as_ref()]);
        let credentials = MeshCredentials::new(MESH.to_owned(), |_| false);
        credentials.install(IssuedCertificate { trust_bundle, ..IssuedCertificate::default() });
        for (case, node, wall, state, is_accepted) in [
            ("jumped ahead", NOW, NOW + LONG, ClockState::Wrong, true),
            ("paused for months", NOW - LONG, NOW, ClockState::Wrong, true),
            ("off for months without a battery", NOW - LONG, Duration::ZERO, ClockState::Wrong, true),
            ("expired, and set back", NOW + LONG, NOW, ClockState::Wrong, false),
            ("not valid yet", NOW - LONG, NOW - LONG, ClockState::Steady, false),
            ("not valid yet by either time", NOW - LONG * 2, NOW - LONG, ClockState::Wrong, false),
        ] {
            let verified = credentials.verify(&peer, &leaf, None, HandshakeTime { node, wall, state });
            assert_eq!(verified.is_ok(), is_accepted, "{case}: {verified:?}");
        }
    }

    #[test]
    fn pod_is_restricted_by_the_rules_or_by_its_certificate() {
        let grants = peat_federation::Grants { read: vec!["charts".to_owned()], write: Vec::new() };
        let rule = peat_federation::PodRule {
            namespace: "crew".into(),
            service_account: "*".into(),
            may_order: false,
            grants,
        };
        let listed = Origin::RestrictedPod(rights_of_pod(&rule));
        let issued = IssuedCertificate {
            pod_rights: PodRights { rules: vec![rule], ..PodRights::default() },
            ..Default::default()
        };
        let origin = |namespace: &str, is_restricted| {
            let spiffe_id = format!("spiffe://m/ns/{namespace}/sa/a/pod/p");
            issued.origin_of(&Svid {
                spiffe_id,
                not_before: NOW,
                not_after: NOW,
                is_restricted,
                origin: Origin::OwnSite,
            })
        };
        assert_eq!([origin("crew", true), origin("crew", false)], [listed.clone(), listed]);
        assert_eq!(
            [origin("pier", true), origin("pier", false)],
            [Origin::RestrictedPod(Arc::default()), Origin::OwnSite]
        );
    }

    #[test]
    fn node_without_credentials_refuses_all_peers() {
        let (dialer, _) = bindings(9);
        assert_eq!(Credentials::Absent.mode(), Err(Refusal::NoKey));
        assert_eq!(Credentials::Absent.prove(&dialer, None), Err(Refusal::NoKey));
        let waiting = Credentials::Certificate(Arc::new(MeshCredentials::new("mesh".to_owned(), |_| true)));
        assert_eq!(waiting.mode(), Err(Refusal::NoCertificateYet));
        assert_eq!(waiting.prove(&dialer, None), Err(Refusal::NoCertificateYet));
    }
}
