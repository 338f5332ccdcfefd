//! Ends a batch: runs the steps that depend on all of its inputs, and has the neighbours make their frames. If the
//! commit of the batch fails, this module reverts the engine to the stored state.
//!
//! - The *ledger* holds the engine's own records, such as its index of keys. It is committed together with the rows.
//! - `Custody` tracks which rows of this node are confirmed to be on the disk of a peer.
//! - A *leftover* is a row that this node, as a partial replica, is no longer configured to replicate. In the
//!   *handoff*, the node drops each leftover once a peer has confirmed it.
//! - The *hub* is the cluster that this node's site has joined. It grants the site its permissions.
//! - A *window* limits the bytes that may wait in the transport for one stream to a neighbour.

use super::MeshEngine;
use crate::base::ids::Key;
use crate::base::timestamp::Now;
use crate::event::{NetworkAction, Outputs, Reply, RequestError, StorageFault, Write, depends_on_commit};
use crate::neighbour::Neighbour;
use crate::replica::batch::PendingRows;
use crate::storage::rows::{ReadError, Rows};
use crate::sync::send_queue::Since;
use crate::sync::transactions::Completed;
use std::collections::BTreeSet;

impl MeshEngine {
    /// Makes frames of what neighbours lack, as far as their windows allow. Call once for each batch, after the last
    /// [`MeshEngine::handle`].
    ///
    /// # Errors
    /// A read of the ledger has failed. Then `outputs` has nothing to commit, no frame, and an error in place of each
    /// answer that needs the ledger. Every batch ends like that until the driver has [reloaded](MeshEngine::reload) the
    /// ledger.
    pub fn flush(&mut self, now: Now, rows: &dyn Rows, outputs: &mut Outputs) -> Result<(), ReadError> {
        self.clock.set_time(now, &mut self.local, &mut self.neighbours);
        if !self.ledger.has_failed() {
            self.end_batch(now, &mut PendingRows { rows, outputs });
        }
        // The code that reads the ledger cannot tell a failed read from an absent record. So the ledger remembers any
        // failure, and the engine checks once for the whole batch.
        if let Err(error) = self.ledger.check() {
            self.drop_batch(&error, rows, outputs);
            return Err(error);
        }
        Ok(())
    }

    /// Discards the results of this batch, because the engine may have mistaken an unreadable record for an absent one.
    fn drop_batch(&mut self, error: &ReadError, rows: &dyn Rows, outputs: &mut Outputs) {
        let reason = format!("the store cannot read its ledger of keys: {}", error.0);
        let failure = RequestError::Storage { fault: StorageFault::Failed, reason };
        outputs.ledger = Default::default();
        let mut written = std::mem::take(&mut outputs.writes).into_keys().collect();
        self.revert(&mut written, rows);
        self.abort(outputs, &failure);
        // A caller may have asked for the list of unsent writes. That answer needs no commit, so `abort` has kept it.
        // But the failed read may have left documents out of the list.
        for (_, answer) in &mut outputs.answers {
            if matches!(answer, Ok(Reply::Unsent(_))) {
                *answer = Err(failure.clone());
            }
        }
        // The conclusion that a peer has every row may rest on an unreadable record too.
        self.local.custody.void_complete_copy();
    }

    fn end_batch(&mut self, now: Now, batch: &mut PendingRows<'_>) {
        // The engine's own changes come first, so that they share the commit and the frames of this batch.
        self.correct_dates(batch);
        self.local.replica.reset_expiry_limit();
        for key in self.local.replica.repair_damaged(batch) {
            self.broadcast.push_repair(&key, &Since::Start, &mut self.neighbours, self.local.uptime);
        }
        self.reconnect(batch.outputs);
        self.drop_leftovers(batch);
        // The site may have lost the permission to read some documents. This step drops those that the hub has stored.
        self.drop_hidden(batch);

        // These steps look at the result of all inputs, so they run once for each batch.
        self.broadcast.apply_priorities(&mut self.local, &mut self.neighbours, batch);
        self.first_sync.advance(&mut self.local.stage, &mut self.neighbours, &self.peers, &self.hold, now.uptime);
        // This node *doubts* a peer whose disk may have lost rows that the peer had confirmed. The two nodes then
        // compare their rows, and those that the peer lacks count as unconfirmed again. This step ends the doubt once
        // the comparison has finished, or cannot go on.
        self.review.review_doubts(&mut self.local, &self.neighbours);
        // One confirmation can cover very many rows. `Custody` updates only a limited number of them in each batch, so
        // that the work delays no write.
        self.local.custody.advance_sweeps(&self.local.replica);
        // This is the periodic search for unsent writes that the neighbours have refused.
        self.review.search_if_due(&mut self.local, &self.neighbours);
        self.local.replica.expire_quarantined(batch);
        self.count_memory();
        self.report_site_budgets();
        self.report_completed(batch);

        // The frames tell each peer the number of this commit, so that the peer can notice if this node's disk later
        // loses the commit. The number must therefore be assigned before the frames are made.
        self.local.custody.number_commit(batch.outputs);
        self.make_frames(batch);
        self.local.transactions.end_batch();
        self.save_ledger_if_due(now, batch.outputs);
    }

    fn make_frames(&mut self, batch: &mut PendingRows<'_>) {
        if !self.neighbours.is_sync_active() {
            for neighbour in self.neighbours.values_mut() {
                neighbour.flush_paused(&self.local, batch.outputs);
            }
            return;
        }
        // The nodes of a site report to each other which writes have not reached their hub. So any of them can take
        // over the connection to the hub, and go on counting those writes.
        self.hub_reports.exchange(&mut self.local, &mut self.neighbours);
        for neighbour in self.neighbours.values_mut() {
            neighbour.flush(&mut self.local, batch);
        }
    }

