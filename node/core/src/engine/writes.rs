//! Applies the writes of applications, singly or as an atomic group.
//!
//! A *row* is the stored record of one document. A document is of one of two kinds: a `latest` one is last-writer-wins,
//! and a `full` one has an Automerge history and merges field by field.
//!
//! The *replica* is this node's copy of all documents, and a *neighbour* is a connected peer. A *batch* is the set of
//! inputs that share one commit. The *ledger* holds the engine's own records, such as its index of keys.
//!
//! # A write, from the API to the disk
//! 1. The driver passes the call to [`MeshEngine::handle`], as [`Input::Write`](crate::Input::Write).
//! 2. This file checks that the node may make the write.
//! 3. `replica/write.rs` checks the precondition, and compares the new document with the stored one. A `latest`
//!    document is replaced whole. In a `full` one, the fields that differ become a change in Automerge.
//! 4. `replica/save.rs` encodes the row, adds it to the batch, and updates the index. Later inputs of the batch read it
//!    through `replica/batch.rs`, as if it were stored.
//! 5. `neighbour/local.rs` counts the write as *unsent* until a peer confirms it, and [`broadcast`](super::broadcast)
//!    queues it for the neighbours.
//! 6. After the last input of the batch, `engine/flush.rs` adds the frames and the records of the ledger.
//! 7. The driver commits the batch, sends the frames, and only then answers the caller. If the commit fails,
//!    `engine/flush.rs` reverts the engine to the stored state.

use super::leftovers::is_live;
use super::{MeshEngine, unconfirmed};
use crate::base::ids::{Key, RequestId};
use crate::base::memory::{MemoryPressure, is_resident};
use crate::base::timestamp::Timestamp;
use crate::docs::full::FullError;
use crate::docs::row::Version;
use crate::docs::{Document, Kind};
use crate::event::{
    Condition, DocumentEdit, Edit, Outputs, Reply, RequestError, StorageFault, WriteConcern, WriteOptions,
};
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::replica::{Changed, MAX_CONTENT, ReplicaError, Savepoint};
use crate::storage::quarantine::Missing;
use crate::sync::frame::Stage;
use crate::sync::send_queue::Since;
use rand::RngCore as _;
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum total bytes of the documents that one atomic write changes. They are all in memory until the commit.
const MAX_ATOMIC_BYTES: usize = 8 << 20;

/// What one edit of an atomic write has done.
struct EditResult {
    changed: Changed,
    /// The version of the row right after this edit. A later edit may change the same row again.
    version: Option<Version>,
}

impl MeshEngine {
    /// Applies one edit. The reply has the version of the row, even if the edit has changed nothing.
    pub(super) fn write(
        &mut self,
        key: &Key,
        edit: &Edit,
        options: WriteOptions,
        batch: &mut PendingRows<'_>,
    ) -> Result<Reply, RequestError> {
        let changed = self.edit_row(key, edit, options, batch)?;
        self.queue_for_neighbours(key, changed, batch);
        Ok(Reply::Written(self.local.replica.index.version(key)))
    }

    /// Applies all of `edits` in their order, or none.
    pub(super) fn write_all(
        &mut self,
        edits: &[DocumentEdit],
        batch: &mut PendingRows<'_>,
    ) -> Result<Reply, RequestError> {
        // The batch also has the writes of other callers, so a failure cannot simply drop it.
        let keys = edits.iter().map(|edit| &edit.key);
        let savepoint = Savepoint::of(keys, &mut self.local.replica, batch).map_err(to_request_error)?;
        let results = match self.edit_rows(edits, batch) {
            Ok(results) => results,
            Err(error) => {
                savepoint.roll_back(&mut self.local.replica, batch);
                return Err(error);
            }
        };

        // A savepoint restores only the replica. So the edits reach the neighbours' queues and `Custody`, which tracks
        // unconfirmed writes, only after all of them have succeeded.
        let changed = edits.iter().zip(&results).filter(|(_, result)| result.changed.is_some());
        self.record_transaction(changed.map(|(edit, _)| &edit.key), batch);
        let mut versions = Vec::with_capacity(edits.len());
        for (edit, result) in edits.iter().zip(results) {
            self.queue_for_neighbours(&edit.key, result.changed, batch);
            versions.push(result.version);
        }
        Ok(Reply::WrittenAll(versions))
    }

