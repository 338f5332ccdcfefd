//! Takes back the edits of an atomic write, and keeps the rest of their batch.

use super::{Replica, ReplicaError};
use crate::base::ids::Key;
use crate::event::Write;
use crate::replica::batch::PendingRows;
use crate::storage::quarantine::Missing;
use std::collections::BTreeMap;

/// What the batch had of some rows.
#[derive(Debug)]
pub(crate) struct Savepoint(BTreeMap<Key, Before>);

#[derive(Debug)]
struct Before {
    write: Option<Write>,
    missing: Option<Missing>,
}

impl Savepoint {
    /// Remembers the pending writes of `keys`, before they are edited.
    pub(crate) fn of<'a>(
        keys: impl Iterator<Item = &'a Key>,
        replica: &mut Replica,
        batch: &mut PendingRows<'_>,
    ) -> Result<Self, ReplicaError> {
        let mut pending = BTreeMap::new();
        for key in keys {
            // A write would make this correction, and it is not made twice.
            replica.correct_date(key, batch)?;
            let write = batch.outputs.writes.get(key).cloned();
            pending.insert(key.clone(), Before { write, missing: replica.quarantine.missing(key) });
        }
        Ok(Self(pending))
    }

    /// Undoes the edits that were made since.
    pub(crate) fn roll_back(self, replica: &mut Replica, batch: &mut PendingRows<'_>) {
        for (key, Before { write: before, missing }) in self.0 {
            replica.quarantine.set_missing(&key, missing);
            if batch.outputs.writes.get(&key) == before.as_ref() {
                continue;
            }
            match before {
                Some(write) => batch.outputs.writes.insert(key.clone(), write),
                None => batch.outputs.writes.remove(&key),
            };
            replica.reload(&key, batch.read(&key));
        }
    }
}
