//! Corrects a merge that gave a value which nobody wrote.
//!
//! Leaves merge one by one, and lists element by element. That leaves a stump of an object that one side removed and
//! the other edited, hides one of two lists, and doubles an element that both sides added. So the node that merges
//! compares the result with both sides, and writes a *correction*: an ordinary change, which every release reads alike.
//!
//! A correction has the timestamps of the writes that it stands for, and its actor is a hash of its content. So it
//! beats no later write, and nodes that merge the same changes make the same correction.

mod by_key;
mod conflicts;
mod defaults;
mod disputes;
mod forgotten;
mod list_conflicts;
mod lists;
mod recreation;
mod restore;

use super::compaction::{self, Carried, Summary, missing_notes};
use super::full::leaves::{self, Values};
use super::full::notes::{self, ListConflicts, LostValue, LostValues, Notes, join_conflicts};
use super::full::{Applied, Branches, Corrections, FullDoc, FullError, catch_panic, value_at};
use super::generation::Generation;
use super::path;
use super::rules::{Rule, Rules};
use super::value::{Map, Value};
use crate::base::timestamp::Timestamp;
use automerge::{Automerge, ChangeHash};
pub(crate) use conflicts::conflicts;
use disputes::{Dispute, Shape, last_write, shape};
pub(crate) use recreation::{undo_compacted_expiries, undo_lost_expiries};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Corrects `doc`, to which the changes of a peer were just `applied`, and adds the corrections to that. Returns the
/// heads of the peer if there are any corrections. Without `rules` there are none.
///
/// # Errors
/// [`FullError`] for an inconsistent history. The document must not be used any more.
pub(crate) fn within_generation(
    doc: &mut FullDoc,
    generation: Generation,
    applied: &mut Applied,
    rules: Option<&Rules>,
) -> Result<Option<Vec<ChangeHash>>, FullError> {
    let Some((Branches { base, ours, theirs }, rules)) = applied.branches.take().zip(rules) else { return Ok(None) };
    let decision = catch_panic(|| {
        let history = &*doc.doc;
        let values = |heads: Option<&[ChangeHash]>| leaves::values(history, heads);
        let merged = values(None);
        let mut sides = [values(Some(&ours)), values(Some(&theirs))];
        let doubles = lists::doubles(history, &theirs, &sides[1]);
        for (path, places) in &doubles {
            remove_elements(&mut sides[1], path, places);
        }
        let mut disputes = disputes::find([&sides[0], &sides[1]], &merged, rules);
        let meets_default = base.is_empty() && defaults::is_in(history);
        if disputes.is_empty() && !meets_default {
            return Ok(None);
        }
        let list = |key: &str, heads: &[ChangeHash]| leaves::visible_write(history, key, Some(heads));
        let is_same_list = |key: &str| list(key, &ours) == list(key, &theirs);
        // Timestamps cost a pass through the history. Most merges need none.
        let base = if base.is_empty() { Values::new() } else { values(Some(&base)) };
        // An edit of one of two versions, or its removal, can change their conflict.
        let notes = if merged.contains_key(notes::MARKER) { Notes::of(history) } else { Notes::default() };
        let has_conflicts = |key: &str| notes.lists.get(key).is_some_and(|list| list.open_conflicts().next().is_some());
        disputes.retain(|(path, dispute)| {
            let is_merged = *dispute == Dispute::Lists
                && is_same_list(path)
                && !has_conflicts(path)
                && is_merged_well(path, &base, [&sides[0], &sides[1]], &merged);
            !is_merged && !disputes::is_one_sided(path, &base, [&sides[0], &sides[1]], &merged)
        });
        if disputes.is_empty() && !meets_default {
            return Ok(None);
        }
        drop((base, sides));
        let mut sides = [Summary::at(history, generation, &ours)?, Summary::at(history, generation, &theirs)?];
        for (path, places) in &doubles {
            remove_elements(&mut sides[1].values, path, places);
            sides[1].lists.entry(path.clone()).and_modify(|log| remove_places(&mut log.added, places));
        }
        let leftovers = if meets_default { defaults::leftovers(&sides) } else { Corrections::new() };
        Ok(Some(decide(history, merged, sides, leftovers, &disputes, rules, is_same_list)))
    })?;
    let Some(decision) = decision else { return Ok(None) };
    if decision.corrections.is_empty() && decision.conflicts.is_empty() && decision.lost.is_empty() {
        return Ok(None);
    }
    Ok(decision.write(doc, generation, applied)?.then_some(theirs))
}

