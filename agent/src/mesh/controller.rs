//! The controller at headquarters: it watches the deployments of its trusted signers, and writes their assignments.
//!
//! All its state is in the mesh, so it can stop at any time and go on elsewhere.
//!
//! To *seal* a document is to encrypt it, so that only the holders of certain keys can read it. The *terms* of an
//! assignment are the settings that it copies from its deployment, such as the revision.

use super::documents;
use super::issue::IssueError;
use super::key_file::KeyFile;
use super::rollout_metrics::RolloutMetrics;
use super::seal::{AgentKeys, SealError};
use super::signers::Signers;
use crate::clock::{jitter, now};
use peat_agent_core::command::{Command, DESIRED, STRICT_SPEC};
use peat_agent_core::fleet::assignment::Assignment;
use peat_agent_core::fleet::deployment::{ROLLOUT, Rollout};
use peat_agent_core::fleet::machine_record::{self, NAME};
use peat_agent_core::fleet::reconcile::{Plan, Trust, reconcile};
use peat_agent_core::fleet::report::ANSWER;
use peat_agent_core::fleet::view::{COLLECTIONS, Identity, View};
use peat_backoff::{Backoff, with_jitter};
use peat_client::{CallError, Client, OptionsError};
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// How often the controller plans if no document changes. It must poll, because no event announces a missed heartbeat,
/// or an edit of the file with the machines' keys.
const INTERVAL: Duration = Duration::from_secs(10);

/// The least time between two plans, so that related changes are planned together.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// How long the watch may take to deliver the controller's own writes.
const ECHO_TIMEOUT: Duration = Duration::from_secs(30);

const MAX_EVENTS: usize = 64;

/// The most assignments that are in memory at a time, each with its spec.
const MAX_ASSIGNMENTS: usize = 64;

/// Advances the rollouts of its signers.
#[derive(Debug)]
pub struct Controller {
    /// The controller's signing key, and the keys of the signers that it trusts.
    pub signers: Signers,
    /// The file in which headquarters records the public key of each machine, as SSH does with `known_hosts`. Without
    /// this file, the controller seals to any key that a machine reports.
    pub keys: Option<KeyFile>,
    /// The metrics of the rollouts, which each plan updates.
    pub metrics: RolloutMetrics,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error(transparent)]
    Node(#[from] CallError),
    #[error(transparent)]
    Keys(#[from] std::io::Error),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error("the node has ended the watch")]
    Ended,
    #[error("the node is a partial replica, or has quarantined or lost documents; use one that has everything")]
    Partial,
    #[error("the node has not finished its initial sync")]
    FirstSync,
    #[error(
        "the controller's writes do not appear on the node; if it has --command-issuers-file, add this signer there"
    )]
    NoEcho,
    #[error("the trusted signers have changed, so the controller starts again")]
    SignersChanged,
}

/// One connection to the node.
struct Session<'a> {
    controller: &'a Controller,
    client: Client,
    events: mpsc::Receiver<Result<WatchEvent, CallError>>,
    /// The session's copy of the fleet's documents, which the watch keeps up to date.
    view: View,
    /// The controller's writes that the view does not have yet, by id.
    unseen: BTreeMap<String, OwnWrite>,
}

/// A document that the controller has written.
struct OwnWrite {
    digest: String,
    generation: u64,
}

impl OwnWrite {
    /// Whether the watch has delivered this write, or a later one. A second controller of the same signer may have
    /// replaced it.
    fn is_confirmed_by(&self, command: &Command) -> bool {
        command.digest() == self.digest || command.generation() > self.generation
    }
}

impl Controller {
    /// Runs until it is dropped. `connect` creates a client, and so reads certificates and tokens again.
    pub async fn run(mut self, connect: impl Fn() -> Result<Client, OptionsError>) {
        let mut backoff = RETRY;
        let mut logged = String::new();
        loop {
            let started = Instant::now();
            let Err(error) = async { self.serve(connect()?).await }.await;
            self.metrics.set_down();
            self.signers.reload();
            if backoff.reset_if_stable(started.elapsed()) || error.to_string() != logged {
                logged = error.to_string();
                warn!(reason = logged, "rollouts do not advance; the workloads go on");
            }
            sleep(with_jitter(backoff.next_delay(), jitter())).await;
        }
    }

