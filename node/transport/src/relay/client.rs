//! Keeps the node connected to its relay, and says why it is not.
//!
//! The name of the relay may lead to several servers, which do not forward to each other. So all nodes prefer the lowest
//! address that works, and return to it.

use super::session::{Failure, KEEP_ALIVE, Session};
use super::tunnel::Tunnel;
use super::{CONNECTING, Relay};
use crate::Shared;
use crate::history::CLONE_ADVICE;
use bytes::Bytes;
use iroh::{EndpointId, SecretKey};
use peat_backoff::{Backoff, with_jitter};
use peat_cli::output::root_cause;
use peat_node_core::event::Input;
use peat_node_messages::{Message, RelayStatus};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Shorter failures to connect are not logged.
const MIN_LOGGED_OUTAGE: Duration = Duration::from_secs(5);

/// The pause between attempts doubles from the first to a longest one. That is longer once TCP connects, because such an
/// attempt costs twenty times as much.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE_WITH_TCP: Duration = Duration::from_secs(300);

/// A node at another address than the lowest tries the lower ones after the first of these times, and then ever more
/// rarely up to the second.
const RETURN_INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(120));

/// IP bytes of the handshakes of TCP, TLS, WebSocket and the relay, and of one sign of life with its acknowledgement.
const HANDSHAKE_BYTES: u64 = 7000;
const KEEP_ALIVE_BYTES: u64 = 140;

/// What to do about a failure whose text has one of these parts.
const ADVICE: [(&[&str], &str); 6] = [
    (&["UnknownIssuer"], "name the authority of its certificate with --relay-ca, or that of a proxy with --proxy-ca"),
    (&["CaUsedAsEndEntity"], "its certificate must be signed by an authority, and must not be one itself"),
    (&["expired", "not valid yet"], "check the clock of this machine, and the dates of the certificate"),
    (&["InvalidContentType"], "that port has no TLS, so check the scheme and the port of --relay"),
    (&["HTTP version", "404"], "no relay answers there without TLS, so check the scheme and the port of --relay"),
    (&["servername"], "with https, --relay needs a host name or an IPv4 address"),
];

/// The other end of the queues of a [`Relay`] and its [`Socket`](super::Socket).
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) relay: Arc<Relay>,
    pub(super) key: SecretKey,
    pub(super) to_send: mpsc::Receiver<(EndpointId, Bytes)>,
    pub(super) incoming: mpsc::Sender<(SocketAddr, Bytes)>,
}

/// The failures since the node was last at the relay for a while: without a TCP connection, and with one.
#[derive(Default)]
struct Failures([u32; 2]);

impl Failures {
    /// Records a failure, and returns the pause before the next attempt.
    fn add(&mut self, has_tcp: bool) -> Duration {
        let count = &mut self.0[usize::from(has_tcp)];
        let longest = if has_tcp { LONGEST_PAUSE_WITH_TCP } else { LONGEST_PAUSE };
        let pause = Backoff::new(FIRST_PAUSE, longest).delay_after(*count);
        *count = count.saturating_add(1);
        // The clients of a relay that has restarted do not all return at once.
        with_jitter(pause, rand::random())
    }
}

impl Client {
    /// Never resolves.
    pub(crate) async fn run(mut self, shared: &Shared) {
        let mut servers = self.relay.server.subscribe();
        let silence = &shared.paths().silence;
        loop {
            let Some(_sending) = silence.may_send() else {
                self.relay.set_problem(Some("this node keeps radio silence".to_owned()), shared);
                discard_during(&mut self.to_send, silence.wait_for(false)).await;
                continue;
            };
            tokio::select! {
                biased;
                () = silence.wait_for(true) => {}
                () = self.keep_connected(shared) => {}
                _ = servers.changed() => {}
            }
        }
    }

    async fn keep_connected(&mut self, shared: &Shared) {
        let relay = Arc::clone(&self.relay);
        let mut network = shared.network_changes.subscribe();
        let mut failures = Failures::default();
        let mut since = Instant::now();
        let mut logged = None;
        relay.set_problem(Some(CONNECTING.to_owned()), shared);
        loop {
            let has_tcp = match discard_during(&mut self.to_send, connect(&relay, &self.key, shared)).await {
                Ok(session) => {
                    let begun = Instant::now();
                    let cause = tokio::select! {
                        error = self.stay(session, shared) => explain(&error),
                        _ = network.changed() => "the network of this machine has changed".to_owned(),
                    };
                    info!("the node reconnects to the relay {}: {cause}", relay.url());
                    relay.set_problem(Some(cause), shared);
                    if begun.elapsed() > LONGEST_PAUSE {
                        failures = Failures::default();
                    }
                    since = Instant::now();
                    logged = None;
                    true
                }
                Err((error, has_tcp)) => {
                    let cause = explain(&error);
                    if since.elapsed() >= MIN_LOGGED_OUTAGE && logged.replace(has_tcp) != Some(has_tcp) {
                        warn!("the relay {} cannot be reached, the node tries again: {cause}", relay.url());
                    }
                    relay.set_problem(Some(cause), shared);
                    has_tcp
                }
            };
            let _ = discard_during(&mut self.to_send, timeout(failures.add(has_tcp), network.changed())).await;
        }
    }

    /// Runs `session` and those that replace it at lower addresses, until one fails.
    async fn stay(&mut self, mut session: Session, shared: &Shared) -> Failure {
        let Self { relay, key, to_send, incoming } = self;
        let has_proxy = relay.proxy.to(relay.url().as_str()).is_some();
        let set_displaced = |is_displaced| relay.set_displaced(is_displaced, shared);
        loop {
            let address = session.address;
            info!(%address, "peers can meet this node at the relay {}", relay.url());
            relay.state.send_modify(|state| state.address = (!has_proxy).then_some(address));
            relay.set_problem(None, shared);
            session = tokio::select! {
                Err(error) = session.run(relay, to_send, incoming, set_displaced) => return error,
                lower = return_below(relay, key, address), if !has_proxy => lower,
                never = count_upkeep(shared, relay.address()) => never,
            };
        }
    }
}

