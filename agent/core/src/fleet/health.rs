//! The health of a workload as a rollout needs it. The machine judges it, because only it sees every change.

use crate::status::{generation_of, has_converged, has_failed, has_given_up};
use peat_proto::agent::persys::agent::v1::WorkloadStatus;
use peat_waves::health::{Limits, Observation, Verdict, since};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A workload whose steps keep failing, such as for a missing image, has failed after this time. The agent still retries.
const RETRY_TIME: Duration = Duration::from_secs(600);

/// The verdict on the latest order for a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It is as ordered.
    Healthy,
    /// It has been healthy without a break for the soak time of its assignment.
    Soaked,
    /// It has not become healthy, or is no longer.
    Failed,
    /// None of these yet.
    #[serde(other)]
    Starting,
}

/// Follows the status of one workload. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct Monitor {
    generation: Option<u64>,
    /// Since when it is healthy, and the time of its latest start then.
    healthy: Option<(Duration, i64)>,
    failing_since: Option<Duration>,
    was_healthy: bool,
    has_crashed: bool,
}

impl Monitor {
    /// Judges the present status.
    pub fn observe(&mut self, status: &WorkloadStatus, soak: Option<Duration>, now: Duration) -> Health {
        if self.generation != generation_of(status) {
            *self = Self { generation: generation_of(status), ..Self::default() };
        }
        let reason = status.metadata.get("reason").map_or("", String::as_str);
        let limits = Limits { soak: soak.unwrap_or(Duration::MAX), deadline: RETRY_TIME };
        if has_converged(status) && !has_given_up(status) && matches!(reason, "running" | "finished" | "stopped") {
            let same_run = self.healthy.filter(|(_, start)| *start == status.updated_at);
            let healthy_since = since(same_run.map(|(time, _)| time), now);
            let healthy = Some((healthy_since, status.updated_at));
            *self = Self { generation: self.generation, healthy, was_healthy: true, ..Self::default() };
            let is_soaked = limits.verdict(Observation::WellFor(now.saturating_sub(healthy_since))) == Verdict::Stable;
            return if is_soaked { Health::Soaked } else { Health::Healthy };
        }
        self.healthy = None;
        self.has_crashed |= self.was_healthy && matches!(reason, "restarting" | "unhealthy" | "crashed");
        self.failing_since = has_failed(status).then(|| since(self.failing_since, now));
        let failing = self.failing_since.map(|time| Observation::UnwellAfter(now.saturating_sub(time)));
        let is_stuck = failing.is_some_and(|failing| limits.verdict(failing) == Verdict::Missed);
        if has_given_up(status) || self.has_crashed || is_stuck { Health::Failed } else { Health::Starting }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::TRIAL_ENDS;
    use Health::{Failed, Healthy, Soaked, Starting};
    use peat_proto::agent::persys::agent::v1::ActualState;

    #[test]
    fn a_soak_needs_one_unbroken_run_and_only_a_crash_after_the_start_fails() {
        let mut monitor = Monitor::default();
        for (seconds, generation, start, reason, key, expected) in [
            (0, "1", 0, "restarting", TRIAL_ENDS, Starting),
            (10, "1", 5, "running", "", Healthy),
            (69, "1", 5, "running", "", Healthy),
            (70, "1", 5, "running", "", Soaked),
            (99, "1", 80, "running", "", Healthy),
            (100, "1", 100, "restarting", TRIAL_ENDS, Failed),
            (101, "1", 101, "running", TRIAL_ENDS, Failed),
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
