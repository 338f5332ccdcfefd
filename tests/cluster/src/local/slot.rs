//! The number of a local cluster, from which its names and addresses on the host derive.
//!
//! Slots are recorded in [`REGISTRY`], outside any work tree, because links, namespaces and control groups belong to the
//! machine. The record is written first, so that the remains of a crashed run can be found.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::command::Run;
use crate::files;
use crate::state::StateDir;

/// One file per slot with the path of the cluster's state folder. Like the clusters, it does not survive a reboot.
const REGISTRY: &str = "/run/peat-cluster";
/// Folders that node software uses at fixed paths. Each node mounts its own over the host's.
pub(crate) const NODE_DIRS: [&str; 5] =
    ["/var/lib/kubelet", "/var/lib/containerd", "/var/lib/cni", "/var/log/pods", "/var/log/containers"];
/// The folder of named network namespaces. `ip` mounts a file system there with the first one.
const NETNS_DIR: &str = "/run/netns";
/// Lists those of [`NODE_DIRS`] and [`NETNS_DIR`] that were created here: the last cluster removes them.
const CREATED: &str = "created-folders";
/// Begins the name of each link on the host.
pub(crate) const LINK_PREFIX: &str = "peat";
const SLOTS: std::ops::RangeInclusive<u8> = 1..=250;

/// The number of a local cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot(u8);

impl Slot {
    /// Name of the network namespace.
    pub(crate) fn netns(self) -> String {
        format!("peat-{}", self.0)
    }

    /// File of the network namespace.
    pub(crate) fn netns_path(self) -> PathBuf {
        Path::new(NETNS_DIR).join(self.netns())
    }

    /// Name of the host's end of the link.
    pub(crate) fn link(self) -> String {
        format!("{LINK_PREFIX}{}", self.0)
    }

    /// Name of the control group under each hierarchy's root.
    pub(crate) fn cgroup(self) -> String {
        format!("peat-{}", self.0)
    }

    /// The host's address on the link.
    pub(crate) fn host_address(self) -> String {
        format!("10.211.{}.1", self.0)
    }

    /// The node's address.
    pub(crate) fn node_address(self) -> String {
        format!("10.211.{}.2", self.0)
    }

    /// The link's network.
    fn link_range(self) -> String {
        format!("10.211.{}.0/24", self.0)
    }

    /// The pods' network. It is unique per cluster, so that pods of two clusters reach each other directly.
    pub(crate) fn pod_range(self) -> String {
        format!("10.244.{}.0/24", self.0)
    }

    /// The networks of a Docker daemon in this slot, and so of the nodes of kind.
    pub(crate) fn container_range(self) -> String {
        format!("10.212.{}.0/24", self.0)
    }

    /// The slot of the cluster in `state`, if it has one.
    pub(crate) fn find(state: &Path) -> Result<Option<Self>> {
        let claimed = claimed()?;
        Ok(claimed.into_iter().find(|(_, owner)| owner == state).map(|(slot, _)| slot))
    }

    /// Slots whose state folder was deleted while the cluster ran. Its processes may have created the folder again, but
    /// only [`StateDir::prepare`] creates the part that is checked here.
    pub(crate) fn orphans() -> Result<Vec<(Self, PathBuf)>> {
        Ok(claimed()?.into_iter().filter(|(_, owner)| !StateDir::at(owner).pki().exists()).collect())
    }

    /// Returns the slot recorded for `state`, or claims the first one that this machine does not use.
    pub(crate) async fn claim(state: &Path) -> Result<Self> {
        let _lock = lock().await?;
        let claimed = claimed()?;
        if let Some((slot, _)) = claimed.iter().find(|(_, owner)| owner == state) {
            return Ok(*slot);
        }
        for slot in SLOTS.map(Slot).filter(|slot| claimed.iter().all(|(used, _)| used != slot)) {
            if slot.is_unused().await? {
                files::write(&slot.record(), state.display().to_string())?;
                return Ok(slot);
            }
        }
        bail!("all ranges from 10.211.1.0/24 to 10.211.250.0/24 are in use")
    }

    /// Creates the missing ones of [`NODE_DIRS`] and [`NETNS_DIR`], and records them.
    pub(crate) async fn create_host_dirs(self) -> Result<()> {
        let _lock = lock().await?;
        let record = Path::new(REGISTRY).join(CREATED);
        let mut created = files::read(&record).unwrap_or_default();
        for dir in NODE_DIRS.iter().chain([&NETNS_DIR]).filter(|dir| !Path::new(dir).exists()) {
            created.push_str(dir);
            created.push('\n');
            files::write(&record, &created)?;
            files::create_dir(Path::new(dir))?;
        }
        Ok(())
    }

    /// Releases the slot. The last one also removes the created folders and the registry.
    pub(crate) async fn release(self) -> Result<()> {
        let _lock = lock().await?;
        files::remove(&self.record())?;
        if claimed()?.is_empty() {
            for dir in files::read(&Path::new(REGISTRY).join(CREATED)).unwrap_or_default().lines() {
                // A busy or non-empty folder has other users by now.
                if dir == NETNS_DIR {
                    let _ = nix::mount::umount(dir);
                }
                let _ = std::fs::remove_dir(dir);
            }
            files::remove_tree(Path::new(REGISTRY))?;
        }
        Ok(())
    }

    fn record(self) -> PathBuf {
        Path::new(REGISTRY).join(self.0.to_string())
    }

    /// Whether neither its link nor a route into its networks exists.
    async fn is_unused(self) -> Result<bool> {
        if Path::new("/sys/class/net").join(self.link()).exists() || self.netns_path().exists() {
            return Ok(false);
        }
        for range in [self.link_range(), self.pod_range(), self.container_range()] {
            let routes =
                Run::new("ip").args(["-4", "route", "show", "table", "all", "to", "root", &range]).output().await?;
            if !routes.trim().is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Every claimed slot with its state folder.
fn claimed() -> Result<Vec<(Slot, PathBuf)>> {
    let mut claimed = Vec::new();
    for number in files::entries(Path::new(REGISTRY))?.iter().filter_map(|name| name.parse().ok()) {
        let slot = Slot(number);
        claimed.push((slot, PathBuf::from(files::read(&slot.record())?)));
    }
    Ok(claimed)
}

/// Locks the removal of orphans.
pub(crate) async fn lock_orphans() -> Result<File> {
    files::lock(&Path::new(REGISTRY).join("sweeping")).await
}

/// Locks the registry. The lock file is removed with the registry when the last slot is released.
async fn lock() -> Result<File> {
    files::lock(&Path::new(REGISTRY).join("lock")).await
}
