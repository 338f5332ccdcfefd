//! The connection to a Peat mesh: the agent watches its local node for commands, and writes results and reports to it.
//!
//! Workloads do not depend on the connection. While the node is unreachable they keep running, and reports are queued.

pub(crate) mod agent;
pub mod controller;
pub(crate) mod documents;
mod inspect;
pub mod issue;
pub mod key_file;
mod node;
mod orders;
mod report;
pub mod rollout_metrics;
pub mod seal;
pub mod signers;
mod space;
pub(crate) mod survey;
mod task;
mod window;
mod write_buffer;

use crate::clock::jitter;
use crate::manager::Manager;
use crate::runtime::system::Contact;
use agent::Agent;
use connectrpc::ErrorCode;
use controller::Controller;
use issue::Issuer;
use key_file::KeyFile;
use node::{Batch, Change, Node};
use orders::Executor;
use peat_agent_core::command::DESIRED;
use peat_agent_core::fleet::machine_record::RECORD;
use peat_agent_core::fleet::report::{ANSWER, DEPLOYMENTS};
use peat_backoff::{Backoff, with_jitter};
use peat_client::{CallError, Client, Options, OptionsError};
use peat_files::FileError;
use peat_issuers::{Issuers, IssuersFile};
use report::Heartbeat;
use rollout_metrics::RolloutMetrics;
use serde_json::Value;
use signers::Signers;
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

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// Debounces reports: a starting workload changes its state several times.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// How often pending commands are retried, such as one that waits for the document with its spec.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The most batches of commands that are processed before their results are written.
const MAX_BATCHES: usize = 256;

const NO_PEER: &str = "the node has no peer";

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
    /// The metrics of those rollouts.
    pub metrics: RolloutMetrics,
    /// Through it, an upgrade of Peat asks headquarters for an answer.
    pub contact: Arc<Contact>,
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

