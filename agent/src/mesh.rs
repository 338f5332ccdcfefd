//! The connection to a Peat mesh: orders come as documents through the node beside the agent, and reports go the same way.
//!
//! The workloads never depend on it. While the node is away, nothing changes, and the newest reports wait.

pub mod issue;
mod node;
mod orders;
mod outbox;
mod prefetch;
mod report;

use crate::manager::Manager;
use connectrpc::ErrorCode;
use node::{Batch, Node};
use orders::Orders;
use peat_agent_core::command::{COMMANDS, Command, DESIRED};
use peat_agent_core::record::Time;
use peat_client::{CallError, Client, Options, OptionsError};
use peat_files::FileError;
use peat_issuers::{Issuers, IssuersFile};
use report::Heartbeat;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// Each heartbeat is a document that every node of the mesh stores.
const MIN_HEARTBEAT: Duration = Duration::from_secs(1);

/// Time until the second attempt to reach the node. It doubles with each failure.
const MIN_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// A workload changes its state several times while it starts, and all of that is one report.
const GATHER_TIME: Duration = Duration::from_millis(100);

/// How often an order is tried again that has to wait, such as for the document with its spec.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Batches of orders that are followed before their results are written.
const MAX_BATCHES: usize = 256;

/// The connection to the mesh.
#[derive(Debug, Clone)]
pub struct Config {
    /// The node beside the agent.
    pub options: Options,
    /// The name of this agent in the mesh, without `:`.
    pub agent_id: String,
    /// Labels by which orders can select agents.
    pub labels: BTreeMap<String, String>,
    /// How often the agent reports its state without a change; at least a second.
    pub heartbeat: Duration,
    /// File of the issuers whose orders the agent follows: `NAME PUBLIC-KEY [TYPE…]` on each line. None: it follows
    /// everybody who may write the documents.
    pub issuers: Option<PathBuf>,
}

/// The configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// Documents cannot be named after the agent.
    #[error("the name of the agent in the mesh, {0:?}, is empty or has a `:`")]
    AgentId(String),
    /// The node cannot be called this way.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The file of issuers cannot be read or used.
    #[error(transparent)]
    Issuers(#[from] FileError),
}

/// The name and labels of this agent.
#[derive(Debug)]
struct Agent {
    id: String,
    labels: BTreeMap<String, String>,
}

impl Agent {
    /// The beginning of the ids of this agent's documents.
    fn prefix(&self) -> String {
        format!("{}:", self.id)
    }

    fn is_target(&self, command: &Command) -> bool {
        command.is_for(&self.id, &self.labels)
    }

    /// Names an order in results: the id of a command, or `desired/WORKLOAD`. None: it is for another agent.
    fn key(&self, collection: &str, id: &str) -> Option<String> {
        match collection {
            COMMANDS => Some(id.to_owned()),
            _ => id.strip_prefix(&self.prefix()).map(|workload| format!("{DESIRED}/{workload}")),
        }
    }
}

/// Follows the orders of the mesh and reports to it until `stop`.
///
/// Must be called within a Tokio runtime.
///
/// # Errors
/// [`MeshError`]. Then nothing is started. A node that does not answer is no error.
pub fn start(config: Config, manager: Arc<Manager>, stop: &CancellationToken) -> Result<(), MeshError> {
    let Config { options, agent_id, labels, heartbeat, issuers } = config;
    if agent_id.is_empty() || agent_id.contains(':') {
        return Err(MeshError::AgentId(agent_id));
    }
    Client::new(&options)?;
    let issuers = issuers.map(|path| IssuersFile::open("mesh-issuers", &path)).transpose()?;
    let issuers = issuers.map(|file| file.follow(stop.clone()));
    let agent = Arc::new(Agent { id: agent_id, labels });
    let mesh = Mesh {
        heartbeat: Heartbeat::new(Arc::clone(&agent), heartbeat.max(MIN_HEARTBEAT)),
        orders: Orders::new(Arc::clone(&agent), Arc::clone(&manager), issuers.clone()),
        agent,
        manager,
        issuers,
        options,
        token: Vec::new(),
    };
    let stop = stop.clone();
    tokio::spawn(async move { stop.run_until_cancelled(mesh.run()).await });
    Ok(())
}

/// What outlives a connection to the node.
#[derive(Debug)]
struct Mesh {
    agent: Arc<Agent>,
    manager: Arc<Manager>,
    issuers: Option<watch::Receiver<Issuers>>,
    options: Options,
    orders: Orders,
    heartbeat: Heartbeat,
    /// Continues the stream of orders after the last one that was followed. Empty: from the beginning.
    token: Vec<u8>,
}

impl Mesh {
    async fn run(mut self) {
        let mut delay = MIN_DELAY;
        let mut logged = String::new();
        loop {
            let started = Instant::now();
            let reason = match self.connect().await {
                Ok(()) => continue,
                Err(reason) => reason,
            };
            if started.elapsed() > MAX_DELAY {
                (delay, logged) = (MIN_DELAY, String::new());
            }
            if reason != logged {
                warn!(reason, "no connection to the mesh; the workloads go on");
                logged = reason;
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(MAX_DELAY);
        }
    }

    /// Works with the node until it is gone. Returns without an error to read all orders again.
    async fn connect(&mut self) -> Result<(), String> {
        // The files of the options may have changed.
        let client = Client::new(&self.options).map_err(|error| error.to_string())?;
        match self.work(client).await {
            // The node cannot continue from this token: it has another store.
            Err(error) if error.code == ErrorCode::FailedPrecondition && !self.token.is_empty() => {
                self.token.clear();
                Ok(())
            }
            Err(error) => Err(error.message),
            Ok(()) => Ok(()),
        }
    }

    async fn work(&mut self, client: Client) -> Result<(), CallError> {
        let node = Node::connect(client).await?;
        if self.token.is_empty() {
            self.orders.load(&node).await?;
        }
        let (sender, mut batches) = mpsc::channel(MAX_BATCHES);
        let follow = node.clone().follow(Arc::clone(&self.agent), self.token.clone(), sender);
        let follow = AbortOnDropHandle::new(tokio::spawn(follow));
        info!("connected to the mesh");
        let mut changes = self.manager.changes();
        let [mut beats, mut retries] = [self.heartbeat.interval, RETRY_INTERVAL].map(interval);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut received = Vec::new();
        loop {
            tokio::select! {
                count = batches.recv_many(&mut received, MAX_BATCHES) => {
                    if count == 0 {
                        return follow.await.map_or(Ok(()), Err);
                    }
                    for batch in received.drain(..) {
                        self.receive(batch, &node).await;
                    }
                }
                _ = beats.tick() => self.heartbeat.beat(&node, &self.manager).await?,
                _ = retries.tick(), if self.orders.has_waiting() => self.orders.retry(&node).await,
                // It ends only with the manager.
                _ = changes.changed() => tokio::time::sleep(GATHER_TIME).await,
                () = changed(&mut self.issuers) => {
                    self.token.clear();
                    return Ok(());
                }
            }
            self.orders.follow_up();
            let outbox = &mut self.orders.outbox;
            report::deployments(&self.agent, &self.manager, outbox);
            self.heartbeat.report(&self.manager, outbox);
            outbox.flush(&node).await?;
        }
    }

    async fn receive(&mut self, batch: Batch, node: &Node) {
        let token = batch.token.clone();
        self.orders.take(batch, node).await;
        self.token = token;
    }
}

/// Waits for other issuers; for ever without a file of them.
async fn changed(issuers: &mut Option<watch::Receiver<Issuers>>) {
    if let Some(issuers) = issuers
        && issuers.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

fn now() -> Time {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}
