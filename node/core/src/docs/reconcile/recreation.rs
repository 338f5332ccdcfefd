//! Corrects the merge of a document that one side has created again, while the other went on with the old one.

use crate::base::timestamp::Timestamp;
use crate::docs::compaction::Summary;
use crate::docs::full::leaves::{self, Values};
use crate::docs::full::{Applied, Corrections, FullDoc, FullError, catch_panic, counter, from_change_time};
use crate::docs::generation::Generation;
use crate::docs::path;
use crate::docs::value::{Map, Value};
use automerge::{Automerge, ChangeHash, ChangeMetadata, ROOT, ReadDoc as _};
use std::collections::btree_map::{BTreeMap, Entry};

/// The change that removed the fields of an expired document, although another side had kept it alive.
struct LostExpiry {
    timestamp: Timestamp,
    /// The heads of everything but that change, and what builds on it.
    without: Vec<ChangeHash>,
}

/// Brings back the fields that an expiry has removed on one side, if the document has lived on at the other. The
/// sides are the heads that `doc` had before, and those of the changes that were just `applied`. `outlives`: whether the
/// document has lived on here after that expiry. Returns whether there was a correction.
///
/// # Errors
/// [`FullError`] for an inconsistent history. The document must not be used any more.
pub(crate) fn undo_lost_expiries(
    doc: &mut FullDoc,
    [before, theirs]: [&[ChangeHash]; 2],
    outlives: impl Fn(Timestamp) -> bool,
    applied: &mut Applied,
) -> Result<bool, FullError> {
    let corrections = catch_panic(|| {
        let history = &*doc.doc;
        let received = history.get_changes_meta(before);
        let newest = received.iter().map(|change| from_change_time(change.timestamp)).max().unwrap_or_default();
        let mut lost = expiries(&received, before, outlives);
        lost.extend(expiries(&history.get_changes_meta(theirs), theirs, |expiry| expiry < newest));
        Ok(if lost.is_empty() { Corrections::new() } else { restored(history, &lost) })
    })?;
    doc.correct(corrections, applied)
}

/// The same for a `higher` generation that has the expiry, and the `lower` one in which the document has lived on.
///
/// # Errors
/// [`FullError`] for an inconsistent history. `higher` must not be used any more.
pub(crate) fn undo_compacted_expiries(
    (lower, from): (&FullDoc, Generation),
    (higher, to): (&mut FullDoc, Generation),
    outlives: impl Fn(Timestamp) -> bool,
) -> Result<bool, FullError> {
    let corrections = catch_panic(|| {
        let survivor = Summary::of(&lower.doc, from);
        let mut merged = Summary::of(&higher.doc, to);
        merged.restore_markers(&survivor);
        let mut corrections = Corrections::new();
        for (key, expiry) in merged.written.iter().filter(|(_, written)| outlives(**written)) {
            // If the lower generation has that write too, the expiry is an old one of both.
            if survivor.written.get(key) != Some(expiry) {
                let earlier = survivor.values.get(key).cloned().flatten();
                corrections.extend(restoration(&merged.values, key, *expiry, earlier));
            }
        }
        Ok(corrections)
    })?;
    higher.correct(corrections, &mut Applied::default())
}

