//! Shared code of the suites in `tests/` and of the benchmarks.

pub mod e2e;
pub mod envtest;
pub mod http_client;
pub mod metrics;

/// The folder of the operator's chart.
pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/peat-operator");
/// The folder of the node's chart.
pub const NODE_CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/peat-node");
