//! Reads from a snapshot of the database.

use super::DiskStore;
use crate::db::{FjallStore, ledger};
use crate::{Moment, Row, StoreError};
use fjall::{Readable as _, Snapshot};
use peat_node_core::ids::Key;

pub(super) struct DiskMoment<'a> {
    pub(super) store: &'a DiskStore,
    pub(super) db: &'a FjallStore,
    pub(super) snapshot: Snapshot,
}

impl Moment for DiskMoment<'_> {
    fn read(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        let value = self.snapshot.get(&self.db.rows, key.as_bytes()).map_err(StoreError::read);
        self.store.decode_row(self.db, key, self.store.note_damage(value)?)
    }

    fn ledger_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let value = self.snapshot.get(&self.db.meta, ledger::key(name)).map_err(StoreError::read);
        Ok(self.store.note_damage(value)?.map(|value| value.to_vec()))
    }
}
