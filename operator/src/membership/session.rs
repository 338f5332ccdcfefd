//! The session of a joined node.
//!
//! The operator sends certificates, peers and revocations. The node sends the state of its connections and its
//! disk, and the revoked peers that it refused. It may also send changed addresses, but nodes of this release never do.
//!
//! When a revoked node joins again, the operator tells only the nodes that should dial it. Any other node refuses its
//! first connection, reports that in a [`TurnedAway`](wire::TurnedAway), gets a
//! [`Reinstatement`](wire::Reinstatement), and accepts the next connection. This costs one report per dialled node
//! instead of a message to the whole mesh. It also works after a restart of the operator, which forgets revocations.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use jiff::Timestamp;
use peat_federation::Message as _;
use peat_operator_core::discovery::{Peer, Peers, diff};
use peat_operator_core::disk::DiskPressure;
use peat_operator_core::identity::{CertificateRequest, renewal_delay};
use peat_operator_core::memory::MemoryPressure;
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::EndpointId;
use peat_operator_core::peer::status::{condition::OF_LINKS, document_format, of_links, restricted};
use peat_proto::membership as wire;
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::addresses::NodeAddresses;
use super::context::Context;
use super::error::JoinError;
use super::federation;
use super::hello::ProtocolError;
use super::site_statuses::SiteStatuses;
use super::store::StoreSession;
use super::stream::{Outbound, Stream};
use super::token::TokenSubject;
use crate::authority::{CertificateAuthority, issue_svid};
use crate::error::ErrorChain;
use crate::metrics::Metrics;
use crate::peers::{CloseReason, RevocationCursor, SessionGuard, Subscription, peat_peer};
use crate::reflector::Uid;

/// Delay before changes of the mesh are sent, to combine those of a rollout into a few messages.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Longest delay of a revocation for each member of the mesh, unless the node is a neighbour of the revoked one. All
/// nodes need it, and this bounds the messages per second.
const REVOCATION_DELAY: Duration = Duration::from_millis(2);
/// Keys in one message. A stream keeps a buffer as large as its largest messages.
const KEYS_PER_REVOCATION: usize = 100;
/// How long a node may be without a connection to any of its peers, before its PeatPeer says so.
const LINK_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which the session of a store looks whether it is to hand over its data.
const STORE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A radio silence lasts up to so much longer than its end.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Messages that a node may send at once. After that it may send one per second.
const MAX_BURST: u32 = 30;

/// A node that has joined.
pub(super) struct Member {
    pub(super) endpoint_id: EndpointId,
    pub(super) subject: TokenSubject,
    pub(super) version: String,
    pub(super) zone: Option<String>,
    /// The UID of the PeatMesh, which may differ from the mesh id in the hello.
    pub(super) mesh_uid: Uid,
}

/// A new certificate, what the node verifies others by, and the time of the next renewal.
struct NewCertificate {
    renewal: wire::Renewal,
    renew_at: Instant,
}

/// The session of a joined node.
pub(super) struct Session {
    context: Context,
    guard: SessionGuard,
    member: Member,
    changes: Subscription,
    sent_peers: Peers,
    sent_expects_peers: bool,
    /// The last [`trust_hash`], and a hash of the place among hub and sites.
    sent_trust: u64,
    sent_federation: u64,
    /// When the PeatPeer is to say that each of [`OF_LINKS`] is false. `None` while it is not.
    link_deadlines: [Option<Instant>; 2],
    is_uncovered: bool,
    has_refused_writes: bool,
    /// As in [`wire::StorageState`].
    document_format: u32,
    pressure: Option<DiskPressure>,
    memory: Option<MemoryPressure>,
    /// `None` unless the node is a store.
    store: Option<StoreSession>,
    sent_revocations: RevocationCursor,
    /// When to send the revocations since then. `None` if there are none.
    revoke_at: Option<Instant>,
    renew_at: Instant,
    /// When to look whether a radio silence has ended. `None` unless the node was sent one with an end.
    check_silence_at: Option<Instant>,
    rate_limit: RateLimit,
    gauges: StreamGauges,
}

