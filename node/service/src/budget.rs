//! The disk budget: one limit for documents, histories, indexes and files, derived from the size of the volume.
//!
//! A store needs more than its tables: journals, and a copy of the tables that it compacts. All of that counts, so the
//! volume does not fill up, and deletes can always be written. This module only calculates; [`reclaim`](crate::reclaim)
//! measures the disk and frees it.

use peat_names::disk::Threshold;
use peat_node_core::site_budget::DiskSpace;
use peat_store::{Footprint, Usage};
use std::sync::{Mutex, MutexGuard, PoisonError};

const MIB: u64 = 1 << 20;

/// The journals of a store grow to 64 MB, and a little more until tables have their rows.
const JOURNAL_BYTES: u64 = 80 * MIB;

/// Most bytes of one compaction that the store begins by itself, beside one that was requested.
const BACKGROUND_COMPACTION_BYTES: u64 = 256 * MIB;

/// The highest [`Threshold`] that is reached, of those that the node reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// None of them.
    #[default]
    Normal = 0,
    /// [`Threshold::NearlyFull`].
    NearlyFull = 1,
    /// [`Threshold::Full`].
    Full = 2,
    /// [`Threshold::Exhausted`].
    Exhausted = 3,
}

/// What was measured on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Volume {
    /// Bytes that the node may take in all.
    pub(crate) size: u64,
    /// Bytes of the folder of the store.
    pub(crate) store: u64,
    /// Bytes of files that do not give way.
    pub(crate) files: u64,
    /// Bytes of indexes.
    pub(crate) indexes: u64,
    /// Whether the node fetches every file.
    pub(crate) keeps_files: bool,
}

impl Volume {
    /// Half of it is for documents of peers, and half for deletes.
    fn reserve(self) -> u64 {
        (self.size / 16).min(1024 * MIB)
    }

    /// On a small volume, journals are emptied before they outgrow this.
    pub(crate) fn journals(self) -> u64 {
        JOURNAL_BYTES.min(self.size / 8)
    }

    /// Whether the journals would outgrow their share by themselves.
    pub(crate) fn has_small_journals(self) -> bool {
        self.journals() < JOURNAL_BYTES
    }

    /// A requested compaction may copy the output of one in the background, whose input is not deleted yet.
    fn tables_need(Footprint { tables, largest, .. }: Footprint) -> u64 {
        tables + tables.min(BACKGROUND_COMPACTION_BYTES) + largest
    }

    fn store_needs(self, footprint: Footprint) -> u64 {
        self.indexes + self.store.max(self.journals() + Self::tables_need(footprint))
    }

    /// Bytes that files may take. They leave some room, so that documents go on when files are refused.
    pub(crate) fn for_files(self, footprint: Footprint) -> u64 {
        self.size.saturating_sub(2 * self.reserve() + self.store_needs(footprint))
    }

    fn assess(self, footprint: Footprint) -> DiskUse {
        let used = self.files + self.store_needs(footprint);
        let budget = self.size - self.reserve();
        let level = match used {
            _ if Threshold::Exhausted.is_reached(used, budget) => Level::Exhausted,
            _ if Threshold::Full.is_reached(used, budget) => Level::Full,
            _ if Threshold::NearlyFull.is_reached(used, budget) => Level::NearlyFull,
            _ => Level::Normal,
        };
        DiskUse { level, used, budget, for_documents: self.indexes + Self::tables_need(footprint) }
    }
}

/// The use of the disk budget.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// What follows from the figures.
    pub level: Level,
    /// Bytes of documents, histories and files, with the space that the store needs to work.
    pub used: u64,
    /// Bytes at which puts are refused. 0 until the disk is measured.
    pub budget: u64,
    /// The part of `used` that grows with the documents.
    pub for_documents: u64,
}

/// The budget of a node, shared by the driver and the task that measures.
#[derive(Debug, Default)]
pub struct Budget(Mutex<(Option<Volume>, Footprint)>);

impl Budget {
    /// The present use.
    pub fn disk_use(&self) -> DiskUse {
        let (volume, footprint) = *self.lock();
        volume.map(|volume| volume.assess(footprint)).unwrap_or_default()
    }

    /// The figures from which the default budgets of sites follow.
    pub(crate) fn disk_space(&self, usage: Usage) -> DiskSpace {
        let DiskUse { used, budget, for_documents, .. } = self.disk_use();
        let keeps_files = self.lock().0.is_some_and(|volume| volume.keeps_files);
        DiskSpace { budget, used, for_documents, documents: usage.bytes + usage.deleted_bytes, keeps_files }
    }

    pub(crate) fn set_volume(&self, volume: Volume) {
        self.lock().0 = Some(volume);
    }

    pub(crate) fn set_indexes(&self, bytes: u64) {
        self.lock().0.iter_mut().for_each(|volume| volume.indexes = bytes);
    }

    pub(crate) fn set_footprint(&self, footprint: Footprint) {
        self.lock().1 = footprint;
    }

    fn lock(&self) -> MutexGuard<'_, (Option<Volume>, Footprint)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: Volume = Volume { size: 1024 * MIB, store: 0, files: 0, indexes: 0, keeps_files: false };

    fn tables(mebibytes: u64) -> Footprint {
        Footprint { tables: mebibytes * MIB, largest: mebibytes * MIB / 2, garbage: 0 }
    }

    #[test]
    fn puts_are_refused_before_peers_pause_and_both_before_a_compaction_would_not_fit() {
        let levels = [250, 300, 420, 440].map(|size| POD.assess(tables(size)).level);
        assert_eq!(levels, [Level::Normal, Level::NearlyFull, Level::Full, Level::Exhausted]);
    }

    #[test]
    fn small_store_needs_room_for_two_copies_of_its_largest_keyspace() {
        assert_eq!(Volume { size: 48 * MIB, ..POD }.assess(tables(20)).used / MIB, 6 + 20 + 20 + 10);
    }

    #[test]
    fn files_and_documents_share_the_budget() {
        assert_eq!([0, 200, 450].map(|size| POD.for_files(tables(size)) / MIB), [816, 316, 0]);
        let with_files = Volume { files: 816 * MIB, ..POD };
        assert_eq!([0, 30].map(|size| with_files.assess(tables(size)).level), [Level::NearlyFull, Level::Full]);
    }

    #[test]
    fn large_store_may_take_more_than_half_of_its_volume() {
        assert_eq!(Volume { size: 100_000 * MIB, ..POD }.assess(tables(60_000)).level, Level::NearlyFull);
    }
}
