//! Metrics of handshakes, dials and the relay.

use peat_node_telemetry::labels::{Outcome, Reason};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The result of a mesh handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandshakeOutcome {
    /// Both sides are authenticated.
    Accepted,
    /// This node refused the peer, for a reason of this category.
    Refused(&'static str),
    /// The peer refused this node, or the connection was lost.
    RefusedByPeer,
}

/// Counters and gauges of the transport.
#[derive(Debug, Default)]
pub struct TransportMetrics {
    handshakes: Family<Outcome, Counter>,
    refusals: Family<Reason, Counter>,
    dial_failures: Family<Reason, Counter>,
    shared_key_stale: Gauge,
    relay_connected: Gauge,
}

impl TransportMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("handshakes", "Mesh handshakes by outcome", self.handshakes.clone());
        registry.register("handshake_refusals", "Peers that this node refused, by reason", self.refusals.clone());
        registry.register("dial_failures", "Failed dials, by reason", self.dial_failures.clone());
        let help = "1 while --shared-key-file is invalid and older keys stay in use";
        registry.register("shared_key_stale", help, self.shared_key_stale.clone());
        let help = "1 while this node is connected to its relay";
        registry.register("relay_connected", help, self.relay_connected.clone());
    }

    pub(super) fn handshake(&self, outcome: HandshakeOutcome) {
        let (outcome, reason) = match outcome {
            HandshakeOutcome::Accepted => ("accepted", None),
            HandshakeOutcome::Refused(reason) => ("refused", Some(reason)),
            HandshakeOutcome::RefusedByPeer => ("refused_by_peer", None),
        };
        self.handshakes.get_or_create(&Outcome { outcome }).inc();
        if let Some(reason) = reason {
            self.refusals.get_or_create(&Reason { reason }).inc();
        }
    }

    /// Counts a failed dial by the category of its error.
    pub(super) fn dial_failed(&self, reason: &'static str) {
        self.dial_failures.get_or_create(&Reason { reason }).inc();
    }

    /// Whether the key file is invalid, so that older keys stay in use.
    pub(super) fn shared_key_stale(&self, is_stale: bool) {
        self.shared_key_stale.set(is_stale.into());
    }

    /// Whether this node is connected to its relay.
    pub(super) fn relay_connected(&self, is_connected: bool) {
        self.relay_connected.set(is_connected.into());
    }
}
