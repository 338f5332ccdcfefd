//! Opens the indexes of the last process. Whatever cannot be opened is built again.

use super::{FORMAT, Head, Journal, Recorded, entries_between_checkpoints, head_name};
use crate::indexes::{Slot, State, lock};
use peat_cli::output::ErrorChain;
use peat_node_core::rows::QUERY_INDEX_TABLE;
use peat_node_scratch::{Changes, SortedSet};
use peat_store::StoreError;
use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::{debug, info};

/// The records of one build.
#[derive(Default)]
struct Found {
    head: Option<Vec<u8>>,
    changes: BTreeMap<u64, Vec<u8>>,
}

impl Journal {
    /// Call it once, before the first batch. `is_ledger_kept`: whether the ledger is that of the last process. A new one
    /// has no indexes.
    pub(crate) fn load(&mut self, is_ledger_kept: bool) {
        // Records that cannot be read stay, but are of no use without their files.
        let builds = if is_ledger_kept { self.read_records().unwrap_or_default() } else { BTreeMap::new() };
        let mut opened = Vec::new();
        for (id, found) in builds {
            let first = found.changes.first_key_value().map_or(0, |(number, _)| *number);
            let end = found.changes.last_key_value().map_or(0, |(number, _)| number + 1);
            match self.open(id, found) {
                Ok(recorded) => {
                    opened.push(id);
                    self.recorded.push(recorded);
                }
                Err(error) => {
                    info!(cause = %ErrorChain(&error), "a saved index cannot be used: it is built again if need be");
                    // The first batch removes them.
                    self.recorded.push(Recorded { id, changes: first..end, ..Recorded::default() });
                }
            }
        }
        self.indexes.remove_files_except(&opened);
    }

    fn read_records(&self) -> Result<BTreeMap<u64, Found>, StoreError> {
        let mut builds = BTreeMap::<u64, Found>::new();
        self.indexes.store.ledger_records(&[QUERY_INDEX_TABLE], &[QUERY_INDEX_TABLE + 1], &mut |name, value| {
            if let Some((id, number)) = name[1..].split_first_chunk() {
                let found = builds.entry(u64::from_be_bytes(*id)).or_default();
                if let Some(number) = number.first_chunk() {
                    found.changes.insert(u64::from_be_bytes(*number), value.to_vec());
                } else {
                    found.head = Some(value.to_vec());
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(builds)
    }

    fn open(&self, id: u64, Found { head, changes }: Found) -> io::Result<Recorded> {
        let head = head.ok_or_else(|| io::Error::other("its first checkpoint was not finished"))?;
        let head = self.indexes.store.decrypt_record(&head_name(id), &head);
        let head: Head = serde_json::from_slice(&head.ok_or_else(|| io::Error::other("its head cannot be read"))?)?;
        if head.format != FORMAT {
            return Err(io::Error::other(format!("it has format {}", head.format)));
        }
        let slot = self.indexes.of(&head.collection).into_iter().find(|slot| can_take(slot, &head));
        let slot = slot.ok_or_else(|| io::Error::other("no collection has it any more"))?;

        let file = Arc::new(self.indexes.file(id, head.secret)?);
        let mut entries = SortedSet::open(&file.path, &file.key, head.checkpoint)?;
        let mut recorded = Recorded {
            id,
            slot: Arc::downgrade(&slot),
            file: Arc::downgrade(&file),
            changes: head.first_changes..head.first_changes,
            entries_left: entries_between_checkpoints(&entries),
            ..Recorded::default()
        };
        // Each record is bound to its number, so the one after a gap cannot be decrypted.
        for record in changes.into_values() {
            let count = Changes::replay(record, &file.key, recorded.changes.end, &mut entries)?;
            recorded.changes.end += 1;
            recorded.entries_left = recorded.entries_left.saturating_sub(count);
        }
        file.is_recorded.store(true, Ordering::Relaxed);
        debug!(collection = head.collection, index = %slot.index, "a saved index is open");
        *lock(&slot.state) = State::Ready(entries, file);
        Ok(recorded)
    }
}

/// Whether the saved index with `head` belongs in `slot`: it has the same fields, and the slot has no entries yet.
fn can_take(slot: &Slot, head: &Head) -> bool {
    slot.index.paths() == head.paths && matches!(*lock(&slot.state), State::New)
}
