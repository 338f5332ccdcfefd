//! An agent that is killed at any point.

use super::*;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;

const KILLS: usize = 1000;
/// The kills go on until so many revisions were deployed between them.
const DEPLOYMENTS: usize = 101;
const NAMES: [&str; 4] = ["web", "db", "cache", "job"];

/// What was ordered for a workload.
#[derive(Debug, Default)]
struct Ordered {
    /// The latest order with an answer, or the one after it. Which, the next agent tells.
    answered: Option<Want>,
    asked: Option<Want>,
    stops: usize,
    deletes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Want {
    /// Equal orders may have followed. Their generations need not survive.
    generations: RangeInclusive<u64>,
    desired: Desired,
    revision: String,
}

impl Ordered {
    /// Checks that the agent has the latest order that it has answered, or a later one.
    fn check(&mut self, name: &str, status: Option<&WorkloadStatus>) {
        let generation: Option<u64> = status.map(|status| status.metadata["generation"].parse().unwrap());
        let is_stored = |want: &Option<Want>| match (want, generation) {
            (Some(want), Some(generation)) => want.generations.contains(&generation),
            (Some(want), None) => want.desired == Desired::Deleted,
            (None, generation) => generation.is_none(),
        };
        let asked = self.asked.take();
        if asked.is_some() && is_stored(&asked) {
            self.answered = asked;
        }
        assert!(is_stored(&self.answered), "{name}: answered {:?}, stored {generation:?}", self.answered);
    }
}

/// Gives random orders until it is killed.
async fn give_orders(
    manager: &Arc<Manager>,
    ordered: &mut BTreeMap<&'static str, Ordered>,
    last: &mut u64,
    random: &mut SmallRng,
) {
    loop {
        let name = NAMES[random.random_range(0..NAMES.len())];
        let workload = ordered.entry(name).or_default();
        *last += 1;
        let current = workload.answered.as_ref().filter(|want| want.desired != Desired::Deleted);
        let (order, revision) = match (random.random_range(0..6), current) {
            (0, _) => (order(name, Desired::Deleted), String::new()),
            (1, Some(current)) => (order(name, Desired::Stopped), current.revision.clone()),
            (2, Some(current)) => (order(name, Desired::Running), current.revision.clone()),
            _ => (apply(name, &format!("r{last}")), format!("r{last}")),
        };
        workload.stops += usize::from(order.desired == Desired::Stopped);
        workload.deletes += usize::from(order.desired == Desired::Deleted);
        let first = match &workload.answered {
            Some(want) if want.desired == order.desired && want.revision == revision => *want.generations.start(),
            _ => *last,
        };
        let want = Want { generations: first..=*last, desired: order.desired, revision };
        workload.asked = Some(want.clone());
        manager.order(Order { generation: Some(*last), ..order }, None).await.unwrap();
        workload.asked = None;
        workload.answered = Some(want);
        if random.random_bool(0.5) {
            tokio::time::sleep(Duration::from_micros(random.random_range(0..2000))).await;
        }
    }
}

/// Copies a state file and its keys as the kernel has them when their process is killed: no write is done in half.
fn copy_of_killed(from: &Path, to: &Path) {
    let read = || {
        let keys = fs::read_dir(from.with_added_extension("keys")).into_iter().flatten().flatten();
        let keys: BTreeMap<_, _> = keys.filter_map(|key| Some((key.file_name(), fs::read(key.path()).ok()?))).collect();
        (fs::read(from).unwrap(), keys)
    };
    let (content, keys) = std::iter::repeat_with(read).find(|copy| *copy == read()).unwrap();
    fs::write(to, content).unwrap();
    let folder = to.with_added_extension("keys");
    fs::create_dir(&folder).unwrap();
    keys.iter().for_each(|(name, key)| fs::write(folder.join(name), key).unwrap());
}

#[test]
fn a_thousand_kills_lose_no_answer_and_disturb_no_workload() {
    let folder = folder();
    let root = folder.path().to_owned();
    let path = |life: usize| root.join(format!("{life}.db"));
    let (containers, vms) = (Fake::new(), Fake::new());
    let mut random = SmallRng::seed_from_u64(1);
    let (mut ordered, mut last) = (BTreeMap::<&str, Ordered>::new(), 0);
    let deployments = || containers.world().steps.iter().filter(|step| step.starts_with("deploy")).count();
    let mut life = 0;
    // On a busy machine, less happens between two kills.
    while life < KILLS || deployments() < DEPLOYMENTS {
        assert!(life < 20 * KILLS, "too little happened: {}", deployments());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let manager = start(&path(life), &containers, &vms);
            for (name, workload) in &mut ordered {
                workload.check(name, manager.status(&id(name)).as_ref());
            }
            let lifetime = Duration::from_micros(random.random_range(0..5000));
            let _ = tokio::time::timeout(lifetime, give_orders(&manager, &mut ordered, &mut last, &mut random)).await;
        });
        // No task runs any more, and the thread that writes has what it has.
        copy_of_killed(&path(life), &path(life + 1));
        drop(runtime);
        fs::remove_file(path(life)).unwrap();
        life += 1;
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let manager = start(&path(life), &containers, &vms);
        let machine = Machine { folder, containers, vms, manager };
        for (name, workload) in &mut ordered {
            workload.check(name, machine.status(name).as_ref());
            let Some(want) = &workload.answered else { continue };
            match want.desired {
                Desired::Running => machine.wait_for_revision(name, &want.revision).await,
                Desired::Stopped => machine.wait_for(name, STOPPED).await,
                Desired::Deleted => machine.wait_until_gone(name).await,
            }
        }
        let world = machine.containers.world();
        let mut deployed = BTreeSet::new();
        for step in &world.steps {
            assert!(!step.starts_with("deploy") || deployed.insert(step), "{step} again");
        }
        let count = |step: String| world.steps.iter().filter(|made| **made == step).count();
        for (name, workload) in &ordered {
            assert!(count(format!("stop {name}")) <= workload.stops);
            assert!(count(format!("remove {name}")) <= workload.deletes);
        }
    });
}
