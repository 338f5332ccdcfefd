//! Frees the disk space of replaced and removed rows on request. By itself, fjall does that only while writes go on.

use super::FjallStore;
use crate::Footprint;
use fjall::Keyspace;

/// A key of the keyspace `meta` that is never stored.
const META_NOTHING: &str = "nothing";

impl FjallStore {
    pub(crate) fn footprint(&self, garbage: u64) -> Footprint {
        let sizes = self.keyspaces().map(Keyspace::disk_space);
        let waiting = self.database.write_buffer_size();
        let largest = sizes.into_iter().max().unwrap_or_default();
        Footprint { tables: sizes.iter().sum::<u64>() + waiting, largest: largest + waiting, garbage }
    }

    /// The keyspaces that have garbage.
    pub(crate) fn compactable(&self) -> [Keyspace; 4] {
        [&self.history, &self.rows, &self.log, &self.meta].map(Keyspace::clone)
    }

    /// Deletes the files of tables that a compaction has replaced. fjall does that when it seals a memtable, for tables
    /// that were replaced before the last two writes.
    pub(crate) fn remove_replaced_tables(&self) -> fjall::Result<()> {
        self.meta.remove(META_NOTHING)?;
        self.meta.remove(META_NOTHING)?;
        self.meta.rotate_memtable().map(drop)
    }
}
