//! The state of a workload as the API shows it.

#[cfg(test)]
mod tests;

use crate::failure::Cause;
use crate::instance::{Instance, InstanceState, Observed};
use crate::plan::{Step, describe_exit, is_current, plan};
use crate::record::{Attempts, Desired, Record, Time};
use crate::secrets::without_output;
use crate::spec::Kind;
use buffa::Enumeration as _;
use buffa_types::google::protobuf::Timestamp;
use peat_proto::agent::persys::agent::v1::{self as proto, ActualState, DesiredState, WorkloadType};

/// The key in the metadata for the end of the [`Trial`](crate::instance::Trial), while it lasts.
pub const TRIAL_ENDS: &str = "trial_ends";
/// The key for [`Record::pull_failure`].
pub const PULL_FAILURE: &str = "pull_failure";
const CRASH_LOOP: &str = "crash_loop";

/// An order fails after so many restarts. Docker's back-off stretches them over at least 25 seconds, in which a
/// service may wait for its database by crashing.
const MAX_RESTARTS: u32 = 8;

/// What the runtime last reported about a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The latest answer of the runtime, or `Unknown` before the first one.
    pub latest: Observed,
    /// When it answered.
    pub at: Time,
    /// Why the runtime is unreachable, if it is.
    pub outage: Option<String>,
}

impl Default for Observation {
    fn default() -> Self {
        let reason = "the agent has not asked it yet".to_owned();
        Self { latest: Observed::Unknown { reason: reason.clone() }, at: Time::default(), outage: Some(reason) }
    }
}

impl Observation {
    /// Records a new observation.
    pub fn update(&mut self, observed: Observed, now: Time) {
        match observed {
            Observed::Unknown { reason } => self.outage = Some(reason),
            latest => *self = Self { latest, at: now, outage: None },
        }
    }

    fn instance(&self) -> Option<&Instance> {
        match &self.latest {
            Observed::Present(instance) => Some(instance),
            Observed::Unknown { .. } | Observed::Absent => None,
        }
    }
}

/// The state of a workload, without its usage. `activity` is the step in progress.
pub fn status(record: &Record, observation: &Observation, activity: Option<&Step>, now: Time) -> proto::WorkloadStatus {
    let observed = match &observation.outage {
        Some(reason) if activity.is_none() => &Observed::Unknown { reason: reason.clone() },
        _ => &observation.latest,
    };
    let step = activity.cloned().unwrap_or_else(|| plan(record, observed, now));
    let summary = summarize(record, observed, &step, now);
    let instance = observation.instance();
    let desired = match record.intent.desired {
        Desired::Running => DesiredState::Running,
        Desired::Stopped | Desired::Deleted => DesiredState::Stopped,
    };
    let mut status = proto::WorkloadStatus {
        id: record.id.to_string(),
        r#type: WorkloadType::from(record.intent.spec.kind()).into(),
        revision_id: instance.map(|instance| revision(record, instance).to_owned()).unwrap_or_default(),
        desired_state: desired.into(),
        actual_state: summary.state.into(),
        created_at: record.created_at.seconds(),
        updated_at: record.updated_at.seconds().max(instance.map_or(0, |instance| instance.started_at)),
        metadata: instance.map(|instance| instance.details.clone().into_iter().collect()).unwrap_or_default(),
        ..proto::WorkloadStatus::default()
    };

    let mut set = |key: &str, value: String| _ = status.metadata.insert(key.to_owned(), value);
    set("reason", summary.reason.to_owned());
    set("generation", record.intent.generation.to_string());
    set("spec_hash", record.hash.to_string());
    if record.is_scheduled {
        set("owner", "scheduler".to_owned());
    }
    if let Some(failure) = &record.pull_failure {
        set(PULL_FAILURE, failure.clone());
    }
    if let Some(generation) = record.applied_generation {
        set("spec_generation", generation.to_string());
    }
    if !instance.is_some_and(|instance| is_current(record, instance)) && record.intent.desired != Desired::Deleted {
        set("target_revision", record.intent.revision.clone());
    }
    if summary.state == ActualState::Pending {
        set("pending_since", rfc3339(status.updated_at));
    }
    if summary.state == ActualState::Unknown && observation.at > Time::default() {
        let latest = summarize(record, &observation.latest, &plan(record, &observation.latest, now), now);
        set("last_known_state", latest.state.proto_name().to_owned());
        set("observed_at", rfc3339(observation.at.seconds()));
    }
    if let Some(InstanceState::Exited { restarts, .. }) = instance.map(|instance| &instance.state) {
        set("restarts", restarts.to_string());
    }
    let should_run = |instance: &&Instance| record.intent.desired == Desired::Running && is_current(record, instance);
    if let Some(Instance { trial, state, .. }) = instance.filter(should_run).filter(|_| matches!(step, Step::Wait(_))) {
        let end = trial.end(now).filter(|_| summary.state == ActualState::Running);
        end.into_iter().for_each(|end| set(TRIAL_ENDS, rfc3339(end.seconds())));
        let is_retried = matches!(state, InstanceState::Exited { .. }) && summary.state == ActualState::Pending;
        if trial.restarts >= MAX_RESTARTS && (end.is_some() || is_retried) && !record.must_restart {
            set(CRASH_LOOP, true.to_string());
        }
    }
    let attempts = &record.attempts;
    let is_steady = matches!(summary.state, ActualState::Running | ActualState::Stopped) && !attempts.is_permanent();
    if !(is_steady && attempts.has_expired(now)) {
        failure_metadata(attempts, &step).into_iter().for_each(|(key, value)| set(key, value));
    }
    status.message = summary.message;
    status
}

