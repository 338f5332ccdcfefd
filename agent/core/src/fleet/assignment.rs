//! An assignment: the document of `desired` in which a deployment gives one machine a revision, or takes it away.
//!
//! It has the selector of its deployment, and the machine checks that against its own labels. So a relabelled machine
//! leaves a group even while it is offline. And if somebody forges the machine's report to mislead the controller about
//! its labels, the machine neither installs nor removes anything. If the machine may be moving to another deployment of
//! the workload, it waits for the controller instead.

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
    /// See [`Order::generation`].
    pub generation: u64,
    /// The name of the revision.
    #[serde(alias = "revisionId", skip_serializing_if = "String::is_empty")]
    pub revision_id: String,
    /// Whether the assignment has no revision, and so removes the workload or recalls a revision.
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
    /// label here, because agents of earlier releases (up to `753cf511`) cannot match more, and would remove the
    /// workload.
    pub selector: Vec<String>,
    /// The same targets with all their labels. Empty if `selector` has those.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_selector: Vec<String>,
    /// Whether the workload has other deployments too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_siblings: bool,
    /// The id of the revision, or 0.
    pub revision: u64,
    /// The wave in which the machine got it.
    pub wave: usize,
    /// The soak time in seconds.
    pub soak_s: u64,
    /// The key that the spec is sealed to.
    pub key: String,
    /// The [`Deployment::removals`](super::deployment::Deployment::removals) when the machine got the revision.
    pub removals: u64,
    /// The [version](super::machine_record::MachineRecord::version_of) of the machine's values in the spec.
    #[serde(skip_serializing_if = "is_zero")]
    pub values: u64,
    /// See [`Order::is_undo`].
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

    /// The latest generation that its deployment is known to have had.
    pub fn newest_change(&self) -> u64 {
        self.change.max(self.revision).max(self.removals).max(self.created)
    }
}

/// The machine that reads an assignment.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The name of its agent.
    pub name: &'a str,
    /// Its labels, with those of its record.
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

/// What a command means for a machine. `parse` reads it as an order.
///
/// # Errors
/// `parse` fails, or the assignment changes nothing on this machine. The error is the progress to report.
pub fn follow(
    command: &Command,
    machine: Reader<'_>,
    parse: impl FnOnce() -> Result<Operation, CommandProgress>,
) -> Result<Operation, CommandProgress> {
    // Commands, and documents of `desired` that other programs write, have no selector to check.
    let Some(Assignment { generation, deleted, deployment: Some(terms), .. }) = Assignment::of(command) else {
        return parse();
    };
    let Some(id) = command.workload_id() else { return parse() };
    // With its new labels, another deployment may select the machine, and a removal in between would interrupt the
    // workload. `has_siblings` may be outdated if the labels are newer than the assignment.
    let has_newer_labels = !deleted && machine.record_generation > generation;
    let may_be_moving = terms.has_siblings || has_newer_labels;
    let operation = match (terms.selects(machine.name, machine.labels), deleted) {
        (true, false) => parse()?,
        // The controller has recalled a revision. The machine is still a member, so it keeps whatever it runs.
        (true, true) => {
            return Err(CommandProgress(CommandState::Cancelled, "the deployment has no revision for it yet".into()));
        }
        (false, _) if may_be_moving => {
            let reason = "its labels have changed, and it keeps the workload until headquarters answers";
            return Err(CommandProgress(CommandState::Pending, reason.into()));
        }
        // The machine has left the group.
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
