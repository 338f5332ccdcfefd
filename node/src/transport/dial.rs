//! Dialling a peer: name resolution, QUIC and the mesh handshake.
//!
//! One dial tries all addresses at once. The driver receives `Connected` or `DialFailed`, and the engine decides when
//! to dial again.

use super::close::{self, Refusal};
use super::handshake::HandshakeError;
use super::identify::identify;
use super::keyring::Role;
use super::metrics::HandshakeOutcome;
use super::{ALPN, AuthenticatedConnection, HANDSHAKE_TIMEOUT, Shared};
use crate::config::{is_dialable, is_relay_url, parse_relay_url};
use crate::driver::Message;
use futures::future::join_all;
use iroh::endpoint::{ConnectError, ConnectingError, ConnectionError, TransportErrorCode};
use iroh::{EndpointAddr, EndpointId, TransportAddr};
use peat_cli::output::root_cause;
use peat_node_core::event::{Address, DialFailure, Direction, Input};
use peat_node_core::ids::PeerId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tracing::{debug, warn};

/// Timeout of name resolution, so that a resolver that does not answer does not delay the other addresses.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// When the stream of a handshake ends, the close code with the reason may arrive a little later.
const CLOSE_REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// The TLS alert `unknown_ca` (RFC 8446, section 6), with which Iroh rejects a node that has another key than expected.
const UNKNOWN_CA: u8 = 48;

/// A peer to dial.
#[derive(Debug)]
pub(super) struct DialRequest {
    pub(super) peer: PeerId,
    /// `host:port`, or the URL of a relay.
    pub(super) addresses: Vec<Address>,
    pub(super) quic_timeout: Duration,
    /// Whether a user or the operator named the peer. Otherwise it was discovered.
    pub(super) is_configured: bool,
}

/// Why a dial failed. Callers of `ConnectPeer` receive the text.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("the endpoint id is not a public key")]
    InvalidKey,
    #[error("the peer is reachable only through {0}, which is not the relay of this node: set --relay")]
    OtherRelay(String),
    #[error("{0}")]
    Unresolved(String),
    #[error("no answer from {0}")]
    Timeout(String),
    #[error("{0}")]
    Connect(String),
    #[error("another node answers at {address}. If the peer was installed anew, replace its old id: {found}@{address}")]
    OtherNode { found: PeerId, address: SocketAddr },
    #[error("refused by the peer: {reason}")]
    RefusedByPeer { reason: String, is_permanent: bool },
    #[error("this node refuses the peer: {0}")]
    Refused(Refusal),
}

impl DialError {
    /// The label of metrics.
    const fn category(&self) -> &'static str {
        match self {
            Self::InvalidKey => "key",
            Self::OtherRelay(_) => "other_relay",
            Self::Unresolved(_) => "unresolved",
            Self::Timeout(_) => "silent",
            Self::Connect(_) => "connect",
            Self::OtherNode { .. } => "other_node",
            Self::RefusedByPeer { .. } => "refused_by_peer",
            Self::Refused(_) => "refused",
        }
    }

    fn is_permanent(&self) -> bool {
        match self {
            Self::InvalidKey | Self::OtherNode { .. } => true,
            Self::OtherRelay(_) | Self::Unresolved(_) | Self::Timeout(_) | Self::Connect(_) => false,
            Self::RefusedByPeer { is_permanent, .. } => *is_permanent,
            Self::Refused(refusal) => refusal.is_permanent(),
        }
    }
}

impl From<DialError> for DialFailure {
    fn from(error: DialError) -> Self {
        let reason = error.to_string();
        if error.is_permanent() { Self::Refused(reason) } else { Self::Unreachable(reason) }
    }
}

/// The last dial error of each configured peer, so that an error is logged once while it stays the same.
#[derive(Debug, Default)]
pub(super) struct DialFailures(Mutex<BTreeMap<PeerId, String>>);

impl DialFailures {
    /// When this many peers have failed, all are forgotten: most of them no longer exist.
    const MAX_PEERS: usize = 4096;

    /// Records a failed dial. Returns whether the error differs from the last one of `peer`.
    fn record(&self, peer: PeerId, error: &str) -> bool {
        let mut errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if errors.len() >= Self::MAX_PEERS {
            errors.clear();
        }
        errors.insert(peer, error.to_owned()).is_none_or(|last| last != error)
    }

    fn clear(&self, peer: PeerId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&peer);
    }
}

/// Dials a peer once, and serves the connection until it closes.
pub(super) async fn run(shared: &Shared, request: DialRequest) {
    let DialRequest { peer, is_configured, .. } = request;
    let dialled = tokio::select! {
        () = shared.stop.cancelled() => return,
        dialled = dial(shared, &request) => dialled,
    };
    match dialled {
        Ok(authenticated) => {
            shared.dial_failures.clear(peer);
            shared.serve(authenticated, Direction::Out).await;
        }
        Err(error) => {
            shared.metrics.dial_failed(error.category());
            if !is_configured {
                debug!(peer = %peer.short(), reason = %error, "cannot connect to a discovered peer");
            } else if shared.dial_failures.record(peer, &error.to_string()) {
                warn!(peer = %peer.short(), reason = %error, "cannot connect to a peer; the node tries again");
            }
            let failed = Input::DialFailed { peer, failure: error.into() };
            let _ = shared.messages.send(Message::Event(failed)).await;
        }
    }
}