impl Session {
    /// Issues the first certificate, and sends it with the current peers.
    pub(super) async fn open(
        context: Context,
        stream: &Stream,
        guard: SessionGuard,
        member: Member,
        mesh: &ValidatedMesh,
    ) -> Result<Self, JoinError> {
        // Before authority and directory are read, so that a later change is not missed.
        let changes = context.caches.directory.subscribe(&member.mesh_uid, member.endpoint_id);
        let authority = authority(&context, mesh).await?;
        let NewCertificate { renewal, renew_at } = issue(&context, &authority, &member, mesh)?;
        let wire::Renewal { certificate, trust_bundle, pod_rights } = renewal;
        let check_silence_at = next_silence_check(mesh);
        let federation = federation::state(mesh, &authority);
        let sent_federation = hash(&federation);
        let (peers, expects_peers) = select_peers(&context, &member, mesh);
        let joined = wire::Joined {
            certificate,
            trust_bundle,
            peers: peers.values().map(to_wire).collect(),
            expiry_grace_seconds: mesh.expiry_grace.as_secs(),
            expects_peers,
            federation,
            pod_rights,
        };
        stream.outbound.send(Response::Joined(joined)).await?;
        tracing::debug!(endpoint = ?member.endpoint_id, pod = member.subject.pod_uid, "a node joined");
        let gauges = StreamGauges::new(Arc::clone(&context.metrics));
        let rate_limit = RateLimit::new();
        let store = StoreSession::of(mesh, &member.subject.pod);
        let mut session = Self {
            context,
            guard,
            member,
            changes,
            sent_peers: peers,
            sent_expects_peers: expects_peers,
            sent_trust: trust_hash(&authority, mesh),
            sent_federation,
            check_silence_at,
            link_deadlines: [None; 2],
            is_uncovered: false,
            has_refused_writes: false,
            document_format: 0,
            pressure: None,
            memory: None,
            store,
            sent_revocations: RevocationCursor::default(),
            revoke_at: None,
            renew_at,
            rate_limit,
            gauges,
        };
        session.send_revocations(&stream.outbound).await?;
        Ok(session)
    }

    /// Serves the stream. Returns `Ok` if the node disconnected, else the reason why the operator closes the stream.
    ///
    /// Rare requests to the API server are boxed, or each session would hold memory for them all the time.
    pub(super) async fn serve(mut self, stream: &mut Stream) -> Result<(), JoinError> {
        let stop = self.context.stop.clone();
        loop {
            if let Some(store) = &mut self.store
                && let Some(drain) = store.next_request(&self.context.caches, &self.member.mesh_uid)
            {
                stream.outbound.send(Response::Drain(drain)).await?;
            }
            self.track_link().await;
            let link_deadline =
                self.link_deadlines.into_iter().flatten().filter(|deadline| *deadline > Instant::now()).min();
            tokio::select! {
                () = sleep_until(link_deadline.unwrap_or(self.renew_at)), if link_deadline.is_some() => {}
                () = sleep(STORE_POLL_INTERVAL), if self.store.is_some() => {
                    // The store waits for an older volume. What ends that wait does not always wake the session.
                    if self.sent_expects_peers {
                        self.send_changes(&stream.outbound).await?;
                    }
                }
                () = stop.cancelled() => return Err(JoinError::ShuttingDown),
                reason = self.guard.closed() => return Err(match reason {
                    CloseReason::Deleted => JoinError::PodDeleted,
                    CloseReason::Replaced => JoinError::Replaced,
                }),
                () = stream.outbound.closed() => return Ok(()),
                received = stream.inbound.message() => match received {
                    Ok(Some(request)) => self.receive(&stream.outbound, request.message).await?,
                    Ok(None) | Err(_) => return Ok(()),
                },
                Ok(()) = self.changes.revocations.changed(), if self.revoke_at.is_none() => {
                    let members = u32::try_from(*self.changes.revocations.borrow()).unwrap_or(u32::MAX);
                    let delay = (REVOCATION_DELAY * members).mul_f64(rand::random_range(0.5..1.0));
                    self.revoke_at = Some(Instant::now() + DEBOUNCE + delay);
                }
                () = sleep_until(self.revoke_at.unwrap_or(self.renew_at)), if self.revoke_at.is_some() => {
                    self.send_revocations(&stream.outbound).await?;
                }
                () = self.changes.peers.notified() => {
                    // The change may be the end of this very pod.
                    if timeout(DEBOUNCE, self.guard.closed()).await.is_ok() { continue }
                    // Before the directory is read, so that only a later change wakes the stream again.
                    self.changes.peers.notified().now_or_never();
                    self.send_revocations(&stream.outbound).await?;
                    self.send_changes(&stream.outbound).await?;
                    Box::pin(self.follow_authority(&stream.outbound)).await?;
                }
                () = sleep_until(self.check_silence_at.unwrap_or(self.renew_at)), if self.check_silence_at.is_some() => {
                    Box::pin(self.follow_authority(&stream.outbound)).await?;
                }
                () = sleep_until(self.renew_at) => self.renew_certificate(&stream.outbound).await?,
            }
        }
    }

