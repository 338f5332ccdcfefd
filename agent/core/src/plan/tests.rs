use super::*;
use crate::id::WorkloadId;
use crate::record::Intent;
use crate::spec::{Compose, Container, SpecHash, Vm};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;

const NOW: Time = Time(1_800_000_000_000);
const MINUTE: u64 = 60_000;

fn container(restart: Restart) -> Spec {
    Spec::Container(Container { image: "web".to_owned(), restart, ..Container::default() })
}

/// An order that was carried out.
fn record(desired: Desired, spec: Spec) -> Record {
    let intent = Intent { desired, revision: "r2".to_owned(), generation: 2, spec };
    let mut record = Record::new(WorkloadId::parse("web").unwrap(), intent, NOW);
    record.attempts.must_start = false;
    record
}

/// An instance of the record, which has run for an hour.
pub(crate) fn instance(record: &Record, state: InstanceState) -> Instance {
    Instance {
        revision: "r2".to_owned(),
        hash: Some(record.hash.clone()),
        state,
        drift: String::new(),
        health_check_period: Default::default(),
        started_at: NOW.seconds() - 3600,
        details: BTreeMap::new(),
        record: None,
    }
}

fn exited(code: i64) -> InstanceState {
    InstanceState::Exited { code, reason: String::new(), restarts: 0 }
}

fn failure(cause: Cause) -> Failure {
    Failure::new(cause, "it failed")
}

fn plan_present(record: &Record, instance: Instance) -> Step {
    plan(record, &Observed::Present(instance), NOW)
}

#[test]
fn only_a_guest_that_a_disk_has_paused_is_resumed() {
    let vm = record(Desired::Running, Spec::Vm(Vm::default()));
    let is_resumed = |reason: &str| {
        let details = [(crate::instance::DOMAIN_REASON.to_owned(), reason.to_owned())].into();
        matches!(plan_present(&vm, Instance { details, ..instance(&vm, InstanceState::Paused) }), Step::Start { .. })
    };
    assert_eq!(["io-error", "user"].map(is_resumed), [true, false]);
}

#[test]
fn job_runs_once_if_the_agent_is_killed_while_it_starts() {
    for earlier in [None, Some("yesterday")] {
        let mut job = record(Desired::Running, container(Restart::No));
        job.attempts.must_start = true;
        let [before, after] = [earlier, Some("today")].map(|run| {
            let details = run.map(|run| ("container.started_at".to_owned(), run.to_owned())).into_iter().collect();
            Observed::Present(Instance { details, ..instance(&job, exited(0)) })
        });
        job.attempts.previous_started_at = start_time_to_remember(&job, &before, &Step::Start { repairs: None });
        assert_eq!(start_time_to_remember(&job, &before, &Step::Start { repairs: None }), None, "it is stored once");
        assert_eq!(plan(&job, &before, NOW), Step::Start { repairs: None }, "killed before the start");
        assert_eq!(plan(&job, &after, NOW), Step::Wait(None), "killed after it");
    }
}

#[test]
fn each_desired_state_is_reached_from_each_state() {
    use Desired::{Deleted, Running, Stopped};
    use InstanceState as State;
    let unhealthy = || State::Unhealthy("HTTP 500".to_owned());
    for (desired, state, expected) in [
        (Running, State::Starting, Step::Wait(None)),
        (Running, State::Running, Step::Wait(None)),
        (Running, State::Paused, Step::Wait(None)),
        (Running, exited(0), Step::Start { repairs: None }),
        (Running, State::Removing, Step::Wait(None)),
        (Stopped, State::Starting, Step::Stop),
        (Stopped, State::Running, Step::Stop),
        (Stopped, unhealthy(), Step::Stop),
        (Stopped, State::Paused, Step::Stop),
        (Stopped, exited(137), Step::Wait(None)),
        (Stopped, State::Removing, Step::Wait(None)),
        (Deleted, State::Running, Step::Remove),
        (Deleted, State::Paused, Step::Remove),
        (Deleted, exited(0), Step::Remove),
        (Deleted, State::Removing, Step::Remove),
    ] {
        let record = record(desired, container(Restart::Always));
        assert_eq!(plan_present(&record, instance(&record, state.clone())), expected, "{desired:?} {state:?}");
    }
    for (desired, expected) in [
        (Running, Step::Deploy { repairs: None }),
        (Stopped, Step::Deploy { repairs: None }),
        (Deleted, Step::Tombstone),
    ] {
        let record = record(desired, container(Restart::Always));
        assert_eq!(plan(&record, &Observed::Absent, NOW), expected, "{desired:?}");
        let unknown = Observed::Unknown { reason: "timeout".to_owned() };
        assert_eq!(plan(&record, &unknown, NOW), Step::Wait(None), "{desired:?}");
    }
}

