//! The document store of a node: the [`Store`] trait, on disk and in memory, with encryption, backup and repair.
//!
//! A store has a row for each document, the records of its history, and a change log with exactly one entry (`seq` to
//! key) per document. Every visible write gets the next `seq` and replaces the document's log entry, so the log is
//! compacted by construction. Rows are opaque here: `peat-node-core` encodes them.
//!
//! Modules import downwards: `read_only`; `disk`; `backup`, `salvage`; `rebuild`; `recovery`; `db`; `fjall_files`;
//! `codec`, `encryption`, `sectors`.

pub mod backup;
mod codec;
mod damage;
mod db;
mod disk;
pub mod disk_space;
pub mod encryption;
mod error;
mod fail_point;
mod fjall_files;
mod format;
pub mod high_water;
pub mod lock;
mod losses;
mod memory;
mod moment;
mod position;
mod read_only;
mod rebuild;
mod recovery;
pub mod salvage;
pub mod sectors;
mod usage;

pub use codec::BackupEntry;
pub use disk::DiskStore;
pub use error::{StoreError, is_disk_error};
pub use fjall_files::Extent;
pub use losses::{Losses, UNNAMED_LOSS_FILE};
pub use memory::MemoryStore;
pub use moment::{Moment, Present};
pub use position::Position;
pub use read_only::open;
pub use usage::{Footprint, Usage};

use peat_node_core::event::{LedgerChanges, Write};
use peat_node_core::ids::Key;
use peat_node_core::rows::LedgerVisitor;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Folder of the store in a data folder.
pub const FOLDER: &str = "store";

/// Whether `data_dir` has a store. Otherwise [`open`] creates an empty one.
pub fn exists(data_dir: &std::path::Path) -> bool {
    rebuild::exists(&data_dir.join(FOLDER))
}

/// Sequence number of a visible write: starts at 1, grows by one for each row, and is never reused by the same process.
/// 0: the row was never visible.
pub type Seq = u64;

/// Identifies one change log. Random, made with the store. Replaced when documents disappear without a log entry: when
/// a damaged store is rebuilt, or rows are quarantined.
pub type StoreId = [u8; 16];

/// Identifies the process that assigned a [`Seq`]: random, made when the store is opened. A restored or cloned data
/// folder keeps its [`StoreId`] and assigns the same numbers again, to other changes. 0: assigned by an unknown
/// process.
pub type Incarnation = u64;

/// Most rows of one [`Page`].
pub const PAGE_ROWS: usize = 512;

/// A page ends after the row that brings it to this many bytes.
pub const PAGE_BYTES: usize = 256 * 1024;

/// A row as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The number of its last visible write.
    pub seq: Seq,
    /// Encoded by `peat-node-core`.
    pub bytes: Vec<u8>,
}

/// Some rows in the order of their range, and where to continue; `None` at the end.
pub type Page = (Vec<(Key, Row)>, Option<Position>);

/// How much a store has quarantined since it was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quarantine {
    /// Rows with a wrong checksum or invalid content.
    pub rows: u64,
    /// Damaged stores that were renamed and rebuilt.
    pub stores: u64,
}

/// Called for each row while a store is loaded; returns whether the row is valid.
pub type RowVisitor<'a> = dyn Fn(Key, &[u8]) -> bool + Sync + 'a;

/// Called with the encoded key, the sequence number and the bytes of each row of a scan, until it breaks.
pub type RowScanner<'a> = dyn FnMut(&[u8], Seq, &[u8]) -> ControlFlow<()> + 'a;

/// The entries of a backup, from one moment, read lazily.
pub type BackupEntries = Box<dyn Iterator<Item = Result<BackupEntry, StoreError>> + Send>;

