//! The memory and the disks of this machine.

use nix::sys::statvfs::statvfs;
use std::path::Path;

/// The memory of the machine, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) total: u64,
    /// Free, or in caches that the kernel can free.
    pub(crate) available: Option<u64>,
}

impl Memory {
    /// None: the kernel does not say.
    pub(crate) fn read() -> Option<Self> {
        Self::parse(&std::fs::read_to_string("/proc/meminfo").ok()?)
    }

    /// `meminfo`: the content of `/proc/meminfo`.
    pub(crate) fn parse(meminfo: &str) -> Option<Self> {
        let bytes = |name: &str| {
            let value = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
        };
        Some(Self { total: bytes("MemTotal:")?, available: bytes("MemAvailable:") })
    }
}

/// The bytes of a file system, without those that only root may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    /// Those in use.
    pub(crate) used: u64,
    /// Those in use, and the free ones.
    pub(crate) total: u64,
}

impl Disk {
    /// The file system of `folder`, as `df` shows it. None: it does not say.
    pub(crate) fn of(folder: &Path) -> Option<Self> {
        let disk = statvfs(folder).ok()?;
        let used = disk.blocks().saturating_sub(disk.blocks_free()) * disk.fragment_size();
        Some(Self { used, total: used + disk.blocks_available() * disk.fragment_size() })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn disk_is_measured_in_bytes() {
        let df = peat_test_kit::run(std::process::Command::new("df").args(["-B1", "--output=used,avail", "."]));
        let total: u64 = df.split_whitespace().filter_map(|word| word.parse::<u64>().ok()).sum();
        assert!(super::Disk::of(".".as_ref()).unwrap().total.abs_diff(total) < total / 10, "{df}");
    }
}