#[test]
fn ended_instances_start_again_by_their_policy() {
    let compose = || Spec::Compose(Compose::default());
    let vm = || Spec::Vm(Vm::default());
    let on_failure = |max_retries| container(Restart::OnFailure { max_retries });
    for (spec, code, restarts, starts) in [
        (container(Restart::No), 0, 0, false),
        (container(Restart::No), 1, 0, false),
        (on_failure(0), 0, 0, false),
        (on_failure(0), 1, 99, true),
        (on_failure(3), 137, 2, true),
        (on_failure(3), 1, 3, false),
        (container(Restart::Always), 0, 0, true),
        (container(Restart::Always), 1, 0, true),
        (container(Restart::UnlessStopped), 0, 0, true),
        (container(Restart::UnlessStopped), 1, 0, true),
        (compose(), 0, 0, false),
        (compose(), 1, 0, true),
        (vm(), 0, 0, true),
        (vm(), 1, 0, true),
    ] {
        let record = record(Desired::Running, spec.clone());
        let state = InstanceState::Exited { code, reason: String::new(), restarts };
        let expected = if starts { Step::Start { repairs: None } } else { Step::Wait(None) };
        assert_eq!(plan_present(&record, instance(&record, state)), expected, "{spec:?} {code} {restarts}");
    }
}

#[test]
fn a_new_order_and_the_end_of_a_stop_start_what_its_policy_leaves() {
    let mut job = record(Desired::Running, container(Restart::No));
    let ended = instance(&job, exited(0));
    assert_eq!(plan_present(&job, ended.clone()), Step::Wait(None));

    job.attempts.succeeded(&Step::Stop, NOW, 0);
    assert_eq!(plan_present(&job, ended.clone()), Step::Start { repairs: None });
    job.attempts.succeeded(&Step::Start { repairs: None }, NOW, 0);
    assert_eq!(plan_present(&job, ended.clone()), Step::Wait(None));

    let repeated = Record::new(job.id.clone(), job.intent, NOW);
    assert_eq!(plan_present(&repeated, ended), Step::Start { repairs: None });
}

#[test]
fn a_job_that_fails_at_its_start_is_not_started_again() {
    let mut job = record(Desired::Running, container(Restart::No));
    job.attempts.must_start = true;
    job.attempts.failed(failure(Cause::Crashed), NOW, 0);
    assert_eq!(plan(&job, &Observed::Present(instance(&job, exited(1))), NOW.plus(MINUTE)), Step::Wait(None));
}

#[test]
fn another_spec_is_deployed_also_if_it_is_not_started() {
    for (desired, state, expected) in [
        (Desired::Running, InstanceState::Running, Step::Deploy { repairs: None }),
        (Desired::Running, InstanceState::Paused, Step::Deploy { repairs: None }),
        (Desired::Running, exited(0), Step::Deploy { repairs: None }),
        (Desired::Stopped, exited(0), Step::Deploy { repairs: None }),
        // It is down soon, and the new one comes after that.
        (Desired::Stopped, InstanceState::Running, Step::Stop),
    ] {
        let record = record(desired, container(Restart::Always));
        let old = Instance { hash: Some(SpecHash("old".to_owned())), ..instance(&record, state.clone()) };
        assert_eq!(plan_present(&record, old), expected, "{desired:?} {state:?}");
    }
}

#[test]
fn instances_of_another_agent_are_kept_if_their_revision_is_equal() {
    let record = record(Desired::Running, container(Restart::Always));
    let adopted = Instance { hash: None, ..instance(&record, InstanceState::Running) };
    assert_eq!(plan_present(&record, adopted.clone()), Step::Wait(None));
    assert_eq!(
        plan_present(&record, Instance { revision: "r1".to_owned(), ..adopted }),
        Step::Deploy { repairs: None }
    );
}

