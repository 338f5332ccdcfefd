//! An assignment: the document of `desired` in which a deployment gives one machine a revision, or takes it away.
//!
//! It has the selector of its deployment, and the machine checks that against its own labels. So a relabelled machine
//! leaves a group while it is offline, and a forged report can neither install nor remove anything.

use crate::command::{Command, DESIRED, Operation, is_target};
use crate::order::Order;
use crate::progress::CommandProgress;
use crate::record::{CommandState, Desired};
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
    /// Whether it has no revision.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// None in a document that another program wrote.
    pub deployment: Option<Terms>,
}

/// What an assignment has from its deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// The name of the deployment.
    pub name: String,
    /// Its time of creation.
    pub created: u64,
    /// Its targets, without the names of other machines.
    pub selector: Vec<String>,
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

impl Terms {
    /// Whether its selector has the agent with this name and these labels.
    pub fn selects(&self, agent: &str, labels: &BTreeMap<String, String>) -> bool {
        self.selector.iter().any(|target| is_target(target, agent, labels))
    }
}

impl Assignment {
    /// Reads the payload of a command. None unless it is a document of `desired`.
    pub fn of(command: &Command) -> Option<Self> {
        (command.collection == DESIRED).then(|| serde_json::from_str(&command.payload).ok())?
    }
}

/// What a command means for the agent with this name and these labels. `parse` reads it as an order.
///
/// # Errors
/// That of `parse`, or the progress of an assignment that leaves the machine as it is.
pub fn follow(
    command: &Command,
    (agent, labels): (&str, &BTreeMap<String, String>),
    parse: impl FnOnce() -> Result<Operation, CommandProgress>,
) -> Result<Operation, CommandProgress> {
    let Some((Assignment { generation, deleted, deployment: Some(terms), .. }, id)) =
        Assignment::of(command).zip(command.workload_id())
    else {
        return parse();
    };
    let operation = match (terms.selects(agent, labels), deleted) {
        (true, false) => parse()?,
        (true, true) => {
            return Err(CommandProgress(CommandState::Cancelled, "the deployment has no revision for it yet".into()));
        }
        (false, _) => {
            Operation::Order(Order { generation: Some(generation), ..Order::new(id, Desired::Deleted) }.into(), None)
        }
    };
    Ok(match operation {
        Operation::Order(order, spec) => {
            Operation::Order(Order { follows_deployment: true, is_undo: terms.is_undo, ..*order }.into(), spec)
        }
        other => other,
    })
}
