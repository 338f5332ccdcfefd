//! Executes the commands that arrive through the mesh, and reports their results. The `Executor` passes each order once
//! to the `Manager`, which stores the orders and runs the workloads of this machine.
//!
//! A *command* is a document of the collection `commands`, which is executed once, or of `desired`, which stays in
//! force. Most commands carry an *order*, which changes one workload. The others prefetch images, request logs or an
//! inspection, or drain the machine. The *assignment* with which a rollout gives this machine a revision is a document
//! of `desired` too.

use super::agent::Agent;
use super::node::{Change, Node, OrderTime};
use super::task::{Report, Task};
use super::window::HeldUpdates;
use super::write_buffer::{CommandStatus, WriteBuffer};
use super::{inspect, seal};
use crate::clock::now;
use crate::manager::Manager;
use peat_agent_core::command::{COMMANDS, Command, CommandError, Operation, SpecDocument, SpecSource};
use peat_agent_core::fleet::assignment::{self, Assignment, Reader};
use peat_agent_core::fleet::report::{DEPLOYMENTS, OrderResult, RESULTS};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::order::Order;
use peat_agent_core::progress::{Code, CommandProgress};
use peat_agent_core::record::{CommandRecord, CommandState, Desired};
use peat_agent_core::secrets::without_output;
use peat_agent_core::sequence::{self, Newest, Parsed};
use peat_agent_core::spec::Spec;
use peat_agent_core::status::generation_of;
use peat_client::CallError;
use peat_issuers::Issuers;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::{debug, info};

/// The maximum length in bytes of the reason in a result. It is limited because every node of the mesh stores the
/// result.
const MAX_REASON: usize = 2048;

/// A document of [`RESULTS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CommandResult {
    agent_id: String,
    command_id: String,
    state: CommandState,
    /// Why it is in this state; may be empty.
    reason: String,
    generation: u64,
    /// In seconds since the Unix epoch.
    at: i64,
    /// See [`Command::digest`].
    digest: String,
    /// The logs or the inspection that the command has requested, encrypted to the reply key in that request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed_output: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    code: Option<Code>,
    /// Empty in the results of earlier releases.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    sig: String,
}

impl CommandResult {
    /// Whether a new result with these values would tell its readers nothing new.
    fn is_same(&self, digest: &str, state: CommandState, reason: &str, code: Option<Code>) -> bool {
        // If the disk is too full, the reason quotes the free disk space, which changes all the time. Such a change is
        // ignored, because each new result is sent to every node.
        let still_lacks_space = self.code == Some(Code::NoDiskSpace) && code == Some(Code::NoDiskSpace);
        self.digest == digest && self.state == state && (self.reason == reason || still_lacks_space)
    }

    /// Whether the command failed because its workload did not exist. A result of an earlier release has neither a
    /// signature nor a `code`, so its reason is matched instead.
    fn found_no_workload(&self) -> bool {
        self.code == Some(Code::NotFound) || self.sig.is_empty() && self.reason.starts_with("not found: ")
    }
}

/// The progress of a command that cannot begin.
#[derive(Debug, Clone)]
struct NotStarted(CommandProgress, Option<Code>);

impl From<CommandProgress> for NotStarted {
    fn from(progress: CommandProgress) -> Self {
        Self(progress, None)
    }
}

/// A command that has been accepted and has no final result yet.
#[derive(Debug)]
struct Executing {
    parsed: Parsed,
    task: Option<Task>,
}