async fn dial(shared: &Shared, request: &DialRequest) -> Result<AuthenticatedConnection, DialError> {
    let DialRequest { peer, addresses, quic_timeout, .. } = request;
    // Fails without credentials, because this node could not authenticate.
    shared.credentials.mode().map_err(DialError::Refused)?;
    let id = EndpointId::from_bytes(&peer.0).map_err(|_| DialError::InvalidKey)?;
    let usable: Vec<_> = addresses.iter().filter(|address| is_dialable(address, shared.relay.as_ref())).collect();
    if usable.is_empty() && !addresses.is_empty() {
        return Err(DialError::OtherRelay(addresses.join(", ")));
    }
    let Resolved { targets: resolved, tried, unusable } = resolve(&usable, &shared.endpoint.bound_sockets()).await;
    if resolved.is_empty() {
        return Err(DialError::Unresolved(unusable.join("; ")));
    }
    let target = EndpointAddr::from_parts(id, resolved.clone());
    let connected = timeout(*quic_timeout, shared.endpoint.connect(target, ALPN)).await;
    let silent = || DialError::Timeout([&[tried.join(", ")][..], &unusable].concat().join("; "));
    let connection = match connected.map_err(|_| silent())? {
        Ok(connection) => connection,
        Err(error) if is_other_node(&error) => {
            let other = find_other_node(*peer, &resolved).await;
            return Err(other.unwrap_or_else(|| DialError::Connect(root_cause(&error))));
        }
        Err(error) => return Err(DialError::Connect(root_cause(&error))),
    };
    let handshake = timeout(HANDSHAKE_TIMEOUT, async {
        let (send, recv) = connection.open_bi().await.map_err(|error| HandshakeError::Interrupted(error.into()))?;
        shared.authenticate(&connection, send, recv, Role::Dialer).await
    });
    let refusal = match handshake.await {
        Ok(Ok(authenticated)) => return Ok(authenticated),
        Ok(Err(HandshakeError::Refused(refusal))) => refusal,
        Ok(Err(HandshakeError::Interrupted(error))) => {
            // A peer refuses by closing the connection. The close code has the reason.
            shared.metrics.handshake(HandshakeOutcome::RefusedByPeer);
            let _ = timeout(CLOSE_REASON_TIMEOUT, connection.closed()).await;
            let reason = close::reason(&connection).unwrap_or_else(|| error.to_string());
            return Err(DialError::RefusedByPeer { reason, is_permanent: close::is_permanently_refused(&connection) });
        }
        Err(_) => Refusal::Timeout,
    };
    shared.metrics.handshake(HandshakeOutcome::Refused(refusal.category()));
    close::refuse(&connection, &refusal);
    Err(DialError::Refused(refusal))
}

/// The addresses of a peer, as far as this node can dial them.
#[derive(Default)]
struct Resolved<'a> {
    targets: BTreeSet<TransportAddr>,
    /// The addresses that gave the targets.
    tried: Vec<&'a str>,
    /// The others, each with what is wrong with it.
    unusable: Vec<String>,
}

/// Resolves host names. Iroh resolves the name of the relay when it connects to it. `own`: the sockets of this node.
async fn resolve<'a>(addresses: &[&'a Address], own: &[SocketAddr]) -> Resolved<'a> {
    let lookups = addresses.iter().map(|address| async move {
        if is_relay_url(address) {
            return Ok(parse_relay_url(address).into_iter().map(TransportAddr::Relay).collect());
        }
        let found: Vec<_> = match timeout(RESOLVE_TIMEOUT, lookup_host(address.as_str())).await {
            Ok(Ok(found)) => found.collect(),
            Ok(Err(_)) | Err(_) => return Err(format!("no address of {address} could be resolved")),
        };
        let usable = found.iter().filter(|target| own.iter().any(|socket| socket.is_ipv4() == target.is_ipv4()));
        let usable: Vec<_> = usable.copied().map(TransportAddr::Ip).collect();
        let family = if found.iter().any(SocketAddr::is_ipv4) { "IPv4" } else { "IPv6" };
        if usable.is_empty() {
            Err(format!("{address} needs {family}, which this node does not use"))
        } else {
            Ok(usable)
        }
    });
    let mut resolved = Resolved::default();
    for (address, found) in addresses.iter().zip(join_all(lookups).await) {
        match found {
            Ok(targets) => {
                resolved.targets.extend(targets);
                resolved.tried.push(address.as_str());
            }
            Err(reason) => resolved.unusable.push(reason),
        }
    }
    resolved
}

/// Whether a node with another key than the expected one answered.
fn is_other_node(error: &ConnectError) -> bool {
    let (ConnectError::Connecting { source: ConnectingError::ConnectionError { source, .. }, .. }
    | ConnectError::Connection { source, .. }) = error
    else {
        return false;
    };
    matches!(source, ConnectionError::TransportError(error) if error.code == TransportErrorCode::crypto(UNKNOWN_CA))
}

/// Names the node that answers in place of `peer`.
async fn find_other_node(peer: PeerId, addresses: &BTreeSet<TransportAddr>) -> Option<DialError> {
    let sockets = addresses.iter().filter_map(|address| match address {
        TransportAddr::Ip(socket) => Some(*socket),
        _ => None,
    });
    let errors = join_all(sockets.map(|address| async move {
        let found = identify(address).await.filter(|found| *found != peer)?;
        Some(DialError::OtherNode { found, address })
    }));
    errors.await.into_iter().flatten().next()
}