    /// Keeps the conditions of the PeatPeer current that follow from what the node reports. Only this replica knows that.
    ///
    /// A node that connects in time causes no write.
    async fn track_link(&mut self) {
        let Self { context: Context { caches, client, .. }, member, gauges, sent_peers, .. } = self;
        let Some(is_isolated) = gauges.is_isolated else { return };
        let lacks = [is_isolated && caches.directory.has_staying(&member.mesh_uid, sent_peers), self.is_uncovered];
        for (deadline, lacks) in self.link_deadlines.iter_mut().zip(lacks) {
            *deadline = lacks.then(|| deadline.unwrap_or_else(|| Instant::now() + LINK_TIMEOUT));
        }
        for record in caches.peers.by_index(&member.subject.pod_uid) {
            let before = OF_LINKS.map(|condition| record.is_unmet(condition));
            let unmet = std::array::from_fn(|at| {
                self.link_deadlines[at].is_some_and(|end| before[at] || end <= Instant::now())
            });
            let mut conditions = of_links(unmet);
            conditions.extend(self.pressure.map(DiskPressure::condition));
            conditions.extend(self.memory.map(MemoryPressure::condition));
            conditions.extend(document_format(self.document_format));
            let mesh = caches.valid_mesh(&member.mesh_uid).ok();
            if let Some(rule) = mesh.as_ref().and_then(|mesh| member.subject.pod.restriction(&mesh.pod_rights)) {
                conditions.extend(restricted(rule, self.has_refused_writes));
            }
            if let Some(store) = &self.store {
                conditions.extend(store.conditions(mesh.as_deref()));
            }
            if let Err(error) = peat_peer::set_reported(client, &record, conditions).await {
                tracing::warn!(peer = record.name, error = %ErrorChain(&error), "cannot write the conditions of a PeatPeer");
            }
        }
    }

    /// Sends the revocations since the last call.
    async fn send_revocations(&mut self, outbound: &Outbound) -> Result<(), JoinError> {
        self.changes.revocations.mark_unchanged();
        let (revoked, cursor) =
            self.context.caches.directory.revoked_since(&self.member.mesh_uid, self.sent_revocations);
        self.sent_revocations = cursor;
        self.revoke_at = None;
        for keys in revoked.chunks(KEYS_PER_REVOCATION) {
            outbound.send(Response::Revocation(wire::Revocation { endpoint_ids: to_bytes(keys) })).await?;
        }
        Ok(())
    }

    /// Sends the changed peers since the last call.
    async fn send_changes(&mut self, outbound: &Outbound) -> Result<(), JoinError> {
        let (peers, expects_peers) = select_peers(&self.context, &self.member, &*self.mesh()?);
        let changes = diff(&self.sent_peers, &peers);
        if changes.is_empty() && expects_peers == self.sent_expects_peers {
            return Ok(());
        }
        let message = wire::PeerDelta {
            upserted: changes.upserted.iter().map(to_wire).collect(),
            removed: to_bytes(&changes.removed),
            expects_peers,
        };
        outbound.send(Response::Peers(message)).await?;
        self.sent_peers = peers;
        self.sent_expects_peers = expects_peers;
        Ok(())
    }