/// Tracks and executes the commands for this agent. All maps except `soak_times` identify a command by [`Agent::key`]:
/// its id, or `desired/WORKLOAD` for a document of `desired`.
#[derive(Debug)]
pub(super) struct Executor {
    agent: Arc<Agent>,
    manager: Arc<Manager>,
    issuers: Option<watch::Receiver<Issuers>>,
    pub(super) write_buffer: WriteBuffer,
    /// The newest commands that are in force, which supersede older ones.
    newest: Newest,
    results: BTreeMap<String, CommandResult>,
    /// The keys of the results that were loaded from the node, and that this process has not replaced yet.
    loaded: BTreeSet<String>,
    executing: BTreeMap<String, Executing>,
    /// Commands that cannot begin yet, and are retried. They wait, for example, for their spec or for a maintenance
    /// window.
    pending: BTreeMap<String, Command>,
    /// Orders to start or stop a workload that did not exist. Commands can arrive out of order, so these still take
    /// effect if an older order to *apply* a spec arrives later and creates the workload.
    unmatched: BTreeMap<String, Parsed>,
    /// The `status` field of each command that targets only this agent.
    statuses: BTreeMap<String, CommandStatus>,
    /// The updates that wait for the machine's maintenance window.
    held: HeldUpdates,
    /// The soak time of each workload that has an assignment.
    pub(super) soak_times: BTreeMap<String, Duration>,
}

impl Executor {
    pub(super) fn new(agent: Arc<Agent>, manager: Arc<Manager>, issuers: Option<watch::Receiver<Issuers>>) -> Self {
        Self {
            agent,
            manager,
            issuers,
            write_buffer: WriteBuffer::default(),
            newest: Newest::default(),
            results: BTreeMap::new(),
            loaded: BTreeSet::new(),
            executing: BTreeMap::new(),
            pending: BTreeMap::new(),
            unmatched: BTreeMap::new(),
            statuses: BTreeMap::new(),
            held: HeldUpdates::default(),
            soak_times: BTreeMap::new(),
        }
    }

    /// Loads this agent's earlier reports from the node, and queues the results that the node has lost.
    pub(super) async fn load(&mut self, node: &Node) -> Result<(), CallError> {
        let prefix = self.agent.prefix();
        self.write_buffer.load(&self.agent.id, node, &[DEPLOYMENTS, RESULTS]).await?;
        for (id, document) in self.write_buffer.stored(RESULTS) {
            let key = &id[prefix.len()..];
            if let Some(result) = CommandResult::deserialize(document).ok()
                && !self.results.contains_key(key)
            {
                self.results.insert(key.to_owned(), result);
                self.loaded.insert(key.to_owned());
            }
        }
        for (key, result) in &self.results {
            self.write_buffer.put(RESULTS, format!("{prefix}{key}"), json!(result));
        }
        Ok(())
    }

    /// Processes new and changed commands. Deleting a command deletes its result, and leaves its workload as it is.
    pub(super) async fn receive(&mut self, changes: Vec<Change>, is_snapshot: bool, node: &Node) {
        if is_snapshot {
            let keys: BTreeSet<&str> = changes.iter().map(|change| change.key.as_str()).collect();
            let gone: Vec<String> = self.results.keys().filter(|key| !keys.contains(key.as_str())).cloned().collect();
            for key in gone {
                self.remove(&key);
            }
        }
        let time = self.time_for(changes.iter().filter_map(|change| change.command.as_ref()).collect(), node).await;
        let mut commands = Vec::new();
        for Change { key, command, version } in changes {
            let Some(command) = command else {
                self.remove(&key);
                continue;
            };
            if command.collection == COMMANDS && command.target == self.agent.id {
                let ttl_secs = command.ttl_secs(time.now);
                self.statuses.insert(key.clone(), CommandStatus { status: command.status, version, ttl_secs });
                self.report_status(&key);
            }
            commands.push((key, command));
        }
        self.process(commands, time, node).await;
    }

    /// Whether a command is pending or has a task. The caller must then poll, because no event announces that the
    /// command can begin, or that its task has ended.
    pub(super) fn needs_polling(&self) -> bool {
        !self.pending.is_empty() || self.executing.values().any(|executing| executing.task.is_some())
    }

