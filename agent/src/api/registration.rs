//! Registers the API with a scheduler of Persys Cloud, which uses only machines that send it heartbeats.

use super::load::Load;
use crate::clock::jitter;
use crate::config::ApiConfig;
use crate::machine::Memory;
use crate::manager::Manager;
use anyhow::{Context as _, ensure};
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use peat_agent_core::secrets::without_output;
use peat_agent_core::status::is_scheduled;
use peat_backoff::{Backoff, with_jitter};
use peat_client::Connector;
use peat_files::FileSource;
use peat_files::tls::read_client_config;
use peat_proto::agent::persys::agent::v1 as agent;
use peat_proto::control::persys::control::v1::{
    AgentControlClient, HeartbeatRequest, NodeCapabilities, NodeUsage, RegisterNodeRequest, WorkloadStatus,
    WorkloadUsageSnapshot,
};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Seconds between heartbeats if the scheduler names no time.
const DEFAULT_INTERVAL: u64 = 10;

/// What the scheduler learns about the machine.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    /// The name of the agent.
    pub node_id: String,
    /// Labels by which the scheduler selects machines.
    pub labels: BTreeMap<String, String>,
    /// Whether the agent has a server for volumes with the driver `nfs`.
    pub has_nfs: bool,
}

#[derive(Debug)]
pub(super) struct Registration {
    /// `HOST:PORT`
    scheduler: String,
    config: ApiConfig,
    /// Where the API listens.
    address: SocketAddr,
    identity: Identity,
}

impl Registration {
    pub(super) fn new(config: &ApiConfig, address: SocketAddr, identity: Identity) -> Option<Self> {
        Some(Self { scheduler: config.register_with.clone()?, config: config.clone(), address, identity })
    }

