//! Authenticates peers from outside this node's cluster: its hub, other sites, and members. A *member* is a machine
//! that has joined a site, and counts as a part of that site.
//!
//! Such a peer presents a *passport*: the certificate of its site, and signatures that prove each key rotation of the
//! hub's CA and of the site's CA. The hub's *notice* is its signed revocation list. A site with members is their
//! *host*, and has two *roles*: it is a site towards its hub, and a hub towards its members.

use super::certificate::verify_signed_by;
use super::close::Refusal;
use super::evidence::Evidence;
use super::hub_time::HubTime;
use super::site_bundles::SiteBundles;
use super::site_clocks::SiteClocks;
use super::site_health::SiteReports;
use peat_federation::{Answer, Certificate, Message as _, Passport, Request, TrustError, TrustState, VerifiedPassport};
use peat_node_core::access::{Origin, Place, Rights};
use peat_node_core::ids::PeerId;
use peat_node_identity::site_state::{SiteState, rights_of};
use peat_node_messages::Svid;
use peat_proto::membership::{HubLink, SiteHealth};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

/// The maximum number of certificate requests in a queue. `MAX_HANDSHAKES` in `accept.rs` limits the requests too,
/// because one that waits for the operator counts as a handshake in progress.
const WAITING_REQUESTS: usize = 16;

/// How long a gateway waits for its operator.
pub(super) const OPERATOR_TIMEOUT: Duration = Duration::from_secs(6);

/// How long sites accept the expired certificate of a gateway, so that they can still connect while the hub's operator
/// is offline and cannot renew it.
const GATEWAY_GRACE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The encoded request of a site, and the channel for the encoded answer.
pub type SiteRequest = (Vec<u8>, oneshot::Sender<Vec<u8>>);

/// The certificate request of a machine that reaches the hub only through this site, and the channel for the answer.
type PassedRequest = (Request, oneshot::Sender<Answer>);

/// A peer that the handshake has verified by its passport: a node of the hub or of a site, a member, or a member's
/// host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FederatedPeer {
    /// The peer's verified identity (SPIFFE Verifiable Identity Document), with its origin and rights. For a machine,
    /// `verify` builds it from the site's certificate.
    pub(super) svid: Svid,
    /// The certificate of the peer's site. None if the peer belongs to the hub.
    site: Option<Certificate>,
    /// The original key of the hub's CA, which identifies the hub across key rotations.
    hub: Vec<u8>,
    /// Whether that hub is this node's own cluster.
    is_admitted_here: bool,
}

impl FederatedPeer {
    pub(super) const fn is_hub(&self) -> bool {
        self.site.is_none()
    }

    /// The name of the peer's site. None if the peer belongs to the hub.
    pub(super) fn site_name(&self) -> Option<&str> {
        self.site.as_ref().map(|site| site.name.as_str())
    }

    /// The name of the peer's site, if this node's own cluster has admitted that site.
    pub(super) fn admitted_name(&self) -> Option<&str> {
        if self.is_admitted_here { self.site_name() } else { None }
    }

    /// The peer's certificate, if the peer is another site of this node's hub.
    pub(super) fn fellow_site(&self) -> Option<&Certificate> {
        self.site.as_ref().filter(|site| !self.is_admitted_here && !site.is_member)
    }

    /// The role in which this node has verified the peer. None if this node has left that hub since.
    pub(super) fn role<'a>(&self, trust: &'a TrustState) -> Option<&'a TrustState> {
        trust.roles().find(|role| role.hub.lineage.first == self.hub)
    }

    /// Whether the connection to the peer may stay open. A revocation closes the connection, but the expiry of the
    /// certificate does not. So the check passes 0 as the current time, at which no certificate has expired.
    pub(super) fn may_stay_connected(&self, trust: &TrustState) -> bool {
        self.role(trust).is_some_and(|role| self.site.as_ref().is_none_or(|site| role.check(site, 0).is_ok()))
    }
}

/// The state that the transport shares with the node's tasks that talk to the hub and to the operator.
#[derive(Debug)]
pub struct Sites {
    /// None while the mesh is neither hub nor site.
    pub state: watch::Sender<Option<Arc<SiteState>>>,
    /// The connection to the hub. None unless this node makes it for its site.
    pub hub_link: watch::Sender<Option<HubLink>>,
    /// The time from the hub's last signed answer. If this node's clock is later, the node checks certificates against
    /// the hub's time, so that a clock that is far ahead does not make them all look expired.
    pub hub_time: HubTime,
    /// Notified when either side refuses a handshake between this node and a gateway.
    pub refused: Notify,
    /// The certificate requests of sites that wait for the operator. The node's session with the operator holds the
    /// lock for as long as it lasts, so a free lock means that the operator is offline.
    pub requests: Arc<Mutex<mpsc::Receiver<SiteRequest>>>,
    request_queue: mpsc::Sender<SiteRequest>,
    /// The certificate requests that this site passes on to the hub for other machines.
    pub(super) passed_requests: Mutex<mpsc::Receiver<PassedRequest>>,
    passing_queue: mpsc::Sender<PassedRequest>,
    /// The certificates and revocations that a hub may lack after it was restored from a backup.
    pub evidence: Evidence,
    /// The sites that cannot connect because their clocks are wrong.
    pub clocks: SiteClocks,
    /// What this site reports to its hub. None unless this node is connected to it.
    pub health: watch::Sender<Option<SiteHealth>>,
    /// What sites have reported to this gateway.
    pub reports: SiteReports,
    /// The support bundles of sites.
    pub bundles: SiteBundles,
}

