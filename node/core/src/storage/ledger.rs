//! The ledger: the records that the engine commits together with its rows, so that neither its memory nor its start
//! grows with the number of keys. See ADR 41.
//!
//! The name of each record begins with the byte of its [`Table`]. Reads see the changes that are not committed yet.
//!
//! A failed read returns no error, because nearly every step of the engine reads. It gives nothing, and marks the ledger
//! as [failed](Ledger::has_failed). The [end of the batch](crate::MeshEngine::flush) then withdraws all its results, and
//! returns the error.

mod changes;
mod scan;
mod stored;

pub use changes::LedgerChanges;
pub(crate) use scan::behind;
pub use stored::{LedgerVisitor, ReadError, StoredLedger};

use crate::base::ids::Key;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// Most changes that a disk which takes no writes leaves in memory for work that can wait.
const MAX_UNSAVED: usize = 1 << 17;

/// Begins the names of the records of query indexes. They are removed whenever the ledger is built again.
pub const QUERY_INDEX_TABLE: u8 = b'q';

/// The kinds of records. A leaf has two bytes, and numbers in names are big endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Table {
    /// Key: the version, the age and the deadline of a replicated row.
    Rows = b'k',
    /// Leaf and key of the same rows, without a value.
    RowsByLeaf = b'l',
    /// Leaf: the digest and the number of its rows.
    RowTotals = b't',
    /// The same three for deletes, whose value is their timestamp.
    Deletes = b'c',
    DeletesByLeaf = b'd',
    DeleteTotals = b'u',
    /// And for plain expiries.
    Expiries = b'g',
    ExpiriesByLeaf = b'i',
    ExpiryTotals = b'v',
    /// Milliseconds in eight bytes, and the key of a document that expires then.
    Deadlines = b'e',
    /// One record about all rows. The tables above are valid only with it.
    Summary = b'x',
    /// Key: the receipts that a row lacks.
    Waiting = b'r',
    /// Second in four bytes: how many rows have waited since then.
    WaitingSince = b's',
    /// One record: how many rows wait.
    WaitingTotals = b'w',
    /// The indexes of queries, whose records the driver adds to each batch.
    QueryIndexes = QUERY_INDEX_TABLE,
    /// The other records of custody: see `custody/records.rs`.
    Header = b'f',
    History = b'h',
    Commit = b'n',
    Peers = b'p',
    /// Id: the edits of a transaction, and how many are missing. See `transactions/records.rs`.
    Transactions = b'A',
    Progress = b'B',
    /// Key: what transactions have edited a document.
    Members = b'C',
    /// Key and edit, without a value.
    EarlierEdits = b'D',
    MissingEdits = b'E',
    /// One record: a random number that is replaced whenever rows are discarded.
    Discards = b'F',
    /// Key: a version that the node knows of and lacks. See [`crate::quarantine`].
    Quarantine = b'G',
}

impl Table {
    /// The tables that follow from the rows, and are built again if the ledger is not valid. The summary comes first, so
    /// that a crash leaves none beside half a table.
    pub(crate) const DERIVED: [Self; 15] = [
        Self::Summary,
        Self::QueryIndexes,
        Self::Rows,
        Self::RowsByLeaf,
        Self::RowTotals,
        Self::Deletes,
        Self::DeletesByLeaf,
        Self::DeleteTotals,
        Self::Expiries,
        Self::ExpiriesByLeaf,
        Self::ExpiryTotals,
        Self::Deadlines,
        Self::Waiting,
        Self::WaitingSince,
        Self::WaitingTotals,
    ];

    pub(crate) fn name(self, rest: &[u8]) -> Vec<u8> {
        [&[self as u8], rest].concat()
    }
}

/// The ledger of one engine. Clones share it.
#[derive(Clone)]
pub(crate) struct Ledger(Rc<Shared>);

struct Shared {
    store: Rc<dyn StoredLedger>,
    layers: RefCell<Layers>,
    failure: RefCell<Option<ReadError>>,
    /// The changes that were unsaved when the ledger had been loaded.
    unsaved_at_start: Cell<usize>,
}

/// What lies on top of the store, the newest first.
#[derive(Default)]
struct Layers {
    pending: LedgerChanges,
    /// The last batch. It stays, because its commit may be under way.
    batch: Arc<LedgerChanges>,
    has_batch_failed: bool,
}

