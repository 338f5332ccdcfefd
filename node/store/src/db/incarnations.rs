//! Which process assigned which numbers.
//!
//! A data folder that was restored or cloned, or a journal that lost its end, keeps the id of the store and assigns
//! numbers again, to other changes. So each writing process has a random number, its *incarnation*, and records it with
//! the first number that it assigns: incarnation and number identify one change in every copy of the store.
//!
//! The record is part of the batch of that first change, so it costs no extra wait for the disk and exists exactly if
//! the change does. Reopening the database within a process keeps the incarnation. Two processes resumed from one
//! memory image cannot be told apart.

use super::FjallStore;
use crate::{Incarnation, Seq};
use fjall::OwnedWriteBatch;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tracing::warn;

/// First number and incarnation, 8 bytes each, big endian, ascending.
pub(super) const META_INCARNATIONS: &str = "runs";

/// Assigned numbers before incarnations were recorded, and those that came from a backup.
const UNKNOWN: Incarnation = 0;

/// Incarnations that are remembered: 1 KiB.
const MAX_RECORDED: usize = 64;

/// The incarnations that wrote to an open store.
pub(crate) struct Incarnations {
    /// Of this process.
    pub(super) own: Incarnation,
    recorded: Mutex<Recorded>,
}

impl Incarnations {
    pub(crate) fn load(db: &FjallStore) -> Self {
        Self { own: uuid::Uuid::new_v4().as_u64_pair().1, recorded: Mutex::new(Recorded::load(db)) }
    }

    /// After a failed write or a rebuild, when the record of this process may be missing.
    pub(crate) fn reload(&self, db: &FjallStore) {
        let recorded = Recorded::load(db);
        *self.recorded() = recorded;
    }

    pub(crate) fn of_seq(&self, seq: Seq) -> Option<Incarnation> {
        self.recorded().of_seq(seq)
    }

    /// Adds the record of this process to the batch whose first number is `first`, unless it is written already. Not in
    /// a batch of its own: a power cut may lose only the first of two unsynced batches, which looks like damage.
    pub(super) fn record(&self, db: &FjallStore, batch: &mut OwnedWriteBatch, first: Seq) {
        if let Some(with_own) = self.recorded().with(first, self.own) {
            batch.insert(&db.meta, META_INCARNATIONS, with_own.encode());
        }
    }

    /// After the batch of [`Incarnations::record`] was committed.
    pub(crate) fn committed(&self, first: Seq) {
        let mut recorded = self.recorded();
        if let Some(with_own) = recorded.with(first, self.own) {
            *recorded = with_own;
        }
    }

    fn recorded(&self) -> MutexGuard<'_, Recorded> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FjallStore {
    /// Takes over the records of a store with the same numbers.
    pub(crate) fn copy_incarnations(&self, from: &Self) -> fjall::Result<()> {
        self.set_meta([(META_INCARNATIONS, Recorded::load(from).encode().as_slice())])
    }
}

/// First numbers and incarnations, ascending.
#[derive(Debug, PartialEq, Eq)]
struct Recorded(Vec<(Seq, Incarnation)>);

