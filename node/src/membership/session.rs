//! One `Membership.Join` stream to the operator.
//!
//! `peat/membership/v1/membership.proto` describes the messages and their order.

use super::mounts::{Server, TokenError, read_server, read_token};
use super::sites::SiteSession;
use super::storage::StorageReport;
use super::{Membership, PeerAddresses};
use crate::deliveries::Answer;
use peat_names::join_message;
use peat_node_core::ids::PeerId;
use peat_node_messages::address::parse_relay_url;
use peat_node_service::handle::NodeHandle;
use peat_node_transport::{MeshCredentials, PROTOCOL_VERSIONS};
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use peat_proto::membership::membership_client::MembershipClient;
use peat_proto::membership::{self as proto, JoinRequest, JoinResponse};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::time::{Instant, Interval, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Status, Streaming};

/// Timeout of the TCP connection; twice that with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of each response up to `Joined`. Before `Joined`, the operator waits up to 10 s for the token review and
/// again for the pod, and then writes the PeatPeer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);

/// HTTP/2 pings detect an operator that is gone.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests that wait for the network.
const REQUEST_QUEUE: usize = 4;

/// Minimum interval between two `LinkState` requests, unless the state of the storage has changed.
const LINK_STATE_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which the node looks for such changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between two `TurnedAway` requests. The operator accepts one request per second on average.
const TURNED_AWAY_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of peers in a `TurnedAway` request, as the protocol defines it.
const MAX_TURNED_AWAY: usize = 256;

/// What a node shows to its peers, and what it judges them by.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Credentials {
    /// The certificate of this node, DER.
    pub(super) certificate: Vec<u8>,
    /// Certificate authorities of the mesh, DER each.
    pub(super) trust_bundle: Vec<Vec<u8>>,
    /// An encoded [`PodRights`](peat_federation::PodRights).
    pub(super) pod_rights: Vec<u8>,
}

/// A message from the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Update {
    Joined { credentials: Credentials, peers: PeerAddresses, expiry_grace: Duration },
    Peers { upserted: PeerAddresses, removed: BTreeSet<PeerId> },
    Renewed(Credentials),
    Revoked(BTreeSet<PeerId>),
    Reinstated(BTreeSet<PeerId>),
}

/// Why a stream was not opened, or ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("the URL or the CA of the operator is invalid: {url}")]
    InvalidServer { url: String, source: tonic::transport::Error },
    #[error("connect to the operator at {url}")]
    Connect { url: String, source: tonic::transport::Error },
    #[error("the operator answered {code}: {message}")]
    Status { code: &'static str, message: String },
    #[error("the operator did not answer in time")]
    Timeout,
    #[error("the operator sent a message out of order")]
    OutOfOrder,
    #[error("the operator sent a certificate that is not valid for this node")]
    InvalidCertificate,
    #[error("the operator closed the stream")]
    Closed,
}

impl SessionError {
    /// The label of metrics.
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Token(_) => "no_token",
            Self::InvalidServer { .. } => "bad_target",
            Self::Connect { .. } => "unreachable",
            Self::Status { code, .. } => code,
            Self::Timeout => "silent",
            Self::OutOfOrder => "out_of_order",
            Self::InvalidCertificate => "bad_certificate",
            Self::Closed => "ended",
        }
    }
}

impl From<Status> for SessionError {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Unauthenticated => "unauthenticated",
            Code::PermissionDenied => "permission_denied",
            Code::FailedPrecondition => "failed_precondition",
            Code::Unavailable => "unavailable",
            Code::ResourceExhausted => "resource_exhausted",
            Code::Unimplemented => "unimplemented",
            Code::InvalidArgument => "invalid_argument",
            Code::NotFound => "not_found",
            Code::DeadlineExceeded => "deadline_exceeded",
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::AlreadyExists
            | Code::Aborted
            | Code::OutOfRange
            | Code::Internal
            | Code::DataLoss => "other",
        };
        Self::Status { code, message: status.message().to_owned() }
    }
}

/// A stream on which the operator has sent `Joined`.
pub(super) struct Session {
    requests: mpsc::Sender<JoinRequest>,
    responses: Streaming<JoinResponse>,
    node: NodeHandle,
    reported_link: Option<(proto::LinkState, Instant)>,
    link_state_interval: Interval,
    storage: StorageReport,
    credentials: Arc<MeshCredentials>,
    turned_away_interval: Interval,
    sites: SiteSession,
    deliveries: OwnedMutexGuard<mpsc::Receiver<(Vec<u8>, Answer)>>,
    /// For the update of those that the operator has not answered yet.
    delivery_answer: Option<Answer>,
    /// Whether the operator expects further peers, as of the last update.
    pub(super) expects_peers: bool,
}

