//! Discovery of peers that are not configured: by mDNS on the local network, by a DNS name, or by the documents in which
//! the nodes of the mesh keep their addresses.
//!
//! Each mechanism adds and removes dial candidates. The peer table of the engine decides which of them to dial. A
//! discovered peer is not trusted: the handshake of the mesh authenticates it.

mod announcement;
mod candidates;
mod dns;
mod dns_lookup;
mod gossip;
mod mdns;
mod metrics;
pub(crate) mod peer_info;

pub(crate) use metrics::DiscoveryMetrics;

use crate::config::Discovery;
use announcement::LocalNode;
use candidates::CandidateTable;
use peat_backoff::scale_between;
use peat_node_core::event::Source;
use peat_node_core::ids::PeerId;
use peat_node_identity::Identity;
use peat_node_messages::{Message, RadioSilence};
use peat_node_service::handle::NodeHandle;
use peat_node_transport::Transport;
use rand::seq::SliceRandom as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Relative variation of intervals, so that nodes that start together do not send together.
const JITTER: f64 = 0.1;

/// First interval of lookups. It grows up to the configured one.
const INITIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of [`DiscoveryTasks::stop`]. The mDNS goodbye takes at most half of it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// What [`DiscoveryTasks::start`] needs.
#[derive(Debug)]
pub(crate) struct Setup<'a> {
    pub(crate) config: &'a Discovery,
    pub(crate) app_id: &'a str,
    pub(crate) identity: &'a Identity,
    pub(crate) transport: &'a Transport,
    pub(crate) node: NodeHandle,
    pub(crate) messages: mpsc::Sender<Message>,
    pub(crate) metrics: Arc<DiscoveryMetrics>,
}

/// The running discovery tasks. They stop when this is dropped.
#[derive(Debug)]
pub(crate) struct DiscoveryTasks {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl DiscoveryTasks {
    /// Starts the configured mechanisms.
    pub(crate) fn start(setup: Setup<'_>) -> Self {
        let discovery = Self { stop: CancellationToken::new(), tasks: TaskTracker::new() };
        if setup.config.mdns {
            let context = Context::new(&setup, Source::Mdns);
            let bound = setup.transport.bound_sockets();
            let stop = discovery.stop.clone();
            discovery.tasks.spawn(mdns::run(context, bound, stop));
        }
        if let Some(service) = setup.config.dns.clone() {
            let context = Context::new(&setup, Source::Dns);
            let stop = discovery.stop.clone();
            discovery.tasks.spawn(async move { stop.run_until_cancelled(dns::run(context, service)).await });
        }
        if setup.config.gossip {
            let context = Context::new(&setup, Source::Gossip);
            let stop = discovery.stop.clone();
            let identity = setup.identity.clone();
            let transport = setup.transport.clone();
            let gossip = async move { stop.run_until_cancelled(gossip::run(context, identity, transport)).await };
            discovery.tasks.spawn(gossip);
        }
        discovery
    }

    /// Stops discovery and withdraws the mDNS announcement. Tasks that do not stop in time are abandoned.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        let _ = timeout(SHUTDOWN_TIMEOUT, self.tasks.wait()).await;
    }
}

impl Drop for DiscoveryTasks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// What every discovery mechanism needs.
#[derive(Debug)]
struct Context {
    local: LocalNode,
    source: Source,
    interval: Duration,
    node: NodeHandle,
    messages: mpsc::Sender<Message>,
    metrics: Arc<DiscoveryMetrics>,
    silence: RadioSilence,
    started: Instant,
}

impl Context {
    fn new(setup: &Setup<'_>, source: Source) -> Self {
        Self {
            local: LocalNode { id: setup.node.status().endpoint, app_id: setup.app_id.to_owned() },
            source,
            interval: setup.config.interval,
            node: setup.node.clone(),
            messages: setup.messages.clone(),
            metrics: Arc::clone(&setup.metrics),
            silence: setup.transport.silence().clone(),
            started: Instant::now(),
        }
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn connected_peers(&self) -> BTreeSet<PeerId> {
        self.node.peers().iter().filter(|peer| peer.connected.is_some()).map(|peer| peer.peer).collect()
    }

    /// Sends the changes of `candidates` to the engine.
    async fn publish<K: Ord + Clone>(&self, candidates: &mut CandidateTable<K>) {
        let mut changes = candidates.take_changes();
        // A node dials only as many as it needs. Without shuffling, all nodes would choose the same neighbours.
        changes.shuffle(&mut rand::rng());
        for change in changes {
            // Fails only when the driver has stopped, and with it the node.
            let _ = self.messages.send(Message::Event(change.into_input(self.source))).await;
        }
    }
}

fn jittered(interval: Duration) -> Duration {
    scale_between(interval, 1.0 - JITTER, 1.0 + JITTER, rand::random())
}
