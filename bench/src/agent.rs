//! The workload agent beside `docker` and `docker-compose` on the same daemon.
#![allow(clippy::unwrap_used, reason = "the test kit panics too")]

use crate::{Figure, Plan, Quantity, Report};
use anyhow::{Context as _, Result};
use futures::stream::{self, StreamExt as _};
use peat_cluster::{Unsupported, apt};
use peat_proto::agent::persys::agent::v1::ActualState;
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::fleet::{Node, pair};
use serde_json::{Value, json};
use std::fs;
use std::time::{Duration, Instant};

const ROUNDS: usize = 20;
const CONTAINERS: usize = 100;
/// Two rounds of the agent's regular work.
const IDLE: Duration = Duration::from_secs(60);

/// Durations of one kind of work.
#[derive(Default)]
struct Times(Vec<Duration>);

impl Times {
    async fn of<T>(count: usize, work: impl AsyncFn(usize) -> T) -> Self {
        let mut times = Self::default();
        for round in 0..count {
            times.add(work(round)).await;
        }
        times
    }

    async fn add(&mut self, work: impl Future) {
        let start = Instant::now();
        work.await;
        self.0.push(start.elapsed());
    }

    fn percentile(mut self, percentile: usize) -> Quantity {
        self.0.sort();
        Quantity::millis(self.0[(self.0.len() * percentile).div_ceil(100) - 1].as_secs_f64() * 1000.0)
    }
}

/// A figure with a budget of its own unit.
fn at_most(work: &str, figure: Quantity, limit: f64) -> Figure {
    Figure::new(work, figure).budget(format!("≤ {}", figure.with_value(limit)), |value, _| value <= limit)
}

fn service() -> Value {
    json!({ "container": { "image": BUSYBOX, "command": ["sh", "-c", SERVE] } })
}

async fn docker_run(machine: &Machine, name: &str) {
    machine
        .run("docker", &["run", "--detach", "--restart=unless-stopped", "--name", name, BUSYBOX, "sh", "-c", SERVE])
        .await;
}

async fn deploy(machine: &Machine, id: &str, spec: &Value) {
    machine.apply(id, "r1", spec).await;
    machine.wait_for(id, "r1", ActualState::Running).await;
}

async fn remove(machine: &Machine, id: &str) {
    machine.delete(id).await;
    machine.wait_until(id, |status| status.is_none()).await;
}

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if plan.quick {
        report.leave_out("the workload agent", "--quick");
        return Ok(());
    }
    let binaries = plan.node.parent().context("find the folder of the binaries")?;
    peat_test_kit::BINARIES.get_or_init(|| binaries.to_owned());
    let docker = match async { apt::tool("docker-compose").await.and(Docker::start().await) }.await {
        Ok(docker) => docker,
        Err(error) => {
            report.leave_out("the workload agent", error.downcast::<Unsupported>()?.to_string());
            return Ok(());
        }
    };
    let (mut hub, near) = pair();
    let far = near.neighbour();
    let mut machine = Machine::beside(docker, "far", &["--node-api", &far.url()]).await;
    one_container(&machine, report).await;
    update(&machine, report).await;
    compose(&machine, report).await;
    through_the_mesh(&machine, &mut hub, &near, report).await;
    many_containers(&machine, report).await;
    idle(&machine, report).await;
    repairs(&machine, report).await;
    calls(&machine, report).await;
    drop((hub, near, far));
    restart_offline(&mut machine, report).await;
    Ok(())
}

async fn one_container(machine: &Machine, report: &mut Report) {
    let mut raw = Times::default();
    let mut own = Times::default();
    for _ in 0..ROUNDS {
        raw.add(docker_run(machine, "raw")).await;
        machine.run("docker", &["rm", "--force", "raw"]).await;
        own.add(deploy(machine, "own", &service())).await;
        remove(machine, "own").await;
    }
    let raw = raw.percentile(50);
    let own = Figure::new("order to running container, p50", own.percentile(50)).against("`docker run`", raw);
    report.add(own.budget("≤ 50 ms more", |own, _| own <= raw.value + 50.0));
}

