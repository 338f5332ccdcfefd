//! Dialling a peer: name resolution, an [echo](super::echo), QUIC and the mesh handshake.
//!
//! One dial asks at all addresses at once, and connects to the first that answers. The driver receives `Connected` or
//! `DialFailed`, and the engine decides when to dial again. A connection through the relay is replaced by a direct one
//! as soon as there can be one.

mod error;

pub(super) use error::{DialError, DialFailures};

use super::close::{self, CloseCode, Refusal};
use super::congestion::Meter;
use super::connection::Connection;
use super::datagram::is_relayed;
use super::echo::{ECHO_INTERVAL, Echo, MAX_FIRST_ANSWER};
use super::handshake::HandshakeError;
use super::keyring::Role;
use super::metrics::HandshakeOutcome;
use super::relay::Relay;
use super::session::AuthenticatedConnection;
use super::{Shared, handshake_timeout, punch};
use futures::future::join_all;
use iroh::EndpointId;
use peat_node_core::event::{Address, Direction, Input};
use peat_node_core::ids::PeerId;
use peat_node_core::peers::dial_schedule::TIMEOUT as USUAL_TIMEOUT;
use peat_node_messages::Message;
use peat_node_messages::address::{is_dialable, is_relay_url};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, info, warn};

/// Timeout of name resolution, so that a resolver that does not answer does not delay the other addresses.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// When the stream of a handshake ends, the close code with the reason may arrive a little later.
const CLOSE_REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the first answer takes this long, a failed handshake is worth a longer pause.
const SLOW_ANSWER: Duration = Duration::from_millis(300);

/// Direct addresses have this long to answer before the relay is tried too.
const RELAY_DELAY: Duration = Duration::from_millis(300);

/// The first interval between two echo requests through the relay, which loses none while the peer is there.
const RELAYED_INTERVAL: Duration = Duration::from_secs(3);

/// Longest interval between echo requests while the relay carries a connection.
const DIRECT_RETRY: Duration = Duration::from_secs(60);

/// A peer to dial.
#[derive(Debug)]
pub(super) struct DialRequest {
    pub(super) peer: PeerId,
    /// `host:port`, or the URL of a relay.
    pub(super) addresses: Vec<Address>,
    /// How long to wait for a first answer.
    pub(super) timeout: Duration,
    /// Whether to ask more than once during that time.
    pub(super) repeats: bool,
    /// Whether a user or the operator named the peer. Otherwise it was discovered.
    pub(super) is_configured: bool,
}

/// Dials a peer once, and serves the connection until it closes.
pub(super) async fn run(shared: &Arc<Shared>, request: DialRequest) {
    let DialRequest { peer, is_configured, .. } = request;
    let dialled = tokio::select! {
        () = shared.stop.cancelled() => return,
        dialled = dial(shared, &request) => dialled,
    };
    match dialled {
        Ok((authenticated, sockets)) => {
            shared.dial_failures.clear(peer);
            serve(shared, authenticated, sockets).await;
        }
        Err(error) => {
            shared.metrics.dial_failed(error.category());
            if let Some(sites) =
                shared.credentials.sites().filter(|sites| error.is_permanent() && sites.is_gateway(&peer))
            {
                sites.refused.notify_one();
            }
            if !is_configured || matches!(error, DialError::Refused(Refusal::NotJoined(_))) {
                debug!(peer = %peer.short(), reason = %error, "cannot connect to a peer");
            } else if shared.dial_failures.record(peer, &error.to_string()) {
                warn!(peer = %peer.short(), reason = %error, "cannot connect to a peer; the node tries again");
            }
            let failed = Input::DialFailed { peer, failure: error.into() };
            let _ = shared.messages.send(Message::Event(failed)).await;
        }
    }
}