    pub(super) async fn retry_pending(&mut self, node: &Node) {
        let pending = std::mem::take(&mut self.pending);
        let time = self.time_for(pending.values().collect(), node).await;
        self.process(pending.into_iter().collect(), time, node).await;
    }

    fn remove(&mut self, key: &str) {
        self.executing.remove(key);
        self.pending.remove(key);
        self.unmatched.remove(key);
        self.statuses.remove(key);
        self.held.remove(key);
        if self.results.remove(key).is_some() {
            self.write_buffer.delete(RESULTS, self.agent.prefix() + key);
        }
    }

    /// Executes the commands that are neither superseded nor finished. The effect is the same as if they had arrived
    /// one by one, oldest first.
    async fn process(&mut self, commands: Vec<(String, Command)>, time: OrderTime, node: &Node) {
        let mut batch: Vec<_> =
            commands.into_iter().filter_map(|(key, command)| self.select(key, command, time)).collect();
        // For each workload the newest command comes first, so that the older ones are superseded and never stored. A
        // command that must run after older ones goes into `deferred`, which is executed last.
        sequence::sort(&mut batch);
        let rolled_back = sequence::rolled_back(&batch);
        let mut batch = batch.into_iter().peekable();
        let mut deferred = Vec::new();
        while let Some(parsed) = batch.next() {
            // A rollback returns to the revision of an earlier order, so that order must not be skipped. All orders for
            // such a workload run, oldest first.
            let is_replayed = parsed.operation.order().is_some_and(|order| rolled_back.contains(&order.id));
            let needs_older = batch.peek().is_some_and(|older| parsed.depends_on(older));
            // A command also waits if its effect depends on the next older one, which is the case if both name the same
            // revision of a workload.
            if (is_replayed || needs_older) && !self.newest.supersedes(&parsed) {
                deferred.push(parsed);
                continue;
            }
            match self.execute(&parsed, node).await {
                // A command that has failed gets a second try, because an older command of the batch may remove the
                // cause of the failure. For example, a delete frees memory.
                Err(NotStarted(CommandProgress(CommandState::Failed, _), _)) => deferred.push(parsed),
                started => self.track(parsed, started),
            }
        }
        // These run from the oldest to the newest.
        deferred.sort_by_cached_key(|parsed| parsed.command.precedence());
        for parsed in deferred {
            let started = self.execute(&parsed, node).await;
            self.track(parsed, started);
        }
    }

    /// Validates a command, and returns it if it remains to be executed.
    fn select(&mut self, key: String, command: Command, time: OrderTime) -> Option<Parsed> {
        // With an equal digest only the `status` field has changed, for example by this agent's own write.
        if self.executing.get(&key).is_some_and(|executing| executing.parsed.command.digest() == command.digest()) {
            return None;
        }
        self.executing.remove(&key);
        self.pending.remove(&key);
        self.unmatched.remove(&key);
        let final_state = self.final_state(&key, &command);
        // A start or stop that found no workload has failed, but still takes effect if an older apply arrives.
        let is_unmatched = final_state.is_some() && self.results[&key].found_no_workload();
        if command.is_ignored(final_state) && !is_unmatched {
            return None;
        }
        let operation = match self.validate(&command, final_state.is_some(), time) {
            Ok(operation) => operation,
            Err(progress) => {
                let is_pending = progress.0 == CommandState::Pending;
                self.set_result(&key, &command, (progress, None), None);
                if is_pending {
                    self.pending.insert(key, command);
                }
                return None;
            }
        };
        // An update waits for the machine's maintenance window.
        if let Some(order) = operation.order()
            && let Some(progress) = self.held.check((&key, order), self.agent.window(), time, &self.manager)
        {
            let is_final = progress.0.is_final();
            self.set_result(&key, &command, (progress, None), None);
            if !is_final {
                self.pending.insert(key, command);
            }
            return None;
        }
        // The *soak time* is how long the workload must stay healthy before its wave passes. The machine measures it,
        // because the controller sees only reports. The last of them may say healthy although the workload has crashed
        // since.
        if let Some(order) = operation.order()
            && let Some(Assignment { deployment: Some(terms), .. }) = Assignment::of(&command)
        {
            self.soak_times.insert(order.id.to_string(), Duration::from_secs(terms.soak_s));
        }
        let parsed = Parsed { key, command, operation };
        // A command normally counts as in force only once it is accepted, because it may be refused for lack of
        // resources. A stop needs no resources, so it counts at once. This keeps an older apply of the same batch from
        // starting the workload.
        let is_stop =
            parsed.operation.order().is_some_and(|order| !order.sets_spec() && order.desired == Desired::Stopped);
        // A finished command is not executed again, but still outranks older ones.
        if final_state.is_some() || is_stop {
            self.newest.add(&parsed);
        }
        if is_unmatched {
            self.unmatched.insert(parsed.key.clone(), parsed);
            return None;
        }
        final_state.is_none().then_some(parsed)
    }

