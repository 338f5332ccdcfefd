//! An agent on real Docker that is killed at any point.

use peat_proto::agent::persys::agent::v1::{ActualState, DesiredState};
use peat_test_kit::agent::{Machine, SERVE};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const KILLS: usize = 100;
/// The agent is killed up to so long after an answer: Docker needs about that for a container, or more if busy.
const MAX_LIFE: Duration = Duration::from_millis(600);
const NAMES: [&str; 5] = ["web", "db", "cache", "job-a", "job-b"];

fn is_job(name: &str) -> bool {
    name.starts_with("job")
}

/// A container with a volume that is deleted with it.
fn spec(machine: &Machine, name: &str, revision: &str) -> Value {
    let (script, policy) = if is_job(name) { ("true", "no") } else { (SERVE, "always") };
    let mut spec = machine.container(&format!("{name}-{revision}"), script);
    spec["container"]["restart_policy"] = json!({ "policy": policy });
    spec["container"]["managed_volumes"] = json!([{ "name": name, "mount_path": "/data", "retain_policy": "Delete" }]);
    spec
}

#[tokio::test]
#[ignore = "long"]
async fn a_hundred_kills_lose_no_answer_and_start_nothing_twice() {
    let Some(mut machine) = Machine::start("aurora", &["--compose-enabled=false"]).await else { return };
    let mut random = SmallRng::seed_from_u64(std::env::var("PEAT_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let start = Instant::now();
    machine.apply("steady", "r", &spec(&machine, "steady", "r")).await;
    machine.wait_for("steady", "r", ActualState::Running).await;
    let max_life = start.elapsed().clamp(MAX_LIFE, 4 * MAX_LIFE);
    let mut answered = BTreeMap::from([("steady", "r".to_owned())]);
    for kill in 0..KILLS {
        let (name, revision) = (NAMES[random.random_range(0..NAMES.len())], format!("r{kill}"));
        if random.random_bool(0.3) {
            machine.delete(name).await;
            answered.remove(name);
        } else {
            machine.apply(name, &revision, &spec(&machine, name, &revision)).await;
            answered.insert(name, revision);
        }
        tokio::time::sleep(random.random_range(Duration::ZERO..max_life)).await;
        machine.restart().await;
        for name in NAMES {
            let status = machine.status(name).await.filter(|status| status.desired_state == DesiredState::Running);
            let stored =
                status.as_ref().map(|status| status.metadata.get("target_revision").unwrap_or(&status.revision_id));
            assert_eq!(stored, answered.get(name), "{name} after kill {kill}");
        }
    }

    for name in NAMES.iter().filter(|name| !answered.contains_key(*name)) {
        machine.wait_until(name, |status| status.is_none()).await;
    }
    for (name, revision) in &answered {
        machine.wait_for(name, revision, if is_job(name) { ActualState::Stopped } else { ActualState::Running }).await;
        machine.wait_until(name, |_| machine.starts().contains(&format!("{name}-{revision}"))).await;
    }
    for list in [&["ps", "--all", "--format={{.Names}}"][..], &["volume", "ls", "--quiet"]] {
        let names = machine.run("docker", list).await;
        assert_eq!(names.lines().collect::<BTreeSet<_>>(), answered.keys().copied().collect(), "docker {list:?}");
    }
    let mut started = BTreeSet::new();
    let twice: Vec<_> = machine.starts().into_iter().filter(|mark| !started.insert(mark.clone())).collect();
    assert_eq!(twice, [""; 0], "started twice");
    assert!(started.len() > KILLS / 10, "too little happened: {started:?}");
}

#[tokio::test]
async fn volume_is_deleted_with_a_workload_whose_container_is_gone() {
    let Some(machine) = Machine::start("aurora", &["--compose-enabled=false"]).await else { return };
    machine.apply("web", "r1", &spec(&machine, "web", "r1")).await;
    machine.wait_for("web", "r1", ActualState::Running).await;
    // Without the image, the agent cannot create the container again.
    machine.run("docker", &["rmi", "--force", peat_test_kit::daemons::BUSYBOX]).await;
    machine.run("docker", &["rm", "--force", "web"]).await;
    machine.delete("web").await;
    machine.wait_until("web", |status| status.is_none()).await;
    assert_eq!(machine.run("docker", &["volume", "ls", "--quiet"]).await, "");
}
