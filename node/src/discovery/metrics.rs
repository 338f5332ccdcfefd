//! Metrics of discovery.

use peat_node_telemetry::labels::{Outcome, Reason};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Why a discovered node does not become a dial candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ignored {
    /// It is this node.
    Own,
    /// It belongs to another mesh.
    OtherMesh,
    /// Its endpoint id is not a public key, or it has no port.
    Malformed,
    /// None of its addresses can be dialled.
    NoAddress,
    /// The table of candidates is full.
    Full,
}

impl Ignored {
    const fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::OtherMesh => "other_mesh",
            Self::Malformed => "malformed",
            Self::NoAddress => "no_address",
            Self::Full => "full",
        }
    }
}

/// Counters and gauges of discovery. The node counts peers by source.
#[derive(Debug, Default)]
pub(crate) struct DiscoveryMetrics {
    lookups: Family<Outcome, Counter>,
    questions: Family<Outcome, Counter>,
    ignored: Family<Reason, Counter>,
    interfaces: Gauge,
}

impl DiscoveryMetrics {
    /// Adds the metrics to the node's registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "DNS lookups of the mesh's name, by outcome";
        registry.register("discovery_lookups", help, self.lookups.clone());
        let help = "Requests for the endpoint id at an address from DNS, by outcome";
        registry.register("discovery_questions", help, self.questions.clone());
        let help = "Discovered nodes that are not dialled, by reason";
        registry.register("discovery_ignored", help, self.ignored.clone());
        let help = "Network interfaces on which mDNS runs";
        registry.register("discovery_interfaces", help, self.interfaces.clone());
    }

    pub(super) fn lookup(&self, outcome: &'static str) {
        self.lookups.get_or_create(&Outcome { outcome }).inc();
    }

    pub(super) fn info_request(&self, outcome: &'static str) {
        self.questions.get_or_create(&Outcome { outcome }).inc();
    }

    pub(super) fn ignored(&self, reason: Ignored) {
        self.ignored.get_or_create(&Reason { reason: reason.name() }).inc();
    }

    pub(super) fn interfaces(&self, count: usize) {
        self.interfaces.set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
