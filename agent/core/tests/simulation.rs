//! Lets the planner keep a workload at a runtime that fails at random, in virtual time. `PEAT_SEEDS` sets the number of
//! runs. A seed that fails always fails.
#![allow(clippy::panic, clippy::unwrap_used, reason = "a test suite")]

use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState, Observed};
use peat_agent_core::plan::{Step, plan};
use peat_agent_core::record::{Desired, Intent, Record, Time};
use peat_agent_core::spec::{Compose, Container, Restart, Spec, Vm};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::BTreeMap;

const START: Time = Time(1_800_000_000_000);
const MINUTE: u64 = 60_000;

/// The last order comes at this time. It can be carried out, unlike some before.
const LAST_ORDER: Time = START.plus(15 * MINUTE);
/// Faults end at this time.
const LAST_FAULT: Time = START.plus(20 * MINUTE);
/// By then the workload must be as ordered.
const END: Time = START.plus(40 * MINUTE);

/// The agent looks at the runtime at least so often.
const RESYNC: u64 = 30_000;

/// How long a job runs.
const JOB: u64 = 2_000;

/// An image that no registry has, and one that the runtime refuses.
const BAD_IMAGES: [(&str, Cause); 2] = [("missing", Cause::ImageMissing), ("invalid", Cause::InvalidSpec)];

/// What survives a crash of the agent.
struct Machine {
    rng: SmallRng,
    now: Time,
    /// The state file.
    stored: Option<Record>,
    instances: Vec<Instance>,
    /// The runtime does not answer before.
    down_until: Time,
    /// How often the latest order may start a job: again only if a fault made the agent forget that it did.
    runs_left: u32,
}

impl Machine {
    fn new(seed: u64) -> Self {
        let rng = SmallRng::seed_from_u64(seed);
        Self { rng, now: START, stored: None, instances: Vec::new(), down_until: START, runs_left: 0 }
    }

    /// Whether there is a fault this time.
    fn fails(&mut self, percent: u32) -> bool {
        self.now < LAST_FAULT && self.rng.random_ratio(percent, 100)
    }

    /// A caller orders something, which is stored before the answer.
    fn order(&mut self) {
        let is_last = self.now >= LAST_ORDER;
        let desired = match self.rng.random_range(0..6) {
            0 => Desired::Deleted,
            1 | 2 => Desired::Stopped,
            _ => Desired::Running,
        };
        let previous = self.stored.take();
        let generation = previous.as_ref().map_or(1, |record| record.intent.generation + 1);
        let is_bad = !is_last && self.rng.random_ratio(1, 3);
        let new_spec = self.spec(generation, is_bad);
        let old_spec = previous.as_ref().map(|record| &record.intent.spec);
        let keeps_spec = desired == Desired::Deleted || (!is_last && self.rng.random());
        let spec = old_spec.filter(|_| keeps_spec).cloned().unwrap_or(new_spec);
        let intent = Intent { desired, revision: generation.to_string(), generation, spec };
        let record = Record::new(WorkloadId::parse("web").unwrap(), intent, self.now);
        self.stored = Some(match &previous {
            Some(previous) => {
                Record { previous: Some(Box::new(previous.intent.clone())), ..record.replacing(previous) }
            }
            None => record,
        });
        self.runs_left = 1;
    }

    fn spec(&mut self, generation: u64, is_bad: bool) -> Spec {
        let bad = self.rng.random_range(0..2);
        let image = if is_bad { BAD_IMAGES[bad].0.to_owned() } else { generation.to_string() };
        let restart = match self.rng.random_range(0..5) {
            0 => Restart::No,
            1 => Restart::OnFailure { max_retries: 0 },
            2 => return Spec::Compose(Compose { yaml: image, ..Compose::default() }),
            3 => return Spec::Vm(Vm { name: image, ..Vm::default() }),
            _ => Restart::Always,
        };
        Spec::Container(Container { image, restart, ..Container::default() })
    }

    /// Somebody does something to the instance, or the runtime fails for a while.
    fn disturb(&mut self) {
        let outage = self.rng.random_range(0..3 * MINUTE);
        let event = self.rng.random_range(0..4);
        let Some(instance) = self.instances.first_mut() else { return };
        match event {
            0 if instance.state == InstanceState::Running => instance.state = exited(137),
            1 => {
                instance.drift = "restart policy".to_owned();
                self.runs_left += 1;
            }
            2 => {
                self.instances.clear();
                self.runs_left += 1;
            }
            _ => self.down_until = self.now.plus(outage),
        }
    }

    fn end_jobs(&mut self) {
        for instance in self.instances.iter_mut().filter(|instance| is_job(instance)) {
            let end = instance.started_at.unsigned_abs() * 1000 + JOB;
            if instance.state == InstanceState::Running && self.now.0 >= end {
                instance.state = exited(0);
            }
        }
    }

    fn observe(&mut self) -> Observed {
        if self.now < self.down_until || self.fails(5) {
            return Observed::Unknown { reason: "timeout".to_owned() };
        }
        self.instances.first().cloned().map_or(Observed::Absent, Observed::Present)
    }

    /// Makes a step. Its caller cannot tell a lost call from a lost answer.
    fn execute(&mut self, step: &Step, record: &Record, observed: &Observed) -> Result<(), Failure> {
        let timeout = Failure::new(Cause::Timeout, "timeout");
        self.now = self.now.plus(self.rng.random_range(10..2_000));
        if self.now < self.down_until || self.fails(10) {
            return Err(timeout);
        }
        match step {
            Step::Deploy { .. } => self.deploy(record, observed)?,
            Step::Start { .. } => self.start(),
            Step::Restore { is_missing: false } => {
                self.instances[0].drift.clear();
                if self.instances[0].state != InstanceState::Running {
                    self.start();
                }
            }
            Step::Restore { is_missing: true } => self.deploy(&record.fallback().unwrap(), observed)?,
            Step::Stop => {
                self.instances[0].state = exited(137);
                self.set_desired(Desired::Stopped);
            }
            Step::Remove => self.instances.clear(),
            Step::Wait(_) | Step::Tombstone => panic!("{step:?} is no step of a runtime"),
        }
        if self.fails(10) {
            self.runs_left += 1;
            return Err(timeout);
        }
        Ok(())
    }

