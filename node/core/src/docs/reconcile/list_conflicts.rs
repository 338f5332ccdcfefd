//! The edits of lists that did not merge: finds them in a merge, and shows them to readers.
//!
//! A conflict names an element by its origin, so it outlasts further edits of that element. It ends when the list no
//! longer has the element, or only one version of it, or when a merge patch names the list.

use super::lists::{MergedList, Side, unknown_removal};
use crate::docs::compaction::{ListLog, Summary, digest};
use crate::docs::full::notes::{ListConflict, ListConflicts, Lost, Notes};
use crate::docs::full::{Conflict, FullDoc};
use crate::docs::generation::Generation;
use crate::docs::rules::Rules;
use crate::timestamp::Timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};

/// The conflicts in the `merged` list of two sides.
pub(super) fn of_elements(sides: [Side<'_>; 2], merged: &MergedList) -> ListConflicts {
    let mut lost = Vec::from_iter(merged.doubtful.iter().map(|(origin, time)| (Lost::Removal(*origin), *time)));
    if sides.iter().any(|side| !side.log.origins.is_empty()) {
        let staying: HashSet<u64> = merged.items.iter().map(digest).collect();
        let versions = sides.map(|side| versions(side.items, side.log));
        for (own, other) in [(0, 1), (1, 0)] {
            for (&origin, ours) in &versions[own] {
                let theirs = versions[other].get(&origin).map_or(&[][..], Vec::as_slice);
                let Some(edited) = new_version(ours, theirs, &staying).filter(|new| new.digest != origin) else {
                    continue;
                };
                if let Some(concurrent) = new_version(theirs, ours, &staying) {
                    lost.push((Lost::Replacement(origin), edited.added.min(concurrent.added)));
                } else if let Some(removed) = unknown_removal(sides[own], sides[other], origin) {
                    if theirs.is_empty() {
                        lost.push((Lost::Removal(origin), removed));
                    } else if theirs.iter().any(|version| staying.contains(&version.digest)) {
                        // The other side has ended a conflict by removing the version that this side has edited.
                        lost.push((Lost::Replacement(origin), edited.added.min(removed)));
                    }
                }
            }
        }
    }
    lost.into_iter().map(|(lost, written)| conflict(sides, lost, written)).collect()
}

/// The conflict of two lists that are one value each, if one was edited in place after the other had replaced it.
/// Automerge shows no conflict for that.
pub(super) fn of_single_values(mut sides: [Side<'_>; 2], visible: &[Value]) -> ListConflicts {
    sides.sort_by_key(|side| side.log.created);
    let [replaced, replacement] = sides;
    if replaced.written <= replacement.log.created {
        return ListConflicts::new();
    }
    let losers = sides.iter().filter(|side| side.items != visible);
    losers.map(|loser| conflict(sides, Lost::List(json!(loser.items).to_string()), loser.written)).collect()
}

fn conflict(sides: [Side<'_>; 2], lost: Lost, written: Timestamp) -> (u64, ListConflict) {
    let found = sides[0].written.max(sides[1].written);
    (digest(&json!([lost, written])), ListConflict { found, written, lost: Some(lost) })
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

/// The writes of `doc` that lost against concurrent ones, by path and then by time.
pub(crate) fn conflicts(doc: &FullDoc, generation: Generation, rules: &Rules) -> Vec<Conflict> {
    let mut conflicts = doc.conflicts_of_leaves(rules);
    if Notes::of(&doc.doc).last_open_conflict().is_none() {
        return conflicts;
    }
    let summary = Summary::of(&doc.doc, generation);
    for key in summary.lists.keys() {
        if let Some((items, log)) = summary.list(key) {
            conflicts.extend(open_conflicts(key, items, log));
        }
    }
    conflicts.sort_by(|one, other| (&one.path, one.timestamp).cmp(&(&other.path, other.timestamp)));
    // Several merges may have found the same conflict.
    conflicts.dedup_by(|one, other| one.path == other.path && one.value == other.value);
    conflicts
}

/// Those of the list at `key` that nothing has ended.
fn open_conflicts(key: &str, items: &[Value], log: &ListLog) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    if log.conflicts.is_empty() {
        return conflicts;
    }
    let mut versions = versions(items, log);
    for of_element in versions.values_mut() {
        of_element.sort_by_key(|version| version.added);
    }
    // A list that was written whole since then has replaced both sides.
    for ListConflict { written, lost, .. } in log.conflicts.values().filter(|conflict| conflict.found >= log.created) {
        let of_element = |origin| versions.get(origin).and_then(|versions| versions.split_last());
        match lost {
            Some(Lost::Replacement(origin)) => {
                let Some((latest, earlier)) = of_element(origin) else { continue };
                conflicts.extend(earlier.iter().filter(|version| version.digest != latest.digest).map(|version| {
                    Conflict {
                        path: format!("{key}/{}", version.place),
                        value: Some(items[version.place].clone()),
                        author: log.authors.get(&version.added).copied(),
                        timestamp: version.added,
                    }
                }));
            }
            Some(Lost::Removal(origin)) => {
                let Some((latest, _)) = of_element(origin) else { continue };
                let path = format!("{key}/{}", latest.place);
                conflicts.push(Conflict { path, value: None, author: None, timestamp: *written });
            }
            Some(Lost::List(json)) => {
                let Ok(list) = serde_json::from_str(json) else { continue };
                let author = log.authors.get(written).copied();
                conflicts.push(Conflict { path: key.to_owned(), value: Some(list), author, timestamp: *written });
            }
            None => {}
        }
    }
    conflicts
}
