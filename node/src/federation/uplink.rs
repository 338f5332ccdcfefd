//! The one connection of a site to its hub, and the renewal of the site's certificate.
//!
//! A machine makes this connection itself. The nodes of a cluster elect one of them: each node connects unless one of
//! its neighbours has a better rank (`Uplink::ranks_before`). So documents cross the link once, and another node takes
//! over without the operator.
//!
//! The site's *request* for a certificate is signed once and stored, and each renewal sends it again.
//!
//! A machine that cannot reach a gateway of the hub directly may use a *detour*: another site forwards the datagrams
//! between that machine and the gateway (`node/transport/src/forward.rs`).

use super::relays::{Path, Relays};
use super::reports;
use super::routes::{AddressCheck, Subject};
use super::{Federation, Setup};
use crate::throttle::Throttle;
use peat_backoff::{Backoff, with_jitter};
use peat_cli::output::printable;
use peat_federation::{Answer, Certificate, Gateway, Nonce, TrustState};
use peat_node_core::access::Origin;
use peat_node_core::capability::Capability;
use peat_node_core::event::{Direction, Input, PeerAddresses, Source, candidate_changes};
use peat_node_core::ids::PeerId;
use peat_node_core::{PeerState, PeerView};
use peat_node_messages::address::{is_relay_url, parse_peer_address};
use peat_node_service::handle::PeerDetail;
use peat_proto::membership::{HubLink, SiteHealth};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// How often a node of a site checks its rank, its connection and its certificate.
const TICK: Duration = Duration::from_millis(500);

/// A new pod waits this long for its neighbours to connect. Otherwise it would always rank first, and dial the hub.
const SETTLING_TIME: Duration = Duration::from_secs(3);

/// The longest pause after a request that has failed temporarily, for example because no gateway answered.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause after a permanent refusal. It is longer, because each such request costs a handshake and is likely
/// to be refused again.
const MAX_PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(15 * 60);
/// Pauses on a metered link may be this many times longer.
const METERED_FACTOR: u32 = 8;

/// The reason for a refusal is cut to this many characters before it is logged and reported.
const MAX_REASON: usize = 500;

pub(super) struct Uplink<'a> {
    federation: &'a Federation,
    setup: &'a Setup,
    started: Instant,
    /// The gateways that the engine dials.
    candidates: PeerAddresses,
    /// The gateway that was connected last.
    preferred: Option<PeerId>,
    /// Whether the site must request a certificate even if it has one. That is the case after a handshake with a
    /// gateway was refused by either side, and after the site's request has changed.
    must_request: bool,
    /// Whether a dial has failed since the site last reached the hub without a detour.
    needs_detour: bool,
    /// The number of certificate requests through other sites since the hub was last connected, and the time of the
    /// next one.
    indirect_requests: (u32, Instant),
    /// The number of certificate requests since the site was last connected with a current certificate.
    attempts: u32,
    /// The earliest time of the next request to a gateway.
    next_request_at: Instant,
    /// When the hub last sent a certificate.
    renewed: Option<Instant>,
    /// The hub's last answer, if that had no certificate.
    refusal: Option<Answer>,
    /// Finds out which of the hub's announced addresses work. None unless the site has a *direct* connection, which
    /// uses neither a relay nor a detour.
    address_check: Option<AddressCheck>,
    relays: Relays,
    reports: Throttle<SiteHealth>,
}