/// Whether the list at `path`, to which the edits of both sides were applied, needs no correction and has no conflict.
fn is_merged_well(path: &str, base: &Values, sides: [&Values; 2], merged: &Values) -> bool {
    let base = list_at(base, path);
    let sides = sides.map(|side| list_at(side, path));
    let merged = list_at(merged, path);
    lists::is_plausible(merged, sides) && !lists::has_returned(merged, base, sides) && !lists::may_conflict(base, sides)
}

/// Adds to `higher` what the `lower` generation has in addition, and corrects the result if there are `rules`.
///
/// # Errors
/// [`FullError`] for an inconsistent history. `higher` must not be used any more.
pub(crate) fn across_generations(
    lower: &FullDoc,
    from: Generation,
    higher: &mut FullDoc,
    to: Generation,
    rules: Option<&Rules>,
) -> Result<Applied, FullError> {
    let heads = higher.heads();
    let before = leaves::values(&higher.doc, None);
    let is_merged_later = |sides: [&Summary; 2], path: &str| rules.is_some_and(|it| merges_by_logs(sides, path, it));
    let Carried { changes, summaries } = compaction::carry_over(lower, from, higher, to, is_merged_later)?;
    let mut applied = Applied { branches: None, is_rebased: true, ..higher.apply(&changes)? };
    let Some(rules) = rules else { return Ok(applied) };
    let decision = catch_panic(|| {
        if let Some(sides) = summaries {
            return Ok(Some(decide_unrelated(&higher.doc, sides, rules)));
        }
        let merged = leaves::values(&higher.doc, None);
        let of_lower = leaves::values(&lower.doc, None);
        let disputes = disputes::find([&of_lower, &before], &merged, rules);
        // Rebased changes have lost their authors and their notes.
        let may_lack_notes = (!applied.added.is_empty() || of_lower.contains_key(notes::MARKER))
            && (lower.keeps_notes() || higher.keeps_notes());
        if disputes.is_empty() && !may_lack_notes {
            return Ok(None);
        }
        drop(of_lower);
        let sides = [Summary::of(&lower.doc, from), Summary::at(&higher.doc, to, &heads)?];
        Ok(Some(decide(&higher.doc, merged, sides, Corrections::new(), &disputes, rules, |_| true)))
    })?;
    if let Some(decision) = decision {
        decision.write(higher, to, &mut applied)?;
    }
    let corrections = catch_panic(|| recreation::cancel_old_counts((lower, from), (higher, to), (&heads, &before)))?;
    higher.correct(corrections, &mut applied)?;
    Ok(applied)
}

/// Decides the merge of two `sides` without a common history. `history` has the newer leaves of both.
fn decide_unrelated(history: &Automerge, sides: [Summary; 2], rules: &Rules) -> Decision {
    let mut merged = leaves::values(history, None);
    // A leaf whose removal is known only by a hash was not carried over, but an edit of its object brings it back.
    for key in sides[0].values.keys() {
        if !merged.contains_key(key) {
            merged.insert(key.clone(), None);
        }
    }
    let disputes = disputes::find([&sides[0].values, &sides[1].values], &merged, rules);
    let (mut leftovers, doubtful) = forgotten::removals(&sides, &disputes);
    leftovers.extend(defaults::leftovers(&sides));
    let mut decision = decide(history, merged, sides, leftovers, &disputes, rules, |_| false);
    decision.lost.extend(doubtful);
    decision
}

/// Whether both sides have a list at `path`, and [`decide`] merges their elements.
fn merges_by_logs(sides: [&Summary; 2], path: &str, rules: &Rules) -> bool {
    let Some(lists) = lists::Side::both(sides, path) else { return false };
    let rule = rules.at(path);
    rule != Some(Rule::Whole)
        && sides.iter().all(|side| shape(&side.values, path) == Shape::List)
        && lists.iter().all(|list| list.written != Timestamp::DEFAULT)
        && !lists::are_single_values(lists, rule == Some(Rule::Set))
}

/// What to write after the merge of two sides.
struct Decision {
    sides: [Summary; 2],
    corrections: Corrections,
    /// The new conflicts of each list.
    conflicts: BTreeMap<String, ListConflicts>,
    lost: LostValues,
}

