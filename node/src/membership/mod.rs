//! Membership in a mesh that an operator manages.
//!
//! The node keeps one `Membership.Join` stream to the operator open. It passes certificates to the transport, and dial
//! candidates and revocations to the engine. While the operator is unreachable, it uses the last state that it
//! received: a restarted container loads it from a file beside its key. A new pod has no certificate and no peers until
//! the operator answers.

mod hub_link;
mod metrics;
mod mounts;
mod revocations;
mod session;
mod site_links;
mod sites;
mod state;
mod storage;

pub use metrics::MembershipMetrics;

use crate::config::ManagedMesh;
use crate::federation::Federation;
use metrics::JoinState;
use peat_backoff::Backoff;
use peat_federation::{Message as _, PodRights};
use peat_files::x509;
use peat_node_core::event::{Input, PeerAddresses, Source, candidate_changes};
use peat_node_core::ids::PeerId;
use peat_node_identity::Identity;
use peat_node_identity::site_state::rights_of_pod;
use peat_node_messages::Message;
use peat_node_service::handle::NodeHandle;
use peat_node_transport::certificate::TrustBundle;
use peat_node_transport::{IssuedCertificate, MeshCredentials};
use rand::Rng as _;
use session::{Credentials, Session, SessionError, Update};
use state::MeshState;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// First delay between two attempts to join. It is short, because the operator answers UNAVAILABLE for a moment if it
/// has not yet seen the pod's IP.
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(20);

/// An attempt that lasted this long, with or without an open stream, resets the backoff.
const RESET_BACKOFF_AFTER: Duration = Duration::from_secs(10);

/// Of equal errors in a row, one of this many is logged, beginning with the first.
const LOG_EVERY: u32 = 30;

/// The membership of this node.
#[derive(Debug)]
pub struct Membership {
    /// The pod and its mesh.
    pub managed: ManagedMesh,
    /// Folder of the key, where the state is saved too.
    pub key_dir: PathBuf,
    /// The key of this node.
    pub identity: Identity,
    /// UDP port at which the transport accepts connections.
    pub port: u16,
    /// URL of the relay.
    pub relay: Option<String>,
    /// Receives certificates and revocations.
    pub credentials: Arc<MeshCredentials>,
    /// Receives dial candidates and revocations.
    pub messages: mpsc::Sender<Message>,
    /// For the number of connected peers.
    pub node: NodeHandle,
    /// True once the driver has the peers of this node, from the operator or from the saved state, unless the operator
    /// expects more.
    pub peers_known: watch::Sender<bool>,
    /// What a store with a registry has to send.
    pub(crate) deliveries: crate::deliveries::Requests,
    /// Counters and gauges.
    pub metrics: Arc<MembershipMetrics>,
}

impl Membership {
    fn federation(&self) -> Federation {
        Federation { sites: Arc::clone(&self.credentials.sites), messages: self.messages.clone() }
    }

