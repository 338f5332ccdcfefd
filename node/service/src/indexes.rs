//! The indexes that the policies of collections ask for. ADR 37 has the reasons for their design.
//!
//! The driver updates an index with each commit, before anybody learns of that commit. [`build`] fills it from the store
//! in the background, and [`journal`] keeps it for the next process. Whenever it may be wrong, it is built again.

mod build;
mod file;
mod journal;
mod lookup;

pub use build::run;
pub(crate) use journal::Journal;
pub use lookup::{Candidates, Lookup, MAX_CANDIDATES};

use file::IndexFile;
use peat_cli::output::ErrorChain;
use peat_node_core::docs::row::RowView;
use peat_node_core::event::Write;
use peat_node_core::ids::{Collection, Key, POLICY_COLLECTION};
use peat_node_query::{Entry, INDEXES_SUFFIX, Index};
use peat_node_scratch::SortedSet;
use peat_store::encryption::documents::DocumentCipher;
use peat_store::{Position, Store, StoreError};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;
use tracing::warn;

/// The folder of their files in a data directory.
pub const FOLDER: &str = "indexes";

/// Most indexes that a node builds. Each has a file, and a cache in memory.
const MAX_INDEXES: usize = 128;

/// All indexes of a node.
#[derive(Debug)]
pub struct Indexes {
    store: Arc<dyn Store>,
    cipher: DocumentCipher,
    folder: PathBuf,
    /// By collection. Only the driver changes it, so that no commit is under way when an index begins.
    slots: Mutex<BTreeMap<String, Vec<Arc<Slot>>>>,
    /// Whether the policies in the store may name other indexes.
    is_outdated: AtomicBool,
    /// Set when a ready index has a file that the [`Journal`] has not recorded yet.
    has_unrecorded_file: AtomicBool,
    /// Wakes the task that builds.
    changed: Notify,
}

/// One index of one collection.
#[derive(Debug)]
struct Slot {
    collection: Collection,
    index: Index,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    New,
    Building {
        entries: SortedSet,
        file: Arc<IndexFile>,
        rest: Position,
        /// Documents that were written since the task began to read its present rows, which may be outdated.
        written: HashSet<Key>,
    },
    Ready(SortedSet, Arc<IndexFile>),
    /// It had reached this size.
    NoSpace(u64),
    Failed(Instant),
    OverLimit,
}

/// How far a node is with an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Queries do not use it yet.
    Building,
    /// They do.
    Ready,
    /// It does not fit into the disk budget.
    NoSpace,
    /// The disk has failed.
    Failed,
    /// The node has too many others.
    OverLimit,
}

/// The entries of one document in one index, before and after a commit.
#[derive(Debug)]
pub(crate) struct Update(Arc<Slot>, Key, [BTreeSet<Entry>; 2]);

impl Indexes {
    /// There are none until the driver starts.
    pub fn new(store: Arc<dyn Store>, cipher: DocumentCipher, folder: PathBuf) -> Self {
        Self {
            store,
            cipher,
            folder,
            slots: Mutex::default(),
            is_outdated: true.into(),
            has_unrecorded_file: false.into(),
            changed: Notify::new(),
        }
    }

    /// Whether the policy of a collection names any.
    pub fn exist_for(&self, collection: &str) -> bool {
        lock(&self.slots).contains_key(collection)
    }

    /// The paths of each index of a collection, its progress, and its bytes on disk.
    pub fn status(&self, collection: &str) -> Vec<(Vec<String>, Progress, u64)> {
        let status = |slot: Arc<Slot>| {
            let (progress, bytes) = slot.status();
            (slot.index.paths(), progress, bytes)
        };
        self.of(collection).into_iter().map(status).collect()
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.all().iter().map(|slot| slot.status().1).sum()
    }

    /// Reads what a commit replaces, before it is made.
    pub(crate) fn prepare(&self, writes: &BTreeMap<Key, Write>) -> Vec<Update> {
        let mut updates = Vec::new();
        for (key, write) in writes {
            self.is_outdated.fetch_or(key.collection() == POLICY_COLLECTION, Ordering::Relaxed);
            let slots = self.of(key.collection());
            if slots.is_empty() {
                continue;
            }
            let old = self.store.read(key).unwrap_or_else(|_| {
                slots.iter().for_each(|slot| slot.restart());
                self.changed.notify_one();
                None
            });
            let texts = [old.as_ref().map_or(&[][..], |row| &row.bytes), &write.row].map(|row| self.text(key, row));
            updates.extend(slots.into_iter().map(|slot| {
                let entries = |json: &Cow<'_, str>| slot.index.entries(key.doc_id(), json);
                let entries = texts.each_ref().map(|json| json.as_ref().map(entries).unwrap_or_default());
                Update(slot, key.clone(), entries)
            }));
        }
        updates
    }

