//! The quarantine: documents that the node knows of and cannot hold.
//!
//! A document of a peer that needs too much memory is quarantined by name. Nothing of it is stored or acknowledged, so
//! it stays unsent at its writer.

use super::Replica;
use super::expiry::LastWrite;
use crate::docs::row::Version;
use crate::ids::Key;
use crate::memory::OverBudget;
use crate::timestamp::Timestamp;
use std::collections::BTreeMap;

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

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    oversized: BTreeMap<Key, Oversized>,
}

impl Quarantine {
    pub(super) fn len(&self) -> usize {
        self.oversized.len()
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
}

impl Replica {
    pub(crate) fn quarantine(&mut self, key: &Key, oversized: Oversized) {
        if self.quarantine.oversized.len() >= MAX_OVERSIZED {
            self.quarantine.oversized.pop_first();
        }
        self.quarantine.oversized.insert(key.clone(), oversized);
    }

    /// The version of `key` that is quarantined, unless enough memory has become free since.
    pub(crate) fn oversized_version(&self, key: &Key) -> Option<Version> {
        let oversized = self.quarantine.oversized.get(key)?;
        self.afford(oversized.needed).is_err().then_some(oversized.version)
    }

    /// The documents in quarantine.
    pub(crate) fn oversized(&self) -> impl Iterator<Item = (Key, OverBudget)> {
        let available = self.work_memory();
        let documents = self.quarantine.oversized.iter();
        documents.map(move |(key, it)| (key.clone(), OverBudget { needed: it.needed, available }))
    }
}
