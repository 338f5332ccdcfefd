//! The edits of lists that did not merge: finds them in a merge, and shows them to readers.
//!
//! A conflict names an element by its origin, so it outlasts further edits of that element. It ends when the list no
//! longer has the element, or only one version of it, or when a merge patch names the list.

use super::lists::{MergedList, Side, have_both_removed, unknown_removal};
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::{ListLog, Seen};
use crate::docs::full::Conflict;
use crate::docs::full::notes::{ListConflict, ListConflicts, Lost};
use crate::docs::value::{Value, digest};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The conflicts in the `merged` list of two sides.
pub(super) fn of_elements(sides: [Side<'_>; 2], merged: &MergedList, is_set: bool) -> ListConflicts {
    let doubtful = merged.doubtful.iter().map(|(origin, time)| conflict(sides, Lost::Removal(*origin), *time, 0));
    let mut conflicts: ListConflicts = doubtful.collect();
    if sides.iter().all(|side| side.log.origins.is_empty()) {
        return conflicts;
    }
    let mut staying: HashMap<u64, usize> = HashMap::new();
    // A set has no edits of plain values, only removals and additions.
    for value in merged.items.iter().filter(|value| !is_set || value.is_any_object() || value.is_any_list()) {
        *staying.entry(digest(value)).or_default() += 1;
    }
    let versions = sides.map(|side| versions(side.items, side.log));
    for (own, other) in [(0, 1), (1, 0)] {
        for (&origin, ours) in &versions[own] {
            let theirs = versions[other].get(&origin).map_or(&[][..], Vec::as_slice);
            conflicts.extend(of_element([sides[own], sides[other]], origin, [ours, theirs], &staying));
        }
    }
    conflicts
}

/// The conflict of an element that the first side has edited. `staying`: how often the merged list has each digest.
fn of_element(
    sides @ [own, other]: [Side<'_>; 2],
    origin: u64,
    [ours, theirs]: [&[Version]; 2],
    staying: &HashMap<u64, usize>,
) -> Option<(u64, ListConflict)> {
    let edited = new_version(ours, theirs, staying)?;
    let mut removed = unknown_removal(own, other, ListLog::edited_element(origin));
    if edited.digest != origin {
        removed = removed.max(unknown_removal(own, other, origin));
    } else if removed.is_none() {
        return None;
    }
    if theirs.is_empty() {
        return removed.map(|removed| conflict(sides, Lost::Removal(origin), removed, 0));
    }
    if have_edited_other_copies(origin, [ours, theirs], staying) {
        return None;
    }
    let concurrent = match new_version(theirs, ours, staying) {
        Some(concurrent) => concurrent,
        // The other side has ended a conflict by removing the version that this side has edited.
        None if removed.is_some() => theirs.iter().find(|version| staying.contains_key(&version.digest))?,
        None => return None,
    };
    let written = edited.added.min(concurrent.added);
    Some(conflict(sides, Lost::Replacement(origin), written, edited.digest ^ concurrent.digest))
}

/// Whether the first version was in the list several times, and the merge has no more copies than a side.
fn have_edited_other_copies(origin: u64, sides: [&[Version]; 2], staying: &HashMap<u64, usize>) -> bool {
    let is_repeated = sides.iter().all(|versions| versions.iter().any(|version| version.digest == origin));
    let digests: BTreeSet<u64> = sides.into_iter().flatten().map(|version| version.digest).collect();
    let merged: usize = digests.iter().filter_map(|digest| staying.get(digest)).sum();
    is_repeated && merged <= sides[0].len().max(sides[1].len())
}

/// The earlier list that differs from the `merged` one, if both sides have replaced copies of a repeated value. A merge
/// by values cannot tell which copies those were.
pub(super) fn loser_of_equal_elements<'a>(mut sides: [Side<'a>; 2], merged: &[Value]) -> Option<Side<'a>> {
    let theirs: HashSet<&Value> = sides[1].items.iter().collect();
    let is_disputed = sides[0].items.iter().any(|value| theirs.contains(value) && have_both_removed(sides, value));
    if !is_disputed || !has_added(sides[0], sides[1]) || !has_added(sides[1], sides[0]) {
        return None;
    }
    sides.sort_by_key(|side| side.written);
    sides.into_iter().find(|side| side.items != merged)
}

/// Whether `own` has added an element that `other` is not known to have seen.
fn has_added(own: Side<'_>, other: Side<'_>) -> bool {
    let seen = other.log.has_seen(own.log);
    own.log.added.iter().any(|added| seen[added] != Seen::Yes)
}

/// The list that lost, if two lists are one value each, and one was edited in place after the other had replaced it.
/// Automerge shows no conflict for that.
pub(super) fn loser_of_single_values<'a>(mut sides: [Side<'a>; 2], visible: &[Value]) -> Option<Side<'a>> {
    sides.sort_by_key(|side| side.log.created);
    let [replaced, replacement] = sides;
    if replaced.written <= replacement.log.created {
        return None;
    }
    sides.into_iter().find(|side| side.items != visible)
}

/// `versions` tells it from an earlier conflict of the same element, which may be settled.
fn conflict(sides: [Side<'_>; 2], lost: Lost, written: Timestamp, versions: u64) -> (u64, ListConflict) {
    let found = sides[0].written.max(sides[1].written);
    (digest(&json!([lost, written, versions]).into()), ListConflict { found, written, lost: Some(lost) })
}

/// One version of an element.
struct Version {
    place: usize,
    digest: u64,
    added: Timestamp,
}

/// The elements of a list by their origins.
fn versions(items: &[Value], log: &ListLog) -> BTreeMap<u64, Vec<Version>> {
    let mut versions: BTreeMap<u64, Vec<Version>> = BTreeMap::new();
    for (place, (value, &added)) in items.iter().zip(&log.added).enumerate() {
        let digest = digest(value);
        versions.entry(log.origin(digest)).or_default().push(Version { place, digest, added });
    }
    versions
}

/// One of `ours` that `theirs` lacks, and that is `staying` in the list.
fn new_version<'a>(ours: &'a [Version], theirs: &[Version], staying: &HashMap<u64, usize>) -> Option<&'a Version> {
    let known: HashSet<u64> = theirs.iter().map(|version| version.digest).collect();
    ours.iter().find(|version| staying.contains_key(&version.digest) && !known.contains(&version.digest))
}

/// The conflicts of the list at `key` that nothing has ended.
pub(super) fn open_conflicts(key: &str, items: &[Value], log: &ListLog) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    if log.conflicts.is_empty() {
        return conflicts;
    }
    let mut versions = versions(items, log);
    for of_element in versions.values_mut() {
        of_element.sort_by_key(|version| version.added);
    }
    // A list that was written whole since then has replaced both sides.
    for conflict in log.conflicts.values().filter(|conflict| conflict.found >= log.created) {
        let Some(Lost::Replacement(origin)) = conflict.lost else { continue };
        let Some((latest, earlier)) = versions.get(&origin).and_then(|versions| versions.split_last()) else {
            continue;
        };
        conflicts.extend(earlier.iter().filter(|version| version.digest != latest.digest).map(|version| Conflict {
            path: format!("{key}/{}", version.place),
            json: Some(items[version.place].to_json()),
            author: log.writers.author_at(version.added),
            timestamp: version.added,
        }));
    }
    for (place, removed) in log.lost_removals(items) {
        conflicts.push(Conflict { path: format!("{key}/{place}"), json: None, author: None, timestamp: removed });
    }
    conflicts
}