impl<'a> Uplink<'a> {
    pub(super) fn new(federation: &'a Federation, setup: &'a Setup) -> Self {
        Self {
            federation,
            setup,
            started: Instant::now(),
            candidates: PeerAddresses::new(),
            preferred: None,
            must_request: false,
            needs_detour: false,
            indirect_requests: (0, Instant::now()),
            attempts: 0,
            next_request_at: Instant::now(),
            renewed: None,
            refusal: None,
            address_check: None,
            relays: Relays::new(setup.relay.clone()),
            reports: Throttle::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let sites = &self.federation.sites;
        let mut states = sites.state.subscribe();
        let mut last_request = None;
        loop {
            let state = states.borrow_and_update().clone().filter(|state| !state.trust.is_hub());
            let request = state.as_ref().and_then(|state| state.trust.request.clone());
            let earlier = std::mem::replace(&mut last_request, request);
            if earlier != last_request {
                // The site has another invitation or key, so earlier refusals and pauses no longer apply.
                self.attempts = 0;
                self.next_request_at = Instant::now();
                self.renewed = None;
                self.refusal = None;
                // This makes the node send the changed request at once, even if it still has a certificate.
                self.must_request = earlier.is_some();
            }
            if self.setup.node.has_time_server() {
                // A node whose clock is ahead would take valid certificates for expired, so it normally checks them
                // against the time in the hub's last answer. A node with a time server discards that time, because the
                // hub's clock may be behind, and would then make the node accept expired certificates.
                sites.hub_time.forget();
            }
            // A node of a hub may have thousands of peers, so it avoids building their list, which serves only to dial
            // or leave gateways. It needs the list only while it still has candidates from an earlier time as a site.
            let has_work = state.is_some() || !self.candidates.is_empty() || !self.is_hub();
            let peers = if has_work { self.setup.node.peer_details() } else { Vec::new() };
            match &state {
                Some(state) if self.is_elected(&peers) => self.connect(&state.trust, &peers).await,
                Some(_) | None => self.disconnect(&peers).await,
            }
            tokio::select! {
                _ = states.changed() => {}
                () = sites.refused.notified() => self.must_request = true,
                () = sleep(TICK), if state.is_some() => {}
            }
        }
    }

    /// Whether this node is the one that connects its site to the hub.
    fn is_elected(&self, peers: &[PeerDetail]) -> bool {
        // A machine takes part in no election, and always makes its own connection.
        let Some(pod) = &self.setup.pod else { return true };
        // The hub refuses a pod whose rights are restricted (`docs/adr/0049-rights-of-pods.md`).
        if self.setup.transport.is_restricted() {
            return false;
        }
        let own = Rank::new(pod, self.setup.node.status().endpoint);
        self.started.elapsed() > SETTLING_TIME && !peers.iter().any(|peer| self.ranks_before(peer, own))
    }

    /// Whether `peer` should connect the site instead of this node, whose rank is `own`.
    fn ranks_before(&self, peer: &PeerDetail, own: Rank) -> bool {
        let Some(theirs) = Rank::of_peer(peer) else { return false };
        let our_hold = self.setup.node.hold();
        let their_hold = peer.view.access.as_ref().map_or(our_hold, |access| access.hold());
        // `hold` is the set of documents that a node replicates. A partial replica cannot sync the other documents with
        // the hub, so the peer must replicate all that this node does.
        if !their_hold.covers(our_hold) {
            return false;
        }
        let holds_more = !our_hold.covers(their_hold);
        holds_more || theirs < own
    }

    /// Leaves the hub, because another node connects the site, or because the mesh is not a site.
    async fn disconnect(&mut self, peers: &[PeerDetail]) {
        self.federation.sites.hub_link.send_replace(None);
        self.address_check = None;
        self.report_health(None);
        self.dial(PeerAddresses::new(), peers).await;
    }

    /// One pass of the elected node: dials a gateway, publishes the state of the link, and asks for a certificate if
    /// the site needs one.
    async fn connect(&mut self, trust: &TrustState, peers: &[PeerDetail]) {
        let gateways = self.gateways(trust);
        let order = self.order(&gateways);
        let connected = order.iter().map(|(id, _)| *id).find(|id| is_connected(peers, id));
        self.check_routes(trust, connected, peers).await;
        self.needs_detour = match connected {
            // A direct connection ends the need for a detour. `self.address_check` is set only for a direct connection.
            Some(_) => self.needs_detour && self.address_check.is_none(),
            None => self.needs_detour || order.iter().any(|(id, _)| last_failure(peers, id).is_some()),
        };
        let certificate = trust.site();
        self.report_health(if connected.is_some() { certificate.as_ref() } else { None });

        // A machine dials even without a certificate, so that its own list of peers has an entry for the gateway, which
        // shows why it has not joined. A cluster shows that reason in its PeatMesh.
        let may_dial = certificate.is_some() || self.setup.pod.is_none();
        let candidates =
            if may_dial { self.addresses_of(gateways_to_try(&order, peers), trust) } else { PeerAddresses::new() };
        self.dial(candidates, peers).await;
        self.preferred = connected.or(self.preferred);

        let is_renewal_due = certificate.as_ref().is_none_or(|certificate| self.is_renewal_due(certificate));
        if connected.is_some() && !is_renewal_due {
            self.attempts = 0;
            self.refusal = None;
        }
        let link = match connected {
            Some(_) => self.connected_link(),
            None => {
                let dial_failure = order.first().and_then(|(id, _)| last_failure(peers, id));
                self.disconnected_link(certificate.is_some(), dial_failure)
            }
        };
        self.federation.sites.hub_link.send_replace(Some(link));

        // During radio silence, the node may send only on unmetered paths. It requests a certificate only while it is
        // connected, because the connection shows that such a path to the hub exists.
        if self.setup.transport.silence().is_on() && connected.is_none() {
            return;
        }
        // A certificate that is still valid is renewed only while the site is connected. If it expires while the site
        // is offline, the gateway refuses the next connection, which sets `must_request` and so causes a request.
        let needs_certificate = certificate.is_none() || self.must_request || (is_renewal_due && connected.is_some());
        if needs_certificate && self.next_request_at <= Instant::now() {
            self.ask(trust).await;
        }
        if connected.is_some() {
            self.indirect_requests = (0, Instant::now());
        } else if self.needs_detour && self.setup.pod.is_none() && self.setup.transport.detours().is_empty() {
            // This machine reaches no gateway, and no other site forwards for it.
            self.ask_through_peers(trust, peers).await;
        }
    }

    /// The addresses at which the engine dials `gateways`: their own, and a relay.
    fn addresses_of(&self, gateways: &[(PeerId, &Gateway)], trust: &TrustState) -> PeerAddresses {
        // A node is connected to one relay at a time, and dials the gateways through that one. If the hub announces
        // relays, `Relays` has chosen it from those.
        let own_relay = if trust.relays().is_empty() { None } else { self.setup.transport.relay_url() };
        let relay = own_relay.or_else(|| parse_peer_address(&trust.hub.relay).ok());
        gateways
            .iter()
            .map(|(id, gateway)| (*id, gateway.addresses.iter().cloned().chain(relay.clone()).collect()))
            .collect()
    }

    fn is_renewal_due(&self, certificate: &Certificate) -> bool {
        let period = Duration::from_secs(certificate.renewal_period());
        let age = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().abs_diff(certificate.issued);
        // With a wrong wall clock, even a new certificate looks old, and the site would renew it again and again. So
        // half a period must also have passed since the last renewal, measured on the monotonic clock.
        age >= period.as_secs() && self.renewed.is_none_or(|renewed| renewed.elapsed() >= period / 2)
    }

    fn connected_link(&self) -> HubLink {
        let address = self.address_check.as_ref().and_then(|check| check.findings.in_use.clone()).unwrap_or_default();
        HubLink { connected: true, address, ..HubLink::default() }
    }

    /// The state of a link that is down, with the reason: the hub's refusal, or else the failure of the last dial.
    fn disconnected_link(&self, has_certificate: bool, dial_failure: Option<String>) -> HubLink {
        // A refused renewal does not explain the outage while the gateways still accept the old certificate.
        let lacks_accepted_certificate = !has_certificate || self.must_request;
        if lacks_accepted_certificate && let Some(answer) = &self.refusal {
            return HubLink { refused: !answer.is_temporary, reason: answer.refusal.clone(), ..HubLink::default() };
        }
        let reason = if has_certificate { dial_failure.unwrap_or_default() } else { String::new() };
        HubLink { reason, ..HubLink::default() }
    }

    /// Tries the relays and addresses that the hub announces, and records the one that carries the connection.
    async fn check_routes(&mut self, trust: &TrustState, connected: Option<PeerId>, peers: &[PeerDetail]) {
        let sites = &self.federation.sites;
        let transport = &self.setup.transport;
        let remote = peers.iter().find(|peer| Some(peer.view.peer) == connected);
        let remote = remote.and_then(|peer| peer.link.as_ref()?.remote.as_deref());
        let path = match remote {
            None => Path::None,
            Some(remote) if is_relay_url(remote) => Path::Relayed,
            Some(_) => Path::Direct,
        };
        let relay = self.relays.advance(trust.relays(), path, transport);
        if relay.is_some() && relay != trust.worked_relay {
            sites.update(|trust| trust.worked_relay = relay);
        }

        // Only a direct connection has a socket address to compare the announced ones with.
        let (Some(gateway), Some(Ok(socket))) = (connected, remote.map(str::parse)) else {
            self.address_check = None;
            return;
        };
        let subject = Subject { announced: trust.hub.gateways.clone(), gateway, socket };
        // The check starts again if the hub announces other addresses, or the connection has moved.
        self.address_check.take_if(|check| check.subject != subject);
        let check = self.address_check.get_or_insert_with(|| AddressCheck::new(subject));
        check.advance(transport).await;
        if let Some(address) = &check.findings.in_use
            && !trust.has_recorded(address)
        {
            sites.update(|trust| trust.record_address(address));
        }
    }

    /// Publishes the health of the site if a report is due. The caller passes the site's certificate as `connected`
    /// while this node is connected to the hub, and None otherwise.
    fn report_health(&mut self, connected: Option<&Certificate>) {
        let health = &self.federation.sites.health;
        let Some(site) = connected else {
            self.reports = Throttle::default();
            health.send_if_modified(|health| health.take().is_some());
            return;
        };
        let addresses = self.address_check.as_ref().map(|check| check.findings.clone()).unwrap_or_default();
        if let Some(present) = reports::observe(&self.setup.node, &addresses, site.is_member)
            && self.reports.is_due(&present, Instant::now())
        {
            health.send_replace(Some(present));
        }
    }

    /// The gateways with their addresses. A detour uses the bandwidth of another site's link, so it is tried only after
    /// a failure.
    fn gateways(&self, trust: &TrustState) -> Vec<Gateway> {
        let mut gateways = trust.gateways_to_dial();
        if self.needs_detour {
            for (id, detour) in self.setup.transport.detours() {
                if let Some(gateway) = gateways.iter_mut().find(|gateway| gateway.id == id.0) {
                    gateway.addresses.push(detour);
                }
            }
        }
        gateways
    }

    /// The gateways in the order in which this node tries them.
    ///
    /// The gateway that was connected last comes first. If none has been connected yet, an arbitrary byte of this
    /// node's endpoint id, which is its public key, selects the first gateway, so that the sites spread over the
    /// gateways.
    fn order<'g>(&self, gateways: &'g [Gateway]) -> Vec<(PeerId, &'g Gateway)> {
        let ids = gateways.iter().filter_map(|gateway| Some((PeerId(gateway.id[..].try_into().ok()?), gateway)));
        let mut order: Vec<_> = ids.collect();
        let own = usize::from(self.setup.node.status().endpoint.0[15]) % order.len().max(1);
        let first = order.iter().position(|(id, _)| Some(*id) == self.preferred).unwrap_or(own);
        order.rotate_left(first);
        order
    }

