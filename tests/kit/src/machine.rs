//! A Debian with systemd, which runs in a [`Sandbox`](crate::daemons::Sandbox) and shares its network.

use crate::shell::Shell;
use crate::wait_for;
use peat_cluster::apt;
use std::path::Path;

/// Enters control groups that the sandbox removes, since systemd-nspawn creates its own below the current ones.
const CONTROL_GROUPS: &str = "for group in /sys/fs/cgroup/{.,systemd,unified}/${HOME##*/}; do
  test ! -e ${group%/*}/cgroup.procs || { mkdir $group && echo 0 > $group/cgroup.procs; }
done";

/// Boots a copy of the files in `debian`, and turns `shell` into that of root on this machine.
///
/// `shell` must have the folder of the sandbox as its `HOME`. `flags`: further ones of systemd-nspawn.
pub async fn boot(shell: &mut Shell, debian: &Path, flags: &str) {
    let nspawn = apt::tool("systemd-nspawn").await.unwrap();
    let nspawn = nspawn.display();
    shell.run(&format!("cp -a {} ~/machine", debian.display()));
    shell.run(CONTROL_GROUPS);
    shell.run(&format!(
        "{nspawn} --boot --register=no --keep-unit --console=passive -D ~/machine {flags} &> ~/machine.log &"
    ));
    shell.run("NSPAWN=$!");
    let systemd = "nsenter --all --target $(pgrep --parent $NSPAWN --exact systemd)";
    wait_for("the machine", async || shell.try_run(&format!("{systemd} systemctl is-active multi-user.target"))).await;
    shell.replace(&format!("{systemd} --wdns=/root env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin HOME=/root bash"));
}
