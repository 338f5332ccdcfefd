//! Two signers and 1,000 machines that join, leave, go offline and lose their disks. Some have a maintenance window or a
//! clone. Documents arrive in any sequence. The signers take turns with their changes, and each runs a controller.
#![allow(clippy::unwrap_used, reason = "a test suite")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_agent_core::command::{Command, DESIRED};
use peat_agent_core::fleet::assignment::{self, Assignment, Reader};
use peat_agent_core::fleet::deployment::{Deployment, Revision, Rollout};
use peat_agent_core::fleet::health::Monitor;
use peat_agent_core::fleet::machine_state::MachineState;
use peat_agent_core::fleet::reconcile::{Plan, Trust, reconcile};
use peat_agent_core::fleet::report::{self, DEPLOYMENTS, Heartbeat, OrderResult, PLATFORMS, RESULTS, Report};
use peat_agent_core::fleet::view::View;
use peat_agent_core::order::{Current, Refusal, decide};
use peat_agent_core::progress::CommandProgress;
use peat_agent_core::record::{CommandState, Desired, Time};
use peat_agent_core::status::HEALTH_CHECK_PERIOD_ENDS;
use peat_proto::agent::persys::agent::v1::{ActualState, WorkloadStatus};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use x25519_dalek::{PublicKey, StaticSecret};

const MACHINES: usize = 1000;
/// In seconds.
const TICK: u64 = 60;
const SOAK: u64 = 5 * TICK;
const HEARTBEAT: u64 = 15 * TICK;
/// How far the clock of each signer is behind.
const SIGNERS: [u64; 2] = [0, 3 * TICK];
/// It crashes within its soak time.
const BAD: &str = "bad";

struct Machine {
    name: String,
    labels: BTreeMap<String, String>,
    key: StaticSecret,
    public: String,
    is_online: bool,
    /// The assignment that its node has.
    document: Option<Command>,
    is_unread: bool,
    current: Current,
    installed_at: u64,
    /// How long the bad revision is healthy here.
    life: u64,
    monitor: Monitor,
    report: Value,
    reported_at: u64,
    /// It switches only in the first ten minutes of each hour.
    has_window: bool,
    /// The generation of the assignment that waits for that, until it has reported it.
    blocked: Option<u64>,
    /// Its copy is always healthy, and its reports replace those of this machine.
    has_clone: bool,
}

/// A document on its way, with the number of its write.
struct Message {
    machine: usize,
    collection: &'static str,
    id: String,
    document: Value,
    version: u64,
}

struct World {
    random: SmallRng,
    now: u64,
    machines: Vec<Machine>,
    view: View,
    trust: Trust,
    /// The assignments as headquarters has them.
    assignments: BTreeMap<usize, Command>,
    messages: Vec<Message>,
    /// The last write that has arrived of each report.
    versions: BTreeMap<(&'static str, String), u64>,
    writes: u64,
    changes: usize,
    /// The machines that have installed each revision.
    installed: BTreeMap<String, BTreeSet<usize>>,
}

impl Machine {
    fn new(index: usize, kind: &str, random: &mut SmallRng) -> Self {
        let key = StaticSecret::from(random.random::<[u8; 32]>());
        Self {
            name: index.to_string(),
            labels: [("kind".to_owned(), kind.to_owned())].into(),
            public: BASE64.encode(PublicKey::from(&key)),
            key,
            is_online: random.random_bool(0.8),
            document: None,
            is_unread: false,
            current: Current::default(),
            installed_at: 0,
            life: random.random_range(1..SOAK),
            monitor: Monitor::default(),
            report: Value::Null,
            reported_at: 0,
            has_window: random.random_bool(0.1),
            blocked: None,
            has_clone: index < 12,
        }
    }

    fn revision(&self) -> Option<&str> {
        self.current.record.as_ref().map(|record| record.intent.revision.as_str())
    }

