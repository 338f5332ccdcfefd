//! The store as the driver uses it: commits, recovery from failed commits, and the engine's reads.
//!
//! If a commit fails, its callers get the error, and the frames of its batch are not sent. The driver does not retry a
//! failed batch: callers know that their writes failed, and neighbours offer their documents again. Every
//! [`PROBE_INTERVAL`] the driver *probes* the disk: it writes some stored rows again unchanged, so the node notices by
//! itself that the disk works again. An empty store has no such rows, so the next document from a peer serves as its
//! probe.
//!
//! The *store* here is the node's database. After a failed commit it must be opened again, and until that succeeds it
//! is *closed*. A closed store may still be readable. The node then goes on sending its documents, so it can still be
//! *drained*: it can hand everything to its peers before it is removed.
//!
//! The *ledger* is the part of the store with the engine's own records, such as its index of keys. A *partition* is the
//! set of documents that belong to one site.

mod ledger;
mod unsaved;
mod verifier;

pub(crate) use ledger::StoreLedger;

use super::partitions::Partitions;
use super::{CommitState, DriverMetrics};
use crate::changes::RecentChanges;
use crate::indexes::{Indexes, Journal, Update};
use ledger::StoreLoader;
use peat_cli::output::ErrorChain;
use peat_node_core::event::{LedgerChanges, RequestError, StorageFault, Write};
use peat_node_core::ids::{Collection, Key};
use peat_node_core::sync::frame::Frame;
use peat_node_core::{Input, MeshEngine, Now, Outputs, ReadError, RowSummary, Rows};
use peat_store::{Moment as _, Position, Present, Seq, Store, StoreError};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{debug, error, info, warn};
use unsaved::UnsavedWrites;
use verifier::Verifier;

/// Time between two probes while commits fail. Probes are rare, because each failed one opens the store again, which
/// blocks readers.
const PROBE_INTERVAL: Duration = if cfg!(test) { Duration::from_millis(100) } else { Duration::from_secs(10) };

/// The store with the state of its last commits.
pub(super) struct Storage {
    pub(super) store: Arc<dyn Store>,
    pub(super) committed: watch::Sender<Seq>,
    pub(super) recent: Arc<RecentChanges>,
    /// The secondary indexes that queries use.
    pub(super) indexes: Arc<Indexes>,
    /// Keeps the indexes for the next process. Each index has a *checkpoint* in a file, and the ledger records the
    /// changes since that checkpoint.
    index_journal: Journal,
    pub(super) partitions: Partitions,
    metrics: Arc<DriverMetrics>,
    /// The keys of failed batches whose rows the engine has not been able to read back yet. The disk may have kept
    /// those rows despite the error.
    unverified: BTreeSet<Key>,
    /// The error for callers while the store is closed: it could not be opened again after a failed commit.
    closed: Option<RequestError>,
    /// Set by a failed commit. Cleared once a commit succeeds and no key is unverified.
    outage: Option<Outage>,
    /// The engine's own writes, such as expiries, which stay in memory while the store is closed.
    unsaved: UnsavedWrites,
    /// Checks the files of the store for damage, on a thread of its own.
    verifier: Verifier,
    new_ledger: NewLedger,
    /// Whether the engine waits to load its ledger again.
    has_ledger_failed: bool,
    /// The earliest time for that reload.
    next_reload: Option<Instant>,
    /// Whether the engine has loaded its ledger while the store was closed. Reopening the store replays the database's
    /// write-ahead log, which may recover the failed batch. The loaded ledger would lack that batch, so the engine must
    /// then load it again.
    has_loaded_closed_store: bool,
}

/// The state of a ledger that the engine had to build from the rows at startup, because it could not load one. Until
/// the disk has space for the ledger, the driver commits only the rows. That loses nothing, because the next start can
/// build the ledger from the rows again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NewLedger {
    Unsaved,
    LacksSpace,
    /// The new ledger is saved, or the engine did not have to build one.
    Saved,
}

struct Outage {
    next_probe: Instant,
    /// Failed commits in a row; 0 when the last one succeeded.
    failures: u32,
}

impl Outage {
    fn new(failures: u32) -> Self {
        Self { next_probe: Instant::now() + PROBE_INTERVAL, failures }
    }
}

