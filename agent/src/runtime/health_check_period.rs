//! The health check period of an update: watches its containers until they are stable, or have missed the deadline.
//!
//! A container is *stable* once it has been up and healthy for a set time. It may fail and restart before that, but
//! only until the *deadline*. Both times are in the `Rule` (`agent/core/src/status/stability.rs`).

use super::client::{Client, start_of};
use bollard::models::{ContainerInspectResponse, ContainerStateStatusEnum as Status, HealthStatusEnum as Health};
use peat_agent_core::failure::Failure;
use peat_agent_core::record::Time;
use peat_agent_core::status::stability::{Condition, History, Rule, Verdict};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two inspections.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);

/// How long the agent waits before it restarts a container that has exited and that Docker does not restart.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A container to watch.
#[derive(Debug, Default)]
pub(super) struct Subject {
    pub(super) id: String,
    /// The name of the container in messages, such as `service web`.
    pub(super) title: String,
    /// Whether the container is a *job*, which runs to completion. An exit with code 0 then counts as success.
    pub(super) is_job: bool,
    /// Whether the agent must not start the container again after it has exited. Docker may still restart it.
    pub(super) runs_once: bool,
}

/// A container that has failed.
#[derive(Debug)]
pub(super) struct Missed {
    /// The message for the user, such as `service web ended with exit code 1`.
    pub(super) reason: String,
    pub(super) container: ContainerInspectResponse,
}

/// What an inspection shows.
#[derive(Debug, PartialEq, Eq)]
enum Inspection {
    /// A job has succeeded.
    Done,
    Up(Condition),
    /// The container is unhealthy, or Docker is restarting it. The text is the reason.
    Failing(String),
    /// The container is down, and Docker does not restart it. The text is the reason.
    Ended(String),
}

fn classify(container: &ContainerInspectResponse, is_job: bool) -> Inspection {
    let state = container.state.clone().unwrap_or_default();
    let code = state.exit_code.unwrap_or_default();
    let health = state.health.and_then(|health| health.status);
    let exit =
        format!("ended with exit code {code}{}", if state.oom_killed == Some(true) { " (out of memory)" } else { "" });
    match (state.status, health) {
        (None | Some(Status::REMOVING), _) => Inspection::Ended("was removed".to_owned()),
        (Some(Status::EXITED), _) if code == 0 && is_job => Inspection::Done,
        (Some(Status::EXITED | Status::DEAD | Status::CREATED), _) => Inspection::Ended(exit),
        (Some(Status::RESTARTING), _) => Inspection::Failing(exit),
        (_, Some(Health::UNHEALTHY)) => Inspection::Failing("is unhealthy".to_owned()),
        (_, Some(Health::STARTING)) => Inspection::Up(Condition::Starting),
        _ => Inspection::Up(Condition::Well),
    }
}

/// What is known about one subject. Its times count from the first inspection, on a monotonic clock, so a jump of the
/// wall clock does not affect them.
#[derive(Default)]
struct Watched {
    history: Option<History>,
    run: Option<Run>,
    /// When the agent starts the container again, if it has ended.
    restart_at: Option<Instant>,
}

/// The latest start of a container.
#[derive(Clone, Copy)]
struct Run {
    /// Docker's time of the start. It serves only to tell one start from the next.
    id: Duration,
    first_seen_at: Time,
}

impl Watched {
    /// When the start with this id was first seen.
    fn observe_start(&mut self, id: Duration, now: Time) -> Time {
        let run = match self.run {
            Some(known) if known.id == id => known,
            Some(_) | None => Run { id, first_seen_at: now },
        };
        self.run = Some(run);
        run.first_seen_at
    }

    /// Whether the agent should start the container again now. A revision is allowed to fail several times before its
    /// deadline, so the agent restarts a container that Docker does not.
    fn is_restart_due(&mut self, has_ended: bool) -> bool {
        if !has_ended {
            self.restart_at = None;
            return false;
        }
        let restart_at = *self.restart_at.get_or_insert_with(|| Instant::now() + RESTART_DELAY);
        let is_due = restart_at <= Instant::now();
        if is_due {
            self.restart_at = None;
        }
        is_due
    }
}

/// Returns None once all subjects are stable at the same time, or else the first one that fails.
pub(super) async fn watch(client: &Client, subjects: &[Subject], rule: &Rule) -> Result<Option<Missed>, Failure> {
    let start = Instant::now();
    let mut now = Time(0);
    let mut all: Vec<_> = subjects.iter().map(|subject| (subject, Watched::default())).collect();
    loop {
        let mut is_stable = true;
        for (subject, watched) in &mut all {
            let container = client.inspect(&subject.id).await?.unwrap_or_default();
            let inspection = classify(&container, subject.is_job);
            let condition = match inspection {
                Inspection::Done => continue,
                Inspection::Up(condition) => condition,
                Inspection::Failing(_) | Inspection::Ended(_) => Condition::Down,
            };
            let started_at = watched.observe_start(start_of(&container), now);
            let history = History::after(watched.history, condition, started_at, now);
            watched.history = Some(history);
            let has_ended = matches!(inspection, Inspection::Ended(_));
            // A job must not run again, and a removed container cannot. Waiting for the deadline would change nothing.
            let is_final = has_ended && (subject.runs_once || container.id.is_none());
            let verdict = history.verdict(rule, now);
            if is_final || verdict == Verdict::Missed {
                let reason = match inspection {
                    Inspection::Failing(reason) | Inspection::Ended(reason) => reason,
                    // It is up now, but has restarted since the first inspection.
                    _ if started_at > Time(0) => last_exit(client, &subject.id).await,
                    _ => "did not become healthy before its deadline".to_owned(),
                };
                return Ok(Some(Missed { reason: format!("{} {reason}", subject.title), container }));
            }
            is_stable &= verdict == Verdict::Stable;
            if watched.is_restart_due(has_ended) {
                // An error can be ignored, because a container that stays down misses its deadline.
                let _ = client.start(&subject.id).await;
            }
        }
        if is_stable {
            return Ok(None);
        }
        sleep(INTERVAL).await;
        // The time is taken before the inspections. On a busy machine their answers may arrive late, and that delay
        // must not count as time for which a container was stable.
        now = Time(start.elapsed().as_millis().try_into().unwrap_or(u64::MAX));
    }
}

async fn last_exit(client: &Client, id: &str) -> String {
    let code = client.last_exit_code(id).await;
    code.map_or_else(|| "exited and was restarted".to_owned(), |code| format!("ended with exit code {code}"))
}

/// Whether a container with a status such as `Up 3 hours` has been in its state for so long that it is stable. Docker's
/// status is a text, so the unit of time stands in for the duration: hours or more count as long enough.
pub(super) fn is_settled(status: &str) -> bool {
    ["hour", "day", "week", "month", "year"].iter().any(|unit| status.contains(unit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_exit_is_final_only_if_docker_does_not_restart_the_container() {
        let exit = || "ended with exit code 0".to_owned();
        for (status, health, is_job, expected) in [
            ("running", "none", false, Inspection::Up(Condition::Well)),
            ("running", "starting", false, Inspection::Up(Condition::Starting)),
            ("running", "unhealthy", false, Inspection::Failing("is unhealthy".to_owned())),
            ("restarting", "unhealthy", true, Inspection::Failing(exit())),
            ("exited", "none", false, Inspection::Ended(exit())),
            ("exited", "none", true, Inspection::Done),
        ] {
            let container = json!({ "State": { "Status": status, "Health": { "Status": health } } });
            assert_eq!(classify(&serde_json::from_value(container).unwrap(), is_job), expected, "{status}, {health}");
        }
    }
}