    /// Sends a new trust bundle, new rights of pods, and changes of hub and sites.
    async fn follow_authority(&mut self, outbound: &Outbound) -> Result<(), JoinError> {
        let mesh = self.mesh()?;
        let authority = authority(&self.context, &mesh).await?;
        if trust_hash(&authority, &mesh) != self.sent_trust {
            self.renew_certificate(outbound).await?;
        }
        self.check_silence_at = next_silence_check(&mesh);
        let federation = federation::state(&mesh, &authority);
        if std::mem::replace(&mut self.sent_federation, hash(&federation)) != self.sent_federation {
            outbound.send(Response::Federation(federation.unwrap_or_default())).await?;
        }
        Ok(())
    }

    async fn renew_certificate(&mut self, outbound: &Outbound) -> Result<(), JoinError> {
        let mesh = self.mesh()?;
        let authority = Box::pin(authority(&self.context, &mesh)).await?;
        let NewCertificate { renewal, renew_at } = issue(&self.context, &authority, &self.member, &mesh)?;
        self.renew_at = renew_at;
        self.sent_trust = trust_hash(&authority, &mesh);
        outbound.send(Response::Renewal(renewal)).await
    }

    async fn receive(&mut self, outbound: &Outbound, request: Option<Request>) -> Result<(), JoinError> {
        let pod = &self.member.subject.pod;
        let as_store = || self.store.as_ref().and_then(|_| self.mesh().ok());
        // A gateway waits for each answer, and must not lose its stream because many sites ask.
        if let Some(Request::SiteRequest(site)) = &request
            && let Some(mesh) = as_store()
        {
            let answer = Box::pin(federation::answer(&self.context, &mesh, site)).await;
            return outbound.send(Response::SiteAnswer(answer)).await;
        }
        if self.store.is_some()
            && let Some(Request::Deliveries(update)) = request.as_ref()
        {
            return Box::pin(self.answer_deliveries(outbound, &update.json)).await;
        }
        if !self.rate_limit.allows(Instant::now()) {
            return Err(JoinError::TooManyMessages(MAX_BURST));
        }
        match request {
            Some(Request::Addresses(update)) => self.update_addresses(update).await,
            Some(Request::Link(wire::LinkState { connected_peers, uncovered, storage })) => {
                self.pressure = storage.as_ref().and_then(|storage| match storage.pressure() {
                    wire::DiskPressure::Unspecified | wire::DiskPressure::NearlyFull if storage.damaged => {
                        Some(DiskPressure::Damaged)
                    }
                    wire::DiskPressure::Unspecified => None,
                    wire::DiskPressure::NearlyFull => Some(DiskPressure::NearlyFull),
                    wire::DiskPressure::Full => Some(DiskPressure::Full),
                    wire::DiskPressure::Exhausted => Some(DiskPressure::Exhausted),
                });
                self.memory = storage.as_ref().and_then(|storage| match storage.memory() {
                    wire::MemoryPressure::Unspecified => None,
                    wire::MemoryPressure::NearlyFull => Some(MemoryPressure::NearlyFull),
                    wire::MemoryPressure::Oversized => Some(MemoryPressure::Oversized),
                    wire::MemoryPressure::Full => Some(MemoryPressure::Full),
                });
                self.has_refused_writes = storage.as_ref().is_some_and(|storage| storage.refused_writes);
                self.document_format = storage.as_ref().map_or(0, |storage| storage.document_format);
                if let Some(store) = &mut self.store {
                    store.receive(storage);
                }
                self.is_uncovered = uncovered;
                self.gauges.set_connected_peers(connected_peers);
                Ok(())
            }
            Some(Request::TurnedAway(refused)) => self.answer_turned_away(outbound, refused).await,
            Some(Request::HubNews(news)) => {
                Ok(Box::pin(federation::store_news(&self.context, &*self.mesh()?, &news.answer)).await?)
            }
            Some(Request::HubLink(link)) => {
                let mesh = self.mesh()?;
                if pod.restriction(&mesh.pod_rights).is_none() {
                    Box::pin(federation::write_hub_link(&self.context, &mesh, &pod.name, link)).await;
                }
                Ok(())
            }
            Some(Request::SiteLinks(links)) => {
                if let Some(statuses) = self.site_statuses() {
                    statuses.set_links(links);
                }
                Ok(())
            }
            Some(Request::SiteReports(reports)) => {
                if let Some(statuses) = self.site_statuses() {
                    statuses.add_health(reports);
                }
                Ok(())
            }
            Some(Request::Evidence(evidence)) if self.store.is_some() => {
                Ok(Box::pin(federation::store_evidence(&self.context, &*self.mesh()?, evidence)).await?)
            }
            // Only stores are gateways.
            Some(Request::SiteRequest(_) | Request::Evidence(_) | Request::Deliveries(_)) => Ok(()),
            Some(Request::Hello(_) | Request::Proof(_)) => Err(ProtocolError::Repeated.into()),
            // A message that only a newer version of the protocol has.
            None => Ok(()),
        }
    }

