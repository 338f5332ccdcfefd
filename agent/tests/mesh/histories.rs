//! Seeded histories of all commands that change a fleet, with restores of the backup of any earlier step.
//!
//! Two deployments share one workload. What runs may change only as the command has said before it acted.

use super::deployments::machine;
use super::fields::examples;
use super::machine::Machine;
use peat_test_kit::fleet::Node;
use peat_test_kit::headquarters::Headquarters;
use peat_test_kit::wait_for;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each has a machine of its name that never leaves it. Without any machine, nobody could know of a later change.
const DEPLOYMENTS: [&str; 2] = ["stable", "canary"];
const MOVING: [&str; 2] = ["aurora", "boreas"];
const STEPS: usize = 14;

/// The revision of each machine that has the workload, without what follows a plus.
type States = BTreeMap<String, String>;

struct Fleet {
    random: SmallRng,
    hub: Node,
    edge: Node,
    headquarters: Headquarters,
    machines: BTreeMap<&'static str, Machine>,
    /// What has been announced so far.
    expected: States,
    history: Vec<String>,
}

fn short(revision: &str) -> String {
    revision.split('+').next().unwrap().to_owned()
}

impl Fleet {
    async fn start(seed: u64) -> Self {
        let hub = Node::alone();
        let edge = hub.neighbour_holding("*:stable,*:canary,*:aurora,*:boreas,*:all");
        let mut headquarters = Headquarters::new(&hub).await;
        headquarters.start_controller();
        let mut machines = BTreeMap::new();
        for name in DEPLOYMENTS.into_iter().chain(MOVING) {
            machines.insert(name, machine(name, &edge, &headquarters));
            headquarters.sees("fleet", name).await;
            headquarters.run(&format!("machine set {name} port=1")).await.unwrap();
        }
        let random = SmallRng::seed_from_u64(seed);
        let expected = States::new();
        let history = vec![format!("seed {seed}")];
        Self { random, hub, edge, headquarters, machines, expected, history }
    }

    fn states(&self) -> States {
        let state = |(name, machine): (&&str, &Machine)| {
            machine.container("web").map(|(revision, _)| ((*name).to_owned(), short(&revision)))
        };
        self.machines.iter().filter_map(state).collect()
    }