/// Serves a connection. If the relay carries it, looks for a direct one meanwhile, which the engine then prefers.
async fn serve(shared: &Arc<Shared>, authenticated: AuthenticatedConnection, mut sockets: Vec<SocketAddr>) {
    let connection = authenticated.connection.clone();
    if !connection.is_relayed() {
        return shared.serve(authenticated, Direction::Out, &sockets).await;
    }
    sockets
        .extend(authenticated.handshake.offer.addresses.iter().filter(|address| shared.endpoints.is_direct(**address)));
    let relayed = Arc::clone(shared);
    shared.tasks.spawn(async move { relayed.serve(authenticated, Direction::Out, &[]).await });
    let (found, punched) = watch::channel(Vec::new());
    let direct = tokio::select! {
        () = connection.closed() => return,
        () = shared.stop.cancelled() => return,
        () = punch::call(shared, &connection, &found) => return,
        direct = find_direct(shared, &connection, &sockets, punched) => direct,
    };
    sockets.push(direct.connection.address);
    sockets.sort_unstable();
    sockets.dedup();
    shared.serve(direct, Direction::Out, &sockets).await;
}

/// Asks at the `known` addresses and at those of hole punching, until a connection is made.
async fn find_direct(
    shared: &Shared,
    relayed: &Connection,
    known: &[SocketAddr],
    mut punched: watch::Receiver<Vec<SocketAddr>>,
) -> AuthenticatedConnection {
    let peer = relayed.peer;
    let mut useless = Vec::new();
    loop {
        let mut sockets = [known, &punched.borrow_and_update()].concat();
        sockets.sort_unstable();
        sockets.dedup();
        useless.retain(|socket| sockets.contains(socket));
        sockets.retain(|socket| !useless.contains(socket));
        sockets.retain(|socket| shared.is_paid(peer, relayed.address) || !shared.is_paid(peer, *socket));
        let echo = tokio::select! {
            echo = shared.echo(peer, &sockets, (ECHO_INTERVAL, DIRECT_RETRY)) => echo,
            Ok(()) = punched.changed() => continue,
        };
        match dial_at(shared, peer, echo).await {
            Ok(direct) => return direct,
            Err(DialError::Connect(_)) => sleep(DIRECT_RETRY).await,
            // Another node has that address in this network, or only small datagrams pass.
            Err(_) => useless.push(echo.address),
        }
    }
}

/// Returns the connection, and the direct addresses of the peer.
async fn dial(shared: &Shared, request: &DialRequest) -> Result<(AuthenticatedConnection, Vec<SocketAddr>), DialError> {
    let DialRequest { peer, addresses, .. } = request;
    // Fails without credentials, because this node could not authenticate.
    shared.credentials.mode().map_err(DialError::Refused)?;
    EndpointId::from_bytes(&peer.0).map_err(|_| DialError::InvalidKey)?;
    let usable: Vec<_> = addresses.iter().filter(|address| is_dialable(address, shared.relay_url().as_ref())).collect();
    if usable.is_empty() && !addresses.is_empty() {
        return Err(DialError::OtherRelay(addresses.join(", ")));
    }
    let Resolved { sockets, tried, mut unusable } = resolve(shared, &usable).await;
    let is_silent = shared.paths().silence.is_on() && shared.is_remote(*peer);
    if is_silent && (shared.paths().is_pod || sockets.iter().all(|socket| shared.paths().blocks(*socket))) {
        return Err(DialError::Unresolved("this node keeps radio silence".to_owned()));
    }
    if tried.is_empty() {
        return Err(DialError::Unresolved(unusable.join("; ")));
    }
    let relay = if usable.iter().any(|address| is_relay_url(address)) { shared.endpoints.relay() } else { None };
    let all = sockets.iter().copied().chain(relay.and_then(|relay| relay.address_of(*peer))).collect();
    if let Some(result) = try_each(shared, request, all).await {
        return Ok((result?, sockets));
    }
    unusable.extend(relay.and_then(Relay::problem));
    Err(DialError::Timeout([&[tried.join(", ")][..], &unusable].concat().join("; ")))
}