    /// Makes `wanted` the only gateways that this node dials.
    async fn dial(&mut self, wanted: PeerAddresses, peers: &[PeerDetail]) {
        for input in candidate_changes(Source::Membership, &self.candidates, &wanted) {
            self.federation.send(input).await;
        }
        self.candidates = wanted;
        for view in peers.iter().map(|peer| &peer.view).filter(|view| !self.candidates.contains_key(&view.peer)) {
            // Removing a candidate does not close its connection. So this loop closes it, unless the peer is still a
            // candidate for another reason, such as `--peer`.
            let is_unwanted = view.state == PeerState::Connected(Direction::Out) && view.sources.is_empty();
            if is_unwanted && self.federation.sites.is_gateway(&view.peer) && !self.is_hub() {
                self.setup.transport.leave_gateway(&view.peer);
            }
        }
    }

    fn is_hub(&self) -> bool {
        self.federation.sites.current().is_some_and(|state| state.trust.is_hub())
    }

    /// Asks the hub for the certificate of the site.
    async fn ask(&mut self, trust: &TrustState) {
        let Some(request) = &trust.request else { return };
        // The hub signs its time together with the nonce, so that nobody can replay an earlier time.
        let nonce = rand::random();
        let answer = self.setup.transport.ask_hub(&self.gateways(trust), &request.with_nonce(nonce)).await;
        let answer = self.learn(answer, nonce);
        let longest = if answer.is_temporary { MAX_PAUSE } else { MAX_PAUSE_AFTER_REFUSAL };
        let longest = longest * if self.setup.is_metered { METERED_FACTOR } else { 1 };
        let pause = Backoff::new(Duration::from_secs(1), longest).delay_after(self.attempts);
        self.attempts += 1;
        self.next_request_at = Instant::now() + with_jitter(pause, rand::random());
        self.apply(trust, answer).await;
    }

