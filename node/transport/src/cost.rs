//! What a path costs, and whether radio silence closes it. See `docs/adr/0056-paths-and-budgets.md`.

mod budget;
mod cheaper;
mod watch;

pub(super) use watch::run;

use super::Shared;
use super::config::{FreePath, Tariff};
use super::connection::Connection;
use super::datagram::is_relayed;
use super::network::{Interfaces, Route};
use super::stats::{header_bytes, spent};
use peat_node_core::allowance::Allowance;
use peat_node_core::ids::PeerId;
use peat_node_messages::{RadioSilence, Traffic as _};
use std::cell::LazyCell;
use std::net::SocketAddr;
use std::sync::Arc;

/// The paths of a node.
#[derive(Debug, Default)]
pub(super) struct Paths {
    pub(super) tariff: Tariff,
    pub(super) interfaces: Arc<Interfaces>,
    pub(super) silence: RadioSilence,
    /// Whether the node is a pod. Its cluster is free then, and only the way to the hub costs money or falls silent.
    pub(super) is_pod: bool,
}

impl Paths {
    /// Whether `--unmetered` names the way to this address.
    fn is_free(&self, address: SocketAddr) -> bool {
        let route = LazyCell::new(|| self.interfaces.towards(address));
        self.tariff.free.iter().any(|path| match path {
            // When the link to a network fails, its packets take the default route, which may be the one to keep silent.
            FreePath::Network(network) => {
                network.contains(&address.ip().to_canonical())
                    && (!self.silence.is_on() || self.is_pod || route.as_ref().is_some_and(|route| route.is_on_link))
            }
            FreePath::Interface(pattern) => route.as_ref().is_some_and(|Route { interface, .. }| {
                pattern.strip_suffix('*').map_or(interface == pattern, |prefix| interface.starts_with(prefix))
            }),
        })
    }

    /// Whether no datagram may leave for this address. A pod cannot tell its cluster by addresses, so it leaves its hub
    /// instead.
    pub(super) fn blocks(&self, address: SocketAddr) -> bool {
        self.silence.is_on() && !self.is_pod && !self.is_free(address)
    }
}

/// What a connection has settled in its handshake. It is replaced when that is outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PathTerms {
    /// Whether its bytes count towards the budget.
    pub(super) is_paid: bool,
    /// Whether it asks for little traffic while it is idle.
    pub(super) is_metered: bool,
    pub(super) allowance: Allowance,
}

impl Shared {
    pub(super) fn paths(&self) -> &Paths {
        &self.endpoints.common.paths
    }

    fn is_free(&self, address: SocketAddr) -> bool {
        let real = if is_relayed(address) { self.endpoints.relay().and_then(|it| it.address()) } else { Some(address) };
        real.is_some_and(|address| self.paths().is_free(address))
    }

    /// Whether `peer` is beyond the links for which the tariff and the silence hold.
    pub(super) fn is_remote(&self, peer: PeerId) -> bool {
        let is_site = |sites: &&super::Sites| sites.current().is_some_and(|state| !state.standing.is_hub());
        !self.paths().is_pod || self.credentials.sites().filter(is_site).is_some_and(|sites| sites.is_gateway(&peer))
    }

    pub(super) fn is_paid(&self, peer: PeerId, address: SocketAddr) -> bool {
        self.paths().tariff.is_paid && self.is_remote(peer) && !self.is_free(address)
    }

    pub(super) fn terms(&self, peer: PeerId, address: SocketAddr) -> PathTerms {
        let is_paid = self.is_paid(peer, address);
        let allowance = self.traffic.metered_use().filter(|_| is_paid).unwrap_or_default().allowance;
        PathTerms { is_paid, is_metered: is_paid || self.is_metered && !self.is_free(address), allowance }
    }

    /// Counts datagrams that were sent to `peer` without a connection.
    pub(super) fn count_sent(&self, peer: PeerId, datagrams: u64, bytes: u64, address: SocketAddr) {
        self.traffic.count(peer, bytes + datagrams * header_bytes(address), self.is_paid(peer, address));
    }

    /// Counts a connection that was made for `peer` and is not used.
    pub(super) fn count_failed(&self, peer: PeerId, connection: &Connection) {
        self.traffic.count(peer, spent(connection), self.is_paid(peer, connection.address));
    }

    /// Counts what the connection to the relay at this address costs by itself.
    pub(super) fn count_for_relay(&self, address: Option<SocketAddr>, bytes: u64) {
        if self.paths().tariff.is_paid && !address.is_some_and(|address| self.paths().is_free(address)) {
            self.traffic.count_paid(bytes);
        }
    }
}