/// Resolves when one of the addresses answers. The direct ones are asked first.
pub(super) async fn first_echo(shared: &Shared, peer: PeerId, addresses: &[SocketAddr], interval: Duration) -> Echo {
    let (relayed, direct): (Vec<_>, Vec<_>) = addresses.iter().partition(|address| is_relayed(**address));
    let through_relay = async {
        if relayed.is_empty() {
            return None;
        }
        let relay = shared.endpoints.relay()?;
        if !direct.is_empty() {
            sleep(RELAY_DELAY).await;
        }
        relay.connected().await;
        let echo = shared.echo(peer, &relayed, (interval.max(RELAYED_INTERVAL), Duration::MAX)).await;
        Some(echo)
    };
    tokio::select! {
        echo = shared.echo(peer, &direct, (interval, Duration::MAX)) => echo,
        Some(echo) = through_relay => echo,
    }
}

/// Tries each address that answers, until the peer is found. None if none answers.
async fn try_each(
    shared: &Shared,
    request: &DialRequest,
    mut sockets: Vec<SocketAddr>,
) -> Option<Result<AuthenticatedConnection, DialError>> {
    let interval = if request.repeats { ECHO_INTERVAL } else { request.timeout * 2 };
    // The way through the relay may be longer than the last one was.
    let least = if sockets.iter().any(|socket| is_relayed(*socket)) { RELAYED_INTERVAL } else { Duration::ZERO };
    let mut end = Instant::now() + request.timeout.max(least);
    let mut failure = None;
    while !sockets.is_empty() {
        let Ok(echo) = timeout_at(end, first_echo(shared, request.peer, &sockets, interval)).await else { break };
        // After failures the engine allows more time, and so does the handshake: echoes may have flattered the link.
        let first_answer =
            echo.first_answer.max(request.timeout.saturating_sub(USUAL_TIMEOUT) / 3).min(MAX_FIRST_ANSWER);
        let echo = Echo { first_answer, ..echo };
        let started = Instant::now();
        match dial_at(shared, request.peer, echo).await {
            Err(error @ (DialError::OtherNode { .. } | DialError::OnlySmallDatagrams(_) | DialError::Connect(_))) => {
                failure.get_or_insert(error);
            }
            result => return Some(result),
        }
        sockets.retain(|socket| *socket != echo.address);
        end += started.elapsed();
    }
    failure.map(Err)
}

/// Connects at an address that has answered. If full packets do not pass, tries once more with split ones.
pub(super) async fn dial_at(shared: &Shared, peer: PeerId, echo: Echo) -> Result<AuthenticatedConnection, DialError> {
    let address = echo.address;
    let splitting = &shared.endpoints.common.splitting;
    let mut result = shake_hands(shared, peer, echo).await;
    if matches!(result, Err(DialError::OnlySmallDatagrams(_))) && splitting.start(address) {
        result = shake_hands(shared, peer, echo).await;
        match result {
            Ok(_) => info!(peer = %peer.short(), %address, "full packets do not reach a peer; the node splits them"),
            Err(_) => splitting.stop(address),
        }
    }
    let is_costly = shared.terms(peer, address).is_metered || echo.first_answer >= SLOW_ANSWER;
    if is_costly && !matches!(result, Ok(_) | Err(DialError::Connect(_))) {
        let _ = shared.messages.send(Message::Event(Input::HandshakeWasted { peer })).await;
    }
    result
}

