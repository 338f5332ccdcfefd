//! A Docker daemon in the namespaces of a cluster, for kind on a machine that runs none. It reaches only this machine.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::sandbox::{Mount, Sandbox};
use super::slot::Slot;
use super::{cgroup, host_tools, network, node};
use crate::command::Run;
use crate::process::Program;
use crate::state::StateDir;
use crate::wait::wait_for;
use crate::{docker, files};

const START_TIMEOUT: Duration = Duration::from_secs(180);

/// Nodes mount `/lib/modules`, which Docker would create on a machine without it. The routes of their pods need a
/// whole /24, so the default bridge, which nothing uses, stays outside the pool.
const DOCKERD: &str = r#"
if [ ! -e /lib/modules ]; then
  mount -n -t tmpfs tmpfs /mnt
  mkdir /mnt/upper /mnt/upper/modules /mnt/work
  mount -n -t overlay -o lowerdir=/lib/,upperdir=/mnt/upper,workdir=/mnt/work overlay /lib/
fi
ip route delete default
echo {} > daemon.json
PATH=$1 exec dockerd --config-file=daemon.json --data-root="$PWD/docker" --host="$2" --cgroup-parent="/$3" \
  --exec-opt=native.cgroupdriver=cgroupfs --bip=172.17.0.1/16 --default-address-pool="base=$4,size=24"
"#;

/// The addresses of both ends of the link between this machine and the daemon.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) machine: String,
    pub(crate) daemon: String,
}

/// Starts the daemon. [`super::down`] removes it with its containers.
pub(crate) async fn start(state: &StateDir) -> Result<Link> {
    host_tools::ensure().await?;
    let path = docker::path().await?;
    super::remove_orphans().await?;
    let slot = Slot::claim(state.path()).await?;
    slot.create_host_dirs().await?;
    network::create(slot).await?;
    cgroup::create(&slot.cgroup())?;
    let sandbox = Sandbox::start(state, node::SANDBOX, &slot.netns_path(), &[Mount::Memory("/run")]).await?;
    let line =
        ["sh", "-ec", DOCKERD, "sh", &path.to_string_lossy(), &host(state), &slot.cgroup(), &slot.container_range()];
    let line = line.map(str::to_owned);
    let dockerd =
        Program { name: "dockerd", line: line.into(), dir: state.path().to_owned(), log: state.log("dockerd") };
    sandbox.launcher(state).start(dockerd)?;
    let version = client(state, "docker").await?.args(["version"]);
    let answers = wait_for(START_TIMEOUT, "dockerd", async || version.clone().output().await);
    answers.await.with_context(|| files::read(&state.log("dockerd")).unwrap_or_default())?;
    network::route_to_containers(slot).await?;
    Ok(Link { machine: slot.host_address(), daemon: slot.node_address() })
}

/// Fails if packets from this machine to the container at `address` would take another way than the link: they would
/// leave the machine.
pub(crate) async fn check_route(link: &Link, address: &str) -> Result<()> {
    let route = Run::new("ip").args(["route", "get", address]).output().await?;
    ensure!(
        route.contains(&format!(" via {} ", link.daemon)),
        "the route to the node {address} is not its link: {route}"
    );
    Ok(())
}

/// A run of a Docker client. It uses the daemon of this cluster if there is one, and otherwise the user's.
pub(crate) async fn client(state: &StateDir, program: impl AsRef<std::path::Path>) -> Result<Run> {
    if !is_own(state) {
        return Ok(Run::new(program));
    }
    let run = Run::new(program).env("PATH", docker::path().await?).env("DOCKER_HOST", host(state));
    Ok(run.env("DOCKER_CONTEXT", "").env("DOCKER_CONFIG", state.path()))
}

/// Whether the cluster has a daemon of its own.
pub(crate) fn is_own(state: &StateDir) -> bool {
    state.log("dockerd").exists()
}

/// Whether the cluster had a daemon that has ended.
pub(crate) fn has_ended(state: &StateDir) -> bool {
    is_own(state) && Sandbox::find(state, node::SANDBOX).is_none()
}

fn host(state: &StateDir) -> String {
    format!("unix://{}/docker.sock", state.path().display())
}