impl Decision {
    /// Writes the corrections and the notes, and adds them to `applied`. Returns whether there were any.
    fn write(self, doc: &mut FullDoc, generation: Generation, applied: &mut Applied) -> Result<bool, FullError> {
        let Self { mut sides, corrections, conflicts, lost } = self;
        sides[0].lost.extend(lost);
        let is_corrected = doc.correct(corrections, applied)?;
        for (path, conflicts) in conflicts {
            if let Some(log) = sides[0].lists.get_mut(&path) {
                join_conflicts(&mut log.conflicts, conflicts);
            }
        }
        let notes = if !doc.has_format_2 && sides.iter().all(has_no_notes) {
            Notes::default()
        } else {
            catch_panic(|| Ok(missing_notes(&sides, &Summary::of(&doc.doc, generation))))?
        };
        let change = doc.add_notes(&notes)?;
        let is_noted = !change.is_empty();
        applied.added.extend(change);
        Ok(is_corrected || is_noted)
    }
}

/// Whether `side` has nothing that notes would have to preserve: no list logs, lost values or traced writers.
fn has_no_notes(side: &Summary) -> bool {
    side.lists.is_empty() && side.lost.is_empty() && !side.is_traced()
}

/// Decides the `disputes` in `merged`, the leaves of `history`, after removing the `leftovers`. `is_merged`: whether the
/// edits of both sides were applied to the list at a path one by one.
fn decide(
    history: &Automerge,
    mut merged: Values,
    sides: [Summary; 2],
    leftovers: Corrections,
    disputes: &[(String, Dispute)],
    rules: &Rules,
    is_merged: impl Fn(&str) -> bool,
) -> Decision {
    let mut corrections = Corrections::new();
    let mut conflicts = BTreeMap::new();
    let mut lost = LostValues::new();
    for (key, removal) in leftovers {
        if merged.get_mut(&key).and_then(Option::take).is_some() {
            corrections.insert(key, removal);
        }
    }
    let has_seen = [(0, 1), (1, 0)].map(|(side, other)| sides[side].has_seen(&sides[other]));
    // Members come before their object, which they may leave empty.
    for (path, dispute) in disputes.iter().rev() {
        let written = sides.each_ref().map(|side| last_write(side, path));
        let newest = written[0].max(written[1]);
        let mut record = |path: String, written: Timestamp, value: Option<Value>| {
            let found = sides[0].written_at(&path).max(sides[1].written_at(&path)).max(newest);
            lost.insert(LostValue { found, written, path, json: value.as_ref().map(Value::to_json) });
        };
        let wanted = match dispute {
            Dispute::Shapes => {
                let Some((won, lost)) = winner_and_loser(&sides, path, written) else { continue };
                if is_large_value(&sides, path) && !has_seen[won](path) {
                    let [winner, loser] = [won, lost].map(|side| value_of(&sides[side].values, path));
                    if loser != winner {
                        record(path.clone(), written[lost], loser);
                    }
                }
                later_shape(history, &merged, &sides, path, [won, lost], written)
            }
            Dispute::Keys => {
                let (wanted, losers) = by_key::merge(&sides, path, &merged);
                for by_key::Loser { path, written, value } in losers {
                    record(path, written, value);
                }
                merged.extend(wanted.iter().map(|(key, (_, value))| (key.clone(), value.clone())));
                corrections.extend(wanted);
                continue;
            }
            // The list of a default loses whole, unless an application has edited it.
            Dispute::Lists if written.contains(&Timestamp::DEFAULT) && !is_merged(path) => Corrections::new(),
            Dispute::Lists => {
                let Some(lists) = lists::Side::both(sides.each_ref(), path) else { continue };
                let is_set = rules.at(path) == Some(Rule::Set);
                let visible = list_at(&merged, path);
                if lists::are_single_values(lists, is_set) {
                    if let Some(loser) = list_conflicts::loser_of_single_values(lists, visible) {
                        record(path.clone(), loser.written, Some(loser.items.to_vec().into()));
                    }
                    continue;
                }
                let present = (is_merged(path) && shape(&merged, path) == Shape::List).then_some(visible);
                let list = lists::merge(lists, present, is_set);
                conflicts.insert(path.clone(), list_conflicts::of_elements(lists, &list, is_set));
                if !is_set
                    && present != Some(&list.items)
                    && let Some(loser) = list_conflicts::loser_of_equal_elements(lists, &list.items)
                {
                    record(path.clone(), loser.written, Some(loser.items.to_vec().into()));
                }
                [(path.clone(), (newest, Some(list.items.into())))].into()
            }
            Dispute::Members if shape(&merged, path).has_members() => Corrections::new(),
            Dispute::Members => [(path.clone(), (newest, Some(Map::new().into())))].into(),
        };
        for (key, (timestamp, value)) in wanted {
            if merged.insert(key.clone(), value.clone()).flatten() != value {
                corrections.insert(key, (timestamp, value));
            }
        }
    }
    drop(has_seen);
    conflicts.retain(|_, of_list| !of_list.is_empty());
    Decision { sides, corrections, conflicts, lost }
}

