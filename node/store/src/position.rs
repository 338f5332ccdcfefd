//! A range of keys, and how far a scan of it has come.

use peat_node_core::ids::{Collection, Key};
use std::ops::Bound;

/// Greater than every byte of a key, which is UTF-8.
const BEYOND_UTF8: u8 = 0xff;

/// Where a scan continues: among the keys with one prefix, after the last row read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    prefix: Vec<u8>,
    after: Option<Vec<u8>>,
    /// The range ends before this key, or else with its prefix.
    before: Option<Vec<u8>>,
    pub(crate) is_descending: bool,
}

impl Position {
    /// Before the first row of all collections.
    pub fn first() -> Self {
        Self { prefix: Vec::new(), after: None, before: None, is_descending: false }
    }

    /// Before the first row of `collection`.
    pub fn in_collection(collection: &Collection) -> Self {
        Self::with_prefix(collection, "")
    }

    /// Before the first row of `collection` whose id begins with `id_prefix`.
    pub fn with_prefix(collection: &Collection, id_prefix: &str) -> Self {
        Self { prefix: [&Key::prefix(collection), id_prefix.as_bytes()].concat(), ..Self::first() }
    }

    /// The same range, read from its last key to its first.
    pub fn descending(self) -> Self {
        Self { is_descending: true, ..self }
    }

    /// In the same range, after `key` in the direction of the scan, whether or not that row exists.
    pub fn after(&self, key: &[u8]) -> Self {
        Self { after: Some(key.to_vec()), ..self.clone() }
    }

    /// The keys that are left of an ascending range, after `after` and up to `last`. None if there can be none.
    pub fn between(&self, after: Option<&[u8]>, last: Option<&[u8]>) -> Option<Self> {
        let mut part = self.clone();
        part.after = self.after.as_deref().max(after).map(<[u8]>::to_vec);
        if let Some(last) = last {
            part.before = Some(self.end().min([last, &[0]].concat()));
        }
        let end = part.end();
        let is_empty = end <= part.prefix || part.after.as_ref().is_some_and(|after| *after >= end);
        (!is_empty).then_some(part)
    }

    /// What all keys of the range begin with.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The first key behind the range.
    fn end(&self) -> Vec<u8> {
        self.before.clone().unwrap_or_else(|| [&self.prefix[..], &[BEYOND_UTF8]].concat())
    }

    /// The key of the last row read.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.after.as_deref()
    }

    /// Whether `key` has the prefix of the range, before or after this position.
    pub fn contains(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(&self.prefix)
    }

    /// The lower and upper bound of the keys that are left.
    pub(crate) fn bounds(&self) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let start = self.prefix.clone();
        let end = self.end();
        match self.after.clone() {
            Some(after) if self.is_descending => (Bound::Included(start), Bound::Excluded(after.min(end))),
            Some(after) if after >= start => (Bound::Excluded(after), Bound::Excluded(end)),
            _ => (Bound::Included(start), Bound::Excluded(end)),
        }
    }
}
