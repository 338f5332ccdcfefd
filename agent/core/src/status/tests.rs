use super::*;
use crate::failure::Failure;
use crate::id::WorkloadId;
use crate::instance::HealthCheckPeriod;
use crate::record::Intent;
use crate::spec::{Compose, Container, Restart, Spec, SpecHash, Vm};
use std::collections::BTreeMap;
use std::time::Duration;

const NOW: Time = Time(1_800_000_000_000);

fn container(restart: Restart) -> Spec {
    Spec::Container(Container { restart, ..Container::default() })
}

/// An order that was carried out an hour ago.
fn record(desired: Desired, spec: Spec) -> Record {
    let intent = Intent { desired, revision: "r2".to_owned(), generation: 7, spec };
    let mut record = Record::new(WorkloadId::parse("web").unwrap(), intent, Time(NOW.0 - 3_600_000));
    record.attempts.must_start = false;
    record
}

fn instance(record: &Record, state: InstanceState) -> Instance {
    let details = BTreeMap::from([("container.id".to_owned(), "abc".to_owned())]);
    Instance { started_at: NOW.seconds() - 60, details, ..crate::plan::tests::instance(record, state) }
}

fn old(instance: Instance) -> Instance {
    Instance { revision: "r1".to_owned(), hash: Some(SpecHash("old".to_owned())), ..instance }
}

fn exited(code: i64, reason: &str) -> InstanceState {
    InstanceState::Exited { code, reason: reason.to_owned(), restarts: 4 }
}

fn seen(latest: Observed) -> Observation {
    Observation { latest, at: NOW, outage: None, unstable: None }
}

/// State, reason, message and revision.
fn summary(record: &Record, observed: Observed, activity: Option<&Step>) -> String {
    let status = status(record, &seen(observed), activity, NOW);
    let state = status.actual_state.to_string();
    let state = state.trim_start_matches("ACTUAL_STATE_");
    format!("{state} {} [{}] {}", status.metadata["reason"], status.revision_id, status.message)
}

#[test]
fn each_state_of_an_instance_has_a_state_in_the_api() {
    use Desired::{Deleted, Running, Stopped};
    let always = || container(Restart::Always);
    let job = || container(Restart::No);
    for (desired, spec, state, expected) in [
        (Running, always(), InstanceState::Starting, "PENDING starting [r2] it is starting"),
        (Running, always(), InstanceState::Running, "RUNNING running [r2] it runs"),
        (Running, always(), InstanceState::Paused, "RUNNING paused [r2] somebody paused it"),
        (Running, always(), InstanceState::Removing, "PENDING removing [r2] somebody is removing it"),
        (Running, always(), exited(1, ""), "PENDING starting [r2] it is being started"),
        (Running, job(), exited(0, ""), "STOPPED finished [r2] ended with exit code 0"),
        (Running, job(), exited(1, "no config"), "FAILED crashed [r2] ended with exit code 1: no config"),
        (Running, Spec::Vm(Vm::default()), exited(0, ""), "PENDING starting [r2] it is being started"),
        (Stopped, always(), exited(137, ""), "STOPPED stopped [r2] ended with exit code 137"),
        (Stopped, always(), InstanceState::Running, "PENDING stopping [r2] it is being stopped"),
        (Deleted, always(), InstanceState::Running, "PENDING removing [r2] it is being removed"),
        (Deleted, always(), exited(0, ""), "PENDING removing [r2] it is being removed"),
    ] {
        let record = record(desired, spec);
        assert_eq!(summary(&record, Observed::Present(instance(&record, state)), None), expected);
    }
    let record = record(Running, always());
    let unhealthy =
        Instance { started_at: NOW.seconds(), ..instance(&record, InstanceState::Unhealthy("HTTP 500".to_owned())) };
    let expected = "RUNNING unhealthy [r2] its health check fails: HTTP 500";
    assert_eq!(summary(&record, Observed::Present(unhealthy), None), expected);
    assert_eq!(summary(&record, Observed::Absent, None), "PENDING deploying [] revision r2 is being deployed");
}

/// An instance with a stable time of 15 seconds, which has started this many seconds after [`NOW`].
fn in_health_check_period(record: &Record, state: InstanceState, start: u64, restarts: u32) -> Observed {
    let health_check_period = HealthCheckPeriod {
        started_at: NOW.plus(start * 1000),
        length: Duration::from_secs(15),
        restarts,
        last_exit_code: None,
    };
    Observed::Present(Instance { health_check_period, ..instance(record, state) })
}

