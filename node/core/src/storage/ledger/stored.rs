//! What the ledger needs of the store of the driver.

use std::ops::ControlFlow;

/// Gets the name and the value of each record, until it breaks.
pub type LedgerVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The committed records of the [ledger](crate::event::LedgerChanges). All calls block.
pub trait StoredLedger {
    /// The value of a record.
    ///
    /// # Errors
    /// [`ReadError`] if the store fails: see [`MeshEngine::flush`](crate::MeshEngine::flush).
    fn record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;

    /// Visits the records from the name `first` on and before `end`, in order.
    ///
    /// # Errors
    /// The same.
    fn records(&self, first: &[u8], end: &[u8], visit: &mut LedgerVisitor<'_>) -> Result<(), ReadError>;
}

/// A failure of the store.
#[derive(Debug, thiserror::Error)]
#[error("read a row: {0}")]
pub struct ReadError(pub Box<dyn std::error::Error + Send + Sync>);
