//! Names each state of a disk, so that peers notice when it has gone back.
//!
//! A node numbers its commits. A restored or cloned disk assigns the same numbers again, so each process also has a
//! random id. The id and the number together name one commit, on every copy of the disk.

use crate::docs::leb128;

/// Most processes in a history. A peer that remembers an older one takes the disk for restored, which costs it a
/// comparison.
const MAX_RUNS: usize = 32;

/// One commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// The process that made it.
    pub run: u32,
    /// Its sequence number. The first is 1, and each process continues the numbers of the one before.
    pub number: u64,
}

impl Commit {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.run.to_be_bytes());
        leb128::put(out, self.number);
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<Self> {
        let run = u32::from_be_bytes(input.split_off(..4)?.try_into().ok()?);
        Some(Self { run, number: leb128::take(input)? })
    }
}

/// The commits that a disk has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskHistory {
    /// The last commit of each earlier process that made one. The oldest is first.
    earlier: Vec<Commit>,
    /// The present process, and the last number on the disk. An earlier process may have assigned that.
    present: Commit,
}

impl DiskHistory {
    /// An empty disk, which the process `run` has opened.
    pub(crate) const fn new(run: u32) -> Self {
        Self { earlier: Vec::new(), present: Commit { run, number: 0 } }
    }

    /// The process `run` opens the disk.
    pub(crate) fn begin_run(&mut self, run: u32) {
        if self.last_commit() == Some(self.present) {
            self.earlier.push(self.present);
        }
        if self.earlier.len() >= MAX_RUNS {
            self.earlier.remove(0);
        }
        self.present.run = run;
    }

    /// Rows are missing, so the disk has none of its earlier commits completely.
    pub(crate) fn start_over(&mut self) {
        self.earlier.clear();
        self.present = Commit { run: self.present.run.wrapping_add(1), number: self.present.number + 1 };
    }

    /// The present process has made the commits up to `number`.
    pub(crate) fn advance_to(&mut self, number: u64) {
        self.present.number = self.present.number.max(number);
    }

    pub(crate) const fn present(&self) -> Commit {
        self.present
    }

    /// None if the disk has never stored a row.
    pub(crate) fn last_commit(&self) -> Option<Commit> {
        match self.earlier.last() {
            Some(last) if last.number == self.present.number => Some(*last),
            None if self.present.number == 0 => None,
            Some(_) | None => Some(self.present),
        }
    }

    pub(crate) fn contains(&self, commit: Commit) -> bool {
        self.earlier.iter().chain([&self.present]).any(|last| last.run == commit.run && last.number >= commit.number)
    }

    /// Four bytes of the id and the number as LEB128, for each process. The present one is last.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for commit in self.earlier.iter().chain([&self.present]) {
            commit.encode(&mut out);
        }
        out
    }

    pub(crate) fn decode(mut input: &[u8]) -> Option<Self> {
        let mut earlier = Vec::new();
        while earlier.len() < MAX_RUNS {
            let commit = Commit::decode(&mut input)?;
            if input.is_empty() {
                return Some(Self { earlier, present: commit });
            }
            earlier.push(commit);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_that_has_overtaken_its_original_lacks_the_later_commits() {
        let mut disk = DiskHistory::new(1);
        disk.advance_to(5);
        let mut snapshot = disk.clone();
        let before = disk.last_commit().unwrap();
        disk.advance_to(6);
        snapshot.begin_run(2);
        snapshot.advance_to(100);
        assert!(snapshot.contains(before));
        assert!(!snapshot.contains(disk.last_commit().unwrap()));
    }

    #[test]
    fn only_processes_that_commit_use_up_the_history() {
        for commits in [false, true] {
            let mut disk = DiskHistory::new(1);
            disk.advance_to(1);
            let first = disk.last_commit().unwrap();
            for run in 2..100 {
                disk = DiskHistory::decode(&disk.encode()).unwrap();
                disk.begin_run(run);
                disk.advance_to(if commits { run.into() } else { 0 });
            }
            assert_eq!(disk.contains(first), !commits);
        }
    }
}