    async fn serve(&self, client: Client) -> Result<Infallible, Error> {
        check_sync(&client).await?;
        let (sender, events) = mpsc::channel(MAX_EVENTS);
        let _watch = AbortOnDropHandle::new(tokio::spawn(watch(client.clone(), sender)));
        let view = documents::empty_view(&client).await?;
        let mut session = Session { controller: self, client, events, view, unseen: BTreeMap::new() };
        // A plan from a part of the documents would miss machines and their failures, so the snapshot comes first.
        while !session.receive().await? {}
        info!(deployments = session.view.deployments.len(), "the controller advances rollouts");
        loop {
            // The check is repeated, because the initial sync of a node begins only when its first peer connects, which
            // may be after the first check.
            check_sync(&session.client).await?;
            if self.signers.is_outdated() {
                return Err(Error::SignersChanged);
            }
            let began = Instant::now();
            let trust = session.trust()?;
            let plan = reconcile(&session.view, &trust, now());
            self.metrics.update(&session.view, &plan);
            // A large fleet always has changes. This pause limits planning to a fifth of the time.
            let pause = DEBOUNCE.max(began.elapsed() * 4);
            let has_written = session.execute(plan).await?;
            // After a write the view has changed, so the controller plans again without waiting for an event.
            if !has_written {
                timeout(INTERVAL, session.receive()).await.unwrap_or(Ok(false))?;
            }
            timeout(pause, session.receive_while(|_| true)).await.unwrap_or(Ok(()))?;
        }
    }
}

impl Session<'_> {
    /// Applies the next event. Returns whether it ends the snapshot.
    async fn receive(&mut self) -> Result<bool, Error> {
        let event = self.events.recv().await.ok_or(Error::Ended)??;
        let id = &event.doc_id;
        let json = event.json_data.as_deref();
        if event.snapshot_complete {
            return if event.partial { Err(Error::Partial) } else { Ok(true) };
        }
        self.view.apply(&event.collection, id, json, |command| self.controller.signers.is_followed(command));
        if event.collection == DESIRED
            && let Some(written) = self.unseen.get(id)
            && let Some(command) = json.and_then(|json| Command::read(DESIRED, id, json))
            && written.is_confirmed_by(&command)
        {
            self.unseen.remove(id);
        }
        Ok(false)
    }

    async fn receive_while(&mut self, goes_on: impl Fn(&Self) -> bool) -> Result<(), Error> {
        while goes_on(self) {
            self.receive().await?;
        }
        Ok(())
    }

    /// Reads the recorded keys, and adds those of new machines before anything is sealed to them.
    fn trust(&self) -> Result<Trust, Error> {
        let file = self.controller.keys.as_ref();
        let trust = KeyFile::trust(file)?;
        let new = self.view.reporting().filter(|(agent, it, _)| it.identity(trust.keys.get(*agent)) == Identity::New);
        let new = AgentKeys(new.filter_map(|(agent, _, it)| AgentKeys::reported(agent, &it.seal_key)).collect());
        let Some(file) = file else { return Ok(trust) };
        // A *strict* file, the one of `--agent-keys`, is an allowlist of machines. So only a person adds to it.
        if file.is_strict || new.0.is_empty() {
            return Ok(trust);
        }
        file.add(&new)?;
        for agent in new.0.keys() {
            info!(agent, "recorded the key of a new machine");
        }
        Ok(KeyFile::trust(Some(file))?)
    }

    /// Writes the documents of a plan, in an order that is safe against a crash. Returns whether there were any.
    async fn execute(&mut self, Plan { progress, assignments, answers }: Plan) -> Result<bool, Error> {
        // A rollout is *outdated* if this node lacks the latest change of its deployment. Its stored state was planned
        // from that change, and must stay.
        let advanced = progress.into_iter().filter(|(_, progress)| !progress.is_outdated);
        let rollouts = advanced.map(|(name, progress)| (name, progress.rollout));
        let changed = rollouts.filter(|(name, new)| self.view.rollouts.get(name) != Some(new));
        // When a rollout halts, some machines have an assignment of the new revision that they have not acted on yet.
        // The plan replaces those assignments, and the halted state is written before the replacements. Otherwise a
        // crash in between would lose the halt, if the failed machines recover before the next plan.
        //
        // Any other state is written after its assignments, because it marks a requested retry, such as
        // `rollout resume`, as done. If it came first, a crash in between would lose the retry.
        let (halted, others): (Vec<_>, Vec<_>) = changed.partition(|(_, rollout)| rollout.state.is_halted);
        let mut has_written = self.write(halted.iter().map(state_document).collect()).await?;
        for chunk in Vec::from_iter(assignments).chunks(MAX_ASSIGNMENTS) {
            let mut documents = Vec::new();
            for ((agent, workload), assignment) in chunk {
                match self.assignment_document(agent, workload, assignment) {
                    Ok(document) => documents.push(document),
                    // One machine must not hold up the others. The next plan has its assignment again.
                    Err(error) => warn!(agent, workload, %error, "cannot seal an assignment"),
                }
            }
            has_written |= self.write(documents).await?;
        }
        has_written |= self.write(others.iter().map(state_document).collect()).await?;
        has_written |= self.write(answers.iter().map(answer_document).collect()).await?;
        for (deployment, Rollout { state, reason, .. }) in halted.iter().chain(&others) {
            if state.is_halted {
                warn!(deployment, reason, "the rollout has halted");
            } else {
                info!(deployment, wave = state.wave + 1, is_complete = state.is_complete, "the rollout goes on");
            }
        }
        Ok(has_written)
    }

    /// Signs and writes documents. Returns whether there were any.
    ///
    /// It waits until the view has them, because the next plan would otherwise write them again.
    async fn write(&mut self, mut commands: Vec<Command>) -> Result<bool, Error> {
        for command in &mut commands {
            self.controller.signers.own.sign(command)?;
        }
        documents::write(&self.client, Vec::from_iter(commands.iter().map(documents::put))).await?;
        for command in &commands {
            let written = OwnWrite { digest: command.digest(), generation: command.generation() };
            self.unseen.insert(command.id.clone(), written);
        }
        timeout(ECHO_TIMEOUT, self.receive_while(|it| !it.unseen.is_empty())).await.or(Err(Error::NoEcho))??;
        Ok(!commands.is_empty())
    }

    /// The document of an assignment. It has the spec of the revision with the machine's values filled in, and is
    /// sealed to the machine. A removal has no spec, and so is not sealed.
    fn assignment_document(&self, agent: &str, workload: &str, assignment: &Assignment) -> Result<Command, SealError> {
        let id = format!("{agent}:{workload}");
        let mut payload = json!(assignment);
        let terms = match &assignment.deployment {
            Some(terms) if !assignment.deleted => terms,
            Some(_) | None => return Ok(Command::desired(id, &payload)),
        };
        let history = self.view.deployments.get(&terms.name).map(|deployment| &deployment.history);
        let revision = history.into_iter().flatten().find(|revision| revision.id == terms.revision);
        let sealed = revision.and_then(|it| self.view.revisions.get(&it.document(&terms.name)));
        let signers = &self.controller.signers;
        let Value::Object(opened) = signers.unseal(sealed.ok_or(SealError::Format)?)? else {
            return Err(SealError::Format);
        };
        // The revision's document is merged into the assignment. If both have a field, such as `generation`, the
        // assignment keeps its own value.
        for (name, value) in opened {
            if payload.get(&name).is_none() {
                payload[name] = value;
            }
        }
        let record = self.view.machines.get(agent).and_then(|machine| machine.record_document.as_ref());
        // The machine's record has the values for the spec's `${machine.KEY}` variables. `terms.values` is the version
        // of those values, or 0 if the spec uses none.
        let mut values = match record {
            Some(record) if terms.values > 0 => signers.spec(record)?,
            Some(_) | None => json!({}),
        };
        values.as_object_mut().ok_or(SealError::Format)?.insert(NAME.to_owned(), agent.into());
        // Values are filled in only if the revision lists variables. A spec that an earlier release of Peat has stored
        // may contain text that only looks like a variable.
        if revision.is_some_and(|revision| !revision.variables.is_empty()) {
            let mut value_of = |key: &str| values[key].as_str().unwrap_or_default().to_owned();
            machine_record::fill(&mut payload[STRICT_SPEC], &mut value_of);
        }
        let mut command = Command::desired(id, &payload);
        let key = peat_files::key_file::key(&terms.key).ok_or(SealError::Crypto)?;
        AgentKeys([(agent.to_owned(), key)].into()).seal(&mut command)?;
        Ok(command)
    }
}

