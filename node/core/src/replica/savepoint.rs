//! Takes back the edits of an atomic write, and keeps the rest of their batch.

use super::{Replica, ReplicaError};
use crate::batch::PendingRows;
use crate::event::Write;
use crate::ids::Key;
use std::collections::BTreeMap;

/// What the batch had of some rows.
#[derive(Debug)]
pub(crate) struct Savepoint(BTreeMap<Key, Option<Write>>);

impl Replica {
    pub(crate) fn savepoint<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a Key>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Savepoint, ReplicaError> {
        let mut pending = BTreeMap::new();
        for key in keys {
            // A write would make this correction, and it is not made twice.
            self.correct_date(key, batch)?;
            pending.insert(key.clone(), batch.outputs.writes.get(key).cloned());
        }
        Ok(Savepoint(pending))
    }

    pub(crate) fn roll_back(&mut self, Savepoint(pending): Savepoint, batch: &mut PendingRows<'_>) {
        for (key, before) in pending {
            if batch.outputs.writes.get(&key) == before.as_ref() {
                continue;
            }
            match before {
                Some(write) => batch.outputs.writes.insert(key.clone(), write),
                None => batch.outputs.writes.remove(&key),
            };
            self.reload(&key, batch.read(&key));
        }
    }
}
