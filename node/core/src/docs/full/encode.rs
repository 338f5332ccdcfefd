//! Turns the document that an application writes into leaves, by the merge rules of its collection, and back.

use super::counter::{self, Counter, Reset};
use super::edit::merges_by_element;
use super::leaves::{Leaf, Leaves};
use super::{FullDoc, FullError};
use crate::docs::Document;
use crate::docs::path::{self, ShapeError};
use crate::docs::rules::{Rule, RuleError, Rules};
use crate::timestamp::Timestamp;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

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
    /// That of the document's generation.
    pub(crate) recreated_after: Option<Timestamp>,
    /// Needed if the history may be compacted.
    pub(crate) write_times: Option<&'a WriteTimes>,
}

/// Reads from a whole history when each leaf was last written.
type WriteTimes = dyn Fn(&FullDoc) -> BTreeMap<String, Timestamp>;

/// Values by the keys of their leaves.
type Wanted<'a> = BTreeMap<String, Cow<'a, Value>>;

/// The leaves that `doc` stores for `wanted`, in place of the `current` ones.
pub(super) fn leaves<'a>(
    wanted: &'a Document,
    current: &Leaves,
    encoding: &Encoding<'_>,
    doc: &FullDoc,
) -> Result<(Wanted<'a>, Reset), FullError> {
    let Encoding { rules, increments, is_recovered, asserted, .. } = encoding;
    let stored = |path: &str| current.get(path).and_then(Leaf::shown);
    let before = (!rules.is_empty()).then(|| Value::Object(to_document(current.clone()).into_map()));
    // An unchanged object keeps its form, whatever the rules are now: another form would count as a write.
    let is_whole = |path: &str, object: &Value| {
        let is_changed = || before.as_ref().and_then(|before| before.pointer(path)) != Some(object);
        stored(path) == Some(object) || (rules.at(path) == Some(Rule::Whole) && is_changed())
    };
    let (mut counters, mut leaves, mut all) = (counter::find(current), BTreeMap::new(), Reset::default());
    for (path, value) in path::leaves_with(wanted.as_map(), &is_whole)? {
        let rule = rules.at(&path);
        if rule == Some(Rule::Set) && stored(&path) != Some(value) && has_duplicates(value) {
            return Err(RuleError::Duplicate(path).into());
        }
        let by = increments.and_then(|increments| increments.get(&path)).copied();
        let is_asserted = asserted.is_some_and(|patch| patch.names(&path));
        let counter = value.as_i64().and_then(|total| {
            let is_counter = rule == Some(Rule::Counter);
            let recovered = (*is_recovered && is_counter).then(|| Counter::recovered(total));
            if let Some(counter) = recovered.or_else(|| counters.remove(&path)) {
                return Some((counter, None, total));
            }
            let base = stored(&path).filter(|old| old.is_i64());
            if is_counter
                && base.is_none()
                && let Some((counter, time)) = Counter::before_removal(current, &path, |key| doc.removed_count(key))
            {
                return Some((counter, Some(time), total));
            }
            // A concurrent write may have a balance, which must lose with its base.
            let is_overwritten = is_counter && base.is_some_and(|old| old != value || is_asserted);
            (by.is_some() || is_overwritten).then(|| (Counter::without_shares(current, &path), None, total))
        });
        let Some((mut counter, removed, total)) = counter else {
            // A list that merges by its elements has no winner, unless it hides another kind of value.
            let is_repeated = || stored(&path) == Some(value) && !merges_by_element(Some(value), rule);
            if is_asserted && (is_repeated() || doc.losers(current, &path, rules).is_some()) {
                all.together.push(path.clone());
            }
            leaves.insert(path, Cow::Borrowed(value));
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
    let is_in_one_value = |path: &str| {
        path::parents(path).filter_map(|parent| wanted.get(parent)).any(|value| value.as_object() != Some(&Map::new()))
    };
    let named = path::leaves(patch.as_map()).unwrap_or_default().into_iter();
    let removed = named.filter(|(path, value)| value.is_null() && is_absent(path) && !is_in_one_value(path));
    removed.map(|(path, _)| path).filter(|path| path::subtree(wanted, path).next().is_none()).collect()
}

/// The object that readers see of these leaves.
pub(super) fn to_document(mut leaves: Leaves) -> Document {
    for (path, counter) in counter::find(&leaves) {
        leaves.insert(path, Leaf { value: Some(counter.total().into()), contested: false });
    }
    let mut root = Map::new();
    for (key, leaf) in leaves {
        if let Some(value) = leaf.value.filter(|value| !value.is_i64() || path::share(&key).is_none()) {
            path::insert(&mut root, &key, value);
        }
    }
    Document::from_map(root)
}

fn has_duplicates(value: &Value) -> bool {
    value.as_array().is_some_and(|items| items.iter().collect::<HashSet<_>>().len() < items.len())
}
