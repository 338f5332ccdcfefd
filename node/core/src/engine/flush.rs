//! Ends a batch: does what waits for all of its inputs, and has the neighbours make their frames.

use super::MeshEngine;
use crate::base::timestamp::Now;
use crate::event::{Outputs, Reply, RequestError, StorageFault, Write};
use crate::replica::batch::PendingRows;
use crate::storage::rows::{ReadError, Rows};
use crate::sync::send_queue::Since;
use crate::sync::transactions::Completed;

impl MeshEngine {
    /// Makes frames of what neighbours lack, as far as their windows allow. Call once for each batch, after the last
    /// [`MeshEngine::handle`].
    ///
    /// # Errors
    /// A read of the ledger has failed. Then `outputs` has nothing to commit, no frame, and an error in place of each
    /// answer that needs the ledger. Every batch ends like that until the driver can [reload](MeshEngine::reload) it.
    pub fn flush(&mut self, now: Now, rows: &dyn Rows, outputs: &mut Outputs) -> Result<(), ReadError> {
        self.set_time(now);
        if !self.ledger.has_failed() {
            self.end_batch(now, &mut PendingRows { rows, outputs });
        }
        self.ledger.check().inspect_err(|error| self.drop_batch(error, rows, outputs))
    }

    /// Withdraws all that the engine has concluded in this batch, because it may have taken a record for absent.
    fn drop_batch(&mut self, error: &ReadError, rows: &dyn Rows, outputs: &mut Outputs) {
        let reason = format!("the store cannot read its ledger of keys: {}", error.0);
        let failure = RequestError::Storage { fault: StorageFault::Failed, reason };
        outputs.ledger = Default::default();
        let mut written = std::mem::take(&mut outputs.writes).into_keys().collect();
        self.revert(&mut written, rows);
        self.abort(outputs, &failure);
        // These outlast a failed commit, but here they may lack documents.
        for (_, answer) in &mut outputs.answers {
            if matches!(answer, Ok(Reply::Unsent(_))) {
                *answer = Err(failure.clone());
            }
        }
        self.local.custody.void_complete_copy();
    }

    fn end_batch(&mut self, now: Now, batch: &mut PendingRows<'_>) {
        self.correct_dates(batch);
        self.local.replica.reset_expiry_limit();
        for key in self.local.replica.repair_damaged(batch) {
            self.broadcast(&key, Some(Since::Start), None, None);
        }
        self.reconnect(batch.outputs);
        self.drop_leftovers(batch);
        self.drop_hidden(batch);
        self.apply_priorities(batch);
        self.advance_first_sync(now.uptime);
        self.review_doubts();
        self.local.custody.advance_sweeps(&self.local.replica);
        self.review_refusals(None);
        self.local.replica.expire_quarantined(batch);
        self.count_memory();
        self.report_site_budgets();
        self.report_completed(batch);
        self.local.custody.number_commit(batch.outputs);
        if self.sync_active {
            self.exchange_hub_reports();
            self.neighbours.values_mut().for_each(|neighbour| neighbour.flush(&mut self.local, batch));
        } else {
            self.neighbours.values_mut().for_each(|neighbour| neighbour.flush_paused(&self.local, batch.outputs));
        }
        self.local.transactions.end_batch();
        let is_due = self.local.custody.is_ledger_due(now.uptime, self.local.is_leaving)
            || self.local.replica.is_quarantine_unsaved();
        // A failed commit drops the frames of its batch, and a node whose disk fails must still send its rows.
        if !batch.outputs.writes.is_empty() || (is_due && self.local.disk_fault.is_none()) {
            self.local.replica.save_keys();
            self.local.replica.save_quarantine();
            self.local.custody.save();
            batch.outputs.ledger = self.ledger.take_batch();
        }
    }

    /// Has watches report the documents of complete transactions in the order of their edits, also those that came earlier.
    fn report_completed(&mut self, batch: &mut PendingRows<'_>) {
        for (key, Completed { place, was_incomplete }) in self.local.transactions.take_completed() {
            if let Some(write) = batch.outputs.writes.get_mut(&key) {
                write.visible |= was_incomplete && self.local.replica.index.has(&key);
                write.place = place;
            } else if self.local.replica.index.has(&key)
                && let Ok(Some(row)) = batch.read(&key)
            {
                batch.outputs.writes.insert(key, Write { row, history: None, visible: true, is_local: false, place });
            }
        }
    }

    /// Sorts pending documents again if a policy has changed the priority of a collection.
    fn apply_priorities(&mut self, batch: &PendingRows<'_>) {
        let changed = self.local.replica.take_priorities(batch);
        if !changed.is_empty() {
            changed.into_iter().for_each(|(collection, class)| self.classes.set(collection, class));
            self.neighbours.values_mut().for_each(|neighbour| neighbour.on_new_classes(&self.classes, &self.local));
        }
    }
}
