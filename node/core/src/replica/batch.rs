//! The store as it will be once the batch at hand is committed.

use crate::base::ids::Key;
use crate::event::{History, Outputs};
use crate::storage::rows::{ReadError, Rows};

/// The committed rows, and the outputs that collect the writes on top of them.
pub(crate) struct PendingRows<'a> {
    pub(crate) rows: &'a dyn Rows,
    pub(crate) outputs: &'a mut Outputs,
}

impl PendingRows<'_> {
    /// The row of `key` after the commit.
    pub(crate) fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        match self.outputs.writes.get(key) {
            Some(write) => Ok(Some(write.row.clone()).filter(|row| !row.is_empty())),
            None => self.rows.read(key),
        }
    }

    /// The history records of `key` after the commit, concatenated; none if one is missing or damaged. `records`: their
    /// number according to the row.
    pub(crate) fn history(&self, key: &Key, records: u16) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(match self.outputs.writes.get(key).and_then(|write| write.history.as_ref()) {
            Some(History::Replace { saved, .. }) => Some(saved.clone()),
            // Records are numbered from 0, so `number` is how many come before this one.
            Some(History::Append { number, record }) => self.rows.history(key, *number)?.map(|mut bytes| {
                bytes.extend(record);
                bytes
            }),
            None => self.rows.history(key, records)?,
        })
    }
}
