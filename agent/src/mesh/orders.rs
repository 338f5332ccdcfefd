//! Follows the orders of the mesh: each takes effect once, and its result is reported.

use super::node::{Batch, Change, Node};
use super::outbox::{CommandStatus, DEPLOYMENTS, Outbox, RESULTS};
use super::prefetch::Prefetch;
use super::{Agent, now};
use crate::manager::{self, Manager, Refusal};
use crate::store::{CommandRecord, CommandState};
use peat_agent_core::command::{
    Action, COMMANDS, Command, Newest, Order, Precedence, SUPERSEDED, SpecSource, State, latest_generation, progress,
};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Time};
use peat_agent_core::spec::Spec;
use peat_client::CallError;
use peat_issuers::Issuers;
use peat_proto::agent::persys::agent::v1::{ActualState, DesiredState, WorkloadStatus};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tracing::{debug, info};

/// A document of [`RESULTS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CommandResult {
    agent_id: String,
    command_id: String,
    state: State,
    /// Why it is in this state; empty if nothing is to say.
    reason: String,
    generation: u64,
    /// In seconds since the Unix epoch.
    at: i64,
    /// That of the command: the same id with another content is another command.
    digest: String,
}

/// An order that the agent works on.
#[derive(Debug)]
struct Open {
    command: Command,
    order: Order,
    work: Work,
}

/// Where to look for the result of an order.
#[derive(Debug)]
enum Work {
    Drain,
    Prefetch(Prefetch),
    Workload(WorkloadId, Desired),
}

/// The orders for this agent. Keys are those of [`Agent::key`].
#[derive(Debug)]
pub(super) struct Orders {
    agent: Arc<Agent>,
    manager: Arc<Manager>,
    issuers: Option<watch::Receiver<Issuers>>,
    pub(super) outbox: Outbox,
    newest: Newest,
    results: BTreeMap<String, CommandResult>,
    /// Stored, but not done.
    open: BTreeMap<String, Open>,
    /// Not stored yet.
    waiting: BTreeMap<String, Command>,
    /// What the documents of commands say that are for this agent alone.
    own: BTreeMap<String, CommandStatus>,
}

impl Orders {
    pub(super) fn new(agent: Arc<Agent>, manager: Arc<Manager>, issuers: Option<watch::Receiver<Issuers>>) -> Self {
        Self {
            agent,
            manager,
            issuers,
            outbox: Outbox::default(),
            newest: Newest::default(),
            results: BTreeMap::new(),
            open: BTreeMap::new(),
            waiting: BTreeMap::new(),
            own: BTreeMap::new(),
        }
    }

    /// Reads what this agent reported earlier. The node may have lost some of it.
    pub(super) async fn load(&mut self, node: &Node) -> Result<(), CallError> {
        let prefix = self.agent.prefix();
        let mut stored = BTreeMap::new();
        for collection in [DEPLOYMENTS, RESULTS] {
            for (id, json) in node.list(collection, &prefix).await? {
                if collection == RESULTS
                    && let Ok(result) = serde_json::from_str(&json)
                {
                    self.results.entry(id[prefix.len()..].to_owned()).or_insert(result);
                }
                stored.insert((collection, id), serde_json::from_str(&json).unwrap_or_default());
            }
        }
        self.outbox.set_stored(stored);
        for (key, result) in &self.results {
            self.outbox.put(RESULTS, format!("{prefix}{key}"), json!(result));
        }
        Ok(())
    }

    /// Follows new orders, and removes the results of those that were deleted. The workloads stay as they are.
    pub(super) async fn take(&mut self, batch: Batch, node: &Node) {
        if batch.is_complete {
            let keys: BTreeSet<&str> = batch.changes.iter().map(|change| change.key.as_str()).collect();
            let gone: Vec<String> = self.results.keys().filter(|key| !keys.contains(key.as_str())).cloned().collect();
            gone.iter().for_each(|key| self.forget(key));
        }
        let mut commands = Vec::new();
        for Change { key, command, version } in batch.changes {
            let Some(command) = command else {
                self.forget(&key);
                continue;
            };
            if command.collection == COMMANDS && command.target == self.agent.id {
                let (status, ttl_secs) = (command.status, command.seconds_kept(now()));
                self.own.insert(key.clone(), CommandStatus { status, version, ttl_secs });
                self.report_status(&key);
            }
            commands.push((key, command));
        }
        self.follow(commands, node).await;
    }

