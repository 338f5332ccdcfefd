//! Merges two lists by the values of their elements.
//!
//! A value is in the result as often as on the side that has it more often, less the copies that the other side removed.

use crate::docs::compaction::{ListLog, digest};
use crate::docs::full::leaves::{self, Values};
use crate::docs::full::{common_elements, is_positional};
use crate::timestamp::Timestamp;
use automerge::{Automerge, ChangeHash};
use serde_json::Value;
use std::collections::HashMap;

/// A list as one side has it.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) items: &'a [Value],
    pub(super) log: &'a ListLog,
    /// When it was last edited.
    pub(super) written: Timestamp,
}

/// How often each value is in a list.
#[derive(Default)]
struct Counts<'a>(HashMap<&'a Value, usize>);

impl<'a> Counts<'a> {
    fn of(items: impl IntoIterator<Item = &'a Value>) -> Self {
        let mut counts = Self::default();
        items.into_iter().for_each(|item| *counts.at(item) += 1);
        counts
    }

    fn get(&self, value: &Value) -> usize {
        self.0.get(value).copied().unwrap_or_default()
    }

    fn at(&mut self, value: &'a Value) -> &mut usize {
        self.0.entry(value).or_default()
    }
}

/// Whether `merged` has no value more often, or less often, than both sides.
pub(super) fn is_plausible(merged: &[Value], sides: [&[Value]; 2]) -> bool {
    let [counts, one, other] = [merged, sides[0], sides[1]].map(Counts::of);
    merged.iter().chain(sides[0]).all(|value| {
        let (one, other) = (one.get(value), other.get(value));
        (one.min(other)..=one.max(other)).contains(&counts.get(value))
    })
}

/// Whether `merged` has a value that one side has removed from `base`: the other side has added it again.
pub(super) fn has_returned(merged: &[Value], base: &[Value], sides: [&[Value]; 2]) -> bool {
    let [base, one, other] = [base, sides[0], sides[1]].map(Counts::of);
    merged.iter().any(|value| base.get(value) > 0 && one.get(value).min(other.get(value)) == 0)
}

/// The places of the elements that the lists of `values`, those of `history` at `heads`, have more often than at any
/// one head. A peer's branches can arrive without the correction of their merge, so nobody may have written these.
pub(super) fn doubles(history: &Automerge, heads: &[ChangeHash], values: &Values) -> Vec<(String, Vec<usize>)> {
    let of_list = |(path, value): (&String, &Option<Value>)| {
        let items = value.as_ref()?.as_array().filter(|items| Counts::of(*items).0.len() < items.len())?;
        let at_heads: Vec<Value> =
            heads.iter().filter_map(|head| leaves::read_one(history, path, Some(&[*head]))?.value).collect();
        let at_heads: Vec<Counts<'_>> = at_heads.iter().filter_map(Value::as_array).map(Counts::of).collect();
        let mut seen = Counts::default();
        let is_double = |place: &usize| {
            let value = &items[*place];
            *seen.at(value) += 1;
            seen.get(value) > 1 && at_heads.iter().all(|counts| counts.get(value) < seen.get(value))
        };
        Some((path.clone(), (0..items.len()).filter(is_double).collect()))
    };
    values.iter().filter(|_| heads.len() > 1).filter_map(of_list).collect()
}

/// The merge of both sides; none if each is one value. `present`: the list to which the edits of both were applied, if
/// there is one. It knows better than the logs what was removed.
pub(super) fn merge<'a>(mut sides: [Side<'a>; 2], present: Option<&'a [Value]>, is_set: bool) -> Option<Vec<Value>> {
    let has_grown = |side: &Side<'_>| side.log.added.iter().all(|added| *added > side.log.created);
    let are_numbers = !is_set && sides.iter().all(|side| is_positional(side.items)) && !sides.iter().all(has_grown);
    // Two nodes that follow the clock of a third one can write with the same timestamp.
    let are_unedited = sides.iter().all(|side| side.written == side.log.created);
    if are_numbers && (sides[0].log.created != sides[1].log.created || are_unedited) {
        return None;
    }
    // The later side comes first, so that all nodes get the same order.
    sides.sort_by_cached_key(|side| std::cmp::Reverse((side.written, digest(&side.items.into()))));
    let counts = sides.map(|side| Counts::of(side.items));
    let kept = [survivors(sides[0], sides[1], &counts[1]), survivors(sides[1], sides[0], &counts[0])];
    let applied = Counts::of(present.unwrap_or_default());
    let wanted = |value: &Value| {
        let most = if is_set { 1 } else { counts[0].get(value).max(counts[1].get(value)) };
        let kept = kept[0].get(value).max(kept[1].get(value));
        // In a set, a recorded removal also beats an earlier addition that it has not seen.
        let is_removed =
            |side: usize| counts[side].get(value) == 0 && sides[side].log.removed.contains_key(&digest(value));
        if is_set && kept == 0 && (0..2).any(is_removed) { 0 } else { kept.max(applied.get(value)).min(most) }
    };
    let mut list = without_surplus(present.unwrap_or(sides[0].items), sides, wanted);
    let added: HashMap<&Value, Timestamp> = sides.into_iter().flat_map(dated).collect();
    for side in sides {
        list = with_missing(&list, side, &added, wanted);
    }
    Some(list.into_iter().cloned().collect())
}

