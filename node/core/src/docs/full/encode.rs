//! Turns the document that an application writes into leaves, by the merge rules of its collection, and back.

use super::counter::{self, Counter, Reset};
use super::leaves::{Leaf, Leaves};
use super::{FullDoc, FullError};
use crate::docs::Document;
use crate::docs::path::{self, ShapeError};
use crate::docs::rules::{Rule, RuleError, Rules};
use crate::timestamp::Timestamp;
use automerge::ActorId;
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
    /// The counters that it sets even if their values stay.
    pub(crate) sets: Sets<'a>,
    /// Needed if the history may be compacted.
    pub(crate) write_times: Option<&'a WriteTimes>,
}

/// Reads from a whole history when each leaf was last written.
type WriteTimes = dyn Fn(&FullDoc) -> BTreeMap<String, Timestamp>;

/// Whether a write means to set a counter to the value that it has.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Sets<'a> {
    #[default]
    Never,
    /// A put that changes another field only repeats the counter that it has read.
    IfUnchanged,
    IfNamedBy(&'a Document),
}

/// Values by the keys of their leaves.
type Wanted<'a> = BTreeMap<String, Cow<'a, Value>>;

/// The leaves that `actor` stores for `wanted`, in place of the `current` ones.
pub(super) fn leaves<'a>(
    wanted: &'a Document,
    current: &Leaves,
    encoding: &Encoding<'_>,
    actor: &ActorId,
) -> Result<(Wanted<'a>, Reset), FullError> {
    let Encoding { rules, increments, is_recovered, sets, .. } = encoding;
    let stored = |path: &str| current.get(path).and_then(Leaf::shown);
    let before = (!rules.is_empty()).then(|| Value::Object(to_document(current.clone()).into_map()));
    // An unchanged object keeps its form, whatever the rules are now: another form would count as a write.
    let is_whole = |path: &str, object: &Value| {
        let is_changed = || before.as_ref().and_then(|before| before.pointer(path)) != Some(object);
        stored(path) == Some(object) || (rules.at(path) == Some(Rule::Whole) && is_changed())
    };
    let is_set = |path: &str| match sets {
        Sets::Never => false,
        Sets::IfUnchanged => before.as_ref().and_then(Value::as_object) == Some(wanted.as_map()),
        Sets::IfNamedBy(patch) => patch.names(path),
    };
    let (mut counters, mut leaves, mut all) = (counter::find(current), BTreeMap::new(), Reset::default());
    for (path, value) in path::leaves_with(wanted.as_map(), &is_whole)? {
        let rule = rules.at(&path);
        if rule == Some(Rule::Set) && stored(&path) != Some(value) && has_duplicates(value) {
            return Err(RuleError::Duplicate(path).into());
        }
        let by = increments.and_then(|increments| increments.get(&path));
        let counter = value.as_i64().and_then(|total| {
            let recovered = (*is_recovered && rule == Some(Rule::Counter)).then(|| Counter::recovered(total));
            // A concurrent write may have a balance, which must lose with its base.
            let is_overwritten =
                rule == Some(Rule::Counter) && stored(&path).is_some_and(|old| old.is_i64() && old != value);
            let first = || (by.is_some() || is_overwritten).then(|| Counter::without_shares(current, &path));
            Some((recovered.or_else(|| counters.remove(&path)).or_else(first)?, total))
        });
        let Some((mut counter, total)) = counter else {
            leaves.insert(path, Cow::Borrowed(value));
            continue;
        };
        let overflow = || RuleError::Overflow(path.clone());
        by.map_or(Some(()), |by| counter.add(actor, *by)).ok_or_else(overflow)?;
        if counter.total() != total || counter.has_increments() && is_set(&path) {
            let Reset { together, offsets } = counter.set(&path, total).ok_or_else(overflow)?;
            all.together.extend(together);
            all.offsets.extend(offsets);
        }
        for (key, count) in counter.leaves(&path) {
            path::depth(&key).ok_or_else(|| ShapeError::too_long(&key))?;
            leaves.insert(key, Cow::Owned(count));
        }
    }
    Ok((leaves, all))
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
