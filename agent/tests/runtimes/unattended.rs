//! Machines that nobody visits, with the commands of the manual. The stories are scripts in the folder of this name.

use peat_cluster::packages::{Packages, last_release};
use peat_cluster::{apt, or_skip};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::program;

const NFPM: Packages = Packages {
    name: "go-nfpm",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        r#"GOBIN="$PWD" CGO_ENABLED=0 go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0"#,
    ]],
};

/// The files of a Debian 12 with systemd, and the same with a kernel, cloud-init and the QEMU guest agent as a disk.
const DEBIAN: Packages = Packages {
    name: "debian-machines",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        "debian() {
           mmdebstrap --quiet --variant=essential --dpkgopt=force-unsafe-io --keyring=/usr/share/keyrings \
             --include=systemd,systemd-sysv,procps$2 bookworm $1 http://deb.debian.org/debian
         }
         debian machine
         debian guest ,udev,dbus,linux-image-cloud-amd64,initramfs-tools,cloud-init,qemu-guest-agent,iproute2,busybox
         cp -L guest/vmlinuz guest/initrd.img .
         PATH=$PATH:/usr/sbin mkfs.ext4 -q -d guest guest.raw 1G
         rm -rf guest",
    ]],
};

/// Runs a story beside a Docker of its own.
async fn tell(story: &str, variables: &[(&str, String)]) {
    let Some(docker) = Docker::own().await else { return };
    let mut bash = docker.sandbox.command("bash");
    let folder = docker.sandbox.folder().display();
    let stories = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runtimes/unattended");
    bash.args(["-c", &format!("cd {folder} && . {stories}/functions.sh && . {stories}/{story}.sh")]);
    bash.env("PATH", &docker.path).env("DOCKER_HOST", docker.host()).env("HOME", docker.sandbox.folder());
    bash.env("PROGRAMS", program("peat-node").with_file_name("")).env("BUSYBOX", BUSYBOX);
    bash.env("REPOSITORY", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).envs(variables.iter().cloned());
    assert!(tokio::process::Command::from(bash).kill_on_drop(true).status().await.unwrap().success());
}

async fn debian() -> Option<(&'static str, String)> {
    let installed = async {
        apt::tool("mmdebstrap").await?;
        DEBIAN.ensure().await
    };
    Some(("DEBIAN", or_skip(installed.await)?.display().to_string()))
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_with_images_leave_room_and_an_undo_needs_none() {
    tell("disk", &[("UPDATES", "6".to_owned())]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn hundred_updates_with_images_complete_on_a_disk_with_room_for_five() {
    tell("disk", &[("UPDATES", "100".to_owned())]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn machine_of_the_last_release_gets_its_deployments_and_cannot_upgrade_itself() {
    let Some(release) = or_skip(last_release().await) else { return };
    tell("last_release", &[("RELEASE", release.display().to_string())]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn packaged_machine_upgrades_itself_and_returns_from_each_revision_that_fails() {
    let Some((debian, _)) = debian().await.zip(or_skip(apt::tool("systemd-nspawn").await)) else { return };
    tell("upgrades", &[debian, ("NFPM", NFPM.ensure().await.unwrap().join("nfpm").display().to_string())]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn guest_with_cloud_init_passes_each_health_check_grows_its_disk_and_is_rolled_back() {
    let Some(debian) = debian().await else { return };
    for tool in ["libvirtd", "virsh", "qemu-system-x86_64", "qemu-img", "genisoimage"] {
        apt::tool(tool).await.unwrap();
    }
    tell("guest", &[debian]).await;
}