#[test]
fn the_old_instance_goes_on_after_a_failed_update() {
    let old_record = record(Desired::Running, container(Restart::Always));
    let update = Intent { spec: container(Restart::No), revision: "r3".to_owned(), ..old_record.intent.clone() };
    let mut record = Record::new(old_record.id.clone(), update, NOW).replacing(&old_record);
    let running = instance(&old_record, InstanceState::Running);
    let ended = Instance { record: Some(Box::new(old_record.clone())), ..instance(&old_record, exited(137)) };
    assert_eq!(plan_present(&record, running.clone()), Step::Deploy { repairs: None });
    assert_eq!(plan_present(&record, ended.clone()), Step::Deploy { repairs: None });

    record.attempts.failed(failure(Cause::ImageMissing), NOW, 0);
    let retry_at = record.attempts.retry_at;
    assert_eq!(plan_present(&record, running.clone()), Step::Wait(Some(retry_at)));
    assert_eq!(plan(&record, &Observed::Present(running.clone()), retry_at), Step::Deploy { repairs: None });

    record.attempts.failed(failure(Cause::InvalidSpec), NOW, 0);
    let later = Time(NOW.0 + 60 * MINUTE);
    assert_eq!(plan(&record, &Observed::Present(running), later), Step::Wait(None));
    let step = plan(&record, &Observed::Present(ended.clone()), later);
    assert_eq!(step, Step::Restore { is_missing: false });

    // It was stopped by an order, so nobody wants it to run.
    let stopped = Record { was_running: false, ..record };
    assert_eq!(plan(&stopped, &Observed::Present(ended), later), Step::Wait(None));
}

#[test]
fn the_old_revision_and_a_failing_update_do_not_wait_for_each_other() {
    let old = record(Desired::Running, Spec::Compose(Compose::default()));
    let spec = Spec::Compose(Compose { yaml: "new".to_owned(), ..Compose::default() });
    let update = Record::new(old.id.clone(), Intent { spec, ..old.intent.clone() }, NOW).replacing(&old);
    let mut record = Record { previous: Some(Box::new(old.intent.clone())), ..update };
    (0..20).for_each(|_| record.attempts.failed(failure(Cause::ImageMissing), NOW, 0));
    assert_eq!(plan(&record, &Observed::Absent, NOW), Step::Restore { is_missing: true });
    let deployed = Record { is_update: false, ..record.clone() };
    assert!(matches!(plan(&deployed, &Observed::Absent, NOW), Step::Wait(_)), "a repair never goes back a revision");
    let half = Instance { drift: "service db was stopped".to_owned(), ..instance(&old, InstanceState::Running) };
    let restore = plan_present(&record, half.clone());
    assert_eq!(restore, Step::Restore { is_missing: false });

    let due = record.attempts.retry_at;
    record.finish(&restore, Ok(()), due, 0);
    assert_eq!(plan(&record, &Observed::Present(half), due), Step::Deploy { repairs: None });
}

#[test]
fn an_unhealthy_instance_is_restarted_with_exponential_back_off() {
    let mut record = record(Desired::Running, container(Restart::Always));
    let mut now = NOW;
    for seconds in [30, 60, 120] {
        let sick = Instance { started_at: now.seconds(), ..instance(&record, InstanceState::Unhealthy(String::new())) };
        let (sick, due) = (Observed::Present(sick), now.plus(seconds * 1000));
        assert_eq!(plan(&record, &sick, now), Step::Wait(Some(due)));
        now = due;
        let step = plan(&record, &sick, now);
        assert!(matches!(step, Step::Start { repairs: Some(_) }), "{step:?}");
        record.finish(&step, Ok(()), now, 0);
    }
}

#[test]
fn an_order_remembers_whether_an_instance_runs_for_it() {
    let running = record(Desired::Running, container(Restart::Always));
    let stopped = record(Desired::Stopped, container(Restart::Always));
    let next = |previous: &Record| Record::new(previous.id.clone(), running.intent.clone(), NOW).replacing(previous);
    assert!(next(&running).was_running);
    assert!(next(&next(&running)).was_running);
    assert!(!next(&stopped).was_running);
    assert!(!next(&next(&stopped)).was_running);
}

