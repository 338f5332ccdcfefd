//! Stored histories of `full` documents: appending changes, compaction, and repair after damage.
//!
//! An edit costs the bytes of its change, not of all earlier ones. Record 0 is the saved document, compressed as
//! Automerge does it, or the first changes; later changes are appended. When they outgrow the saved document,
//! everything is saved again, so that over many edits each pays a constant share of that.

use super::budget::Content;
use super::loaded::Full;
use super::{MAX_CONTENT, Replica, ReplicaError};
use crate::base::ids::Key;
use crate::base::memory::OverBudget;
use crate::base::timestamp::Timestamp;
use crate::docs::author;
use crate::docs::compaction::{self, Params};
use crate::docs::full::{Encoding, FullDoc};
use crate::docs::generation::Generation;
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::{HistoryLayout, Revision, RowView};
use crate::docs::weight::Weight;
use crate::event::{History, Write};
use crate::replica::batch::PendingRows;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// Bytes of changes, some eighty edits, that are worth saving the document again, however small that is.
const MIN_APPENDED: u32 = 8 << 10;

/// Most records of one document. Reading it costs one lookup for each.
const MAX_RECORDS: u16 = 256;

/// The write or merge after which a history may be compacted.
#[derive(Clone, Copy)]
pub(super) struct Occasion {
    pub(super) content: Content,
    /// Of the document as JSON.
    pub(super) document_bytes: usize,
    /// The bytes of the write's change; 0 for a merge.
    pub(super) written: usize,
    /// Whether the removed leaves are of no interest to peers, as after a delete.
    pub(super) needs_no_markers: bool,
}

impl HistoryLayout {
    /// The history to write when the changes `added` are appended. `pending`: history that is not written yet.
    /// `shrinks`: whether saving the document again makes its history smaller.
    /// `encode_all` encodes the complete history including `added`, which it may reuse. It is called only if the
    /// document is saved again.
    pub(super) fn add(
        &mut self,
        added: Vec<u8>,
        pending: Option<History>,
        shrinks: bool,
        encode_all: impl FnOnce(Vec<u8>) -> Vec<u8>,
    ) -> Option<History> {
        if added.is_empty() {
            return pending;
        }
        self.appended = self.appended.saturating_add(size(&added));
        if shrinks && self.appended > self.saved.max(MIN_APPENDED) || self.records >= MAX_RECORDS {
            let saved = encode_all(added);
            let records_before = std::mem::replace(&mut self.records, 1);
            self.saved = size(&saved);
            self.appended = 0;
            // Only a pending replacement still knows how many records the store has.
            let records = if let Some(History::Replace { records, .. }) = pending { records } else { records_before };
            return Some(History::Replace { saved, records });
        }
        Some(match pending {
            Some(History::Append { number, mut record }) => {
                record.extend(added);
                History::Append { number, record }
            }
            Some(History::Replace { mut saved, records }) => {
                saved.extend(added);
                self.records = 1;
                History::Replace { saved, records }
            }
            None => {
                let number = self.records;
                self.records += 1;
                History::Append { number, record: added }
            }
        })
    }
}

