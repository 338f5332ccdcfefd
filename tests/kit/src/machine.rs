//! A Debian with systemd, which runs in a [`Sandbox`](crate::daemons::Sandbox) and shares its network.

use crate::shell::Shell;
use crate::{program, wait_for};
use peat_cluster::apt;
use std::path::Path;

/// Shell functions, which the agent's test scripts use too.
const FUNCTIONS: &str = include_str!("machine.sh");

/// Writes the packages of this build's node and agent into the directory `target`.
pub fn package(shell: &mut Shell, nfpm: &Path, target: &str) {
    let repository = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let variables = format!("REPOSITORY={repository} NFPM={} VERSION={}", nfpm.display(), env!("CARGO_PKG_VERSION"));
    let binaries = program("peat-node").with_file_name("");
    shell.run(FUNCTIONS);
    shell.run(&format!("{variables} build_packages {} {target}", binaries.display()));
}

/// Boots a copy of the files in `debian`, and turns `shell` into that of root on this machine.
///
/// `shell` must have the folder of the sandbox as its `HOME`. `flags`: further ones of systemd-nspawn.
pub async fn boot(shell: &mut Shell, debian: &Path, flags: &str) {
    let nspawn = apt::tool("systemd-nspawn").await.unwrap();
    shell.run(FUNCTIONS);
    shell.run(&format!("hash -p {} systemd-nspawn", nspawn.display()));
    shell.run(&format!("create_machine {} && power_on {flags}", debian.display()));
    let systemd = "nsenter --all --target $(systemd_pid)";
    wait_for("the machine", async || shell.try_run(&format!("{systemd} systemctl is-active multi-user.target"))).await;
    shell.replace(&format!("{systemd} --wdns=/root env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin HOME=/root bash"));
}