    /// Whether an order waits for something that causes no event.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.open.values().any(|open| matches!(open.work, Work::Prefetch(_)))
    }

    /// Tries orders again that had to wait.
    pub(super) async fn retry(&mut self, node: &Node) {
        let waiting = std::mem::take(&mut self.waiting);
        self.follow(waiting.into_iter().collect(), node).await;
    }

    fn forget(&mut self, key: &str) {
        self.open.remove(key);
        self.waiting.remove(key);
        self.own.remove(key);
        if self.results.remove(key).is_some() {
            self.outbox.delete(RESULTS, self.agent.prefix() + key);
        }
    }

    async fn follow(&mut self, commands: Vec<(String, Command)>, node: &Node) {
        let now = now();
        let mut orders = Vec::new();
        for (key, command) in commands {
            // The same again is a change of the status, such as this agent's own.
            if self.open.get(&key).is_some_and(|open| open.command.digest() == command.digest()) {
                continue;
            }
            self.open.remove(&key);
            self.waiting.remove(&key);
            match self.check(&key, &command, now) {
                Ok(Some(order)) => orders.push((Precedence::new(&command, &order), key, command, order)),
                Ok(None) => {}
                Err(reason) => self.set_result(&key, &command, State::Failed, reason),
            }
        }
        // The newest first: older ones have no effect then, and need no write to the disk.
        orders.sort_by(|(a, ..), (b, ..)| b.cmp(a));
        for (_, key, command, order) in orders {
            if !self.newest.add(&command, &order) {
                self.set_result(&key, &command, State::Completed, SUPERSEDED.to_owned());
            } else if self.result(&key, &command).is_none() {
                self.execute(key, command, order, node).await;
            }
        }
    }

    /// The order in a command. None: it has ended, and had no effect.
    fn check(&self, key: &str, command: &Command, now: Time) -> Result<Option<Order>, String> {
        let result = self.result(key, command);
        let has_ended = command.status > State::Executing as i64;
        if result == Some(State::Failed) || (result.is_none() && has_ended) {
            return Ok(None);
        }
        if let Some(issuers) = &self.issuers {
            issuers
                .borrow()
                .check(command.collection, &command.id, &command.fields())
                .map_err(|error| error.to_string())?;
        }
        let order = command.order().map_err(|error| error.to_string())?;
        // It may have been taken in time, by a process that could not report it.
        if result.is_none() && command.is_expired(now) && !self.is_stored(&order) {
            return Err("expired before the agent received it".to_owned());
        }
        Ok(Some(order))
    }

    /// Whether the workload has this order already.
    fn is_stored(&self, order: &Order) -> bool {
        let Action::Workload { id, .. } = &order.action else { return false };
        self.manager.status(id).is_some_and(|status| latest_generation(&status) == Some(order.generation))
    }

    /// The final result of a single command. What is desired has none: it always holds, also if the agent has lost its
    /// state.
    fn result(&self, key: &str, command: &Command) -> Option<State> {
        let result =
            self.results.get(key).filter(|result| result.state.is_final() && result.digest == command.digest());
        result.filter(|_| command.collection == COMMANDS).map(|result| result.state)
    }

    async fn execute(&mut self, key: String, command: Command, mut order: Order, node: &Node) {
        match self.store(&command, &mut order, node).await {
            Ok(work) => {
                info!(order = key, target = command.target, "following an order of the mesh");
                self.set_result(&key, &command, State::Executing, String::new());
                self.open.insert(key, Open { command, order, work });
            }
            Err((state, reason)) => {
                self.set_result(&key, &command, state, reason);
                if state == State::Pending {
                    self.waiting.insert(key, command);
                }
            }
        }
    }

    /// Lets the manager store an order. An error is the result of the command.
    async fn store(&self, command: &Command, order: &mut Order, node: &Node) -> Result<Work, (State, String)> {
        let (id, desired, revision, spec) = match &mut order.action {
            Action::Workload { id, desired, revision, spec } => (id, *desired, revision, spec.take()),
            Action::Drain(is_drained) => {
                let set = self.manager.set_drained(*is_drained).await;
                return set.map(|_| Work::Drain).map_err(|error| (State::Pending, error.to_string()));
            }
            Action::Prefetch { id, spec } => {
                let spec = fetch(id, spec.clone(), node).await?;
                return Ok(Work::Prefetch(Prefetch::start(Arc::clone(&self.manager), id.clone(), spec)));
            }
        };
        let spec = match spec {
            Some(source) => Some(fetch(id, source, node).await?),
            None => None,
        };
        let work = Work::Workload(id.clone(), desired);
        // What is desired may change under one id, so that its generation alone tells whether it was taken.
        let record = (command.collection == COMMANDS).then(|| CommandRecord {
            id: command.id.clone(),
            digest: command.digest(),
            workload: id.to_string(),
            generation: order.generation,
            state: CommandState::Executing,
            reason: String::new(),
            at: now(),
        });
        let (id, revision, generation) = (id.clone(), revision.clone(), Some(order.generation));
        let taken = self.manager.order(manager::Order { id, desired, revision, generation, spec }, record).await;
        taken.map(|_| work).map_err(|refusal| refused(&refusal, command))
    }

    /// Updates the results of orders that are not done.
    pub(super) fn follow_up(&mut self) {
        for (key, Open { command, order, work }) in std::mem::take(&mut self.open) {
            let (state, reason) = match &work {
                _ if !self.newest.add(&command, &order) => (State::Cancelled, SUPERSEDED.to_owned()),
                Work::Drain => drained(&self.manager),
                Work::Prefetch(prefetch) => prefetch.result(),
                Work::Workload(id, desired) => progress(*desired, order.generation, self.manager.status(id).as_ref()),
            };
            self.set_result(&key, &command, state, reason);
            if !state.is_final() {
                self.open.insert(key, Open { command, order, work });
            }
        }
    }

    /// Reports a result. A final one stays, unless the command got another content.
    fn set_result(&mut self, key: &str, command: &Command, state: State, reason: String) {
        let digest = command.digest();
        let is_known =
            |result: &CommandResult| result.digest == digest && result.state == state && result.reason == reason;
        if self.result(key, command).is_some() || self.results.get(key).is_some_and(is_known) {
            return;
        }
        debug!(order = key, ?state, reason, "an order has a result");
        let result = CommandResult {
            agent_id: self.agent.id.clone(),
            command_id: key.to_owned(),
            state,
            reason,
            generation: command.generation(),
            at: now().seconds(),
            digest,
        };
        self.outbox.put(RESULTS, self.agent.prefix() + key, json!(result));
        self.results.insert(key.to_owned(), result);
        self.report_status(key);
    }

    /// Writes how far a command is into its own document, where its sender may look. Never backwards.
    fn report_status(&mut self, key: &str) {
        let (Some(own), Some(result)) = (self.own.get(key), self.results.get(key)) else { return };
        let status = result.state as i64;
        if own.status < status && own.status <= State::Executing as i64 {
            self.outbox.set_status(key.to_owned(), CommandStatus { status, ..own.clone() });
        }
    }
}

