//! Corrects the merge of a document that one side has created again, while the other went on with the old one.

use crate::docs::compaction::Summary;
use crate::docs::full::leaves::{self, Values};
use crate::docs::full::{Applied, Corrections, FullDoc, FullError, catch_panic, counter, from_change_time};
use crate::docs::generation::Generation;
use crate::docs::path;
use crate::timestamp::Timestamp;
use automerge::{Automerge, ChangeHash, ChangeMetadata};
use serde_json::{Map, Value};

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
    let lost = |change: &ChangeMetadata<'_>| {
        let timestamp = from_change_time(change.timestamp);
        (timestamp.is_expiry() && is_outlived(timestamp))
            .then(|| LostExpiry { timestamp, without: [&change.deps[..], heads].concat() })
    };
    changes.iter().filter_map(lost).collect()
}

/// The leaves that nobody has written since a lost expiry, as they would be without it.
fn restored(history: &Automerge, lost: &[LostExpiry]) -> Corrections {
    let (heads, merged) = (history.get_heads(), leaves::values(history, None));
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

/// Cancels the increments that the `old` document had when it was `deleted`, in the counters that the `new` one has set.
/// `merged` has the leaves of both.
pub(super) fn cancel_old_increments(
    old: &FullDoc,
    deleted: Timestamp,
    new: &Values,
    merged: &Values,
) -> Result<Corrections, FullError> {
    let mut corrections = Corrections::new();
    let at_delete = leaves::values(&old.doc, Some(&old.heads_at(deleted)?));
    for (key, count) in &at_delete {
        let Some((path, name)) = path::share(key).filter(|_| !new.contains_key(key)) else { continue };
        let base = new.get(path).filter(|base| base.as_ref().is_some_and(Value::is_i64));
        if base.is_none() || base != merged.get(path) {
            continue;
        }
        if counter::is_counted(name) {
            let offset = count.as_ref().and_then(Value::as_i64).and_then(i64::checked_neg);
            corrections.insert(counter::offset_key(path, name), (deleted, offset.map(Value::from)));
        } else {
            corrections.entry(key.clone()).or_insert((deleted, None));
        }
    }
    corrections.retain(|key, (_, value)| !new.contains_key(key) && merged.get(key).cloned().flatten() != *value);
    Ok(corrections)
}
