//! Derives the result of a command from a refusal, or from the status of the workloads.

use crate::command::{COMMANDS, Command};
use crate::order::Refusal;
use crate::record::{CommandState, Desired};
use crate::status::generation_of;
use peat_proto::agent::persys::agent::v1::{ActualState, DesiredState, WorkloadStatus};

/// The reason of a command that a newer order has replaced.
pub const SUPERSEDED: &str = "superseded by a newer order";

/// The state of a command, and the reason for it, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandProgress(pub CommandState, pub String);

impl CommandProgress {
    /// Executing, with nothing to report.
    pub const EXECUTING: Self = Self(CommandState::Executing, String::new());
    /// Completed as ordered.
    pub const COMPLETED: Self = Self(CommandState::Completed, String::new());

    /// The progress of a command whose order was refused. The agent retries a pending command.
    pub fn of_refusal(refusal: &Refusal, command: &Command) -> Self {
        let state = match refusal {
            Refusal::Stale(_) => return Self(CommandState::Completed, SUPERSEDED.to_owned()),
            Refusal::Store(_) => CommandState::Pending,
            // A document of `desired` stays in force, so it waits for capacity.
            Refusal::Capacity(_) if command.collection != COMMANDS => CommandState::Pending,
            _ => CommandState::Failed,
        };
        Self(state, refusal.to_string())
    }

    /// The progress of a stored order. `status` is that of its workload, if the workload exists.
    pub fn of_order(desired: Desired, generation: u64, status: Option<&WorkloadStatus>) -> Self {
        let Some(status) = status else {
            return if desired == Desired::Deleted { Self::COMPLETED } else { Self::EXECUTING };
        };
        let metadata = |name: &str| status.metadata.get(name).map(String::as_str);
        let latest = generation_of(status);
        let is_latest = latest == Some(generation);
        let is_deployed = is_latest && metadata("target_revision").is_none();
        match (desired, status.actual_state.as_known()) {
            _ if latest > Some(generation) => Self(CommandState::Cancelled, SUPERSEDED.to_owned()),
            (_, Some(ActualState::Failed)) if is_latest => Self(CommandState::Failed, status.message.clone()),
            (Desired::Running, Some(ActualState::Running)) if is_deployed => Self::COMPLETED,
            (Desired::Stopped, Some(ActualState::Stopped)) if is_deployed => Self::COMPLETED,
            // A job that has succeeded. A drained workload is stopped too, but has another reason.
            (Desired::Running, Some(ActualState::Stopped)) if metadata("reason") == Some("finished") => Self::COMPLETED,
            _ => Self(CommandState::Executing, metadata("failure_message").unwrap_or_default().to_owned()),
        }
    }

    /// The progress of a drain or an undrain. A drain is complete when no workload runs.
    pub fn of_drain(is_drained: bool, statuses: &[WorkloadStatus]) -> Self {
        let is_running = |status: &&WorkloadStatus| {
            let has_ended = matches!(status.actual_state.as_known(), Some(ActualState::Stopped | ActualState::Failed));
            let waits = status.metadata.get("reason").is_some_and(|reason| reason == "drained");
            status.desired_state == DesiredState::Running && !has_ended && !waits
        };
        match statuses.iter().filter(is_running).count() {
            count @ 1.. if is_drained => Self(CommandState::Executing, format!("{count} workloads still run")),
            _ => Self::COMPLETED,
        }
    }
}