/// Counts the bytes of a connection to the relay that carry no datagram.
async fn count_upkeep<T>(shared: &Shared, address: Option<SocketAddr>) -> T {
    shared.count_for_relay(address, HANDSHAKE_BYTES);
    loop {
        sleep(KEEP_ALIVE).await;
        shared.count_for_relay(address, KEEP_ALIVE_BYTES);
    }
}

/// Without a connection, datagrams are lost, as they are on a link that is down.
async fn discard_during<D, T>(datagrams: &mut mpsc::Receiver<D>, task: impl Future<Output = T>) -> T {
    let discard = async {
        while datagrams.recv().await.is_some() {}
        std::future::pending().await
    };
    tokio::select! {
        done = task => done,
        never = discard => never,
    }
}

/// Lowest first.
async fn addresses(relay: &Relay) -> io::Result<Vec<SocketAddr>> {
    let server = relay.server();
    let mut addresses =
        Vec::from_iter(lookup_host((server.host(), server.url.port_or_known_default().unwrap_or(443))).await?);
    addresses.sort_unstable();
    Ok(addresses)
}

/// Tries the proxy first. A machine may have left its network, or its environment may name a proxy for other programs.
async fn connect(relay: &Relay, key: &SecretKey, shared: &Shared) -> Result<Session, (Failure, bool)> {
    let url = relay.url();
    let Some(proxy) = relay.proxy.to(url.as_str()) else {
        return connect_directly(relay, key).await.map_err(|(failure, has_tcp)| match &relay.proxy.unusable {
            Some(reason) => (format!("{}; {reason}", root_cause(&*failure)).into(), has_tcp),
            None => (failure, has_tcp),
        });
    };
    let target = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(443));
    let cause = match Tunnel::open_through(&proxy, &target).await {
        Ok(tunnel) => match Session::begin(relay, key, tunnel).await {
            Ok(session) => return Ok(session),
            Err(error) => root_cause(&*error),
        },
        Err(error) => error.to_string(),
    };
    let failure = Failure::from(format!("through {proxy}: {cause}"));
    // The direct attempt may take long.
    relay.set_problem(Some(explain(&failure)), shared);
    connect_directly(relay, key).await.map_err(|(_, has_tcp)| (failure, has_tcp))
}

async fn connect_directly(relay: &Relay, key: &SecretKey) -> Result<Session, (Failure, bool)> {
    connect_to(relay, key, addresses(relay).await.map_err(|error| (error.into(), false))?).await
}

/// Tries each address that answers. An error comes with whether TCP has connected.
async fn connect_to(
    relay: &Relay,
    key: &SecretKey,
    mut addresses: Vec<SocketAddr>,
) -> Result<Session, (Failure, bool)> {
    let mut failure = None;
    loop {
        let tunnel = match Tunnel::open(&addresses).await {
            Ok(tunnel) => tunnel,
            Err(error) => return Err(failure.map_or_else(|| (error.into(), false), |failure| (failure, true))),
        };
        addresses.retain(|address| *address != tunnel.address);
        match Session::begin(relay, key, tunnel).await {
            Ok(session) => return Ok(session),
            Err(error) => failure = Some(error),
        }
    }
}

/// Resolves when the node is registered at a lower address of the same family.
async fn return_below(relay: &Relay, key: &SecretKey, address: SocketAddr) -> Session {
    let (mut interval, longest) = RETURN_INTERVALS;
    loop {
        sleep(interval).await;
        let mut lower = addresses(relay).await.unwrap_or_default();
        lower.retain(|other| other.is_ipv4() == address.is_ipv4() && *other < address);
        interval = match (lower.is_empty(), connect_to(relay, key, lower).await) {
            (_, Ok(session)) => return session,
            (false, Err((_, false))) => longest.min(interval * 2),
            // A name costs a query each time.
            (true, _) | (false, Err((_, true))) => LONGEST_PAUSE_WITH_TCP,
        };
    }
}

fn explain(error: &Failure) -> String {
    let cause = root_cause(&**error);
    if cause.contains("close_notify") {
        return "the connection has ended".to_owned();
    }
    let advice = ADVICE.iter().find(|(parts, _)| parts.iter().any(|part| cause.contains(part)));
    advice.map_or_else(|| cause.clone(), |(_, advice)| format!("{cause}: {advice}"))
}

impl Relay {
    /// None: peers can reach this node at the relay from now on.
    fn set_problem(&self, problem: Option<String>, shared: &Shared) {
        shared.metrics.relay_connected(problem.is_none());
        shared.traffic.set_relay(RelayStatus { url: self.url().to_string(), problem: problem.clone() });
        if problem.is_none() {
            // Peers without a connection are dialled now.
            let _ = shared.messages.try_send(Message::Event(Input::NetworkChanged));
        }
        self.state.send_modify(|state| {
            state.changes += u64::from(state.problem.is_none() || problem.is_none());
            state.problem = problem;
        });
    }

    fn set_displaced(&self, is_displaced: bool, shared: &Shared) {
        let problem = is_displaced.then(|| format!("another node there has its endpoint id: {CLONE_ADVICE}"));
        problem
            .iter()
            .for_each(|problem| warn!("the relay {} no longer forwards to this node, since {problem}", self.url()));
        self.set_problem(problem, shared);
    }
}
