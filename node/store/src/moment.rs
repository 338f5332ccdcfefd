//! Reads of several rows that no commit comes between.

use crate::{Row, Store, StoreError};
use peat_node_core::ids::Key;
use peat_node_core::transactions;

/// A store as it was at one moment. All calls block.
pub trait Moment {
    /// As [`Store::read`].
    ///
    /// # Errors
    /// The same.
    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError>;

    /// As [`Store::ledger_record`].
    ///
    /// # Errors
    /// The same.
    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Whether `key`, or without one any document, belongs to an atomic write that has arrived only in part. It counts as
    /// that if the ledger cannot be read.
    fn is_incomplete(&self, key: Option<&Key>) -> bool {
        match self.ledger_record(&transactions::record_name(key)) {
            Ok(value) => value.is_some_and(|value| transactions::is_incomplete(key, &value)),
            Err(_) => true,
        }
    }
}

/// A store as it is at each call.
#[derive(Debug)]
pub struct Present<'a, S: ?Sized>(pub &'a S);

impl<S: Store + ?Sized> Moment for Present<'_, S> {
    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        self.0.read(key)
    }

    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.ledger_record(name)
    }
}