    /// Requests a new certificate for a machine that has neither a connection to a gateway nor a detour. Another site
    /// offers a detour only if the machine's certificate has the right to use that site's link, and a new certificate
    /// may add that right.
    ///
    /// The machine sends the request to the sites that a user has named as its peers, which pass it on to the hub. They
    /// require only the machine's *passport*: the credentials that it shows in a handshake, which contain its last
    /// certificate from the hub.
    async fn ask_through_peers(&mut self, trust: &TrustState, peers: &[PeerDetail]) {
        let named: Vec<&PeerView> = peers.iter().map(|peer| &peer.view).filter(|view| is_named_by_user(view)).collect();
        let (count, not_before) = self.indirect_requests;
        if named.is_empty() || Instant::now() < not_before {
            return;
        }
        let (Some(request), Some(passport)) = (&trust.request, trust.passport()) else { return };
        let to_site = |view: &&PeerView| Gateway { id: view.peer.0.to_vec(), addresses: view.addresses.clone() };
        let sites: Vec<Gateway> = named.iter().map(to_site).collect();
        let nonce = rand::random();
        let answer = self.setup.transport.ask_through(&sites, &request.with_nonce(nonce), &passport).await;
        let answer = self.learn(answer, nonce);
        // The pause starts at 5 seconds and triples with each request, because each request costs the other site a
        // handshake on its link.
        let longest = MAX_PAUSE_AFTER_REFUSAL * if self.setup.is_metered { METERED_FACTOR } else { 1 };
        self.indirect_requests =
            (count + 1, Instant::now() + longest.min(Duration::from_secs(5 * 3_u64.pow(count.min(8)))));
        let state = self.federation.sites.current();
        let has_new_certificate = state.is_some_and(|state| state.trust.certificate != trust.certificate);
        if has_new_certificate {
            // A peer sees the new certificate only in a new handshake.
            for view in &named {
                self.setup.transport.reconnect(&view.peer);
            }
        }
        // A temporary refusal is dropped, so that `self.refusal` keeps the result of the last direct request.
        if !answer.is_temporary {
            self.apply(trust, answer).await;
        }
    }

