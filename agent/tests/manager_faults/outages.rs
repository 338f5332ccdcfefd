//! Runtimes that are away, hang, or cannot make a step.

use super::*;
use peat_agent_core::failure::Cause;
use peat_fake_runtime::Mode;
use peat_serve::admin;
use std::time::Instant;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The status code and the body of `GET /health`.
async fn health(machine: &Machine) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let routes = admin::routes(peat_agent::metrics::Monitoring(Arc::default(), Arc::clone(&machine.manager)));
    tokio::spawn(admin::serve(listener, routes, Default::default()));
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    format!("{} {}", answer.split(' ').nth(1).unwrap(), answer.lines().last().unwrap())
}

#[tokio::test]
async fn a_task_that_has_panicked_fails_the_health_check() {
    let machine = Machine::new();
    // This poisons the lock of the fake runtime, so that the next call of it panics.
    let fake = machine.vms.clone();
    std::thread::spawn(move || fake.world().exit(&id("missing"), 1)).join().unwrap_err();
    let expected = r#"503 {"reason":"the task `supervise vm` has panicked","status":"unhealthy"}"#;
    let has_failed = async || Some(health(&machine).await).filter(|answer| answer == expected).ok_or("another answer");
    peat_cluster::wait_for(TIMEOUT, expected, has_failed).await.unwrap();
}

#[tokio::test]
async fn an_outage_of_a_runtime_loses_and_removes_nothing() {
    let mut machine = Machine::new();
    let names = ["one", "two", "three"];
    for name in names {
        machine.run(name, "r1").await;
    }
    let steps = machine.containers.world().steps.clone();
    machine.containers.set_mode(Mode::Down);
    for name in names {
        machine.wait_for(name, UNKNOWN).await;
    }
    machine.wait("one", "out of reach", |_| machine.manager.runtimes()[&Kind::Container].is_err()).await;
    assert!(machine.manager.runtimes()[&Kind::Vm].is_ok());
    assert_eq!(health(&machine).await, r#"200 {"status":"healthy"}"#);
    // Also over a restart of the agent, and for as many lists as fit into a second.
    machine.restart().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(machine.manager.statuses(None).len(), 3);
    assert_eq!(machine.containers.world().steps, steps);
    machine.containers.set_mode(Mode::Up);
    for name in names {
        machine.wait_for(name, RUNNING).await;
    }
    assert_eq!(machine.containers.world().steps, steps);
}

#[tokio::test]
async fn a_runtime_that_hangs_delays_neither_answers_nor_other_runtimes() {
    let machine = Machine::new();
    machine.run("web", "r1").await;
    machine.containers.set_mode(Mode::Hangs);
    machine.apply("db", "r1").await.unwrap();
    machine.wait_for("db", UNKNOWN).await;
    let started = Instant::now();
    machine.manager.order(apply_vm("vm", "r1"), None).await.unwrap();
    machine.apply("web", "r2").await.unwrap();
    machine.delete("db").await.unwrap();
    machine.wait_for("vm", RUNNING).await;
    // One call to the runtime that hangs takes 50 ms, and it gets some all the time.
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    machine.containers.set_mode(Mode::Up);
    machine.wait_for_revision("web", "r2").await;
    machine.wait_until_gone("db").await;
}

#[tokio::test]
async fn an_agent_that_starts_before_its_runtimes_uses_them_when_they_are_up() {
    let mut machine = Machine::new();
    machine.containers.set_mode(Mode::Down);
    machine.vms.set_mode(Mode::Down);
    machine.restart().await;
    machine.apply("web", "r1").await.unwrap();
    machine.manager.order(apply_vm("vm", "r1"), None).await.unwrap();
    machine.wait_for("web", UNKNOWN).await;
    machine.containers.set_mode(Mode::Up);
    machine.wait_for("web", RUNNING).await;
    machine.vms.set_mode(Mode::Up);
    machine.wait_for("vm", RUNNING).await;
}

#[tokio::test]
async fn a_delete_ends_only_when_the_runtime_has_removed_the_workload() {
    let mut machine = Machine::new();
    machine.run("web", "r1").await;
    machine.containers.set_mode(Mode::Down);
    machine.delete("web").await.unwrap();
    machine.restart().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(machine.state("web"), Some(UNKNOWN));
    machine.containers.set_mode(Mode::Up);
    machine.wait_until_gone("web").await;
    assert!(machine.containers.world().instances.is_empty());
}

#[tokio::test]
async fn a_failure_is_tried_again_until_it_is_over_and_restarts_do_not_forget_it() {
    let mut machine = Machine::new();
    machine.containers.world().missing.insert("r1".to_owned(), Cause::ImageMissing);
    machine.apply("web", "r1").await.unwrap();
    let attempts =
        |status: &WorkloadStatus| status.metadata.get("retry_attempts").map_or(0, |count| count.parse().unwrap());
    machine.wait("web", "tried 3 times", |status| status.is_some_and(|status| attempts(&status) >= 3)).await;
    machine.restart().await;
    let status = machine.status("web").unwrap();
    assert!(attempts(&status) >= 3, "{status:?}");
    assert_eq!(status.metadata["failure_reason"], "image_missing");
    machine.containers.world().missing.clear();
    machine.wait_for("web", RUNNING).await;

    // The same order again is another try at once.
    machine.containers.world().missing.insert("r2".to_owned(), Cause::InvalidSpec);
    machine.apply("web", "r2").await.unwrap();
    let has_failed = |status: WorkloadStatus| status.metadata.contains_key("retry_terminal");
    machine.wait("web", "refused", |status| status.is_some_and(has_failed)).await;
    assert_eq!(machine.status("web").unwrap().revision_id, "r1");
    machine.containers.world().missing.clear();
    assert_eq!(machine.apply("web", "r2").await.unwrap(), Outcome::Unchanged);
    machine.wait_for_revision("web", "r2").await;
}

#[tokio::test]
async fn what_somebody_else_ends_or_removes_is_repaired() {
    let machine = Machine::new();
    machine.run("web", "r1").await;
    let id = id("web");
    machine.containers.change(&id, |world| world.exit(&id, 137));
    machine.wait("web", "repaired", |_| machine.containers.world().steps.len() == 3).await;
    machine.wait_for("web", RUNNING).await;
    // Without an event.
    machine.containers.world().instances.clear();
    machine.wait("web", "repaired", |_| machine.containers.world().steps.len() == 5).await;
    machine.wait_for("web", RUNNING).await;
    let actions = machine.manager.actions();
    let types: Vec<_> = actions.iter().map(|action| (action.action_type.as_str(), action.status.as_str())).collect();
    assert_eq!(types, [("apply_workload", "completed"), ("reconcile", "completed"), ("reconcile", "completed")]);
}

#[tokio::test]
async fn a_step_without_effect_is_not_repeated_at_full_speed() {
    let machine = Machine::new();
    machine.containers.world().is_forgetful = true;
    let started = Instant::now();
    machine.apply("web", "r1").await.unwrap();
    let deploys = || machine.containers.world().steps.iter().filter(|step| step.starts_with("deploy")).count();
    machine.wait("web", "deployed 3 times", |_| deploys() >= 3).await;
    // Two pauses of at least 125 ms.
    assert!(started.elapsed() >= Duration::from_millis(250), "{:?}", started.elapsed());
    machine.containers.world().is_forgetful = false;
    machine.wait_for("web", RUNNING).await;
}