    /// Runs until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(async {
            let state = self.restore().await;
            self.stay_joined(state).await;
        })
        .await;
    }

    /// Applies the state that was saved before a restart, if its certificate is valid for this node.
    async fn restore(&self) -> Option<MeshState> {
        let saved = MeshState::load(&self.key_dir, now()).filter(|state| state.mesh_id == self.managed.mesh_id);
        let state = match saved {
            Some(state) if self.install_certificate(&state).await => state,
            Some(_) | None => {
                self.metrics.set_state(JoinState::Waiting);
                let mesh = &self.managed.mesh_name;
                warn!(%mesh, "no certificate yet: the node has no peers until the operator issues one");
                return None;
            }
        };
        self.metrics.set_state(JoinState::Detached);
        let mut peers = mounts::read_bootstrap_peers(&self.managed);
        peers.remove(&self.identity.id());
        // Only the operator can lift a revocation. Others may be able to write the ConfigMap.
        peers.retain(|peer, _| !state.revocations.contains(peer));
        peers.extend(state.peers.clone());
        info!(peers = peers.len(), "using the certificate and peers from before the restart");
        self.apply_revocations(&BTreeSet::new(), &state.revocations.peers()).await;
        self.apply_candidates(&PeerAddresses::new(), &peers).await;
        self.peers_known.send_replace(true);
        // With the peers of the ConfigMap, so that the operator's next list replaces them too.
        Some(MeshState { peers, ..state })
    }

    async fn stay_joined(&self, mut state: Option<MeshState>) {
        let mut retry = Retry::default();
        loop {
            let started = Instant::now();
            let mut has_joined = false;
            // Every attempt and every session ends with an error.
            let error = match Session::open(self).await {
                Ok((session, joined)) => {
                    has_joined = true;
                    self.metrics.count_join("ok");
                    self.metrics.set_state(JoinState::Joined);
                    info!(mesh = %self.managed.mesh_name, "joined the mesh");
                    self.follow(session, joined, &mut state).await
                }
                Err(error) => error,
            };
            self.metrics.count_join(error.code());
            let is_waiting = !self.credentials.is_issued();
            self.metrics.set_state(if is_waiting { JoinState::Waiting } else { JoinState::Detached });
            let (backoff, is_logged) = retry.after(error.code(), has_joined, started.elapsed());
            if is_logged {
                let error: &dyn std::error::Error = &error;
                warn!(error, waiting_for_certificate = is_waiting, "not joined to the operator; the node tries again");
            }
            // A statement of its own: the generator is not `Send`, so it must not live across the await.
            let delay = rand::rng().random_range(backoff / 2..=backoff);
            tokio::time::sleep(delay).await;
        }
    }

    /// Applies updates until the stream ends.
    async fn follow(&self, mut session: Session, mut update: Update, state: &mut Option<MeshState>) -> SessionError {
        loop {
            if session.expects_peers {
                self.send(Input::ExpectPeers(true)).await;
            }
            self.apply(state, update).await;
            let Some(named) = state.as_ref().map(|state| state.peers.keys().copied().collect()) else {
                // This node has refused its first certificate. With an earlier one, it would go on.
                return SessionError::InvalidCertificate;
            };
            // After the update, so that the driver has a peer that was expected by the time that it is not any more.
            self.send(Input::ExpectPeers(session.expects_peers)).await;
            self.peers_known.send_replace(!session.expects_peers);
            update = match session.next(&named).await {
                Ok(update) => update,
                Err(error) => return error,
            };
        }
    }

    /// Installs a new certificate, saves the state after `update`, and passes the differences to the transport and the
    /// engine. Ignores an update whose certificate is not valid for this node.
    async fn apply(&self, state: &mut Option<MeshState>, update: Update) {
        let Some(next) = MeshState::after(state.as_ref(), update, &self.managed.mesh_id, now()) else { return };
        let has_certificate = state.as_ref().is_some_and(|old| old.credentials == next.credentials);
        if !has_certificate && !self.install_certificate(&next).await {
            return;
        }
        if let Err(error) = next.save(&self.key_dir) {
            let error: &dyn std::error::Error = &error;
            warn!(error, "cannot save the membership: after a restart this node depends on the operator");
        }
        let (peers, revoked) = state.take().map(|old| (old.peers, old.revocations.peers())).unwrap_or_default();
        self.apply_revocations(&revoked, &next.revocations.peers()).await;
        self.apply_candidates(&peers, &next.peers).await;
        *state = Some(next);
    }

    /// Passes the certificate to the transport if it is valid for this node and mesh, and the rights of this pod to the
    /// engine. Returns whether it is valid.
    async fn install_certificate(&self, state: &MeshState) -> bool {
        let Credentials { certificate, trust_bundle, pod_rights } = &state.credentials;
        let (trust_bundle, rejected) = TrustBundle::load(trust_bundle.iter().map(Vec::as_slice));
        for (position, reason) in rejected {
            warn!(position, %reason, "ignoring a CA from the operator");
        }
        let Some((not_before, not_after)) = x509::validity(certificate) else {
            warn!("ignoring the certificate from the operator: it cannot be read");
            return false;
        };
        // An expired certificate is installed too, because peers may accept it for a grace period. So it is verified
        // for a time at which it is valid. `clamp` would panic if the certificate ended before it began.
        let valid_time = now().clamp(not_before, not_after.max(not_before));
        let id = self.identity.id();
        let mesh_id = &self.managed.mesh_id;
        let own = match trust_bundle.verify(certificate, &id, mesh_id, valid_time, Duration::ZERO) {
            Ok(own) => own,
            Err(error) => {
                warn!(%error, "ignoring the certificate from the operator: it is not valid for this node");
                return false;
            }
        };
        let Ok(pod_rights) = PodRights::decode(&pod_rights[..]) else {
            warn!("ignoring the certificate from the operator: the rights of pods cannot be read");
            return false;
        };
        self.send(Input::PodRights(pod_rights.restriction_of_id(&own.spiffe_id).map(rights_of_pod))).await;
        self.metrics.set_certificate_expiry(not_after);
        self.credentials.install(IssuedCertificate {
            certificate: certificate.clone(),
            trust_bundle,
            expiry_grace: state.expiry_grace,
            is_restricted: own.is_restricted,
            pod_rights,
        });
        true
    }

    /// Passes the difference between two sets of revoked peers to the transport and the engine.
    ///
    /// The engine must accept every connection that the transport accepts: otherwise it would close one that both sides
    /// have just authenticated. So a peer is reinstated in the engine first, and revoked in the transport first. The
    /// engine then closes the connections of the revoked peer.
    async fn apply_revocations(&self, before: &BTreeSet<PeerId>, after: &BTreeSet<PeerId>) {
        let reinstated: BTreeSet<PeerId> = before.difference(after).copied().collect();
        if !reinstated.is_empty() {
            self.send(Input::Reinstate { peers: reinstated.clone() }).await;
            self.credentials.reinstate(&reinstated);
        }
        let revoked: BTreeSet<PeerId> = after.difference(before).copied().collect();
        if !revoked.is_empty() {
            self.credentials.revoke(revoked.iter().copied());
            self.send(Input::Revoke { peers: revoked }).await;
        }
    }

    async fn apply_candidates(&self, before: &PeerAddresses, after: &PeerAddresses) {
        for input in candidate_changes(Source::Membership, before, after) {
            self.send(input).await;
        }
    }

    async fn send(&self, input: Input) {
        // Fails only when the driver has stopped, and with it the node.
        let _ = self.messages.send(Message::Event(input)).await;
    }
}

/// The failures since the last long attempt or session.
#[derive(Debug, Default)]
struct Retry {
    /// Doublings of the backoff.
    doublings: u32,
    last_code: &'static str,
    /// Errors with this code in a row.
    repeated: u32,
}

impl Retry {
    /// Returns the backoff after an error, and whether the error is logged. `has_joined`: whether a session was open.
    fn after(&mut self, code: &'static str, has_joined: bool, lasted: Duration) -> (Duration, bool) {
        if lasted >= RESET_BACKOFF_AFTER {
            self.doublings = 0;
            // The end of a session is news, also if the one before ended alike. Attempts that time out are not.
            if has_joined {
                self.repeated = 0;
            }
        }
        if code != self.last_code {
            self.last_code = code;
            self.repeated = 0;
        }
        let delay = Backoff::new(MIN_BACKOFF, MAX_BACKOFF).delay_after(self.doublings);
        let is_logged = self.repeated.is_multiple_of(LOG_EVERY);
        self.doublings = self.doublings.saturating_add(1);
        self.repeated = self.repeated.wrapping_add(1);
        (delay, is_logged)
    }
}

/// Wall-clock time since the Unix epoch.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests;
