//! An assignment: the document of `desired` in which a deployment gives one machine a revision, or takes it away.
//!
//! The assignment contains the selector of its deployment, and the machine checks the selector against its own labels.
//! So a machine whose labels no longer match removes the workload even while it is offline. The same check protects
//! against a forged report that misleads the controller about the labels: the machine neither installs a workload that
//! does not select it, nor removes one that does. If the machine may be moving to another deployment of the workload,
//! it keeps the workload and waits for the controller.

use crate::command::{Command, DESIRED, Operation, is_target};
use crate::order::Order;
use crate::progress::CommandProgress;
use crate::record::{CommandState, Desired, Origin};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The payload of a document of `desired`, without its spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assignment {
    /// Ranks the assignment among the orders for its workload: a higher one is newer ([`Order::generation`]).
    pub generation: u64,
    /// The name of the revision.
    #[serde(alias = "revisionId", skip_serializing_if = "String::is_empty")]
    pub revision_id: String,
    /// Whether the assignment has no revision, and so removes the workload, or withdraws a revision that the machine
    /// has not received yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// None in a document that another program wrote.
    pub deployment: Option<DeploymentTerms>,
}

/// The settings that the controller copies from a deployment into an assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeploymentTerms {
    /// The name of the deployment.
    pub name: String,
    /// The time at which the deployment was created, in milliseconds.
    pub created: u64,
    /// The `generation` that the deployment had when the controller wrote this assignment. It is 0 if an earlier
    /// release wrote the assignment.
    #[serde(skip_serializing_if = "is_zero")]
    pub change: u64,
    /// The deployment's targets, without the names of other machines. A target with several labels has only its first
    /// label here, because agents of earlier releases cannot match more, and would remove the workload.
    pub selector: Vec<String>,
    /// The same targets with all their labels. Empty if they equal `selector`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_selector: Vec<String>,
    /// Whether the workload has other deployments too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_siblings: bool,
    /// The id of the revision, or 0.
    pub revision: u64,
    /// The wave in which the machine got the revision.
    pub wave: usize,
    /// The soak time in seconds.
    pub soak_s: u64,
    /// The key that the spec is sealed to.
    pub key: String,
    /// The value that [`Deployment::removals`](super::deployment::Deployment::removals) had when the machine got the
    /// revision. A higher value in the deployment shows that a person has allowed removals since.
    pub removals: u64,
    /// The [version](super::machine_record::MachineRecord::version_of) of the values that the controller has filled in
    /// for the `${machine.KEY}` variables of the spec. It is 0 if there are none.
    #[serde(skip_serializing_if = "is_zero")]
    pub values: u64,
    /// Whether `rollout undo` has chosen the revision. The machine then waits neither for disk space nor for a
    /// maintenance window ([`Order::is_undo`]).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_undo: bool,
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl DeploymentTerms {
    /// Whether its selector has the agent with this name and these labels.
    pub fn selects(&self, agent: &str, labels: &BTreeMap<String, String>) -> bool {
        let selector = if self.full_selector.is_empty() { &self.selector } else { &self.full_selector };
        selector.iter().any(|target| is_target(target, agent, labels))
    }

    /// The latest generation that its deployment is known to have had. `change` is 0 in the assignments of earlier
    /// releases. `revision`, `removals` and `created` are each the generation of some change too, so they give a lower
    /// bound.
    pub fn newest_change(&self) -> u64 {
        self.change.max(self.revision).max(self.removals).max(self.created)
    }
}

/// The machine that reads an assignment.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The name of its agent.
    pub name: &'a str,
    /// The machine's labels, including those from its *record*: the document that `peat-agent machine set` writes.
    pub labels: &'a BTreeMap<String, String>,
    /// The [generation](super::machine_record::MachineRecord::generation) of that record.
    pub record_generation: u64,
}

impl Assignment {
    /// Reads the payload of a command. None unless it is a document of `desired`.
    pub fn of(command: &Command) -> Option<Self> {
        if command.collection != DESIRED {
            return None;
        }
        serde_json::from_str(&command.payload).ok()
    }
}

/// Returns the operation that `machine` must execute for a command. `parse` reads the operation from the command. If
/// the command is an assignment that no longer selects the machine, the result is an order to delete the workload.
///
/// # Errors
/// `parse` fails, or the assignment changes nothing on this machine. The error is the progress to report.
pub fn follow(
    command: &Command,
    machine: Reader<'_>,
    parse: impl FnOnce() -> Result<Operation, CommandProgress>,
) -> Result<Operation, CommandProgress> {
    // Only an assignment from the controller has a selector to check. A document of `commands` has none, and neither
    // has a document of `desired` that another program has written.
    let Some(Assignment { generation, deleted, deployment: Some(terms), .. }) = Assignment::of(command) else {
        return parse();
    };
    let Some(id) = command.workload_id() else { return parse() };
    // If the machine's labels have changed, another deployment of the workload may select it now. The machine then
    // waits for the assignment of that deployment, so that the workload runs without interruption. `has_siblings` shows
    // whether another deployment exists, but may be outdated if the labels are newer than the assignment.
    let has_newer_labels = !deleted && machine.record_generation > generation;
    let may_be_moving = terms.has_siblings || has_newer_labels;
    let operation = match (terms.selects(machine.name, machine.labels), deleted) {
        (true, false) => parse()?,
        // The controller has withdrawn a revision. The deployment still selects the machine, so the machine keeps
        // whatever it runs.
        (true, true) => {
            return Err(CommandProgress(CommandState::Cancelled, "the deployment has no revision for it yet".into()));
        }
        (false, _) if may_be_moving => {
            let reason = "its labels have changed, and it keeps the workload until headquarters answers";
            return Err(CommandProgress(CommandState::Pending, reason.into()));
        }
        // The deployment no longer selects the machine.
        (false, _) => {
            Operation::Order(Order { generation: Some(generation), ..Order::new(id, Desired::Deleted) }.into(), None)
        }
    };
    let origin = (terms.change > 0).then_some(Origin { deployment: terms.name, generation: terms.change });
    Ok(match operation {
        Operation::Order(order, spec) => {
            Operation::Order(Order { follows_deployment: true, origin, is_undo: terms.is_undo, ..*order }.into(), spec)
        }
        other => other,
    })
}
