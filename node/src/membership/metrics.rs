//! Metrics of the membership in a mesh managed by an operator.

use peat_node_telemetry::labels::Outcome;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::time::Duration;

/// Whether the node is connected to its operator. The gauge is 0 in a mesh configured by flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinState {
    /// It has no certificate yet, and so no peers.
    Waiting = 1,
    /// It uses its last known certificate and peers until the operator answers again.
    Detached = 2,
    /// The membership stream is open.
    Joined = 3,
}

/// Counters and gauges of the membership.
#[derive(Debug, Default)]
pub struct MembershipMetrics {
    state: Gauge,
    certificate_expiry: Gauge,
    joins: Family<Outcome, Counter>,
}

impl MembershipMetrics {
    /// Adds the metrics to the node's registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "0: configured by flags, 1: waiting for a certificate, 2: operator unreachable, 3: joined";
        registry.register("membership_state", help, self.state.clone());
        let help = "Expiry of the certificate in seconds since the Unix epoch, 0 without one";
        registry.register("certificate_not_after_seconds", help, self.certificate_expiry.clone());
        registry.register("joins", "Attempts to join the mesh at the operator, by gRPC code", self.joins.clone());
    }

    pub(super) fn set_state(&self, state: JoinState) {
        self.state.set(state as i64);
    }

    /// Counts a join (`ok`), or the error that ended an attempt or a joined stream.
    pub(super) fn count_join(&self, code: &'static str) {
        self.joins.get_or_create(&Outcome { outcome: code }).inc();
    }

    /// `not_after`: since the Unix epoch.
    pub(super) fn set_certificate_expiry(&self, not_after: Duration) {
        self.certificate_expiry.set(i64::try_from(not_after.as_secs()).unwrap_or(i64::MAX));
    }
}