    /// Returns whether it has installed a revision.
    fn follow(&mut self, now: u64) -> bool {
        let Some(command) = self.document.as_ref().filter(|_| std::mem::take(&mut self.is_unread)) else {
            return false;
        };
        let open = || match Assignment::of(command).unwrap().deployment.unwrap().key == self.public {
            true => Ok(command.parse().unwrap()),
            false => Err(CommandProgress(CommandState::Failed, "sealed to another key".to_owned())),
        };
        let reader = Reader { name: &self.name, labels: &self.labels, record_generation: 0 };
        let Ok(operation) = assignment::follow(command, reader, open) else { return false };
        let order = operation.order().unwrap();
        let is_update = order.spec.is_some() && self.revision().is_some_and(|revision| revision != order.revision);
        if self.has_window && now % 3600 >= 600 && is_update && !order.is_undo {
            (self.blocked, self.is_unread) = (order.generation, true);
            return false;
        }
        let decision = decide(order.clone(), None, &self.current, Time(now * 1000));
        if let Err(Refusal::Stale(_)) = decision {
            // Both controllers have written it, and the machine has followed the other's document. If it has left the
            // group since, the controller's removal follows.
            assert!(order.spec.is_none() || self.revision() == Some(&order.revision), "machine {}", self.name);
            return false;
        }
        let decision = decision.unwrap();
        let Some(record) = decision.record else { return false };
        assert!(record.follows_deployment, "a removal would delete its data");
        if record.intent.desired == Desired::Deleted {
            self.current = Current { tombstone: Some(record.intent.generation), ..Current::default() };
            return false;
        }
        let is_new = self.revision() != Some(&record.intent.revision);
        self.current = Current { record: Some(record), ..Current::default() };
        self.installed_at = if is_new { now } else { self.installed_at };
        is_new
    }

    fn workload_report(&mut self, now: u64) -> Value {
        let Some(record) = &self.current.record else { return Value::Null };
        let (age, generation) = (now - self.installed_at, record.intent.generation);
        let has_crashed = record.intent.revision == BAD && !self.has_clone && age > TICK + self.life;
        let reason = if has_crashed { "restarting" } else { "running" };
        let metadata = [("reason", reason.to_owned()), ("generation", generation.to_string())];
        let metadata =
            metadata.into_iter().chain((has_crashed || age < TICK).then(|| (HEALTH_CHECK_PERIOD_ENDS, String::new())));
        let status = WorkloadStatus {
            actual_state: ActualState::Running.into(),
            metadata: metadata.map(|(key, value)| (key.to_owned(), value)).collect(),
            ..Default::default()
        };
        // The machine knows the soak time of its assignment, which the controller sets.
        let terms = self.document.as_ref().and_then(Assignment::of).and_then(|it| it.deployment);
        let soak = terms.map(|terms| Duration::from_secs(terms.soak_s));
        let health = self.monitor.observe(&status, soak, Duration::from_secs(now));
        json!({
            "package": "web", "version": record.intent.revision, "actual": "running", "desired": "running",
            "reason": reason, "generation": generation, "health": health,
        })
    }

    fn heartbeat(&self, now: u64) -> Value {
        let digest = Report::deserialize(&self.report).ok().map(|report| ("web", report.digest()));
        let mut document = json!({
            "agent_id": self.name, "platform_type": "peat-agent", "seal_key": self.public, "labels": self.labels,
            "last_seen": now, "heartbeat_s": HEARTBEAT, "reports": BTreeMap::from_iter(digest),
            "has_clone": self.has_clone,
        });
        let text = Heartbeat::deserialize(&document).unwrap().signed_text();
        document["sig"] = report::sign(self.key.as_bytes(), &text, [0; 32]).into();
        document
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let machines = (0..MACHINES - 100).map(|index| Machine::new(index, "ship", &mut random)).collect();
        let (view, trust, assignments, messages, versions, installed) = Default::default();
        Self {
            random,
            now: 1_800_000_000,
            machines,
            view,
            trust,
            assignments,
            messages,
            versions,
            writes: 0,
            changes: 0,
            installed,
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Deployment, &Rollout)) {
        let mut deployment = self.view.deployments.get("web").cloned().unwrap_or_else(|| Deployment {
            workload: "web".to_owned(),
            selector: vec!["label:kind=ship".to_owned()],
            waves: ["5", "25%"].map(|wave| wave.parse().unwrap()).into(),
            soak_s: SOAK,
            ..Deployment::default()
        });
        let rollout = self.view.rollout("web", &deployment);
        self.changes += 1;
        let [own, other] = [0, 1].map(|turn| Time((self.now - SIGNERS[(self.changes + turn) % 2]) * 1000));
        // The other signer makes a change at the same time, at a node that loses.
        let mut rival = deployment.clone();
        rival.begin_change(&rollout, other);
        deployment.begin_change(&rollout, own);
        assert!(deployment.has_overwritten(rival.generation), "the other signer would take its change for stored");
        change(&mut deployment, &rollout);
        let document = deployment.revision().unwrap().document("web");
        self.view.revisions.insert(document.clone(), Command::desired(document, &json!({})));
        self.view.deployments.insert("web".to_owned(), deployment);
    }