#[test]
fn permanent_failures_wait_for_a_new_order() {
    let mut record = record(Desired::Running, container(Restart::Always));
    record.attempts.failed(failure(Cause::InvalidSpec), NOW, 0);
    let later = Time(NOW.0 + 24 * 60 * MINUTE);
    assert_eq!(plan(&record, &Observed::Absent, later), Step::Wait(None));
    assert_eq!(plan(&record, &Observed::Present(instance(&record, exited(127))), later), Step::Wait(None));
    record.intent.desired = Desired::Deleted;
    assert_eq!(plan(&record, &Observed::Present(instance(&record, exited(127))), later), Step::Remove);
}

#[test]
fn the_back_off_doubles_up_to_five_minutes() {
    let mut attempts = Attempts::default();
    let mut now = NOW;
    let mut delays = Vec::new();
    for _ in 0..14 {
        attempts.failed(failure(Cause::Timeout), now, 0);
        delays.push(attempts.retry_at.0 - now.0);
        now = attempts.retry_at;
    }
    assert_eq!(delays[..4], [250, 500, 1000, 2000]);
    assert_eq!(delays[10..], [256_000, 300_000, 300_000, 300_000]);
    assert_eq!(attempts.count, 14);

    attempts.succeeded(&Step::Deploy { repairs: None }, now, 0);
    assert_eq!(attempts, Attempts::default());
}

#[test]
fn a_wrong_clock_does_not_stop_retries() {
    let mut record = record(Desired::Running, container(Restart::Always));
    record.attempts.failed(failure(Cause::Timeout), Time(NOW.0 + 365 * 24 * 60 * MINUTE), 0);
    assert_eq!(plan(&record, &Observed::Absent, NOW), Step::Deploy { repairs: None });
}

/// Lets a virtual machine end again and again `millis` after its start, and returns the times between two starts.
fn restart_intervals(millis: u64) -> Vec<u64> {
    let mut record = record(Desired::Running, Spec::Vm(Vm::default()));
    let mut now = NOW;
    let starts: Vec<_> = (0..20)
        .map(|_| {
            let started_at = now;
            now = now.plus(millis);
            let ended = Instance { started_at: started_at.seconds(), ..instance(&record, exited(0)) };
            let mut step = plan(&record, &Observed::Present(ended.clone()), now);
            if let Step::Wait(Some(time)) = step {
                now = time;
                step = plan(&record, &Observed::Present(ended), now);
            }
            assert!(matches!(step, Step::Start { .. }), "{step:?}");
            record.attempts.succeeded(&step, now, 0);
            now.0 - started_at.0
        })
        .collect();
    starts
}

#[test]
fn only_crashes_at_the_start_back_off() {
    let quick = restart_intervals(100);
    assert_eq!(quick[..5], [100, 250, 500, 1000, 2000]);
    assert_eq!(quick[19], MAX_DELAY);
    assert_eq!(restart_intervals(15_000), [15_000; 20]);
}

#[test]
fn drift_is_repaired_ever_more_rarely_until_it_ends() {
    let mut record = record(Desired::Running, container(Restart::Always));
    let changed = Instance { drift: "memory limit".to_owned(), ..instance(&record, InstanceState::Running) };
    let drift = Failure::new(Cause::Drift, "changed at the runtime: memory limit");
    let repair = Step::Deploy { repairs: Some(drift) };
    assert_eq!(plan_present(&record, changed.clone()), repair);
    record.attempts.succeeded(&repair, NOW, 0);
    let retry_at = record.attempts.retry_at;
    assert_eq!(plan_present(&record, changed.clone()), Step::Wait(Some(retry_at)));
    assert_eq!(plan(&record, &Observed::Present(changed.clone()), retry_at), repair);
    record.attempts.succeeded(&repair, retry_at, 0);
    assert_eq!(record.attempts.count, 2);

    record.attempts.succeeded(&repair, retry_at.plus(11 * MINUTE), 0);
    assert_eq!(record.attempts.count, 1);
    assert_eq!(plan_present(&record, Instance { state: InstanceState::Paused, ..changed }), Step::Wait(None));
}

