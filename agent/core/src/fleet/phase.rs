//! The status of a whole rollout, in one word.

use super::deployment::Deployment;
use super::machine_state::MachineState;
use super::reconcile::{Obstacle, Progress, Row};
use serde::Serialize;

/// How far a rollout is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The waves go on, or a machine that can answer is not healthy yet.
    Rolling,
    /// No machine of the open wave is online.
    Waiting,
    /// A person has stopped the waves.
    Paused,
    /// Failures have stopped the waves.
    Halted,
    /// This node was restored, or machines have followed a later change than it has. Those machines do not change until
    /// a person decides.
    Outdated,
    /// Every machine that can answer is healthy.
    Complete,
    /// All waves have passed, and too many machines have failed since or cannot get the revision.
    Degraded,
    /// Machines still have the workload of a deleted deployment.
    Removing,
    /// No machine has it any more.
    Deleted,
}

impl Phase {
    /// `is_behind`: whether the controller has yet to write something.
    pub fn of(deployment: &Deployment, progress: &Progress, is_behind: bool) -> Self {
        let Progress { rollout, lacks_members, is_outdated, rows } = progress;
        let failures = rows.iter().filter(|row| row.state == MachineState::Failed).count();
        let has_success = rows.iter().any(|row| row.counts && row.state == MachineState::Healthy);
        let unserved = rows.iter().filter(|row| row.obstacle == Some(Obstacle::Unserved)).count();
        let has_diverged = rows.iter().any(|row| row.obstacle == Some(Obstacle::Diverged));
        match rollout.state {
            _ if *is_outdated => Self::Outdated,
            _ if deployment.deleted && (!rows.is_empty() || is_behind) => Self::Removing,
            _ if deployment.deleted => Self::Deleted,
            state if state.is_halted => Self::Halted,
            state if !state.is_complete && deployment.is_paused => Self::Paused,
            state if !state.is_complete && !lacks_members => Self::Rolling,
            state if !state.is_complete && has_diverged => Self::Outdated,
            state if !state.is_complete => Self::Waiting,
            _ if failures > deployment.max_failures => Self::Degraded,
            _ if is_behind || rows.iter().any(is_unfinished) => Self::Rolling,
            _ if has_diverged => Self::Outdated,
            // This follows `Rolling`, so that a command still waits for the other machines.
            _ if failures + unserved > deployment.max_failures => Self::Degraded,
            _ if has_success => Self::Complete,
            _ => Self::Waiting,
        }
    }
}

/// Whether the rollout still waits for the verdict of a machine that can give one.
const fn is_unfinished(row: &Row) -> bool {
    row.counts && !matches!(row.state, MachineState::Healthy | MachineState::Failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_needs_a_healthy_machine_and_no_other_that_can_answer() {
        let phase = |machines: &[(MachineState, bool)], is_behind| {
            let row = |&(state, counts): &(MachineState, bool)| {
                let (agent_id, message) = Default::default();
                Row { agent_id, wave: None, state, is_away: !counts, counts, message, obstacle: None }
            };
            let mut progress = Progress { rows: machines.iter().map(row).collect(), ..Progress::default() };
            progress.rollout.state.is_complete = true;
            Phase::of(&Deployment::default(), &progress, is_behind)
        };
        let healthy = (MachineState::Healthy, true);
        assert_eq!(phase(&[healthy, (MachineState::Sent, false)], false), Phase::Complete);
        assert_eq!(phase(&[healthy], true), Phase::Rolling);
        assert_eq!(phase(&[healthy, (MachineState::Soaking, true)], false), Phase::Rolling);
        assert_eq!(phase(&[healthy, (MachineState::Failed, false)], false), Phase::Degraded);
        assert_eq!(phase(&[(MachineState::Healthy, false)], false), Phase::Waiting);
    }
}