    fn deploy(&mut self, name: &str) {
        self.change(|deployment, rollout| {
            let revision = Revision {
                id: deployment.generation,
                name: name.to_owned(),
                hash: name.to_owned(),
                ..Revision::default()
            };
            deployment.deploy(revision, rollout).unwrap();
        });
    }

    fn send(&mut self, machine: usize, collection: &'static str, id: String, document: Value) {
        self.writes += 1;
        self.messages.push(Message { machine, collection, id, document, version: self.writes });
    }

    fn disturb(&mut self) {
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            match self.random.random_range(0..2000) {
                0..30 => machine.is_online = false,
                30..150 => machine.is_online = true,
                150..156 => {
                    let kind = if machine.labels["kind"] == "ship" { "buoy" } else { "ship" };
                    (machine.labels, machine.is_unread) = ([("kind".to_owned(), kind.to_owned())].into(), true);
                    machine.reported_at = 0;
                }
                156..159 => {
                    *machine = Machine::new(index, &machine.labels["kind"], &mut self.random);
                    if let Some(command) = self.assignments.get(&index).cloned() {
                        self.send(index, DESIRED, command.id.clone(), command.document());
                    }
                }
                _ => {}
            }
        }
        for index in (self.machines.len()..MACHINES).take(3) {
            self.machines.push(Machine::new(index, "ship", &mut self.random));
        }
    }

    fn run_machines(&mut self) {
        for index in 0..self.machines.len() {
            let (machine, now) = (&mut self.machines[index], self.now);
            if machine.follow(now) {
                assert_eq!(machine.labels["kind"], "ship");
                self.installed.entry(machine.revision().unwrap().to_owned()).or_default().insert(index);
            }
            if let Some(generation) = machine.blocked.take() {
                let (command_id, reason, sig) = ("desired/web".to_owned(), "its window".to_owned(), String::new());
                let result = OrderResult { command_id, state: CommandState::Pending, reason, generation, sig };
                let mut document = json!(result);
                document["sig"] =
                    report::sign(machine.key.as_bytes(), &result.signed_text(&machine.name), [0; 32]).into();
                self.send(index, RESULTS, format!("{index}:desired/web"), document);
            }
            let machine = &mut self.machines[index];
            let report = machine.workload_report(now);
            if report != machine.report || now - machine.reported_at >= HEARTBEAT {
                (machine.report, machine.reported_at) = (report.clone(), now);
                let heartbeat = machine.heartbeat(now);
                self.send(index, DEPLOYMENTS, format!("{index}:web"), report);
                self.send(index, PLATFORMS, index.to_string(), heartbeat);
            }
        }
    }

    /// The last write of a document wins.
    fn deliver(&mut self) {
        self.messages.shuffle(&mut self.random);
        for message in std::mem::take(&mut self.messages) {
            let machine = &mut self.machines[message.machine];
            if !machine.is_online || self.random.random_bool(0.3) {
                self.messages.push(message);
                continue;
            }
            let Message { collection, id, document, version, .. } = message;
            let newest = self.versions.entry((collection, id.clone())).or_default();
            if std::mem::replace(newest, version.max(*newest)) > version {
                continue;
            }
            if collection == DESIRED {
                (machine.document, machine.is_unread) = (Command::read(DESIRED, &id, &document.to_string()), true);
            } else {
                self.view.apply(collection, &id, Some(&document.to_string()), |_| true);
            }
        }
    }

