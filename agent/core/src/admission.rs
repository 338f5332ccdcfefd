//! Decides whether the machine has enough memory and disk space for a workload.

use crate::id::WorkloadId;
use crate::order::Refusal;
use std::path::PathBuf;

/// Begins each refusal of this module, in every release. A result on the mesh shows its cause only by this text.
pub(crate) const NO_ROOM: &str = "no room:";

/// The limits for all workloads together.
#[derive(Debug)]
pub struct Capacity {
    /// The most that the memory limits of running workloads may add up to.
    pub memory_bytes: u64,
    /// The space that must stay free on the disk of `folder`, but never more than a tenth of that disk.
    pub disk_reserve: u64,
    /// The folder of the state file.
    pub folder: PathBuf,
}

impl Capacity {
    /// Checks a workload that needs `needed` bytes and has reserved `own`, while the other workloads have reserved `others`.
    ///
    /// # Errors
    /// It needs more than it has reserved, and more than the others leave.
    pub fn check_memory(&self, id: &WorkloadId, needed: u64, own: u64, others: u64) -> Result<(), Refusal> {
        let free = self.memory_bytes.saturating_sub(others);
        if needed <= own.max(free) {
            return Ok(());
        }
        let needed = needed >> 20;
        let free = free >> 20;
        Err(Refusal::Capacity(format!(
            "{NO_ROOM} {id} may take {needed} MiB of memory, and {free} MiB are not reserved; lower its limit, or stop other workloads"
        )))
    }

    /// Checks the disk of the state file.
    ///
    /// # Errors
    /// Less than the reserve is free.
    pub fn check_disk(&self, free: u64, total: u64) -> Result<(), Refusal> {
        let reserve = self.disk_reserve.min(total / 10);
        if free >= reserve {
            return Ok(());
        }
        let folder = self.folder.display();
        let free = free >> 20;
        let reserve = reserve >> 20;
        Err(Refusal::Disk(format!(
            "{NO_ROOM} the disk of {folder} has {free} MiB left, and new orders need {reserve} MiB; free some space"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_gets_free_memory_or_its_own_and_leaves_the_disk_reserve() {
        let capacity = Capacity { memory_bytes: 100, disk_reserve: 50, folder: PathBuf::new() };
        let fits =
            |(needed, own, others)| capacity.check_memory(&"web".to_owned().try_into().unwrap(), needed, own, others);
        let cases = [(40, 0, 60), (41, 0, 60), (41, 41, 200), (42, 41, 200)];
        assert_eq!(cases.map(|case| fits(case).is_ok()), [true, false, true, false]);
        let cases = [(50, 1000), (49, 1000), (10, 100), (9, 100)];
        assert_eq!(cases.map(|(free, total)| capacity.check_disk(free, total).is_ok()), [true, false, true, false]);
    }
}
