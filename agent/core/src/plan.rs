//! The next step for a workload: a pure function of what was ordered, what the runtime reports, and the time.
//!
//! The *instance* of a workload is what the runtime has created for it, such as a container. *Drift* is a change to the
//! instance that was made outside the agent, or that an interrupted update has left unfinished. A *job* is a container
//! that runs to completion.

#[cfg(test)]
pub(crate) mod tests;

use crate::failure::{Cause, Failure};
use crate::instance::{FAILED_JOB, Instance, InstanceState, Observed};
use crate::record::{Attempts, Desired, FailedRevision, Record, Time};
use crate::secrets::without_output;
use crate::spec::{Restart, Spec};
use peat_backoff::{Backoff, with_jitter};
use std::time::Duration;

/// The shortest and the longest back-off between failed steps, in milliseconds.
const MIN_DELAY: u64 = 250;
const MAX_DELAY: u64 = 5 * 60 * 1000;
const RETRY: Backoff = Backoff::new(Duration::from_millis(MIN_DELAY), Duration::from_millis(MAX_DELAY));

/// The back-off starts over after this many milliseconds without a failure.
const RESET_AFTER: u64 = 10 * 60 * 1000;

/// An instance that exits within this many seconds of its start is crash-looping. Docker uses the same limit.
const START_SECONDS: i64 = 10;

/// An unhealthy instance is restarted at the earliest this long after its start. The time doubles with each restart, so
/// that an instance that starts slowly eventually has enough time.
const UNHEALTHY_GRACE: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(960));

/// What to do next. Each step can be repeated: after a crash the agent observes and plans again.
///
/// `repairs` is the failure that a step repairs, such as drift or a crash soon after the start. Such a step counts as a
/// failed attempt even if it succeeds, so that a crash loop is repaired with exponential back-off.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "`repairs` is described above")]
pub enum Step {
    /// Wait until the runtime reports a change, a new order arrives, or this time has come.
    Wait(Option<Time>),
    /// Create the instance, or replace one that has another spec or has drifted.
    Deploy { repairs: Option<Failure> },
    /// Start the existing instance, restart one that is unhealthy, or resume one that the runtime has paused because a
    /// disk is full or has failed.
    Start { repairs: Option<Failure> },
    /// Run the old instance again after an attempt to update it has failed. If the instance is missing, deploy
    /// [`Record::fallback`].
    Restore { is_missing: bool },
    /// Stop the instance without removing it.
    Stop,
    /// Remove it, with the volumes that are deleted with their workload.
    Remove,
    /// Replace the record with a tombstone: the runtime has confirmed that the instance is gone.
    Tombstone,
}

/// The next step for a workload.
pub fn plan(record: &Record, observed: &Observed, now: Time) -> Step {
    let attempts = &record.attempts;
    let step = match next(record, observed, now) {
        step @ (Step::Wait(_) | Step::Tombstone) => step,
        step if attempts.is_due(now) => step,
        _ => Step::Wait(Some(attempts.retry_at)),
    };
    // Until a failing update succeeds, the old revision must run. Restoring it takes priority over the next attempt,
    // and has a back-off of its own.
    let restore_at = record.restores.retry_at;
    match (restore(record, observed), step) {
        (Some(restore), _) if record.restores.is_due(now) => restore,
        (Some(_), Step::Wait(time)) => Step::Wait(Some(time.map_or(restore_at, |time| time.min(restore_at)))),
        (_, step) => step,
    }
}

/// Returns the time of a job's previous start, if the caller must store it in [`Attempts::previous_started_at`] before
/// this step. The agent may be killed during the step. If it then finds a different start time, it knows that the job
/// has run and must not run again.
pub fn start_time_to_remember(record: &Record, observed: &Observed, step: &Step) -> Option<String> {
    let is_job = record.intent.spec.is_job();
    let starts = record.attempts.must_start && matches!(step, Step::Deploy { .. } | Step::Start { .. });
    let run = if let Observed::Present(instance) = observed { instance.run_id() } else { None };
    (is_job && starts && record.attempts.previous_started_at.is_none()).then(|| run.cloned().unwrap_or_default())
}

