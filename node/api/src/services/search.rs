//! Finds the first documents of a list: through an index if one saves work, and otherwise by a scan.
//!
//! An index only proposes documents. Each is read, and the query decides on it, so both ways give the same answer.

mod page;

pub(super) use page::{Entry, Page};

use super::documents::{Documents, parse_collection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use peat_node_core::docs::encrypted;
use peat_node_core::ids::{Collection, Key};
use peat_node_query::{Projection, Query, Rank, Selector};
use peat_node_service::changes::{Change, blocking};
use peat_node_service::handle::{HandleError, ScannedDocument};
use peat_node_service::indexes::{Candidates, Lookup, MAX_CANDIDATES};
use peat_store::Position;
use std::ops::ControlFlow;
use std::sync::Arc;

/// A search reads up to so many documents through an index without waiting for its turn among the scans.
const QUICK_READS: usize = 2048;

/// A filter and an order in one collection.
pub(super) struct Selection {
    pub(super) documents: Arc<Documents>,
    pub(super) collection: Collection,
    pub(super) selector: Selector,
    projection: Projection,
}

impl Selection {
    pub(super) fn new(documents: &Arc<Documents>, collection: &str, selector: Selector) -> Result<Self, ConnectError> {
        let projection = Projection::new(selector.query.paths().into_iter().chain(&selector.order.field));
        Ok(Self { documents: Arc::clone(documents), collection: parse_collection(collection)?, selector, projection })
    }

    pub(super) fn range(&self) -> Position {
        let range = Position::with_prefix(&self.collection, &self.selector.id_prefix);
        if self.selector.order.is_descending { range.descending() } else { range }
    }

    /// The place of a document, if it matches and applications may read it.
    pub(super) fn rank(&self, key: &Key, json: &str) -> Option<Rank> {
        let fields = self.projection.read(json);
        let is_selected = self.selector.query.matches(&fields) && self.documents.handle.shows(key, json);
        is_selected.then(|| self.selector.order.rank(&fields, key.doc_id()))
    }

    /// The present version of a document with its place, if it is selected. Blocks.
    pub(super) fn read(&self, key: &Key) -> Result<Option<(Rank, Change)>, ConnectError> {
        let found = self.documents.skip_corrupt(self.documents.handle.read_version(key))?.flatten();
        Ok(found.and_then(|change| Some((self.rank(key, change.json.as_ref()?)?, change))))
    }

    fn is_plain(&self) -> bool {
        self.selector.order.field.is_none() && self.selector.query == Query::And(Vec::new())
    }
}

/// When a search ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// When the page is full, or has all matches.
    Page,
    /// When it has also counted the further matches.
    PageAndCount,
    /// As for a page, or after one scan.
    Progress,
}

pub(super) struct Search {
    selection: Arc<Selection>,
    goal: Goal,
    /// The end of the previous page, with its key in a list by ids.
    after: Option<(Rank, Option<Key>)>,
    include_documents: bool,
    pub(super) page: Page,
    /// The last key that a scan has read, if it ended before its range did.
    pub(super) rest: Option<Vec<u8>>,
    /// For [`Goal::PageAndCount`].
    pub(super) left_out: u64,
    pub(super) scanned: u64,
    pub(super) undecrypted: u64,
    /// The one that has found the page. Empty after a scan.
    pub(super) index: String,
    /// What to try before a scan: a lookup, and how many entries of each of its spans. The last comes first.
    attempts: Vec<(Arc<Lookup>, usize)>,
}

impl Search {
    pub(super) fn new(
        selection: Arc<Selection>,
        goal: Goal,
        after: Option<(Rank, Option<Key>)>,
        page: Page,
        include_documents: bool,
    ) -> Self {
        let (rest, left_out, scanned, undecrypted, index, attempts) = Default::default();
        Self { selection, goal, after, include_documents, page, rest, left_out, scanned, undecrypted, index, attempts }
    }

    pub(super) async fn run(mut self) -> Result<Self, ConnectError> {
        loop {
            self = self.attempt().await?;
            let Some(shortage) = self.page.shortage.take() else { return Ok(self) };
            self.page.clear();
            self = Self::new(self.selection, self.goal, self.after, self.page, self.include_documents);
            self.page.reservation = self.selection.documents.memory.reserve_more(shortage).await.or_status()?;
        }
    }