    fn pick(&mut self, among: &[&'static str]) -> &'static str {
        among.choose(&mut self.random).unwrap()
    }

    async fn deploy(&mut self, name: &str, step: usize) {
        let is_running = self.random.random_ratio(4, 5);
        let port = self.pick(&["80", "${machine.port}"]);
        let containers = Vec::from_iter(examples().into_iter().filter_map(|it| it.get("container").cloned()));
        let mut container = containers.choose(&mut self.random).unwrap().clone();
        container["image"] = format!("web:{step}").into();
        container["env"] = json!({ "PORT": port });
        let manifest = json!({
            "id": "web", "revision": format!("r{step}"), "desired": if is_running { "running" } else { "stopped" },
            "container": container,
        });
        let others = self.pick(&["aurora,boreas", "ring=a", "ring=b", "ring=a,env=test", "aurora"]);
        let waves = self.pick(&["1", "100%", "1,50%"]);
        let flags = format!("--name={name} --to={name} --to={others} --waves={waves} --soak=0s --allow-removal");
        self.history.push(format!("deploy {manifest} {flags}"));
        let said = self.headquarters.deploy(&manifest, &format!("{flags} --dry-run --output=json")).await.unwrap();
        let plan: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        let before = self.expected.clone();
        for change in plan["changes"].as_array().unwrap() {
            let machine = change["machine"].as_str().unwrap();
            assert_eq!(change["from"].as_str().map(short), before.get(machine).cloned(), "{plan}");
            self.expect(machine, change["to"].as_str().map(short));
        }
        self.headquarters.deploy(&manifest, &flags).await.unwrap();
    }

    fn expect(&mut self, machine: &str, revision: Option<String>) {
        match revision {
            Some(revision) => self.expected.insert(machine.to_owned(), revision),
            None => self.expected.remove(machine),
        };
    }

    /// Runs a command that may be refused. It announces first installations only together with other effects.
    async fn run(&mut self, command: &str) {
        let result = self.headquarters.run(command).await;
        self.history.push(format!("{command}: {result:?}"));
        for line in result.iter().flat_map(|said| said.lines()).filter_map(|line| line.strip_prefix("this will ")) {
            let (effect, machines) = line.split_once(" on ").unwrap();
            let words: Vec<_> = effect.split(' ').collect();
            for machine in machines.split(", ") {
                match words[..] {
                    ["update", "web", "from", _, "to", to] | ["install", "web", to] => {
                        self.expect(machine, Some(to.to_owned()));
                    }
                    ["remove", "web"] => self.expect(machine, None),
                    _ => assert!(self.expected.contains_key(machine), "{line}"),
                }
            }
        }
    }

    /// Waits until headquarters and the machines have the same documents, and have done all that follows from them.
    async fn settle(&self) {
        wait_for("the fleet to settle", async || {
            for (name, machine) in &self.machines {
                for id in [format!("{name}:web"), format!("{name}:.record")] {
                    if self.hub.get("desired", &id).await != self.edge.get("desired", &id).await {
                        return Err(format!("{id} is on its way after {:#?}", self.history));
                    }
                }
                let reported = self.hub.get("deployments", &format!("{name}:web")).await;
                let reported = if reported["actual"] == "deleted" { None } else { reported["version"].as_str() };
                if reported != machine.container("web").as_ref().map(|it| it.0.as_str()) {
                    return Err(format!("the report of {name} is on its way after {:#?}", self.history));
                }
            }
            let records = self.headquarters.run("machine get").await?;
            let said = self.headquarters.run("deployment get --output=json").await?;
            let listed: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
            let is_done = |it: &Value| ["complete", "outdated"].contains(&it["phase"].as_str().unwrap());
            let are_done = listed["deployments"].as_array().unwrap().iter().all(is_done);
            let states = self.states();
            let is_there = |(name, revision)| states.get(name) == Some(revision);
            if !are_done || records.contains("does not have these labels") || !self.expected.iter().all(is_there) {
                return Err(format!("{said}{states:?}, and not {:?}, after {:#?}", self.expected, self.history));
            }
            Ok(())
        })
        .await;
    }

    async fn step(&mut self, step: usize) {
        let before = self.states();
        let name = self.pick(&DEPLOYMENTS);
        let moving = self.pick(&MOVING);
        let mut may_install = true;
        match if step < 2 { 0 } else { self.random.random_range(0..11) } {
            0..3 => {
                may_install = false;
                self.deploy(if step < 2 { DEPLOYMENTS[step] } else { name }, step).await;
            }
            3 => self.run(&format!("rollout undo {name}")).await,
            4 => self.run(&format!("deployment delete {name}")).await,
            5 => {
                self.run(&format!("rollout pause {name}")).await;
                self.run(&format!("rollout resume {name}")).await;
            }
            6..8 => {
                let ring = self.pick(&["a", "b", "c"]);
                self.run(&format!("machine set {moving} --label=ring={ring} --allow-removal")).await;
            }
            8 => self.run(&format!("machine set {moving} port={step}")).await,
            _ => {
                may_install = false;
                let earlier = self.random.random_range(1..step);
                self.history.push(format!("restore the backup of step {earlier}"));
                self.hub.restore(&self.headquarters.path(&format!("backup-{earlier}")));
            }
        }
        self.settle().await;
        wait_for("the announced removals", async || {
            let is_removed = |name: &String| before.contains_key(name) && !self.expected.contains_key(name);
            let states = self.states();
            if states.keys().any(is_removed) { Err(format!("{states:?} after {:#?}", self.history)) } else { Ok(()) }
        })
        .await;
        let after = self.states();
        assert!(may_install || after.keys().eq(self.expected.keys()), "{after:?} after {:#?}", self.history);
        self.expected = after;
        self.hub.back_up(&self.headquarters.path(&format!("backup-{step}")));
    }
}

async fn tell(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let mut fleet = Fleet::start(seed).await;
        for step in 0..STEPS {
            fleet.step(step).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_change_only_as_the_commands_have_said() {
    tell(0..1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn workloads_change_only_as_the_commands_have_said_in_many_histories() {
    tell(1..13).await;
}
