//! The conflicts that readers see: those that Automerge keeps, and those in the notes of a history.

use super::list_conflicts::open_conflicts;
use crate::docs::compaction::Summary;
use crate::docs::full::leaves::{self, Values};
use crate::docs::full::notes::{LostValue, Notes};
use crate::docs::full::{Conflict, FullDoc};
use crate::docs::generation::Generation;
use crate::docs::keyed::{self, CONTENT, Part};
use crate::docs::rules::Rules;
use std::collections::HashMap;

/// The writes of `doc` that lost against concurrent ones, by path and then by time.
pub(crate) fn conflicts(doc: &FullDoc, generation: Generation, rules: &Rules) -> Vec<Conflict> {
    let mut conflicts = doc.conflicts_of_leaves(rules);
    if Notes::of(&doc.doc).last_open_conflict().is_some() {
        conflicts.extend(noted(&Summary::of(&doc.doc, generation)));
    }
    if conflicts.iter().any(|conflict| keyed::split(&conflict.path).is_some()) {
        conflicts = with_pointers(conflicts, &leaves::values(&doc.doc, None));
    }
    // Several merges may have found the same conflict.
    conflicts.sort_by(|a, b| (&a.path, a.timestamp, &a.json).cmp(&(&b.path, b.timestamp, &b.json)));
    conflicts
        .dedup_by(|one, other| one.path == other.path && one.json == other.json && one.timestamp == other.timestamp);
    conflicts
}

fn noted(summary: &Summary) -> Vec<Conflict> {
    let conflict = |LostValue { written, path, json, .. }: &LostValue| Conflict {
        path: path.clone(),
        json: json.clone(),
        author: summary.writers.author_at(*written),
        timestamp: *written,
    };
    let mut conflicts = Vec::from_iter(summary.lost.iter().filter(|lost| summary.is_open(lost)).map(conflict));
    for key in summary.lists.keys() {
        if let Some((items, log)) = summary.list(key) {
            conflicts.extend(open_conflicts(key, items, log));
        }
    }
    conflicts
}

/// Names the elements of keyed lists by their places. Leaves out their positions, and the elements that are gone.
fn with_pointers(conflicts: Vec<Conflict>, values: &Values) -> Vec<Conflict> {
    let mut places: HashMap<String, HashMap<String, usize>> = HashMap::new();
    let mut pointer = |path: &str| to_pointer(path, values, &mut places);
    conflicts.into_iter().filter_map(|conflict| Some(Conflict { path: pointer(&conflict.path)?, ..conflict })).collect()
}

/// The JSON pointer of a leaf, if users see that leaf. `places` caches the order of each keyed list.
fn to_pointer(path: &str, values: &Values, places: &mut HashMap<String, HashMap<String, usize>>) -> Option<String> {
    let Some((list, part)) = keyed::split(path) else { return Some(path.to_owned()) };
    let Part::Element { element, rest } = part else { return None };
    let field = if rest.is_empty() { rest } else { rest.strip_prefix(CONTENT)? };
    let of_list = || keyed::elements(values, list).into_iter().map(|(path, _)| path).zip(0..).collect();
    let place = places.entry(list.to_owned()).or_insert_with(of_list).get(element)?;
    Some(format!("{list}/{place}{field}"))
}
