//! The `local` flavor: one node with real pods, Services and DNS on this machine, without a container engine.
//!
//! The control plane and the node run in a sandbox each, so that either can be restarted alone. Names and addresses
//! derive from a number per cluster, the [`Slot`], so that several clusters run side by side.

mod cgroup;
mod dns;
pub(crate) mod docker;
mod host_tools;
mod images;
mod network;
mod node;
pub(crate) mod policies;
mod sandbox;
mod slot;

use std::path::Path;

use anyhow::{Context as _, Result};

pub use self::cgroup::CgroupVersion;
pub(crate) use self::host_tools::require_root;
pub use self::images::BUSYBOX;
pub use self::policies::KUBE_ROUTER;

use self::node::NODE;
use self::sandbox::Sandbox;
use self::slot::Slot;
use crate::binaries::{Binaries, Binary, BinaryCache};
use crate::command::SERVER_SIDE_APPLY;
use crate::control_plane::{self, Endpoint, Settings, kubectl};
use crate::files;
use crate::progress::report;
use crate::state::StateDir;

/// Sandbox of the control plane.
const CONTROL_PLANE: &str = "control-plane";
/// The usual port of API servers, always free in the cluster's own network namespace.
const PORT: u16 = 6443;
/// It takes 10 s on an idle machine.
const NODE_TIMEOUT: &str = "--timeout=180s";
const DNS_TIMEOUT: &str = "--timeout=180s";

/// Installs what a local cluster needs.
pub async fn prepare() -> Result<()> {
    host_tools::ensure().await?;
    BinaryCache::from_env()?.ensure(Binary::NODE).await.map(drop)
}

/// See [`Cluster::set_site_link`](crate::Cluster::set_site_link).
pub(crate) async fn set_site_link(state: &StateDir, is_up: bool) -> Result<()> {
    network::set_site_link(Slot::find(state.path())?.context("the cluster is not up")?, is_up).await
}

/// Brings up a new cluster in `state` and returns the API server's URL. Removes an earlier cluster there first.
pub(crate) async fn up(cache: &BinaryCache, state: &StateDir) -> Result<String> {
    let tools = host_tools::ensure().await?;
    let binaries = cache.ensure(Binary::NODE).await?;
    remove_orphans().await?;
    down(state).await?;
    state.prepare()?;
    let slot = Slot::claim(state.path()).await?;
    report(format_args!("creating network namespace {} with address {}", slot.netns(), slot.node_address()));
    slot.create_host_dirs().await?;
    network::create(slot).await?;
    cgroup::create(&slot.cgroup())?;
    let endpoint = endpoint(slot);
    let pki = control_plane::prepare(state, &endpoint)?;
    node::prepare(state, &pki, &endpoint.url(), slot, &tools)?;
    let archives = images::build(state.path(), &tools, &binaries).await?;
    report("starting the control plane and containerd");
    let runtime = async {
        let sandbox = node::start_runtime(state, slot).await?;
        for archive in &archives {
            node::import(&sandbox, archive).await?;
            files::remove(archive)?;
        }
        anyhow::Ok(sandbox)
    };
    let (node, ()) = tokio::try_join!(runtime, start_control_plane(state, &binaries, slot))?;
    report("starting the node");
    node::start_agents(state, &binaries, &node, slot)?;
    wait_for_node(state, &binaries).await?;
    report("starting the DNS server");
    start_dns(state, &binaries).await?;
    Ok(endpoint.url())
}

/// Removes the cluster in `state`, if it exists: processes, containers, mounts, network, control groups and files.
pub(crate) async fn down(state: &StateDir) -> Result<()> {
    let slot = Slot::find(state.path())?;
    if slot.is_some() {
        require_root()?;
    }
    for name in [node::SANDBOX, CONTROL_PLANE] {
        Sandbox::stop(state, name).await?;
    }
    if let Some(slot) = slot {
        remove_from_host(slot).await?;
    }
    files::remove_tree(state.path())?;
    if let Some(slot) = slot {
        slot.release().await?;
    }
    Ok(())
}

/// Power-cycles the node: containers die, memory volumes and `/run` are emptied, pods keep their UIDs and disks. The
/// control plane keeps running. Returns when the node is Ready, which is before its pods are.
pub(crate) async fn reboot_node(cache: &BinaryCache, state: &StateDir) -> Result<()> {
    let slot = slot_of(state)?;
    let binaries = cache.ensure(Binary::NODE).await?;
    Sandbox::stop(state, node::SANDBOX).await?;
    // A power cycle removes control groups too; kubelet creates them again.
    cgroup::remove(&slot.cgroup()).await?;
    cgroup::create(&slot.cgroup())?;
    let sandbox = node::start_runtime(state, slot).await?;
    node::start_agents(state, &binaries, &sandbox, slot)?;
    wait_for_node(state, &binaries).await
}

