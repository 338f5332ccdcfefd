//! Fills new indexes from the store, a few rows at a time, while commits go on. Drops those that do not fit.

use super::{Indexes, Slot, State};
use crate::budget::{Budget, DiskUse, Level};
use futures::FutureExt as _;
use peat_names::disk::Threshold;
use peat_node_core::Input;
use peat_node_core::ids::Key;
use peat_node_messages::Message;
use peat_node_query::Entry;
use peat_node_scratch::SortedSet;
use peat_store::Position;
use std::collections::{BTreeSet, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{debug, warn};

/// How often the task looks whether each index fits, or has become sparse.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long an index stays dropped after the disk has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Never ends. `driver` is woken when it has an index to save.
pub async fn run(indexes: Arc<Indexes>, budget: Arc<Budget>, driver: mpsc::Sender<Message>) {
    loop {
        // They take turns, so that a large collection holds up no small one.
        let mut open = indexes.all();
        let pause = if open.is_empty() { Duration::MAX } else { INTERVAL };
        while !open.is_empty() {
            let all = Arc::clone(&indexes);
            let budget = Arc::clone(&budget);
            let turn = move || {
                open.retain(|slot| all.step(slot, &budget).is_some());
                open
            };
            open = spawn_blocking(turn).await.unwrap_or_default();
            if indexes.has_unrecorded_file.load(Ordering::Relaxed) {
                // If its queue is full, it is awake.
                let _ = driver.try_send(Message::Event(Input::Tick));
            }
            if indexes.changed.notified().now_or_never().is_some() {
                open = indexes.all();
            }
        }
        let _ = timeout(pause, indexes.changed.notified()).await;
    }
}

impl Indexes {
    /// Drops indexes, the largest first, while puts would be refused. The task would be too late for a burst of writes.
    pub(crate) fn make_room(&self, budget: &Budget) {
        while budget.disk_use().level >= Level::Full {
            let largest = self.all().into_iter().map(|slot| (slot.status().1, slot)).max_by_key(|(size, _)| *size);
            let Some((size @ 1.., slot)) = largest else { return budget.set_indexes(0) };
            slot.with(|state| Ok(slot.give_way::<()>(state, size)));
            budget.set_indexes(self.disk_bytes());
        }
    }

    /// Adds the next rows to an index. None if it needs no further step now.
    fn step(&self, slot: &Slot, budget: &Budget) -> Option<()> {
        // An index grows faster than the disk is measured.
        budget.set_indexes(self.disk_bytes());
        let DiskUse { used, budget, .. } = budget.disk_use();
        let room = if budget == 0 { u64::MAX } else { Threshold::DropIndexes.bytes(budget).saturating_sub(used) };
        let (position, before) = slot.with(|state| self.begin_step(slot, state, room))??;
        let (rows, next) =
            self.store.page(&position).map_err(|error| slot.with(|_| Err::<(), _>(io::Error::other(error)))).ok()?;
        for (key, row) in rows {
            let Some(json) = self.text(&key, &row.bytes) else { continue };
            let new = slot.index.entries(key.doc_id(), &json);
            slot.with(|state| slot.add_row(state, &key, &new, before, room))??;
        }
        slot.with(|state| {
            match (std::mem::replace(state, State::New), next) {
                (State::Building { entries, file, written, .. }, Some(rest)) => {
                    *state = State::Building { entries, file, rest, written }
                }
                (State::Building { entries, file, .. }, None) => {
                    debug!(collection = slot.collection.as_str(), index = %slot.index, "an index is ready");
                    *state = State::Ready(entries, file);
                    self.note_file(state);
                }
                (other, _) => *state = other,
            }
            Ok(())
        })
    }

    /// The rows to read next, and the size of the index.
    fn begin_step(&self, slot: &Slot, state: &mut State, room: u64) -> io::Result<Option<(Position, u64)>> {
        let begins = match state {
            State::New => true,
            State::Ready(entries, _) if entries.is_sparse() => true,
            State::Ready(entries, _) if room == 0 && entries.disk_bytes() > 0 => {
                let size = entries.disk_bytes();
                return Ok(slot.give_way(state, size));
            }
            State::NoSpace(reached) => room > *reached + *reached / 2,
            State::Failed(since) => since.elapsed() >= RETRY_AFTER,
            State::Ready(..) | State::Building { .. } | State::OverLimit => false,
        };
        if begins {
            let file = Arc::new(self.file(rand::random(), rand::random())?);
            let entries = SortedSet::new(file.path.clone(), file.key.clone());
            let rest = Position::in_collection(&slot.collection);
            *state = State::Building { entries, file, rest, written: HashSet::new() };
        }
        let State::Building { entries, rest, written, .. } = state else { return Ok(None) };
        written.clear();
        Ok(Some((rest.clone(), entries.disk_bytes())))
    }
}

impl Slot {
    /// Adds the `new` entries of the row `key` to an index that is being built. Drops the index if it has grown by more
    /// than `room` from the size `before`. Returns None if it needs no further step now.
    fn add_row(
        &self,
        state: &mut State,
        key: &Key,
        new: &BTreeSet<Entry>,
        before: u64,
        room: u64,
    ) -> io::Result<Option<()>> {
        let State::Building { entries, written, .. } = state else { return Ok(None) };
        // If a commit has written the document meanwhile, the row may be outdated. That commit has added the entries.
        if !written.contains(key) {
            for entry in new {
                entries.insert(entry)?;
            }
        }
        let size = entries.disk_bytes();
        Ok(if size - before > room { self.give_way(state, size) } else { Some(()) })
    }

    /// Drops an index that has reached `size`. Returns None, because it needs no further step now.
    fn give_way<T>(&self, state: &mut State, size: u64) -> Option<T> {
        let collection = self.collection.as_str();
        let index = &self.index;
        warn!(collection, %index, "an index does not fit into the disk budget, so queries are slower");
        *state = State::NoSpace(size);
        None
    }
}