/// The elements of a side, and when they were added.
fn dated(side: Side<'_>) -> impl Iterator<Item = (&Value, Timestamp)> {
    side.items.iter().zip(side.log.added.iter().copied())
}

/// The elements of `side` that `other`, with these `counts`, has not removed.
fn survivors<'a>(side: Side<'a>, other: Side<'_>, counts: &Counts<'_>) -> Counts<'a> {
    // Where the log does not tell, the list that was edited last is right.
    let forgotten =
        (other.written >= side.written && other.log.forgotten > Timestamp(0)).then_some(other.log.forgotten);
    let (mut survivors, mut matched) = (Counts::default(), Counts::default());
    for (value, added) in dated(side) {
        let is_shared = matched.get(value) < counts.get(value);
        let is_default = added == Timestamp::DEFAULT && other.log.created != Timestamp::DEFAULT;
        // A removal that both logs have does not count: this side has seen it, and a correction put the element back.
        let unknown_removal = || {
            let digest = digest(value);
            other.log.removed.get(&digest).filter(|at| side.log.removed.get(&digest) != Some(at)).copied()
        };
        let is_removed = || is_default || Some(added) <= unknown_removal().max(forgotten);
        *matched.at(value) += usize::from(is_shared);
        *survivors.at(value) += usize::from(is_shared || !is_removed());
    }
    survivors
}

/// `list` with no value more often than `wanted`. Copies go first that only one side has in their place, and of those
/// the last: so nodes that correct nearly the same list keep the same copy.
fn without_surplus<'a>(list: &'a [Value], sides: [Side<'_>; 2], wanted: impl Fn(&Value) -> usize) -> Vec<&'a Value> {
    let mut on_sides = vec![0; list.len()];
    let common = sides.into_iter().flat_map(|side| common_elements(list, side.items));
    common.for_each(|(place, _)| on_sides[place] += 1);
    let mut places: Vec<usize> = (0..list.len()).collect();
    places.sort_by_key(|place| on_sides[*place] < sides.len());
    let mut counts = Counts::default();
    places.retain(|place| {
        *counts.at(&list[*place]) += 1;
        counts.get(&list[*place]) <= wanted(&list[*place])
    });
    places.sort_unstable();
    places.into_iter().map(|place| &list[place]).collect()
}

/// `list` with the elements of `side` that it has less often than `wanted`. Each stands between the same elements as on
/// its side, and there after those that were `added` earlier.
fn with_missing<'a>(
    list: &[&'a Value],
    side: Side<'a>,
    added: &HashMap<&Value, Timestamp>,
    wanted: impl Fn(&Value) -> usize,
) -> Vec<&'a Value> {
    let (mut counts, theirs) = (Counts::of(list.iter().copied()), Vec::from_iter(side.items));
    let (mut merged, mut ours_at, mut theirs_at) = (Vec::new(), 0, 0);
    for (ours_common, theirs_common) in common_elements(list, &theirs).into_iter().chain([(list.len(), theirs.len())]) {
        for value in theirs[theirs_at..theirs_common].iter().copied() {
            if counts.get(value) < wanted(value) {
                *counts.at(value) += 1;
                while ours_at < ours_common && added.get(list[ours_at]) <= added.get(value) {
                    merged.push(list[ours_at]);
                    ours_at += 1;
                }
                merged.push(value);
            }
        }
        merged.extend(&list[ours_at..list.len().min(ours_common + 1)]);
        (ours_at, theirs_at) = (ours_common + 1, theirs_common + 1);
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn element_that_a_correction_put_back_outlasts_the_rebase_that_hid_it() {
        let (early, late) = (Timestamp(1 << 20), Timestamp(2 << 20));
        let log = |added: &[Timestamp], removed: &[u64]| ListLog {
            created: late,
            added: added.to_vec(),
            removed: removed.iter().map(|value| (digest(&json!(value)), late)).collect(),
            ..ListLog::default()
        };
        let (corrected, rebased) = ([1, 2, 3].map(Value::from), [1, 3].map(Value::from));
        let of_rebase = log(&[early, late], &[2]);
        for (known, merged) in [(&[2][..], &corrected[..]), (&[], &rebased)] {
            let sides = [
                Side { items: &corrected, log: &log(&[early, late, late], known), written: late },
                Side { items: &rebased, log: &of_rebase, written: late },
            ];
            assert_eq!(merge(sides, None, true).unwrap(), merged, "it knows the removals {known:?}");
        }
    }
}