impl Storage {
    pub(super) fn new(
        store: Arc<dyn Store>,
        indexes: Arc<Indexes>,
        metrics: Arc<DriverMetrics>,
    ) -> std::io::Result<Self> {
        // If the store was opened for reading only, the driver probes the disk at once. The error of that probe is the
        // cause that the node reports to callers and neighbours.
        let outage = store.is_closed().then(|| Outage { next_probe: Instant::now(), failures: 0 });
        Ok(Self {
            verifier: Verifier::start(&store)?,
            committed: watch::Sender::new(store.last_seq()),
            store,
            recent: Arc::default(),
            index_journal: Journal::new(Arc::clone(&indexes)),
            indexes,
            partitions: Partitions::default(),
            metrics,
            unverified: BTreeSet::new(),
            closed: None,
            outage,
            new_ledger: NewLedger::Saved,
            has_ledger_failed: false,
            next_reload: None,
            has_loaded_closed_store: false,
            unsaved: UnsavedWrites::default(),
        })
    }

    /// Loads the store. If the store has to read all rows for that, it quarantines those that cannot be parsed.
    pub(super) fn load(&self) -> Result<(), StoreError> {
        self.store.load(&|key, row| RowSummary::read(key, row).is_ok())?;
        // Even without updates, this makes the indexes read the collection policies that define them.
        self.indexes.apply(Vec::new());
        Ok(())
    }

    /// Has the engine load its ledger, or build a new one. Loads the secondary indexes too if the stored ledger is
    /// still valid.
    pub(super) fn restore(&mut self, engine: &mut MeshEngine, now: Now) -> Result<(), ReadError> {
        let was_current = self.store.is_ledger_current();
        let mut loader = StoreLoader::new(&*self.store);
        engine.restore(&mut loader, now)?;
        if loader.has_read_rows() {
            self.new_ledger = NewLedger::Unsaved;
        }
        let is_ledger_kept = was_current && !loader.has_read_rows();
        self.index_journal.load(is_ledger_kept);
        Ok(())
    }

    /// Handles a failed read of the ledger, after which the engine has dropped its batch. Makes the engine load the
    /// ledger again, at most once in each `PROBE_INTERVAL`.
    pub(super) fn on_ledger_failure(
        &mut self,
        error: &ReadError,
        engine: &mut MeshEngine,
        now: Now,
        outputs: &mut Outputs,
    ) {
        let mut unsaved: BTreeSet<Key> = self.unsaved.discard().collect();
        engine.revert(&mut unsaved, &self.rows());
        if !std::mem::replace(&mut self.has_ledger_failed, true) {
            let cause: &dyn std::error::Error = &*error.0;
            error!(
                cause,
                "the store could not read its ledger of keys: the node reconnects, and refuses writes until it can"
            );
        }
        if self.next_reload.is_none_or(|due| due <= Instant::now()) {
            self.next_reload = Some(Instant::now() + PROBE_INTERVAL);
            // The reload may build a new ledger, which lacks the records of the indexes. So the indexes are rebuilt.
            self.indexes.restart();
            if engine.reload(&mut StoreLoader::new(&*self.store), now, outputs).is_ok() {
                info!("the store can read its ledger of keys again");
                self.has_ledger_failed = false;
                self.has_loaded_closed_store = self.store.is_closed();
            }
        }
        if self.outage.is_none() {
            self.metrics.health().set_commits(if self.has_ledger_failed {
                CommitState::Failed
            } else {
                CommitState::Durable
            });
        }
    }