    /// Registers again after every failure, because the scheduler may have forgotten the machine.
    pub(super) async fn run(self, manager: Arc<Manager>, load: watch::Receiver<Load>, version: String) {
        let mut backoff = RETRY;
        let mut logged = String::new();
        // The scheduler would place a workload on a runtime that does not answer, so only those that do are announced.
        let mut changes = manager.changes();
        let answers = async { while healthy(&manager).is_empty() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(CALL_TIMEOUT, answers).await;
        loop {
            let started = Instant::now();
            let Err(error) = self.session(&manager, &load, &version).await;
            let reason = format!("{error:#}");
            if backoff.reset_if_stable(started.elapsed()) || reason != logged {
                warn!(scheduler = self.scheduler, reason, "not registered with the scheduler; the workloads go on");
                logged = reason;
            }
            sleep(with_jitter(backoff.next_delay(), jitter())).await;
        }
    }

    async fn session(
        &self,
        manager: &Manager,
        load: &watch::Receiver<Load>,
        version: &str,
    ) -> anyhow::Result<Infallible> {
        let client = self.client()?;
        let Identity { node_id, labels, has_nfs } = &self.identity;
        let millicores = 1000 * std::thread::available_parallelism().map_or(1, usize::from) as i64;
        let memory_mb = Memory::read().map_or(0, |memory| memory.total >> 20).cast_signed();
        loop {
            let types = healthy(manager);
            // The scheduler takes no types for all.
            ensure!(!types.is_empty(), "no runtime answers");
            let capabilities = NodeCapabilities {
                cpu_total_millicores: millicores,
                memory_total_mb: memory_mb,
                supported_workload_types: types.clone(),
                supported_storage_drivers: ["local"]
                    .into_iter()
                    .chain(has_nfs.then_some("nfs"))
                    .map(str::to_owned)
                    .collect(),
                ..Default::default()
            };
            let request = RegisterNodeRequest {
                node_id: node_id.clone(),
                capabilities: capabilities.into(),
                labels: labels.clone().into_iter().collect(),
                agent_version: version.to_owned(),
                grpc_endpoint: self.endpoint().await.context("find the address for the scheduler")?,
                ..Default::default()
            };
            let answer = client.register_node(request).await.context("register")?.into_owned();
            ensure!(answer.accepted, "the scheduler refuses: {}", answer.reason);
            info!(scheduler = self.scheduler, "registered with the scheduler");
            let seconds = u64::try_from(answer.heartbeat_interval_seconds).ok().filter(|seconds| *seconds > 0);
            let interval = Duration::from_secs(seconds.unwrap_or(DEFAULT_INTERVAL));
            let mut changes = manager.changes();
            // A runtime that stops answering stays announced, so that the scheduler does not move its workloads.
            let has_new_runtime = || healthy(manager).iter().any(|kind| !types.contains(kind));
            while !has_new_runtime() {
                let Load { cpu, memory, .. } = *load.borrow();
                let share = |total, percent| (total as f64 * percent / 100.0) as i64;
                let usage = NodeUsage {
                    cpu_used_millicores: share(millicores, cpu),
                    memory_used_mb: share(memory_mb, memory),
                    ..Default::default()
                };
                let workload_statuses = manager.statuses(None).into_iter().filter(is_scheduled).map(status).collect();
                let request = HeartbeatRequest {
                    node_id: node_id.clone(),
                    usage: usage.into(),
                    workload_statuses,
                    ..Default::default()
                };
                client.heartbeat(request).await.context("send a heartbeat")?;
                let changed = async { while !has_new_runtime() && changes.changed().await.is_ok() {} };
                let _ = tokio::time::timeout(interval, changed).await;
            }
        }
    }

    /// Reads the files of `--tls-*` again, which may have changed.
    fn client(&self) -> anyhow::Result<AgentControlClient<SharedHttp2Connection>> {
        let ApiConfig { tls_enabled, tls_ca, tls_cert, tls_key, .. } = &self.config;
        let uri: http::Uri = format!("{}://{}", if *tls_enabled { "https" } else { "http" }, self.scheduler).parse()?;
        let connection = if *tls_enabled {
            let identity = [FileSource::new("tls-cert", tls_cert), FileSource::new("tls-key", tls_key)];
            let tls = read_client_config(&FileSource::new("tls-ca", tls_ca), Some(identity))?;
            Http2Connection::lazy_with_connector(Connector::new(tls, &uri)?, uri.clone())
        } else {
            Http2Connection::lazy_plaintext(uri.clone())
        };
        let config = ClientConfig::new(uri).with_protocol(Protocol::Grpc).with_default_timeout(CALL_TIMEOUT);
        Ok(AgentControlClient::new(connection.shared(1), config))
    }

    /// The address at which the scheduler reaches the API.
    async fn endpoint(&self) -> anyhow::Result<String> {
        if let Some(endpoint) = &self.config.agent_grpc_endpoint {
            return Ok(endpoint.clone());
        }
        if !self.address.ip().is_unspecified() {
            return Ok(self.address.to_string());
        }
        let scheduler = lookup_host(&self.scheduler)
            .await?
            .find(|address| self.listens_for(address))
            .context("set --agent-grpc-endpoint")?;
        let any: IpAddr = if scheduler.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // This sends nothing: it makes the kernel choose the source address.
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(scheduler).await?;
        Ok(SocketAddr::new(socket.local_addr()?.ip(), self.address.port()).to_string())
    }

    /// Whether the API listens in the address family of `scheduler`. A socket for IPv6 accepts IPv4 too, but not the
    /// other way round.
    fn listens_for(&self, scheduler: &SocketAddr) -> bool {
        scheduler.is_ipv4() || self.address.is_ipv6()
    }
}

/// The types of workloads whose runtime answers, as far as schedulers know them.
fn healthy(manager: &Manager) -> Vec<String> {
    let runtimes = manager.runtimes().into_iter().filter(|(kind, _)| *kind != peat_agent_core::spec::Kind::System);
    runtimes.filter(|(_, health)| health.is_ok()).map(|(kind, _)| kind.to_string()).collect()
}

fn status(status: agent::WorkloadStatus) -> WorkloadStatus {
    let state = match status.actual_state.as_known() {
        Some(agent::ActualState::Pending) => "Pending",
        Some(agent::ActualState::Running) => "Running",
        Some(agent::ActualState::Stopped) => "Stopped",
        Some(agent::ActualState::Failed) => "Failed",
        _ => "Unknown",
    };
    let usage = status.usage.into_option().map(|usage| WorkloadUsageSnapshot {
        workload_id: usage.workload_id,
        cpu_percent: usage.cpu_percent,
        memory_bytes: usage.memory_bytes,
        disk_read_bytes: usage.disk_read_bytes,
        disk_write_bytes: usage.disk_write_bytes,
        net_rx_bytes: usage.net_rx_bytes,
        net_tx_bytes: usage.net_tx_bytes,
        source: usage.source,
        ..Default::default()
    });
    let message = without_output(&status.message).to_owned();
    WorkloadStatus {
        workload_id: status.id,
        state: state.to_owned(),
        message,
        usage: usage.into(),
        ..Default::default()
    }
}
