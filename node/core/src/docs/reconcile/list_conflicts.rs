//! The edits of lists that did not merge: finds them in a merge, and shows them to readers.
//!
//! A conflict names an element by its origin, so it outlasts further edits of that element. It ends when the list no
//! longer has the element, or only one version of it, or when a merge patch names the list.

use super::lists::{MergedList, Side, unknown_removal};
use crate::docs::compaction::ListLog;
use crate::docs::full::Conflict;
use crate::docs::full::notes::{ListConflict, ListConflicts, Lost};
use crate::docs::value::{Value, digest};
use crate::timestamp::Timestamp;
use serde_json::json;
use std::collections::{BTreeMap, HashSet};

/// The conflicts in the `merged` list of two sides.
pub(super) fn of_elements(sides: [Side<'_>; 2], merged: &MergedList) -> ListConflicts {
    let doubtful = merged.doubtful.iter().map(|(origin, time)| conflict(sides, Lost::Removal(*origin), *time, 0));
    let mut conflicts: ListConflicts = doubtful.collect();
    if sides.iter().any(|side| !side.log.origins.is_empty()) {
        let staying: HashSet<u64> = merged.items.iter().map(digest).collect();
        let versions = sides.map(|side| versions(side.items, side.log));
        for (own, other) in [(0, 1), (1, 0)] {
            for (&origin, ours) in &versions[own] {
                let theirs = versions[other].get(&origin).map_or(&[][..], Vec::as_slice);
                let Some(edited) = new_version(ours, theirs, &staying).filter(|new| new.digest != origin) else {
                    continue;
                };
                let removed = unknown_removal(sides[own], sides[other], origin);
                let concurrent = match new_version(theirs, ours, &staying) {
                    Some(concurrent) => Some(concurrent),
                    // The other side has ended a conflict by removing the version that this side has edited.
                    None if removed.is_some() => theirs.iter().find(|version| staying.contains(&version.digest)),
                    None => None,
                };
                conflicts.extend(match (concurrent, removed) {
                    (Some(concurrent), _) => {
                        let written = edited.added.min(concurrent.added);
                        Some(conflict(sides, Lost::Replacement(origin), written, edited.digest ^ concurrent.digest))
                    }
                    (None, Some(removed)) if theirs.is_empty() => {
                        Some(conflict(sides, Lost::Removal(origin), removed, 0))
                    }
                    (None, _) => None,
                });
            }
        }
    }
    conflicts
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
fn new_version<'a>(ours: &'a [Version], theirs: &[Version], staying: &HashSet<u64>) -> Option<&'a Version> {
    let known: HashSet<u64> = theirs.iter().map(|version| version.digest).collect();
    ours.iter().find(|version| staying.contains(&version.digest) && !known.contains(&version.digest))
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
