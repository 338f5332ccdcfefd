//! A state file that is damaged or gone, and workloads of which nothing is stored.

use super::*;
use peat_fake_runtime::Mode;
use std::fs;

#[tokio::test]
async fn a_lost_state_is_rebuilt_from_the_runtimes_without_touching_a_workload() {
    let mut machine = Machine::new();
    for name in ["web", "db", "old"] {
        machine.run(name, "r1").await;
    }
    machine.manager.order(apply_vm("vm", "r1"), None).await.unwrap();
    machine.wait_for("vm", RUNNING).await;
    machine.manager.order(order("db", Desired::Stopped), None).await.unwrap();
    machine.wait_for("db", STOPPED).await;
    let steps = (machine.containers.world().steps.clone(), machine.vms.world().steps.clone());

    machine.manager.stop().await;
    let size = fs::metadata(machine.state_file()).unwrap().len();
    fs::write(machine.state_file(), vec![7; size.try_into().unwrap()]).unwrap();
    machine.vms.set_mode(Mode::Down);
    machine.manager = start(&machine.state_file(), &machine.containers, &machine.vms);
    // Nothing is known of a workload that is deleted before its runtime answers.
    machine.delete("vm").await.unwrap();
    machine.wait_for_revision("web", "r1").await;
    machine.wait_for("db", STOPPED).await;
    assert_eq!((machine.containers.world().steps.clone(), machine.vms.world().steps.clone()), steps);
    let mut names = fs::read_dir(machine.folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(names.any(|name| name.to_string_lossy().contains(".damaged-")), "the damaged file is kept");
    machine.vms.set_mode(Mode::Up);
    machine.restart().await;
    machine.wait_for("old", RUNNING).await;
    let is_removed = |_| machine.vms.world().instances.is_empty();
    machine.wait("vm", "removed", is_removed).await;
    machine.wait_until_gone("vm").await;
}

#[tokio::test]
async fn a_workload_without_an_order_is_left_alone_until_it_is_deleted() {
    let mut machine = Machine::new();
    machine.wait("web", "asked for", |_| machine.manager.runtimes().values().all(Result::is_ok)).await;
    machine.apply("web", "r1").await.unwrap();
    machine.delete("web").await.unwrap();
    machine.wait_until_gone("web").await;
    machine.manager.stop().await;
    let copy = fs::read(machine.state_file()).unwrap();
    machine.manager = start(&machine.state_file(), &machine.containers, &machine.vms);
    for name in ["web", "db"] {
        machine.run(name, "r2").await;
    }
    machine.manager.stop().await;

    // As if somebody restored a backup.
    fs::write(machine.state_file(), copy).unwrap();
    machine.manager = start(&machine.state_file(), &machine.containers, &machine.vms);
    let calls = machine.containers.calls();
    while machine.containers.calls() < calls + 20 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(machine.manager.statuses(None).is_empty());
    assert_eq!(machine.containers.world().instances.len(), 2);
    machine.delete("web").await.unwrap();
    machine.wait("web", "removed", |_| machine.containers.world().instances.len() == 1).await;
    machine.apply("db", "r3").await.unwrap();
    machine.wait_for_revision("db", "r3").await;
}