impl Default for Sites {
    fn default() -> Self {
        let (request_queue, requests) = mpsc::channel(WAITING_REQUESTS);
        let (passing_queue, passed_requests) = mpsc::channel(WAITING_REQUESTS);
        Self {
            state: watch::Sender::default(),
            hub_link: watch::Sender::default(),
            hub_time: HubTime::default(),
            refused: Notify::new(),
            requests: Arc::new(Mutex::new(requests)),
            request_queue,
            passed_requests: Mutex::new(passed_requests),
            passing_queue,
            evidence: Evidence::default(),
            clocks: SiteClocks::default(),
            health: watch::Sender::default(),
            reports: SiteReports::default(),
            bundles: SiteBundles::default(),
        }
    }
}

impl Sites {
    /// The present state. None if the mesh is neither hub nor site.
    pub fn current(&self) -> Option<Arc<SiteState>> {
        self.state.borrow().clone()
    }

    /// Whether `node` is a gateway of the hub.
    pub fn is_gateway(&self, node: &PeerId) -> bool {
        self.current().is_some_and(|state| state.trust.hub.gateways.iter().any(|gateway| gateway.id == node.0))
    }

    /// Stores the notice and the certificate of `news` if they are newer, and returns whether one was: see
    /// [`TrustState::learn`].
    ///
    /// If the resulting notice lacks a revocation that another notice has, the hub may have been restored from a
    /// backup. The node then adds that other notice to `evidence`, from where it is sent to the hub's operator.
    pub fn learn(&self, news: &Answer) -> Result<bool, TrustError> {
        let mut result = Ok(false);
        self.update(|trust| {
            let before: Vec<_> = trust.roles().filter_map(|role| role.notice.clone()).collect();
            result = trust.learn(news);
            for notice in before.iter().chain(&news.notice) {
                if trust.roles().any(|role| role.lacks_revocation_of(notice)) {
                    self.evidence.add_notice(notice.clone());
                }
            }
        });
        result
    }

    /// Applies `change` to the trust state of this node, if it has one.
    pub fn update(&self, change: impl FnOnce(&mut TrustState)) {
        self.state.send_if_modified(|state| {
            let Some(state) = state else { return false };
            let mut next = SiteState::clone(state);
            change(&mut next.trust);
            let is_changed = next != **state;
            *state = Arc::new(next);
            is_changed
        });
    }

    pub(super) fn passport(&self) -> Option<Passport> {
        self.current()?.trust.passport()
    }

    /// This node's passport for the role in which it has verified the peer `federated`.
    pub(super) fn passport_for(&self, federated: &FederatedPeer) -> Option<Passport> {
        federated.role(&self.current()?.trust)?.passport()
    }

    /// Queues the request of `machine` for the hub. Returns None unless this node is connected to the hub, and the hub
    /// has certified the machine before.
    pub(super) fn pass_on(
        &self,
        machine: &PeerId,
        passport: &Passport,
        request: &[u8],
    ) -> Option<oneshot::Receiver<Answer>> {
        let trust = &self.current()?.trust;
        let request = Request::decode(request).ok().filter(|request| request.is_for(&trust.hub.lineage.first))?;
        let is_connected = self.hub_link.borrow().as_ref().is_some_and(|link| link.connected);
        if !is_connected || !trust.has_certified(passport, &machine.0) {
            return None;
        }
        let (answer, answered) = oneshot::channel();
        self.passing_queue.try_send((request, answer)).ok().map(|()| answered)
    }

    /// Why this machine has no certificate.
    pub(super) fn not_joined(&self) -> Refusal {
        let reason = self.hub_link.borrow().as_ref().map(|link| link.reason.clone()).filter(|text| !text.is_empty());
        Refusal::NotJoined(reason.unwrap_or_else(|| "it waits for the answer".to_owned()))
    }

