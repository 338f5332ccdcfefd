//! The rule by which a revision is healthy: it has been up and well for the stable time, and got there before a deadline.
//!
//! The runtimes judge an update by it, to roll that back. The status judges every instance that should run.

use crate::instance::{Instance, InstanceState};
use crate::plan::{describe_exit, is_current, restarts};
use crate::record::{Desired, Record, Time};
use crate::secrets::without_output;
use crate::spec::Stability;
use peat_waves::health::{Limits, Observation};
use std::time::Duration;

pub use peat_waves::health::Verdict;

/// By default, a revision may fail for this many stable times, but not for longer than [`MAX_GRACE`].
const GRACE_FACTOR: u64 = 9;
const MAX_GRACE: u64 = 60_000;

/// By default, the first result of a health check may take this much longer than the stable time.
const HEALTH_TIMEOUT: u64 = 600_000;

/// The times of one revision, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    stable: u64,
    /// How long after its first start it may be down or restart.
    grace: u64,
    /// How long after its first start a health check may have no result.
    health_timeout: u64,
}

impl Rule {
    /// `default` is the stable time of a spec that sets none. It yields to a deadline that it could not meet.
    pub fn new(times: Stability, default: Duration) -> Self {
        let [stable, deadline] = [times.stable_seconds, times.deadline_seconds].map(|it| u64::from(it) * 1000);
        let stable = if stable == 0 { default.as_millis().try_into().unwrap_or(u64::MAX) } else { stable };
        if deadline == 0 {
            let grace = stable.saturating_mul(GRACE_FACTOR).min(MAX_GRACE);
            return Self { stable, grace, health_timeout: stable.saturating_add(HEALTH_TIMEOUT) };
        }
        let stable = if stable < deadline { stable } else { deadline / 2 };
        Self { stable, grace: deadline - stable, health_timeout: deadline - stable }
    }

    /// How long after its first start a revision may be down or restart.
    pub const fn grace(&self) -> Duration {
        Duration::from_millis(self.grace)
    }

    /// How long after its first start its health check may go without a success.
    pub const fn health_timeout(&self) -> Duration {
        Duration::from_millis(self.health_timeout)
    }

    /// Takes off the time that a revision has been failing before its first observation.
    pub fn spend(&mut self, time: Duration) {
        self.grace = self.grace.saturating_sub(time.as_millis().try_into().unwrap_or(u64::MAX));
    }
}

/// The condition of a container or a project at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It is up, and passes its health checks.
    Well,
    /// It is up, and a health check has no result yet.
    Starting,
    /// It has exited, or a health check fails.
    Down,
}

/// The observations of a container or a project, as far as the rule needs them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct History {
    /// The first observation. The deadlines count from here.
    began_at: Time,
    /// The latest start.
    started_at: Time,
    condition: Condition,
    /// Since when it has had this condition without a restart.
    since: Time,
}

impl History {
    /// Adds an observation to the earlier ones. `started_at` is the latest start.
    pub fn after(earlier: Option<Self>, condition: Condition, started_at: Time, now: Time) -> Self {
        let condition_since = match earlier {
            None => started_at,
            Some(earlier) if earlier.condition == condition => earlier.since,
            Some(_) => now,
        };
        // A restart between two observations begins the stable time again, even if both show the same condition.
        let since = condition_since.max(started_at);
        let began_at = earlier.map_or(now, |earlier| earlier.began_at);
        Self { began_at, started_at, condition, since }
    }

    /// When the verdict changes at the latest, if the condition stays.
    pub const fn due_at(&self, rule: &Rule) -> Time {
        match self.condition {
            Condition::Well => self.since.plus(rule.stable),
            Condition::Starting => self.began_at.plus(rule.health_timeout),
            Condition::Down => self.began_at.plus(rule.grace),
        }
    }

    /// Applies the rule.
    pub fn verdict(&self, rule: &Rule, now: Time) -> Verdict {
        // A start in the future comes from a wrong clock.
        if self.condition == Condition::Well && self.since > now {
            return Verdict::Stable;
        }
        let elapsed = |start: Time| Duration::from_millis(now.0.saturating_sub(start.0));
        let (observation, deadline) = match self.condition {
            Condition::Well => (Observation::WellFor(elapsed(self.since)), rule.grace()),
            Condition::Starting => (Observation::UnwellAfter(elapsed(self.began_at)), rule.health_timeout()),
            Condition::Down => (Observation::UnwellAfter(elapsed(self.began_at)), rule.grace()),
        };
        // A container in a crash loop may be up at every observation, and would then never miss its deadline.
        let is_late =
            self.started_at > self.began_at.plus(rule.grace) || self.since > self.began_at.plus(rule.health_timeout);
        match (Limits { soak: Duration::from_millis(rule.stable), deadline }).verdict(observation) {
            Verdict::Open if is_late => Verdict::Missed,
            verdict => verdict,
        }
    }
}