    /// Adds the changed records of the ledger to the commit.
    fn save_ledger_if_due(&mut self, now: Now, outputs: &mut Outputs) {
        // A batch with rows always includes their records, or the next process would load an index that lacks those
        // rows.
        let has_rows = !outputs.writes.is_empty();
        let has_due_records = self.local.custody.is_ledger_due(now.uptime, self.local.is_leaving)
            || self.local.replica.quarantine.is_unsaved();
        // While the disk fails, the engine makes no commit just for ledger records. A failed commit drops the frames of
        // its batch, and a node with a failing disk must still send its rows to peers.
        let commits_records_alone = has_due_records && self.local.disk_fault.is_none();
        if has_rows || commits_records_alone {
            self.local.replica.save_keys();
            self.local.replica.quarantine.on_commit();
            self.local.custody.save();
            outputs.ledger = self.ledger.take_batch();
        }
    }

    /// Makes the change feed report the documents of complete transactions, in the order of their edits.
    fn report_completed(&mut self, batch: &mut PendingRows<'_>) {
        for (key, Completed { place, was_incomplete }) in self.local.transactions.take_completed() {
            if let Some(write) = batch.outputs.writes.get_mut(&key) {
                write.visible |= was_incomplete && self.local.replica.index.has(&key);
                write.place = place;
            } else if self.local.replica.index.has(&key)
                && let Ok(Some(row)) = batch.read(&key)
            {
                // The document came in an earlier batch. The feed reports only written rows, so it is written again.
                batch.outputs.writes.insert(key, Write { row, history: None, visible: true, is_local: false, place });
            }
        }
    }

    /// Corrects the timestamps of rows that were written while the clock was behind. Each batch corrects a part of
    /// those rows, and each correction counts as a new write.
    fn correct_dates(&mut self, batch: &mut PendingRows<'_>) {
        let mut has_changed_leftover = false;
        for (key, since) in self.local.replica.correct_some(batch) {
            has_changed_leftover |= !self.hold.has(&key);
            self.local.record_change(&key, None, batch);
            self.broadcast.push_repair(&key, &since, &mut self.neighbours, self.local.uptime);
        }
        if has_changed_leftover {
            // Peers have so far confirmed only the uncorrected leftover, so the handoff starts again.
            self.local.custody.restart_handoff();
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
    }
}

/// Failed commits.
impl MeshEngine {
    /// Reverts `keys` to their stored state after a failed commit. On return, `keys` has only the keys whose stored
    /// state cannot be read yet.
    pub fn revert(&mut self, keys: &mut BTreeSet<Key>, rows: &dyn Rows) {
        self.local.transactions.revert(keys);
        keys.retain(|key| !self.revert_row(key, rows));
        // The failed batch may have advanced the first sync with rows that were not stored.
        self.local.stage = self.first_sync.committed();
        self.count_leftovers();
        // The handoff is cancelled, so that a failing disk does not get one batch of removals after another.
        if self.local.custody.cancel_handoff() {
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
        self.neighbours.values_mut().for_each(|neighbour| neighbour.on_commit_failed(&self.local));
    }

    /// Returns false if the stored row cannot be read.
    fn revert_row(&mut self, key: &Key, rows: &dyn Rows) -> bool {
        let replica = &mut self.local.replica;
        let before = replica.index.version(key);
        let is_reverted = replica.revert(key, rows);
        let is_unchanged = before.is_some() && replica.index.version(key) == before;
        if !is_unchanged && replica.has_row(key) && !replica.is_dispensable(key) {
            // `Custody` has tracked confirmations for the row that was in memory, and the stored row differs from that
            // one. It may even be newer: the store is reopened after a failed commit, and can then recover a batch that
            // seemed lost. So the stored row counts as a new write that no peer has confirmed.
            self.local.record_unconfirmed(key);
        }
        for neighbour in self.neighbours.values_mut() {
            neighbour.on_row_reverted(key);
        }
        self.broadcast.on_row_reverted(key);
        is_reverted
    }

    /// Reduces `outputs` to the actions and answers that the driver must still deliver after their commit has failed.
    ///
    /// Frames are dropped, because they may describe rows that were not stored. Neighbours get what they miss when they
    /// next compare hash trees with this node. Actions that dial or close a connection stay, and callers whose answers
    /// depend on the commit get `failure`.
    pub fn abort(&mut self, outputs: &mut Outputs, failure: &RequestError) {
        self.revert_ledger();
        for neighbour in self.neighbours.values_mut() {
            neighbour.on_commit_failed(&self.local);
        }
        outputs.actions.retain(|action| {
            let NetworkAction::Send { conn, peer, priority, frame } = action else { return true };
            // The transport never reports this frame as sent, so its bytes would block the window for ever.
            self.release_window(*conn, *peer, *priority, frame.len());
            false
        });
        for (_, answer) in &mut outputs.answers {
            if depends_on_commit(answer) {
                *answer = Err(failure.clone());
            }
        }
    }

    /// Marks the ledger changes of the last batch as not stored, so that a later batch repeats them.
    pub fn revert_ledger(&mut self) {
        self.ledger.revert_batch();
        self.local.custody.on_unsaved();
    }

    /// Notifies the engine that the driver has left the ledger's changes out of the commit for lack of disk space. The
    /// driver does that only with a new ledger that was built from the rows and has never been stored. A later batch
    /// repeats the changes, but unlike `revert_ledger`, this does not cause a commit just for them.
    pub fn postpone_ledger(&mut self) {
        self.ledger.revert_batch();
    }
}
