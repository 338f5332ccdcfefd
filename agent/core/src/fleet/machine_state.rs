//! The state of one machine with the revision that it was assigned.

use super::assignment::Assignment;
use super::health::Health;
use super::report::Report;
use super::view::{Machine, Reported};
use crate::record::CommandState;
use peat_waves::Outcome;
use serde::Serialize;

/// The state of a machine in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MachineState {
    /// It has been healthy for the soak time.
    Healthy,
    /// It is healthy, and its soak time is not over.
    Soaking,
    /// It has the assignment, and the workload is not healthy yet.
    Installing,
    /// It has not reported on the assignment.
    Sent,
    /// Its wave is not open yet.
    Waiting,
    /// It has refused the revision, or is unhealthy.
    Failed,
    /// It is drained, lacks memory or disk space, or waits for its maintenance window.
    Blocked,
    /// It has followed a newer order.
    Overridden,
    /// It gets nothing from this deployment.
    Excluded,
    /// Its key has changed or it has a clone, so its reports do not count.
    Unverified,
    /// It still has the workload of a deleted deployment.
    Removing,
}

impl MachineState {
    /// The state of a machine with an assignment, and the machine's own explanation.
    pub fn of<'a>(machine: &'a Machine, workload: &str, assignment: &Assignment, is_stopped: bool) -> (Self, &'a str) {
        // The machine cannot open an assignment that is sealed to another key. The controller will write a new one.
        let key = machine.heartbeat.as_ref().map(|heartbeat| &heartbeat.seal_key);
        if assignment.deployment.as_ref().map(|terms| &terms.key) != key {
            return (Self::Sent, "");
        }
        let reported = machine.reported(workload);
        // A report with a lower generation is from before the assignment, and says nothing about it.
        let is_newer = matches!(reported, Reported::Current(report) if report.generation >= assignment.generation);
        if let Reported::Current(report) = reported
            && is_newer
            && report.ordered_revision() == assignment.revision_id
        {
            return Self::of_report(report, is_stopped);
        }
        // No report shows the assigned revision. The result of the assignment may say why.
        match machine.result(workload, assignment.generation).map(|result| (result.state, &result.reason)) {
            Some((CommandState::Failed, reason)) => (Self::Failed, reason),
            Some((CommandState::Pending, reason)) => (Self::Blocked, reason),
            _ if is_newer => (Self::Overridden, "a newer order has replaced it"),
            Some((CommandState::Cancelled | CommandState::Completed, _)) if reported == Reported::Absent => {
                (Self::Overridden, "a newer order has deleted it")
            }
            None if reported != Reported::Outdated => (Self::Sent, ""),
            // The machine has answered, or its heartbeat names a report that is still on its way.
            _ => (Self::Installing, "its report has not arrived"),
        }
    }

    /// The state of a machine that reports the assigned revision. `is_stopped`: whether its manifest asks for that.
    fn of_report(report: &Report, is_stopped: bool) -> (Self, &str) {
        // A workload that a person has stopped is healthy as far as its machine knows, but must not pass a wave.
        if (report.desired_state == "stopped") != is_stopped {
            return (Self::Overridden, "a newer order has stopped or started it");
        }
        if report.reason == "drained" {
            return (Self::Blocked, &report.message);
        }
        match report.health {
            Some(Health::Soaked) => (Self::Healthy, ""),
            Some(Health::Healthy) => (Self::Soaking, ""),
            Some(Health::Failed) => (Self::Failed, &report.message),
            Some(Health::Starting) | None => (Self::Installing, &report.message),
        }
    }

    /// What the planner of waves needs to know.
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Healthy => Outcome::Passed,
            Self::Failed => Outcome::Failed,
            // A blocked machine has not switched yet, so a halt or a pause can still recall the revision from it.
            Self::Sent | Self::Blocked => Outcome::Sent,
            _ => Outcome::Pending,
        }
    }
}