    /// Verifies a peer by its passport, and by `leaf`, the certificate of its pod if it has one. Returns None if the
    /// peer claims to belong to this node's own cluster: a passport cannot admit such a peer, only the cluster's own CA
    /// can.
    pub(super) fn verify(
        &self,
        peer: &PeerId,
        passport: &Passport,
        leaf: &[u8],
        now: Duration,
    ) -> Result<Option<FederatedPeer>, Refusal> {
        let state = self.current().ok_or(Refusal::NoSites)?;
        let trust = state.trust.role_towards(passport);
        // A site that has no certificate yet could not authenticate itself to the peer.
        trust.passport().ok_or(Refusal::NoSites)?;
        let now = if trust.is_hub() { now } else { self.hub_time.limit(&trust.hub.lineage.first, now) };
        let refusal = |error: &dyn std::fmt::Display| Refusal::site(error, now);
        let VerifiedPassport { site, keys } = trust.verify(passport, now.as_secs()).map_err(|error| refusal(&error))?;
        if is_own_cluster(site.as_ref(), trust) {
            return Ok(None);
        }
        let svid = match &site {
            Some(site) if !site.is_cluster && site.key == peer.0 => Svid {
                spiffe_id: String::new(),
                not_before: Duration::from_secs(site.issued),
                not_after: Duration::from_secs(site.not_after),
                is_restricted: false,
                // This is a placeholder, which the real `origin` replaces below.
                origin: Origin::OwnSite,
            },
            Some(site) if !site.is_cluster => return Err(refusal(&TrustError::WrongKey(site.name.clone()))),
            Some(_) | None => {
                let grace = if site.is_none() && self.is_gateway(peer) { GATEWAY_GRACE } else { Duration::ZERO };
                // The real time cannot be earlier than the issue time of this site's own certificate. The check uses
                // the later of that time and `now`, so that a node whose clock was never set does not accept old
                // certificates.
                let earliest = Duration::from_secs(trust.earliest(now.as_secs()));
                verify_signed_by(&keys, leaf, peer, earliest, grace).map_err(|error| refusal(&error))?
            }
        };
        if trust.is_hub()
            && let Some(site) = site.as_ref()
        {
            // The hub's operator receives each passport, because it may have lost this site in a restore.
            self.evidence.add_passport(&site.name, passport);
        }
        let origin = match &site {
            // The peer belongs to this node's own site if both are members, or one is a member and the other is its
            // host. The case that neither has a site's certificate was handled above.
            _ if is_host_or_member(site.as_ref()) && is_host_or_member(trust.site().as_ref()) => Origin::OwnSite,
            Some(site) => {
                Origin::Other { place: Place::Site(site.name.as_str().into()), rights: rights_of(site).into() }
            }
            // The rights of a site come from its certificate. The hub is not a site and has no such certificate, so its
            // rights are fixed. They include writing *orders*, which are the requests to workload agents.
            None => Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() },
        };
        let hub = trust.hub.lineage.first.clone();
        Ok(Some(FederatedPeer { svid: Svid { origin, ..svid }, site, hub, is_admitted_here: trust.is_hub() }))
    }
}

/// Whether a peer with the certificate `site` belongs to this node's own cluster. A peer without a certificate belongs
/// to the cluster that acts as the hub in the role `trust`.
fn is_own_cluster(site: Option<&Certificate>, trust: &TrustState) -> bool {
    match site {
        None => trust.is_hub(),
        Some(site) => site.is_cluster && trust.own.keys().contains(&site.key),
    }
}

/// Whether a node with the certificate `site` is a member, or may be the host of members. A host acts as their hub, so
/// it shows no certificate to them.
fn is_host_or_member(site: Option<&Certificate>) -> bool {
    site.is_none_or(|site| site.is_member)
}

/// Passes a site's certificate request to the operator, and returns the encoded answer. The answer is a temporary
/// refusal if this node, `local`, is not a gateway of the requested hub, or if the operator does not answer.
pub(super) async fn answer(sites: Option<&Sites>, local: &PeerId, request: Vec<u8>) -> Vec<u8> {
    let state = sites.and_then(Sites::current);
    let Some((sites, own)) = sites.zip(state.as_ref().and_then(|state| state.trust.role_of_gateway(&local.0))) else {
        return Answer::later("the node at that address is no gateway of a hub").encode_to_vec();
    };
    if !Request::decode(&request[..]).is_ok_and(|request| request.is_for(&own.hub.lineage.first)) {
        return Answer::later("another hub answers at that address").encode_to_vec();
    }
    let (answer, answered) = oneshot::channel();
    // The session with the operator holds this lock for as long as it lasts.
    let reason = if sites.requests.try_lock().is_ok() {
        "the hub's operator is offline"
    } else if sites.request_queue.try_send((request, answer)).is_err() {
        "the hub is busy with other sites"
    } else if let Ok(Ok(answer)) = timeout(OPERATOR_TIMEOUT, answered).await {
        return answer;
    } else {
        "the hub's operator does not answer"
    };
    Answer::later(reason).encode_to_vec()
}

#[cfg(test)]
mod tests;