async fn check_sync(client: &Client) -> Result<(), Error> {
    if client.lacks_documents().await? { Err(Error::FirstSync) } else { Ok(()) }
}

/// The answer to a machine's *challenge*: a random text in its heartbeat, which the controller echoes to prove that
/// headquarters can reach the machine. The answer has a generation, so that `OwnWrite::is_confirmed_by` also accepts a
/// later answer from a second controller.
fn answer_document((agent, challenge): (&String, &String)) -> Command {
    Command::desired(format!("{agent}:{ANSWER}"), &json!({ "generation": now(), "challenge": challenge }))
}

fn state_document((name, rollout): &(String, Rollout)) -> Command {
    Command::desired(format!("{ROLLOUT}:{name}"), &json!(rollout))
}

/// Sends a snapshot of the fleet's documents, and then every change until an error.
async fn watch(client: Client, events: mpsc::Sender<Result<WatchEvent, CallError>>) {
    let request = WatchRequest { collections: COLLECTIONS.map(str::to_owned).into(), ..Default::default() };
    let follow = async {
        let mut stream = client.call(client.node.watch(request)).await?;
        while let Some(event) = client.call(stream.message()).await?
            && events.send(Ok(event.to_owned_message())).await.is_ok()
        {}
        Ok(())
    };
    if let Err(error) = follow.await {
        // The send fails only if the session has already ended.
        let _ = events.send(Err(error)).await;
    }
}