/// The spec of an order, from another document if it is there.
async fn fetch(id: &WorkloadId, source: SpecSource, node: &Node) -> Result<Spec, (State, String)> {
    let document = match source {
        SpecSource::Inline(spec) => return Ok(*spec),
        SpecSource::Document(document) => document,
    };
    let missing = || (State::Pending, format!("waits for the document {}/{}", document.collection, document.id));
    let json = node.get(&document.collection, &document.id).await.ok().flatten().ok_or_else(missing)?;
    let spec = document.parse(id, &json).map_err(|error| (State::Failed, error.to_string()))?;
    spec.ok_or_else(missing)
}

/// The result of an order that the manager did not take.
fn refused(refusal: &Refusal, command: &Command) -> (State, String) {
    let state = match refusal {
        Refusal::Stale(_) => return (State::Completed, SUPERSEDED.to_owned()),
        Refusal::Store(_) => State::Pending,
        // What is desired waits until there is room.
        Refusal::Capacity(_) if command.collection != COMMANDS => State::Pending,
        _ => State::Failed,
    };
    (state, refusal.to_string())
}

/// How far the machine is on its way into maintenance, or out of it.
fn drained(manager: &Manager) -> (State, String) {
    let is_running = |status: &WorkloadStatus| {
        let has_ended = matches!(status.actual_state.as_known(), Some(ActualState::Stopped | ActualState::Failed));
        let waits = status.metadata.get("reason").is_some_and(|reason| reason == "drained");
        status.desired_state == DesiredState::Running && !has_ended && !waits
    };
    match manager.statuses(None).iter().filter(|status| is_running(status)).count() {
        count if count > 0 && manager.is_drained() => (State::Executing, format!("{count} workloads still run")),
        _ => (State::Completed, String::new()),
    }
}
