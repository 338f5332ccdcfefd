//! Turns the document that an application writes into leaves, by the merge rules of its collection.

use super::assemble::stored_value;
use super::convert::PlainList;
use super::counter::{self, Counter, Reset};
use super::edit::merges_by_element;
use super::leaves::{Leaf, Leaves};
use super::notes::Notes;
use super::{FullDoc, FullError, layout};
use crate::base::timestamp::Timestamp;
use crate::docs::Document;
use crate::docs::keyed;
use crate::docs::path::{self, ShapeError};
use crate::docs::rules::{Rule, RuleError, Rules};
use crate::docs::update::ElementEdit;
use crate::docs::value::{Map, Value};
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// How a document is written.
#[derive(Clone, Default)]
pub(crate) struct Encoding<'a> {
    pub(crate) rules: Rules,
    /// What this write adds to counters. The document has the sums already.
    pub(crate) increments: Option<&'a BTreeMap<String, i64>>,
    /// Whether the document is the text of a history that is lost here, and that other nodes may have.
    pub(crate) is_recovered: bool,
    /// A merge patch whose fields are written even if their values stay.
    pub(crate) asserted: Option<&'a Document>,
    /// An edit of an element, whose patch counts like `asserted` if that is set.
    pub(crate) element: Option<&'a ElementEdit>,
    /// Whether the write may use format 2.
    pub(crate) may_use_format_2: bool,
    /// That of the document's generation.
    pub(crate) recreated_after: Option<Timestamp>,
    /// Needed if the history may be compacted.
    pub(crate) write_times: Option<&'a WriteTimes>,
    /// Needed if plain lists are to become keyed ones.
    pub(crate) plain_lists: Option<&'a PlainLists>,
}

/// Reads from a whole history when each leaf was last written.
type WriteTimes = dyn Fn(&FullDoc) -> BTreeMap<String, Timestamp>;

/// Reads from a whole history what is known about the lists at some paths.
type PlainLists = dyn Fn(&FullDoc, Vec<String>) -> BTreeMap<String, PlainList>;

impl Encoding<'_> {
    /// Whether `document` is written in format 2. `had_format_2`: whether its history has that already.
    pub(crate) fn uses_format_2(&self, document: &Document, had_format_2: bool) -> bool {
        had_format_2 || self.may_use_format_2 && (self.rules.has_keys() || document.is_large())
    }
}

/// Values by the keys of their leaves.
type Wanted<'a> = BTreeMap<String, Cow<'a, Value>>;

/// The leaves that `doc` stores for `wanted`, in place of the `current` ones.
pub(super) fn leaves<'a>(
    wanted: &'a Document,
    current: &Leaves,
    encoding: &Encoding<'_>,
    doc: &FullDoc,
) -> Result<(Wanted<'a>, Reset), FullError> {
    let Encoding { rules, increments, is_recovered, .. } = encoding;
    let stored = |path: &str| current.get(path).and_then(Leaf::shown);
    let fields = if encoding.uses_format_2(wanted, doc.has_format_2) {
        owned(layout::leaves(wanted, current, rules)?)
    } else {
        match wanted.unpacked() {
            Cow::Borrowed(wanted) => flatten(wanted, current, rules)?,
            Cow::Owned(wanted) => {
                owned(flatten(&wanted, current, rules)?.into_iter().map(|(k, v)| (k, v.into_owned())))
            }
        }
    };
    let asserted = asserted_leaves(encoding, &fields);
    let mut counters = counter::find(current);
    let mut leaves = BTreeMap::new();
    let mut all = Reset::default();
    let notes = LazyCell::new(|| Notes::of(&doc.doc));
    let removed_count = |key: &str| notes.removed_count(&doc.doc, key);
    for (path, field) in fields {
        let value = &*field;
        let rule = rules.at(&path);
        if rule == Some(Rule::Set) && stored(&path) != Some(value) && has_duplicates(value) {
            return Err(RuleError::Duplicate(path).into());
        }
        let by = increments.and_then(|increments| increments.get(&path)).copied();
        let is_asserted = asserted.contains(&path);
        let counter = value.as_i64().and_then(|total| {
            let is_counter = rule == Some(Rule::Counter);
            let recovered = (*is_recovered && is_counter).then(|| Counter::recovered(total));
            if let Some(counter) = recovered.or_else(|| counters.remove(&path)) {
                return Some((counter, None, total));
            }
            let base = stored(&path).filter(|old| old.is_i64());
            if is_counter
                && base.is_none()
                && let Some((counter, time)) = Counter::before_removal(current, &path, removed_count)
            {
                return Some((counter, Some(time), total));
            }
            // A concurrent write may have a balance, which must lose with its base.
            let is_overwritten = is_counter && base.is_some_and(|old| old != value || is_asserted);
            (by.is_some() || is_overwritten).then(|| (Counter::without_shares(current, &path), None, total))
        });
        let Some((mut counter, removed, total)) = counter else {
            if is_asserted
                && (repeats_winner(stored(&path), value, rule.as_ref()) || doc.losers(current, &path, rules).is_some())
            {
                all.together.push(path.clone());
            }
            leaves.insert(path, field);
            continue;
        };
        let write = CounterWrite { path: &path, total, by, is_asserted, removed };
        let process = counter::process(doc.doc.get_actor(), encoding.recreated_after);
        let Reset { together, offsets, dated } =
            write.apply(&mut counter, &process).ok_or_else(|| RuleError::Overflow(path.clone()))?;
        all.together.extend(together);
        all.offsets.extend(offsets);
        all.dated.extend(dated);
        for (key, count) in counter.leaves(&path) {
            path::depth(&key).ok_or_else(|| ShapeError::too_long(&key))?;
            leaves.insert(key, Cow::Owned(count));
        }
    }
    Ok((leaves, all))
}

