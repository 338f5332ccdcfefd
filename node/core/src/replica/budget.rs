//! Keeps the replica within the [memory budget](crate::memory): counts its keys, and checks each document before the
//! work on it.

use super::ReplicaError;
use crate::base::memory::{JsonShape, MemoryBudget, MemoryUse, OverBudget};
use crate::docs::chunk::{self, MAX_CHANGE_BYTES};
use crate::docs::format::FormatChoice;
use crate::docs::full::{Encoding, FullDoc, FullError, layout};
use crate::docs::weight::Weight;
use crate::docs::{Document, columns};
use crate::sync::frame::Payload;

/// Bytes of a row in the caches of keys, until those are full.
const CACHED_KEY: usize = 200;
/// Bytes of a [resident](crate::memory::is_resident) file.
const FILE_ENTRY: usize = 2400;

/// Bytes of rows after which a batch takes no further input. The store copies them twice.
const BATCH_BYTES: usize = 2 << 20;

/// Memory for the past of a document that never calls for a compaction.
const LIGHT_HISTORY: usize = 40 << 20;

/// The present fields of a document, as a history of nothing else would have them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Content {
    pub(super) weight: Weight,
    /// Whether the elements of its lists are packed.
    pub(super) packs: bool,
}

impl Content {
    /// `had_format_2`: whether the history of the document has that already.
    pub(super) fn of(document: &Document, encoding: &Encoding<'_>, had_format_2: bool) -> Result<Self, FullError> {
        if encoding.uses_format_2(document, had_format_2) {
            Ok(Self { weight: layout::weight(document, &encoding.rules)?, packs: document.is_large() })
        } else {
            Ok(Self { weight: Weight::of_document(document), packs: false })
        }
    }
}

/// The memory that the keys use, and what that leaves for the work on one document.
#[derive(Debug)]
pub(crate) struct MemoryAccount {
    budget: MemoryBudget,
    usage: MemoryUse,
    /// Bytes of the rows that the present batch has written.
    batch_bytes: usize,
}

impl MemoryAccount {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self { budget, usage: MemoryUse::default(), batch_bytes: 0 }
    }

    /// A row of `bytes` was written.
    pub(super) const fn on_saved(&mut self, bytes: usize) {
        self.batch_bytes += bytes;
    }

    /// Counts the memory again, for a replica with so many `keys`, `resident_files` and `quarantined` documents.
    pub(super) fn end_batch(&mut self, keys: usize, resident_files: usize, quarantined: usize) {
        let cached = (keys * CACHED_KEY).min(self.budget.key_caches());
        let used = cached + resident_files * FILE_ENTRY;
        self.usage = self.usage.after(self.budget, used, quarantined);
        self.batch_bytes = 0;
    }

    pub(crate) const fn budget(&self) -> MemoryBudget {
        self.budget
    }

    /// As of the end of the last batch.
    pub(crate) const fn usage(&self) -> MemoryUse {
        self.usage
    }

    /// Whether further inputs should wait for the next batch.
    pub(crate) const fn is_batch_full(&self) -> bool {
        self.batch_bytes >= BATCH_BYTES
    }

    /// Whether even the rest of a frame must wait. A short frame can change hundreds of large documents.
    pub(crate) const fn is_batch_overfull(&self) -> bool {
        self.batch_bytes >= 4 * BATCH_BYTES
    }

    /// The bytes that the work on one document may take.
    pub(super) const fn for_work(&self) -> usize {
        self.budget.work(self.usage.used)
    }

    /// Checks that the work on one document may take `needed` bytes.
    pub(super) const fn check_fits(&self, needed: usize) -> Result<(), OverBudget> {
        let available = self.for_work();
        if needed > available { Err(OverBudget { needed, available }) } else { Ok(()) }
    }

    /// Checks that an application may write a document with this `content`. It needs a third more than a peer does, for
    /// the earlier states that its history has until the next compaction.
    pub(super) const fn check_write(&self, content: Weight) -> Result<(), OverBudget> {
        self.check_fits(content.to_apply() / 3 * 4)
    }

    /// Checks that an application may change `doc`, so that it has this `content`. `patch`: that of the edit, if it is one.
    pub(super) fn check_edit(&self, doc: &FullDoc, content: Weight, patch: Option<Weight>) -> Result<(), OverBudget> {
        let history = doc.weight();
        // Merges, further keys or a lower limit may have made it too large. A patch must still be able to shorten it.
        if let Err(excess) = self.check_write(content)
            && (patch.is_none() || content.operations > doc.content_operations())
        {
            return Err(excess);
        }
        let mut written = patch.unwrap_or(content);
        // An update can also add elements that its patch does not have.
        written.operations = written.operations.max(content.operations.saturating_sub(history.operations));
        self.check_write(written)?;
        self.check_fits((history + written).to_edit())
    }

    /// Checks that `text` may be parsed.
    pub(super) fn check_text(&self, text: &[u8]) -> Result<(), OverBudget> {
        self.check_fits(JsonShape::of(text).document_bytes())
    }

    /// Checks that `payload` may be merged, and that a node with this `format` takes it.
    pub(super) fn check_payload(&self, payload: &Payload, format: FormatChoice) -> Result<(), ReplicaError> {
        match payload {
            Payload::Value { text, .. } => self.check_text(text.as_deref().unwrap_or_default())?,
            Payload::Changes { changes, .. } => {
                let most = Weight::most_bytes(self.for_work()).min(MAX_CHANGE_BYTES);
                let mut weight = Weight::default();
                for change in changes {
                    weight += Weight::of_change(change, most);
                    self.check_fits(weight.to_apply())?;
                    if !format.takes() && chunk::inflate(change, most).is_some_and(|it| columns::has_packed(&it)) {
                        return Err(ReplicaError::Format);
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether to compact a `history` at once, so that a new peer can afford it. `content`: what would remain of it.
    /// `written`: the bytes of its newest change, if no peer has that yet.
    pub(super) fn is_heavy(&self, history: Weight, content: Weight, written: usize) -> bool {
        let needed = history.to_apply();
        let remaining = content.to_apply();
        // Each compaction sends the whole document again, so it must free a good part.
        if needed < remaining + remaining / 8 {
            return false;
        }
        // Peers need about the whole document anyway. One that is offline then gets only the last edition.
        if written > chunk::LONG_CHANGE && written >= content.bytes / 4 * 3 {
            return true;
        }
        // The peer may have less memory than this node.
        needed > remaining + LIGHT_HISTORY || self.check_write(history).is_err()
    }
}
