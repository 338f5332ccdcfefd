//! Rebases changes onto a snapshot.
//!
//! The actor of a rebased change is a hash of its content, so every node that rebases a change gets the same one, and a
//! second one has no effect. It keeps the timestamp of the original.

use super::super::full::leaves::{self, Leaf, Write};
use super::super::full::{FullError, commit_options, from_change_time, packing, rewrite_leaf, write_leaf};
use super::super::list_diff::needs_long_diff;
use super::Timestamp;
use super::leaf_timestamps::{Touch, TouchFinder};
use super::summary::Summary;
use crate::docs::value::Value;
use crate::docs::value_column;
use automerge::{ActorId, Automerge, AutomergeError, Change, ChangeHash, ReadDoc as _};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Leaves to write, or to remove if they have no value. A list is written as a whole, or only where it differs.
type Difference = BTreeMap<String, (Touch, Option<Value>)>;

/// Rebases every change of `doc` that the snapshot at `frontier` does not contain, and adds it to `compacted`. That
/// document contains only the snapshot at first.
pub(super) fn rebase_changes(
    doc: &Automerge,
    frontier: &[ChangeHash],
    compacted: &mut Automerge,
    snapshot: ChangeHash,
) -> Result<(), FullError> {
    let late: BTreeSet<ChangeHash> = doc.get_changes_meta(frontier).iter().map(|change| change.hash).collect();
    if late.is_empty() {
        return Ok(());
    }
    value_column::divide_whole(compacted).map_err(FullError::edit)?;
    let mut rebased: BTreeMap<ChangeHash, Vec<ChangeHash>> = BTreeMap::new();
    let mut finder = TouchFinder::default();
    let mut lists = ListCache::default();
    let mut hidden = BTreeSet::new();
    for change in doc.get_changes(&[]) {
        let touched = finder.find(&change);
        if !late.contains(&change.hash()) {
            continue;
        }
        let difference = effect(doc, &change, &touched, frontier, &mut lists);
        hidden.extend(touched.into_keys().filter(|key| !difference.contains_key(key)));
        let mut deps: Vec<ChangeHash> =
            change.deps().iter().filter_map(|dep| rebased.get(dep)).flatten().copied().collect();
        deps.sort_unstable();
        deps.dedup();
        if deps.is_empty() {
            deps.push(snapshot);
        }
        let rebased_change = add(compacted, &deps, from_change_time(change.timestamp()), &difference)?;
        rebased.insert(change.hash(), rebased_change.map_or(deps, |rebased_change| vec![rebased_change]));
    }
    add_on_top(compacted, uncovered_writes(doc, compacted, hidden))
}

/// The writes of `hidden` leaves that `doc` shows and `compacted` lacks. A correction can be hidden by a concurrent write
/// that another correction overwrites, and the other way round. Neither has an effect by itself, but together they have.
fn uncovered_writes(
    doc: &Automerge,
    compacted: &Automerge,
    hidden: BTreeSet<String>,
) -> BTreeMap<Timestamp, Difference> {
    let heads = doc.get_heads();
    let mut uncovered: BTreeMap<Timestamp, Difference> = BTreeMap::new();
    for key in hidden {
        let Some(Write { timestamp, value, .. }) = leaves::writes(doc, &key, &heads).pop() else { continue };
        let shown = leaves::read_one(compacted, &key, None).and_then(|leaf| leaf.value);
        // The elements of a list may only have another order.
        let are_lists = [&value, &shown].iter().all(|value| value.as_ref().is_some_and(Value::is_array));
        if value != shown && !are_lists {
            uncovered.entry(timestamp).or_default().insert(key, (Touch::Whole, value));
        }
    }
    uncovered
}

/// Adds one change for each timestamp.
fn add_on_top(compacted: &mut Automerge, differences: BTreeMap<Timestamp, Difference>) -> Result<(), FullError> {
    for (timestamp, difference) in differences {
        let heads = compacted.get_heads();
        add(compacted, &heads, timestamp, &difference)?;
    }
    Ok(())
}

/// The difference that `change` makes to a document with its dependencies and everything up to `frontier`. Includes
/// leaves that it wrote without changing their value, because that write has a later timestamp. `touched`: all leaves
/// that it wrote.
fn effect(
    doc: &Automerge,
    change: &Change,
    touched: &BTreeMap<String, Touch>,
    frontier: &[ChangeHash],
    lists: &mut ListCache,
) -> Difference {
    let before = union(frontier, change.deps());
    let after = union(frontier, &[change.hash()]);
    let mut difference = Difference::default();
    for (key, &touch) in touched {
        let Some((leaf, written_by)) = leaves::read_one_with_change(doc, key, &after) else { continue };
        let has_effect = match touch {
            // If another write is visible, that one is later.
            Touch::Whole => written_by == Some(change.hash()),
            Touch::Within => lists.at(doc, key, &before).is_none_or(|before| before.value != leaf.value),
        };
        if touch == Touch::Within {
            lists.keep(key, &after, &leaf);
        }
        if has_effect {
            difference.insert(key.clone(), (touch, leaf.value));
        }
    }
    difference
}

/// The last read state of each list. Long lists are mostly edited repeatedly, each time on top of the previous edit.
#[derive(Default)]
struct ListCache(BTreeMap<String, (Vec<ChangeHash>, Leaf)>);

impl ListCache {
    fn at(&self, doc: &Automerge, key: &str, heads: &[ChangeHash]) -> Option<Leaf> {
        match self.0.get(key) {
            Some((known, leaf)) if known == heads => Some(leaf.clone()),
            Some(_) | None => leaves::read_one(doc, key, Some(heads)),
        }
    }