/// Whether `value` is the stored one, of a kind where the last write wins. A list that merges by its elements has no
/// winner, unless it hides another kind of value.
fn repeats_winner(stored: Option<&Value>, value: &Value, rule: Option<&Rule>) -> bool {
    stored == Some(value) && !merges_by_element(Some(value), rule)
}

fn owned<'a>(leaves: impl IntoIterator<Item = (String, Value)>) -> Wanted<'a> {
    leaves.into_iter().map(|(key, value)| (key, Cow::Owned(value))).collect()
}

/// The leaves of `wanted` in format 1.
fn flatten<'a>(wanted: &'a Document, current: &Leaves, rules: &Rules) -> Result<Wanted<'a>, ShapeError> {
    let leaves = path::leaves_with(wanted.members(), &|path: &str, object: &Value| {
        is_stored_whole(path, object, current, rules)
    })?;
    Ok(leaves.into_iter().map(|(key, value)| (key, Cow::Borrowed(value))).collect())
}

/// Whether `object` is stored as one leaf. An unchanged object keeps its form, whatever the rules are now: another form
/// would count as a write.
fn is_stored_whole(path: &str, object: &Value, current: &Leaves, rules: &Rules) -> bool {
    if current.get(path).and_then(Leaf::shown) == Some(object) {
        return true;
    }
    rules.at(path) == Some(Rule::Whole) && stored_value(current, path).as_ref() != Some(object)
}

/// Those of the `wanted` leaves that are written even if their values stay.
fn asserted_leaves(encoding: &Encoding<'_>, wanted: &Wanted<'_>) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    let Some(patch) = encoding.asserted else { return named };
    add_named("", patch.members(), wanted, &mut named);
    if let Some(ElementEdit { list, key, patch: Some(patch) }) = encoding.element {
        add_named(&(keyed::element_path(list, key) + keyed::CONTENT), patch.members(), wanted, &mut named);
    }
    named
}

/// Adds the leaves that a `patch` of the object at `parent` writes. A keyed list merges by its elements, and is none.
fn add_named(parent: &str, patch: &Map, wanted: &Wanted<'_>, named: &mut BTreeSet<String>) {
    if wanted.contains_key(parent) {
        named.insert(parent.to_owned());
        return;
    }
    for (name, member) in patch {
        let path = format!("{parent}/{}", path::escape(name));
        if wanted.contains_key(&path) {
            named.insert(path);
        } else if member.is_any_object()
            && let Value::Object(inner) = &*member.opened()
        {
            add_named(&path, inner, wanted, named);
        }
    }
}

/// What a write does to one counter.
struct CounterWrite<'a> {
    path: &'a str,
    total: i64,
    by: Option<i64>,
    is_asserted: bool,
    /// When the counter was removed, if this write creates it again.
    removed: Option<Timestamp>,
}

impl CounterWrite<'_> {
    /// None if the counter overflows.
    fn apply(&self, counter: &mut Counter, process: &str) -> Option<Reset> {
        let mut reset = Reset::default();
        if let Some(removed) = self.removed {
            // It starts at zero, as of its removal. So any value that a caller has set meanwhile wins.
            counter.set(self.path, 0)?;
            reset.dated.extend(counter.leaves(self.path).map(|(key, _)| (key, removed)));
        }
        if let Some(by) = self.by {
            counter.add(process, by)?;
            let own = counter.name_of(process);
            reset.dated.retain(|(key, _)| path::share(key).is_none_or(|(_, name)| name != own));
        }
        let is_created = self.removed.is_some() && self.by.is_none();
        if counter.total() != self.total || self.is_asserted || is_created {
            let Reset { together, offsets, .. } = counter.set(self.path, self.total)?;
            reset.dated.retain(|(key, _)| !together.contains(key) && offsets.iter().all(|(offset, _)| offset != key));
            reset.together = together;
            reset.offsets = offsets;
        }
        Some(reset)
    }
}

/// The fields that a patch removes although the document lacks them. Another node may have added them.
pub(super) fn absent_removals(patch: &Document, current: &Leaves, wanted: &Wanted<'_>) -> Vec<String> {
    let is_absent = |path: &str| path::subtree(current, path).all(|(_, leaf)| leaf.value.is_none());
    let named = path::leaves(patch.members()).unwrap_or_default().into_iter();
    let removed = named.filter(|(path, value)| value.is_null() && is_absent(path) && !is_in_one_value(path, wanted));
    removed.map(|(path, _)| path).filter(|path| path::subtree(wanted, path).next().is_none()).collect()
}

/// Whether `path` is inside a leaf that is written as one value. An empty object is no such leaf.
fn is_in_one_value(path: &str, wanted: &Wanted<'_>) -> bool {
    let around = [""].into_iter().chain(path::parents(path));
    around.filter_map(|parent| wanted.get(parent)).any(|value| value.as_object() != Some(&Map::new()))
}

fn has_duplicates(value: &Value) -> bool {
    value.opened().as_array().is_some_and(|items| items.iter().collect::<HashSet<_>>().len() < items.len())
}
