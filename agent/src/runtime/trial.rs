//! The trial of a new revision: its containers must stay up for a time, and pass their health checks.

use bollard::models::{ContainerInspectResponse, ContainerStateStatusEnum as Status, HealthStatusEnum as Health};
use bollard::query_parameters::EventsOptions;
use futures::StreamExt as _;
use std::time::Duration;

/// The pause between two inspections.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);

/// How much longer than the trial a health check may take to pass for the first time.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(600);

const RESTARTED: &str = "exited and was restarted";

/// What an inspection shows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Open,
    /// With the reason, such as `ended with exit code 1`.
    Failed(String),
}

/// Judges a container of a trial that lasts for `length`.
///
/// `elapsed` must be taken before the inspection, whose answer may be old on a busy machine. `restarts`: how often Docker
/// had restarted the container before the trial. `is_job`: whether it may end with success.
pub(super) fn judge(
    container: &ContainerInspectResponse,
    is_job: bool,
    restarts: i64,
    elapsed: Duration,
    length: Duration,
) -> Verdict {
    let state = container.state.clone().unwrap_or_default();
    let (code, health) = (state.exit_code.unwrap_or_default(), state.health.and_then(|health| health.status));
    let failed = |reason: &str| Verdict::Failed(reason.to_owned());
    match (state.status, health) {
        (None | Some(Status::REMOVING), _) => failed("was removed"),
        (Some(Status::EXITED), _) if code == 0 && is_job => Verdict::Passed,
        (Some(Status::EXITED | Status::DEAD | Status::RESTARTING | Status::CREATED), _) => {
            let cause = if state.oom_killed == Some(true) { " (out of memory)" } else { "" };
            Verdict::Failed(format!("ended with exit code {code}{cause}"))
        }
        _ if container.restart_count.unwrap_or_default() > restarts => failed(RESTARTED),
        (_, Some(Health::UNHEALTHY)) => failed("is unhealthy"),
        (_, Some(Health::STARTING)) if elapsed >= length.saturating_add(HEALTH_TIMEOUT) => failed("is not healthy yet"),
        (_, Some(Health::STARTING)) => Verdict::Open,
        _ if elapsed < length => Verdict::Open,
        _ => Verdict::Passed,
    }
}

/// How often Docker has restarted a container since somebody started it.
pub(super) fn restarts(container: &ContainerInspectResponse) -> u32 {
    container.restart_count.and_then(|count| count.try_into().ok()).unwrap_or_default()
}

/// Whether a container with a status such as `Up 3 hours` has been in its state for an hour or longer.
pub(super) fn is_settled(status: &str) -> bool {
    ["hour", "day", "week", "month", "year"].iter().any(|unit| status.contains(unit))
}

/// Adds the exit code to the reason of a verdict. Once Docker has restarted a container, only its events have that.
pub(super) async fn explain(docker: &bollard::Docker, container: &str, reason: String) -> String {
    if reason != RESTARTED {
        return reason;
    }
    let filters =
        [("container", container), ("event", "die")].map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
    let options = EventsOptions { since: Some("1".to_owned()), until: None, filters: Some(filters.into()) };
    let event = tokio::time::timeout(Duration::from_secs(5), docker.events(Some(options)).next()).await;
    let code = event.ok().flatten().and_then(|event| event.ok()?.actor?.attributes?.remove("exitCode"));
    code.map_or(reason, |code| format!("ended with exit code {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_passes_by_staying_up_and_being_healthy() {
        let failed = |reason: &str| Verdict::Failed(reason.to_owned());
        for (status, health, restarts, seconds, expected) in [
            ("running", "none", 0, 14, Verdict::Open),
            ("running", "none", 0, 15, Verdict::Passed),
            ("running", "healthy", 0, 14, Verdict::Open),
            ("running", "starting", 0, 600, Verdict::Open),
            ("running", "starting", 0, 615, failed("is not healthy yet")),
            ("running", "unhealthy", 0, 1, failed("is unhealthy")),
            ("running", "none", 1, 15, failed("exited and was restarted")),
            ("restarting", "none", 1, 1, failed("ended with exit code 0")),
        ] {
            let container =
                json!({ "RestartCount": restarts, "State": { "Status": status, "Health": { "Status": health } } });
            let verdict = judge(
                &serde_json::from_value(container).unwrap(),
                false,
                0,
                Duration::from_secs(seconds),
                Duration::from_secs(15),
            );
            assert_eq!(verdict, expected, "{status}, {health} after {seconds} s");
        }
    }
}