#[test]
fn an_instance_shows_its_failures_until_it_is_stable_and_its_order_fails_at_the_deadline() {
    use InstanceState::{Running, Starting, Unhealthy};
    let (record, mut observation) = (record(Desired::Running, container(Restart::Always)), Observation::default());
    for (second, state, start, restarts, expected) in [
        (0, Running, 0, 0, ("running", false, false)),
        (1, exited(3, ""), 0, 1, ("restarting", false, false)),
        (50, Running, 50, 9, ("restarting", false, false)),
        (65, Running, 50, 9, ("running", true, false)),
        // The agent starts a container that was killed, which Docker does not count.
        (100, exited(137, ""), 50, 0, ("restarting", false, false)),
        (101, Starting, 101, 0, ("restarting", false, false)),
        (110, Running, 101, 0, ("restarting", false, false)),
        (125, Running, 101, 0, ("running", true, false)),
        (126, Unhealthy(String::new()), 101, 0, ("unhealthy", false, false)),
        (186, Unhealthy(String::new()), 101, 0, ("unhealthy", false, true)),
        (190, Running, 101, 0, ("unhealthy", false, false)),
        (191, exited(3, ""), 101, 1, ("restarting", false, true)),
        (192, Running, 192, 1, ("restarting", false, true)),
        (207, Running, 192, 1, ("running", true, false)),
        (208, Running, 999, 0, ("running", true, false)),
    ] {
        let now = NOW.plus(second * 1000);
        observation.update(in_health_check_period(&record, state, start, restarts), now);
        observation.track(&record, now);
        let step = matches!(observation.instance().unwrap().state, Unhealthy(_)).then_some(Step::Wait(None));
        let status = status(&record, &observation, step.as_ref(), now);
        let found = (status.metadata["reason"].as_str(), has_converged(&status), has_given_up(&status));
        assert_eq!(found, expected, "at {second} s: {}", status.message);
    }
}

#[test]
fn an_instance_that_was_never_seen_down_fails_with_its_exit_code() {
    let record = record(Desired::Running, container(Restart::Always));
    let mut observation = Observation::default();
    let late = NOW.plus(61_000);
    for (now, restarts, last_exit_code) in [(NOW, 0, None), (late, 5, Some(7))] {
        let health_check_period =
            HealthCheckPeriod { started_at: now, length: Duration::from_secs(15), restarts, last_exit_code };
        observation.update(
            Observed::Present(Instance { health_check_period, ..instance(&record, InstanceState::Running) }),
            now,
        );
        observation.track(&record, now);
    }
    let message = status(&record, &observation, None, late).message;
    assert_eq!(message, "it did not become stable before its deadline; last failure: ended with exit code 7");
}

#[test]
fn a_project_with_a_service_that_cannot_start_does_not_run() {
    let mut record = record(Desired::Running, Spec::Compose(Compose::default()));
    record.attempts.failed(Failure::new(Cause::PortInUse, "port 80 is taken"), NOW, 0);
    let half = Instance { drift: "not completed".to_owned(), ..instance(&record, InstanceState::Running) };
    assert_eq!(summary(&record, Observed::Present(half), None), "PENDING port_in_use [r2] port 80 is taken");
}

#[test]
fn work_in_progress_is_pending() {
    let record = record(Desired::Running, container(Restart::Always));
    let running = || Observed::Present(old(instance(&record, InstanceState::Running)));
    let expected = "PENDING deploying [r1] revision r2 is being deployed";
    assert_eq!(summary(&record, running(), Some(&Step::Deploy { repairs: None })), expected);
    let status = status(&record, &seen(running()), Some(&Step::Deploy { repairs: None }), NOW);
    assert_eq!(status.metadata["target_revision"], "r2");
    assert_eq!(status.metadata["pending_since"], "2027-01-15T07:59:00Z");
}

#[test]
fn a_failed_step_is_pending_until_it_cannot_succeed() {
    let mut record = record(Desired::Running, container(Restart::Always));
    record.attempts.failed(Failure::new(Cause::ImageMissing, "no image web:2"), NOW, 0);
    assert_eq!(summary(&record, Observed::Absent, None), "PENDING image_missing [] no image web:2");
    let created = instance(&record, exited(0, ""));
    assert_eq!(summary(&record, Observed::Present(created), None), "PENDING image_missing [r2] no image web:2");

    let metadata = |record: &Record| status(record, &seen(Observed::Absent), None, NOW).metadata;
    let pending = metadata(&record);
    for (key, value) in [
        ("retry_attempts", "1"),
        ("next_retry_time", "2027-01-15T08:00:00Z"),
        ("failure_reason", "image_missing"),
        ("failure_message", "no image web:2"),
        ("last_error", "no image web:2"),
    ] {
        assert_eq!(pending[key], value, "{key}");
    }
    assert!(!pending.contains_key("retry_terminal"));

    record.attempts.failed(Failure::new(Cause::InvalidSpec, "no such network"), NOW, 0);
    assert_eq!(summary(&record, Observed::Absent, None), "FAILED invalid_spec [] no such network");
    let failed = metadata(&record);
    assert_eq!(failed["retry_terminal"], "true");
    assert!(!failed.contains_key("next_retry_time"));
}