    /// Ends early if the page runs out of memory.
    async fn attempt(mut self) -> Result<Self, ConnectError> {
        let selection = Arc::clone(&self.selection);
        let Documents { handle, scanners, .. } = &*selection.documents;
        if !selection.is_plain() && handle.indexes().or_status()?.exist_for(selection.collection.as_str()) {
            let quick = |search: &mut Self| search.plan().and_then(|()| search.try_indexes(QUICK_READS));
            (self, ()) = self.on_blocking_pool(quick).await?;
        }
        if !self.attempts.is_empty() {
            let _permit = scanners.acquire().await;
            (self, ()) = self.on_blocking_pool(|search| search.try_indexes(usize::MAX)).await?;
        }
        let key = self.after.as_ref().and_then(|(_, key)| key.as_ref());
        let start = key.map_or_else(|| selection.range(), |key| selection.range().after(key.as_bytes()));
        let mut rest = self.index.is_empty().then_some(start);
        while let Some(position) = rest
            && self.page.shortage.is_none()
        {
            // Taken for each scan, so that calls take turns.
            let _permit = if selection.is_plain() { None } else { Some(scanners.acquire().await) };
            (self, rest) = self.on_blocking_pool(move |search| search.scan(&position)).await?;
            self.rest = rest.as_ref().and_then(Position::last_key).map(<[u8]>::to_vec);
            self.left_out = self.page.left_out();
            rest.take_if(|_| self.goal == Goal::Progress || self.has_page_by_ids());
        }
        Ok(self)
    }

