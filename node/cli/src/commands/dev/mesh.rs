//! The processes of `peat-node dev`. They end, and their data is removed, when the mesh is dropped.

use super::{Link, all_links};
use crate::commands::{CommandError, no_temporary_directory, peers};
use peat_client::{Client, Options};
use peat_node_identity::{Identity, SharedKey};
use peat_proto::sidecar::peat::node::v1::FirstSync;
use peat_proto::sidecar::peat::sidecar::v1::{ConnectPeerRequest, DisconnectPeerRequest};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How long nodes may take to start or to sync.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct Node {
    process: Child,
    api: String,
    client: Client,
    id: String,
    /// Where its peers dial it.
    address: String,
    log: PathBuf,
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Node {
    /// `port`: that of its API. None: a Unix socket.
    fn start(folder: &Path, number: usize, key: &str, port: Option<u16>) -> Result<Self, CommandError> {
        let name = format!("node-{number}");
        let data = folder.join(&name);
        fs::create_dir(&data)?;
        let id = Identity::generate(&data).map_err(std::io::Error::other)?.id().to_string();
        let (listen, api) = match port {
            Some(port) => (format!("tcp://127.0.0.1:{port}"), format!("http://127.0.0.1:{port}")),
            None => {
                let socket = format!("unix://{}.sock", data.display());
                (socket.clone(), socket)
            }
        };
        let address = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
        let log = data.with_extension("log");
        let mut command = Command::new(std::env::current_exe()?);
        // The settings of a real node on this machine must not apply.
        command.env_clear().env("PEAT_NODE_SHARED_KEY", key).arg("--data-dir").arg(&data);
        command.args(["--node-id", &name, "--listen", &listen, "--mesh-listen", "127.0.0.1"]);
        command.args(["--iroh-udp-port", &address.port().to_string()]);
        let client = Client::new(&Options { api: Some(api.clone()), ..Options::default() });
        let client = client.map_err(|error| CommandError::Failed(error.to_string()))?;
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?).spawn()?;
        Ok(Self { process, api, client, id, address: address.to_string(), log })
    }

    /// Fails with the end of its log if it has exited.
    fn check_running(&mut self) -> Result<(), CommandError> {
        if self.process.try_wait()?.is_none() {
            return Ok(());
        }
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        Err(CommandError::Failed(format!("the node at {} has exited: {}", self.api, log.lines().last().unwrap_or(""))))
    }

    /// Whether this process answers, and not another one that has its port.
    async fn answers(&self) -> bool {
        let call = self.client.sidecar.get_status_with_options(Default::default(), self.client.deadline());
        self.client.call(call).await.is_ok_and(|status| status.into_owned().endpoint_addr == self.id)
    }

    async fn connect(&self, peer: &Self) -> Result<(), CommandError> {
        let addresses = vec![peer.address.clone()];
        let request = ConnectPeerRequest { endpoint_id: peer.id.clone(), addresses, ..Default::default() };
        self.client.call(self.client.sidecar.connect_peer_with_options(request, self.client.deadline())).await?;
        Ok(())
    }

    async fn disconnect(&self, peer: &Self) -> Result<(), CommandError> {
        let request = DisconnectPeerRequest { endpoint_id: peer.id.clone(), ..Default::default() };
        self.client.call(self.client.sidecar.disconnect_peer_with_options(request, self.client.deadline())).await?;
        Ok(())
    }

    async fn is_in_sync_with(&self, peer: &Self) -> Result<bool, CommandError> {
        let state = peers::details(&self.client).await?;
        let is_up_to_date = state.peers.iter().any(|known| known.endpoint_id == peer.id && known.up_to_date);
        Ok(is_up_to_date && state.first_sync == FirstSync::FIRST_SYNC_DONE)
    }
}

pub(super) struct Mesh {
    /// Dropped before their folder.
    nodes: Vec<Node>,
    cut: BTreeSet<Link>,
    _folder: TempDir,
}

impl Mesh {
    /// Returns when each node is connected to each other one, and has done its initial sync.
    pub(super) async fn start(count: usize, first_port: Option<u16>) -> Result<Self, CommandError> {
        let folder = tempfile::Builder::new().prefix("peat-dev-").tempdir().map_err(no_temporary_directory)?;
        let key = SharedKey::random_line();
        let mut nodes = Vec::new();
        for (number, offset) in (1..=count).zip(0..) {
            let past_last_port =
                || CommandError::Usage("--first-port is too high to leave a port for each node".to_owned());
            let port = first_port.map(|first| first.checked_add(offset).ok_or_else(past_last_port)).transpose()?;
            nodes.push(Node::start(folder.path(), number, key.trim(), port)?);
        }
        let deadline = Instant::now() + TIMEOUT;
        for node in &mut nodes {
            while !node.answers().await {
                node.check_running()?;
                pause(deadline, "start").await?;
            }
        }
        let mut mesh = Self { nodes, cut: all_links(count).collect(), _folder: folder };
        mesh.restore(&Vec::from_iter(all_links(count))).await?;
        Ok(mesh)
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.api.clone()).collect()
    }

    /// Only the lower node of a link refuses the other, so that one call restores the link.
    pub(super) async fn cut(&mut self, links: &[Link]) -> Result<(), CommandError> {
        for &(one, other) in links {
            if self.cut.insert((one, other)) {
                self.nodes[one].disconnect(&self.nodes[other]).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn restore(&mut self, links: &[Link]) -> Result<(), CommandError> {
        for &(one, other) in links {
            if self.cut.remove(&(one, other)) {
                self.nodes[one].connect(&self.nodes[other]).await?;
            }
        }
        self.await_sync().await
    }

    /// Waits until the two nodes of each link that is not cut have the same documents.
    pub(super) async fn await_sync(&mut self) -> Result<(), CommandError> {
        let deadline = Instant::now() + TIMEOUT;
        // A change may reach a node by one link after its other one was looked at.
        let mut quiet_rounds = 0;
        while quiet_rounds < self.nodes.len() {
            self.nodes.iter_mut().try_for_each(Node::check_running)?;
            if self.is_in_sync().await? {
                quiet_rounds += 1;
            } else {
                quiet_rounds = 0;
                pause(deadline, "sync").await?;
            }
        }
        Ok(())
    }

    async fn is_in_sync(&self) -> Result<bool, CommandError> {
        for (one, other) in all_links(self.nodes.len()).filter(|link| !self.cut.contains(link)) {
            let one = &self.nodes[one];
            let other = &self.nodes[other];
            if !one.is_in_sync_with(other).await? || !other.is_in_sync_with(one).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Waits before the next look at the nodes, which have yet to do `what`.
async fn pause(deadline: Instant, what: &str) -> Result<(), CommandError> {
    if Instant::now() >= deadline {
        return Err(CommandError::Failed(format!("the nodes did not {what} within {} s", TIMEOUT.as_secs())));
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}