/// From the end of the old container to the start of the new one, by Docker's events.
async fn update(machine: &Machine, report: &mut Report) {
    for revision in ["r0", "r1", "r2", "r3", "r4", "r5"] {
        let mut spec = machine.container(revision, SERVE);
        spec["container"]["ports"] = json!([{ "host_port": 80, "container_port": 80 }]);
        machine.apply("updated", revision, &spec).await;
        machine.wait_for("updated", revision, ActualState::Running).await;
    }
    let events = "events --since=1h --until=0s -f label=peat.workload=updated -f event=die -f event=start --format={{.TimeNano}}";
    let events = machine.run("docker", &events.split(' ').collect::<Vec<_>>()).await;
    let nanos: Vec<u64> = events.lines().skip(1).map(|line| line.parse().unwrap()).collect();
    let gaps = Times(nanos.chunks(2).map(|pair| Duration::from_nanos(pair[1] - pair[0])).collect());
    report.add(at_most("gap of an update on one port, p50", gaps.percentile(50), 300.0));
    remove(machine, "updated").await;
}

async fn compose(machine: &Machine, report: &mut Report) {
    let services: Value = (0..5).map(|n| (format!("s{n}"), service()["container"].take())).collect();
    let yaml = json!({ "services": services }).to_string();
    fs::write(machine.path("docker-compose.yml"), &yaml).unwrap();
    let spec = json!({ "compose": { "compose_yaml": yaml } });
    let mut raw = Times::default();
    let mut own = Times::default();
    let mut again = Times::default();
    for _ in 0..5 {
        raw.add(machine.run("docker-compose", &["-p", "raw", "up", "--detach"])).await;
        machine.run("docker-compose", &["-p", "raw", "down"]).await;
        own.add(deploy(machine, "shop", &spec)).await;
        again.add(deploy(machine, "shop", &spec)).await;
        remove(machine, "shop").await;
    }
    let own = Figure::new("compose project of 5 services, p50", own.percentile(50));
    report.add(own.against("`docker-compose up`", raw.percentile(50)).budget("≤ 0.7 ×", |_, ratio| ratio <= 0.7));
    report.add(at_most("the same order again, p50", again.percentile(50), 20.0));
}

/// The hub is killed as soon as its neighbour has the command.
async fn through_the_mesh(machine: &Machine, hub: &mut Node, near: &Node, report: &mut Report) {
    let mut times = Times::default();
    for round in 0..ROUNDS {
        let id = format!("m{round}");
        hub.restart();
        hub.put("links", &id, &json!({ "is_up": true })).await;
        near.wait_for("links", &id, json!({ "is_up": true })).await;
        let command = async {
            hub.order("far", "workload.apply", &id, &service()).await;
            near.wait_for("commands", &id, json!({ "target_id": "far" })).await;
            hub.kill();
            machine.wait_for(&id, "r1", ActualState::Running).await;
        };
        times.add(command).await;
        remove(machine, &id).await;
    }
    report.add(at_most("command of a hub that dies to running container, two hops, p95", times.percentile(95), 2000.0));
    let heartbeat = near.get("platforms", "far").await.to_string();
    report.add(at_most("size of a heartbeat", Quantity::bytes(heartbeat.len() as f64), 1024.0));
}

