//! A control group with a memory limit.

use anyhow::Result;
use peat_cluster::Unsupported;
use std::fs;
use std::path::{Path, PathBuf};

/// Dropping it removes the group, so its processes must have exited.
#[derive(Debug)]
pub struct MemoryGroup(PathBuf);

impl MemoryGroup {
    /// # Errors
    /// [`Unsupported`] without root or without the memory controller.
    pub fn new(limit_bytes: usize) -> Result<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().find_map(|line| Some(line.split_once(":memory:")?.1));
        let (parent, limit_file, swap_file) = match own {
            Some(group) => (format!("/sys/fs/cgroup/memory{group}"), "memory.limit_in_bytes", "memory.swappiness"),
            // On cgroup v2, a group with processes passes no controller on, unless it is the root.
            None => ("/sys/fs/cgroup".to_owned(), "memory.max", "memory.swap.max"),
        };
        let unsupported = |error| Unsupported(format!("cannot limit the memory of a group in {parent}: {error}"));
        let group = Self(tempfile::Builder::new().prefix("peat-").tempdir_in(&parent).map_err(unsupported)?.keep());
        // Only the kernel creates this file. In another file system, a write would succeed and limit nothing.
        fs::metadata(group.0.join(limit_file)).map_err(unsupported)?;
        fs::write(group.0.join(limit_file), limit_bytes.to_string())?;
        if group.0.join(swap_file).exists() {
            fs::write(group.0.join(swap_file), "0")?;
        }
        Ok(group)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