    /// Stores the certificate, the revocation list and the signed time of `answer`. Returns the answer, or a temporary
    /// refusal if its certificate is invalid.
    fn learn(&self, answer: Answer, nonce: Nonce) -> Answer {
        let sites = &self.federation.sites;
        if let Err(error) = sites.learn(&answer) {
            return Answer::later(error);
        }
        if let Some(state) = sites.current()
            && let hub = &state.trust.hub.lineage
            && let Some(time) = answer.time(nonce, hub)
            && !self.setup.node.has_time_server()
        {
            sites.hub_time.set(hub.first.clone(), Duration::from_secs(time));
        }
        answer
    }

    /// Acts on an answer that `learn` has stored. `trust` has the site's certificate from before that answer.
    async fn apply(&mut self, trust: &TrustState, mut answer: Answer) {
        let state = self.federation.sites.current();
        let site = state.as_ref().and_then(|state| state.trust.site());
        if answer.certificate.is_some()
            && let Some(site) = site
        {
            self.must_request = false;
            self.renewed = Some(Instant::now());
            self.refusal = None;
            if Some(&site) != trust.site().as_ref() {
                let days = site.not_after.saturating_sub(site.issued) / (24 * 3600);
                info!(site = site.name, days, may_order = site.may_order, "the hub has certified this site");
                self.federation.set_border(state.as_deref()).await;
                // This makes the engine dial at once, without the pause that earlier refusals have caused.
                self.federation.send(Input::NetworkChanged).await;
            }
        } else {
            // Any node at the gateway's address can send this text, and it goes into the log and the status.
            answer.refusal = printable(&answer.refusal).chars().take(MAX_REASON).collect();
            if self.refusal.as_ref().is_none_or(|last| last.refusal != answer.refusal) {
                warn!(reason = answer.refusal, "no certificate from the hub; the node asks again");
            }
            self.refusal = Some(Answer { notice: None, ..answer });
        }
    }
}

