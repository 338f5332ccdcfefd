//! Disks that are full or read-only.

use super::*;
use std::fs;
use std::io::Write as _;
use std::process::Command;

const FOLDER: &str = "PEAT_SMALL_DISK";

/// Mounts a small disk at `$0` in a namespace of its own, then runs the other arguments.
const ON_SMALL_DISK: &str = r#"mount -t tmpfs -o size=8m tmpfs "$0" && exec "$@""#;

#[tokio::test]
async fn a_disk_that_cannot_be_written_refuses_orders_and_stops_no_workload() {
    match std::env::var_os(FOLDER) {
        Some(folder) => on_a_small_disk(Path::new(&folder)).await,
        None => run_again_with_a_small_disk("disk::a_disk_that_cannot_be_written_refuses_orders_and_stops_no_workload"),
    }
}

/// Only a new process can enter the namespaces in which it may mount a disk.
fn run_again_with_a_small_disk(test: &str) {
    let folder = folder();
    let program = std::env::current_exe().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", ON_SMALL_DISK]).arg(folder.path()).arg(program);
    command.args(["--exact", test, "--nocapture"]).env(FOLDER, folder.path());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}{}", String::from_utf8_lossy(&output.stderr));
}

/// Writes until the disk is full.
fn fill(path: &Path) {
    let mut file = fs::File::create(path).unwrap();
    for size in [1 << 16, 1 << 12, 1] {
        while file.write_all(&vec![0; size]).is_ok() {}
    }
}

async fn on_a_small_disk(folder: &Path) {
    let (path, filler) = (folder.join("state.db"), folder.join("filler"));
    let (containers, vms) = (Fake::new(), Fake::new());
    let manager = start(&path, &containers, &vms);
    let mut machine = Machine { folder: super::folder(), containers, vms, manager };
    machine.run("web", "r1").await;
    fill(&filler);

    // The file has some free pages.
    let is_refused = async {
        let mut number = 0;
        loop {
            number += 1;
            let revision = format!("r{number}{}", "x".repeat(10_000));
            if let Err(refusal) = machine.apply("db", &revision).await {
                return refusal;
            }
        }
    };
    let refusal = tokio::time::timeout(TIMEOUT, is_refused).await.unwrap();
    assert!(matches!(refusal, Refusal::Store(_)), "{refusal}");
    assert_eq!(machine.manager.check_liveness().await, Ok(()));
    let web = id("web");
    machine.containers.change(&web, |world| world.exit(&web, 137));
    let steps = machine.containers.world().steps.len();
    machine.wait("web", "repaired", |_| machine.containers.world().steps.len() > steps).await;
    machine.wait_for("web", RUNNING).await;

    machine.manager.stop().await;
    machine.manager = start(&path, &machine.containers, &machine.vms);
    machine.wait_for("web", RUNNING).await;

    assert_eq!(machine.manager.check_liveness().await, Ok(()), "a restart on a full disk must not lead to another");
    fs::remove_file(&filler).unwrap();
    machine.apply("web", "r2").await.unwrap();
    machine.manager.stop().await;
    machine.manager = start(&path, &machine.containers, &machine.vms);
    machine.wait_for_revision("web", "r2").await;

    // A disk that became read-only after an error.
    machine.manager.stop().await;
    let remount = |option| Command::new("mount").args(["-o", option]).arg(folder).status().unwrap().success();
    assert!(remount("remount,ro"));
    machine.manager = start(&path, &machine.containers, &machine.vms);
    machine.wait_for_revision("web", "r2").await;
    assert!(matches!(machine.apply("web", "r3").await, Err(Refusal::Store(_))));
    assert!(remount("remount,rw"));
    assert_eq!(machine.apply("web", "r2").await.unwrap(), Outcome::Unchanged);

    // With the default limits an order is refused before the disk is full.
    machine.manager.stop().await;
    fill(&filler);
    let almost_full = fs::metadata(&filler).unwrap().len() - (300 << 10);
    fs::File::options().write(true).open(&filler).unwrap().set_len(almost_full).unwrap();
    let runtimes: Runtimes = [(Kind::Container, Arc::new(machine.containers.clone()) as _)].into();
    machine.manager = Manager::start(Store::open(&path).unwrap(), runtimes, Duration::from_secs(1)).unwrap();
    let refusal = machine.apply("web", "r3").await.unwrap_err();
    assert!(matches!(&refusal, Refusal::Disk(reason) if reason.contains("disk")), "{refusal}");
}
