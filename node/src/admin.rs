//! Health checks and metrics of the node, and `/peer`: its endpoint id and UDP ports, for nodes that found it in DNS.
//!
//! The node is ready when the store is open and the last write was durable. Health never depends on peers: the
//! application of an isolated node must keep its traffic.

use crate::discovery::peer_info::{PEER_PATH, PeerInfo};
use crate::metrics::Metrics;
use axum::Json;
use axum::http::StatusCode;
use axum::routing::get;
use peat_node_service::driver::CommitState;
use peat_node_service::handle::{NodeHandle, Phase};
use peat_serve::admin::{self, Admin};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

const STORE_NOT_OPEN: &str = "the store is not open yet";

/// Time to measure disk usage for `/metrics`. A disk that hangs must not hide the other metrics.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);

/// The node that the listener reports on.
#[derive(Debug, Clone)]
pub struct AdminState {
    /// The node.
    pub node: NodeHandle,
    /// Metrics of the node.
    pub metrics: Arc<Metrics>,
}

/// Serves until `stop` is cancelled.
pub async fn serve(listener: TcpListener, state: AdminState, stop: CancellationToken) {
    let node = state.node.clone();
    let peer = async move || peer_info(&node);
    admin::serve(listener, admin::routes(state).route(PEER_PATH, get(peer)), stop).await;
}

/// What other nodes need to dial this one. The node has no UDP addresses until its store is open.
fn peer_info(node: &NodeHandle) -> Result<Json<PeerInfo>, (StatusCode, String)> {
    match node.udp_addresses() {
        Ok(bound) => Ok(Json(PeerInfo::new(node.status().endpoint, bound))),
        Err(_) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{STORE_NOT_OPEN}\n"))),
    }
}

impl Admin for AdminState {
    async fn liveness(&self) -> Result<(), String> {
        // While the node starts, it has no driver yet.
        let has_ended = self.node.status().phase != Phase::Initializing && !self.node.is_driver_alive();
        let failure = liveness_failure(has_ended, self.metrics.driver.health().is_stuck());
        failure.map_or(Ok(()), |reason| Err(reason.into()))
    }

    async fn readiness(&self) -> Result<(), String> {
        let failure = readiness_failure(self.node.status().phase, self.metrics.driver.health().last_commit());
        failure.map_or(Ok(()), |reason| Err(reason.into()))
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        let measured = Arc::clone(&self.metrics);
        let measuring = tokio::task::spawn_blocking(move || measured.measure());
        // After the timeout, the last measurement is reported.
        let _ = tokio::time::timeout(MEASURE_TIMEOUT, measuring).await;
        self.metrics.encode(&self.node)
    }
}

const fn liveness_failure(has_ended: bool, is_stuck: bool) -> Option<&'static str> {
    match (has_ended, is_stuck) {
        (true, _) => Some("the driver has exited"),
        (false, true) => Some("the driver is stuck: its turn lasts longer than a minute"),
        (false, false) => None,
    }
}

const fn readiness_failure(phase: Phase, commits: CommitState) -> Option<&'static str> {
    match (phase, commits) {
        (Phase::Initializing, _) => Some(STORE_NOT_OPEN),
        (Phase::ShuttingDown, _) => Some("shutting down"),
        (Phase::Ready | Phase::Syncing, CommitState::Durable) => None,
        (_, CommitState::DiskFull) => Some("writes fail: the disk is full"),
        (_, CommitState::StoreClosed) => Some("writes fail: the store was closed by a failure and does not open"),
        (_, CommitState::Failed) => Some("writes fail: see the log"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_while_the_store_is_open_and_commits() {
        for phase in [Phase::Ready, Phase::Syncing] {
            assert_eq!(readiness_failure(phase, CommitState::Durable), None);
            for commits in [CommitState::DiskFull, CommitState::StoreClosed, CommitState::Failed] {
                assert!(
                    readiness_failure(phase, commits).is_some_and(|reason| reason.contains("writes")),
                    "{commits:?}"
                );
            }
        }
        for phase in [Phase::Initializing, Phase::ShuttingDown] {
            assert!(readiness_failure(phase, CommitState::Durable).is_some());
        }
    }

    #[test]
    fn alive_until_the_driver_ends_or_is_stuck() {
        assert_eq!(liveness_failure(false, false), None);
        assert!(liveness_failure(false, true).is_some_and(|reason| reason.contains("stuck")));
        assert!(liveness_failure(true, false).is_some_and(|reason| reason.contains("exited")));
    }
}
