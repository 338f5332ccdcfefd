//! The memory budget: how a node divides its limit, and what decoded data takes. See ADR 40.
//!
//! Costs are estimated from the encoded bytes, before anything is decoded.

mod json;

pub use json::JsonShape;

use crate::base::ids::{FILE_COLLECTION, Key};

/// Whether `key` describes a file that a node keeps in memory: a part of an image, or an attachment.
pub fn is_resident(key: &Key) -> bool {
    key.collection() == FILE_COLLECTION
        && ["images/", "peat.attachments/"].iter().any(|it| key.doc_id().starts_with(it))
}

/// What to do about a refusal for lack of memory.
pub const REMEDY: &str =
    "raise the node's memory limit (spec.sidecar.resources, spec.persistence.resources, or MemoryMax of its service)";

/// The memory limit of a node, and its shares. What they leave is for the program, the store and the connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    /// Bytes that the process may take.
    pub limit: usize,
}

impl MemoryBudget {
    /// For a system that does not show its limit.
    pub const UNLIMITED: Self = Self { limit: usize::MAX >> 1 };

    /// Bytes for all requests, responses, watches and downloads.
    pub const fn calls(self) -> usize {
        self.limit / 4
    }

    /// Bytes for loaded documents that are not in use.
    pub const fn cache(self) -> usize {
        self.limit / 16
    }

    /// Bytes for [resident](is_resident) files, and for [`Self::key_caches`]. Peers pause when they are used up.
    pub(crate) const fn keys(self) -> usize {
        self.limit / 16 * 7
    }

    /// Bytes for all that is cached of the keys in the ledger.
    pub(crate) const fn key_caches(self) -> usize {
        self.limit / 8
    }

    /// Those of them for the parts that neighbours have of the index, and of the deletes. Without a limit, these caches
    /// stay as for 4 GiB.
    pub(crate) fn index_cache(self) -> usize {
        self.limit.min(4 << 30) / 16
    }

    pub(crate) fn deletes_cache(self) -> usize {
        self.index_cache() / 2
    }

    /// How many keys each count of unconfirmed rows has in memory.
    pub(crate) fn listed_keys(self) -> usize {
        self.limit.min(1 << 30) >> 13
    }

    /// The use of [`Self::keys`] from which applications cannot create resident files. The rest is for peers, so that all
    /// copies of what was acknowledged become equal.
    pub const fn own_keys(self) -> usize {
        self.keys() - self.keys() / 16
    }

    /// How many documents a comparison queues for one neighbour at a time. They take a hundredth of the limit.
    pub(crate) const fn queued_documents(self) -> usize {
        self.limit >> 13
    }

    /// Bytes for the one document that the engine works on: a share of its own, and what the keys leave of theirs.
    pub(crate) const fn work(self, key_bytes: usize) -> usize {
        self.limit / 16 + self.keys().saturating_sub(key_bytes)
    }
}

/// How much of the memory for keys is used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// Less than 80 %.
    #[default]
    Normal = 0,
    /// At least that.
    NearlyFull = 1,
    /// All of it: applications cannot create images and attachments.
    Full = 2,
    /// Also the reserve: peers pause.
    Exhausted = 3,
}

/// The use of a [`MemoryBudget`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// See [`MemoryBudget::limit`].
    pub limit: usize,
    /// See [`MemoryBudget::own_keys`].
    pub budget: usize,
    /// Bytes that the keys take, also after a restart or the loss of all receipts.
    pub used: usize,
    /// What follows from the figures.
    pub pressure: MemoryPressure,
    /// How many documents are quarantined, because the node lacks the memory to work on them.
    pub oversized: usize,
}

impl MemoryUse {
    /// The use after the keys have come to take `used` bytes.
    pub(crate) fn after(self, budget: MemoryBudget, used: usize, oversized: usize) -> Self {
        let pressure = if used >= budget.keys() {
            MemoryPressure::Exhausted
        } else if used >= budget.own_keys() {
            // Each end of a pause costs a comparison, so peers resume only when the whole reserve is free.
            self.pressure.max(MemoryPressure::Full)
        } else if used >= budget.own_keys() / 5 * 4 {
            MemoryPressure::NearlyFull
        } else {
            MemoryPressure::Normal
        };
        Self { limit: budget.limit, budget: budget.own_keys(), used, pressure, oversized }
    }
}

/// Work on one document that the budget does not allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("needs about {} MiB of memory, over the limit of {} MiB for one document", needed.div_ceil(1 << 20), available >> 20)]
pub struct OverBudget {
    /// Bytes that it would take.
    pub needed: usize,
    /// Bytes that it may take.
    pub available: usize,
}
