//! The metrics of a node.
//!
//! Each part counts for itself, and a scrape registers the metrics of all. Names begin with `peat_node_`, except for
//! those that every process has. All label values come from fixed lists, except for the ids of peers.

mod files;
mod node;
mod peers;
mod process;

use crate::access_policy::AccessPolicyMetrics;
use crate::discovery::DiscoveryMetrics;
use crate::membership::MembershipMetrics;
use peat_node_api::ApiMetrics;
use peat_node_service::command_policy::CommandMetrics;
use peat_node_service::driver::DriverMetrics;
use peat_node_service::handle::NodeHandle;
use peat_node_telemetry::SpanMetrics;
use peat_node_transport::TransportMetrics;
use peat_uds::AgentSyncMetrics;
use process::ProcessMetrics;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

/// The metrics of each part of a node.
#[derive(Debug, Default)]
pub struct Metrics {
    process: ProcessMetrics,
    pub(crate) calls: Arc<ApiMetrics>,
    pub(crate) spans: Arc<SpanMetrics>,
    pub(crate) driver: Arc<DriverMetrics>,
    pub(crate) transport: Arc<TransportMetrics>,
    pub(crate) discovery: Arc<DiscoveryMetrics>,
    pub(crate) membership: Arc<MembershipMetrics>,
    pub(crate) access_policy: Arc<AccessPolicyMetrics>,
    pub(crate) commands: Arc<CommandMetrics>,
    pub(crate) stray_commands: Counter,
    pub(crate) agent_sync: Arc<AgentSyncMetrics>,
}

impl Metrics {
    /// Sets the folder whose disk usage is measured.
    pub(crate) fn set_data_dir(&self, data_dir: PathBuf) {
        self.process.set_data_dir(data_dir);
    }

    /// Measures the process and its disk for the next [`Metrics::encode`]. Blocks for as long as the disk does not
    /// answer.
    pub(crate) fn measure(&self) {
        self.process.measure(Instant::now());
    }

    /// Returns all metrics as OpenMetrics text.
    ///
    /// # Errors
    /// None in practice, since writing to a string does not fail.
    pub fn encode(&self, node: &NodeHandle) -> Result<String, fmt::Error> {
        self.driver.refresh();
        self.agent_sync.refresh(Instant::now());
        let mut all = Registry::default();
        self.process.register(&mut all);
        let registry = all.sub_registry_with_prefix("peat_node");
        let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Version of this node", build);
        node::register(registry, node);
        files::register(registry, node);
        peers::register(registry, node.peer_details());
        let help = "Versions of commands whose id keeps them from a target that holds only its part";
        registry.register("commands_stray", help, self.stray_commands.clone());
        self.calls.register(registry);
        self.spans.register(registry);
        self.driver.register(registry);
        self.transport.register(registry);
        self.discovery.register(registry);
        self.membership.register(registry);
        self.access_policy.register(registry);
        self.commands.register(registry);
        self.agent_sync.register(registry);
        let mut text = String::new();
        encode(&mut text, &all)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::PeerId;
    use peat_node_messages::NoTraffic;

    #[test]
    fn build_driver_process_and_disk_metrics_are_exported() {
        let (metrics, data) = (Metrics::default(), tempfile::tempdir().unwrap());
        // The metric of the store's size is absent without this folder.
        std::fs::create_dir(data.path().join(peat_store::FOLDER)).unwrap();
        metrics.set_data_dir(data.path().to_owned());
        metrics.measure();
        let text = metrics.encode(&NodeHandle::starting(PeerId([1; 32]), Arc::new(NoTraffic))).unwrap();
        let build = concat!("peat_node_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1");
        for line in
            [build, "peat_node_commits_failing 0", "peat_node_driver_turn_seconds 0", "peat_node_shared_key_stale 0"]
        {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        for name in ["process_open_fds ", "process_resident_memory_bytes ", "peat_node_disk_free_bytes "] {
            assert!(text.lines().any(|line| line.starts_with(name)), "{name} in {text}");
        }
    }
}
