//! Counts some kinds of rows as the index changes, so that no question about them needs a scan.

use crate::base::ids::{FILE_COLLECTION, Key};
use crate::base::memory::is_resident;
use crate::docs::leb128::{put, take};
use crate::sync::digest::Indexed;

/// Counts of the replicated rows. They are right as long as they see every change of the index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RowCounts {
    /// The live descriptions of files.
    files: usize,
    /// Those of them that [stay in memory](is_resident).
    resident_files: usize,
    /// The tombstones that are not collected.
    tombstones: usize,
}

impl RowCounts {
    pub(super) const fn files(&self) -> usize {
        self.files
    }

    pub(super) const fn resident_files(&self) -> usize {
        self.resident_files
    }

    pub(super) const fn tombstones(&self) -> usize {
        self.tombstones
    }

    /// The entry of `key` in the index has changed.
    pub(super) fn replace(&mut self, key: &Key, before: Option<Indexed>, after: Option<Indexed>) {
        self.tombstones = (self.tombstones + count_tombstone(after)).saturating_sub(count_tombstone(before));
        if key.collection() == FILE_COLLECTION {
            self.files = (self.files + count_live(after)).saturating_sub(count_live(before));
        }
        if is_resident(key) {
            self.resident_files = (self.resident_files + count_live(after)).saturating_sub(count_live(before));
        }
    }

    /// Appends the counts to a record of the ledger.
    pub(super) fn encode(&self, value: &mut Vec<u8>) {
        for count in [self.files, self.resident_files, self.tombstones] {
            put(value, count as u64);
        }
    }

    pub(super) fn decode(input: &mut &[u8]) -> Option<Self> {
        Some(Self {
            files: take(input)? as usize,
            resident_files: take(input)? as usize,
            tombstones: take(input)? as usize,
        })
    }
}

fn count_tombstone(row: Option<Indexed>) -> usize {
    usize::from(row.is_some_and(|row| row.is_tombstone))
}

fn count_live(row: Option<Indexed>) -> usize {
    usize::from(row.is_some_and(|row| !row.is_tombstone))
}
