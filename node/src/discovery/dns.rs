//! Discovery by a DNS name: that of a headless Service, or one that an administrator maintains.
//!
//! The name is looked up at every interval. Each address without a connected peer is asked for its [`PeerInfo`], which
//! makes it a candidate. A failed lookup changes nothing. An address that disappears from DNS is removed from the
//! candidates; a live connection to it continues.

use super::candidates::{Candidate, CandidateTable};
use super::dns_lookup::{Lookup, lookup};
use super::metrics::Ignored;
use super::peer_info::PeerInfo;
use super::{Context, INITIAL_INTERVAL, jittered};
use crate::config::DnsService;
use futures::stream::{self, StreamExt as _};
use peat_backoff::Backoff;
use peat_node_core::ids::PeerId;
use peat_node_identity::is_public_key;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::time::sleep;
use tracing::{debug, info, warn};

/// Concurrent requests for peer information.
const MAX_REQUESTS: usize = 8;

/// Rounds without an answer before a warning: about 15 seconds by default, so that nodes can start together.
const WARN_AFTER: u32 = 5;

/// Runs until it is dropped.
pub(super) async fn run(context: Context, service: DnsService) {
    let mut discovery = DnsDiscovery {
        context,
        service,
        candidates: CandidateTable::default(),
        last: Lookup::default(),
        is_failing: false,
        unanswered: UnansweredRounds::default(),
    };
    let configured = discovery.context.interval;
    let mut intervals = Backoff::new(INITIAL_INTERVAL, configured);
    loop {
        discovery.context.silence.wait_for(false).await;
        discovery.run_once().await;
        // Once one peer is known there is no hurry: nodes that start later discover this one.
        if !discovery.candidates.is_empty() {
            intervals = Backoff::new(configured, configured);
        }
        sleep(jittered(intervals.next_delay())).await;
    }
}

struct DnsDiscovery {
    context: Context,
    service: DnsService,
    /// By address of the admin listener.
    candidates: CandidateTable<SocketAddr>,
    /// The last successful lookup.
    last: Lookup,
    /// Whether a later lookup failed.
    is_failing: bool,
    unanswered: UnansweredRounds,
}

/// Counts rounds without a known peer in which an address did not answer.
#[derive(Debug, Default)]
struct UnansweredRounds(u32);

impl UnansweredRounds {
    /// Counts a round. Returns whether to warn: once, until a peer is known again.
    fn record(&mut self, has_peer: bool, is_unanswered: bool) -> bool {
        let before = self.0;
        self.0 = if has_peer { 0 } else { before.saturating_add(is_unanswered.into()) };
        before < WARN_AFTER && self.0 == WARN_AFTER
    }
}

impl DnsDiscovery {
    async fn run_once(&mut self) {
        self.lookup().await;
        self.candidates.retain(|address| self.last.addresses.contains(address));
        self.context.publish(&mut self.candidates).await;
        let connected = self.context.connected_peers();
        let is_connected =
            |address: &SocketAddr| self.candidates.peer(address).is_some_and(|peer| connected.contains(&peer));
        let to_ask: Vec<_> = self.last.addresses.iter().copied().filter(|address| !is_connected(address)).collect();
        let mut answers =
            stream::iter(to_ask).map(async |at| (at, PeerInfo::fetch(at).await)).buffer_unordered(MAX_REQUESTS);
        let mut unanswered = None;
        while let Some((address, answer)) = answers.next().await {
            match answer {
                Ok(info) => add(&self.context, &mut self.candidates, address, &info),
                // A candidate that does not answer stays one: it may be back in a moment.
                Err(error) => {
                    self.context.metrics.info_request(error.category());
                    debug!(%address, %error, "an address from DNS does not answer `GET /peer`");
                    unanswered = Some((address, error));
                }
            }
            self.context.publish(&mut self.candidates).await;
        }
        let should_warn = self.unanswered.record(!self.candidates.is_empty(), unanswered.is_some());
        if should_warn && let Some((address, error)) = unanswered {
            let error: &dyn std::error::Error = &error;
            let problem = "no other node answers at its address from DNS";
            warn!(%address, error, "{problem}: it needs --admin-listen with this port, not on loopback");
        }
    }

    async fn lookup(&mut self) {
        let name = &self.service.name;
        match lookup(&self.service, self.last.has_srv).await {
            Ok(found) => {
                self.context.metrics.lookup(if found.addresses.is_empty() { "empty" } else { "found" });
                let found = found.or_previous(&self.last);
                if found.addresses != self.last.addresses {
                    info!(%name, addresses = found.addresses.len(), "the addresses of the mesh in DNS have changed");
                }
                self.last = found;
                self.is_failing = false;
            }
            Err(error) => {
                self.context.metrics.lookup("failed");
                if !std::mem::replace(&mut self.is_failing, true) {
                    let error: &dyn std::error::Error = &error;
                    warn!(error, "DNS does not answer: the node keeps the last known addresses and tries again");
                }
            }
        }
    }
}

fn add(context: &Context, candidates: &mut CandidateTable<SocketAddr>, address: SocketAddr, info: &PeerInfo) {
    context.metrics.info_request("answered");
    match candidate(context.local.id, address, info) {
        Ok(candidate) => {
            // The table cannot be full: a lookup returns no more addresses than it holds.
            candidates.insert(address, candidate, context.uptime(), |_| false);
        }
        Err(reason) => context.metrics.ignored(reason),
    }
}

fn candidate(local: PeerId, address: SocketAddr, info: &PeerInfo) -> Result<Candidate, Ignored> {
    let peer = PeerId::parse(info.endpoint_id()).ok().filter(is_public_key).ok_or(Ignored::Malformed)?;
    if peer == local {
        return Err(Ignored::Own);
    }
    let port = info.port(address.ip()).ok_or(Ignored::NoAddress)?;
    Ok(Candidate { peer, addresses: BTreeSet::from([SocketAddr::new(address.ip(), port)]) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_rounds_warn_once_until_a_peer_is_known() {
        let mut unanswered = UnansweredRounds::default();
        let mut warnings = |has_peer: bool, is_unanswered: bool, rounds: u32| {
            (0..rounds).filter(|_| unanswered.record(has_peer, is_unanswered)).count()
        };
        assert_eq!(warnings(false, false, 100), 0, "no address to ask, or only that of this node");
        assert_eq!(warnings(false, true, WARN_AFTER - 1), 0);
        assert_eq!(warnings(false, true, 100), 1);
        assert_eq!(warnings(true, true, 100), 0, "one of several nodes is away");
        assert_eq!(warnings(false, true, WARN_AFTER), 1);
    }

    #[test]
    fn candidate_has_the_address_that_answered() {
        let (local, peer) = (PeerId([9; 32]), PeerId([0; 32]));
        let (ipv4, ipv6) = (SocketAddr::from(([10, 0, 0, 1], 80)), SocketAddr::from(([0xfd, 0, 0, 0, 0, 0, 0, 1], 80)));
        let info = PeerInfo::new(peer, &["0.0.0.0:7".parse().unwrap()]);
        let found = Candidate { peer, addresses: BTreeSet::from(["10.0.0.1:7".parse().unwrap()]) };
        assert_eq!(candidate(local, ipv4, &info), Ok(found));
        assert_eq!(candidate(local, ipv6, &info), Err(Ignored::NoAddress));
        assert_eq!(candidate(peer, ipv4, &info), Err(Ignored::Own));
        let invalid = PeerInfo::new(PeerId([2; 32]), &[ipv4]);
        assert_eq!(candidate(local, ipv4, &invalid), Err(Ignored::Malformed), "not a public key");
    }
}