/// The expiries among `changes` that the side with `heads` has outlived. Of those with one timestamp, the first counts.
fn expiries(
    changes: &[ChangeMetadata<'_>],
    heads: &[ChangeHash],
    is_outlived: impl Fn(Timestamp) -> bool,
) -> Vec<LostExpiry> {
    let mut lost = Vec::new();
    for change in changes {
        let timestamp = from_change_time(change.timestamp);
        if timestamp.is_expiry() && is_outlived(timestamp) {
            lost.push(LostExpiry { timestamp, without: [&change.deps[..], heads].concat() });
        }
    }
    lost
}

/// The leaves that nobody has written since a lost expiry, as they would be without it.
fn restored(history: &Automerge, lost: &[LostExpiry]) -> Corrections {
    let heads = history.get_heads();
    let merged = leaves::values(history, None);
    let mut corrections = Corrections::new();
    for key in merged.keys() {
        let written = leaves::writes(history, key, &heads).pop().map(|write| write.timestamp);
        let Some(expiry) = lost.iter().find(|expiry| Some(expiry.timestamp) == written) else { continue };
        let earlier = leaves::read_one(history, key, Some(&expiry.without)).and_then(|leaf| leaf.value);
        corrections.extend(restoration(&merged, key, expiry.timestamp, earlier));
    }
    corrections
}

/// The correction that gives the leaf `key` the `earlier` value, which it had before this `expiry`.
fn restoration(
    merged: &Values,
    key: &str,
    expiry: Timestamp,
    earlier: Option<Value>,
) -> Option<(String, (Timestamp, Option<Value>))> {
    let is_needed = merged.get(key) != Some(&earlier) && (earlier.is_none() || !has_other_shape(merged, key));
    // Just after the removal, so that this also wins where histories are compared by their timestamps.
    is_needed.then(|| (key.to_owned(), (expiry.next(), earlier)))
}

/// Whether the new document has an object in place of the leaf `key`, or a plain value in place of an object around it.
fn has_other_shape(merged: &Values, key: &str) -> bool {
    let is_plain = |path: &str| {
        let value = merged.get(path).and_then(Option::as_ref);
        value.is_some_and(|value| !value.as_object().is_some_and(Map::is_empty))
    };
    let has_members = path::inside(merged, key).any(|(inner, value)| value.is_some() && path::share(inner).is_none());
    has_members || path::parents(key).any(is_plain)
}

/// One of two generations that were merged.
#[derive(Clone, Copy)]
struct Side<'a> {
    doc: &'a FullDoc,
    generation: Generation,
    /// Its heads and leaves before the merge.
    heads: &'a [ChangeHash],
    values: &'a Values,
}

impl Side<'_> {
    fn summary(self) -> Result<Summary, FullError> {
        Summary::at(&self.doc.doc, self.generation, self.heads)
    }

    /// Its leaves at `time`, as far as the history shows them. A share that a snapshot has from a later time is left
    /// out: its later increments must count, and look like the earlier ones.
    fn values_at(self, time: Timestamp) -> Result<Values, FullError> {
        let Summary { mut values, written, .. } =
            Summary::at(&self.doc.doc, self.generation, &self.doc.heads_at(time)?)?;
        values.retain(|key, _| written.get(key).is_some_and(|written| *written <= time));
        Ok(values)
    }
}

/// The path of a counter, and the leaves of one of its shares and of the offset that cancels it.
struct Share<'a> {
    counter: &'a str,
    key: &'a String,
    offset: String,
}

/// Cancels the counts from before a removal, in the counters that one side has created again without knowing them.
/// `lower` was carried over to `higher`, which had these `heads` and the leaves `before`.
pub(super) fn cancel_old_counts(
    (lower, from): (&FullDoc, Generation),
    (higher, to): (&FullDoc, Generation),
    (heads, before): (&[ChangeHash], &Values),
) -> Result<Corrections, FullError> {
    // A shortcut: most documents have no counter.
    if !higher.doc.keys(ROOT).any(|key| path::share(&key).is_some()) {
        return Ok(Corrections::new());
    }
    let merged = &leaves::values(&higher.doc, None);
    let lower = Side { doc: lower, generation: from, heads: &lower.heads(), values: &leaves::values(&lower.doc, None) };
    let higher = Side { doc: higher, generation: to, heads, values: before };
    let mut corrections = cancel_removed_shares(lower, higher, merged)?;
    corrections.extend(cancel_removed_shares(higher, lower, merged)?);
    if let Some(deleted) = higher.generation.recreated_after
        && Some(deleted) > lower.generation.recreated_after
        && !deleted.is_expiry()
    {
        corrections.extend(cancel_deleted_counts(lower, deleted, higher, merged)?);
    }
    Ok(corrections)
}

/// For a counter whose removal the `new` side had compacted, so that only the markers of its shares were left.
fn cancel_removed_shares(old: Side<'_>, new: Side<'_>, merged: &Values) -> Result<Corrections, FullError> {
    let mut returned = Vec::new();
    for (key, _) in new.values.iter().filter(|(key, value)| value.is_none() && count(merged, key).is_some()) {
        let Some((path, name)) = path::share(key).filter(|(_, name)| counter::is_counted(name)) else { continue };
        let offset = counter::offset_key(path, name);
        if has_counter(new.values, path) && count(new.values, path) == count(merged, path) {
            returned.push(Share { counter: path, key, offset });
        }
    }
    let mut corrections = Corrections::new();
    if returned.is_empty() {
        return Ok(corrections);
    }
    let written = new.summary()?.written;
    let of_old = old.summary()?;
    let mut at_removals = BTreeMap::new();
    for Share { counter, key, offset } in returned {
        let Some(removed) = written.get(key).copied() else { continue };
        if may_know_removal(&of_old, new.values, counter, removed) {
            // Then the process may have begun its share again at zero.
            continue;
        }
        let at_removal = match at_removals.entry(removed) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(old.values_at(removed)?),
        };
        let wanted = count(at_removal, key).and_then(i64::checked_neg);
        if wanted.is_some() && count(merged, &offset).is_none() {
            // Just after the removal, which may have left a marker for the offset too.
            corrections.insert(offset, (removed.next(), wanted.map(Value::from)));
        }
    }
    Ok(corrections)
}

