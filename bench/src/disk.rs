//! The disk alone: the rate of durable writes without a store.

use super::Quantity;
use super::load::{ClosedLoop, blocking_loop};
use anyhow::{Context as _, Result};
use std::io::{Seek as _, Write as _};
use std::path::Path;

/// About the size of a document of [`super::document`] in a store.
const RECORD: [u8; 300] = [7; 300];

const RECORDS: usize = 1_000;

/// Where the records are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    /// At the end of a growing file, so that the file system also writes its journal.
    Append,
    /// Into space that was written before, like a recycled write-ahead log.
    InPlace,
}

/// Writes records to a file in `folder`, each with its own `fdatasync`.
pub(super) fn synced_writes(folder: &Path, write: Write) -> Result<ClosedLoop> {
    let mut file = tempfile::tempfile_in(folder)?;
    if write == Write::InPlace {
        file.write_all(&vec![0; RECORDS * RECORD.len()])?;
        file.sync_all()?;
        file.rewind()?;
    }
    blocking_loop(RECORDS, |_| {
        file.write_all(&RECORD)?;
        Ok(file.sync_data()?)
    })
}

/// The median time of a bare `fdatasync`, as budgets mean it: that of a growing log.
pub(super) fn sync_time(folder: &Path) -> Result<Quantity> {
    Ok(synced_writes(folder, Write::Append)?.latencies.percentile(50))
}

/// Whether `folder` is on a file system in memory, where durable writes cost nothing.
pub(super) fn is_memory(folder: &Path) -> Result<bool> {
    let found =
        nix::sys::statfs::statfs(folder).with_context(|| format!("find the file system of {}", folder.display()))?;
    let kind = found.filesystem_type();
    // nix has no constant for ramfs; the number is from Linux's `magic.h`.
    Ok(kind == nix::sys::statfs::TMPFS_MAGIC || kind.0 == 0x8584_58f6)
}