fn size(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

impl Replica {
    /// Whether the history of `doc` is stored as its changes, and not as a saved document.
    pub(super) fn keeps_changes(&self, doc: &FullDoc) -> bool {
        doc.has_long_values() && self.memory.check_fits(doc.weight().to_apply()).is_ok()
    }

    /// The whole history of `doc`, as it is stored.
    pub(super) fn encode_history(&self, doc: &FullDoc) -> Vec<u8> {
        if self.keeps_changes(doc) { doc.changes_since(&[]).concat() } else { doc.save() }
    }

    /// Switches to an unused actor, as fresh as that of a new process. Needed when a history is lost: other nodes may
    /// still have its changes of the present actor, whose sequence numbers must not be used again.
    pub(super) fn renew_actor(&mut self) {
        let next = Sha256::digest(self.actor);
        self.actor.copy_from_slice(&next[..16]);
        self.actor = author::actor(self.me, self.actor);
    }

    /// Compacts the history of `full` if it is long, and returns whether it did.
    pub(super) fn compact(
        &mut self,
        key: &Key,
        full: &mut Full,
        Occasion { content, document_bytes, written, needs_no_markers }: Occasion,
        batch: &mut PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Content { weight: content, packs } = content;
        // A peer of an earlier release merges worse across a compaction, and only packed documents never reach one.
        let written = if packs { written } else { 0 };
        if self.memory.check_write(content).is_err() {
            return Ok(false);
        }
        let history_bytes = full.layout.saved as usize + full.layout.appended as usize;
        let is_long = |bytes| self.compaction.should_check(full.doc.changes(), bytes, document_bytes);
        let mut is_heavy = self.memory.is_heavy(full.doc.weight(), content, written);
        if !is_heavy && !is_long(history_bytes) {
            return Ok(false);
        }

        let removals = compaction::bytes_of_removals(&full.doc, full.lifecycle.generation);
        let history_bytes = history_bytes.saturating_sub(removals);
        let mut remaining = content + Weight { operations: 0, bytes: removals };
        let mut keeps_markers = false;
        if is_heavy && !needs_no_markers {
            // No peer has the newest write yet, and an earlier release learns of its removals only from markers.
            let with_markers = remaining + full.doc.weight_of_markers();
            if self.memory.check_write(with_markers).is_ok() {
                keeps_markers = true;
                remaining = with_markers;
            }
        }
        is_heavy = self.memory.is_heavy(full.doc.weight(), remaining, written);
        if !is_heavy && !is_long(history_bytes) {
            return Ok(false);
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let params = Params {
            limits: self.compaction,
            history_bytes,
            document_bytes,
            is_heavy,
            keeps_markers: keeps_markers && is_heavy,
            packs,
            now: self.expiry.now,
            keep_removals: policy.tombstone_lifetime(self.expiry.tombstone_ttl),
            max_snapshot: MAX_CONTENT,
        };
        let compacted = compaction::compact(&full.doc, full.lifecycle.generation, params)?;
        let Some((doc, generation)) = compacted else { return Ok(false) };
        self.drop_history(key, full, false, batch);
        *full = Full { doc, lifecycle: Lifecycle { generation, ..full.lifecycle }, layout: HistoryLayout::default() };
        self.compactions += 1;
        Ok(true)
    }

    /// Packs and compacts a history that a merge of concurrent writes has made too heavy for a new peer with the same
    /// memory. Returns whether it did. Format 1 has no means for that, and takes what this node can still edit.
    ///
    /// # Errors
    /// [`ReplicaError::Memory`] if that is not enough. Nothing is changed in the store then.
    pub(super) fn compact_if_too_heavy(
        &mut self,
        key: &Key,
        full: &mut Full,
        batch: &mut PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let history = full.doc.weight();
        if self.memory.check_write(history).is_ok() || !full.lifecycle.is_live() {
            return Ok(false);
        }
        let document = full.doc.document();
        let encoding = self.encoding(key, batch)?;
        if !encoding.uses_format_2(&document, full.doc.has_format_2) {
            return Ok(false);
        }
        let content = Content::of(&document, &encoding, full.doc.has_format_2)?;
        // A new history costs each peer the whole document, so the one that is there stays if it can.
        if self.memory.check_write(content.weight).is_err() || !self.memory.is_heavy(history, content.weight, 0) {
            self.memory.check_fits(history.to_apply())?;
            return Ok(false);
        }
        let document_bytes = document.to_json().len();
        full.doc.pack(&document, &encoding.rules)?;
        drop(document);
        if self.compact(key, full, Occasion { content, document_bytes, written: 0, needs_no_markers: true }, batch)? {
            return Ok(true);
        }
        // Its snapshot does not fit into a frame.
        let needed = history.to_apply();
        Err(OverBudget { needed: needed.max(self.memory.for_work() + 1), available: self.memory.for_work() }.into())
    }

    /// Replaces a damaged history by the text of the document. Readers see no difference, and other nodes merge it as a
    /// new write of every leaf; see [`Replica::repair_timestamp`].
    pub(super) fn repair(&mut self, key: &Key, batch: &mut PendingRows<'_>) -> Result<(), ReplicaError> {
        let Some(row) = batch.read(key)? else { return Ok(()) };
        let view = RowView::parse(&row)?;
        let Revision::Full { lifecycle, .. } = view.revision else { return Ok(()) };
        batch.rows.abandon_history(key);
        self.renew_actor();
        let mut doc = FullDoc::new(self.actor);
        let document = view.document()?.unwrap_or_default();
        let mut encoding = Encoding { is_recovered: true, ..self.encoding(key, batch)? };
        encoding.may_use_format_2 |= view.layout.has_format_2;
        let added = doc.put_as(&document, self.repair_timestamp(lifecycle), &encoding)?.unwrap_or_default();
        let lifecycle = Lifecycle { generation: repaired_generation(lifecycle.generation, &doc), ..lifecycle };
        let visible = batch.outputs.writes.get(key).is_some_and(|write| write.visible);
        let history = Some(History::Replace { saved: Vec::new(), records: view.layout.records });
        // `save_full` replaces the empty row and keeps the removal of the old records.
        batch
            .outputs
            .writes
            .insert(key.clone(), Write { row: Vec::new(), history, visible, is_local: false, place: 0 });
        self.save_full(key, Full { doc, lifecycle, layout: HistoryLayout::default() }, added, None, visible, batch);
        self.repairs.count_repair();
        Ok(())
    }

    /// The timestamp for the leaves of a repaired document.
    fn repair_timestamp(&self, lifecycle: Lifecycle) -> Timestamp {
        match (lifecycle.generation.compaction, lifecycle.edited) {
            // Below every other: a node with an intact history knows better.
            (None, _) | (_, None) => Timestamp::default(),
            // A neighbour may still have an earlier generation, in which every leaf is older than here. Its writes
            // after the last edits had reached all reachable nodes are newer than this timestamp.
            (Some(_), Some(edited)) => Timestamp::at(edited.wall().saturating_sub(self.compaction.settle)),
        }
    }

    /// Repairs the damaged histories that were found where nothing could be written. Returns all repaired documents
    /// that neighbours must get.
    pub(crate) fn repair_damaged(&mut self, batch: &mut PendingRows<'_>) -> BTreeSet<Key> {
        let mut repaired = self.repairs.take_unsent();
        for key in self.repairs.take_damaged() {
            // After a failure, the next use finds the damage again.
            if self.repair(&key, batch).is_ok() {
                repaired.insert(key);
            }
        }
        repaired
    }
}

/// The generation of `doc`, which replaces a damaged history of generation `from`. The snapshot is lost with the
/// history, and no node accepts a document without it, so the write of the text becomes the next snapshot. An empty
/// document has no such change, and no compaction in its generation.
fn repaired_generation(from: Generation, doc: &FullDoc) -> Generation {
    let next = from.compaction.and_then(|_| from.next(*doc.heads().first()?));
    next.unwrap_or_else(|| Generation::recreated_after(from.recreated_after))
}

#[cfg(test)]
mod tests;
