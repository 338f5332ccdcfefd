//! Estimates the memory that Automerge takes for a document, before it sees the document.
//!
//! Encoded size says little about that: a million equal list elements fit into a hundred bytes. The factors are peaks of
//! resident memory with Automerge 0.12, which `bench/limits documents` measures.

use super::value::Value;
use super::{Document, chunk, columns};
use std::ops::{Add, AddAssign};

/// Bytes for each operation while it is applied as part of a change, while its document is read or edited, and while
/// that is only cached.
const APPLIED_OPERATION: usize = 1400;
const EDITED_OPERATION: usize = 500;
const CACHED_OPERATION: usize = 48;

/// How many copies of names and values exist during the work on a document.
const COPIES: usize = 8;

/// The size of a history, or of a part of one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    pub(crate) operations: usize,
    /// Without compression.
    pub(crate) bytes: usize,
}

impl Weight {
    /// That of a change which creates `document` in format 1.
    pub(crate) fn of_document(document: &Document) -> Self {
        let mut weight = Self::default();
        for (name, value) in document.members() {
            weight.add_value(name.len() + 1, value);
        }
        weight
    }

    /// That of a change which writes these leaves as they are: a packed value is one operation.
    pub(super) fn of_leaves<'a>(leaves: impl Iterator<Item = (&'a String, &'a Value)>) -> Self {
        let mut weight = Self::default();
        for (path, value) in leaves {
            let elements = value.as_array().map_or(&[][..], Vec::as_slice);
            weight.bytes += path.len();
            weight.operations += usize::from(!elements.is_empty());
            for part in if elements.is_empty() { std::slice::from_ref(value) } else { elements } {
                if let Value::Packed(packed) = part {
                    weight += Self { operations: 1, bytes: packed.text().len() };
                } else {
                    weight.add_value(0, part);
                }
            }
        }
        weight
    }

    /// For how many operations a leaf counts whose path has so many bytes.
    pub(super) const fn operations_of_leaf(path_bytes: usize) -> usize {
        1 + path_bytes * COPIES / APPLIED_OPERATION
    }

    /// Each leaf repeats its whole path.
    fn add_value(&mut self, path_bytes: usize, value: &Value) {
        self.operations += 1;
        self.bytes += path_bytes;
        match &*value.opened() {
            Value::Object(members) => {
                for (name, member) in members {
                    self.add_value(path_bytes + name.len() + 1, member);
                }
            }
            Value::Array(elements) => {
                for element in elements {
                    self.add_value(0, element);
                }
            }
            Value::String(text) => self.bytes += text.len(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Packed(_) => {}
        }
    }

    /// That of an encoded change. Inflates no more than `most` bytes, and returns that many for a longer one. What cannot
    /// be read counts as nothing, because it is rejected when it is decoded.
    pub(crate) fn of_change(change: &[u8], most: usize) -> Self {
        match chunk::inflate_up_to(change, most) {
            Some(plain) if plain.len() > most => Self { operations: 0, bytes: most },
            Some(plain) => {
                let operations = columns::count_operations(&plain, columns::MAX_COUNTED).unwrap_or(0);
                Self { operations: operations.min(columns::MAX_COUNTED) as usize, bytes: plain.len() }
            }
            None => Self::default(),
        }
    }

    /// Memory to apply it as changes, as a peer does that gets the document.
    pub(crate) const fn to_apply(self) -> usize {
        self.operations.saturating_mul(APPLIED_OPERATION).saturating_add(self.bytes.saturating_mul(COPIES))
    }

    /// Memory to load it as a saved document, and to edit that.
    pub(crate) const fn to_edit(self) -> usize {
        self.operations.saturating_mul(EDITED_OPERATION).saturating_add(self.bytes.saturating_mul(COPIES))
    }

    /// Memory to keep it loaded.
    pub(crate) const fn to_cache(self) -> usize {
        self.operations * CACHED_OPERATION + self.bytes
    }

    /// No change with more bytes can be applied within `memory`.
    pub(crate) const fn most_bytes(memory: usize) -> usize {
        memory / COPIES + 1
    }
}

impl Add for Weight {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { operations: self.operations + other.operations, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Weight {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// The size of a history as the store has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredWeight {
    saved: Weight,
    /// The changes that follow the saved document.
    appended: Weight,
}

impl StoredWeight {
    pub(crate) fn of(mut history: &[u8]) -> Self {
        let mut weight = Self::default();
        while let Some(first) = chunk::length(history).and_then(|length| history.split_off(..length)) {
            if chunk::is_change(first) {
                weight.appended += Weight::of_change(first, chunk::MAX_CHANGE_BYTES);
            } else if let Some(size) = columns::document_size(first) {
                weight.saved += Weight { operations: size.operations, bytes: size.bytes };
            }
        }
        weight
    }

    pub(crate) fn total(self) -> Weight {
        self.saved + self.appended
    }

    /// The operations of the changes that follow a saved document; none if the history has only changes.
    pub(crate) const fn later_operations(self) -> usize {
        if self.saved.operations == 0 { 0 } else { self.appended.operations }
    }

    /// Memory to load and edit it.
    pub(crate) const fn to_load(self) -> usize {
        self.saved.to_edit().saturating_add(self.appended.to_apply())
    }
}
