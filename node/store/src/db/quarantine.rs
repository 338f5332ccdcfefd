//! Moves damaged rows and histories to the keyspace `set-aside`: no read finds them there, `peat-node salvage` does.

use super::FjallStore;
use crate::Seq;
use crate::codec::{self, record_prefix};
use fjall::{KvPair, OwnedWriteBatch, PersistMode};

impl FjallStore {
    /// Quarantines rows with the histories of their documents. The log has no entry for that, so the store gets a new
    /// id: readers of the old log have to start again.
    pub(crate) fn quarantine_rows(&mut self, rows: Vec<KvPair>, last: Seq) -> fjall::Result<()> {
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncData));
        for (key, value) in rows {
            // The number of a damaged row may be that of another document.
            if let Some(seq) = codec::unchecked_seq(&value).map(Seq::to_be_bytes)
                && self.log.get(seq)?.as_ref() == Some(&key)
            {
                batch.remove(&self.log, seq);
            }
            quarantine_history(self, &mut batch, &key);
            batch.remove(&self.rows, key.clone());
            batch.insert(&self.quarantine, key, value);
        }
        let id = self.replace_id(&mut batch, last);
        batch.commit()?;
        self.id = id;
        Ok(())
    }
}

/// Quarantines every readable history record of a document, damaged or not. Unreadable ones stay in fjall's files until
/// the store is rebuilt.
pub(super) fn quarantine_history(db: &FjallStore, batch: &mut OwnedWriteBatch, document: &[u8]) {
    for (raw, value) in db.history.prefix(record_prefix(document)).filter_map(|guard| guard.into_inner().ok()) {
        batch.remove(&db.history, raw.clone());
        batch.insert(&db.quarantine, raw, value);
    }
}