/// Orders the pods that hold the same documents: stores first, then by endpoint id. The lowest one connects the site.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_sidecar: bool,
    id: PeerId,
}

impl Rank {
    fn new(pod: &str, id: PeerId) -> Self {
        Self { is_sidecar: !pod.starts_with(peat_names::STORE_PREFIX), id }
    }

    /// None unless `peer` is a connected pod of this cluster that is able to connect it to a hub.
    fn of_peer(peer: &PeerDetail) -> Option<Self> {
        let link = peer.link.as_ref()?;
        let svid = link.certificate.as_ref()?;
        if !link.capabilities.has(Capability::Sites) || svid.origin != Origin::OwnSite || svid.is_of_member() {
            return None;
        }
        let pod = svid.spiffe_id.rsplit('/').next()?;
        Some(Self::new(pod, peer.view.peer))
    }
}

/// The gateways that the engine should dial: only the connected one, or else those that have failed and the next one.
fn gateways_to_try<'o, 'g>(order: &'o [(PeerId, &'g Gateway)], peers: &[PeerDetail]) -> &'o [(PeerId, &'g Gateway)] {
    if let Some(connected) = order.iter().find(|(id, _)| is_connected(peers, id)) {
        return std::slice::from_ref(connected);
    }
    // Gateways that have failed stay candidates, so that the engine keeps their backoff.
    let failed = order.iter().take_while(|(id, _)| last_failure(peers, id).is_some()).count();
    &order[..order.len().min(failed + 1)]
}

fn view_of<'p>(peers: &'p [PeerDetail], id: &PeerId) -> Option<&'p PeerView> {
    peers.iter().map(|peer| &peer.view).find(|view| view.peer == *id)
}

fn is_connected(peers: &[PeerDetail], id: &PeerId) -> bool {
    view_of(peers, id).is_some_and(|view| view.connected.is_some())
}

fn last_failure(peers: &[PeerDetail], id: &PeerId) -> Option<String> {
    view_of(peers, id)?.last_failure.clone()
}

/// Whether `--peer` or `ConnectPeer` names the peer.
fn is_named_by_user(view: &PeerView) -> bool {
    view.sources.iter().any(|source| matches!(source, Source::Flag | Source::Api))
}