    pub(super) fn rows(&self) -> StoredRows<'_> {
        StoredRows { store: &*self.store, unsaved: &self.unsaved }
    }

    /// The error for callers while the store takes no writes at all.
    pub(super) fn closed(&self) -> Option<&RequestError> {
        self.closed.as_ref()
    }

    /// When the driver must next wake up for the store: to probe the disk, to reload the ledger, to poll a verification
    /// or an index checkpoint, or to count the sizes of partitions.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        let reload = if self.has_ledger_failed { self.next_reload } else { None };
        let probe = self.outage.as_ref().map(|outage| outage.next_probe);
        let polls = [self.verifier.next_poll(), self.index_journal.next_poll(), self.partitions.deadline()];
        [probe, reload].into_iter().chain(polls).flatten().min()
    }

    /// Whether a frame must wait until the store has been checked for damage. Such a frame asks this node to confirm
    /// what it stores, and the peer may then drop its own copies. [`Self::verified_frames`] returns the frame after the
    /// check.
    pub(super) fn defers_frame(&mut self, input: &Input) -> bool {
        self.verifier.defers(input)
    }

    pub(super) fn verified_frames(&mut self) -> Vec<Input> {
        let mut frames = self.verifier.take_verified();
        frames.retain(|frame| !self.drops_frame(frame));
        frames
    }

    /// Whether to drop a frame as if the network had lost it.
    ///
    /// While the store cannot even be read, the driver drops frames of all kinds. While the store is read-only, or
    /// after two failed commits in a row, it drops only frames with documents, because it could not store those.
    pub(super) fn drops_frame(&self, input: &Input) -> bool {
        let frame = match input {
            Input::Frame { frame, .. } => Some(frame),
            _ => None,
        };
        // A peer sends the number of its last commit, so that this node can notice if the peer's disk later loses data.
        // That frame is never dropped, because the peer sends it only once and its later frames depend on it.
        if frame.is_some_and(|frame| Frame::names_commit(frame)) {
            return false;
        }
        let has_documents = frame.is_some_and(|frame| Frame::has_documents(frame));
        if self.closed.is_some() {
            return !self.is_read_only() || has_documents;
        }
        // After one failure the node still accepts documents, because an empty store needs one as its probe.
        let keeps_failing = self.outage.as_ref().is_some_and(|outage| outage.failures > 1);
        keeps_failing && has_documents
    }

    /// Whether the store is closed for writes, but can be read.
    fn is_read_only(&self) -> bool {
        self.closed.is_some() && self.store.id().is_ok()
    }

    /// Moves the rows that a read found damaged into the store's quarantine, unless `pending` replaces them. The engine
    /// then asks its neighbours for them.
    pub(super) fn quarantine_damaged(&self, pending: &BTreeMap<Key, Write>, engine: &mut MeshEngine) {
        match self.store.quarantine_damaged(pending) {
            Ok(keys) => {
                if !keys.is_empty() {
                    self.indexes.restart();
                }
                engine.rows_lost(&keys);
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                error!(error, "damaged documents could not be quarantined: check the disk and its free space");
            }
        }
    }

    /// Makes one batch durable, then publishes it to the change feed. The driver passes the error on to callers.
    pub(super) fn commit(
        &mut self,
        writes: BTreeMap<Key, Write>,
        ledger: &LedgerChanges,
        engine: &mut MeshEngine,
    ) -> Result<(), RequestError> {
        // A checkpoint of an index is recorded in the ledger, so it needs a commit even if no document has changed.
        let may_save_indexes = self.new_ledger == NewLedger::Saved && self.outage.is_none();
        let has_checkpoint = may_save_indexes && self.index_journal.advance();
        if writes.is_empty() && ledger.is_empty() && !has_checkpoint {
            return Ok(());
        }
        // While the store is read-only, only the engine's own writes, such as expiries, get here. They are kept in
        // memory. Losing them is safe, because the engine can derive them again from the stored rows.
        if self.is_read_only() && self.unsaved.has_room() {
            self.unsaved.add(writes);
            engine.revert_ledger();
            return Ok(());
        }
        let started = Instant::now();
        // Indexes and partition sizes are prepared now, but they change only if the commit succeeds.
        let updates = self.indexes.prepare(&writes);
        let replacements = self.partitions.prepare(&writes, &*self.store);
        let committed = if self.must_postpone(ledger) {
            engine.postpone_ledger();
            self.store.commit(&writes)
        } else {
            self.commit_with_ledger(&writes, ledger, &updates)
        };
        match committed {
            // Only the ledger has changed, so the change feed gets nothing.
            Ok(_) if writes.is_empty() => Ok(()),
            Ok(seq) => {
                self.indexes.apply(updates);
                self.partitions.apply(replacements);
                self.metrics.committed(&writes, started.elapsed());
                self.notify_change_feed(seq, writes);
                self.commit_succeeded(engine);
                Ok(())
            }
            Err(failure) => {
                let cause: &dyn std::error::Error = &failure;
                error!(
                    cause,
                    rows = writes.len(),
                    "the store could not write, and callers got an error: check the disk and its free space"
                );
                self.metrics.commit_failed(failure.category());
                self.commit_failed(&failure, engine);
                // A write that has returned an error may still be on disk, so the engine must read these rows again.
                self.unverified.extend(writes.into_keys());
                self.revert_unverified(engine);
                Err(RequestError::Storage { fault: failure.fault(), reason: reason_for_callers(&failure) })
            }
        }
    }

    /// Passes a durable batch to the change feed.
    fn notify_change_feed(&self, seq: Seq, writes: BTreeMap<Key, Write>) {
        let store = Present(&*self.store);
        let has_incomplete = store.is_incomplete(None);
        self.recent.push(seq, writes, |key| has_incomplete && store.is_incomplete(Some(key)));
        // This wakes the subscribers, so it comes last: they then find the batch in `recent`.
        self.committed.send_replace(seq);
    }

    /// Commits the rows together with the ledger records of the engine and of the indexes.
    fn commit_with_ledger(
        &mut self,
        writes: &BTreeMap<Key, Write>,
        ledger: &LedgerChanges,
        updates: &[Update],
    ) -> Result<Seq, StoreError> {
        let mut all = Cow::Borrowed(ledger);
        for (name, value) in self.index_journal.records(updates).iter() {
            all.to_mut().set(name, value);
        }
        let seq = self.store.commit_with_ledger(writes, &all)?;
        self.new_ledger = NewLedger::Saved;
        self.index_journal.on_commit();
        Ok(seq)
    }

    /// Whether `ledger` is a new one that must stay in memory for lack of disk space. A delete is a write too, so if
    /// the ledger filled the disk, users could not free space by deleting documents.
    fn must_postpone(&mut self, ledger: &LedgerChanges) -> bool {
        if self.new_ledger == NewLedger::Saved || ledger::has_space_for(ledger.len() as u64, &*self.store) {
            return false;
        }
        if std::mem::replace(&mut self.new_ledger, NewLedger::LacksSpace) == NewLedger::Unsaved {
            warn!("the disk has no space for the ledger of keys, so that stays in memory: free some space");
        }
        true
    }

    /// Probes the disk if commits fail and the time of the next probe has come.
    pub(super) fn probe_if_due(&mut self, engine: &mut MeshEngine) {
        let Some(Outage { next_probe, failures }) = self.outage else { return };
        if Instant::now() < next_probe {
            return;
        }
        let was_closed = self.closed.is_some();
        match self.probe_batch().map(|writes| self.store.commit(&writes)) {
            Some(Ok(_)) => self.commit_succeeded(engine),
            Some(Err(failure)) => {
                let cause: &dyn std::error::Error = &failure;
                debug!(cause, "the store still cannot write");
                self.commit_failed(&failure, engine);
            }
            // The store is empty, so the next document from a peer is the probe. Peers hold documents back while this
            // node reports a full disk, so the fault is cleared. The count of failures is reset to at most one, so that
            // `drops_frame` accepts the document.
            None => {
                engine.set_disk_fault(None);
                self.outage = Some(Outage::new(failures.min(1)));
            }
        }
        // A commit to a closed store opens it, but always fails: opening may recover rows that the engine did not see
        // when it made the batch. So only a second probe shows whether the store can write.
        if was_closed && self.closed.is_none() {
            self.revert_unverified(engine);
            if let Some(outage) = &mut self.outage {
                outage.next_probe = Instant::now();
            }
        }
    }

    /// The batch that a probe writes: the first page of rows, unchanged. A smaller write could fit into blocks that are
    /// already allocated, and so succeed on a full disk. None if the store is empty.
    fn probe_batch(&self) -> Option<BTreeMap<Key, Write>> {
        // Readers see no difference, and the history stays.
        let unchanged = |row| Write { row, history: None, visible: false, is_local: false, place: 0 };
        if self.store.is_closed() {
            // Any commit opens a closed store, which then refuses the batch. So this document is never stored.
            let key = Key::new(&Collection::parse("peat.trial").ok()?, "nothing").ok()?;
            return Some([(key, unchanged(Vec::new()))].into());
        }
        let (rows, _) = self.store.page(&Position::first()).ok()?;
        let writes: BTreeMap<Key, Write> = rows.into_iter().map(|(key, row)| (key, unchanged(row.bytes))).collect();
        (!writes.is_empty()).then_some(writes)
    }

    fn commit_failed(&mut self, failure: &StoreError, engine: &mut MeshEngine) {
        // The disk may have kept the rows despite the error. The indexes would lack them, so they are rebuilt.
        self.indexes.restart();
        // Once the store is closed, its errors no longer name the original cause, so the engine keeps the earlier
        // fault.
        if self.closed.is_none() {
            engine.set_disk_fault(Some(failure.fault()));
        }
        self.closed = self.store.is_closed().then(|| RequestError::Storage {
            fault: StorageFault::Failed,
            reason: format!("the store takes no writes until it can be opened again: {}", ErrorChain(failure)),
        });
        if self.closed.is_none() && std::mem::take(&mut self.has_loaded_closed_store) {
            // The store is open again, and may have recovered a batch that the loaded ledger lacks.
            engine.invalidate_ledger();
            self.has_ledger_failed = true;
            self.next_reload = Some(Instant::now());
        }
        self.metrics.health().set_commits(match failure.fault() {
            _ if self.closed.is_some() => CommitState::StoreClosed,
            StorageFault::DiskFull => CommitState::DiskFull,
            StorageFault::Failed | StorageFault::MemoryFull | StorageFault::OverBudget | StorageFault::NoDeferred => {
                CommitState::Failed
            }
        });
        let failures = self.outage.as_ref().map_or(0, |outage| outage.failures);
        self.outage = Some(Outage::new(failures.saturating_add(1)));
    }

    fn commit_succeeded(&mut self, engine: &mut MeshEngine) {
        let Some(Outage { next_probe, failures }) = self.outage else { return };
        if failures > 0 {
            info!("the store can write again");
            engine.set_disk_fault(None);
            self.metrics.health().set_commits(CommitState::Durable);
        } else if Instant::now() < next_probe {
            // Commits work again, but some unverified rows could not be read. The next attempt waits for the next
            // probe, because failing reads are slow.
            return;
        }
        self.closed = None;
        self.revert_unverified(engine);
        self.outage = (!self.unverified.is_empty()).then(|| Outage::new(0));
    }

    /// Reverts the engine to what the disk kept of the failed batches. A closed store may not show all of those rows,
    /// so the keys stay unverified until the store is open.
    fn revert_unverified(&mut self, engine: &mut MeshEngine) {
        if self.closed.is_none() {
            self.unverified.extend(self.unsaved.discard());
        }
        if self.unverified.is_empty() {
            return;
        }
        let mut unread = self.unverified.clone();
        engine.revert(&mut unread, &self.rows());
        if self.closed.is_none() {
            self.unverified = unread;
            // Rows that the disk kept are not written again, so the change feed learns of them here.
            let last = self.store.last_seq();
            self.committed.send_if_modified(|committed| {
                let is_newer = last > *committed;
                *committed = last.max(*committed);
                is_newer
            });
        }
    }
}