    /// Verifies the signature, opens a sealed spec, and parses the command.
    ///
    /// The expiry of a finished command is not checked, so that it still outranks older commands.
    fn validate(&self, command: &Command, is_finished: bool, time: OrderTime) -> Result<Operation, CommandProgress> {
        if let Some(issuers) = &self.issuers {
            issuers.borrow().check(command.collection, &command.id, &command.fields()).map_err(failed)?;
        }
        let labels = self.agent.labels();
        let record_generation = self.agent.record_generation();
        assignment::follow(command, Reader { name: &self.agent.id, labels: &labels, record_generation }, || {
            let opened = seal::open(command, &self.agent.id, self.agent.seal_key.as_ref()).map_err(failed)?;
            let command = opened.as_ref().unwrap_or(command);
            let status = |id: &WorkloadId| self.manager.status(id);
            let parsed = if is_finished { command.parse() } else { command.parse_unexpired(time.now, status) };
            match parsed {
                // The clock may be wrong. The command waits, because neither executing it nor failing it can be undone.
                Err(CommandError::Expired) if time.is_in_doubt => {
                    let reason = "it seems expired, and waits for a time server or a peer to confirm the clock";
                    Err(CommandProgress(CommandState::Pending, reason.to_owned()))
                }
                parsed => parsed.map_err(failed),
            }
        })
    }

    /// The final state that this agent has reported for a command. A document of `desired` never has one: it stays in
    /// force, and is executed again if the agent has lost its state.
    fn final_state(&self, key: &str, command: &Command) -> Option<CommandState> {
        if command.collection != COMMANDS {
            return None;
        }
        let result = self.results.get(key)?;
        (result.state.is_final() && result.digest == command.digest()).then_some(result.state)
    }

    /// Begins a command.
    async fn execute(&self, parsed: &Parsed, node: &Node) -> Result<Option<Task>, NotStarted> {
        match &parsed.operation {
            _ if self.newest.supersedes(parsed) => Err(CommandProgress::superseded().into()),
            Operation::Order(order, document) => {
                self.submit(&parsed.command, order, document, node).await.map(|()| None)
            }
            Operation::Prefetch(id, source) => Ok(Some(self.prefetch(id, source, node).await?)),
            Operation::Logs(id, request) => {
                let manager = Arc::clone(&self.manager);
                let id = id.clone();
                let tail = request.tail;
                let output = async move { inspect::logs(&manager, &id, tail).await };
                Ok(Some(Task::answer(parsed.command.id.clone(), request.clone(), output)))
            }
            Operation::Inspect(id, request) => {
                let output = std::future::ready(inspect::report(&self.manager, id.as_ref(), request.tail));
                Ok(Some(Task::answer(parsed.command.id.clone(), request.clone(), output)))
            }
            Operation::Drain(is_drained) => match self.manager.set_drained(*is_drained).await {
                Ok(_) => Ok(None),
                Err(error) => Err(CommandProgress(CommandState::Pending, error.to_string()).into()),
            },
        }
    }