    fn keep(&mut self, key: &str, heads: &[ChangeHash], leaf: &Leaf) {
        self.0.insert(key.to_owned(), (heads.to_vec(), leaf.clone()));
    }
}

/// Adds the leaves of `ours` that are newer than in `theirs` to `compacted`, as one change for each timestamp. Skips the
/// lists that a correction will merge: written whole, they would seem to remove the elements that only `theirs` has.
pub(super) fn rebase_leaves(
    ours: &Summary,
    theirs: &Summary,
    is_merged_later: impl Fn(&str) -> bool,
    compacted: &mut Automerge,
) -> Result<(), FullError> {
    let mut newer: BTreeMap<Timestamp, Difference> = BTreeMap::new();
    for ((key, value), timestamp) in ours.values.iter().zip(ours.written.values()) {
        // Includes removals of leaves that the higher generation does not know: another node may still bring the leaf.
        let is_newer = theirs.written.get(key).is_none_or(|theirs| timestamp > theirs);
        if is_newer && !ours.shares_numbers(theirs, key) && !is_merged_later(key) {
            newer.entry(*timestamp).or_default().insert(key.clone(), (Touch::Whole, value.clone()));
        }
    }
    if !newer.is_empty() {
        value_column::divide_whole(compacted).map_err(FullError::edit)?;
    }
    add_on_top(compacted, newer)
}

/// The union of both, without duplicates. Some may still be ancestors of others.
fn union(frontier: &[ChangeHash], heads: &[ChangeHash]) -> Vec<ChangeHash> {
    let mut both = [frontier, heads].concat();
    both.sort_unstable();
    both.dedup();
    both
}

/// Adds `difference` as a change on top of `deps`; none if there is nothing to write.
fn add(
    compacted: &mut Automerge,
    deps: &[ChangeHash],
    timestamp: Timestamp,
    difference: &Difference,
) -> Result<Option<ChangeHash>, FullError> {
    if difference.is_empty() {
        return Ok(None);
    }
    let mut heads = compacted.get_heads();
    heads.sort_unstable();
    if heads == deps {
        return write(compacted, timestamp, difference).map_err(FullError::edit);
    }
    let mut fork = compacted.fork_at(deps).map_err(FullError::edit)?;
    let bytes = value_column::divide_whole(&mut fork).map_err(FullError::edit)?;
    let rebased_change = write(&mut fork, timestamp, difference).map_err(FullError::edit)?;
    let change = rebased_change.and_then(|rebased_change| fork.get_change_by_hash(&rebased_change));
    // Another change may have the same rebased form.
    let fresh = change.filter(|change| compacted.get_change_meta_by_hash(&change.hash()).is_none());
    value_column::apply(compacted, bytes, Vec::from_iter(fresh)).map_err(FullError::edit)?;
    Ok(rebased_change)
}

fn write(
    doc: &mut Automerge,
    timestamp: Timestamp,
    difference: &Difference,
) -> Result<Option<ChangeHash>, AutomergeError> {
    let mut heads = doc.get_heads();
    heads.sort_unstable();
    let edited_lists: Vec<Option<Leaf>> =
        difference.iter().map(|(key, (touch, _))| edited_list(doc, key, touch)).collect();
    let has_long_diff = difference.values().zip(&edited_lists).any(|((_, new), old)| {
        match (old.as_ref().and_then(|old| old.value.as_ref()), new) {
            (Some(Value::Array(old)), Some(Value::Array(new))) => needs_long_diff(old, new),
            _ => false,
        }
    });
    let mapping = if has_long_diff { LONG_DIFF_MAPPING } else { MAPPING };
    doc.set_actor(actor(mapping, &heads, timestamp, difference));
    let mut writing = doc.transaction();
    for ((key, (_, value)), edited_list) in difference.iter().zip(&edited_lists) {
        match edited_list {
            Some(list) => write_leaf(&mut writing, key, Some(list), value.as_ref())?,
            None => rewrite_leaf(&mut writing, key, value.as_ref())?,
        }
    }
    Ok(writing.commit_with(commit_options(timestamp)).0)
}

/// The list that a change edits in place. A leaf that is replaced whole needs no earlier value.
fn edited_list(doc: &Automerge, key: &str, touch: &Touch) -> Option<Leaf> {
    match touch {
        Touch::Within => leaves::read_one(doc, key, None),
        Touch::Whole => None,
    }
}

/// Version of the mapping from differences to operations. Another mapping makes another change, which needs another
/// actor.
const MAPPING: u8 = 2;

/// That of differences for which releases up to `753cf511` make other operations. All others keep the earlier mapping,
/// because two changes for one difference insert its elements twice.
const LONG_DIFF_MAPPING: u8 = 3;

/// A hash of everything that determines the change.
fn actor(mapping: u8, deps: &[ChangeHash], timestamp: Timestamp, difference: &Difference) -> ActorId {
    let mut hash = Sha256::new();
    hash.update([mapping]);
    deps.iter().for_each(|dep| hash.update(dep.0));
    hash.update(timestamp.0.to_be_bytes());
    for (key, (touch, value)) in difference {
        hash.update([*touch as u8]);
        hash.update(packing(value.as_ref()));
        let value = value.as_ref().map_or_else(|| "-".to_owned(), Value::to_json);
        hash.update((key.len() as u64).to_be_bytes());
        hash.update(key);
        hash.update((value.len() as u64).to_be_bytes());
        hash.update(value);
    }
    ActorId::from(&hash.finalize()[..16])
}