    fn control(&mut self) {
        for (agent, _, heartbeat) in self.view.reporting() {
            self.trust.keys.entry(agent.clone()).or_insert_with(|| heartbeat.seal_key.clone());
        }
        // Sometimes both controllers plan before either has the writes of the other.
        let mut signers = SIGNERS;
        signers.shuffle(&mut self.random);
        let planning = &signers[..if self.random.random_bool(0.3) { 2 } else { 1 }];
        let plan = |behind: &u64| reconcile(&self.view, &self.trust, Time((self.now - behind) * 1000));
        for plan in Vec::from_iter(planning.iter().map(plan)) {
            self.execute(plan);
        }
    }

    fn execute(&mut self, plan: Plan) {
        self.view.rollouts.extend(plan.progress.into_iter().map(|(name, progress)| (name, progress.rollout)));
        for ((agent, _), assignment) in plan.assignments {
            let mut payload = json!(assignment);
            payload["spec"] = json!({ "container": { "image": format!("web:{}", assignment.revision_id) } });
            let (index, command) = (agent.parse().unwrap(), Command::desired(format!("{agent}:web"), &payload));
            self.view.apply(DESIRED, &command.id, Some(&command.document().to_string()), |_| true);
            self.send(index, DESIRED, command.id.clone(), command.document());
            self.assignments.insert(index, command);
        }
    }

    fn run_until(&mut self, what: &str, is_calm: bool, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            self.now += TICK;
            if !is_calm {
                self.disturb();
            }
            self.run_machines();
            self.deliver();
            self.control();
            if is_done(self) {
                return;
            }
        }
        let mut rows = reconcile(&self.view, &self.trust, Time(self.now * 1000)).progress.remove("web").unwrap().rows;
        rows.retain(|row| row.counts && row.wave.is_some() && row.state != MachineState::Healthy);
        unreachable!("{what} has not ended: {:?}, and waits for {rows:#?}", self.view.rollouts["web"]);
    }
}

#[test]
fn all_machines_end_on_the_desired_revision_and_a_bad_one_stays_in_the_first_wave() {
    for seed in 0..std::env::var("PEAT_FLEET_SEEDS").map_or(1, |count| count.parse().unwrap()) {
        let (mut world, state) = (World::new(seed), |world: &World| world.view.rollouts["web"].state);
        world.deploy("first");
        world.run_until("the first rollout", false, |world| state(world).is_complete);
        world.deploy(BAD);
        world.run_until("the bad rollout", false, |world| {
            assert!(state(world).wave == 0 && !state(world).is_complete, "seed {seed}: it has passed");
            state(world).is_halted
        });
        let before = world.assignments.clone();
        world.change(|deployment, rollout| deployment.undo(None, rollout).unwrap());
        world.control();
        let is_bad = |command: &Command| Assignment::of(command).unwrap().revision_id == BAD;
        assert!(before.iter().all(|(index, old)| (world.assignments[index] != *old) == is_bad(old)), "seed {seed}");
        world.deploy("last");
        world.run_until("the last rollout", false, |world| state(world).is_complete);
        world.machines.iter_mut().for_each(|machine| machine.is_online = true);
        world.run_until("the convergence", true, |world| {
            world.machines.iter().all(|it| it.revision() == (it.labels["kind"] == "ship").then_some("last"))
        });
        let members = world.machines.iter().filter(|machine| machine.revision().is_some()).count();
        assert!(world.machines.len() == MACHINES && (500..990).contains(&members), "seed {seed}: {members} members");
        assert!((1..=10).contains(&world.installed[BAD].len()), "seed {seed}: {:?}", world.installed[BAD]);
    }
}
