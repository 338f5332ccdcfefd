//! The trial of a new revision of Peat itself. Its JSON is a stored format, which agents and guards of all releases share.

use crate::record::Time;
use peat_waves::health::{Limits, Observation, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A service that systemd has restarted this many times does not work.
const MAX_RESTARTS: u32 = 3;

/// The step of a trial. It is the name of the trial's file, so that a step needs no free disk space.
///
/// The agent confirms a trial by removing the file in [`Self::Switched`], and the guard gives it up by renaming that
/// file. Only one of them can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The revision is on disk, and nothing has changed yet.
    Requested,
    /// The services run the new revision, or are about to.
    Switched,
    /// They return to the previous one.
    Reverting,
    /// They have returned.
    Failed,
}

impl Step {
    /// In their order.
    pub const ALL: [Self; 4] = [Self::Requested, Self::Switched, Self::Reverting, Self::Failed];

    /// The name of the file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::Switched => "switched",
            Self::Reverting => "reverting",
            Self::Failed => "failed",
        }
    }
}

/// One attempt to switch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SwitchAttempt {
    /// The directory of the new revision: the hash of its spec.
    pub revision: String,
    /// That of the previous one. None: the packages.
    pub previous: Option<String>,
    /// The [`Record::updated_at`](crate::record::Record::updated_at) of the order. Only a newer order tries again.
    pub ordered_at: Time,
    /// The time that the guard waits for a confirmation.
    pub deadline_seconds: u32,
    /// What did not work before the switch either, such as a runtime.
    pub faults: BTreeSet<String>,
}

/// What systemd reports about a service.
#[derive(Debug, Clone, Copy, Default)]
pub struct Service<'a> {
    /// Its unit.
    pub name: &'a str,
    /// Whether it has ended with an error, and systemd does not start it again.
    pub has_failed: bool,
    /// Its automatic restarts since the last switch, boot or start by hand.
    pub restarts: u32,
    /// Whether it has last exited because of an invalid setting, which its unit takes for final.
    pub has_bad_settings: bool,
}

impl Service<'_> {
    /// Whether it has failed by itself. A service also fails if a person stops it and it takes too long.
    pub const fn is_given_up(&self) -> bool {
        self.has_failed && (self.has_bad_settings || self.restarts >= MAX_RESTARTS)
    }
}

impl SwitchAttempt {
    /// Why the guard switches back, if it does. `elapsed` is the time since the switch, by a monotonic clock.
    pub fn failure(&self, services: &[Service<'_>], elapsed: Duration) -> Option<String> {
        if let Some(service) = services.iter().find(|service| service.has_failed || service.restarts >= MAX_RESTARTS) {
            return Some(format!("{} does not stay up", service.name));
        }
        let seconds = self.deadline_seconds;
        // The answer of headquarters ends the trial, so it has no soak time.
        let verdict = Limits::from_secs(0, seconds.into()).verdict(Observation::UnwellAfter(elapsed));
        (verdict == Verdict::Missed).then(|| format!("it was not confirmed within {seconds} s"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_fails_at_its_deadline_or_when_a_service_keeps_ending() {
        let attempt = SwitchAttempt { deadline_seconds: 60, ..SwitchAttempt::default() };
        let failure = |(has_failed, restarts, seconds)| {
            attempt
                .failure(&[Service { has_failed, restarts, ..Service::default() }], Duration::from_secs(seconds))
                .is_some()
        };
        assert_eq!(
            [(false, 2, 59), (false, 3, 0), (true, 0, 0), (false, 0, 60)].map(failure),
            [false, true, true, true]
        );
    }
}
