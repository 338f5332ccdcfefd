//! An order for one workload, and the decision what it changes in the store.
//!
//! A workload has two last-writer-wins registers. Applies and deletes write its spec; they and starts and stops write its
//! desired state. So the result does not depend on the sequence in which orders arrive.

#[cfg(test)]
mod tests;

use crate::id::WorkloadId;
use crate::record::{CommandRecord, CommandState, Desired, Intent, Record, Refresh, Time};
use crate::spec::{Kind, Spec};

/// A request to apply, start, stop or delete one workload. It comes from the API, or in a command of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The workload.
    pub id: WorkloadId,
    /// Its desired state.
    pub desired: Desired,
    /// The caller's name for the spec; empty without a spec.
    pub revision: String,
    /// See [`Intent::generation`]. Orders from the API have none, and count as newer than every stored order.
    pub generation: Option<u64>,
    /// None for a start, a stop and a delete, which leave the stored spec as it is.
    pub spec: Option<Spec>,
    /// The generation and the desired state of a newer start or stop, which may have found no workload.
    pub newer_state: Option<(u64, Desired)>,
    /// Whether other labels under the stored revision are ignored instead of refused. The Persys scheduler returns the
    /// metadata of a workload as its labels, so they change within one revision.
    pub ignores_labels: bool,
    /// What to do with the stored spec, in an order that has none.
    pub action: Option<Action>,
    /// Whether it comes from the scheduler that the agent has registered with. See [`Record::is_scheduled`].
    pub is_scheduled: bool,
    /// Whether it is the assignment of a deployment. See [`Record::follows_deployment`].
    pub follows_deployment: bool,
    /// For a rollback: a workload with another revision than this stays as it is.
    pub undoes: Option<String>,
    /// Whether it comes from `rollout undo`. It then waits neither for disk space nor for a maintenance window.
    pub is_undo: bool,
}

/// An order that is executed once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Stop the workload and start it. It ranks as a start.
    Restart,
    /// Pull its images, and replace what has changed. It has no rank, and leaves the desired state as it is.
    Pull,
    /// Apply the previous revision. It ranks as an apply.
    Rollback,
}

impl Order {
    /// A start, stop or delete that counts as newer than every stored order.
    pub const fn new(id: WorkloadId, desired: Desired) -> Self {
        Self {
            id,
            desired,
            revision: String::new(),
            generation: None,
            spec: None,
            newer_state: None,
            ignores_labels: false,
            action: None,
            is_scheduled: false,
            follows_deployment: false,
            undoes: None,
            is_undo: false,
        }
    }

    /// Whether it is an apply, a rollback or a delete. An apply has a revision even before its spec is fetched.
    pub fn sets_spec(&self) -> bool {
        self.spec.is_some()
            || !self.revision.is_empty()
            || self.desired == Desired::Deleted
            || self.action == Some(Action::Rollback)
    }
}

/// The effect of an accepted order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Outcome {
    /// It changed the desired state or the revision, and is stored durably.
    Changed,
    /// The desired state and the revision stay as they were. Its generation or its command may still be stored.
    #[default]
    Unchanged,
}

/// Why an order was refused. The stored order stays in force.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A newer order is stored.
    #[error("stale: a newer order for {0} is stored")]
    Stale(WorkloadId),
    /// The workload has this revision, with another spec.
    #[error("revision reused: {0} already has revision {1:?} with another spec; choose a new revision_id")]
    RevisionReused(WorkloadId, String),
    /// An earlier command had the same id and another content.
    #[error("id reused: another command had the id {0:?}; choose a new one")]
    CommandReused(String),
    /// There is no such workload to start or stop.
    #[error("not found: {0}")]
    NotFound(WorkloadId),
    /// The scheduler has ordered a workload that somebody else created.
    #[error("id in use: the machine has a workload {0} that the scheduler did not create")]
    NotScheduled(WorkloadId),
    /// There is nothing to roll back to.
    #[error("{0} has no previous revision")]
    NoPrevious(WorkloadId),
    /// The order would stop or restart Peat itself.
    #[error("{0} is Peat itself: it can only be deployed, rolled back or deleted")]
    System(WorkloadId),
    /// The machine has too little memory.
    #[error("{0}")]
    Capacity(String),
    /// The machine has too little free disk space.
    #[error("{0}")]
    Disk(String),
    /// The runtime for this type is disabled.
    #[error("{0} workloads are disabled on this agent")]
    Disabled(Kind),
    /// The state file cannot be written. The text says why.
    #[error("{0}")]
    Store(String),
}