    /// Applies `edits` in their order, until one fails.
    fn edit_rows(
        &mut self,
        edits: &[DocumentEdit],
        batch: &mut PendingRows<'_>,
    ) -> Result<Vec<EditResult>, RequestError> {
        let mut results = Vec::with_capacity(edits.len());
        let mut bytes = 0;
        for (index, DocumentEdit { key, edit, options }) in edits.iter().enumerate() {
            let in_edit = |cause| RequestError::InEdit { index, cause: Box::new(cause) };
            let changed = self.edit_row(key, edit, *options, batch).map_err(in_edit)?;
            bytes += batch.outputs.writes.get(key).map_or(0, |write| write.row.len());
            if bytes > MAX_ATOMIC_BYTES {
                return Err(in_edit(RequestError::AtomicTooLarge { limit: MAX_ATOMIC_BYTES }));
            }
            results.push(EditResult { changed, version: self.local.replica.index.version(key) });
        }
        Ok(results)
    }

    /// Records that an atomic write has just changed `keys`, as one transaction. Other nodes then mark the documents as
    /// incomplete until all of the edits have arrived.
    fn record_transaction<'a>(&mut self, keys: impl Iterator<Item = &'a Key>, batch: &PendingRows<'_>) {
        let Local { replica, transactions, rng, .. } = &mut self.local;
        let mut edits = Vec::new();
        let mut seen = BTreeSet::new();
        let mut replaced = BTreeSet::new();
        for key in keys {
            // Several edits of one document leave one row, so it is listed once.
            if !seen.insert(key) {
                continue;
            }
            let Ok(Some(revision)) = replica.stored_revision(key, batch) else { continue };
            edits.push((key.clone(), replica.timestamp_of_write(key, &revision, batch)));
            if revision.kind() == Kind::Latest {
                replaced.insert(key);
            }
        }
        if edits.len() < 2 {
            // The edit of a single document cannot arrive in part, so it needs no transaction.
            return;
        }
        let (_, Timestamp(first_time)) = edits[0];
        // `add_own` calls the first closure only for the first transaction id of this process. Later ids count up from
        // that one. The second closure identifies the `latest` documents, for which the engine remembers fewer earlier
        // edits.
        transactions.add_own(edits, || rng.next_u64() ^ first_time, |key| replaced.contains(key));
    }

    /// Changes the row in the replica only. Neighbours learn of the change once it is
    /// [queued](Self::queue_for_neighbours).
    fn edit_row(
        &mut self,
        key: &Key,
        edit: &Edit,
        mut options: WriteOptions,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, RequestError> {
        if !self.hold.has(key) {
            // This node is a partial replica that does not replicate the document, so it does not know its present
            // state.
            return Err(RequestError::not_held(key));
        }
        if options.condition == Condition::AbsentOrDefault && self.local.stage == Stage::Done {
            // `AbsentOrDefault` normally writes a *default*: a document that loses against any write from another node.
            // After its first sync the node knows whether the document exists, so it makes an ordinary write.
            options.condition = Condition::Absent;
        }
        // Peers would reject a write without permission, so this node refuses it at once. `border` checks the
        // permissions of this pod and those of its site. A site gets its permissions from the *hub*, the cluster that
        // it has joined.
        self.local.border.check_write(key).map_err(RequestError::NotPermitted)?;
        self.check_memory(key, edit)?;

        // A client that watches for changes gets one event for each row of a batch, and the event says whether the
        // change was local. Several inputs can change one row. The event is local only if applications on this node
        // have made every change that readers can see.
        let has_other_change =
            batch.outputs.writes.get(key).is_some_and(|earlier| earlier.visible && !earlier.is_local);
        let changed = match self.local.replica.quarantine.missing(key) {
            None => self.local.replica.write(key, edit, options, batch).map_err(to_request_error)?,
            Some(missing) => self.edit_quarantined(key, edit, options, &missing, batch)?,
        };
        if let Some(write) = batch.outputs.writes.get_mut(key) {
            write.is_local = !has_other_change;
        }
        Ok(changed)
    }

    /// Refuses a new resident file (an attachment or a part of an image, which the node keeps in memory) once such
    /// files have filled their memory budget. Existing ones can still be changed and deleted.
    fn check_memory(&self, key: &Key, edit: &Edit) -> Result<(), RequestError> {
        let memory = self.local.replica.memory.usage();
        if memory.pressure < MemoryPressure::Full {
            return Ok(());
        }
        let adds_resident_file =
            !matches!(edit, Edit::Delete) && is_resident(key) && self.local.replica.index.version(key).is_none();
        if adds_resident_file { Err(RequestError::MemoryFull { limit: memory.limit }) } else { Ok(()) }
    }

    /// Edits a quarantined document: this node knows of a version (`missing`) that it could not store. The edit is
    /// refused unless its effect is independent of that version.
    fn edit_quarantined(
        &mut self,
        key: &Key,
        edit: &Edit,
        options: WriteOptions,
        missing: &Missing,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, RequestError> {
        let quarantined = RequestError::Quarantined { key: key.clone(), cause: missing.cause };
        if options.condition != Condition::Always || options.keeps_ttl {
            // Both depend on the version that this node lacks.
            return Err(quarantined);
        }
        let has_earlier_version = is_live(key, batch);
        let replica = &mut self.local.replica;
        // The edit must win over the missing version, so it gets a later timestamp. The exception is a version far
        // ahead of this node's clock: following it would spread one node's wrong time through the mesh.
        replica.write_after(missing);
        if matches!(edit, Edit::Merge { .. } | Edit::Update { .. }) {
            // This node may still store an earlier version. A patch of that one is allowed if it will merge with the
            // missing version like any concurrent edit. The caller can use such a patch to shorten a document that has
            // become too large.
            let merges_by_field = missing.kind == Kind::Full && !replica.is_replaced_whole(key, batch);
            if !(has_earlier_version && merges_by_field) {
                return Err(quarantined);
            }
            return replica.write(key, edit, options, batch).map_err(to_request_error);
        }
        // A put or a delete is allowed only if it replaces the missing version. A put that merges by field does not,
        // because the fields of that version would survive. So the node tries the edit, and rolls it back if the
        // document is still quarantined.
        let savepoint = Savepoint::of(std::iter::once(key), replica, batch).map_err(to_request_error)?;
        let written = if *edit == Edit::Delete && !has_earlier_version {
            // The replica writes a tombstone only for a document that exists, so an empty one is created first.
            let created = replica.write(key, &Edit::Put(Document::default()), options, batch);
            created.and_then(|_| replica.write(key, edit, options, batch)).map(|_| Some(Since::Start))
        } else {
            replica.write(key, edit, options, batch)
        };
        // Saving the row has ended the quarantine if the row replaces the missing version.
        let error = match written {
            Ok(changed) if replica.quarantine.missing(key).is_none() => return Ok(changed),
            Ok(_) => quarantined,
            Err(error) => to_request_error(error),
        };
        savepoint.roll_back(replica, batch);
        Err(error)
    }

    /// Counts a local write as unsent, and queues it for the neighbours.
    fn queue_for_neighbours(&mut self, key: &Key, changed: Changed, batch: &mut PendingRows<'_>) {
        let Some(since) = changed else { return };
        self.local.record_change(key, None, batch);
        // If every neighbour refuses this write, the node's status must show that now, and not only after the next
        // periodic search for refused writes.
        unconfirmed::review_refusals(Some(key), &mut self.local, &self.neighbours);
        self.broadcast.push_write(key, &since, &mut self.neighbours, self.local.uptime);
    }
}

/// A *write concern* makes a caller wait until certain peers, or enough of them, have stored a document. Meanwhile this
/// node asks every neighbour to acknowledge the document.
impl MeshEngine {
    /// Registers a caller that waits for a write concern until `deadline`, and asks the neighbours to acknowledge
    /// `key`.
    pub(super) fn on_await(
        &mut self,
        request: RequestId,
        key: Key,
        concern: WriteConcern,
        deadline: Duration,
        uptime: Duration,
        outputs: &mut Outputs,
    ) {
        if self.local.custody.add_concern(request, &key, concern, deadline, uptime, outputs) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.request_ack(&key));
        }
    }

    /// Answers callers whose deadline has passed, and repeats the requests for acknowledgements that are still missing.
    pub(super) fn handle_concern_timers(&mut self, uptime: Duration, outputs: &mut Outputs) {
        if self.local.custody.handle_timers(uptime, outputs) {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.request_concerns(&self.local));
        }
    }
}