/// The next step, without regard to the back-off.
fn next(record: &Record, observed: &Observed, now: Time) -> Step {
    let desired = record.intent.desired;
    let instance = match observed {
        Observed::Unknown { .. } => return Step::Wait(None),
        Observed::Absent if desired == Desired::Deleted => return Step::Tombstone,
        Observed::Absent => return deploy(&record.attempts),
        Observed::Present(_) if desired == Desired::Deleted => return Step::Remove,
        Observed::Present(instance) => instance,
    };
    match &instance.state {
        InstanceState::Removing => Step::Wait(None),
        _ if desired == Desired::Stopped => ensure_stopped(record, instance),
        _ if !is_current(record, instance) => deploy(&record.attempts),
        // A restart is a stop, after which the next pass starts the instance.
        _ if record.must_restart => Step::Stop,
        _ => ensure_running(record, instance, now),
    }
}

/// Stops an instance, and then brings it to the record's spec, so that a later start runs the right revision.
fn ensure_stopped(record: &Record, instance: &Instance) -> Step {
    let has_exited = matches!(instance.state, InstanceState::Exited { .. });
    if !has_exited || !stays_stopped(record, instance) {
        return Step::Stop;
    }
    if is_current(record, instance) { Step::Wait(None) } else { deploy(&record.attempts) }
}

/// Whether an exited instance stays stopped. For a container or a Compose project, an exit does not prove that. Docker
/// restarts a container that has only crashed, and a project counts as exited although some of its services may still
/// run. So the function reads the copy of the record that the runtime keeps with the instance, as in a container's
/// labels. The desired state in that copy shows whether the agent has stopped the instance.
fn stays_stopped(record: &Record, instance: &Instance) -> bool {
    let has_own_restarts = matches!(record.intent.spec, Spec::Container(_) | Spec::Compose(_));
    let made_from = if has_own_restarts && instance.drift.is_empty() { instance.record.as_ref() } else { None };
    made_from.is_none_or(|made_from| made_from.intent.desired == Desired::Stopped)
}

/// Whether an instance was created from the record's spec, and from the images that it asks for.
pub fn is_current(record: &Record, instance: &Instance) -> bool {
    record.refresh.is_none()
        && instance.hash.as_ref().map_or(instance.revision == record.intent.revision, |hash| *hash == record.hash)
}

/// Deploys, except after a permanent failure: that needs a new order.
fn deploy(attempts: &Attempts) -> Step {
    if attempts.is_permanent() { Step::Wait(None) } else { Step::Deploy { repairs: None } }
}

/// Starts and repairs an instance that has the record's spec.
fn ensure_running(record: &Record, instance: &Instance, now: Time) -> Step {
    let attempts = &record.attempts;
    let crash = crash(instance);
    // A job whose start time has changed has run, even if the agent was killed before it recorded that. It must not
    // start again. The exception is a job with drift, because that drift comes from an interrupted update, which must
    // be finished.
    let has_run =
        attempts.previous_started_at.as_ref().zip(instance.run_id()).is_some_and(|(before, run)| before != run);
    let must_start = attempts.must_start && !(has_run && instance.drift.is_empty());
    if let Some(reason) = instance.stall() {
        return Step::Start { repairs: Some(Failure::new(Cause::NoSpace, reason)) };
    }
    let is_finished = crash.is_some() && !must_start && !restarts(&record.intent.spec, instance);
    if is_finished || attempts.is_permanent() || instance.state == InstanceState::Paused {
        return Step::Wait(None);
    }
    if !instance.drift.is_empty() {
        let failure = Failure::new(Cause::Drift, format!("changed at the runtime: {}", instance.drift));
        return Step::Deploy { repairs: if must_start { None } else { Some(failure) } };
    }
    let Some(crash) = crash else { return restart_if_unhealthy(record, instance, now) };
    // A crash counts as a failed attempt only if it comes within `START_SECONDS` of the start. The code measures up to
    // `now`, and not up to the crash. So the measured time begins at the end of the back-off at the earliest. Otherwise
    // the time that a crashed instance has spent waiting would count as uptime.
    let started_at = instance.started_at.max(attempts.retry_at.seconds());
    let was_stable = instance.started_at > 0 && now.seconds() >= started_at + START_SECONDS;
    Step::Start { repairs: if must_start || was_stable { None } else { Some(crash) } }
}

