//! Metrics for Prometheus, and the health checks that share their port.

mod steps;

use crate::manager::Manager;
use crate::mesh::rollout_metrics::RolloutMetrics;
use crate::runtime::Runtime;
use peat_agent_core::spec::Kind;
use peat_proto::agent::persys::agent::v1::WorkloadStatus;
use peat_serve::admin::Admin;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;
use std::sync::Arc;
use steps::{MeasuredRuntime, StepLabels, Steps};

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WorkloadLabels {
    r#type: String,
    state: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RuntimeLabel {
    runtime: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OrderLabel {
    outcome: &'static str,
}

/// The metrics that are counted as things happen. The others are read from the manager for each scrape.
#[derive(Debug)]
pub struct Metrics {
    /// [`Steps`] in full, because the generated reference reads type and labels here.
    steps: Family<StepLabels, Histogram, fn() -> Histogram>,
    orders: Family<OrderLabel, Counter>,
    /// 0 without TLS.
    certificate_expiry: Gauge,
    /// For the controller, if this agent runs one.
    pub rollouts: RolloutMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        let steps = Steps::new_with_constructor(steps::histogram);
        Self {
            steps,
            orders: Family::default(),
            certificate_expiry: Gauge::default(),
            rollouts: RolloutMetrics::default(),
        }
    }
}

impl Metrics {
    /// Wraps a runtime so that its steps are measured.
    pub fn measure(&self, kind: Kind, runtime: Arc<dyn Runtime>) -> Arc<dyn Runtime> {
        Arc::new(MeasuredRuntime::new(kind, runtime, self.steps.clone()))
    }

    /// Counts an order of the API.
    pub(crate) fn count_order(&self, outcome: &'static str) {
        self.orders.get_or_create(&OrderLabel { outcome }).inc();
    }

    /// `seconds`: since the Unix epoch.
    pub(crate) fn set_certificate_expiry(&self, seconds: i64) {
        self.certificate_expiry.set(seconds);
    }

    /// Returns all metrics as OpenMetrics text.
    ///
    /// # Errors
    /// None in practice, since writing to a string does not fail.
    pub fn encode(&self, manager: &Manager) -> Result<String, fmt::Error> {
        let mut all = Registry::default();
        let registry = all.sub_registry_with_prefix("peat_agent");
        let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Version of this agent", build);
        let counts = count(&manager.statuses(None));
        registry.register("workloads", "Workloads by type and state", counts);
        let up: Family<RuntimeLabel, Gauge> = Family::default();
        for (kind, result) in manager.runtimes() {
            up.get_or_create(&RuntimeLabel { runtime: kind.name() }).set(result.is_ok().into());
        }
        registry.register("runtime_up", "1 while the runtime answers", up);
        let help = "Duration of steps at the runtimes, by type of workload, step and outcome";
        registry.register_with_unit("step", help, Unit::Seconds, self.steps.clone());
        let help = "Orders of the API: stored, unchanged, refused or invalid";
        registry.register("orders", help, self.orders.clone());
        let help = "End of the API's certificate, since the Unix epoch; 0 without TLS";
        registry.register_with_unit("certificate_expiry", help, Unit::Seconds, self.certificate_expiry.clone());
        self.rollouts.register(registry);
        let mut text = String::new();
        encode(&mut text, &all)?;
        Ok(text)
    }
}

/// What the metrics port serves.
#[derive(Debug)]
pub struct Monitoring(pub Arc<Metrics>, pub Arc<Manager>);

impl Admin for Monitoring {
    async fn liveness(&self) -> Result<(), String> {
        self.1.check_liveness().await.map_err(|stuck| stuck.to_string())
    }

    /// The API answers before this server starts.
    async fn readiness(&self) -> Result<(), String> {
        self.liveness().await
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        self.0.encode(&self.1)
    }
}

fn count(workloads: &[WorkloadStatus]) -> Family<WorkloadLabels, Gauge> {
    let counts: Family<WorkloadLabels, Gauge> = Family::default();
    for workload in workloads {
        let labels = WorkloadLabels {
            r#type: workload.r#type.to_string().trim_start_matches("WORKLOAD_TYPE_").to_lowercase(),
            state: workload.actual_state.to_string().trim_start_matches("ACTUAL_STATE_").to_lowercase(),
        };
        counts.get_or_create(&labels).inc();
    }
    counts
}
