//! Damage that was found while the store was in use, remembered until it can be repaired.
//!
//! Reads come from many threads and change nothing; only the driver writes. A damaged row or history is repaired by
//! replacing it, a damaged part of the store by copying the rest at the next start.

use crate::disk_space::{allocated_bytes, free_bytes};
use peat_node_core::ids::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tracing::error;

/// Most damaged rows, and histories, that are remembered. Later reads find the others again.
const MAX_RECORDS: usize = 4096;

/// Marks a store of which a part cannot be read. The next start may not find the damage itself: a weak sector may be
/// readable then, and fjall may fail on files whose checksums are right.
const MARK: &str = "unreadable";

/// What a copy needs beside its tables: journals, and tables that are being compacted.
const COPY_OVERHEAD: u64 = 256 * 1024 * 1024;

/// Failures of fjall's own threads before they count as damage.
const MAX_DB_FAILURES: u32 = 3;

/// Rows and histories that reads found damaged.
#[derive(Debug, Default)]
pub(crate) struct DamagedRecords {
    /// Raw keys, since the key may be what is damaged.
    rows: Mutex<BTreeSet<Vec<u8>>>,
    histories: Mutex<BTreeSet<Key>>,
}

impl DamagedRecords {
    pub(crate) fn add_row(&self, raw: &[u8]) {
        let mut rows = locked(&self.rows);
        if rows.len() < MAX_RECORDS {
            rows.insert(raw.to_vec());
        }
    }

    pub(crate) fn add_history(&self, key: &Key) {
        let mut histories = locked(&self.histories);
        if histories.len() < MAX_RECORDS {
            histories.insert(key.clone());
        }
    }

    pub(crate) fn has_history(&self, key: &Key) -> bool {
        locked(&self.histories).contains(key)
    }

    /// Forgets the damaged histories of documents that were written.
    pub(crate) fn remove_histories<T>(&self, written: &BTreeMap<Key, T>) {
        locked(&self.histories).retain(|key| !written.contains_key(key));
    }

    pub(crate) fn take_rows(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut *locked(&self.rows))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a part of an open store cannot be read, and whether a restart repairs that.
///
/// Reads and writes of that part fail until the store is rebuilt, so the process should end. It must go on where a
/// restart could not make the copy, since the rest is still of use.
#[derive(Debug)]
pub(crate) struct DamagedParts {
    folder: PathBuf,
    was_found: AtomicBool,
    needs_restart: AtomicBool,
    db_failures: AtomicU32,
}

impl DamagedParts {
    pub(crate) const fn new(folder: PathBuf) -> Self {
        let was_found = AtomicBool::new(false);
        let needs_restart = AtomicBool::new(false);
        Self { folder, was_found, needs_restart, db_failures: AtomicU32::new(0) }
    }

    /// Whether the next start will repair the store.
    pub(crate) fn needs_restart(&self) -> bool {
        self.needs_restart.load(Ordering::Acquire)
    }

    /// A read or write met damage. Only the first call counts. A restart is not asked for twice: if the mark is there
    /// already, the last start could not repair the damage.
    pub(crate) fn report(&self) {
        if self.was_found.swap(true, Ordering::AcqRel) {
            return;
        }
        let mark = self.folder.join(MARK);
        let was_tried = mark.exists();
        if let Err(error) = File::create(&mark).and_then(|mark| mark.sync_all()) {
            error!(error = &error as &dyn std::error::Error, "a damaged store could not be marked for repair");
        } else if !was_tried && has_space_for_copy(&self.folder) {
            error!("a part of the store cannot be read: the next start copies the rest to a new store");
            self.needs_restart.store(true, Ordering::Release);
        } else {
            error!(
                "a part of the store cannot be read, and the rest could not be copied: free disk space, then \
                 restart the node"
            );
        }
    }

    /// A verification has confirmed damage. Unlike [`Self::report`], this also counts after a report that could not mark
    /// the store, since the disk may take writes again.
    pub(crate) fn report_verified(&self) {
        if !self.folder.join(MARK).exists() {
            self.was_found.store(false, Ordering::Release);
        }
        self.report();
    }

    /// A thread of fjall failed. Counts as damage when repeated, unless the disk is full.
    pub(crate) fn report_db_failure(&self) {
        if self.db_failures.fetch_add(1, Ordering::AcqRel) + 1 < MAX_DB_FAILURES {
            return;
        }
        self.db_failures.store(0, Ordering::Release);
        if has_space_for_copy(&self.folder) {
            self.report();
        }
    }
}

/// Whether the store in `folder` was marked for repair and there is space for the copy.
pub(crate) fn needs_rebuild(folder: &Path) -> bool {
    folder.join(MARK).exists() && has_space_for_copy(folder)
}

/// Assumes so if the file system does not tell.
pub(crate) fn has_space_for_copy(folder: &Path) -> bool {
    let Ok(free) = free_bytes(folder) else { return true };
    let Ok(size) = allocated_bytes(folder.to_owned()) else { return true };
    free > size + COPY_OVERHEAD
}

/// Whether the data directory stays within `limit` while the store in `folder` is copied. The file system does not show
/// the limit of an `emptyDir`, and the kubelet evicts a pod that exceeds it.
pub(crate) fn fits_twice(folder: &Path, limit: u64) -> bool {
    let data_dir = folder.parent().unwrap_or(folder);
    let needed = || -> io::Result<u64> {
        Ok(allocated_bytes(data_dir.to_owned())? + allocated_bytes(folder.to_owned())? + COPY_OVERHEAD)
    };
    needed().is_ok_and(|needed| needed <= limit)
}

/// Why a store is rebuilt before this process found damage in it.
#[derive(Debug, thiserror::Error)]
#[error("a part of the store could not be read before the restart")]
pub(crate) struct MarkedForRepair;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_is_requested_only_once_for_the_same_damage() {
        let folder = tempfile::tempdir().unwrap();
        let needs_restart_after = |failures: u32| {
            let parts = DamagedParts::new(folder.path().to_owned());
            (0..failures).for_each(|_| parts.report_db_failure());
            parts.needs_restart()
        };
        assert!(!needs_restart_after(MAX_DB_FAILURES - 1) && !needs_rebuild(folder.path()));
        assert!(needs_restart_after(MAX_DB_FAILURES) && needs_rebuild(folder.path()));
        assert!(!needs_restart_after(MAX_DB_FAILURES));
    }
}