impl Session {
    /// Opens a stream and proves possession of the key. Returns it with the first update, [`Update::Joined`].
    pub(super) async fn open(membership: &Membership) -> Result<(Self, Update), SessionError> {
        let Membership { managed, identity, port, relay, node, credentials, .. } = membership;
        let token = read_token(&managed.token_file)?;
        let mut client = MembershipClient::new(connect(&read_server(managed)).await?);
        let (requests, queue) = mpsc::channel(REQUEST_QUEUE);
        let (protocol_min, protocol_max) = PROTOCOL_VERSIONS;
        let hello = proto::Hello {
            mesh_uid: managed.mesh_id.clone(),
            token: token.expose().to_owned(),
            pod_uid: managed.pod_uid.clone(),
            endpoint_id: identity.id().0.to_vec(),
            node_version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol_min: protocol_min.into(),
            protocol_max: protocol_max.into(),
        };
        send(&requests, Request::Hello(hello)).await?;
        let opening = timeout(RESPONSE_TIMEOUT, client.join(ReceiverStream::new(queue)));
        let responses = opening.await.map_err(|_| SessionError::Timeout)??.into_inner();
        let mut session = Self {
            requests,
            responses,
            node: node.clone(),
            reported_link: None,
            link_state_interval: interval(POLL_INTERVAL),
            storage: StorageReport::new(node.clone(), managed.pod_name.starts_with(peat_names::STORE_PREFIX)),
            credentials: Arc::clone(credentials),
            turned_away_interval: interval(TURNED_AWAY_INTERVAL),
            sites: SiteSession::new(&membership.federation(), node).await,
            deliveries: Arc::clone(&membership.deliveries).lock_owned().await,
            delivery_answer: None,
            expects_peers: false,
        };
        let Response::Challenge(challenge) = session.receive().await? else { return Err(SessionError::OutOfOrder) };
        let message = join_message(&challenge.nonce, token.expose().as_bytes(), &managed.mesh_id, &managed.pod_uid);
        let address = managed.pod_ip.map(|ip| SocketAddr::new(ip, *port).to_string());
        let proof = proto::Proof {
            signature: identity.sign(&message).to_vec(),
            addresses: address.into_iter().collect(),
            relay_url: relay.clone().unwrap_or_default(),
        };
        send(&session.requests, Request::Proof(proof)).await?;
        let mut response = session.receive().await?;
        if let Response::Joined(joined) = &mut response {
            session.sites.install(joined.federation.take().unwrap_or_default()).await;
        }
        match session.parse(response)? {
            joined @ Update::Joined { .. } => Ok((session, joined)),
            Update::Peers { .. } | Update::Renewed(_) | Update::Revoked(_) | Update::Reinstated(_) => {
                Err(SessionError::OutOfOrder)
            }
        }
    }

    /// Waits for the next update. Meanwhile it reports to the operator. `named`: the peers that the operator names.
    pub(super) async fn next(&mut self, named: &BTreeSet<PeerId>) -> Result<Update, SessionError> {
        loop {
            tokio::select! {
                response = self.responses.message() => match response? {
                    Some(JoinResponse { message: Some(Response::Federation(state)) }) => self.sites.install(state).await,
                    Some(JoinResponse { message: Some(Response::SiteAnswer(site)) }) => self.sites.answer(site),
                    Some(JoinResponse { message: Some(Response::Drain(drain)) }) => self.storage.set_draining(drain.wanted),
                    Some(JoinResponse { message: Some(Response::Deliveries(tasks)) }) => {
                        // The store may have stopped waiting.
                        let _ = self.delivery_answer.take().map(|answer| answer.send(tasks.json));
                    }
                    Some(JoinResponse { message: Some(message) }) => return self.parse(message),
                    // A message of a later release.
                    Some(JoinResponse { message: None }) => {}
                    None => return Err(SessionError::Closed),
                },
                request = self.sites.next() => send(&self.requests, request).await?,
                Some((json, answer)) = self.deliveries.recv(), if self.delivery_answer.is_none() => {
                    if !answer.is_closed() {
                        self.delivery_answer = Some(answer);
                        send(&self.requests, Request::Deliveries(proto::Deliveries { json })).await?;
                    }
                }
                _ = self.link_state_interval.tick() => self.report_link_state(named).await?,
                _ = self.turned_away_interval.tick() => self.report_turned_away().await?,
            }
        }
    }

    fn parse(&mut self, response: Response) -> Result<Update, SessionError> {
        if let Response::Joined(proto::Joined { expects_peers, .. })
        | Response::Peers(proto::PeerDelta { expects_peers, .. }) = &response
        {
            self.expects_peers = *expects_peers;
        }
        response.try_into()
    }

