//! Keeps the replica within the [memory budget](crate::memory): counts its keys, and checks each document before the
//! work on it.
//!
//! A document of a peer that needs too much is quarantined by name. Nothing of it is stored or acknowledged, so it stays
//! unsent at its writer.

use super::expiry::LastWrite;
use super::{Replica, ReplicaError};
use crate::docs::Document;
use crate::docs::chunk::MAX_CHANGE_BYTES;
use crate::docs::row::Version;
use crate::docs::weight::Weight;
use crate::ids::Key;
use crate::memory::{JsonShape, MemoryBudget, MemoryUse, OverBudget};
use crate::sync::frame::Payload;
use crate::timestamp::Timestamp;
use std::collections::BTreeMap;

/// Bytes of a row in the caches of keys, until those are full.
const CACHED_KEY: usize = 200;
/// Bytes of a [resident](crate::memory::is_resident) file.
const FILE_ENTRY: usize = 2400;

/// Bytes of rows after which a batch takes no further input. The store copies them twice.
const BATCH_BYTES: usize = 2 << 20;

/// Memory for the past of a document that never calls for a compaction.
const LIGHT_HISTORY: usize = 40 << 20;

/// Most documents in quarantine. Another one replaces the first, which its peer then sends again.
const MAX_OVERSIZED: usize = 1 << 12;

/// A state of a document for which the memory does not suffice.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Oversized {
    version: Version,
    written: Timestamp,
    needed: usize,
}

impl Oversized {
    pub(crate) const fn new(version: Version, last: LastWrite, excess: OverBudget) -> Self {
        Self { version, written: last.newest, needed: excess.needed }
    }
}

#[derive(Debug)]
pub(super) struct Account {
    budget: MemoryBudget,
    usage: MemoryUse,
    /// Bytes of the rows that the present batch has written.
    batch_bytes: usize,
    oversized: BTreeMap<Key, Oversized>,
}

impl Account {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self { budget, usage: MemoryUse::default(), batch_bytes: 0, oversized: BTreeMap::new() }
    }

    /// A row of `bytes` was written. `deleted`: the time of the delete, if it is one.
    pub(super) fn on_saved(&mut self, key: &Key, bytes: usize, deleted: Option<Timestamp>) {
        self.batch_bytes += bytes;
        if let Some(deleted) = deleted {
            self.release(key, deleted);
        }
    }

    /// The state of `key` that was `written` then is here, so no earlier one is missing.
    pub(super) fn release(&mut self, key: &Key, written: Timestamp) {
        if self.oversized.get(key).is_some_and(|oversized| oversized.written <= written) {
            self.oversized.remove(key);
        }
    }

    /// The stored `version` of `key` could be loaded.
    pub(super) fn on_loaded(&mut self, key: &Key, version: Version) {
        if self.oversized.get(key).is_some_and(|oversized| oversized.version == version) {
            self.oversized.remove(key);
        }
    }

    const fn work(&self) -> usize {
        self.budget.work(self.usage.used)
    }
}

impl Replica {
    /// Ends a batch.
    pub(crate) fn count_memory(&mut self) {
        let cached = ((self.index.len() + self.deletes.len()) * CACHED_KEY).min(self.account.budget.key_caches());
        let used = cached + self.resident_files * FILE_ENTRY;
        let account = &mut self.account;
        account.usage = account.usage.after(account.budget, used, account.oversized.len());
        account.batch_bytes = 0;
    }

    pub(crate) const fn budget(&self) -> MemoryBudget {
        self.account.budget
    }

    /// As of the end of the last batch.
    pub(crate) const fn memory(&self) -> MemoryUse {
        self.account.usage
    }

    /// Whether further inputs should wait for the next batch.
    pub(crate) const fn is_batch_full(&self) -> bool {
        self.account.batch_bytes >= BATCH_BYTES
    }

    /// Whether even the rest of a frame must wait. A short frame can change hundreds of large documents.
    pub(crate) const fn is_batch_overfull(&self) -> bool {
        self.account.batch_bytes >= 4 * BATCH_BYTES
    }

    /// Checks that the work on one document may take `needed` bytes.
    pub(super) const fn afford(&self, needed: usize) -> Result<(), OverBudget> {
        let available = self.account.work();
        if needed > available { Err(OverBudget { needed, available }) } else { Ok(()) }
    }

    /// Checks that an application may write a document with this `content`. It needs a third more than a peer does, for
    /// the earlier states that its history has until the next compaction.
    pub(super) const fn afford_write(&self, content: Weight) -> Result<(), OverBudget> {
        self.afford(content.to_apply() / 3 * 4)
    }

    /// Checks that an application may change a document with this `history`, so that it has this `content`.
    pub(super) fn afford_edit(
        &self,
        history: Weight,
        content: Weight,
        patch: Option<&Document>,
    ) -> Result<(), OverBudget> {
        // Merges, further keys or a lower limit may have made it too large. A patch must still be able to shorten it.
        let was_too_large = self.afford(history.to_apply()).is_err() || content.operations <= history.operations;
        if patch.is_none() || !was_too_large {
            self.afford_write(content)?;
        }
        let mut written = patch.map_or(content, Weight::of_document);
        // An update can also add elements that its patch does not have.
        written.operations = written.operations.max(content.operations.saturating_sub(history.operations));
        self.afford_write(written)?;
        self.afford((history + written).to_edit())
    }

    /// Checks that `text` may be parsed.
    pub(super) fn afford_text(&self, text: &[u8]) -> Result<(), OverBudget> {
        self.afford(JsonShape::of(text).parsed_bytes())
    }

    pub(super) fn afford_payload(&self, payload: &Payload) -> Result<(), ReplicaError> {
        match payload {
            Payload::Value { text, .. } => self.afford_text(text.as_deref().unwrap_or_default())?,
            Payload::Changes { changes, .. } => {
                let most = Weight::most_bytes(self.account.work()).min(MAX_CHANGE_BYTES);
                let mut weight = Weight::default();
                for change in changes {
                    weight += Weight::of_change(change, most);
                    self.afford(weight.to_apply())?;
                }
            }
        }
        Ok(())
    }

    /// Whether to compact a `history` at once, so that a new peer can afford it. `content`: what would remain of it.
    pub(super) fn is_heavy(&self, history: Weight, content: Weight) -> bool {
        let needed = history.to_apply();
        let remaining = content.to_apply();
        // Each compaction sends the whole document again, so it must free a good part.
        if needed < remaining + remaining / 8 {
            return false;
        }
        // The peer may have less memory than this node.
        needed > remaining + LIGHT_HISTORY || self.afford_write(history).is_err()
    }

    pub(crate) fn quarantine(&mut self, key: &Key, oversized: Oversized) {
        if self.account.oversized.len() >= MAX_OVERSIZED {
            self.account.oversized.pop_first();
        }
        self.account.oversized.insert(key.clone(), oversized);
    }

    /// The version of `key` that is quarantined, unless enough memory has become free since.
    pub(crate) fn oversized_version(&self, key: &Key) -> Option<Version> {
        let oversized = self.account.oversized.get(key)?;
        self.afford(oversized.needed).is_err().then_some(oversized.version)
    }

    /// The documents in quarantine.
    pub(crate) fn oversized(&self) -> impl Iterator<Item = (Key, OverBudget)> {
        let available = self.account.work();
        self.account.oversized.iter().map(move |(key, it)| (key.clone(), OverBudget { needed: it.needed, available }))
    }
}