impl std::fmt::Debug for Ledger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ledger").field("unsaved", &self.unsaved()).finish_non_exhaustive()
    }
}

impl Ledger {
    pub(crate) fn new(store: Rc<dyn StoredLedger>) -> Self {
        let layers = RefCell::default();
        Self(Rc::new(Shared { store, layers, failure: RefCell::default(), unsaved_at_start: Cell::default() }))
    }

    /// One with a store of its own.
    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self::new(crate::storage::rows::MemoryRows::default().ledger())
    }

    pub(crate) fn store(&self) -> &dyn StoredLedger {
        &*self.0.store
    }

    /// Reads a record. One that cannot be decoded is a failure.
    pub(crate) fn get<T>(&self, table: Table, rest: &[u8], decode: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
        let name = table.name(rest);
        let layers = self.0.layers.borrow();
        let decoded = match layers.pending.get(&name).or_else(|| layers.batch.get(&name)) {
            Some(value) => decode(value?),
            None => decode(&self.read(|store| store.record(&name))??),
        };
        self.decoded(decoded)
    }

    /// Passes on the result of decoding a record.
    pub(crate) fn decoded<T>(&self, value: Option<T>) -> Option<T> {
        if value.is_none() {
            self.0.failure.borrow_mut().get_or_insert(ReadError("a record of the ledger is invalid".into()));
        }
        value
    }

    /// The key at the end of a name.
    pub(crate) fn key(&self, bytes: &[u8]) -> Option<Key> {
        self.decoded(Key::decode(bytes).ok())
    }

    /// None after any failure.
    fn read<T>(&self, read: impl FnOnce(&dyn StoredLedger) -> Result<T, ReadError>) -> Option<T> {
        if self.has_failed() {
            return None;
        }
        read(self.store()).map_err(|error| self.0.failure.replace(Some(error))).ok()
    }

    /// Sets or removes a record.
    pub(crate) fn set(&self, table: Table, rest: &[u8], value: Option<&[u8]>) {
        self.0.layers.borrow_mut().pending.set(&table.name(rest), value);
    }

    /// Whether a read has failed. Nothing that the engine has concluded since then may leave it.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.failure.borrow().is_some()
    }

    /// The first failure.
    pub(crate) fn check(&self) -> Result<(), ReadError> {
        match &*self.0.failure.borrow() {
            Some(ReadError(cause)) => Err(ReadError(cause.to_string().into())),
            None => Ok(()),
        }
    }

    /// Records a failure of the store outside of this type.
    pub(crate) fn fail(&self, error: ReadError) {
        self.0.failure.replace(Some(error));
    }

    /// Forgets the failure and all changes that the store may lack.
    pub(crate) fn reset(&self) {
        self.0.layers.take();
        self.0.failure.take();
    }

    /// The number of changes since the last batch.
    pub(crate) fn pending(&self) -> usize {
        self.0.layers.borrow().pending.len()
    }

    /// The same with those of failed batches.
    pub(crate) fn unsaved(&self) -> usize {
        let layers = self.0.layers.borrow();
        layers.pending.len() + if layers.has_batch_failed { layers.batch.len() } else { 0 }
    }

    /// The ledger is loaded, or built as far as the disk has allowed.
    pub(crate) fn on_loaded(&self) {
        self.0.unsaved_at_start.set(self.unsaved());
    }

    /// Whether so many changes wait for the disk that no receipt should add to them.
    pub(crate) fn is_full(&self) -> bool {
        self.0.layers.borrow().has_batch_failed && self.unsaved() > self.0.unsaved_at_start.get() + MAX_UNSAVED
    }

    /// The changes for the next commit. They count as stored, unless [`Ledger::revert_batch`] follows.
    pub(crate) fn take_batch(&self) -> Arc<LedgerChanges> {
        let mut layers = self.0.layers.borrow_mut();
        let pending = std::mem::take(&mut layers.pending);
        if std::mem::take(&mut layers.has_batch_failed) {
            let batch = Arc::make_mut(&mut layers.batch);
            for (name, value) in pending.iter() {
                batch.set(name, value);
            }
        } else {
            layers.batch = Arc::new(pending);
        }
        Arc::clone(&layers.batch)
    }

    /// The store may lack the last batch, so the next one repeats it.
    pub(crate) fn revert_batch(&self) {
        self.0.layers.borrow_mut().has_batch_failed = true;
    }
}
