//! What a path costs, and whether radio silence closes it. See `docs/adr/0056-paths-and-budgets.md`.

use super::config::{FreePath, Tariff};
use super::network::{Interfaces, Route};
use peat_node_core::allowance::Allowance;
use peat_node_messages::RadioSilence;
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
    pub(super) fn is_free(&self, address: SocketAddr) -> bool {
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
