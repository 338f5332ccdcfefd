//! One count of the documents with changes that have no receipt, as the rest of the engine reads it.

use super::waiting::{Count, WaitingRows, around};
use crate::base::ids::Key;
use crate::event::UnsentPage;
use crate::sync::scope::Scope;
use crate::sync::unsent::{Mark, Obstacle, UnsentWrites};
use std::cell::RefCell;

/// Most records that one search reads of a count that is not in memory.
const SEARCHED_RECORDS: usize = 1 << 11;

/// It reads so many at a time, because most searches end at their first key.
const RECORDS_AT_ONCE: usize = 32;

/// What custody remembers about a count besides its rows.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// One of them that no connected peer accepts, and the reason.
    pub(super) refused: Option<(Key, Obstacle)>,
    /// At most this many rows are yet to be added by sweeps. They count already, so that no count is too low.
    pub(super) unswept: usize,
    /// The key behind which the next search of the records begins.
    searched: RefCell<Option<Key>>,
}

/// The documents with changes that have no receipt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unconfirmed<'a> {
    pub(super) rows: &'a WaitingRows,
    pub(super) count: Count,
    pub(super) notes: &'a Notes,
}

impl<'a> Unconfirmed<'a> {
    pub(crate) const fn len(self) -> usize {
        self.rows.len(self.count) + self.notes.unswept
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.len() == 0
    }

    pub(crate) fn has(self, key: &Key) -> bool {
        self.rows.has(self.count, key)
    }

    /// Counts the documents. `obstacle`: what keeps all of them from being stored, if anything does.
    pub(crate) fn count(self, obstacle: Option<Obstacle>) -> UnsentWrites {
        if self.is_empty() {
            return UnsentWrites::default();
        }
        let obstacle = obstacle.or_else(|| Some(self.refused()?.1)).unwrap_or_default();
        UnsentWrites { documents: self.len(), oldest: self.rows.oldest(self.count), obstacle }
    }

    /// A document that no connected peer accepts, and the reason.
    pub(crate) fn refused(self) -> Option<(&'a Key, Obstacle)> {
        self.notes.refused.as_ref().filter(|(key, _)| self.has(key)).map(|(key, obstacle)| (key, *obstacle))
    }

    /// Looks for a document that has a `refusal`: only `changed` if that is given, and otherwise by a search.
    pub(crate) fn find_refused(
        self,
        changed: Option<&Key>,
        refusal: impl Fn(&Key) -> Option<Obstacle>,
    ) -> Option<(Key, Obstacle)> {
        let known = self.notes.refused.iter().map(|(key, _)| key);
        for key in known.chain(changed) {
            if let Some(obstacle) = refusal(key)
                && self.has(key)
            {
                return Some((key.clone(), obstacle));
            }
        }
        if changed.is_some() {
            return None;
        }
        self.search(None).find_map(|key| refusal(&key).map(|obstacle| (key, obstacle)))
    }

    /// All documents of `scope`. None if they are not known without a scan.
    pub(crate) fn all_within(self, scope: Option<&'a Scope>) -> Option<impl Iterator<Item = &'a Key>> {
        if self.notes.unswept > 0 {
            return None;
        }
        let listed = self.rows.listed(self.count)?;
        Some(around(listed, scope, None).filter(move |key| scope.is_none_or(|scope| scope.has(key))))
    }

    /// The documents of `scope`: all of them, or else the next few.
    pub(crate) fn search(self, scope: Option<&'a Scope>) -> Box<dyn Iterator<Item = Key> + 'a> {
        if let Some(all) = self.all_within(scope) {
            return Box::new(all.cloned());
        }
        let mut is_at_end = false;
        let pages = std::iter::from_fn(move || {
            if is_at_end {
                return None;
            }
            let page = self.rows.page(&[self.count], scope, self.notes.searched.take().as_ref(), RECORDS_AT_ONCE);
            is_at_end = page.last.is_none();
            self.notes.searched.replace(page.last);
            Some(page.keys)
        });
        Box::new(pages.take(SEARCHED_RECORDS / RECORDS_AT_ONCE).flatten())
    }

    /// The documents of `scope` behind `after`. Looks at no more than `most` keys.
    pub(crate) fn page(self, scope: Option<&Scope>, after: Option<&Key>, most: usize) -> UnsentPage {
        let page = self.rows.page(&[self.count], scope, after, most);
        UnsentPage { keys: page.keys, last: page.last, is_incomplete: self.notes.unswept > 0 }
    }

    /// Whether `key` has a change at or before the mark `as_of`.
    pub(crate) fn is_due(self, key: &Key, as_of: Mark) -> bool {
        self.rows.get(key).is_due(self.count, as_of)
    }
}