/// Leaves the workloads `c0` to `c99` running.
async fn many_containers(machine: &Machine, report: &mut Report) {
    let names: Vec<_> = (0..CONTAINERS).map(|n| format!("c{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let raw =
        Times::of(1, async |_| stream::iter(&names).for_each_concurrent(8, |name| docker_run(machine, name)).await)
            .await;
    machine.run("docker", &[&["rm", "--force"], &names[..]].concat()).await;
    let own = Times::of(1, async |_| {
        for name in &names {
            machine.apply(name, "r1", &service()).await;
        }
        for name in &names {
            machine.wait_for(name, "r1", ActualState::Running).await;
        }
    });
    let own = Figure::new("100 containers", own.await.percentile(50));
    report.add(own.against("`docker run`, 8 at a time", raw.percentile(50)).budget("≤ 1.2 ×", |_, ratio| ratio <= 1.2));
}

async fn idle(machine: &Machine, report: &mut Report) {
    let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", machine.agent.id().unwrap())).unwrap();
    // User and system time, in hundredths of a second.
    let ticks = || read("stat").split(' ').skip(13).take(2).map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>();
    let before = ticks();
    tokio::time::sleep(IDLE).await;
    report.add(at_most(
        "idle with 100 containers, of one core",
        Quantity::percent((ticks() - before) / IDLE.as_secs_f64()),
        0.5,
    ));
    let kib: f64 =
        read("smaps_rollup").split_whitespace().skip_while(|word| *word != "Pss:").nth(1).unwrap().parse().unwrap();
    report.add(at_most("idle with 100 containers, memory (PSS)", Quantity::mebibytes(kib / 1024.0), 20.0));
}

async fn repairs(machine: &Machine, report: &mut Report) {
    for (first, kind, command, goal) in
        [(0, "killed", &["kill"][..], 1000.0), (ROUNDS, "removed", &["rm", "--force"], 2000.0)]
    {
        let times = Times::of(ROUNDS, async |round| {
            let id = format!("c{}", first + round);
            let before = machine.status(&id).await.unwrap().metadata["container.started_at"].clone();
            machine.run("docker", &[command, &[&id]].concat()).await;
            machine
                .wait_until(&id, |status| {
                    status.is_some_and(|status| {
                        status.actual_state == ActualState::Running && status.metadata["container.started_at"] != before
                    })
                })
                .await;
        });
        report.add(at_most(&format!("repair of a {kind} container, p95"), times.await.percentile(95), goal));
    }
}

async fn calls(machine: &Machine, report: &mut Report) {
    let mut orders = Times::default();
    for id in (0..CONTAINERS).map(|n| format!("s{n}")) {
        orders
            .add(machine.order(
                json!({ "id": id, "revision_id": "r1", "desired_state": "DESIRED_STATE_STOPPED", "spec": service() }),
            ))
            .await;
        machine.wait_for(&id, "r1", ActualState::Stopped).await;
    }
    report.add(at_most("`ApplyWorkload`, durable, p99", orders.percentile(99), 10.0));
    let client = &machine.client.workloads;
    let health = Times::of(1000, async |_| client.health_check(Default::default()).await.unwrap()).await;
    report.add(at_most("`HealthCheck`, p99", health.percentile(99), 5.0));
    let status = Times::of(1000, async |_| machine.status("c0").await).await;
    report.add(at_most("`GetWorkloadStatus`, p99", status.percentile(99), 2.0));
    let list = Times::of(200, async |_| client.list_workloads(Default::default()).await.unwrap()).await;
    report.add(at_most("`ListWorkloads` of 200, p99", list.percentile(99), 20.0));
}

/// Counts from Docker's first answer. It starts containers before that.
async fn restart_offline(machine: &mut Machine, report: &mut Report) {
    for (work, restarts_agent, goal) in [("Docker", false, 5e3), ("Docker and agent, without a mesh", true, 10e3)] {
        machine.docker.signal("TERM");
        machine
            .wait_until("c0", |status| status.is_some_and(|status| status.actual_state != ActualState::Running))
            .await;
        machine.docker.restart().await;
        let start = Instant::now();
        if restarts_agent {
            machine.restart().await;
        }
        for n in 0..CONTAINERS {
            machine.wait_for(&format!("c{n}"), "r1", ActualState::Running).await;
        }
        let work = format!("100 containers reported running after a restart of {work}");
        report.add(at_most(&work, Times(vec![start.elapsed()]).percentile(50), goal));
    }
}
