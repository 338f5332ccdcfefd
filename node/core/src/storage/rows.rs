//! Read access to the store of the driver. The engine never writes: writes are outputs.

use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::row::{RowError, RowView, State, Version};
use std::time::Duration;

pub use crate::storage::ledger::{LedgerVisitor, QUERY_INDEX_TABLE, ReadError, StoredLedger};

#[cfg(any(test, feature = "sim"))]
mod memory;
#[cfg(any(test, feature = "sim"))]
pub use memory::{MemoryRows, Unreadable};

/// The committed rows of the store.
pub trait Rows {
    /// Reads the row of `key`; blocks.
    ///
    /// # Errors
    /// [`ReadError`] if the store fails. The engine then returns an error, or leaves the work to the next comparison.
    fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError>;

    /// The first `count` history records of `key`, concatenated; none if one is missing or damaged. Blocks.
    ///
    /// # Errors
    /// As [`Rows::read`].
    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, ReadError>;

    /// The engine cannot use the history of `key` and is about to replace it. A store may keep it for manual recovery.
    fn abandon_history(&self, key: &Key) {
        let _ = key;
    }
}

/// What an engine needs of the store to load its ledger, or to build it again. All calls block.
pub trait Loader {
    /// Whether the ledger belongs to the rows: none was written without it, and none was lost.
    fn is_ledger_current(&self) -> bool;

    /// About `most` of the rows that were written last.
    ///
    /// # Errors
    /// [`ReadError`] if the store fails.
    fn recent_rows(&self, most: usize) -> Result<Vec<RowSummary>, ReadError>;

    /// The next rows in the order of their keys, and none at the end. The first call begins with the first row.
    ///
    /// # Errors
    /// The same.
    fn next_rows(&mut self) -> Result<Vec<RowSummary>, ReadError>;

    /// Commits a part of a new ledger. Returns false if the disk has refused it.
    fn commit(&mut self, changes: &crate::storage::ledger::LedgerChanges) -> bool;
}

/// What the ledger has of a stored row.
#[derive(Debug, Clone)]
pub struct RowSummary {
    pub(crate) key: Key,
    pub(crate) version: Version,
    pub(crate) state: State,
    pub(crate) newest: Timestamp,
    /// The wall time of its last write. The timestamp of a default does not show that.
    pub(crate) written: Duration,
    pub(crate) deadline: Option<Duration>,
}

impl RowSummary {
    /// Reads the header of the row of `key`.
    ///
    /// # Errors
    /// [`RowError`] if the row is damaged. The store quarantines it, and a neighbour sends the document again.
    pub fn read(key: Key, row: &[u8]) -> Result<Self, RowError> {
        let view = RowView::parse(row)?;
        Ok(Self {
            key,
            version: view.version,
            state: view.state,
            newest: view.revision.newest(),
            written: view.revision.written(),
            deadline: view.revision.deadline(view.is_live()),
        })
    }

    /// Its key and its newest timestamp, unless it is a collected tombstone.
    pub(crate) fn replicated(&self) -> Option<(&Key, Timestamp)> {
        (self.state != State::Collected).then_some((&self.key, self.newest))
    }
}
