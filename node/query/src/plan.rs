//! Finds the ranges of an index that have all matches of a query.
//!
//! A plan may find too much, and never too little: the caller reads each document and evaluates the whole query.

use super::clause::Query;
use super::index::{ELEMENT, Entry, Index, MAX_KEY_BYTES, cut};
use super::key::{self, Key, MISSING};
use super::order::{Order, Rank};
use super::path::FieldPath;
use std::ops::Range;

/// Most alternatives into which `or` is multiplied out, and most ranges for the values of `in`.
const MAX_BRANCHES: usize = 32;
const MAX_SPANS: usize = 1024;

/// What a list asks for.
#[derive(Debug, Clone)]
pub struct Selector {
    /// Its filter.
    pub query: Query,
    /// Its order.
    pub order: Order,
    /// The beginning of its ids.
    pub id_prefix: String,
}

/// The part of one index that a list needs.
#[derive(Debug)]
pub struct Plan {
    /// They may overlap, unless the plan is exact.
    pub spans: Vec<Span>,
    /// Whether they have one entry for each match, and no others.
    pub is_exact: bool,
}

/// A range of entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Never empty.
    pub entries: Range<Entry>,
    /// If the entries are in the order of the list: the length of what they have in common, and the number of the field
    /// that follows it. The id counts as a field after the last one.
    order: Option<(usize, usize)>,
}

impl Plan {
    /// None if the index neither narrows the list nor has its order. `after`: the end of the previous page.
    pub fn new(index: &Index, selector: &Selector, after: Option<&Rank>) -> Option<Self> {
        let branches = branches(&selector.query);
        let mut plan = Self { spans: Vec::new(), is_exact: branches.len() <= 1 && selector.id_prefix.is_empty() };
        for clauses in branches {
            let used = plan.add(index, selector, &clauses)?;
            plan.is_exact &= used == clauses.len();
        }
        if let Some(after) = after {
            plan.spans.iter_mut().for_each(|span| span.skip_to(index, &selector.order, after));
        }
        plan.spans.retain(|span| !span.entries.is_empty());
        plan.spans.sort_by(|a, b| a.entries.start.cmp(&b.entries.start));
        plan.spans.dedup();
        Some(plan)
    }

    /// Whether the first entries of each span are enough for the beginning of the list.
    pub fn is_ordered(&self) -> bool {
        self.spans.iter().all(|span| span.order.is_some())
    }

    /// Adds the spans of clauses that must all match. Returns how many of them the spans express exactly.
    fn add(
        &mut self,
        index: &Index,
        Selector { order, id_prefix, .. }: &Selector,
        clauses: &[&Query],
    ) -> Option<usize> {
        let mut heads = vec![Key::new()];
        let mut used = 0;
        for (column, field) in index.fields.iter().enumerate() {
            let values = clauses.iter().filter_map(|clause| values(clause, field, column == 0)).min_by_key(Vec::len);
            if let Some(values) = values.filter(|values| values.len() * heads.len() <= MAX_SPANS) {
                used += usize::from(values.iter().all(|value| value.len() < MAX_KEY_BYTES));
                heads = heads.iter().flat_map(|head| values.iter().map(|value| [&head[..], value].concat())).collect();
                continue;
            }
            let ranges = Vec::from_iter(clauses.iter().filter_map(|clause| match clause {
                Query::Range(path, keys) if path == field => Some(keys),
                _ => None,
            }));
            let is_ordered = order.field.as_ref() == Some(field) && !order.ignores_case;
            if column == 0 && ranges.is_empty() && !is_ordered {
                return None;
            }
            used += ranges.iter().filter(|keys| keys.start.len().max(keys.end.len()) < MAX_KEY_BYTES).count();
            let start = ranges.iter().map(|keys| cut(keys.start.clone())).max();
            let parts = match start.zip(ranges.iter().map(|keys| widened(&keys.end)).min()) {
                Some((start, end)) => vec![start..end],
                // Documents without the field come last in both directions.
                None => vec![key::present(), vec![MISSING]..vec![MISSING + 1]],
            };
            self.extend(&heads, &parts, is_ordered.then_some(column));
            return Some(used);
        }
        let ids = id_prefix.as_bytes().to_vec()..key::beyond(id_prefix.as_bytes());
        self.extend(&heads, &[ids], order.field.is_none().then_some(index.fields.len()));
        Some(used)
    }