/// Rows and their change log. The driver is the only writer; any number of threads read. All calls block.
pub trait Store: Send + Sync + std::fmt::Debug + 'static {
    /// The id of the change log. Never waits for the disk.
    ///
    /// # Errors
    /// [`StoreError::Closed`] while nothing can be read.
    fn id(&self) -> Result<StoreId, StoreError>;

    /// Whether a failed write closed the store. Each [`Store::commit`] tries to open it again. Never waits for the
    /// disk.
    fn is_closed(&self) -> bool;

    /// The error of the disk that keeps the store closed. Reads may still work. Never waits for the disk.
    fn read_only_reason(&self) -> Option<String>;

    /// Whether the store was opened for reading only, and a restart may open it for writing. Each [`Store::commit`]
    /// checks that. Never waits for the disk.
    fn has_disk_recovered(&self) -> bool {
        false
    }

    /// The last sequence number that the store had when it was opened. None if it could not be read, which does not show
    /// that any write is lost. Call this before the first commit.
    fn seq_at_opening(&self) -> Option<Seq> {
        Some(self.last_seq())
    }

    /// Whether a commit has found that somebody removed or replaced the folder of the store. That commit and all later
    /// ones fail. Never waits for the disk.
    fn is_displaced(&self) -> bool {
        false
    }

    /// Whether a part of the store cannot be read and a restart would repair it. Never waits for the disk.
    fn is_damaged(&self) -> bool;

    /// Whether it may have rows with document format 2, which releases up to `753cf511` cannot read. True from before
    /// the first such row can be read.
    fn has_format_2(&self) -> bool;

    /// The last sequence number assigned.
    fn last_seq(&self) -> Seq;

    /// The process that assigned `seq`, if it is still known. Never waits for the disk.
    fn incarnation(&self, seq: Seq) -> Option<Incarnation>;

    /// The current row of `key`.
    ///
    /// # Errors
    /// [`StoreError::Read`], and [`StoreError::Corrupt`] for a wrong checksum.
    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError>;

    /// Calls `read` once, with the store as it is now. Commits go on meanwhile.
    fn at_one_moment(&self, read: &mut dyn FnMut(&dyn Moment)) {
        read(&Present(self));
    }

    /// The first `count` history records of `key`, concatenated; `None` if one is missing or damaged.
    ///
    /// # Errors
    /// [`StoreError::Read`] when the disk fails.
    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, StoreError>;

    /// Writes all rows or none, and returns the last sequence number. By then the rows survive a power cut.
    ///
    /// Each row with a visible change gets the next sequence number and a log entry for it, in the
    /// [order of the feed](peat_node_core::event::in_feed_order). Any other row keeps those it has; a new one gets
    /// 0 and no entry. An empty row removes both.
    ///
    /// # Errors
    /// [`StoreError::Commit`]. The outcome is then unknown, as after a crash: a later start may find the rows.
    fn commit(&self, writes: &BTreeMap<Key, Write>) -> Result<Seq, StoreError> {
        self.commit_with_ledger(writes, &LedgerChanges::default())
    }

    /// As [`Store::commit`], with changes of the engine's ledger in the same batch.
    ///
    /// # Errors
    /// The same.
    fn commit_with_ledger(&self, writes: &BTreeMap<Key, Write>, ledger: &LedgerChanges) -> Result<Seq, StoreError>;

    /// See [`StoredLedger::record`](peat_node_core::rows::StoredLedger::record). Backups and repaired stores have no
    /// ledger.
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// See [`StoredLedger::records`](peat_node_core::rows::StoredLedger::records).
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn ledger_records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), StoreError>;

    /// A value for the record `name` that is encrypted if the rows are. None if the store takes no such records.
    fn encrypt_record(&self, _name: &[u8], _value: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// The reverse. None if it is damaged.
    fn decrypt_record(&self, _name: &[u8], _value: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// See [`Loader::is_ledger_current`](peat_node_core::rows::Loader::is_ledger_current).
    fn is_ledger_current(&self) -> bool;

    /// Passes the rows from `position` to `visit` without copying them, as they were when the scan began. Commits go on
    /// meanwhile. Corrupt rows are skipped. Returns the position after the row at which `visit` broke, if it did.
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn scan(&self, position: &Position, visit: &mut RowScanner<'_>) -> Result<Option<Position>, StoreError>;

    /// The next rows from `position`: at most [`PAGE_ROWS`] or about [`PAGE_BYTES`]. Corrupt rows are skipped.
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn page(&self, position: &Position) -> Result<Page, StoreError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let rest = self.scan(position, &mut |key, seq, row| {
            bytes += row.len();
            // The checksum covers the key, so it is one that was written.
            rows.extend(Key::decode(key).map(|key| (key, Row { seq, bytes: row.to_vec() })));
            if rows.len() < PAGE_ROWS && bytes < PAGE_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok((rows, rest))
    }

    /// Log entries with `after < seq <= until`, ascending, at most `limit`.
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn log(&self, after: Seq, until: Seq, limit: usize) -> Result<Vec<(Seq, Key)>, StoreError>;

    /// The keys of the last `limit` log entries, the newest first.
    ///
    /// # Errors
    /// [`StoreError::Read`].
    fn last_written(&self, limit: usize) -> Result<Vec<Key>, StoreError>;

    /// Loads the store, once, at the start. Unless its ledger is current, this calls `visit` for every row with a right
    /// checksum, in any order and from any thread.
    ///
    /// Rows may be visited twice if damage is found. Rows that are corrupt, or for which `visit` returns
    /// false, are quarantined: no read finds them, and `peat-node salvage` does.
    ///
    /// # Errors
    /// [`StoreError::Read`] or [`StoreError::Commit`].
    fn load(&self, visit: &RowVisitor<'_>) -> Result<(), StoreError>;

    /// Quarantines the rows that reads found corrupt, with their histories, and returns their keys so that the caller
    /// can ask peers for them. Skips rows that `pending` replaces.
    ///
    /// # Errors
    /// [`StoreError::Read`] or [`StoreError::Commit`]; then nothing was moved.
    fn quarantine_damaged(&self, pending: &BTreeMap<Key, Write>) -> Result<Vec<Key>, StoreError>;

    /// Makes the next write that replaces the history of `key` quarantine the old one instead of deleting it.
    fn quarantine_history(&self, key: &Key);

    /// Everything that a backup needs, from this moment; later writes do not show.
    ///
    /// # Errors
    /// [`StoreError::Closed`]. Items are [`StoreError::Read`] when the disk fails or the store is closed meanwhile.
    fn entries(&self) -> Result<BackupEntries, StoreError>;

    /// Closes the store after the last commit, and shortens the next start. All later calls fail.
    fn close(&self);

    /// How much is stored, as of the last commit; zero until the store is loaded.
    fn usage(&self) -> Usage;

    /// What the store takes of its disk. Reads no file.
    fn footprint(&self) -> Footprint;

    /// The free space of its file system; the most if that is unknown.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Rewrites all tables without their garbage. That needs [`Footprint::largest`] of free space, and takes long. Reads
    /// and commits go on meanwhile.
    ///
    /// # Errors
    /// [`StoreError::Commit`]; nothing is lost then.
    fn compact(&self) -> Result<(), StoreError>;

    /// Empties the journals, which otherwise grow to 64 MB. Reads and commits wait meanwhile. While a backup
    /// is read, this does nothing unless it `is_urgent`; then the backup ends.
    ///
    /// # Errors
    /// The store could not be opened again. The next commit tries that.
    fn empty_journals(&self, is_urgent: bool) -> Result<(), StoreError>;

    /// Reads files from the disk and compares them with their checksums. Returns whether no damage is known. Reads and
    /// commits go on meanwhile.
    ///
    /// # Errors
    /// [`StoreError::Read`] if that cannot be decided now.
    fn verify(&self, extent: Extent) -> Result<bool, StoreError>;

    /// The file in which [`Store::verify`] has found damage, while it is in use. Never waits for the disk.
    fn damaged_file(&self) -> Option<std::path::PathBuf>;

    /// What damage has cost and no write has replaced since; nothing until the store is loaded.
    fn losses(&self) -> Arc<Losses>;

    /// Adds a loss for which the disk has refused [`UNNAMED_LOSS_FILE`]. It lasts until the process ends.
    fn report_unnamed_loss(&self);

    /// How much was quarantined so far.
    fn quarantined(&self) -> Quarantine;
}