    /// None unless the node is a store.
    fn site_statuses(&mut self) -> Option<&SiteStatuses> {
        let Member { mesh_uid, subject, .. } = &self.member;
        let start = || SiteStatuses::start(self.context.clone(), mesh_uid.clone(), subject.pod.name.clone());
        Some(self.store.as_mut()?.sites.get_or_insert_with(start))
    }

    async fn answer_deliveries(&mut self, outbound: &Outbound, update: &[u8]) -> Result<(), JoinError> {
        let mesh = self.mesh()?;
        let authority = authority(&self.context, &mesh).await?;
        let (Context { client, caches, .. }, Some(store)) = (&self.context, &mut self.store) else { return Ok(()) };
        let context = crate::deliveries::Context { client, caches, mesh: &mesh, authority: &authority };
        let update = serde_json::from_slice(update).unwrap_or_default();
        let tasks = store.deliveries.get_or_insert_default().answer(context, store.ordinal, update).await;
        let json = serde_json::to_vec(&tasks).unwrap_or_default();
        outbound.send(Response::Deliveries(wire::Deliveries { json })).await
    }

    /// Tells the node which of the revoked peers that it refused are members again. Ignores invalid IDs.
    async fn answer_turned_away(&self, outbound: &Outbound, refused: wire::TurnedAway) -> Result<(), JoinError> {
        let refused = refused.endpoint_ids.into_iter().filter_map(|id| id.try_into().ok().map(EndpointId)).collect();
        let members = self.context.caches.directory.retain_members(&self.member.mesh_uid, refused);
        if members.is_empty() {
            return Ok(());
        }
        outbound.send(Response::Reinstatement(wire::Reinstatement { endpoint_ids: to_bytes(&members) })).await
    }

    /// Verifies new addresses like those of the handshake, and writes them into the PeatPeer.
    async fn update_addresses(&self, update: wire::AddressUpdate) -> Result<(), JoinError> {
        let addresses = NodeAddresses::parse(&update.addresses, update.relay_url)?;
        let pod = self.context.caches.pods.get(&self.member.subject.pod_uid).ok_or(JoinError::PodDeleted)?;
        addresses.verify(&pod)?;
        let peer = addresses.to_peer(self.member.endpoint_id, self.context.caches.zone_of(&pod));
        let client = &self.context.client;
        let mesh = self.mesh()?;
        Box::pin(peat_peer::register(client, &pod, &mesh, &peer, &self.member.version, None)).await?;
        Ok(())
    }

    /// Fails also if the mesh was deleted.
    fn mesh(&self) -> Result<Arc<ValidatedMesh>, JoinError> {
        self.context.caches.valid_mesh(&self.member.mesh_uid).map_err(JoinError::InvalidMesh)
    }
}

/// Call it before the state is read, so that an end in between is not missed. The clock may be set, so no timer can
/// wait for the end itself.
fn next_silence_check(mesh: &ValidatedMesh) -> Option<Instant> {
    federation::has_timed_silence(mesh).then(|| Instant::now() + SILENCE_CHECK_INTERVAL)
}

async fn authority(context: &Context, mesh: &ValidatedMesh) -> Result<Arc<CertificateAuthority>, JoinError> {
    Ok(context.authorities.get(mesh, context.caches.authority_version(&mesh.uid.0).as_deref()).await?)
}