/// See [`Record::is_scheduled`].
pub fn is_scheduled(status: &proto::WorkloadStatus) -> bool {
    status.metadata.contains_key("owner")
}

/// The generation of the latest order for a workload.
pub fn generation_of(status: &proto::WorkloadStatus) -> Option<u64> {
    status.metadata.get("generation")?.parse().ok()
}

/// The generation of the latest apply or delete for a workload.
pub(crate) fn spec_generation_of(status: &proto::WorkloadStatus) -> Option<u64> {
    status.metadata.get("spec_generation").map_or_else(|| generation_of(status), |text| text.parse().ok())
}

/// Whether a workload has reached the state and revision of its latest order, and has stayed up.
pub fn has_converged(status: &proto::WorkloadStatus) -> bool {
    let is_steady = status.actual_state == ActualState::Running || status.actual_state == ActualState::Stopped;
    is_steady && !["target_revision", TRIAL_ENDS].iter().any(|key| status.metadata.contains_key(*key))
}

/// Whether the latest order has failed, even if an old revision runs in its place.
pub fn has_given_up(status: &proto::WorkloadStatus) -> bool {
    let is_rolled_back = ["retry_terminal", "target_revision"].iter().all(|key| status.metadata.contains_key(*key));
    status.actual_state == ActualState::Failed
        || status.metadata.contains_key(CRASH_LOOP)
        || is_rolled_back && status.actual_state == ActualState::Running
}

/// Whether an attempt to execute the latest order has failed.
pub fn has_failed(status: &proto::WorkloadStatus) -> bool {
    let is_retrying = !has_converged(status) && status.metadata.contains_key("retry_attempts");
    is_retrying || status.actual_state == ActualState::Failed
}

/// The last failure and the next attempt, under the keys that dashboards read.
fn failure_metadata(attempts: &Attempts, step: &Step) -> Vec<(&'static str, String)> {
    let Some(failure) = &attempts.last else { return Vec::new() };
    let mut metadata = vec![
        ("retry_attempts", attempts.count.to_string()),
        ("failure_reason", failure.cause.to_string()),
        ("failure_message", failure.message.clone()),
        ("last_error", failure.message.clone()),
    ];
    if attempts.is_permanent() {
        metadata.push(("retry_terminal", true.to_string()));
    }
    if let Step::Wait(Some(time)) = step {
        metadata.push(("next_retry_time", rfc3339(time.seconds())));
    }
    metadata
}

/// The revision of an instance. A newer revision with the same spec counts as deployed.
fn revision<'a>(record: &'a Record, instance: &'a Instance) -> &'a str {
    if is_current(record, instance) { &record.intent.revision } else { &instance.revision }
}

fn rfc3339(seconds: i64) -> String {
    let time = serde_json::to_value(Timestamp { seconds, ..Timestamp::default() }).unwrap_or_default();
    time.as_str().unwrap_or_default().to_owned()
}

/// The state of a workload, with a reason for programs and a message for people.
struct Summary {
    state: ActualState,
    reason: &'static str,
    message: String,
}

