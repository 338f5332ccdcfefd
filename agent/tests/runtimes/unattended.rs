//! Machines that nobody visits, with the commands of the manual. The stories are scripts in the folder of this name.

use std::path::Path;

use peat_cluster::packages::NFPM;
use peat_cluster::{apt, debian, earlier, or_skip};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::{program, shell};

/// Runs the scripts of a story in one shell, beside a Docker of its own.
async fn tell(scripts: &[&str], variables: &[(&str, String)]) {
    let Some(docker) = Docker::own().await else { return };
    let mut bash = docker.sandbox.command("bash");
    let folder = docker.sandbox.folder().display();
    let stories = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runtimes/unattended");
    // Each on its own line: `set -e` has no effect in a script that `&&` follows.
    let mut lines = vec![format!("cd {folder} || exit"), format!(". {stories}/functions.sh")];
    lines.extend(scripts.iter().map(|script| format!(". {stories}/{script}.sh")));
    bash.args(["-c", &lines.join("\n")]);
    bash.env("PATH", &docker.path).env("DOCKER_HOST", docker.host()).env("HOME", docker.sandbox.folder());
    bash.env("PROGRAMS", program("peat-node").with_file_name("")).env("BUSYBOX", BUSYBOX);
    bash.env("REPOSITORY", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).envs(variables.iter().cloned());
    assert!(tokio::process::Command::from(bash).kill_on_drop(true).status().await.unwrap().success());
}

/// Runs a story on a Debian that has packages with the binaries in the folder `packaged`.
async fn tell_on_debian(scripts: &[&str], packaged: &Path) {
    let Some(debian) = or_skip(debian::machine().await) else { return };
    let Some(_) = or_skip(apt::tool("systemd-nspawn").await) else { return };
    let Some(nfpm) = or_skip(NFPM.ensure().await) else { return };
    let paths = [("DEBIAN", debian), ("NFPM", nfpm.join("nfpm")), ("PACKAGED", packaged.to_owned())];
    let mut variables = paths.map(|(name, path)| (name, path.display().to_string())).to_vec();
    let page = shell::read("docs/workloads/upgrades.md");
    variables.push(("GUIDE_MANIFEST", shell::block(&page, "## Upgrade the binaries", "yaml").to_owned()));
    variables.push(("GUIDE_COMMAND", shell::steps(&page, "## Upgrade the binaries").remove(0).command));
    tell(scripts, &variables).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_with_images_leave_room_and_an_undo_needs_none() {
    tell(&["disk"], &[("UPDATES", "6".to_owned())]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_that_keeps_filling_the_disk_is_evicted_and_undone() {
    tell(&["writer"], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn hundred_updates_with_images_complete_on_a_disk_with_room_for_five() {
    tell(&["disk"], &[("UPDATES", "100".to_owned())]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn machine_of_26ef62f5_gets_its_deployments_and_cannot_upgrade_itself() {
    let Some(release) = or_skip(earlier::BEFORE_UPGRADES.programs().await) else { return };
    tell(&["old_release"], &[("RELEASE", release.display().to_string())]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn packaged_machine_upgrades_itself_and_returns_from_a_binary_that_crashes() {
    tell_on_debian(&["upgrade"], &program("peat-node").with_file_name("")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn machine_of_the_last_release_upgrades_itself_to_this_build_and_leaves_a_revision_that_fails_later() {
    let Some(release) = or_skip(earlier::LAST.programs().await) else { return };
    tell_on_debian(&["earlier_units", "upgrade", "fallback"], &release).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn packaged_machine_leaves_a_revision_that_fails_later() {
    tell_on_debian(&["upgrade", "fallback"], &program("peat-node").with_file_name("")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn packaged_machine_upgrades_itself_and_returns_from_each_revision_that_fails() {
    tell_on_debian(&["upgrade", "upgrades"], &program("peat-node").with_file_name("")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn guest_with_cloud_init_passes_each_health_check_grows_its_disk_and_is_rolled_back() {
    let Some(guest) = or_skip(debian::guest().await) else { return };
    for tool in ["libvirtd", "virsh", "qemu-system-x86_64", "qemu-img", "genisoimage"] {
        apt::tool(tool).await.unwrap();
    }
    tell(&["guest"], &[("DEBIAN", guest.display().to_string())]).await;
}