fn restart_if_unhealthy(record: &Record, instance: &Instance, now: Time) -> Step {
    let runs_once = matches!(&record.intent.spec, Spec::Container(container) if container.restart == Restart::No);
    if runs_once || !matches!(instance.state, InstanceState::Unhealthy(_)) {
        return Step::Wait(None);
    }
    let restarts = if record.attempts.has_expired(now) { 0 } else { record.attempts.count };
    let grace = UNHEALTHY_GRACE.delay_after(restarts).as_secs().cast_signed();
    let age = now.seconds().saturating_sub(instance.started_at);
    // A negative age comes from a wrong clock, so the agent does not wait in that case.
    if (0..grace).contains(&age) {
        return Step::Wait(Some(now.plus(((grace - age).unsigned_abs() * 1000).min(MAX_DELAY))));
    }
    Step::Start { repairs: Some(Failure::new(Cause::Crashed, "it was unhealthy, and was restarted")) }
}

/// The step that starts the old revision again, if an update has failed and the old revision is down.
fn restore(record: &Record, observed: &Observed) -> Option<Step> {
    // The agent restores only a workload that ran before the order and should still run, and only after a failed
    // attempt.
    if record.intent.desired != Desired::Running || !record.was_running || record.attempts.last.is_none() {
        return None;
    }
    let old = match observed {
        Observed::Absent => return record.fallback().map(|_| Step::Restore { is_missing: true }),
        Observed::Present(old) if !is_current(record, old) => old,
        _ => return None,
    };
    let made_from = old.record.as_ref().map_or(&record.intent, |record| &record.intent);
    let is_down = match old.state {
        InstanceState::Paused => old.stall().is_some(),
        InstanceState::Removing => false,
        // The agent starts the old instance if its restart policy asks for that. It also starts an instance that it has
        // stopped itself, as it does during an update, unless that is a job, which must not run twice.
        InstanceState::Exited { .. } => {
            restarts(&made_from.spec, old) || made_from.desired == Desired::Stopped && !made_from.spec.is_job()
        }
        // Some services of a Compose project may be down.
        _ => matches!(made_from.spec, Spec::Compose(_)) && !old.drift.is_empty(),
    };
    is_down.then_some(Step::Restore { is_missing: false })
}

/// Whether the restart policy asks to restart an exited instance.
pub(crate) fn restarts(spec: &Spec, instance: &Instance) -> bool {
    let InstanceState::Exited { code, restarts, .. } = instance.state else { return false };
    match spec {
        Spec::Container(container) => match container.restart {
            Restart::No => false,
            Restart::OnFailure { max_retries } => code != 0 && (max_retries == 0 || restarts < max_retries),
            Restart::Always | Restart::UnlessStopped => true,
        },
        // A project restarts after an error, unless the failed service must not run again (`FAILED_JOB`). It also
        // restarts if it has drift, such as a service that somebody has stopped or removed.
        Spec::Compose(_) => code != 0 && !instance.details.contains_key(FAILED_JOB) || !instance.drift.is_empty(),
        Spec::Vm(_) | Spec::System(_) => true,
    }
}

/// The failure of an instance that has ended.
fn crash(instance: &Instance) -> Option<Failure> {
    match &instance.state {
        InstanceState::Exited { code, reason, .. } => Some(Failure::new(Cause::Crashed, describe_exit(*code, reason))),
        _ => None,
    }
}

