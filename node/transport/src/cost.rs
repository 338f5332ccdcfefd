//! Applies the [tariff](super::tariff) to the connections of a node: their terms, and the count of their bytes.

mod budget;
mod cheaper;
mod watch;

pub(super) use watch::run;

use super::Shared;
use super::connection::Connection;
use super::datagram::is_relayed;
use super::stats::{header_bytes, spent};
use super::tariff::{PathTerms, Paths};
use peat_node_core::ids::PeerId;
use peat_node_messages::Traffic as _;
use std::net::SocketAddr;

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
        let is_site = |sites: &&super::Sites| sites.current().is_some_and(|state| !state.trust.is_hub());
        !self.paths().is_pod || self.credentials.sites().filter(is_site).is_some_and(|sites| sites.is_gateway(&peer))
    }

    pub(super) fn is_paid(&self, peer: PeerId, address: SocketAddr) -> bool {
        self.paths().tariff.is_paid && self.is_remote(peer) && !self.is_free(address)
    }

    pub(super) fn terms(&self, peer: PeerId, address: SocketAddr) -> PathTerms {
        let is_paid = self.is_paid(peer, address);
        let metered_use = if is_paid { self.traffic.metered_use() } else { None };
        let allowance = metered_use.unwrap_or_default().allowance;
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
