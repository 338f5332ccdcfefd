//! Merges two lists by the values of their elements.
//!
//! A value is in the result as often as on the side that has it more often, less the copies that the other side removed.

use super::disputes::last_write;
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::{ListLog, Seen, Summary};
use crate::docs::full::leaves::{self, Values};
use crate::docs::list_diff::common_elements;
use crate::docs::value::{Value, digest, is_positional};
use automerge::{Automerge, ChangeHash};
use std::collections::HashMap;

/// A list as one side has it.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) items: &'a [Value],
    pub(super) log: &'a ListLog,
    /// When it was last edited.
    pub(super) written: Timestamp,
}

impl<'a> Side<'a> {
    /// None unless both have a list at `path`.
    pub(super) fn both(sides: [&'a Summary; 2], path: &str) -> Option<[Self; 2]> {
        let side = |summary: &'a Summary| {
            let (items, log) = summary.list(path)?;
            Some(Self { items, log, written: last_write(summary, path) })
        };
        Some([side(sides[0])?, side(sides[1])?])
    }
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
        let one = one.get(value);
        let other = other.get(value);
        (one.min(other)..=one.max(other)).contains(&counts.get(value))
    })
}

/// Whether `merged` has a value that one side has removed from `base`: the other side has moved it, or added it again.
pub(super) fn has_returned(merged: &[Value], base: &[Value], sides: [&[Value]; 2]) -> bool {
    let [counts, before, one, other] = [merged, base, sides[0], sides[1]].map(Counts::of);
    base.iter().any(|value| {
        counts.get(value) + before.get(value) > one.get(value) + other.get(value)
            && counts.get(value) > one.get(value).min(other.get(value))
    })
}

/// Whether both sides have replaced or removed the same value of `base`, and one of them has a new one.
pub(super) fn may_conflict(base: &[Value], sides: [&[Value]; 2]) -> bool {
    let [before, one, other] = [base, sides[0], sides[1]].map(Counts::of);
    let most = |value: &Value| one.get(value).max(other.get(value));
    base.iter().any(|value| most(value) < before.get(value))
        && sides.into_iter().flatten().any(|value| most(value) > before.get(value))
}

/// The places of the elements that the lists of `values`, those of `history` at `heads`, have more often than at any
/// one head. A peer's branches can arrive without the correction of their merge, so nobody may have written these.
pub(super) fn doubles(history: &Automerge, heads: &[ChangeHash], values: &Values) -> Vec<(String, Vec<usize>)> {
    if heads.len() > 1 {
        values.iter().filter_map(|(path, value)| doubles_in_list(history, heads, path, value.as_ref())).collect()
    } else {
        Default::default()
    }
}

/// The [`doubles`] of the list at `path`. None if `value` is no list with a repeated element.
fn doubles_in_list(
    history: &Automerge,
    heads: &[ChangeHash],
    path: &str,
    value: Option<&Value>,
) -> Option<(String, Vec<usize>)> {
    let items = value?.as_array().filter(|items| Counts::of(*items).0.len() < items.len())?;
    let at_heads: Vec<Value> =
        heads.iter().filter_map(|head| leaves::read_one(history, path, Some(&[*head]))?.value).collect();
    let at_heads: Vec<Counts<'_>> = at_heads.iter().filter_map(Value::as_array).map(Counts::of).collect();
    let mut seen = Counts::default();
    let mut places = Vec::new();
    for (place, value) in items.iter().enumerate() {
        *seen.at(value) += 1;
        let copies = seen.get(value);
        if copies > 1 && at_heads.iter().all(|counts| counts.get(value) < copies) {
            places.push(place);
        }
    }
    Some((path.to_owned(), places))
}

