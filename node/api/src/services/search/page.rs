//! Keeps the first documents of an order, in bounded memory, out of any number that come in any order.

use peat_node_core::docs::row::Version;
use peat_node_core::ids::Key;
use peat_node_query::compare;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The place of a document in the order of a list.
#[derive(PartialEq, Eq)]
pub(super) struct Rank {
    /// The field of `order_by`. Documents without it come last in both directions.
    pub(super) value: Option<Value>,
    pub(super) key: Key,
    pub(super) is_descending: bool,
}

impl Ord for Rank {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_value = self.value.as_ref().zip(other.value.as_ref()).map_or(Ordering::Equal, |(a, b)| compare(a, b));
        let ascending = by_value.then_with(|| self.key.cmp(&other.key));
        let directed = if self.is_descending { ascending.reverse() } else { ascending };
        self.value.is_none().cmp(&other.value.is_none()).then(directed)
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What a page has of a document beside its key.
pub(super) struct Entry {
    pub(super) version: Version,
    pub(super) json: Option<String>,
}

/// The first of the documents that were offered.
pub(super) struct Page {
    /// Each with its bytes.
    entries: BTreeMap<Rank, (Entry, usize)>,
    /// The first document that is left out. All later ones are too, even if they would fit.
    end: Option<Rank>,
    offered: u64,
    bytes: usize,
    max_entries: usize,
    max_bytes: usize,
}

impl Page {
    /// A single document may have more than `max_bytes`, so that every call makes progress.
    pub(super) const fn new(max_entries: usize, max_bytes: usize) -> Self {
        Self { entries: BTreeMap::new(), end: None, offered: 0, bytes: 0, max_entries, max_bytes }
    }

    pub(super) fn offer(&mut self, rank: Rank, entry: impl FnOnce() -> Entry) {
        self.offered += 1;
        if self.end.as_ref().is_some_and(|end| rank > *end) {
            return;
        }
        let entry = entry();
        // The value is a part of the document.
        let value_bytes = || rank.value.as_ref().map_or(0, |value| value.to_string().len());
        let bytes = entry.json.as_ref().map_or_else(value_bytes, String::len);
        self.bytes += bytes;
        self.entries.insert(rank, (entry, bytes));
        while (self.entries.len() > self.max_entries || (self.bytes > self.max_bytes && self.entries.len() > 1))
            && let Some((rank, (_, bytes))) = self.entries.pop_last()
        {
            self.bytes -= bytes;
            self.end = Some(rank);
        }
    }

    /// How many of the offered documents are not on the page.
    pub(super) fn left_out(&self) -> u64 {
        self.offered - self.entries.len() as u64
    }

    /// The number of documents, if it is their size that ends the page.
    pub(super) fn cut_short_at(&self) -> Option<usize> {
        Some(self.entries.len()).filter(|count| *count < self.max_entries && self.end.is_some())
    }

    pub(super) fn last_key(&self) -> Option<&Key> {
        self.entries.last_key_value().map(|(rank, _)| &rank.key)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (Key, Entry)> {
        self.entries.into_iter().map(|(rank, (entry, _))| (rank.key, entry))
    }
}
