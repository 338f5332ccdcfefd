//! How much is stored: the figures behind quotas, without a scan.
//!
//! Each commit adds what it wrote and subtracts what it replaced, and stores the result in the seal of the ledger. A store
//! without a valid seal is counted at its start.

use crate::codec;
use peat_node_core::docs::row;
use std::sync::{Mutex, PoisonError};

/// What is stored. The disk may hold more or less: tables are compressed, and keep replaced rows for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Live documents.
    pub documents: u64,
    /// Bytes of their rows and histories.
    pub bytes: u64,
    /// Bytes of the histories of deleted documents, which go when their tombstones are collected.
    pub deleted_bytes: u64,
}

/// What the store takes of its disk, without its journals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Footprint {
    /// Bytes of all tables, and of the rows that wait for one.
    pub tables: u64,
    /// Those of the largest part that is compacted as a whole.
    pub largest: u64,
    /// At most this many bytes were replaced or removed since the last compaction of this process.
    pub garbage: u64,
}

impl Usage {
    /// Usage of one row and its history, whose length the row contains.
    pub(crate) fn of_row(row: &[u8]) -> Self {
        match row::live_and_size(row) {
            Some((true, bytes)) => Self { documents: 1, bytes, deleted_bytes: 0 },
            Some((false, bytes)) => Self { deleted_bytes: bytes - row.len() as u64, ..Self::default() },
            None => Self { bytes: row.len() as u64, ..Self::default() },
        }
    }

    /// Usage of damaged values, as far as it can be determined; of encrypted ones only the bytes.
    pub(crate) fn of_damaged<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut usage = Self::default();
        values.into_iter().filter_map(codec::unchecked_body).for_each(|row| usage.add(Self::of_row(row)));
        usage
    }

    /// What is left after a commit.
    pub(crate) const fn replaced(self, removed: Self, added: Self) -> Self {
        Self {
            documents: (self.documents + added.documents).saturating_sub(removed.documents),
            bytes: (self.bytes + added.bytes).saturating_sub(removed.bytes),
            deleted_bytes: (self.deleted_bytes + added.deleted_bytes).saturating_sub(removed.deleted_bytes),
        }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [self.documents, self.bytes, self.deleted_bytes].map(u64::to_be_bytes).concat()
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let ([documents, bytes, deleted_bytes], []) = value.as_chunks() else { return None };
        let [documents, bytes, deleted_bytes] = [*documents, *bytes, *deleted_bytes].map(u64::from_be_bytes);
        Some(Self { documents, bytes, deleted_bytes })
    }

    pub(crate) const fn add(&mut self, other: Self) {
        self.documents += other.documents;
        self.bytes += other.bytes;
        self.deleted_bytes += other.deleted_bytes;
    }
}

/// The current usage of an open store.
#[derive(Debug, Default)]
pub(crate) struct UsageCounter(Mutex<Usage>);

impl UsageCounter {
    pub(crate) fn read(&self) -> Usage {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, usage: Usage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = usage;
    }

    pub(crate) fn replace(&self, removed: Usage, added: Usage) {
        let mut usage = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *usage = usage.replaced(removed, added);
    }
}