fn reason_for_callers(failure: &StoreError) -> String {
    match (failure.disk_error(), failure.fault()) {
        (Some(cause), StorageFault::DiskFull) => {
            format!("the disk is full: {cause}. Remove other files from it, or enlarge the volume")
        }
        (Some(cause), _) => format!("the disk takes no writes: {cause}. Check the disk and how it is mounted"),
        (None, _) => ErrorChain(failure).to_string(),
    }
}

/// The store as the engine reads it.
pub(super) struct StoredRows<'a> {
    store: &'a dyn Store,
    unsaved: &'a UnsavedWrites,
}

impl Rows for StoredRows<'_> {
    fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        if let Some(unsaved) = self.unsaved.get(key) {
            return Ok(unsaved.row.clone());
        }
        match self.store.read(key) {
            Ok(row) => Ok(row.map(|row| row.bytes)),
            Err(error) => Err(ReadError(Box::new(error))),
        }
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, ReadError> {
        let stored = |count| self.store.history(key, count).map_err(|error| ReadError(Box::new(error)));
        match self.unsaved.get(key).and_then(|unsaved| unsaved.history.as_ref()) {
            None => stored(count),
            Some(unsaved) if unsaved.stored_records == 0 => Ok(Some(unsaved.rest.clone())),
            Some(unsaved) => Ok(stored(unsaved.stored_records)?.map(|first| [&first[..], &unsaved.rest].concat())),
        }
    }

    fn abandon_history(&self, key: &Key) {
        self.store.quarantine_history(key);
    }
}