/// Whether each side is one value, like a position, so that one of them wins whole.
pub(super) fn are_single_values(sides: [Side<'_>; 2], is_set: bool) -> bool {
    let has_grown = |side: &Side<'_>| side.log.added.iter().all(|added| *added > side.log.created);
    let are_numbers = !is_set && sides.iter().all(|side| is_positional(side.items)) && !sides.iter().all(has_grown);
    // Two nodes that follow the clock of a third one can write with the same timestamp.
    let are_unedited = sides.iter().all(|side| side.written == side.log.created);
    are_numbers && (sides[0].log.created != sides[1].log.created || are_unedited)
}

/// The merge of two lists.
pub(super) struct MergedList {
    pub(super) items: Vec<Value>,
    /// The origins of the elements that stay although a side may have removed them, and by when it would have.
    pub(super) doubtful: Vec<(u64, Timestamp)>,
}

/// Merges both sides. `present`: the list to which the edits of both were applied, if there is one. It knows better than
/// the logs what was removed.
pub(super) fn merge<'a>(mut sides: [Side<'a>; 2], present: Option<&'a [Value]>, is_set: bool) -> MergedList {
    // The later side comes first, so that all nodes get the same order.
    sides.sort_by_cached_key(|side| std::cmp::Reverse((side.written, digest(&side.items.to_vec().into()))));
    let counts = sides.map(|side| Counts::of(side.items));
    let applied = Counts::of(present.unwrap_or_default());
    // A side that has written the list whole has not applied its edits to the elements of the other.
    let is_applied = present.is_some() && sides[0].log.created == sides[1].log.created;
    let mut kept = [Counts::default(), Counts::default()];
    let mut possible = [Counts::default(), Counts::default()];
    let mut doubtful = Vec::new();
    for (own, other) in [(0, 1), (1, 0)] {
        for (value, fate) in fates(sides[own], sides[other], &counts[other]) {
            let stays = fate == Fate::Kept || (fate == Fate::Doubtful && !is_applied);
            *kept[own].at(value) += usize::from(stays);
            *possible[own].at(value) += usize::from(fate != Fate::Removed);
            if stays && fate == Fate::Doubtful {
                doubtful.push((sides[own].log.origin(digest(value)), sides[other].log.forgotten));
            }
        }
    }
    let evidence = Evidence { sides, counts, applied, kept, possible, is_applied, is_set };
    let mut list = without_surplus(present.unwrap_or(sides[0].items), sides, |value| evidence.wanted_copies(value));
    let added: HashMap<&Value, Timestamp> = sides.into_iter().flat_map(dated).collect();
    for side in sides {
        list = with_missing(&list, side, &added, |value| evidence.wanted_copies(value));
    }
    MergedList { items: list.into_iter().cloned().collect(), doubtful }
}

