//! The connection to a Peat mesh: the agent watches its local node for commands, and writes results and reports to it.
//!
//! Workloads do not depend on the connection. While the node is unreachable they keep running, and reports are queued.

pub mod controller;
pub(crate) mod documents;
pub mod issue;
pub mod key_file;
mod node;
mod orders;
mod outbox;
mod report;
pub mod seal;
pub(crate) mod survey;
mod task;

use crate::clock::jitter;
use crate::manager::Manager;
use connectrpc::ErrorCode;
use controller::Controller;
use issue::Issuer;
use key_file::KeyFile;
use node::{Batch, Node};
use orders::Executor;
use peat_agent_core::backoff::Backoff;
use peat_agent_core::command::{COMMANDS, Command, DESIRED};
use peat_agent_core::fleet::report::DEPLOYMENTS;
use peat_client::{CallError, Client, Options, OptionsError};
use peat_files::FileError;
use peat_issuers::{Issuers, IssuersFile};
use report::Heartbeat;
use seal::SealKey;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// Each heartbeat is a document that every node of the mesh stores.
const MIN_HEARTBEAT: Duration = Duration::from_secs(1);

/// How often the agent asks its node whether it has peers, and whether the reports there are still its own.
const PEER_CHECK: Duration = Duration::from_secs(10);

const RECONNECT: Backoff = Backoff { min: 250, max: 10_000, failures: 0 };

/// Debounces reports: a starting workload changes its state several times.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// How often pending commands are retried, such as one that waits for the document with its spec.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The most batches of commands that are processed before their results are written.
const MAX_BATCHES: usize = 256;

/// The connection to the mesh.
#[derive(Debug, Clone)]
pub struct Config {
    /// How to reach the local node.
    pub options: Options,
    /// The name of this agent in the mesh, without `:`.
    pub agent_id: String,
    /// Labels by which orders can select agents.
    pub labels: BTreeMap<String, String>,
    /// How often the agent reports its state without a change; at least a second.
    pub heartbeat: Duration,
    /// File of the issuers whose commands the agent executes: `NAME PUBLIC-KEY [TYPE…]` on each line. Without it,
    /// commands need no signature.
    pub issuers: Option<PathBuf>,
    /// The signing key of headquarters. With it, the agent advances the rollouts of that signer.
    pub order_key: Option<PathBuf>,
    /// The file in which it then records the keys of machines.
    pub known_agents: Option<PathBuf>,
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

/// The name, labels and key of this agent.
#[derive(Debug)]
struct Agent {
    id: String,
    labels: BTreeMap<String, String>,
    /// None if it can neither be read nor created.
    seal_key: Option<SealKey>,
}

impl Agent {
    /// The beginning of the ids of this agent's documents.
    fn prefix(&self) -> String {
        format!("{}:", self.id)
    }

    /// The signature of a report. Empty without a key.
    fn sign(&self, text: &str) -> String {
        self.seal_key.as_ref().and_then(|key| key.sign(text)).unwrap_or_default()
    }

    fn is_target(&self, command: &Command) -> bool {
        command.is_for(&self.id, &self.labels)
    }

