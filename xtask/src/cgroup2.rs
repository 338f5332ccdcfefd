//! `cargo xtask cgroup2`: sidecar injection and the agent on cgroup v2, in an emulated virtual machine.

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{apt, docker, local};
use serde_json::json;

/// Debian 12's generic kernel. Its cloud kernel cannot mount the host's files by 9p.
const KERNEL: &str = "?reverse-depends(?exact-name(linux-image-amd64))";

/// Test binaries, each with the filters that select its tests. Each gets a new virtual machine.
const TESTS: [(&str, &[&str]); 2] = [
    ("runtimes", &["limits::", "docker::container_has_every_setting", "docker::events_logs_and_usage"]),
    ("cgroup2", &[]),
];

/// Installs and builds everything on the host, because the guest has no network. Then runs the tests in the guest.
pub(crate) async fn run() -> Result<()> {
    ensure!(cfg!(target_arch = "x86_64"), "the guest runs this machine's binaries, which must be for x86-64");
    local::prepare().await?;
    docker::path().await?;
    apt::tool("qemu-system-x86_64").await?;
    let kernel = apt::unpack("kernel", "bookworm", &[KERNEL]).await?;
    let busybox = apt::static_busybox().await?;
    crate::image::build().await?;
    let root = crate::root()?;
    let runner = json!([root.join("xtask/src/cgroup2/boot.sh"), kernel, busybox, root]);
    let runner = format!("target.'cfg(unix)'.runner={runner}");
    for (binary, filters) in TESTS {
        let mut cargo = crate::cargo::test(&["--config", &runner, "--test", binary, "--", "--test-threads=1"])?;
        let status = cargo.args(filters).status().await.context("start cargo")?;
        ensure!(status.success(), "{binary} failed on cgroup v2");
    }
    Ok(())
}
