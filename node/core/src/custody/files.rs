//! Files: the descriptions whose content is on this disk, and needs a copy elsewhere.
//!
//! The content has its own stream and catalog, outside of the engine. That side asks neighbours for receipts, and
//! [reports](FileReport) them.

use crate::base::ids::{ConnId, FILE_COLLECTION, Key};
use crate::event::{FileCopy, FileReport};
use std::collections::BTreeMap;

/// What was reported about the content of files.
#[derive(Debug, Default)]
pub(super) struct Files {
    held: Held,
    /// The leftover descriptions whose content needs a copy.
    leftovers: BTreeMap<Key, FileCopy>,
    /// How often each value is in `leftovers`.
    leftover_counts: BTreeMap<FileCopy, usize>,
    has_keeper: bool,
    undescribed: usize,
}

/// The files that the node holds.
#[derive(Debug, Default)]
enum Held {
    /// The disk has content about which nothing was reported yet.
    #[default]
    Unreported,
    /// The node still reads its catalog.
    Loading,
    Counted(BTreeMap<FileCopy, usize>),
}

impl Files {
    pub(super) fn new(has_content: bool) -> Self {
        Self { held: if has_content { Held::Unreported } else { Held::Counted(BTreeMap::new()) }, ..Self::default() }
    }

    pub(super) fn apply(&mut self, report: &FileReport) {
        self.held = report.counts.clone().map_or(Held::Loading, Held::Counted);
        self.has_keeper = report.has_keeper;
        self.undescribed = report.undescribed;
        for (key, copy) in &report.leftovers {
            self.remove(key);
            if *copy != FileCopy::NotNeeded {
                self.leftovers.insert(key.clone(), *copy);
                *self.leftover_counts.entry(*copy).or_default() += 1;
            }
        }
        self.leftover_counts.retain(|_, count| *count > 0);
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some(before) = self.leftovers.remove(key) {
            self.leftover_counts.entry(before).and_modify(|count| *count -= 1);
        }
    }

    /// Whether no content depends on the leftover row of `key`, given the connections whose receipts `count`.
    pub(super) fn is_safe(&self, key: &Key, count: impl Fn(ConnId) -> bool) -> bool {
        if key.collection() != FILE_COLLECTION {
            return true;
        }
        // Until the files are counted, a description without an entry may still have content here.
        matches!(self.held, Held::Counted(_)) && self.leftovers.get(key).is_none_or(|copy| is_at(*copy, count))
    }

    /// How many files have no receipt from the connections that `count`. None if that is unknown. While the node reads its
    /// catalog, those are `all`, and it may find content that has lost its description.
    pub(super) fn without_copy(&self, all: usize, count: impl Fn(ConnId) -> bool) -> Option<usize> {
        match &self.held {
            Held::Unreported => None,
            Held::Loading => Some(all.max(1)),
            Held::Counted(held) => {
                let invalid = held.iter().chain(&self.leftover_counts).filter(|(copy, _)| !is_at(**copy, &count));
                Some(invalid.map(|(_, files)| files).sum())
            }
        }
    }

    /// See [`FileReport::undescribed`].
    pub(super) const fn undescribed(&self) -> usize {
        self.undescribed
    }

    /// Whether waiting helps: a neighbour fetches every file, or the catalog may show that none must.
    pub(super) const fn has_keeper(&self) -> bool {
        self.has_keeper || matches!(self.held, Held::Loading)
    }
}

/// Whether the receipt for a copy came from a connection for which `counts` holds.
fn is_at(copy: FileCopy, counts: impl Fn(ConnId) -> bool) -> bool {
    matches!(copy, FileCopy::At(conn) if counts(conn))
}