/// The side that wrote at `path` last, and the other one. As for documents, a removal wins a tie.
fn winner_and_loser(sides: &[Summary; 2], path: &str, written: [Timestamp; 2]) -> Option<(usize, usize)> {
    let by_time = written[0].cmp(&written[1]);
    let by_shape = shape(&sides[0].values, path).cmp(&shape(&sides[1].values, path));
    match by_time.then(by_shape) {
        Ordering::Greater => Some((0, 1)),
        Ordering::Less => Some((1, 0)),
        Ordering::Equal => None,
    }
}

/// Whether a side has a value at `path` whose parts an application expects to merge, although it loses whole here.
fn is_large_value(sides: &[Summary; 2], path: &str) -> bool {
    let shapes = sides.each_ref().map(|side| shape(&side.values, path));
    let is_packed =
        |side: &Summary| side.values.get(path).is_some_and(|value| value.as_ref().is_some_and(Value::is_packed));
    !shapes.contains(&Shape::Removed) && (shapes.contains(&Shape::Keyed) || sides.iter().any(is_packed))
}

fn value_of(values: &Values, path: &str) -> Option<Value> {
    value_at(path::subtree(values, path).map(|(key, value)| (key, value.as_ref())), path)
}

/// All leaves at `path` as the side has them that has `won`.
fn later_shape(
    history: &Automerge,
    merged: &Values,
    sides: &[Summary; 2],
    path: &str,
    [won, lost]: [usize; 2],
    written: [Timestamp; 2],
) -> Corrections {
    let winner = &sides[won];
    // The members of an object are no elements of a keyed list, and the other way round.
    let is_object = shape(&winner.values, path).has_members() && !shape(&sides[lost].values, path).has_members();
    let mut restorer = restore::Restorer::new(history, winner, path);
    let mut leaves = Corrections::new();
    for (key, _) in path::subtree(merged, path) {
        let value = winner.values.get(key).cloned().flatten();
        let leaf = if is_object && key != path {
            restorer.leaf(key)
        } else if is_object && value.is_none() {
            (written[lost], value)
        } else {
            (written[won], value)
        };
        leaves.insert(key.clone(), leaf);
    }
    if is_object && leaves.values().all(|(_, value)| value.is_none()) {
        leaves.insert(path.to_owned(), (written[won], Some(Map::new().into())));
    }
    restore::with_few_timestamps(leaves)
}

fn list_at<'a>(values: &'a Values, path: &str) -> &'a [Value] {
    values.get(path).and_then(|value| value.as_ref()?.as_array()).map_or(&[], Vec::as_slice)
}

fn remove_elements(values: &mut Values, path: &str, places: &[usize]) {
    if let Some(Some(Value::Array(items))) = values.get_mut(path) {
        remove_places(items, places);
    }
}

/// `places` are ascending.
fn remove_places<T>(items: &mut Vec<T>, places: &[usize]) {
    let mut all = 0..;
    items.retain(|_| all.next().is_some_and(|place| places.binary_search(&place).is_err()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs::Document;

    #[test]
    fn branches_that_arrive_without_their_correction_double_no_element() {
        let put = |doc: &mut FullDoc, json: &str, time: u64| {
            doc.put(&Document::parse(json).unwrap(), Timestamp(time << 26)).unwrap().unwrap()
        };
        let mut ours = FullDoc::new([1; 16]);
        let first = put(&mut ours, r#"{"l":["a","a"]}"#, 1);
        let branches = [2, 3]
            .map(|node| put(&mut FullDoc::load(&first, [node; 16]).unwrap(), r#"{"l":["a","a","x"]}"#, node.into()));
        put(&mut ours, r#"{"l":["y","a","a"]}"#, 4);
        let mut applied = ours.apply(&branches).unwrap();
        within_generation(&mut ours, Generation::default(), &mut applied, Some(&Rules::default())).unwrap();
        assert_eq!(ours.document().to_json(), r#"{"l":["y","a","a","x"]}"#);
    }
}