impl Summary {
    fn new(state: ActualState, reason: &'static str, message: impl Into<String>) -> Self {
        Self { state, reason, message: message.into() }
    }
}

/// `step` is the step in progress, or else the next one.
fn summarize(record: &Record, observed: &Observed, step: &Step, now: Time) -> Summary {
    let (kind, target) = (record.intent.spec.kind(), &record.intent.revision);
    let is_retried = match step {
        Step::Deploy { .. } => {
            return Summary::new(ActualState::Pending, "deploying", format!("revision {target} is being deployed"));
        }
        Step::Start { .. } | Step::Restore { .. } => {
            return Summary::new(ActualState::Pending, "starting", "it is being started");
        }
        Step::Stop => return Summary::new(ActualState::Pending, "stopping", "it is being stopped"),
        Step::Remove | Step::Tombstone => return Summary::new(ActualState::Pending, "removing", "it is being removed"),
        Step::Wait(time) => time.is_some(),
    };
    let instance = match observed {
        Observed::Unknown { reason } => {
            return Summary::new(ActualState::Unknown, "unreachable", format!("the runtime does not answer: {reason}"));
        }
        Observed::Present(instance) if record.intent.desired != Desired::Deleted => instance,
        Observed::Absent | Observed::Present(_) => return blocked(record, is_retried),
    };
    match (&instance.state, record.intent.desired == Desired::Running) {
        (InstanceState::Removing, _) => Summary::new(ActualState::Pending, "removing", "somebody is removing it"),
        (InstanceState::Exited { code, reason, .. }, false) => {
            Summary::new(ActualState::Stopped, "stopped", describe_exit(*code, reason))
        }
        (_, false) => blocked(record, is_retried),
        (InstanceState::Exited { .. }, true) if is_retried || record.attempts.is_permanent() => {
            let summary = blocked(record, is_retried);
            // Docker itself restarts the services of a project. If it has given up, report a failure even while retrying.
            let has_failed = kind == Kind::Compose && summary.reason == Cause::Crashed.name();
            if has_failed { Summary { state: ActualState::Failed, ..summary } } else { summary }
        }
        (InstanceState::Exited { code: 0, reason, .. }, true) => {
            Summary::new(ActualState::Stopped, "finished", describe_exit(0, reason))
        }
        (InstanceState::Exited { code, reason, .. }, true) => {
            Summary::new(ActualState::Failed, Cause::Crashed.name(), describe_exit(*code, reason))
        }
        (InstanceState::Starting, true) => Summary::new(ActualState::Pending, "starting", "it is starting"),
        (_, true) if !is_current(record, instance) => {
            let failure = blocked(record, is_retried).message;
            let change = if instance.revision == *target { "the pull" } else { target };
            let message = format!("revision {} goes on, because {change} failed: {failure}", instance.revision);
            Summary::new(ActualState::Running, "rolled_back", message)
        }
        // Some of its services run, and the others do not.
        (InstanceState::Running, true) if kind == Kind::Compose && !instance.drift.is_empty() => {
            blocked(record, is_retried)
        }
        (InstanceState::Running, true) if instance.trial.restarts > 0 && instance.trial.end(now).is_some() => {
            let last = record.attempts.last.as_ref().map(|failure| format!("; last failure: {failure}"));
            let message =
                format!("it has been restarted {} times{}", instance.trial.restarts, last.unwrap_or_default());
            Summary::new(ActualState::Running, "restarting", message)
        }
        (InstanceState::Unhealthy(reason), true) => Summary::new(
            ActualState::Running,
            "unhealthy",
            format!("its health check fails{}{reason}", if without_output(reason).is_empty() { "" } else { ": " }),
        ),
        (InstanceState::Paused, true) => Summary::new(ActualState::Running, "paused", "somebody paused it"),
        (InstanceState::Running, true) => Summary::new(ActualState::Running, "running", "it runs"),
    }
}

/// The state of a workload that is not as ordered because a step has failed.
fn blocked(record: &Record, is_retried: bool) -> Summary {
    let state = if is_retried { ActualState::Pending } else { ActualState::Failed };
    let failure = record.attempts.last.as_ref();
    let message = failure.map(ToString::to_string).unwrap_or_default();
    Summary::new(state, failure.map_or("waiting", |failure| failure.cause.name()), message)
}