impl Recorded {
    /// Empty if the record cannot be read.
    fn load(db: &FjallStore) -> Self {
        match db.meta.get(META_INCARNATIONS) {
            Ok(Some(bytes)) => Self::parse(&bytes),
            Ok(None) => Self(vec![(0, UNKNOWN)]),
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                warn!(error, "the list of processes that wrote to the store cannot be read");
                Self(Vec::new())
            }
        }
    }

    fn parse(bytes: &[u8]) -> Self {
        let (words, _) = bytes.as_chunks::<8>();
        let (entries, _) = words.as_chunks::<2>();
        Self(
            entries
                .iter()
                .map(|[first, incarnation]| (Seq::from_be_bytes(*first), Incarnation::from_be_bytes(*incarnation)))
                .collect(),
        )
    }

    fn encode(&self) -> Vec<u8> {
        self.0
            .iter()
            .flat_map(|(first, incarnation)| [first.to_be_bytes(), incarnation.to_be_bytes()])
            .flatten()
            .collect()
    }

    fn of_seq(&self, seq: Seq) -> Option<Incarnation> {
        self.0.iter().rev().find(|(first, _)| *first <= seq).map(|(_, incarnation)| *incarnation)
    }

    /// The same with `own`, which assigns numbers from `first`; `None` if it is recorded already.
    fn with(&self, first: Seq, own: Incarnation) -> Option<Self> {
        if self.0.last().is_some_and(|(_, incarnation)| *incarnation == own) {
            return None;
        }
        // The changes of a process that began at the same number or later were lost.
        let earlier = self.0.iter().copied().filter(|(begin, _)| *begin < first);
        let mut incarnations: Vec<_> = earlier.chain([(first, own)]).collect();
        incarnations.drain(..incarnations.len().saturating_sub(MAX_RECORDED));
        Some(Self(incarnations))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::tests::{commit, copy_folder};
    use crate::encryption::at_rest::StoreKeys;
    use crate::{DiskStore, FOLDER, Store as _};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use std::path::Path;

    fn open(data: &Path) -> DiskStore {
        DiskStore::open(data).unwrap()
    }

    /// Opens the database of a closed store.
    fn with_db<T>(data: &Path, look: impl FnOnce(&FjallStore) -> T) -> T {
        look(&FjallStore::open(&data.join(FOLDER), &StoreKeys::default()).ok().unwrap())
    }

    #[test]
    fn restored_folder_assigns_numbers_as_another_incarnation() {
        let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = open(data.path());
        assert_eq!(commit(&store, "a"), 1);
        let (id, first) = (store.id().unwrap(), store.incarnation(1).unwrap());
        drop(store);
        copy_folder(data.path(), backup.path());
        let store = open(data.path());
        assert_eq!((store.incarnation(1), commit(&store, "b")), (Some(first), 2));
        let lost = store.incarnation(2).unwrap();
        drop(store);
        let store = open(backup.path());
        assert_eq!(["c", "d"].map(|id| commit(&store, id)), [2, 3]);
        let again = store.incarnation(2).unwrap();
        assert_eq!((store.id().unwrap(), store.incarnation(1), store.incarnation(3)), (id, Some(first), Some(again)));
        assert!(first != lost && lost != again && again != first);
        drop(store);
        let store = open(backup.path());
        assert_eq!([1, 2, 3].map(|seq| store.incarnation(seq)), [first, again, again].map(Some), "it is on disk");
    }

    #[test]
    fn number_lost_with_the_journal_gets_another_incarnation() {
        let (data, cut) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = open(data.path());
        assert_eq!(commit(&store, "a"), 1);
        copy_folder(data.path(), cut.path());
        assert_eq!(commit(&store, "b"), 2);
        let incarnation = store.incarnation(1).unwrap();
        assert_eq!(store.incarnation(2), Some(incarnation));
        let store = open(cut.path());
        assert_eq!(commit(&store, "c"), 2);
        assert_eq!(store.incarnation(1), Some(incarnation));
        assert_ne!(store.incarnation(2), Some(incarnation));
    }

    #[test]
    fn numbers_of_earlier_releases_have_no_incarnation() {
        let data = tempfile::tempdir().unwrap();
        drop(open(data.path()));
        let is_recorded = |db: &FjallStore| db.meta.get(META_INCARNATIONS).unwrap().is_some();
        assert!(!with_db(data.path(), is_recorded), "nothing was written");
        assert_eq!(commit(&open(data.path()), "a"), 1);
        assert!(with_db(data.path(), is_recorded));
        with_db(data.path(), |db| db.meta.remove(META_INCARNATIONS).unwrap());
        let store = open(data.path());
        assert_eq!([0, 1].map(|seq| store.incarnation(seq)), [Some(UNKNOWN); 2]);
        assert_eq!(commit(&store, "b"), 2);
        assert_eq!([0, 1].map(|seq| store.incarnation(seq)), [Some(UNKNOWN); 2]);
        assert!(store.incarnation(2).is_some_and(|incarnation| incarnation != UNKNOWN));
    }

    #[test]
    fn encrypting_a_store_keeps_incarnations() {
        let data = tempfile::tempdir().unwrap();
        let incarnations = ["a", "b"].map(|id| {
            let store = open(data.path());
            store.incarnation(commit(&store, id)).unwrap()
        });
        let keys = StoreKeys::parse(&STANDARD.encode([1; 32])).unwrap();
        let encrypted = DiskStore::open_encrypted(data.path(), &keys).unwrap();
        assert_eq!([1, 2].map(|seq| encrypted.incarnation(seq)), incarnations.map(Some));
    }

    #[test]
    fn only_newest_incarnations_are_remembered() {
        let mut recorded = Recorded(vec![(0, UNKNOWN)]);
        for incarnation in 1..=MAX_RECORDED as u64 {
            recorded = recorded.with(10 * incarnation, incarnation).unwrap();
            assert_eq!(recorded.with(10 * incarnation + 1, incarnation), None, "it is recorded");
            assert_eq!(Recorded::parse(&recorded.encode()), recorded);
        }
        assert_eq!([0, 9, 10, 19, 20].map(|seq| recorded.of_seq(seq)), [None, None, Some(1), Some(1), Some(2)]);
        let (first, last) = (10 * MAX_RECORDED as Seq, MAX_RECORDED as Incarnation);
        assert_eq!([first - 1, first, Seq::MAX].map(|seq| recorded.of_seq(seq)), [last - 1, last, last].map(Some));
    }

    #[test]
    fn incarnation_without_surviving_changes_is_replaced() {
        let recorded = Recorded(vec![(0, UNKNOWN), (5, 1), (8, 2)]);
        assert_eq!(recorded.with(8, 3), Some(Recorded(vec![(0, UNKNOWN), (5, 1), (8, 3)])));
        assert_eq!(recorded.with(3, 3), Some(Recorded(vec![(0, UNKNOWN), (3, 3)])));
        assert_eq!(Recorded(Vec::new()).with(3, 3), Some(Recorded(vec![(3, 3)])), "the record could not be read");
    }
}