    async fn on_blocking_pool<T: Send + 'static>(
        mut self,
        work: impl FnOnce(&mut Self) -> Result<T, ConnectError> + Send + 'static,
    ) -> Result<(Self, T), ConnectError> {
        let (result, search) =
            blocking(move || Ok((work(&mut self), self))).await.map_err(HandleError::from).or_status()?;
        Ok((search, result?))
    }

    /// Nothing says how many entries of an index in the order of the list are needed to fill a page. So the search takes
    /// more and more of them, until it would be as cheap to read all of the smallest lookup, or to scan.
    fn plan(&mut self) -> Result<(), ConnectError> {
        let Selection { documents, collection, selector, .. } = &*self.selection;
        let after = self.after.as_ref().map(|(rank, _)| rank);
        let lookups = documents.handle.indexes().or_status()?.lookups(collection.as_str(), selector, after);
        let mut lookups = Vec::from_iter(lookups.into_iter().map(Arc::new));
        lookups.sort_by_key(|lookup| (lookup.count, !lookup.plan.is_exact));
        let Some(smallest) = lookups.first() else { return Ok(()) };
        // A scan by ids ends with its page, so it is short if many documents match.
        let is_scan_short = selector.order.field.is_none()
            && smallest.count > QUICK_READS
            && smallest.count.pow(2) > 5 * self.page.max_entries * smallest.total;
        let whole = Some(smallest).filter(|lookup| lookup.is_selective() && !is_scan_short);
        if let Some(ordered) = lookups.iter().find(|lookup| lookup.plan.is_ordered() && self.may_stop_early(lookup)) {
            // One more shows that the page is full, and the first may be the end of the previous page.
            let first = self.page.max_entries + 2;
            let limit = whole.map_or_else(|| (ordered.total / 8).clamp(first + 1, MAX_CANDIDATES), |whole| whole.count);
            let sizes = std::iter::successors(Some(first), |size| Some(size * 8)).take_while(|size| *size < limit);
            self.attempts.extend(sizes.map(|size| (Arc::clone(ordered), size)));
        }
        self.attempts.extend(whole.map(|whole| (Arc::clone(whole), MAX_CANDIDATES)));
        self.attempts.reverse();
        Ok(())
    }

    /// A count needs all matches, unless the index has an entry for each of them and no others.
    fn may_stop_early(&self, lookup: &Lookup) -> bool {
        let Selection { documents, collection, .. } = &*self.selection;
        self.goal != Goal::PageAndCount || lookup.plan.is_exact && documents.handle.shows_all(collection.as_str())
    }

    /// Makes the attempts that read at most so many documents.
    fn try_indexes(&mut self, most: usize) -> Result<(), ConnectError> {
        while let Some((lookup, size)) = self.attempts.pop_if(|(lookup, size)| lookup.count.min(*size) <= most) {
            if self.try_index(&lookup, size)?.is_some() {
                self.index = lookup.name();
                self.attempts.clear();
            } else {
                self.page.clear();
            }
        }
        Ok(())
    }

    /// None unless it reaches the goal.
    fn try_index(&mut self, lookup: &Lookup, size: usize) -> Result<Option<()>, ConnectError> {
        let Some(Candidates { documents, end }) = lookup.take(&self.selection.selector, size) else { return Ok(None) };
        let may_stop = self.may_stop_early(lookup);
        let is_by_ids = self.selection.selector.order.field.is_none();
        for (floor, key) in documents {
            if self.page.shortage.is_some() {
                return Ok(None);
            }
            if may_stop && self.page.end().is_some_and(|end| floor > *end) {
                break;
            }
            if is_by_ids && !self.is_on_this_page(&floor) {
                continue;
            }
            self.scanned += 1;
            // It may have moved since, to where the candidates are incomplete.
            let found = self.selection.read(&key)?.filter(|(rank, _)| end.as_ref().is_none_or(|end| rank < end));
            if let Some((rank, Change { version, json, .. })) = found.filter(|(rank, _)| self.is_on_this_page(rank)) {
                self.page.offer(rank, || Entry {
                    key,
                    version,
                    json: if self.include_documents { json } else { None },
                });
            }
        }
        if end.is_some() && !(may_stop && self.page.end().is_some()) {
            return Ok(None);
        }
        let is_counted = self.goal == Goal::PageAndCount && may_stop && self.page.end().is_some();
        let count = if is_counted { lookup.count_all() } else { Some(0) };
        Ok(count.zip(lookup.undecrypted()).map(|(count, undecrypted)| {
            self.left_out = self.page.left_out().max(count.saturating_sub(self.page.len()) as u64);
            // Callers add up the pages of a list.
            self.undecrypted = if self.after.is_none() { undecrypted as u64 } else { 0 };
        }))
    }

    /// Returns where the next scan continues.
    fn scan(&mut self, position: &Position) -> Result<Option<Position>, ConnectError> {
        let documents = Arc::clone(&self.selection.documents);
        let scan = documents.handle.scan(position, |document| self.visit(&document)).or_status()?;
        self.scanned += scan.rows;
        for error in scan.corrupt {
            documents.skip_corrupt::<()>(Err(error.into()))?;
        }
        Ok(scan.rest)
    }

    /// Breaks when no later document can be on the page.
    fn visit(&mut self, &ScannedDocument { key, version, json }: &ScannedDocument<'_>) -> ControlFlow<()> {
        let Selection { documents, selector: Selector { query, order, .. }, projection, .. } = &*self.selection;
        // Each page of a sorted list reads all documents.
        self.undecrypted +=
            u64::from(json.starts_with(encrypted::PREFIX) && (order.field.is_none() || self.after.is_none()));
        let fields = projection.read(json);
        let key = query.matches(&fields).then(|| Key::decode(key).ok()).flatten();
        if let Some(key) = key.filter(|key| documents.handle.shows(key, json))
            && let Some(rank) = Some(order.rank(&fields, key.doc_id())).filter(|rank| self.is_on_this_page(rank))
        {
            self.page.offer(rank, || Entry { key, version, json: self.include_documents.then(|| json.to_owned()) });
        }
        if self.has_page_by_ids() || self.page.shortage.is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Whether it comes after the previous page.
    fn is_on_this_page(&self, rank: &Rank) -> bool {
        self.after.as_ref().is_none_or(|(after, _)| rank > after)
    }

    fn has_page_by_ids(&self) -> bool {
        self.selection.selector.order.field.is_none() && self.page.end().is_some()
    }
}
