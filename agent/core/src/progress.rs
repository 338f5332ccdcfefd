//! Derives the result of a command from a refusal, or from the status of the workloads.

use crate::command::{COMMANDS, Command};
use crate::instance::{KEPT_FILES, describe_kept};
use crate::order::{Action, Order, Refusal};
use crate::record::{CommandState, Desired};
use crate::status::{FOLLOWS_DEPLOYMENT, PULL_FAILURE, generation_of, has_converged, has_given_up, spec_generation_of};
use peat_proto::agent::persys::agent::v1::{ActualState, DesiredState, WorkloadStatus, WorkloadType};
use serde::{Deserialize, Serialize};

/// The reason of a command that a newer order has replaced.
pub const SUPERSEDED: &str = "superseded by a newer order";

/// The state of a command, and the reason for it, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandProgress(pub CommandState, pub String);

/// The refusals that the agent treats in a way of their own. A result has one in its field `code`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The order takes effect if an older apply arrives after it.
    NotFound,
    /// The text changes with the free space, which is no reason for a new result.
    NoDiskSpace,
}

impl Code {
    /// The code of a refusal.
    pub const fn of(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::NotFound(_) => Some(Self::NotFound),
            Refusal::Disk(_) => Some(Self::NoDiskSpace),
            _ => None,
        }
    }
}

impl CommandProgress {
    /// Executing, with nothing to report.
    pub const EXECUTING: Self = Self(CommandState::Executing, String::new());
    /// Completed as ordered.
    pub const COMPLETED: Self = Self(CommandState::Completed, String::new());

    /// Cancelled by a newer order.
    pub fn superseded() -> Self {
        Self(CommandState::Cancelled, SUPERSEDED.to_owned())
    }

    /// The progress of a command whose order was refused. The agent retries a pending command.
    pub fn of_refusal(refusal: &Refusal, command: &Command) -> Self {
        let state = match refusal {
            Refusal::Stale(_) => return Self::superseded(),
            Refusal::Store(_) | Refusal::Disk(_) => CommandState::Pending,
            // A document of `desired` stays in force, so it waits for capacity.
            Refusal::Capacity(_) if command.collection != COMMANDS => CommandState::Pending,
            _ => CommandState::Failed,
        };
        Self(state, refusal.to_string())
    }

    /// The end of a rollback that spares the workload with this status, because it has another revision.
    pub fn of_spared(order: &Order, status: Option<&WorkloadStatus>) -> Option<Self> {
        let (revision, status) = order.undoes.as_ref().zip(status)?;
        let has_it = status.metadata.get("target_revision").unwrap_or(&status.revision_id) == revision;
        let is_stored = spec_generation_of(status) == order.generation;
        let reason = format!("it does not have revision {revision}, and stays as it is");
        (!has_it && !is_stored).then_some(Self(CommandState::Completed, reason))
    }

    /// The progress of a stored order. `status` is that of its workload, if the workload exists.
    pub fn of_order(order: &Order, status: Option<&WorkloadStatus>) -> Self {
        let is_delete = order.desired == Desired::Deleted;
        let Some(status) = status else { return if is_delete { Self::COMPLETED } else { Self::superseded() } };
        let metadata = |name: &str| status.metadata.get(name).map(String::as_str);
        if let (Some(Action::Pull), Some(failure)) = (order.action, metadata(PULL_FAILURE)) {
            return Self(CommandState::Failed, failure.to_owned());
        }
        let latest = if order.sets_spec() { spec_generation_of(status) } else { generation_of(status) };
        let latest = if order.sets_spec() || order.action.is_none() { latest } else { order.generation };
        let is_latest = latest == order.generation;
        let is_deployed = is_latest && metadata("target_revision").is_none();
        // After a newer start or stop, an apply is done when its revision is in that state.
        let desired = match status.desired_state.as_known() {
            Some(DesiredState::Running) if !is_delete => Desired::Running,
            Some(DesiredState::Stopped) if !is_delete => Desired::Stopped,
            _ => order.desired,
        };
        let completed = || Self::completed(order, desired, metadata(KEPT_FILES));
        match (desired, status.actual_state.as_known()) {
            _ if latest > order.generation => Self::superseded(),
            // It has returned to what it was before the deployment.
            _ if is_delete && order.follows_deployment && metadata(FOLLOWS_DEPLOYMENT).is_none() => Self::superseded(),
            (Desired::Stopped, _) if order.action == Some(Action::Restart) => Self::superseded(),
            _ if is_latest && has_given_up(status) => Self(CommandState::Failed, status.message.clone()),
            (Desired::Running, Some(ActualState::Running)) if is_deployed && metadata("reason") == Some("running") => {
                if has_converged(status) {
                    completed()
                } else {
                    Self::EXECUTING
                }
            }
            (Desired::Stopped, Some(ActualState::Stopped)) if is_deployed => completed(),
            // A job that has succeeded. A drained workload is stopped too, but has another reason.
            (Desired::Running, Some(ActualState::Stopped)) if is_deployed && metadata("reason") == Some("finished") => {
                completed()
            }
            // It is paused, unhealthy or restarting.
            (Desired::Running, Some(ActualState::Running)) if is_deployed => {
                Self(CommandState::Executing, status.message.clone())
            }
            _ if metadata("reason") == Some("drained") => Self(CommandState::Executing, status.message.clone()),
            _ => Self(CommandState::Executing, metadata("failure_message").unwrap_or_default().to_owned()),
        }
    }

    /// The progress of an order whose workload has reached the state `desired`. If a newer start or stop has chosen
    /// that state, the message says so.
    fn completed(order: &Order, desired: Desired, kept_files: Option<&str>) -> Self {
        let message = match desired {
            _ if desired == order.desired || order.action == Some(Action::Pull) => {
                kept_files.map(describe_kept).unwrap_or_default()
            }
            Desired::Running => "a newer order has started it".to_owned(),
            _ => "a newer order has stopped it".to_owned(),
        };
        Self(CommandState::Completed, message)
    }

    /// The progress of a drain or an undrain. A drain is complete when no workload runs.
    pub fn of_drain(drains: bool, is_drained: bool, statuses: &[WorkloadStatus]) -> Self {
        match statuses.iter().filter(|status| delays_drain(status)).count() {
            _ if drains != is_drained => Self::superseded(),
            count @ 1.. if is_drained => Self(CommandState::Executing, format!("{count} workloads still run")),
            _ => Self::COMPLETED,
        }
    }
}

/// Whether a drain still has to stop a workload. It never stops Peat itself.
fn delays_drain(status: &WorkloadStatus) -> bool {
    if status.desired_state != DesiredState::Running || status.r#type == WorkloadType::System {
        return false;
    }
    let has_ended = matches!(status.actual_state.as_known(), Some(ActualState::Stopped | ActualState::Failed));
    let is_held_by_drain = status.metadata.get("reason").is_some_and(|reason| reason == "drained");
    !has_ended && !is_held_by_drain
}