#[test]
fn drift_of_an_ended_instance_matters_if_it_is_to_run() {
    let changed =
        |record: &Record| Instance { drift: "service db was stopped".to_owned(), ..instance(record, exited(0)) };
    let mut job = record(Desired::Running, container(Restart::No));
    assert_eq!(plan_present(&job, changed(&job)), Step::Wait(None));
    job.attempts.must_start = true;
    assert_eq!(plan_present(&job, changed(&job)), Step::Deploy { repairs: None });
    let stopped = record(Desired::Stopped, container(Restart::Always));
    assert_eq!(plan_present(&stopped, changed(&stopped)), Step::Wait(None));
    let project = record(Desired::Running, Spec::Compose(Compose::default()));
    assert!(matches!(plan_present(&project, changed(&project)), Step::Deploy { repairs: Some(_) }));
}

fn any_state() -> impl Strategy<Value = InstanceState> {
    prop_oneof![
        Just(InstanceState::Starting),
        Just(InstanceState::Running),
        Just(InstanceState::Unhealthy(String::new())),
        Just(InstanceState::Paused),
        Just(InstanceState::Removing),
        (0..3_i64, 0..5_u32).prop_map(|(code, restarts)| InstanceState::Exited {
            code,
            reason: String::new(),
            restarts
        }),
    ]
}

fn any_observed() -> impl Strategy<Value = Observed> {
    let hash = prop_oneof![Just(None), Just(Some("current")), Just(Some("other"))];
    let present = (any_state(), hash, any::<bool>(), any::<i64>()).prop_map(|(state, hash, has_drift, started_at)| {
        Observed::Present(Instance {
            revision: "r2".to_owned(),
            hash: hash.map(|hash| SpecHash(hash.to_owned())),
            state,
            drift: if has_drift { "changed".to_owned() } else { String::new() },
            health_check_period: Default::default(),
            started_at,
            details: BTreeMap::new(),
            record: None,
        })
    });
    prop_oneof![
        1 => Just(Observed::Unknown { reason: String::new() }),
        1 => Just(Observed::Absent),
        8 => present,
    ]
}

fn any_record() -> impl Strategy<Value = Record> {
    let desired = prop_oneof![Just(Desired::Running), Just(Desired::Stopped), Just(Desired::Deleted)];
    let cause =
        prop_oneof![Just(None), Just(Some(Cause::InvalidSpec)), Just(Some(Cause::Timeout)), Just(Some(Cause::Crashed))];
    let spec = prop_oneof![
        Just(container(Restart::No)),
        Just(container(Restart::Always)),
        Just(Spec::Compose(Compose::default())),
        Just(Spec::Vm(Vm::default())),
    ];
    (desired, spec, cause, any::<u64>(), any::<(bool, bool, u32)>()).prop_map(
        |(desired, spec, cause, retry_at, (must_start, was_running, count))| {
            let attempts = Attempts {
                count,
                retry_at: Time(retry_at),
                last: cause.map(failure),
                must_start,
                previous_started_at: None,
            };
            Record { hash: SpecHash("current".to_owned()), attempts, was_running, ..record(desired, spec) }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn only_what_is_ordered_is_stopped_or_removed(record in any_record(), observed in any_observed(), now in any::<u64>()) {
        let step = plan(&record, &observed, Time(now));
        let desired = record.intent.desired;
        match step {
            Step::Wait(time) => prop_assert!(time.is_none_or(|time| time.0 > now && time.0 - now <= MAX_DELAY)),
            Step::Deploy { .. } => prop_assert_ne!(desired, Desired::Deleted),
            Step::Start { .. } | Step::Restore { .. } => prop_assert_eq!(desired, Desired::Running),
            Step::Stop => prop_assert_eq!(desired, Desired::Stopped),
            Step::Remove => prop_assert_eq!(desired, Desired::Deleted),
            Step::Tombstone => prop_assert!(desired == Desired::Deleted && observed == Observed::Absent),
        }
        if matches!(observed, Observed::Unknown { .. }) {
            prop_assert_eq!(plan(&record, &observed, Time(now)), Step::Wait(None));
        }
    }

    #[test]
    fn the_next_attempt_is_never_further_away_than_five_minutes(
        failures in prop::collection::vec((any::<u64>(), any::<u64>()), 1..40),
    ) {
        let mut attempts = Attempts::default();
        for (now, jitter) in failures {
            attempts.failed(failure(Cause::Timeout), Time(now), jitter);
            prop_assert!(attempts.retry_at.0 - now <= MAX_DELAY);
        }
    }
}
