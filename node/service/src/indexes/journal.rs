//! The records by which an index outlasts its process: a head, which names a checkpoint in its file, and the changes
//! since. They are in the ledger, and in the batch of their rows.
//!
//! No batch changes rows without either a record of the changes, or the removal of the head. So an index whose head is
//! found has exactly the entries of the rows.

mod load;

use super::file::IndexFile;
use super::{Indexes, Slot, State, Update};
use peat_node_core::event::LedgerChanges;
use peat_node_core::rows::QUERY_INDEX_TABLE;
use peat_node_scratch::{Changes, Checkpoint, SortedSet};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing::debug;

/// Of the head, the file, the changes and the entries. An index of another format is built again.
const FORMAT: u32 = 1;

/// So many changed entries are followed by a checkpoint, because a start applies them again.
const CHECKPOINT_ENTRIES: usize = 2048;

/// A checkpoint lists all leaves, so a large index waits longer: for `leaves / LEAVES_PER_ENTRY` changed entries.
const LEAVES_PER_ENTRY: usize = 64;

/// How often the driver looks whether a checkpoint is synced.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// JSON, which is encrypted if the store is.
#[derive(Serialize, Deserialize)]
struct Head {
    format: u32,
    collection: String,
    paths: Vec<String>,
    secret: [u8; 32],
    checkpoint: Checkpoint,
    /// The number of the first record of changes after it.
    first_changes: u64,
}

fn head_name(id: u64) -> Vec<u8> {
    [&[QUERY_INDEX_TABLE][..], &id.to_be_bytes()].concat()
}

fn changes_name(id: u64, number: u64) -> Vec<u8> {
    [&head_name(id)[..], &number.to_be_bytes()].concat()
}

/// The records of all indexes. Only the driver has it.
#[derive(Debug)]
pub(crate) struct Journal {
    indexes: Arc<Indexes>,
    recorded: Vec<Recorded>,
}

/// One build of an index that may have records in the ledger.
#[derive(Debug, Default)]
struct Recorded {
    id: u64,
    slot: Weak<Slot>,
    /// Gone once the index is dropped or built again.
    file: Weak<IndexFile>,
    /// The numbers of its records of changes.
    changes: Range<u64>,
    /// How many entries may change before the next checkpoint.
    entries_left: usize,
    phase: Phase,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// A thread syncs the checkpoint that precedes the changes with this number.
    Syncing(Checkpoint, u64, JoinHandle<io::Result<()>>),
    /// The batch under way has the head of such a checkpoint.
    Committing(u64),
    /// The batch under way removes all records.
    Removing,
}

impl Journal {
    pub(crate) const fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, recorded: Vec::new() }
    }

    /// When a checkpoint may be ready for a batch.
    pub(crate) fn next_poll(&self) -> Option<Instant> {
        self.recorded.iter().any(awaits_sync).then(|| Instant::now() + POLL_INTERVAL)
    }

    /// Begins the checkpoints that are due. Call it between batches. Returns whether one awaits a batch.
    pub(crate) fn advance(&mut self) -> bool {
        if self.indexes.has_unrecorded_file.swap(false, Ordering::Relaxed) {
            self.recorded.extend(self.indexes.all().iter().filter_map(Recorded::begin));
        }
        let mut is_batch_due = false;
        for recorded in self.recorded.iter_mut().filter(|recorded| recorded.file.strong_count() > 0) {
            match &recorded.phase {
                Phase::Idle if recorded.entries_left == 0 => recorded.begin_checkpoint(),
                Phase::Syncing(.., thread) => is_batch_due |= thread.is_finished(),
                Phase::Idle | Phase::Committing(_) | Phase::Removing => {}
            }
        }
        is_batch_due
    }

    /// The records for the batch that has these `updates`. If that fails, all indexes must [restart](Indexes::restart).
    pub(crate) fn records(&mut self, updates: &[Update]) -> LedgerChanges {
        let mut records = LedgerChanges::default();
        for recorded in &mut self.recorded {
            if let Err(error) = recorded.add_records(updates, &self.indexes, &mut records) {
                recorded.with_entries(|_| Err::<(), _>(error));
            }
            if recorded.file.strong_count() == 0 {
                records.set(&head_name(recorded.id), None);
                for number in recorded.changes.clone() {
                    records.set(&changes_name(recorded.id, number), None);
                }
                recorded.phase = Phase::Removing;
            }
        }
        records
    }

    /// The batch is durable.
    pub(crate) fn on_commit(&mut self) {
        self.recorded.retain(|recorded| !matches!(recorded.phase, Phase::Removing));
        for recorded in &mut self.recorded {
            if let Phase::Committing(first_changes) = recorded.phase {
                recorded.phase = Phase::Idle;
                recorded.changes.start = first_changes;
                recorded.with_entries(|entries| {
                    entries.forget_earlier_checkpoints();
                    Ok(())
                });
                debug!(file = format!("{:016x}", recorded.id), "an index is saved");
            }
        }
    }
}