    fn extend(&mut self, heads: &[Key], parts: &[Range<Key>], ordered_by: Option<usize>) {
        for (head, Range { start, end }) in heads.iter().flat_map(|head| parts.iter().map(move |part| (head, part))) {
            let entries = [&head[..], start].concat()..[&head[..], end].concat();
            self.spans.push(Span { entries, order: ordered_by.map(|column| (head.len(), column)) });
        }
    }
}

/// The end of a range in an index. Entries have keys that are cut to [`MAX_KEY_BYTES`], so a longer end must cover all
/// that begin like it.
fn widened(end: &Key) -> Key {
    if end.len() > MAX_KEY_BYTES { key::beyond(&end[..MAX_KEY_BYTES]) } else { end.clone() }
}

impl Span {
    /// The id in an entry, and a rank that its document does not come before.
    pub fn read<'a>(&self, index: &Index, order: &Order, entry: &'a [u8]) -> (&'a [u8], Rank) {
        let (lengths, id) = index.split(entry);
        let floor = match self.order {
            _ if order.field.is_none() => order.place(Key::new(), Some(id)),
            Some((at, column)) => {
                let key = &entry[at..at + usize::from(lengths[column])];
                order.place(key.to_vec(), is_followed_by_id(index, column, key).then_some(id))
            }
            None => Rank::default(),
        };
        (id, floor)
    }

    /// A rank that no document comes before whose entry is this one, or follows it in the direction of the list.
    pub fn rest(&self, index: &Index, order: &Order, entry: &[u8]) -> Rank {
        self.order.map(|_| self.read(index, order, entry).1).unwrap_or_default()
    }

    fn skip_to(&mut self, index: &Index, order: &Order, rank: &Rank) {
        let Some((at, column)) = self.order else { return };
        let Range { start, end } = &mut self.entries;
        let (key, id) = order.parts(rank);
        let id = if is_followed_by_id(index, column, &key) { id } else { Vec::new() };
        let has_missing = order.field.is_some() && start.get(at) == Some(&MISSING);
        let is_missing = key == [MISSING];
        let place = [&start[..at], &cut(key), &id].concat();
        match (order.is_descending, has_missing, is_missing) {
            (false, ..) => *start = place.max(start.clone()),
            (true, true, false) => {}
            (true, false, true) => end.clear(),
            (true, ..) => *end = key::beyond(&place).min(end.clone()),
        }
    }
}

/// Whether the entries with this key in `column` are in the order of their ids.
fn is_followed_by_id(index: &Index, column: usize, key: &[u8]) -> bool {
    column + 1 >= index.fields.len() && key.len() < MAX_KEY_BYTES
}

/// The keys, as the index has them, of which `field` must have one to match `clause`.
fn values(clause: &Query, field: &FieldPath, is_first: bool) -> Option<Vec<Key>> {
    let mut keys = match clause {
        Query::In(path, keys) if path == field => keys.iter().cloned().map(cut).collect(),
        Query::Contains(path, key) if path == field && is_first => vec![[&[ELEMENT], &cut(key.clone())[..]].concat()],
        _ => return None,
    };
    keys.dedup();
    Some(keys)
}

/// The query as alternatives, each with clauses that must all match.
fn branches(query: &Query) -> Vec<Vec<&Query>> {
    let all: Vec<Vec<&Query>> = match query {
        Query::In(_, keys) if keys.is_empty() => Vec::new(),
        Query::Or(clauses) => clauses.iter().flat_map(branches).collect(),
        Query::And(clauses) => clauses.iter().fold(vec![Vec::new()], |all, clause| {
            let own = Some(branches(clause)).filter(|own| own.len() * all.len() <= MAX_BRANCHES);
            let own = own.unwrap_or_else(|| vec![vec![clause]]);
            all.iter().flat_map(|before| own.iter().map(|own| [&before[..], own].concat())).collect()
        }),
        Query::In(..) | Query::Range(..) | Query::Contains(..) | Query::Not(_) => vec![vec![query]],
    };
    if all.len() <= MAX_BRANCHES { all } else { vec![vec![query]] }
}
