//! Reads from an index the documents that may match a query. All of it blocks.

use super::{Indexes, Slot, State};
use peat_node_core::ids::Key;
use peat_node_query::Order;
use peat_node_query::{Index, Plan, Rank, Selector, Span};
use peat_node_scratch::SortedSet;
use std::collections::HashSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Most entries that one query takes from an index. Commits to its collection wait meanwhile.
pub const MAX_CANDIDATES: usize = 65_536;

/// The part of one index that a list needs.
#[derive(Debug)]
pub struct Lookup {
    slot: Arc<Slot>,
    /// Which part.
    pub plan: Plan,
    /// Its entries. Each span counts only until it has more than [`MAX_CANDIDATES`].
    pub count: usize,
    /// The entries of the whole index.
    pub total: usize,
}

/// Documents that may match, from one moment.
#[derive(Debug)]
pub struct Candidates {
    /// Each once, with a rank that it does not come before. They ascend by that.
    pub documents: Vec<(Rank, Key)>,
    /// They include every match before this rank. None: every match.
    pub end: Option<Rank>,
}

impl Indexes {
    /// One for each index that is ready and helps with a list. `after`: the end of its previous page.
    pub fn lookups(&self, collection: &str, selector: &Selector, after: Option<&Rank>) -> Vec<Lookup> {
        let lookup = |slot: Arc<Slot>| {
            let plan = Plan::new(&slot.index, selector, after)?;
            let (count, total) = slot.read(|entries| Ok((count(entries, &plan, MAX_CANDIDATES)?, entries.len())))?;
            Some(Lookup { slot, plan, count, total })
        };
        self.of(collection).into_iter().filter_map(lookup).collect()
    }
}

/// These calls return None if the index was dropped meanwhile.
impl Lookup {
    /// The paths of the index, joined by commas.
    pub fn name(&self) -> String {
        self.slot.index.to_string()
    }

    /// Whether reading all its documents one by one is faster than a scan of the collection.
    pub fn is_selective(&self) -> bool {
        self.count <= (self.total / 4).clamp(1000, MAX_CANDIDATES)
    }

    /// Like [`Lookup::count`], without a limit.
    pub fn count_all(&self) -> Option<usize> {
        self.slot.read(|entries| count(entries, &self.plan, usize::MAX))
    }

    /// The number of documents in the collection that the node cannot decrypt.
    pub fn undecrypted(&self) -> Option<usize> {
        self.slot.read(|entries| entries.count(&Index::undecrypted(), usize::MAX))
    }

    /// The first `size` entries of each span, in the direction of the list.
    pub fn take(&self, Selector { order, id_prefix, .. }: &Selector, size: usize) -> Option<Candidates> {
        let collection = &self.slot.collection;
        let mut found = Vec::new();
        let mut ends = Vec::new();
        let mut take =
            |entries: &mut SortedSet, span| self.take_span(entries, span, order, size, &mut found, &mut ends);
        self.slot.read(|entries| self.plan.spans.iter().try_for_each(|span| take(entries, span)))?;
        let end = ends.into_iter().min();
        let mut seen = HashSet::new();
        found.retain(|(floor, id)| end.as_ref().is_none_or(|end| floor < end) && id.starts_with(id_prefix.as_bytes()));
        found.sort_unstable();
        let with_key = |(floor, id): (Rank, Vec<u8>)| {
            let key = Key::new(collection, str::from_utf8(&id).ok()?).ok()?;
            seen.insert(id).then_some((floor, key))
        };
        Some(Candidates { documents: found.into_iter().filter_map(with_key).collect(), end })
    }

    /// Adds up to `size` entries of a span to `found`. If more remain, `ends` gets the rank at which they begin.
    fn take_span(
        &self,
        entries: &mut SortedSet,
        span: &Span,
        order: &Order,
        size: usize,
        found: &mut Vec<(Rank, Vec<u8>)>,
        ends: &mut Vec<Rank>,
    ) -> std::io::Result<()> {
        let index = &self.slot.index;
        let most = MAX_CANDIDATES.min(found.len() + size);
        entries.scan(&span.entries, order.is_descending, |entry| {
            if found.len() >= most {
                ends.push(span.rest(index, order, entry));
                return ControlFlow::Break(());
            }
            let (id, floor) = span.read(index, order, entry);
            found.push((floor, id.to_vec()));
            ControlFlow::Continue(())
        })
    }
}

impl Slot {
    fn read<T>(&self, read: impl FnOnce(&mut SortedSet) -> io::Result<T>) -> Option<T> {
        self.with(|state| if let State::Ready(entries, _) = state { read(entries).map(Some) } else { Ok(None) })?
    }
}

fn count(entries: &mut SortedSet, plan: &Plan, limit: usize) -> io::Result<usize> {
    plan.spans.iter().map(|span| entries.count(&span.entries, limit)).sum()
}