    /// Reports the outcome of [`Self::execute`], and keeps the command if it may still have an effect.
    fn track(&mut self, parsed: Parsed, started: Result<Option<Task>, NotStarted>) {
        let key = parsed.key.clone();
        let NotStarted(progress, code) =
            started.as_ref().err().cloned().unwrap_or(NotStarted(CommandProgress::EXECUTING, None));
        self.set_result(&key, &parsed.command, (progress, None), code);
        match started {
            Ok(task) => {
                info!(order = key, target = parsed.command.target, "executing an order of the mesh");
                self.newest.add(&parsed);
                self.executing.insert(key, Executing { parsed, task });
            }
            Err(NotStarted(CommandProgress(CommandState::Pending, _), _)) => {
                _ = self.pending.insert(key, parsed.command)
            }
            Err(NotStarted(_, Some(Code::NotFound))) => {
                self.newest.add(&parsed);
                self.unmatched.insert(key, parsed);
            }
            Err(_) => {}
        }
    }

    /// Passes an order to the manager, after fetching its spec if that is in another document.
    async fn submit(
        &self,
        command: &Command,
        order: &Order,
        document: &Option<SpecDocument>,
        node: &Node,
    ) -> Result<(), NotStarted> {
        // A rollback can name the revision that it undoes. If the workload has another revision, the command completes
        // without a change.
        if let Some(progress) = CommandProgress::of_spared(order, self.manager.status(&order.id).as_ref()) {
            return Err(progress.into());
        }
        // A newer start or stop of the workload may have arrived before this order. `complete` adds the desired state
        // of that command to the order, so that the newer state wins.
        let mut order = self.newest.complete(command, order);
        if let Some(document) = document {
            order.spec = Some(fetch_spec(&order.id, document, node).await?);
        }
        // The manager detects a repeated command by a `CommandRecord` with its id. A document of `desired` gets none,
        // because its content changes under the same id. Its generation detects duplicates instead.
        let record = (command.collection == COMMANDS).then(|| CommandRecord {
            id: command.id.clone(),
            digest: command.digest(),
            workload: order.id.to_string(),
            generation: command.generation(),
            state: CommandState::Executing,
            reason: String::new(),
            at: now(),
        });
        self.manager
            .order(order, record)
            .await
            .map(drop)
            .map_err(|refusal| NotStarted(CommandProgress::of_refusal(&refusal, command), Code::of(&refusal)))
    }

    async fn prefetch(&self, id: &WorkloadId, source: &SpecSource, node: &Node) -> Result<Task, CommandProgress> {
        let spec = match source {
            SpecSource::Inline(spec) => Spec::clone(spec),
            SpecSource::Document(document) => fetch_spec(id, document, node).await?,
        };
        Ok(Task::prefetch(Arc::clone(&self.manager), id.clone(), String::new(), spec))
    }

    /// Updates the results of all executing commands.
    pub(super) fn update_results(&mut self) {
        // An order to start or stop has failed if it found no workload. If it has taken effect since, its failed result
        // is removed here, and the loop below reports a new one.
        for (key, parsed) in self.unmatched.extract_if(.., |_, it| is_in_force(it, &self.manager, &self.newest)) {
            self.results.remove(&key);
            self.executing.insert(key, Executing { parsed, task: None });
        }
        for (key, executing) in std::mem::take(&mut self.executing) {
            let Executing { parsed, task } = &executing;
            let report = match (&parsed.operation, task) {
                _ if self.newest.supersedes(parsed) => (CommandProgress::superseded(), None),
                (Operation::Order(order, _), _) => {
                    (CommandProgress::of_order(order, self.manager.status(&order.id).as_ref()), None)
                }
                (_, Some(task)) => task.report.borrow().clone(),
                (operation, None) => {
                    let drains = *operation == Operation::Drain(true);
                    (CommandProgress::of_drain(drains, self.manager.is_drained(), &self.manager.statuses(None)), None)
                }
            };
            let is_final = report.0.0.is_final();
            self.set_result(&key, &parsed.command, report, None);
            if !is_final {
                self.executing.insert(key, executing);
            }
        }
    }