/// Whether a checkpoint is being synced for an index that still has its file. That of a dropped index is of no use.
fn awaits_sync(recorded: &Recorded) -> bool {
    matches!(recorded.phase, Phase::Syncing(..)) && recorded.file.strong_count() > 0
}

impl Drop for Journal {
    fn drop(&mut self) {
        for file in self.recorded.iter().filter_map(|recorded| recorded.file.upgrade()) {
            file.outlasts_process.store(true, Ordering::Relaxed);
        }
    }
}

impl Recorded {
    /// None unless the index is ready, has outgrown its cache, and has no records yet.
    fn begin(slot: &Arc<Slot>) -> Option<Self> {
        let state = super::lock(&slot.state);
        let State::Ready(entries, file) = &*state else { return None };
        if entries.disk_bytes() == 0 || file.is_recorded.swap(true, Ordering::Relaxed) {
            return None;
        }
        Some(Self { id: file.id, slot: Arc::downgrade(slot), file: Arc::downgrade(file), ..Self::default() })
    }

    /// None if this build was dropped. An error drops it.
    fn with_entries<T>(&self, work: impl FnOnce(&mut SortedSet) -> io::Result<T>) -> Option<T> {
        self.slot.upgrade()?.with(|state| match state {
            State::Ready(entries, file) if file.id == self.id => work(entries).map(Some),
            _ => Ok(None),
        })?
    }

    fn begin_checkpoint(&mut self) {
        let begin = |entries: &mut SortedSet| {
            let (checkpoint, file) = entries.checkpoint()?;
            let thread = std::thread::Builder::new().name("index-sync".to_owned()).spawn(move || file.sync_all())?;
            Ok((Phase::Syncing(checkpoint, self.changes.end, thread), entries_between_checkpoints(entries)))
        };
        if let Some(begun) = self.with_entries(begin) {
            (self.phase, self.entries_left) = begun;
        }
    }

    /// Adds the changes of a batch, and the head of a checkpoint that is synced.
    fn add_records(&mut self, updates: &[Update], indexes: &Indexes, records: &mut LedgerChanges) -> io::Result<()> {
        let (Some(slot), Some(file)) = (self.slot.upgrade(), self.file.upgrade()) else { return Ok(()) };
        let mut changes = Changes::default();
        for Update(_, _, [old, new]) in updates.iter().filter(|update| Arc::ptr_eq(&update.0, &slot)) {
            changes.removed.extend(old.difference(new).map(Vec::as_slice));
            changes.added.extend(new.difference(old).map(Vec::as_slice));
        }
        let count = changes.removed.len() + changes.added.len();
        if count > 0 {
            let number = self.changes.end;
            records.set(&changes_name(self.id, number), Some(&changes.encrypt(&file.key, number)?));
            self.changes.end += 1;
            self.entries_left = self.entries_left.saturating_sub(count);
        }

        match std::mem::take(&mut self.phase) {
            Phase::Syncing(checkpoint, first_changes, thread) if thread.is_finished() => {
                thread.join().map_err(|_| io::Error::other("the thread that syncs it has panicked"))??;
                let collection = slot.collection.as_str().to_owned();
                let paths = slot.index.paths();
                let head = Head { format: FORMAT, collection, paths, secret: file.secret, checkpoint, first_changes };
                let name = head_name(self.id);
                let value = indexes.store.encrypt_record(&name, &serde_json::to_vec(&head)?);
                records.set(&name, Some(&value.ok_or_else(|| io::Error::other("the store is closed"))?));
                for number in self.changes.start..first_changes {
                    records.set(&changes_name(self.id, number), None);
                }
                self.phase = Phase::Committing(first_changes);
            }
            other => self.phase = other,
        }
        Ok(())
    }
}

fn entries_between_checkpoints(entries: &SortedSet) -> usize {
    CHECKPOINT_ENTRIES.max(entries.leaves() / LEAVES_PER_ENTRY)
}