async fn shake_hands(shared: &Shared, peer: PeerId, echo: Echo) -> Result<AuthenticatedConnection, DialError> {
    let address = echo.address;
    let meter = Arc::<Meter>::default();
    let connected = timeout(handshake_timeout(echo.first_answer), shared.endpoints.connect(echo, Arc::clone(&meter)));
    let error = match connected.await {
        Ok(Ok(connection)) if connection.peer == peer => {
            return authenticate(shared, &connection, echo.first_answer).await;
        }
        Ok(Ok(connection)) => {
            CloseCode::OTHER_NODE.close(&connection);
            shared.count_failed(peer, &connection);
            if connection.is_relayed() {
                return Err(DialError::Connect("the relay has connected this node with another one".to_owned()));
            }
            return Err(DialError::OtherNode { found: connection.peer, address });
        }
        Ok(Err(reason)) => DialError::Connect(reason),
        Err(_) if is_relayed(address) => DialError::Connect("the handshake through the relay timed out".to_owned()),
        Err(_) => {
            let addresses = [address];
            let limit = echo.first_answer + ECHO_INTERVAL * 4;
            match timeout(limit, shared.echo(peer, &addresses, (ECHO_INTERVAL, limit))).await {
                Ok(_) => DialError::OnlySmallDatagrams(address),
                Err(_) => DialError::Connect(format!("the link to {address} failed during the handshake")),
            }
        }
    };
    let (packets, bytes) = meter.estimate().sent();
    shared.count_sent(peer, packets, bytes, address);
    Err(error)
}

async fn authenticate(
    shared: &Shared,
    connection: &Connection,
    first_answer: Duration,
) -> Result<AuthenticatedConnection, DialError> {
    let handshake = timeout(handshake_timeout(first_answer), async {
        let (send, recv) = connection.open_bi().await.map_err(|error| HandshakeError::Interrupted(error.into()))?;
        shared.authenticate(connection, send, recv, Role::Dialer).await
    });
    let result = handshake.await;
    if !matches!(result, Ok(Ok(_))) {
        shared.count_failed(connection.peer, connection);
    }
    let refusal = match result {
        Ok(Ok(authenticated)) => return Ok(authenticated),
        Ok(Err(HandshakeError::Refused(refusal))) => refusal,
        Ok(Err(HandshakeError::Request(..))) => Refusal::Malformed,
        Ok(Err(HandshakeError::Interrupted(error))) => {
            // A peer refuses by closing the connection. The close code has the reason.
            shared.metrics.handshake(HandshakeOutcome::RefusedByPeer);
            let _ = timeout(CLOSE_REASON_TIMEOUT, connection.closed()).await;
            let reason = close::reason(connection).unwrap_or_else(|| error.to_string());
            return Err(DialError::RefusedByPeer { reason, is_permanent: close::is_permanently_refused(connection) });
        }
        Err(_) => Refusal::Timeout,
    };
    shared.metrics.handshake(HandshakeOutcome::Refused(refusal.category()));
    close::refuse(connection, &refusal);
    Err(DialError::Refused(refusal))
}

/// The addresses of a peer, as far as this node can dial them.
#[derive(Default)]
pub(super) struct Resolved<'a> {
    pub(super) sockets: Vec<SocketAddr>,
    /// The addresses that gave them, and the relay.
    pub(super) tried: Vec<&'a str>,
    /// The others, each with what is wrong with it.
    pub(super) unusable: Vec<String>,
}

/// Resolves host names. The relay gives no socket.
pub(super) async fn resolve<'a>(shared: &Shared, addresses: &[&'a Address]) -> Resolved<'a> {
    let lookups = addresses.iter().map(|address| async move {
        if is_relay_url(address) {
            return Ok(Vec::new());
        }
        let detours = shared.detours.sockets_of(address);
        if !detours.is_empty() {
            return Ok(detours);
        }
        // A query would break the silence.
        if shared.paths().silence.is_on() && address.parse::<SocketAddr>().is_err() {
            return Err(format!("{address} is not resolved during radio silence"));
        }
        let found: Vec<_> = match timeout(RESOLVE_TIMEOUT, lookup_host(address.as_str())).await {
            Ok(Ok(found)) => found.collect(),
            Ok(Err(_)) | Err(_) => return Err(format!("no address of {address} could be resolved")),
        };
        let usable: Vec<_> = found.iter().copied().filter(|target| shared.endpoints.is_direct(*target)).collect();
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
            Ok(sockets) => {
                resolved.sockets.extend(sockets);
                resolved.tried.push(address.as_str());
            }
            Err(reason) => resolved.unusable.push(reason),
        }
    }
    resolved.sockets.sort_unstable();
    resolved.sockets.dedup();
    resolved
}