/// What the agent knows about the workload and the command of a new order.
#[derive(Debug, Clone, Default)]
pub struct Current {
    /// The record of the workload.
    pub record: Option<Record>,
    /// The generation of the order that deleted the workload.
    pub tombstone: Option<u64>,
    /// The stored command with the same id.
    pub command: Option<CommandRecord>,
    /// Whether the stored order has failed. Repeating it then resets the back-off.
    pub has_failed: bool,
}

/// The rows to write for an accepted order. The default writes nothing.
#[derive(Debug, PartialEq, Eq, Default)]
pub struct Decision {
    /// The answer to the caller.
    pub outcome: Outcome,
    /// The new record of the workload.
    pub record: Option<Record>,
    /// The generation of a new tombstone.
    pub tombstone: Option<u64>,
    /// The command that carried the order.
    pub command: Option<CommandRecord>,
}

/// Decides what an order changes. `command` is the command that carried it, if any.
///
/// # Errors
/// The order is stale, reuses a revision or the id of a command, or needs a workload that does not exist.
pub fn decide(order: Order, command: Option<CommandRecord>, current: &Current, now: Time) -> Result<Decision, Refusal> {
    if let (Some(command), Some(earlier)) = (&command, &current.command) {
        if earlier.digest == command.digest {
            return Ok(Decision::default());
        }
        // A failed command had no effect, so its id may be used again.
        if earlier.state != CommandState::Failed {
            return Err(Refusal::CommandReused(command.id.clone()));
        }
    }
    let generation = generation(&order, current, now)?;
    let sets_spec = order.sets_spec();
    let was_deployed = current.record.as_ref().is_some_and(|record| record.follows_deployment);
    let follows_deployment = if sets_spec { order.follows_deployment } else { was_deployed };
    // A deployment removes only what a deployment has installed.
    if follows_deployment && order.desired == Desired::Deleted {
        match &current.record {
            None => return Ok(Decision::default()),
            Some(_) if !was_deployed => return Err(Refusal::Stale(order.id)),
            Some(record) if record.is_taking_over() && record.previous.is_some() => {
                let desired = record.previous.as_ref().map_or(Desired::Running, |previous| previous.desired);
                let rollback = Order { desired, action: Some(Action::Rollback), follows_deployment: false, ..order };
                return decide(rollback, command, current, now);
            }
            Some(_) => {}
        }
    }
    let Order { id, desired, mut revision, mut spec, newer_state, ignores_labels, action, is_scheduled, .. } = order;
    let is_delete = desired == Desired::Deleted;
    // A workload that is being deleted cannot be started or stopped, and an apply recreates it.
    let previous = current.record.as_ref().filter(|_| is_delete || !current.is_deleted());
    if is_scheduled && previous.is_some_and(|record| !record.is_scheduled) {
        return Err(Refusal::NotScheduled(id));
    }
    // After a failed update, a start or a stop is for the revision that runs, and gives up the other one.
    let gives_up = !sets_spec && action != Some(Action::Pull) && previous.is_some_and(Record::is_rolled_back);
    let follows_deployment = follows_deployment && !(gives_up && previous.is_some_and(Record::is_taking_over));
    let spec_generation = previous.filter(|_| !sets_spec && !gives_up).map_or(generation, Record::spec_generation);
    if let Some(record) = previous.filter(|_| gives_up || action == Some(Action::Rollback)) {
        let target = record.previous.clone().ok_or_else(|| Refusal::NoPrevious(id.clone()))?;
        (revision, spec) = (target.revision, Some(target.spec));
    }
    // An apply that arrives after a newer start or stop changes only the spec.
    let stored_state = previous.map(|record| (record.intent.generation, record.intent.desired));
    let newer_states = stored_state
        .filter(|(stored, _)| *stored > generation || action == Some(Action::Pull))
        .into_iter()
        .chain(newer_state);
    let newest_state = newer_states.max_by_key(|(generation, _)| *generation).filter(|_| !is_delete);
    let (generation, desired) = newest_state.unwrap_or((generation, desired));
    let has_same_spec = |spec: &Spec| {
        previous.is_some_and(|Record { intent, .. }| {
            ignores_labels && intent.revision == revision && intent.spec.differs_only_in_labels(spec)
        })
    };
    let intent = match (spec.filter(|spec| !is_delete && !has_same_spec(spec)), previous) {
        (Some(spec), _) => Intent { desired, revision, generation, spec },
        (None, Some(previous)) => Intent { desired, generation, ..previous.intent.clone() },
        // The workload is unknown, but an older order may still arrive, or a runtime may have an orphaned instance.
        (None, None) if is_delete => {
            let tombstone = (current.tombstone < Some(generation)).then_some(generation);
            let command = command.map(|command| CommandRecord { state: CommandState::Completed, ..command });
            return Ok(Decision { tombstone, command, ..Decision::default() });
        }
        (None, None) => return Err(Refusal::NotFound(id)),
    };
    let is_disruption = desired == Desired::Stopped || matches!(action, Some(Action::Restart | Action::Pull));
    if is_disruption && intent.spec.kind() == Kind::System {
        return Err(Refusal::System(id));
    }
    // `updated_at` identifies an order, so it must increase even if the clock is set back.
    let updated_at = current.record.as_ref().map_or(now, |stored| stored.updated_at.plus(1).max(now));
    let mut record = Record { is_scheduled, ..Record::new(id, intent, updated_at) };
    let mut outcome = Outcome::Changed;
    if let Some(previous) = previous {
        let is_same_revision = previous.intent.revision == record.intent.revision;
        if is_same_revision && previous.hash != record.hash {
            return Err(Refusal::RevisionReused(record.id, record.intent.revision));
        }
        record = record.replacing(previous);
        record.previous = rollback_target(previous, &record.intent.revision, current.has_failed);
        record.must_restart |= action == Some(Action::Restart) && desired == Desired::Running;
        record.pull_failure.take_if(|_| action == Some(Action::Pull));
        let is_renamed = !is_same_revision && previous.hash == record.hash;
        let refresh =
            if action == Some(Action::Pull) { Some(Refresh::Pull) } else { is_renamed.then_some(Refresh::Local) };
        record.refresh = record.refresh.max(refresh).filter(|_| record.intent.spec.kind() != Kind::Vm);
        if is_same_revision && previous.intent.desired == desired && action.is_none() {
            let is_duplicate = previous.intent.generation == generation;
            if is_duplicate && previous.spec_generation() == spec_generation && command.is_none() {
                return Ok(Decision::default());
            }
            outcome = Outcome::Unchanged;
            // Only the generation changes, unless this is the retry of a failed order.
            if is_duplicate || !current.has_failed {
                record = Record { intent: record.intent, ..previous.clone() };
            }
        }
    }
    record.follows_deployment = follows_deployment;
    record.replaces_unmanaged = follows_deployment && previous.is_some_and(|it| !was_deployed || it.is_taking_over());
    record.applied_generation = Some(spec_generation).filter(|applied| *applied != generation);
    if let Some(stored) = &current.record {
        record.former_kinds = stored.former_kinds.iter().copied().chain([stored.intent.spec.kind()]).collect();
        record.former_kinds.remove(&record.intent.spec.kind());
    }
    Ok(Decision { outcome, record: Some(record), tombstone: None, command })
}