/// Restarts etcd, API server, controllers and scheduler. Pods keep running. Returns when the API server is ready.
pub(crate) async fn restart_control_plane(cache: &BinaryCache, state: &StateDir) -> Result<()> {
    let slot = slot_of(state)?;
    let binaries = cache.ensure(Binary::NODE).await?;
    Sandbox::stop(state, CONTROL_PLANE).await?;
    start_control_plane(state, &binaries, slot).await
}

/// Imports the docker-archive `archive` into the node.
pub(crate) async fn load_image(state: &StateDir, archive: &Path) -> Result<()> {
    let sandbox = Sandbox::find(state, node::SANDBOX)
        .with_context(|| format!("the cluster in {} is not up", state.path().display()))?;
    node::import(&sandbox, archive).await
}

/// See [`Cluster::remove_image`](crate::Cluster::remove_image).
pub(crate) async fn remove_image(state: &StateDir, name: &str) -> Result<()> {
    node::remove_image(&Sandbox::find(state, node::SANDBOX).context("the cluster is not up")?, name).await
}

/// See [`Cluster::set_registry_hosts`](crate::Cluster::set_registry_hosts).
pub(crate) fn set_registry_hosts(state: &StateDir, hosts: &str) -> Result<()> {
    let folder = node::registries_dir(state).join("_default");
    files::create_dir(&folder)?;
    files::write(&folder.join("hosts.toml"), hosts)
}

/// See [`Cluster::limit_site_link`](crate::Cluster::limit_site_link).
pub(crate) async fn limit_site_link(state: &StateDir, kilobits: u32) -> Result<()> {
    network::limit_site_link(slot_of(state)?, kilobits).await
}

/// See [`Cluster::site_link_bytes`](crate::Cluster::site_link_bytes).
pub(crate) async fn site_link_bytes(state: &StateDir) -> Result<u64> {
    network::site_link_bytes(slot_of(state)?).await
}

/// Whether both sandboxes run.
pub(crate) fn is_running(state: &StateDir) -> bool {
    [node::SANDBOX, CONTROL_PLANE].iter().all(|name| Sandbox::find(state, name).is_some())
}

fn slot_of(state: &StateDir) -> Result<Slot> {
    Slot::find(state.path())?.with_context(|| format!("the cluster in {} is not up", state.path().display()))
}

fn endpoint(slot: Slot) -> Endpoint {
    Endpoint { bind: "0.0.0.0".to_owned(), port: PORT, address: slot.node_address() }
}

async fn start_control_plane(state: &StateDir, binaries: &Binaries, slot: Slot) -> Result<()> {
    let sandbox = Sandbox::start(state, CONTROL_PLANE, &slot.netns_path(), &[]).await?;
    // A killed etcd leaves its sockets, and a new one does not replace them.
    for socket in files::entries(state.path())?.iter().filter(|name| name.contains(".sock:")) {
        files::remove(&state.path().join(socket))?;
    }
    let settings = Settings { pod_range: Some(slot.pod_range()), ..Settings::default() };
    let mut launcher = sandbox.launcher(state);
    control_plane::start(state, binaries, &endpoint(slot), &settings, &mut launcher).await
}

async fn wait_for_node(state: &StateDir, binaries: &Binaries) -> Result<()> {
    let node = format!("node/{NODE}");
    // One at a time: the prebuilt kubectl takes only the last `--for`.
    for condition in ["--for=create", "--for=condition=Ready"] {
        kubectl(state, binaries).args(["wait", condition, &node, NODE_TIMEOUT]).output().await?;
    }
    Ok(())
}

async fn start_dns(state: &StateDir, binaries: &Binaries) -> Result<()> {
    kubectl(state, binaries).args(SERVER_SIDE_APPLY).input(dns::manifests()).output().await?;
    let rollout = ["rollout", "status", "deployment/coredns", "--namespace=kube-system", DNS_TIMEOUT];
    kubectl(state, binaries).args(rollout).output().await.map(drop)
}

/// Removes running clusters whose state folder was deleted.
async fn remove_orphans() -> Result<()> {
    if Slot::orphans()?.is_empty() {
        return Ok(());
    }
    // Another process may have removed them meanwhile, and reused their slots: list them again under the lock.
    let _lock = slot::lock_orphans().await?;
    for (slot, state_dir) in Slot::orphans()? {
        remove_from_host(slot).await?;
        files::remove_tree(&state_dir)?;
        slot.release().await?;
    }
    Ok(())
}

async fn remove_from_host(slot: Slot) -> Result<()> {
    sandbox::kill_all_in(&slot.netns_path()).await?;
    network::remove(slot).await?;
    cgroup::remove(&slot.cgroup()).await
}
