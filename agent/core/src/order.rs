//! An order for one workload, and the decision what it changes in the store.
//!
//! A workload has two last-writer-wins registers. Applies and deletes write its spec; they and starts and stops write its
//! desired state. So the result does not depend on the sequence in which orders arrive.

mod decision;
#[cfg(test)]
mod tests;

pub use decision::decide;

use crate::id::WorkloadId;
use crate::record::{CommandRecord, Desired, Origin, Record};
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
    /// See [`Intent::generation`](crate::record::Intent::generation). Orders from the API have none, and count as newer
    /// than every stored order.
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
    /// For such an assignment, the change that it follows from. Controllers of earlier releases omit it.
    pub origin: Option<Origin>,
    /// For a rollback: a workload with another revision than this stays as it is.
    pub undoes: Option<String>,
    /// Whether it comes from `rollout undo`. It then waits neither for disk space nor for a maintenance window.
    pub is_undo: bool,
}

/// Something that an order does once, as opposed to a state that the agent maintains.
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
            origin: None,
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
    /// The controller lacks a change of the deployment that the workload has followed.
    #[error("it has followed a later change of {0} than headquarters has, as after a restore: deploy that again")]
    OutdatedDeployment(String),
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

impl Current {
    fn is_deleted(&self) -> bool {
        match &self.record {
            Some(record) => record.intent.desired == Desired::Deleted,
            None => self.tombstone.is_some(),
        }
    }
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