    /// Queues a result for the mesh. A final result is replaced only if the content of the command changes.
    fn set_result(&mut self, key: &str, command: &Command, report: Report, code: Option<Code>) {
        let (CommandProgress(state, mut reason), sealed_output) = report;
        // The reason may end with output of the workload. That part is cut off, because it may contain secrets.
        reason.truncate(without_output(&reason).floor_char_boundary(MAX_REASON));
        let digest = command.digest();
        let is_same = self.results.get(key).is_some_and(|old| old.is_same(&digest, state, &reason, code));
        // A loaded result is written again even if it looks the same, because an earlier installation of this machine
        // may have signed it with another key.
        let is_known = is_same && !self.loaded.contains(key);
        if self.final_state(key, command).is_some() || is_known {
            return;
        }
        debug!(order = key, ?state, reason, "an order has a result");
        let command_id = key.to_owned();
        let generation = command.generation();
        let signed = OrderResult { command_id, state, reason, generation, sig: String::new() };
        let result = CommandResult {
            sig: self.agent.sign(&signed.signed_text(&self.agent.id)),
            agent_id: self.agent.id.clone(),
            command_id: signed.command_id,
            state,
            reason: signed.reason,
            generation,
            at: now().seconds(),
            digest,
            sealed_output,
            code,
        };
        self.write_buffer.put(RESULTS, self.agent.prefix() + key, json!(result));
        self.results.insert(key.to_owned(), result);
        self.loaded.remove(key);
        self.report_status(key);
    }

    /// Copies the state of a result to the `status` field of the command's own document. That field advances from
    /// pending through executing to a final state, and never changes back.
    fn report_status(&mut self, key: &str) {
        let (Some(current), Some(result)) = (self.statuses.get(key), self.results.get(key)) else { return };
        let status = result.state as i64;
        if current.status < status && current.status <= CommandState::Executing as i64 {
            self.write_buffer.set_status(key.to_owned(), CommandStatus { status, ..current.clone() });
        }
    }

    /// The time by which `commands` are judged. The agent asks its node for the time only if one of them depends on it.
    async fn time_for(&self, commands: Vec<&Command>, node: &Node) -> OrderTime {
        if commands.iter().any(|command| self.depends_on_time(command)) {
            node.time().await
        } else {
            OrderTime::of_machine()
        }
    }

    /// Whether the time decides if a command may run: the command can expire, or the machine has a maintenance window.
    fn depends_on_time(&self, command: &Command) -> bool {
        command.expires_at > 0 || self.agent.window().is_ok_and(|window| !window.is_empty())
    }
}

/// Whether the order of a command is the latest that its workload has stored.
fn is_in_force(parsed: &Parsed, manager: &Manager, newest: &Newest) -> bool {
    let Some(order) = parsed.operation.order() else { return false };
    let stored = manager.status(&order.id).as_ref().and_then(generation_of);
    stored == order.generation && !newest.supersedes(parsed)
}

/// Reads a spec from its own document. The command is pending until that document has arrived.
async fn fetch_spec(id: &WorkloadId, document: &SpecDocument, node: &Node) -> Result<Spec, CommandProgress> {
    let SpecDocument { collection, id: name, .. } = document;
    let pending = || CommandProgress(CommandState::Pending, format!("waits for the document {collection}/{name}"));
    let json = node.get(collection, name).await.ok().flatten().ok_or_else(pending)?;
    document.parse(id, &json).map_err(failed)?.ok_or_else(pending)
}

fn failed(error: impl std::error::Error) -> CommandProgress {
    CommandProgress(CommandState::Failed, error.to_string())
}
