//! The state of a workload as the API shows it.

pub mod stability;
#[cfg(test)]
mod tests;

use crate::failure::Cause;
use crate::instance::{Instance, InstanceState, Observed};
use crate::plan::{Step, describe_exit, is_current, plan};
use crate::record::{Attempts, Desired, Record, Time};
use crate::spec::Kind;
use buffa::Enumeration as _;
use buffa_types::google::protobuf::Timestamp;
use peat_proto::agent::persys::agent::v1::{self as proto, ActualState, DesiredState, WorkloadType};
use stability::{Unstable, Verdict, describe_unhealthy};

/// The key in the metadata for the time at which an instance that runs will be stable.
pub const HEALTH_CHECK_PERIOD_ENDS: &str = "trial_ends";
/// The key for [`Record::follows_deployment`].
pub const FOLLOWS_DEPLOYMENT: &str = "follows_deployment";
/// The key for [`Record::pull_failure`].
pub const PULL_FAILURE: &str = "pull_failure";
/// The key that marks a missed deadline, whatever the cause. Commands of earlier releases know it by this name.
const CRASH_LOOP: &str = "crash_loop";

/// What the runtime last reported about a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The latest answer of the runtime, or `Unknown` before the first one.
    pub latest: Observed,
    /// When it answered.
    pub at: Time,
    /// Why the runtime is unreachable, if it is.
    pub outage: Option<String>,
    /// See [`Self::track`].
    unstable: Option<Unstable>,
}

impl Default for Observation {
    fn default() -> Self {
        let reason = "the agent has not asked it yet".to_owned();
        Self {
            latest: Observed::Unknown { reason: reason.clone() },
            at: Time::default(),
            outage: Some(reason),
            unstable: None,
        }
    }
}

impl Observation {
    /// Records a new observation.
    pub fn update(&mut self, observed: Observed, now: Time) {
        match observed {
            Observed::Unknown { reason } => self.outage = Some(reason),
            latest => (self.latest, self.at, self.outage) = (latest, now, None),
        }
    }

    /// Adds the latest observation to the history by which [`stability`] judges the instance. Returns when the status
    /// changes without a further observation.
    pub fn track(&mut self, record: &Record, now: Time) -> Option<Time> {
        self.unstable = self.unstable_now(record, now);
        self.unstable.as_ref().map(Unstable::due_at).filter(|time| *time > now)
    }