/// Describes an exit for a status message.
pub(crate) fn describe_exit(code: i64, reason: &str) -> String {
    let separator = if without_output(reason).is_empty() { "" } else { ": " };
    format!("ended with exit code {code}{separator}{reason}")
}

impl Record {
    /// Gives up the pull that was ordered. The workload goes on with the images that the machine already has.
    pub fn abandon_pull(&mut self, failure: &Failure, now: Time) {
        self.refresh = None;
        self.pull_failure = Some(failure.to_string());
        self.attempts.retry_at = now.plus(MIN_DELAY);
    }

    /// Records the result of a step. `jitter` is a random number that varies the back-off.
    pub fn finish(&mut self, step: &Step, result: Result<(), Failure>, now: Time, jitter: u64) {
        match (step, result) {
            // A successful restore counts as an attempt too, so that a crash loop is restored with exponential
            // back-off.
            (Step::Restore { .. }, _) => self.restores.delay(now, jitter),
            (_, Err(mut failure)) => {
                let output = std::mem::take(&mut failure.output);
                if failure.is_final || !output.is_empty() {
                    let revision = self.intent.revision.clone();
                    let message = failure.message.clone();
                    self.failed = Some(FailedRevision { revision, at: now, message, output }.into());
                }
                self.attempts.failed(failure, now, jitter);
            }
            (_, Ok(())) => {
                self.attempts.succeeded(step, now, jitter);
                if matches!(step, Step::Deploy { .. }) {
                    self.refresh = None;
                    self.is_update = false;
                }
                self.must_restart &= *step != Step::Stop;
            }
        }
    }
}

impl Attempts {
    /// Records a failed step. `jitter` is a random number that varies the back-off.
    pub fn failed(&mut self, failure: Failure, now: Time, jitter: u64) {
        self.delay(now, jitter);
        // A crashed instance did start, so from now on its restart policy applies.
        self.must_start &= failure.cause != Cause::Crashed;
        self.last = Some(failure);
    }

    /// Counts an attempt, and sets the time of the next one.
    fn delay(&mut self, now: Time, jitter: u64) {
        if self.has_expired(now) {
            self.count = 0;
        }
        let delay = with_jitter(RETRY.delay_after(self.count), jitter);
        self.retry_at = now.plus(delay.as_millis() as u64);
        self.count = self.count.saturating_add(1);
    }

    /// Records a successful step.
    pub fn succeeded(&mut self, step: &Step, now: Time, jitter: u64) {
        match step {
            Step::Deploy { repairs: Some(failure) } | Step::Start { repairs: Some(failure) } => {
                self.failed(failure.clone(), now, jitter)
            }
            // A stop keeps a final failure. The stop may come from maintenance, and only a new order may clear such a
            // failure.
            Step::Stop => *self = Self { last: self.last.take().filter(|last| last.is_final), ..Self::default() },
            _ => *self = Self::default(),
        }
        // After the agent itself has stopped an instance, it must start it again whatever the restart policy says.
        self.must_start = *step == Step::Stop;
    }

    /// Whether the next attempt is due. A `retry_at` beyond the longest delay comes from a wrong clock, and is ignored.
    fn is_due(&self, now: Time) -> bool {
        now >= self.retry_at || self.retry_at > now.plus(MAX_DELAY)
    }

    /// Whether the last failure is old enough for the back-off to start over.
    pub(crate) fn has_expired(&self, now: Time) -> bool {
        now >= self.retry_at.plus(RESET_AFTER)
    }

    /// Whether the last failure is *permanent*, so that only a new order causes another attempt. That is the case if a
    /// retry would do harm (`is_final`), or cannot help, as with an invalid spec.
    pub(crate) fn is_permanent(&self) -> bool {
        self.last.as_ref().is_some_and(|failure| failure.is_final || failure.cause.is_permanent())
    }
}
