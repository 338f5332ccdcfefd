//! Node processes and clients of their API.

use super::process::{Process, free_ports, free_udp_port};
use anyhow::{Context as _, Result, ensure};
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use peat_proto::sidecar::peat::node::v1::NodeClient;
use peat_proto::sidecar::peat::sidecar::v1::{GetStatusRequest, NodePhase, PeatSidecarClient};
use peat_test_kit::cgroup::MemoryGroup;
pub(super) use peat_test_kit::node::Client;
use peat_test_kit::node::KEY;
use peat_tests::{http_client, metrics};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Enough for a response with 100,000 document IDs.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The configuration of a node that stays the same after a restart: data folder, identity and mesh port.
#[derive(Debug)]
pub(super) struct NodeConfig {
    binary: PathBuf,
    dir: TempDir,
    id: String,
    mesh_port: u16,
    /// Further flags.
    pub(super) flags: Vec<String>,
    /// Limits its memory.
    pub(super) group: Option<MemoryGroup>,
}

impl NodeConfig {
    /// Creates a data folder in `folder` with a new identity.
    pub(super) fn new(binary: &Path, folder: &Path) -> Result<Self> {
        let dir = tempfile::tempdir_in(folder)?;
        let output =
            Command::new(binary).arg("id").arg("--data-dir").arg(dir.path()).output().context("run peat-node")?;
        ensure!(output.status.success(), "peat-node id: {}", String::from_utf8_lossy(&output.stderr));
        let id = String::from_utf8(output.stdout)?.trim().to_owned();
        Ok(Self { binary: binary.to_owned(), dir, id, mesh_port: free_udp_port()?, flags: Vec::new(), group: None })
    }

    /// The data folder.
    pub(super) fn folder(&self) -> &Path {
        self.dir.path()
    }
}

/// A running node.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) process: Process,
    pub(super) api: u16,
    admin: SocketAddr,
    /// Time from the start of the process until it accepts documents.
    pub(super) startup: Duration,
}

impl Node {
    /// Starts a node that dials `peers`. All other flags have their defaults.
    pub(super) async fn start(config: &NodeConfig, peers: &[&NodeConfig]) -> Result<Self> {
        let [api, admin] = free_ports()?;
        let admin = SocketAddr::from((Ipv4Addr::LOCALHOST, admin));
        let mut command = Command::new(&config.binary);
        if let Some(group) = &config.group {
            command = Command::new("sh");
            command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(group.path()).arg(&config.binary);
        }
        command.args(["--shared-key", KEY, "--listen", &format!("tcp://127.0.0.1:{api}")]);
        command.args(["--iroh-udp-port", &config.mesh_port.to_string(), "--admin-listen", &admin.to_string()]);
        command.arg("--data-dir").arg(config.folder()).args(&config.flags);
        for peer in peers {
            command.args(["--peer", &format!("{}@127.0.0.1:{}", peer.id, peer.mesh_port)]);
        }
        let mut process = Process::start("peat-node", &mut command)?;
        let client = client(api)?;
        // The API opens before the store; the phase tells when the node accepts documents.
        let is_open = async || {
            let status = client.get_status(GetStatusRequest::default()).await.ok()?;
            (status.view().phase.to_i32() > NodePhase::NODE_PHASE_INITIALIZING as i32).then_some(())
        };
        let ((), startup) = process.wait_for(is_open).await?;
        Ok(Self { process, api, admin, startup })
    }

    /// A client with its own connection.
    pub(super) fn client(&self) -> Result<Client> {
        client(self.api)
    }

    /// A client of `peat.node.v1` with its own connection.
    pub(super) fn node_client(&self) -> Result<NodeClient<SharedHttp2Connection>> {
        connect(self.api, NodeClient::new)
    }

    /// The value of a metric without labels, such as `peat_node_rows`.
    pub(super) async fn metric(&self, name: &str) -> Result<f64> {
        metrics::value(&http_client::get(self.admin, "/metrics").await?.1, name)
    }

    /// Bytes in QUIC packets that it has sent and received since its start.
    pub(super) async fn traffic(&self) -> Result<f64> {
        Ok(self.metric("peat_node_mesh_sent_total").await? + self.metric("peat_node_mesh_received_total").await?)
    }

    /// Waits until a metric is at least `minimum`.
    pub(super) async fn wait_for_metric(&self, name: &str, minimum: f64, timeout: Duration) -> Result<()> {
        self.wait_until_metric(name, timeout, |value| value >= minimum).await
    }

    /// Waits until `condition` holds for the value of a metric.
    pub(super) async fn wait_until_metric(
        &self,
        name: &str,
        timeout: Duration,
        condition: impl Fn(f64) -> bool,
    ) -> Result<()> {
        let started = Instant::now();
        loop {
            let value = self.metric(name).await?;
            if condition(value) {
                return Ok(());
            }
            ensure!(started.elapsed() < timeout, "{name} is {value} after {timeout:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn client(port: u16) -> Result<Client> {
    connect(port, PeatSidecarClient::new)
}

fn connect<C>(port: u16, new: fn(SharedHttp2Connection, ClientConfig) -> C) -> Result<C> {
    let uri: http::Uri = format!("http://127.0.0.1:{port}").parse()?;
    let connection = Http2Connection::lazy_plaintext(uri.clone());
    let config = ClientConfig::new(uri).with_protocol(Protocol::Grpc).with_default_max_message_size(MAX_RESPONSE_BYTES);
    Ok(new(connection.shared(1024), config))
}

/// Writes a document. It is durable when this returns.
pub(super) async fn put(client: &Client, collection: &str, doc_id: &str, json: &str) -> Result<()> {
    peat_test_kit::node::put(client, collection, doc_id, json)
        .await
        .with_context(|| format!("put {collection}/{doc_id}"))
}