/// Executes the commands of the mesh and reports to it until `stop`.
///
/// Must be called within a Tokio runtime.
///
/// # Errors
/// [`MeshError`]. Then nothing is started. A node that does not answer is no error.
pub fn start(config: Config, manager: Arc<Manager>, stop: &CancellationToken) -> Result<(), MeshError> {
    let Config {
        options,
        agent_id,
        labels,
        heartbeat,
        issuers: issuers_file,
        order_key,
        known_agents,
        metrics,
        contact,
    } = config;
    if agent_id.is_empty() || agent_id.contains(':') {
        return Err(MeshError::AgentId(agent_id));
    }
    Client::new(&options)?;
    let issuers = issuers_file.as_ref().map(|path| IssuersFile::open("mesh-issuers", path)).transpose()?;
    let issuers = issuers.map(|file| file.follow(stop.clone()));
    if let Some(key) = order_key {
        let own = Issuer::from_file(&key).map_err(std::io::Error::other);
        match own.and_then(|own| Signers::open(own, issuers_file)) {
            Ok(signers) => {
                let keys = KeyFile::of(None, known_agents.as_ref());
                let options = options.clone();
                let run = Controller { signers, keys, metrics }.run(move || Client::new(&options));
                manager.spawn("rollouts".to_owned(), stop.clone().run_until_cancelled_owned(run));
            }
            Err(error) => {
                metrics.set_down();
                warn!(%error, "--order-key cannot be used, so rollouts do not advance");
            }
        }
    }
    let sweep = space::run(Arc::clone(&manager), options.clone());
    manager.spawn("space".to_owned(), stop.clone().run_until_cancelled_owned(sweep));
    let agent = Arc::new(Agent::open(agent_id, labels, manager.folder()));
    let mesh = Mesh {
        heartbeat: Heartbeat::new(Arc::clone(&agent), heartbeat.max(MIN_HEARTBEAT)),
        executor: Executor::new(Arc::clone(&agent), Arc::clone(&manager), issuers.clone()),
        agent,
        manager: Arc::clone(&manager),
        issuers,
        options,
        token: Vec::new(),
        contact,
        refusal: None,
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
    contact: Arc<Contact>,
    /// Why the last answer of headquarters does not count.
    refusal: Option<String>,
}

impl Mesh {
    async fn run(mut self) {
        let mut backoff = RECONNECT;
        let mut logged = String::new();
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
            tokio::time::sleep(with_jitter(backoff.next_delay(), jitter())).await;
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
        let mut challenges = self.contact.challenges();
        let mut received = Vec::new();
        loop {
            tokio::select! {
                count = batches.recv_many(&mut received, MAX_BATCHES) => {
                    if count == 0 {
                        return watch.await.map_or(Ok(()), Err);
                    }
                    let Batch { mut changes, is_snapshot, token } = Batch::merge(received.drain(..));
                    if self.receive_own(&mut changes, &node).await? {
                        // Check all commands against the new labels.
                        self.executor = Executor::new(Arc::clone(&self.agent), Arc::clone(&self.manager), self.issuers.clone());
                        self.token.clear();
                        return Ok(());
                    }
                    self.executor.receive(changes, is_snapshot, &node).await;
                    self.token = token;
                }
                _ = beats.tick() => self.heartbeat.beat(&node, &self.manager).await?,
                _ = peer_checks.tick() => {
                    self.heartbeat.check_peers(&node).await?;
                    if self.executor.write_buffer.load(&self.agent.id, &node, &[DEPLOYMENTS]).await? {
                        warn!("another writer has changed the reports of this agent; does a second machine have its name?");
                    }
                    if let Some(other) = self.executor.write_buffer.foreign.take() {
                        self.heartbeat.check_for_clone(other);
                    }
                }
                _ = retries.tick(), if self.executor.needs_polling() || self.heartbeat.is_soaking => {
                    self.executor.retry_pending(&node).await;
                }
                _ = changes.changed() => tokio::time::sleep(DEBOUNCE).await,
                _ = challenges.changed() => self.refusal = None,
                // Check all commands against the new issuers.
                () = changed(&mut self.issuers) => {
                    self.token.clear();
                    return Ok(());
                }
            }
            self.heartbeat.challenge.clone_from(&challenges.borrow_and_update());
            let lacks_peer = (!self.heartbeat.has_peers).then(|| NO_PEER.to_owned());
            self.contact.set_obstacle(lacks_peer.or_else(|| self.refusal.clone()));
            self.executor.update_results();
            self.heartbeat.check_clock(&node).await;
            let Executor { write_buffer, soak_times, .. } = &mut self.executor;
            self.heartbeat.report(&self.manager, soak_times, write_buffer);
            write_buffer.flush(&node).await?;
        }
    }

    /// Takes the documents that are no orders out of a batch: the record of this machine, and the answer to its challenge.
    /// Returns whether its labels have changed. A document that is missing changes nothing.
    async fn receive_own(&mut self, changes: &mut Vec<Change>, node: &Node) -> Result<bool, CallError> {
        let [record, answer] = [RECORD, ANSWER].map(|name| format!("{DESIRED}/{name}"));
        let own: Vec<_> = changes.extract_if(.., |change| change.key == record || change.key == answer).collect();
        let mut is_relabelled = false;
        for Change { key, command, .. } in own {
            let Some(command) = command.filter(|command| command.collection == DESIRED) else { continue };
            let check = |list: &watch::Receiver<Issuers>| list.borrow().check(DESIRED, &command.id, &command.fields());
            let payload: Value = serde_json::from_str(&command.payload).unwrap_or_default();
            match self.issuers.as_ref().map_or(Ok(()), check) {
                Err(refusal) if key == record => {
                    self.agent.refuse(&serde_json::from_value(payload).unwrap_or_default(), &refusal);
                }
                Ok(()) if key == record => {
                    is_relabelled = self.agent.accept(serde_json::from_value(payload).unwrap_or_default())
                }
                _ if payload["challenge"] != self.heartbeat.challenge => {}
                Err(refusal) => self.refusal = Some(format!("the answer of headquarters is refused: {refusal}")),
                Ok(()) => {
                    let down = self.manager.runtimes().into_iter().filter(|(_, health)| health.is_err());
                    let faults = down.map(|(kind, _)| format!("the runtime for {kind} workloads does not answer"));
                    // Headquarters answers its own machine, also if that has lost all others.
                    let lacks_peer = (!node.has_peers().await?).then(|| NO_PEER.to_owned());
                    self.contact.answer(self.heartbeat.challenge.clone(), faults.chain(lacks_peer).collect());
                }
            }
        }
        Ok(is_relabelled)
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