    /// Follows a commit that has succeeded. It also follows the policies, which need no commit at the start.
    pub(crate) fn apply(&self, updates: Vec<Update>) {
        for Update(slot, key, [old, new]) in updates {
            slot.with(|state| {
                let (entries, known) = match state {
                    State::Ready(entries, _) => (entries, &old),
                    State::Building { entries, written, .. } => {
                        written.insert(key);
                        (entries, &BTreeSet::new())
                    }
                    State::New | State::NoSpace(_) | State::Failed(_) | State::OverLimit => return Ok(()),
                };
                old.difference(&new).try_for_each(|entry| entries.remove(entry))?;
                new.difference(known).try_for_each(|entry| entries.insert(entry))?;
                self.note_file(state);
                Ok(())
            });
        }
        if self.is_outdated.swap(false, Ordering::Relaxed) && self.read_policies().is_err() {
            self.is_outdated.store(true, Ordering::Relaxed);
        }
    }

    /// A small index has no file, and is built again at each start.
    fn note_file(&self, state: &State) {
        if let State::Ready(entries, file) = state
            && entries.disk_bytes() > 0
            && !file.is_recorded.load(Ordering::Relaxed)
        {
            self.has_unrecorded_file.store(true, Ordering::Relaxed);
        }
    }

    /// Rows may have changed without a commit that succeeded.
    pub(crate) fn restart(&self) {
        self.all().iter().for_each(|slot| slot.restart());
        self.is_outdated.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    fn read_policies(&self) -> Result<(), StoreError> {
        let Ok(policies) = Collection::parse(POLICY_COLLECTION) else { return Ok(()) };
        let mut wanted = Vec::new();
        self.store.scan(&Position::in_collection(&policies), &mut |key, _, row| {
            let read = || {
                let collection =
                    Collection::parse(Key::decode(key).ok()?.doc_id().strip_suffix(INDEXES_SUFFIX)?).ok()?;
                let indexes = Index::from_document(&RowView::parse(row).ok()?.document().ok()??);
                Some(indexes.into_iter().map(move |index| (collection.clone(), index)))
            };
            wanted.extend(read().into_iter().flatten());
            ControlFlow::Continue(())
        })?;
        let mut slots = BTreeMap::<_, Vec<_>>::new();
        for (number, (collection, index)) in wanted.into_iter().enumerate() {
            let name = collection.as_str().to_owned();
            let is_over = number >= MAX_INDEXES;
            let old = self.of(&name).into_iter().find(|old| is_reusable(old, &index, is_over));
            let state = Mutex::new(if is_over { State::OverLimit } else { State::New });
            slots.entry(name).or_default().push(old.unwrap_or_else(|| Arc::new(Slot { collection, index, state })));
        }
        let earlier = self.all();
        *lock(&self.slots) = slots;
        // A query may still have such a slot, but no commit updates it any more.
        let present = self.all();
        for slot in earlier.iter().filter(|slot| !present.iter().any(|it| Arc::ptr_eq(it, slot))) {
            *lock(&slot.state) = State::OverLimit;
        }
        self.changed.notify_one();
        Ok(())
    }

    /// None unless the row has a live document.
    fn text<'a>(&self, key: &Key, row: &'a [u8]) -> Option<Cow<'a, str>> {
        self.cipher.text(key, &RowView::parse(row).ok()?)
    }

    fn of(&self, collection: &str) -> Vec<Arc<Slot>> {
        lock(&self.slots).get(collection).cloned().unwrap_or_default()
    }

    fn all(&self) -> Vec<Arc<Slot>> {
        lock(&self.slots).values().flatten().cloned().collect()
    }
}

/// Whether the slot `old` can stay for `index`. An index that has crossed the limit, in either direction, needs a new
/// one.
fn is_reusable(old: &Slot, index: &Index, is_over: bool) -> bool {
    old.index == *index && (old.status().0 == Progress::OverLimit) == is_over
}

impl Slot {
    /// If the disk fails, this drops the index and returns None.
    fn with<T>(&self, work: impl FnOnce(&mut State) -> io::Result<T>) -> Option<T> {
        let mut state = lock(&self.state);
        let failed = |error: &io::Error| {
            let collection = self.collection.as_str();
            let index = &self.index;
            warn!(collection, %index, error = %ErrorChain(error), "an index is dropped for now, so queries are slower");
        };
        work(&mut state).inspect_err(failed).inspect_err(|_| *state = State::Failed(Instant::now())).ok()
    }

    fn restart(&self) {
        let mut state = lock(&self.state);
        if matches!(*state, State::Building { .. } | State::Ready(..)) {
            *state = State::New;
        }
    }

    fn status(&self) -> (Progress, u64) {
        match &*lock(&self.state) {
            State::New => (Progress::Building, 0),
            State::Building { entries, .. } => (Progress::Building, entries.disk_bytes()),
            State::Ready(entries, _) => (Progress::Ready, entries.disk_bytes()),
            State::NoSpace(_) => (Progress::NoSpace, 0),
            State::Failed(_) => (Progress::Failed, 0),
            State::OverLimit => (Progress::OverLimit, 0),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