/// Translates an error of the replica for the caller. Those that the caller cannot avoid count as faults of the store.
pub(super) fn to_request_error(error: ReplicaError) -> RequestError {
    match error {
        ReplicaError::Memory(excess) => RequestError::Oversized(excess),
        ReplicaError::Deleted => RequestError::Deleted,
        ReplicaError::Expired => RequestError::Expired,
        ReplicaError::Encrypted => RequestError::Encrypted,
        ReplicaError::Conflict { version } => RequestError::Conflict { version },
        ReplicaError::OverLimit { size, limit } => RequestError::OverLimit { size, limit },
        ReplicaError::TooLarge { size } => RequestError::TooLarge { size, limit: MAX_CONTENT },
        ReplicaError::Document(FullError::Rule(rule)) => RequestError::Rule(rule),
        ReplicaError::Document(FullError::Shape(shape)) => RequestError::Shape(shape.to_string()),
        ReplicaError::Immutable(collection) => RequestError::Immutable(collection),
        ReplicaError::Read(_)
        | ReplicaError::Row(_)
        | ReplicaError::History
        | ReplicaError::Format
        | ReplicaError::TimestampOverflow
        | ReplicaError::Document(_) => RequestError::Storage { fault: StorageFault::Failed, reason: error.to_string() },
    }
}
