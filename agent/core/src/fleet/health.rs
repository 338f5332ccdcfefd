//! Judges the health of a workload for a rollout. This runs on the machine, because only the machine sees every change
//! of the workload's status.

use crate::status::{generation_of, has_converged, has_failed, has_given_up};
use peat_proto::agent::persys::agent::v1::WorkloadStatus;
use peat_waves::health::{Limits, Observation, Verdict, since};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// If the agent's attempts keep failing for this long, for example because an image is missing, the workload is
/// reported as failed. The agent still retries.
const RETRY_TIME: Duration = Duration::from_secs(600);

/// The verdict on the latest order for a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The workload is in the state that the order asks for.
    Healthy,
    /// The workload has been healthy without a break for the *soak time*, which its deployment sets.
    Soaked,
    /// The agent has given up, its attempts have failed for too long, or the workload has crashed after it was healthy.
    Failed,
    /// None of these yet.
    #[serde(other)]
    Starting,
}

/// Follows the status of one workload. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct Monitor {
    /// The generation of the order that the other fields are about.
    generation: Option<u64>,
    healthy: Option<HealthyRun>,
    failing_since: Option<Duration>,
    /// Whether the workload has been healthy at any time since its latest order.
    was_healthy: bool,
    /// Whether the workload has crashed after it was healthy, and has not recovered.
    has_crashed: bool,
}

/// An unbroken period in which a workload is healthy.
#[derive(Debug, Clone, Copy)]
struct HealthyRun {
    since: Duration,
    /// The `updated_at` of the workload's status, which changes with each start. It reveals a restart between two
    /// observations.
    started_at: i64,
}

impl Monitor {
    /// Judges the present status. Without a `soak` time, the workload never counts as soaked.
    pub fn observe(&mut self, status: &WorkloadStatus, soak: Option<Duration>, now: Duration) -> Health {
        // Each order is judged on its own, so that a retry does not inherit an earlier failure.
        if self.generation != generation_of(status) {
            *self = Self { generation: generation_of(status), ..Self::default() };
        }
        let reason = status.metadata.get("reason").map_or("", String::as_str);
        let limits = Limits { soak: soak.unwrap_or(Duration::MAX), deadline: RETRY_TIME };
        if has_converged(status) && !has_given_up(status) && matches!(reason, "running" | "finished" | "stopped") {
            self.observe_healthy(status, limits, now)
        } else {
            self.observe_unhealthy(status, reason, limits, now)
        }
    }

    fn observe_healthy(&mut self, status: &WorkloadStatus, limits: Limits, now: Duration) -> Health {
        // The soak time begins again after a restart.
        let same_run = self.healthy.filter(|run| run.started_at == status.updated_at);
        let healthy_since = since(same_run.map(|run| run.since), now);
        self.healthy = Some(HealthyRun { since: healthy_since, started_at: status.updated_at });
        self.failing_since = None;
        self.was_healthy = true;
        self.has_crashed = false;
        match limits.verdict(Observation::WellFor(now.saturating_sub(healthy_since))) {
            Verdict::Stable => Health::Soaked,
            Verdict::Open | Verdict::Missed => Health::Healthy,
        }
    }

    fn observe_unhealthy(&mut self, status: &WorkloadStatus, reason: &str, limits: Limits, now: Duration) -> Health {
        self.healthy = None;
        // A workload may restart while it comes up, within the deadline of its health check period. Once it has been
        // healthy, a single crash is a failure.
        if self.was_healthy && matches!(reason, "restarting" | "unhealthy" | "crashed") {
            self.has_crashed = true;
        }
        self.failing_since = has_failed(status).then(|| since(self.failing_since, now));
        let is_stuck = self.failing_since.is_some_and(|failing_since| {
            limits.verdict(Observation::UnwellAfter(now.saturating_sub(failing_since))) == Verdict::Missed
        });
        if has_given_up(status) || self.has_crashed || is_stuck { Health::Failed } else { Health::Starting }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::HEALTH_CHECK_PERIOD_ENDS;
    use Health::{Failed, Healthy, Soaked, Starting};
    use peat_proto::agent::persys::agent::v1::ActualState;

    #[test]
    fn a_soak_needs_one_unbroken_run_and_only_a_crash_after_the_start_fails() {
        let mut monitor = Monitor::default();
        for (seconds, generation, start, reason, key, expected) in [
            (0, "1", 0, "restarting", HEALTH_CHECK_PERIOD_ENDS, Starting),
            (10, "1", 5, "running", "", Healthy),
            (69, "1", 5, "running", "", Healthy),
            (70, "1", 5, "running", "", Soaked),
            (99, "1", 80, "running", "", Healthy),
            (100, "1", 100, "restarting", HEALTH_CHECK_PERIOD_ENDS, Failed),
            (101, "1", 101, "running", HEALTH_CHECK_PERIOD_ENDS, Failed),
            (120, "1", 101, "running", "", Healthy),
            (125, "1", 101, "unhealthy", "", Failed),
            (130, "2", 101, "unhealthy", "", Starting),
            (200, "3", 101, "rolled_back", "target_revision retry_attempts", Starting),
            (800, "3", 101, "rolled_back", "target_revision retry_attempts", Failed),
        ] {
            let keys = key.split_whitespace().map(|key| (key, "1"));
            let metadata = keys.chain([("generation", generation), ("reason", reason)]);
            let status = WorkloadStatus {
                actual_state: ActualState::Running.into(),
                updated_at: start,
                metadata: metadata.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                ..Default::default()
            };
            let health = monitor.observe(&status, Some(Duration::from_secs(60)), Duration::from_secs(seconds));
            assert_eq!(health, expected, "after {seconds} s");
        }
    }
}