/// Whether the `old` side has a write of the counter at `path` from after it was `removed`, other than increments of
/// shares that the `new` side lacks.
fn may_know_removal(old: &Summary, new: &Values, path: &str, removed: Timestamp) -> bool {
    path::subtree(&old.values, path).any(|(key, value)| {
        let is_increment = value.is_some() && path::share(key).is_some_and(|(_, name)| counter::is_counted(name));
        let is_later = old.written.get(key).is_some_and(|written| *written >= removed);
        is_later && (!is_increment || count(new, key).is_some())
    })
}

/// For the counters that the `old` document had when it was `deleted`, and that the `new` one has too.
fn cancel_deleted_counts(
    old: Side<'_>,
    deleted: Timestamp,
    new: Side<'_>,
    merged: &Values,
) -> Result<Corrections, FullError> {
    let mut corrections = Corrections::new();
    let at_delete = old.values_at(deleted)?;
    let new = &without_outdated_shares(new, deleted, &at_delete, merged)?;
    for key in at_delete.keys().filter(|key| !new.contains_key(*key)) {
        match path::share(key) {
            Some((path, _)) if !starts_anew(path, &at_delete, new, merged) => {}
            Some((path, name)) if counter::is_counted(name) => {
                let offset = count(&at_delete, key).and_then(i64::checked_neg);
                corrections.insert(counter::offset_key(path, name), (deleted, offset.map(Value::from)));
            }
            Some(_) => drop(corrections.entry(key.clone()).or_insert((deleted, None))),
            // An increment has created the new counter, so it has no base that beats the old one.
            None if count(&at_delete, key).is_some() && starts_anew(key, &at_delete, new, merged) => {
                corrections.insert(key.clone(), (deleted, Some(0.into())));
            }
            None => {}
        }
    }
    corrections.retain(|key, (_, value)| !new.contains_key(key) && merged.get(key).cloned().flatten() != *value);
    Ok(corrections)
}

/// Whether the counter at `path` restarts in the `new` document. Otherwise a write has set the counter in the old
/// document since the delete, and has overwritten its increments.
fn starts_anew(path: &str, at_delete: &Values, new: &Values, merged: &Values) -> bool {
    match count(new, path) {
        Some(base) => count(merged, path) == Some(base),
        None => has_counter(new, path) && count(merged, path) == count(at_delete, path),
    }
}

/// The leaves of the `new` side, without the old shares that a third node has brought before it had all their increments
/// up to the delete. Their offsets cancel too little.
fn without_outdated_shares(
    new: Side<'_>,
    deleted: Timestamp,
    at_delete: &Values,
    merged: &Values,
) -> Result<Values, FullError> {
    let mut values = new.values.clone();
    let mut replaced = Vec::new();
    for key in at_delete.keys().filter(|key| values.contains_key(*key) && count(&values, key) != count(merged, key)) {
        if let Some((counter, name)) = path::share(key).filter(|(_, name)| counter::is_counted(name)) {
            replaced.push(Share { counter, key, offset: counter::offset_key(counter, name) });
        }
    }
    if replaced.is_empty() {
        return Ok(values);
    }
    let written = new.summary()?.written;
    for Share { key, offset, .. } in replaced {
        // Only an offset with the timestamp of the delete is a correction. Others are of a write that set the counter.
        if written.get(key).is_some_and(|written| *written < deleted) && written.get(&offset) == Some(&deleted) {
            values.remove(key);
            values.remove(&offset);
        }
    }
    Ok(values)
}

/// The integer in the leaf `key`.
fn count(values: &Values, key: &str) -> Option<i64> {
    values.get(key)?.as_ref()?.as_i64()
}

/// Whether the counter at `path` has a base or a share.
fn has_counter(values: &Values, path: &str) -> bool {
    let is_share = |key: &str| path::share(key).is_some_and(|(counter, _)| counter == path);
    count(values, path).is_some() || path::inside(values, path).any(|(key, value)| value.is_some() && is_share(key))
}
