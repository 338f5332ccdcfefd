//! The control group of a local cluster, the parent of its pods' groups, on cgroup v1 and v2.
//!
//! Each cluster needs its own: two kubelets on one group kill each other's pods as orphans.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::files;
use crate::wait::wait_for;

/// The mount point of the hierarchies.
const ROOT: &str = "/sys/fs/cgroup";
/// A group is busy until its processes are reaped, shortly after they exit.
const EMPTY_TIMEOUT: Duration = Duration::from_secs(20);

/// The share of the processor that a cluster gets, in busy threads. By default all its pods together would count as
/// one thread, and starve beside the other tests.
const CPU_WEIGHT: u32 = 16;

/// The cgroup version of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CgroupVersion {
    /// One hierarchy per controller, possibly with a v2 hierarchy without controllers beside them.
    V1,
    /// The unified hierarchy.
    V2,
}

impl CgroupVersion {
    /// Detects the mounted version.
    pub fn detect() -> Self {
        if Path::new(ROOT).join("cgroup.controllers").exists() { Self::V2 } else { Self::V1 }
    }
}

/// Creates the group `name`.
pub(crate) fn create(name: &str) -> Result<()> {
    match CgroupVersion::detect() {
        CgroupVersion::V1 => create_v1(name),
        CgroupVersion::V2 => create_v2(name),
    }
}

/// Removes the group `name` and its children, if they exist, once their processes are gone.
pub(crate) async fn remove(name: &str) -> Result<()> {
    for hierarchy in hierarchies()? {
        let group = hierarchy.join(name);
        let removed = wait_for(EMPTY_TIMEOUT, "the processes of the control group to exit", async || {
            remove_below(&group).map_err(|error| error.to_string())
        });
        removed.await?;
    }
    Ok(())
}

/// The mounted hierarchies: the root itself on v2, the folders below it on v1.
fn hierarchies() -> Result<Vec<PathBuf>> {
    let root = Path::new(ROOT);
    if CgroupVersion::detect() == CgroupVersion::V2 {
        return Ok(vec![root.to_owned()]);
    }
    let below = files::entries(root)?.into_iter().map(|name| root.join(name));
    Ok(below.filter(|path| path.join("cgroup.procs").exists()).collect())
}

fn create_v1(name: &str) -> Result<()> {
    for hierarchy in hierarchies()? {
        let group = hierarchy.join(name);
        files::create_dir(&group)?;
        // A new cpuset is empty, and cannot hold processes.
        for setting in ["cpuset.cpus", "cpuset.mems"] {
            let inherited = hierarchy.join(setting);
            if inherited.exists() {
                let path = group.join(setting);
                files::at("write", &path, std::fs::write(&path, files::read(&inherited)?.trim()))?;
            }
        }
        set_if_present(&group.join("cpu.shares"), CPU_WEIGHT * 1024)?;
    }
    Ok(())
}

fn create_v2(name: &str) -> Result<()> {
    let root = Path::new(ROOT);
    let group = root.join(name);
    delegate_controllers(root)?;
    files::create_dir(&group)?;
    set_if_present(&group.join("cpu.weight"), CPU_WEIGHT * 100)?;
    delegate_controllers(&group)
}

/// Writes a setting of a controller, unless the group lacks that controller.
fn set_if_present(path: &Path, value: u32) -> Result<()> {
    if path.exists() {
        files::at("write", path, std::fs::write(path, value.to_string()))?;
    }
    Ok(())
}

/// Delegates every controller of `group` to its children.
fn delegate_controllers(group: &Path) -> Result<()> {
    let controllers = files::read(&group.join("cgroup.controllers"))?;
    let path = group.join("cgroup.subtree_control");
    let shared = files::read(&path)?;
    for controller in
        controllers.split_whitespace().filter(|name| !shared.split_whitespace().any(|other| other == *name))
    {
        match std::fs::write(&path, format!("+{controller}")) {
            Err(source) if source.kind() == std::io::ErrorKind::ResourceBusy => {
                return Err(source).with_context(|| {
                    let path = path.display();
                    format!(
                        "delegate the controllers of {path}: the root of this cgroup namespace contains processes; run on \
                         the host, or move them to a child group first"
                    )
                });
            }
            other => files::at("write", &path, other)?,
        }
    }
    Ok(())
}

fn remove_below(group: &Path) -> std::io::Result<()> {
    if !group.exists() {
        return Ok(());
    }
    for entry in std::fs::read_dir(group)?.flatten() {
        if entry.file_type()?.is_dir() {
            remove_below(&entry.path())?;
        }
    }
    std::fs::remove_dir(group)
}