    /// The key of a command in results: its id, or `desired/WORKLOAD`. None for another agent's document of `desired`.
    fn key(&self, collection: &str, id: &str) -> Option<String> {
        match collection {
            COMMANDS => Some(id.to_owned()),
            _ => id.strip_prefix(&self.prefix()).map(|workload| format!("{DESIRED}/{workload}")),
        }
    }
}

/// Executes the commands of the mesh and reports to it until `stop`.
///
/// Must be called within a Tokio runtime.
///
/// # Errors
/// [`MeshError`]. Then nothing is started. A node that does not answer is no error.
pub fn start(config: Config, manager: Arc<Manager>, stop: &CancellationToken) -> Result<(), MeshError> {
    let Config { options, agent_id, labels, heartbeat, issuers, order_key, known_agents } = config;
    if agent_id.is_empty() || agent_id.contains(':') {
        return Err(MeshError::AgentId(agent_id));
    }
    Client::new(&options)?;
    let issuers = issuers.map(|path| IssuersFile::open("mesh-issuers", &path)).transpose()?;
    let issuers = issuers.map(|file| file.follow(stop.clone()));
    match order_key.as_deref().map(Issuer::from_file) {
        Some(Ok(issuer)) => {
            let (keys, options) = (KeyFile::of(None, known_agents.as_ref()), options.clone());
            let run = Controller { issuer, keys }.run(move || Client::new(&options));
            manager.spawn("rollouts".to_owned(), stop.clone().run_until_cancelled_owned(run));
        }
        Some(Err(error)) => warn!(%error, "--order-key cannot be used, so rollouts do not advance"),
        None => {}
    }
    // A full disk must not keep the agent from starting.
    let seal_key = SealKey::open(manager.folder(), &agent_id);
    let seal_key = seal_key.inspect_err(|error| warn!(%error, "no key for sealed orders: they will fail")).ok();
    let agent = Arc::new(Agent { id: agent_id, labels, seal_key });
    let mesh = Mesh {
        heartbeat: Heartbeat::new(Arc::clone(&agent), heartbeat.max(MIN_HEARTBEAT)),
        executor: Executor::new(Arc::clone(&agent), Arc::clone(&manager), issuers.clone()),
        agent,
        manager: Arc::clone(&manager),
        issuers,
        options,
        token: Vec::new(),
    };
    manager.spawn("mesh".to_owned(), stop.clone().run_until_cancelled_owned(mesh.run()));
    Ok(())
}

/// The state that is kept across connections to the node.
#[derive(Debug)]
struct Mesh {
    agent: Arc<Agent>,
    manager: Arc<Manager>,
    issuers: Option<watch::Receiver<Issuers>>,
    options: Options,
    executor: Executor,
    heartbeat: Heartbeat,
    /// The resume token of the last processed batch. If it is empty, the watch starts with a snapshot.
    token: Vec<u8>,
}

impl Mesh {
    async fn run(mut self) {
        let (mut backoff, mut logged) = (RECONNECT, String::new());
        loop {
            let started = Instant::now();
            let Err(error) = self.session().await else { continue };
            // The node rejects the token if its store was replaced. Read all commands again.
            if error.code == ErrorCode::FailedPrecondition && !self.token.is_empty() {
                self.token.clear();
                continue;
            }
            if backoff.reset_if_stable(started.elapsed()) || error.message != logged {
                warn!(reason = error.message, "no connection to the mesh; the workloads go on");
                logged = error.message;
            }
            tokio::time::sleep(backoff.next_delay(jitter())).await;
        }
    }

    /// Serves one connection to the node until it fails. Returns `Ok` to reconnect at once.
    async fn session(&mut self) -> Result<(), CallError> {
        // A new client reads the certificate and token files again.
        let unusable = |error: OptionsError| CallError { code: ErrorCode::Unavailable, message: error.to_string() };
        let client = Client::new(&self.options).map_err(unusable)?;
        let node = Node::connect(client).await?;
        if self.token.is_empty() {
            self.executor.load(&node).await?;
        }
        let (sender, mut batches) = mpsc::channel(MAX_BATCHES);
        let watch = node.clone().watch_commands(Arc::clone(&self.agent), self.token.clone(), sender);
        let watch = AbortOnDropHandle::new(tokio::spawn(watch));
        info!("connected to the mesh");
        let mut changes = self.manager.changes();
        let [mut beats, mut peer_checks, mut retries] =
            [self.heartbeat.interval, PEER_CHECK, RETRY_INTERVAL].map(|time| {
                let mut ticks = interval(time);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                ticks
            });
        let mut received = Vec::new();
        loop {
            tokio::select! {
                count = batches.recv_many(&mut received, MAX_BATCHES) => {
                    if count == 0 {
                        return watch.await.map_or(Ok(()), Err);
                    }
                    let Batch { changes, is_snapshot, token } = Batch::merge(received.drain(..));
                    self.executor.receive(changes, is_snapshot, &node).await;
                    self.token = token;
                }
                _ = beats.tick() => self.heartbeat.beat(&node, &self.manager).await?,
                _ = peer_checks.tick() => {
                    self.heartbeat.check_peers(&node).await?;
                    if self.executor.outbox.load(&self.agent.id, &node, &[DEPLOYMENTS]).await? {
                        warn!("another writer has changed the reports of this agent; does a second machine have its name?");
                    }
                }
                _ = retries.tick(), if self.executor.needs_polling() || self.heartbeat.is_soaking => {
                    self.executor.retry_pending(&node).await;
                }
                _ = changes.changed() => tokio::time::sleep(DEBOUNCE).await,
                // Check all commands against the new issuers.
                () = changed(&mut self.issuers) => {
                    self.token.clear();
                    return Ok(());
                }
            }
            self.executor.update_results();
            let Executor { outbox, soak_times, .. } = &mut self.executor;
            self.heartbeat.report(&self.manager, soak_times, outbox);
            outbox.flush(&node).await?;
        }
    }
}

/// Waits until the issuers change. Never returns if there is no file of issuers.
async fn changed(issuers: &mut Option<watch::Receiver<Issuers>>) {
    if let Some(issuers) = issuers
        && issuers.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