/// A session keeps this instead of what it has sent.
fn hash(value: &impl std::hash::Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// If this changes, every node gets a new certificate.
fn trust_hash(authority: &CertificateAuthority, mesh: &ValidatedMesh) -> u64 {
    hash(&(authority.bundle_der(), mesh.pod_rights.encode_to_vec()))
}

fn issue(
    context: &Context,
    authority: &CertificateAuthority,
    member: &Member,
    mesh: &ValidatedMesh,
) -> Result<NewCertificate, JoinError> {
    let now = Timestamp::now();
    let issued_at = SystemTime::from(now);
    let ca_not_after = SystemTime::from(authority.signer_not_after(now));
    let request = CertificateRequest::new(mesh, &member.subject.pod, member.endpoint_id, issued_at, ca_not_after)?;
    let lifetime = request.not_after.duration_since(issued_at).unwrap_or_default();
    let certificate = issue_svid(authority, &request, now)?;
    context.metrics.certificate();
    let pod_rights = mesh.pod_rights.encode_to_vec();
    Ok(NewCertificate {
        renewal: wire::Renewal { certificate, trust_bundle: authority.bundle_der(), pod_rights },
        renew_at: Instant::now() + renewal_delay(lifetime, rand::random()),
    })
}

/// The peers that the node dials, and whether it should wait for further ones.
fn select_peers(context: &Context, member: &Member, mesh: &ValidatedMesh) -> (Peers, bool) {
    let directory = &context.caches.directory;
    let Member { mesh_uid, endpoint_id, zone, .. } = member;
    // Before the peers, which then include one that is not expected any more.
    let store = StoreSession::of(mesh, &member.subject.pod);
    let awaits_volume = store.is_some_and(|store| context.caches.stores(mesh).awaited_store(store.ordinal).is_some());
    let expects_peers = awaits_volume || directory.expects_peers(mesh_uid, *endpoint_id, mesh.persistence.is_some());
    (directory.peers_for(mesh_uid, *endpoint_id, zone.as_deref(), mesh.peers_per_node), expects_peers)
}

fn to_bytes(ids: &[EndpointId]) -> Vec<Vec<u8>> {
    ids.iter().map(|id| id.0.to_vec()).collect()
}

fn to_wire(peer: &Peer) -> wire::Peer {
    let Peer { id, addresses, relay_url, zone: _ } = peer.clone();
    wire::Peer { endpoint_id: id.0.to_vec(), addresses, relay_url: relay_url.unwrap_or_default() }
}

/// A token bucket of [`MAX_BURST`] messages that refills by one per second.
struct RateLimit {
    tokens: u32,
    refilled_at: Instant,
}

impl RateLimit {
    fn new() -> Self {
        Self { tokens: MAX_BURST, refilled_at: Instant::now() }
    }

    /// Takes a token. Returns false if there is none.
    fn allows(&mut self, now: Instant) -> bool {
        let seconds = now.duration_since(self.refilled_at).as_secs();
        if seconds > 0 {
            self.refilled_at = now;
            self.tokens = self.tokens.saturating_add(u32::try_from(seconds).unwrap_or(MAX_BURST)).min(MAX_BURST);
        }
        let is_allowed = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        is_allowed
    }
}

/// Counts the stream in the gauges of the operator until it is dropped.
struct StreamGauges {
    metrics: Arc<Metrics>,
    /// `None` until the node has reported its connections.
    is_isolated: Option<bool>,
}

impl StreamGauges {
    fn new(metrics: Arc<Metrics>) -> Self {
        metrics.add_streams(1);
        Self { metrics, is_isolated: None }
    }

    fn set_connected_peers(&mut self, connected_peers: u32) {
        let is_isolated = connected_peers == 0;
        self.metrics.add_isolated(i64::from(is_isolated) - i64::from(self.is_isolated == Some(true)));
        self.is_isolated = Some(is_isolated);
    }
}

impl Drop for StreamGauges {
    fn drop(&mut self) {
        self.metrics.add_streams(-1);
        self.metrics.add_isolated(-i64::from(self.is_isolated == Some(true)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn node_may_send_one_message_per_second_after_a_burst() {
        let mut limit = RateLimit::new();
        let start = Instant::now();
        assert!((0..MAX_BURST).all(|_| limit.allows(start)));
        assert!(!limit.allows(start));
        assert!(limit.allows(start + Duration::from_secs(1)));
        assert!(!limit.allows(start + Duration::from_secs(1)));
    }
}
