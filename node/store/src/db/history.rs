//! History records of documents, in the keyspace `history`.
//!
//! When the mesh engine replaces a history in which a record is missing or damaged, or that it gave up, the old records
//! are quarantined instead of deleted.

use super::FjallStore;
use super::error::is_disk_failure;
use super::quarantine::quarantine_history;
use crate::codec::record_key;
use crate::damage::DamagedRecords;
use fjall::OwnedWriteBatch;
use peat_node_core::event::History;
use peat_node_core::ids::Key;
use tracing::error;

/// The first `count` records of `key`, concatenated. Returns `None` if one is missing or damaged, and notes that.
pub(crate) fn read(db: &FjallStore, key: &Key, count: u16, damaged: &DamagedRecords) -> fjall::Result<Option<Vec<u8>>> {
    let mut history = Vec::new();
    for number in 0..count {
        let raw = record_key(key, number);
        let value = match db.history.get(&raw) {
            Err(error) if is_disk_failure(&error) => return Err(error),
            Err(error) => {
                error!(error = &error as &dyn std::error::Error, ?key, number, "a history record cannot be read");
                damaged.add_history(key);
                return Ok(None);
            }
            Ok(value) => value,
        };
        let record = value.as_ref().map(|value| db.codec.decode(&raw, value));
        let Some(Ok((_, chunk))) = record else {
            error!(?key, number, missing = value.is_none(), "a history record is damaged");
            damaged.add_history(key);
            return Ok(None);
        };
        history.extend_from_slice(&chunk);
    }
    Ok(Some(history))
}

/// Adds a change of the history of `key` to a batch.
pub(super) fn write(
    db: &FjallStore,
    batch: &mut OwnedWriteBatch,
    key: &Key,
    history: Option<&History>,
    damaged: &DamagedRecords,
) -> fjall::Result<()> {
    let insert = |batch: &mut OwnedWriteBatch, number, chunk| -> fjall::Result<()> {
        let raw = record_key(key, number);
        let value = db.encode(&raw, 0, chunk)?;
        batch.insert(&db.history, raw, value);
        Ok(())
    };
    match history {
        None => {}
        Some(History::Append { number, record }) => insert(batch, *number, record)?,
        Some(History::Replace { saved, records }) => {
            if damaged.has_history(key) {
                quarantine_history(db, batch, key.as_bytes());
            }
            (1..*records).for_each(|number| batch.remove(&db.history, record_key(key, number)));
            if saved.is_empty() {
                batch.remove(&db.history, record_key(key, 0));
            } else {
                insert(batch, 0, saved)?;
            }
        }
    }
    Ok(())
}
