//! Serves the agent's health checks and metrics over HTTP.

use peat_agent::config::AgentConfig;
use peat_agent::manager::Manager;
use peat_agent::metrics::Metrics;
use peat_serve::admin::{self, Admin};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

struct Agent {
    metrics: Arc<Metrics>,
    manager: Arc<Manager>,
}

impl Admin for Agent {
    async fn liveness(&self) -> Result<(), String> {
        self.manager.runtimes();
        Ok(())
    }

    /// The API answers before this server starts.
    async fn readiness(&self) -> Result<(), String> {
        self.liveness().await
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        self.metrics.encode(&self.manager)
    }
}

/// Serves until `stop`. If the port is taken, the agent runs without this server: monitoring must not stop workloads.
pub(super) async fn start(
    config: &AgentConfig,
    metrics: Arc<Metrics>,
    manager: Arc<Manager>,
    stop: &CancellationToken,
) {
    let address = SocketAddr::new(config.metrics_addr, config.metrics_port);
    match TcpListener::bind(address).await {
        Ok(listener) => {
            _ = tokio::spawn(admin::serve(listener, admin::routes(Agent { metrics, manager }), stop.clone()))
        }
        Err(error) => tracing::warn!(%error, "no metrics: cannot listen on {address}; choose another --metrics-port"),
    }
}