/// The revision before `revision`. One that has failed is passed over.
fn rollback_target(stored: &Record, revision: &str, has_failed: bool) -> Option<Box<Intent>> {
    let has_failed = has_failed || stored.is_taking_over();
    let is_passed_over = stored.intent.revision == revision || has_failed && stored.previous.is_some();
    let target = if is_passed_over { stored.previous.clone() } else { Some(Box::new(stored.intent.clone())) };
    target.filter(|target| target.revision != revision)
}

/// The generation of an order, unless the order is stale.
fn generation(order: &Order, current: &Current, now: Time) -> Result<u64, Refusal> {
    let latest = current.record.as_ref().map(|record| record.intent.generation).max(current.tombstone);
    let generation = order.generation.unwrap_or_else(|| latest.map_or(0, |latest| latest.saturating_add(1)).max(now.0));
    let rival = if order.sets_spec() {
        current.record.as_ref().map(Record::spec_generation).max(current.tombstone)
    } else {
        latest
    };
    // No newer start or apply does what these do.
    let rival = rival.filter(|_| current.is_deleted() || !matches!(order.action, Some(Action::Restart | Action::Pull)));
    // With equal generations, a delete wins. But one assignment is both, for a machine that leaves a group and returns.
    let may_lose = order.desired != Desired::Deleted && !order.follows_deployment;
    let loses_tie = Some(generation) == rival && current.is_deleted() && may_lose;
    if Some(generation) < rival || loses_tie { Err(Refusal::Stale(order.id.clone())) } else { Ok(generation) }
}

impl Current {
    fn is_deleted(&self) -> bool {
        match &self.record {
            Some(record) => record.intent.desired == Desired::Deleted,
            None => self.tombstone.is_some(),
        }
    }
}