    fn deploy(&mut self, record: &Record, observed: &Observed) -> Result<(), Failure> {
        if let Some((image, cause)) = BAD_IMAGES.into_iter().find(|(bad, _)| *bad == image(&record.intent.spec)) {
            return Err(Failure::new(cause, image));
        }
        match observed {
            Observed::Present(old) => {
                let is_needed = old.hash.as_ref() != Some(&record.hash) || !old.drift.is_empty();
                assert!(is_needed, "a needless replacement");
            }
            _ => assert!(self.instances.is_empty(), "a second instance"),
        }
        self.instances = vec![Instance {
            revision: record.intent.revision.clone(),
            hash: Some(record.hash.clone()),
            state: exited(0),
            drift: String::new(),
            health_check_period: Default::default(),
            started_at: 0,
            details: BTreeMap::new(),
            record: Some(Box::new(record.clone())),
        }];
        if record.intent.desired == Desired::Running {
            self.start();
        }
        Ok(())
    }

    fn start(&mut self) {
        let instance = &mut self.instances[0];
        assert!(matches!(instance.state, InstanceState::Exited { .. }), "a needless start");
        instance.state = InstanceState::Running;
        instance.started_at = self.now.seconds();
        if is_job(instance) {
            self.runs_left = self.runs_left.checked_sub(1).expect("a job ran again");
        }
        self.set_desired(Desired::Running);
    }

    /// Runtimes report whether they will start an instance again.
    fn set_desired(&mut self, desired: Desired) {
        if let Some(record) = &mut self.instances[0].record {
            record.intent.desired = desired;
        }
    }

    fn run_until(&mut self, end: Time) {
        while self.now < end {
            if end == LAST_ORDER && self.fails(5) {
                self.order();
            }
            if self.fails(10) {
                self.disturb();
            }
            self.end_jobs();
            self.turn();
        }
    }

    /// One turn of the agent.
    fn turn(&mut self) {
        let Some(record) = self.stored.clone() else {
            self.now = self.now.plus(RESYNC);
            return;
        };
        let observed = self.observe();
        let step = plan(&record, &observed, self.now);
        let is_unknown = matches!(observed, Observed::Unknown { .. });
        match &step {
            Step::Wait(time) => {
                assert!(time.is_none_or(|time| time > self.now), "an endless loop");
                let next_look = self.now.plus(self.rng.random_range(100..RESYNC));
                self.now = time.unwrap_or(next_look).min(next_look);
                return;
            }
            _ if is_unknown => panic!("{step:?}, but the runtime did not answer"),
            Step::Tombstone => {
                assert!(self.instances.is_empty(), "an instance was forgotten");
                self.stored = None;
                return;
            }
            Step::Remove => assert_eq!(record.intent.desired, Desired::Deleted, "a removal that nobody ordered"),
            _ => {}
        }
        let result = self.execute(&step, &record, &observed);
        if self.fails(5) {
            // The agent crashes, and has not stored the result.
            self.runs_left += 1;
            return;
        }
        if self.now < LAST_ORDER && self.fails(5) {
            // The result of an order that was replaced does not matter.
            return self.order();
        }
        let jitter = self.rng.random();
        self.stored.as_mut().unwrap().finish(&step, result, self.now, jitter);
    }

    fn assert_as_ordered(&self) {
        let Some(record) = &self.stored else {
            assert_eq!(self.instances, [], "something is left of a deleted workload");
            return;
        };
        let [instance] = &self.instances[..] else { panic!("not there: {record:?}") };
        assert_eq!(instance.hash.as_ref(), Some(&record.hash), "another spec");
        match record.intent.desired {
            Desired::Running if is_job(instance) => assert!(matches!(instance.state, InstanceState::Exited { .. })),
            Desired::Running => assert_eq!((&instance.state, &*instance.drift), (&InstanceState::Running, "")),
            Desired::Stopped => assert!(matches!(instance.state, InstanceState::Exited { .. })),
            Desired::Deleted => panic!("not deleted: {instance:?}"),
        }
    }
}

fn exited(code: i64) -> InstanceState {
    InstanceState::Exited { code, reason: String::new(), restarts: 0 }
}

/// Each type of workload has its image in another field.
fn image(spec: &Spec) -> &str {
    match spec {
        Spec::Container(container) => &container.image,
        Spec::Compose(compose) => &compose.yaml,
        Spec::Vm(vm) => &vm.name,
        Spec::System(system) => &system.mesh_key,
    }
}

fn is_job(instance: &Instance) -> bool {
    let spec = instance.record.as_ref().map(|record| &record.intent.spec);
    matches!(spec, Some(Spec::Container(Container { restart: Restart::No, .. })))
}

fn simulate(seed: u64) {
    let mut machine = Machine::new(seed);
    machine.order();
    machine.run_until(LAST_ORDER);
    machine.order();
    machine.run_until(END);
    machine.assert_as_ordered();
}

#[test]
fn workloads_become_as_ordered_whatever_fails() {
    let seeds = std::env::var("PEAT_SEEDS").map_or(1000, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        if let Err(panic) = std::panic::catch_unwind(|| simulate(seed)) {
            eprintln!("seed {seed} fails");
            std::panic::resume_unwind(panic);
        }
    }
}