/// An instance that should run and is not stable. Each order, and each failure of a stable instance, has a new deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unstable {
    /// The [`Record::updated_at`] of the order.
    pub(super) ordered_at: Time,
    pub(super) rule: Rule,
    pub(super) history: History,
    /// The `reason` and the message of its latest failure.
    pub(super) failure: Option<(&'static str, String)>,
}

impl Unstable {
    /// Adds an observation to the earlier ones. None if the instance is stable, or is not meant to stay up.
    pub(super) fn after(earlier: Option<&Self>, record: &Record, instance: &Instance, now: Time) -> Option<Self> {
        let Record { intent, .. } = record;
        let health_check_period = instance.health_check_period;
        let should_run = intent.desired == Desired::Running && is_current(record, instance) && !record.must_restart;
        let (condition, failure) = match &instance.state {
            _ if !should_run || health_check_period.length.is_zero() => return None,
            InstanceState::Running => (Condition::Well, None),
            InstanceState::Starting => (Condition::Starting, None),
            InstanceState::Unhealthy(reason) => (Condition::Down, Some(("unhealthy", describe_unhealthy(reason)))),
            InstanceState::Exited { code, reason, .. }
                if !record.attempts.must_start && restarts(&intent.spec, instance) =>
            {
                (Condition::Down, Some(("restarting", describe_exit(*code, reason))))
            }
            _ => return None,
        };
        let earlier = earlier.filter(|earlier| earlier.ordered_at == record.updated_at);
        let rule = Rule::new(intent.spec.stability(), health_check_period.length);
        let history = History::after(earlier.map(|it| it.history), condition, health_check_period.started_at, now);
        // Docker restarts a container within a tenth of a second at first, so no observation may have shown it down.
        let unobserved = health_check_period.last_exit_code.map(|code| ("restarting", describe_exit(code, "")));
        let failure = failure.or_else(|| earlier?.failure.clone()).or(unobserved);
        let unstable = Self { ordered_at: record.updated_at, rule, history, failure };
        (history.verdict(&rule, now) != Verdict::Stable).then_some(unstable)
    }

    /// See [`History::due_at`].
    pub(super) const fn due_at(&self) -> Time {
        self.history.due_at(&self.rule)
    }
}

/// Describes a failed health check for a status message.
pub(super) fn describe_unhealthy(reason: &str) -> String {
    format!("its health check fails{}{reason}", if without_output(reason).is_empty() { "" } else { ": " })
}

#[cfg(test)]
mod tests {
    use super::Condition::{Down, Starting, Well};
    use super::Verdict::{Missed, Open, Stable};
    use super::*;

    /// Each observation is a second, a condition, and the second of the latest start.
    fn verdict((stable_seconds, deadline_seconds): (u32, u32), seen: &[(u64, Condition, u64)], now: u64) -> Verdict {
        let rule = Rule::new(Stability { stable_seconds, deadline_seconds }, Duration::from_secs(15));
        let history = seen.iter().fold(None, |earlier, &(at, condition, started_at)| {
            Some(History::after(earlier, condition, Time(started_at * 1000), Time(at * 1000)))
        });
        history.unwrap().verdict(&rule, Time(now * 1000))
    }

    #[test]
    fn a_revision_must_be_well_for_the_stable_time_before_its_deadline() {
        for (times, seen, now, expected) in [
            ((0, 0), &[(0, Well, 0)][..], 14, Open),
            ((0, 0), &[(0, Well, 0)], 15, Stable),
            ((0, 0), &[(0, Down, 0)], 59, Open),
            ((0, 0), &[(0, Down, 0)], 60, Missed),
            ((2, 0), &[(0, Down, 0)], 18, Missed),
            ((0, 0), &[(0, Down, 0), (55, Well, 55)], 69, Open),
            ((0, 0), &[(0, Down, 0), (55, Well, 55)], 70, Stable),
            ((0, 0), &[(0, Well, 0), (14, Well, 14)], 28, Open),
            ((0, 0), &[(0, Down, 0), (61, Well, 61)], 62, Missed),
            ((0, 0), &[(0, Down, 0), (61, Well, 61)], 76, Stable),
            ((0, 0), &[(0, Well, 0), (10, Down, 0), (12, Well, 0)], 26, Open),
            ((0, 0), &[(0, Starting, 0), (614, Well, 0)], 628, Open),
            ((0, 0), &[(0, Starting, 0)], 615, Missed),
            ((5, 30), &[(0, Starting, 0)], 25, Missed),
            ((5, 300), &[(0, Down, 0)], 294, Open),
            ((0, 10), &[(0, Well, 0)], 5, Stable),
        ] {
            assert_eq!(verdict(times, seen, now), expected, "{times:?} {seen:?} at {now}");
        }
    }
}