#[test]
fn after_a_failed_update_the_revision_is_the_one_that_runs() {
    let mut record = record(Desired::Running, container(Restart::Always));
    record.attempts.failed(Failure::new(Cause::ImageMissing, "no image web:2"), NOW, 0);
    let running = Observed::Present(old(instance(&record, InstanceState::Running)));
    let expected = "RUNNING rolled_back [r1] revision r1 goes on, because r2 failed: no image web:2";
    assert_eq!(summary(&record, running.clone(), None), expected);
    assert_eq!(status(&record, &seen(running), None, NOW).metadata["target_revision"], "r2");
}

#[test]
fn the_latest_revision_runs_if_an_earlier_one_had_the_same_spec() {
    let record = record(Desired::Running, container(Restart::Always));
    let earlier = Instance { revision: "r1".to_owned(), ..instance(&record, InstanceState::Running) };
    let status = status(&record, &seen(Observed::Present(earlier)), None, NOW);
    assert_eq!(status.revision_id, "r2");
    assert!(!status.metadata.contains_key("target_revision"));
}

#[test]
fn crashes_wait_as_pending_but_a_service_that_misses_its_deadline_is_a_failure() {
    let mut record = record(Desired::Running, container(Restart::Always));
    let crash = Failure::new(Cause::Crashed, "ended with exit code 1: service job");
    record.attempts.failed(crash.clone(), NOW, 0);
    let ended = Observed::Present(instance(&record, exited(1, "service job")));
    assert_eq!(summary(&record, ended, None), format!("PENDING crashed [r2] {crash}"));

    record.intent.spec = Spec::Compose(Compose::default());
    let mut observation = seen(in_health_check_period(&record, exited(1, "service job"), 0, 0));
    observation.track(&record, NOW);
    for (seconds, expected) in [(59, ActualState::Pending), (60, ActualState::Failed)] {
        let now = NOW.plus(seconds * 1000);
        record.attempts.failed(crash.clone(), now, 0);
        assert_eq!(status(&record, &observation, None, now).actual_state, expected);
    }
}

#[test]
fn a_failure_that_is_long_past_is_not_shown() {
    let mut record = record(Desired::Running, container(Restart::Always));
    let shows_failure = |record: &Record| {
        let running = Observed::Present(instance(record, InstanceState::Running));
        status(record, &seen(running), None, NOW).metadata.contains_key("failure_reason")
    };
    record.attempts.failed(Failure::new(Cause::Crashed, "crash"), Time(NOW.0 - 60_000), 0);
    assert!(shows_failure(&record));
    record.attempts.failed(Failure::new(Cause::Crashed, "crash"), Time(NOW.0 - 3_600_000), 0);
    assert!(!shows_failure(&record));
}

#[test]
fn an_outage_keeps_the_last_known_state() {
    let record = record(Desired::Running, container(Restart::Always));
    let mut observation = Observation::default();
    let never = status(&record, &observation, None, NOW);
    assert_eq!(never.message, "the runtime does not answer: the agent has not asked it yet");
    assert!(!never.metadata.contains_key("last_known_state"));

    observation.update(Observed::Present(instance(&record, InstanceState::Running)), NOW);
    observation.update(Observed::Unknown { reason: "timeout".to_owned() }, NOW.plus(5000));
    let silent = status(&record, &observation, None, NOW.plus(6000));
    assert_eq!(silent.actual_state, ActualState::Unknown);
    assert_eq!((&*silent.revision_id, &*silent.message), ("r2", "the runtime does not answer: timeout"));
    for (key, value) in [
        ("reason", "unreachable"),
        ("last_known_state", "ACTUAL_STATE_RUNNING"),
        ("observed_at", "2027-01-15T08:00:00Z"),
        ("container.id", "abc"),
    ] {
        assert_eq!(silent.metadata[key], value, "{key}");
    }
    let starting = status(&record, &observation, Some(&Step::Start { repairs: None }), NOW);
    assert_eq!(starting.actual_state, ActualState::Pending);

    observation.update(Observed::Absent, NOW);
    assert_eq!(observation, seen(Observed::Absent));
}

#[test]
fn a_status_has_what_was_ordered() {
    let record = record(Desired::Stopped, Spec::Vm(Vm::default()));
    let status = status(&record, &seen(Observed::Present(instance(&record, exited(0, "")))), None, NOW);
    assert_eq!((&*status.id, status.created_at), ("web", NOW.seconds() - 3600));
    assert_eq!(status.updated_at, NOW.seconds() - 60);
    assert_eq!(status.r#type, WorkloadType::Vm);
    assert_eq!(status.desired_state, DesiredState::Stopped);
    assert_eq!((&*status.metadata["generation"], &status.metadata["spec_hash"]), ("7", &record.hash.0));
    assert_eq!(status.metadata["restarts"], "4");
}