/// The counts from which [`merge`] decides how often the merged list has each value.
struct Evidence<'a> {
    sides: [Side<'a>; 2],
    /// The elements of each side.
    counts: [Counts<'a>; 2],
    /// The elements of the list to which the edits of both sides were applied.
    applied: Counts<'a>,
    /// The elements of each side that stay by the logs.
    kept: [Counts<'a>; 2],
    /// The elements of each side for which the other side has logged no removal.
    possible: [Counts<'a>; 2],
    /// Whether each side has applied its edits to the elements of the other.
    is_applied: bool,
    is_set: bool,
}

impl Evidence<'_> {
    /// The copies of `value` that the logs keep. The applied list can add to them, but cannot undo a logged removal.
    fn wanted_copies(&self, value: &Value) -> usize {
        let applied = self.applied.get(value);
        let fewest = self.counts[0].get(value).min(self.counts[1].get(value));
        // Each side has removed another copy of a repeated value.
        if self.is_applied && !self.is_set && applied < fewest && have_both_removed(self.sides, value) {
            return applied;
        }
        let kept = self.kept[0].get(value).max(self.kept[1].get(value));
        let possible = self.possible[0].get(value).max(self.possible[1].get(value));
        let wanted = kept.max(applied.min(possible));
        if self.is_set { wanted.min(1) } else { wanted }
    }
}

/// Whether the logs have different removals of `value`. Corrections that delete surplus copies leave none.
pub(super) fn have_both_removed(sides: [Side<'_>; 2], value: &Value) -> bool {
    let digest = digest(value);
    let [one, other] = sides.map(|side| side.log.removed.get(&digest));
    one.is_some() && other.is_some() && one != other
}

/// The elements of a side, and when they were added.
fn dated(side: Side<'_>) -> impl Iterator<Item = (&Value, Timestamp)> {
    side.items.iter().zip(side.log.added.iter().copied())
}

/// What the other side of a merge says about an element.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It has the element too, or has never had it.
    Kept,
    /// Its log has the removal.
    Removed,
    /// Its log no longer has the removal, but it lacks an element that it once had.
    Missing,
    /// It may have removed the element, or never have had it.
    Doubtful,
}

/// The elements of `side` with their fates. `counts`: those of `other`.
fn fates<'a>(side: Side<'a>, other: Side<'_>, counts: &Counts<'_>) -> Vec<(&'a Value, Fate)> {
    let seen = other.log.has_seen(side.log);
    // Of a repeated value, the other side has the oldest copies.
    let mut elements: Vec<(&Value, Timestamp)> = dated(side).collect();
    elements.sort_by_key(|(_, added)| *added);
    let mut matched = Counts::default();
    let mut fates = Vec::with_capacity(elements.len());
    for (value, added) in elements {
        if matched.get(value) < counts.get(value) {
            *matched.at(value) += 1;
            fates.push((value, Fate::Kept));
        } else {
            fates.push((value, fate_of_unmatched(value, added, side, other, &seen)));
        }
    }
    fates
}

/// The fate of an element of `side` that `other` lacks: either `other` has removed it, or has never had it.
fn fate_of_unmatched(
    value: &Value,
    added: Timestamp,
    side: Side<'_>,
    other: Side<'_>,
    seen: &HashMap<Timestamp, Seen>,
) -> Fate {
    let is_default = added == Timestamp::DEFAULT && other.log.created != Timestamp::DEFAULT;
    if is_default || Some(added) <= unknown_removal(side, other, digest(value)) {
        return Fate::Removed;
    }
    // The log of the other side would still have the removal of this element.
    if added > other.log.forgotten || other.log.forgotten == Timestamp::default() {
        return Fate::Kept;
    }
    match seen[&added] {
        Seen::No => Fate::Kept,
        Seen::Yes => Fate::Missing,
        // As in earlier releases, whose snapshots these are, the list that was edited last is right.
        Seen::Untraced if other.written >= side.written => Fate::Missing,
        Seen::Untraced | Seen::Maybe => Fate::Doubtful,
    }
}

/// When `other` removed the value with this `digest`. A removal that both logs have does not count: `side` has seen it,
/// and a correction put the element back.
pub(super) fn unknown_removal(side: Side<'_>, other: Side<'_>, digest: u64) -> Option<Timestamp> {
    other.log.removed.get(&digest).filter(|at| side.log.removed.get(&digest) != Some(at)).copied()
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
    let mut counts = Counts::of(list.iter().copied());
    let theirs = Vec::from_iter(side.items);
    let mut merged = Vec::new();
    let mut ours_at = 0;
    let mut theirs_at = 0;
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
        ours_at = ours_common + 1;
        theirs_at = theirs_common + 1;
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn element_that_a_correction_put_back_outlasts_the_rebase_that_hid_it() {
        let (early, late) = (Timestamp(1 << 20), Timestamp(2 << 20));
        let log = |added: &[Timestamp], removed: &[i64]| ListLog {
            created: late,
            added: added.to_vec(),
            removed: removed.iter().map(|value| (digest(&Value::from(*value)), late)).collect(),
            ..ListLog::default()
        };
        let (corrected, rebased) = ([1, 2, 3].map(Value::from), [1, 3].map(Value::from));
        let of_rebase = log(&[early, late], &[2]);
        for (known, merged) in [(&[2][..], &corrected[..]), (&[], &rebased)] {
            let sides = [
                Side { items: &corrected, log: &log(&[early, late, late], known), written: late },
                Side { items: &rebased, log: &of_rebase, written: late },
            ];
            assert_eq!(merge(sides, None, true).items, merged, "it knows the removals {known:?}");
        }
    }
}