    fn unstable_now(&self, record: &Record, now: Time) -> Option<Unstable> {
        Unstable::after(self.unstable.as_ref(), record, self.instance()?, now)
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
    let instance = observation.instance();
    let unstable = match activity {
        // The observation is from before the step.
        Some(_) => observation.unstable.clone().filter(|unstable| unstable.ordered_at == record.updated_at),
        None if observation.outage.is_some() => None,
        None => observation.unstable_now(record, now),
    };
    let is_late = unstable.as_ref().is_some_and(|it| it.history.verdict(&it.rule, now) == Verdict::Missed);
    let mut summary = summarize(record, observed, &step);
    if let Some((unstable, instance)) = unstable.as_ref().zip(instance) {
        summary = while_unstable(summary, record, unstable, instance.health_check_period.restarts, is_late);
    }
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
    if record.follows_deployment {
        set(FOLLOWS_DEPLOYMENT, true.to_string());
    }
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
        let latest = summarize(record, &observation.latest, &plan(record, &observation.latest, now));
        set("last_known_state", latest.state.proto_name().to_owned());
        set("observed_at", rfc3339(observation.at.seconds()));
    }
    if let Some(InstanceState::Exited { restarts, .. }) = instance.map(|instance| &instance.state) {
        set("restarts", restarts.to_string());
    }
    let is_up = instance.is_some_and(|instance| instance.state == InstanceState::Running);
    if is_up
        && summary.state == ActualState::Running
        && let Some(unstable) = unstable
    {
        set(HEALTH_CHECK_PERIOD_ENDS, rfc3339(unstable.due_at().seconds()));
    }
    if is_late {
        set(CRASH_LOOP, true.to_string());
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

/// Whether a workload has reached the state and revision of its latest order, and is stable.
pub fn has_converged(status: &proto::WorkloadStatus) -> bool {
    let is_steady = status.actual_state == ActualState::Running || status.actual_state == ActualState::Stopped;
    let is_unwell =
        status.metadata.get("reason").is_some_and(|reason| ["unhealthy", "paused"].contains(&reason.as_str()));
    is_steady
        && !is_unwell
        && !["target_revision", HEALTH_CHECK_PERIOD_ENDS].iter().any(|key| status.metadata.contains_key(*key))
}

/// Whether the latest order has failed, even if an old revision runs in its place.
pub fn has_given_up(status: &proto::WorkloadStatus) -> bool {
    let is_rolled_back = ["retry_terminal", "target_revision"].iter().all(|key| status.metadata.contains_key(*key));
    // The old revision may be down too.
    let shows_failure = status.actual_state == ActualState::Running
        || status.metadata.get("reason") == status.metadata.get("failure_reason");
    status.actual_state == ActualState::Failed
        || status.metadata.contains_key(CRASH_LOOP)
        || is_rolled_back && shows_failure
}

/// Whether an attempt to execute the latest order has failed.
pub fn has_failed(status: &proto::WorkloadStatus) -> bool {
    let is_retrying = !has_converged(status) && status.metadata.contains_key("retry_attempts");
    is_retrying || has_given_up(status)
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

/// Shows the failures of an instance until it is stable again. `is_late`: it has missed its deadline.
fn while_unstable(mut summary: Summary, record: &Record, unstable: &Unstable, restarts: u32, is_late: bool) -> Summary {
    let recorded = || record.attempts.last.as_ref().map(ToString::to_string);
    let (reason, failure) = unstable.failure.clone().unzip();
    let last = failure.or_else(recorded).map(|failure| format!("; last failure: {failure}")).unwrap_or_default();
    // A start has no effect while Docker waits to restart the container, which counts as an internal failure.
    let is_restarted = restarts > 0 && summary.reason == Cause::Internal.name();
    if is_restarted || matches!(summary.reason, "running" | "starting") && (restarts > 0 || reason.is_some()) {
        summary.reason = reason.unwrap_or("restarting");
        summary.message = match restarts {
            0 => format!("it is not stable yet{last}"),
            _ => format!("it has been restarted {restarts} times{last}"),
        };
    }
    if is_late {
        summary.message = format!("it did not become stable before its deadline{last}");
        if record.intent.spec.kind() == Kind::Compose && summary.reason == Cause::Crashed.name() {
            summary.state = ActualState::Failed;
        }
    }
    summary
}

/// `step` is the step in progress, or else the next one.
fn summarize(record: &Record, observed: &Observed, step: &Step) -> Summary {
    let kind = record.intent.spec.kind();
    let target = &record.intent.revision;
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
            blocked(record, is_retried)
        }
        (InstanceState::Exited { code: 0, reason, .. }, true) => {
            Summary::new(ActualState::Stopped, "finished", describe_exit(0, reason))
        }
        (InstanceState::Exited { code, reason, .. }, true) => {
            Summary::new(ActualState::Failed, Cause::Crashed.name(), describe_exit(*code, reason))
        }
        (_, true)
            if kind == Kind::Compose
                && is_current(record, instance)
                && !instance.drift.is_empty()
                && record.attempts.is_permanent() =>
        {
            blocked(record, is_retried)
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
        (InstanceState::Unhealthy(reason), true) => {
            Summary::new(ActualState::Running, "unhealthy", describe_unhealthy(reason))
        }
        (InstanceState::Paused, true) => {
            Summary::new(ActualState::Running, "paused", instance.stall().unwrap_or("somebody paused it"))
        }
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