    /// Reports the state of connections and storage if it has changed.
    async fn report_link_state(&mut self, named: &BTreeSet<PeerId>) -> Result<(), SessionError> {
        let connected_peers = u32::try_from(self.node.status().connected_peers).unwrap_or(u32::MAX);
        let uncovered = !self.node.hold().is_all() && !self.node.view().is_some_and(|view| view.stats.is_covered);
        let storage = self.storage.state(named, self.expects_peers);
        let link = proto::LinkState { connected_peers, uncovered, storage: Some(storage) };
        if let Some((last, at)) = &self.reported_link
            && (*last == link || last.storage == link.storage && at.elapsed() < LINK_STATE_INTERVAL)
        {
            return Ok(());
        }
        self.reported_link = Some((link.clone(), Instant::now()));
        send(&self.requests, Request::Link(link)).await
    }

    /// Reports the revoked peers that this node refused. The operator reinstates those that are members again.
    async fn report_turned_away(&self) -> Result<(), SessionError> {
        let turned_away = self.credentials.take_turned_away(MAX_TURNED_AWAY);
        if turned_away.is_empty() {
            return Ok(());
        }
        let endpoint_ids = turned_away.iter().map(|peer| peer.0.to_vec()).collect();
        send(&self.requests, Request::TurnedAway(proto::TurnedAway { endpoint_ids })).await
    }

    async fn receive(&mut self) -> Result<Response, SessionError> {
        let response =
            timeout(RESPONSE_TIMEOUT, self.responses.message()).await.map_err(|_| SessionError::Timeout)??;
        response.ok_or(SessionError::Closed)?.message.ok_or(SessionError::OutOfOrder)
    }
}

async fn connect(server: &Server) -> Result<Channel, SessionError> {
    let url = || server.url.clone();
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&server.ca));
    let endpoint = Endpoint::from_shared(url()).and_then(|endpoint| endpoint.tls_config(tls));
    let endpoint = endpoint
        .map_err(|source| SessionError::InvalidServer { url: url(), source })?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    timeout(2 * CONNECT_TIMEOUT, endpoint.connect())
        .await
        .map_err(|_| SessionError::Timeout)?
        .map_err(|source| SessionError::Connect { url: url(), source })
}

async fn send(requests: &mpsc::Sender<JoinRequest>, message: Request) -> Result<(), SessionError> {
    requests.send(JoinRequest { message: Some(message) }).await.map_err(|_| SessionError::Closed)
}

impl TryFrom<Response> for Update {
    type Error = SessionError;

    fn try_from(response: Response) -> Result<Self, SessionError> {
        Ok(match response {
            Response::Challenge(_)
            | Response::Federation(_)
            | Response::SiteAnswer(_)
            | Response::Drain(_)
            | Response::Deliveries(_) => {
                return Err(SessionError::OutOfOrder);
            }
            Response::Joined(proto::Joined {
                certificate,
                trust_bundle,
                pod_rights,
                peers,
                expiry_grace_seconds,
                ..
            }) => Self::Joined {
                credentials: Credentials { certificate, trust_bundle, pod_rights },
                peers: parse_peers(peers),
                expiry_grace: Duration::from_secs(expiry_grace_seconds),
            },
            Response::Peers(delta) => {
                Self::Peers { upserted: parse_peers(delta.upserted), removed: parse_ids(&delta.removed) }
            }
            Response::Renewal(proto::Renewal { certificate, trust_bundle, pod_rights }) => {
                Self::Renewed(Credentials { certificate, trust_bundle, pod_rights })
            }
            Response::Revocation(revocation) => Self::Revoked(parse_ids(&revocation.endpoint_ids)),
            Response::Reinstatement(reinstatement) => Self::Reinstated(parse_ids(&reinstatement.endpoint_ids)),
        })
    }
}

/// Skips peers whose id has not 32 bytes. A valid relay URL becomes one more address.
fn parse_peers(peers: Vec<proto::Peer>) -> PeerAddresses {
    let parse = |peer: proto::Peer| {
        let relay = parse_relay_url(&peer.relay_url).ok().map(|url| url.to_string());
        Some((parse_id(&peer.endpoint_id)?, peer.addresses.into_iter().chain(relay).collect()))
    };
    peers.into_iter().filter_map(parse).collect()
}

fn parse_ids(ids: &[Vec<u8>]) -> BTreeSet<PeerId> {
    ids.iter().filter_map(|bytes| parse_id(bytes)).collect()
}

fn parse_id(bytes: &[u8]) -> Option<PeerId> {
    bytes.try_into().ok().map(PeerId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_wrong_length_are_skipped() {
        let peer = |bytes: usize| proto::Peer { endpoint_id: vec![1; bytes], ..Default::default() };
        assert_eq!(parse_peers(vec![peer(31), peer(32), peer(33), peer(0)]).len(), 1);
        assert_eq!(parse_ids(&[vec![2; 32], vec![]]).len(), 1);
    }

    #[test]
    fn second_challenge_is_out_of_order() {
        let update = Update::try_from(Response::Challenge(proto::Challenge::default()));
        assert!(matches!(update, Err(SessionError::OutOfOrder)));
    }
}
