//! Finds the common elements of two versions of a list. An edit touches only the others, so that concurrent edits of
//! one list conflict only in the same elements.
//!
//! Rebases and corrections are made with this, so every release must find the same elements.
//!
//! Sources: Myers, "An O(ND) Difference Algorithm and Its Variations", Algorithmica 1986; Cohen's patience diff.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::ops::Range;

/// Most deletions and insertions of one search. Its time and memory grow with the square of this.
const MAX_EDITS: usize = 256;

/// Most searches of one diff that end at [`MAX_EDITS`]. Only lists with few unique values need them.
const MAX_UNFINISHED_SEARCHES: usize = 256;

/// Positions of a common element in the old and in the new list.
type Pair = (usize, usize);

/// Positions of the common elements in both lists, ascending. That is the longest common subsequence if the lists differ
/// by at most [`MAX_EDITS`] edits.
pub(super) fn common_elements<T: Eq + Hash>(old: &[T], new: &[T]) -> Vec<Pair> {
    let (old_middle, new_middle) = middles(old, new);
    let start = old_middle.start;
    let end = (old_middle.end..old.len()).zip(new_middle.end..);
    let middle = match search(&old[old_middle.clone()], &new[new_middle.clone()]) {
        Search::Finished(pairs) => pairs,
        Search::Unfinished { .. } => long_diff(&old[old_middle], &new[new_middle]),
    };
    let middle = middle.into_iter().map(|(old_at, new_at)| (start + old_at, start + new_at));
    (0..start).map(|place| (place, place)).chain(middle).chain(end).collect()
}

/// Whether releases up to `753cf511` find fewer common elements. Beyond [`MAX_EDITS`], they keep only both ends.
pub(super) fn needs_long_diff<T: Eq + Hash>(old: &[T], new: &[T]) -> bool {
    let (old_middle, new_middle) = middles(old, new);
    let old = &old[old_middle];
    let new = &new[new_middle];
    if old.len() + new.len() <= MAX_EDITS || matches!(search(old, new), Search::Finished(_)) {
        return false;
    }
    let old: HashSet<&T> = old.iter().collect();
    new.iter().any(|element| old.contains(element))
}

/// Both lists without their common beginning and end.
fn middles<T: Eq>(old: &[T], new: &[T]) -> (Range<usize>, Range<usize>) {
    let start = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let end = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(|(a, b)| a == b).count();
    (start..old.len() - end, start..new.len() - end)
}

/// The elements of one list whose values the other list has too.
#[derive(Default)]
struct Shared {
    /// A number for each value.
    values: Vec<usize>,
    /// Where each stands in its list.
    places: Vec<usize>,
}

/// Common elements of lists that differ much: values that each list has once, and what searches find between those.
fn long_diff<T: Eq + Hash>(old: &[T], new: &[T]) -> Vec<Pair> {
    let [old, new] = shared_elements(old, new);
    let mut searches_left = MAX_UNFINISHED_SEARCHES;
    let mut pairs = Vec::new();
    let mut from = (0, 0);
    for anchor in anchors(&old.values, &new.values) {
        search_between([&old.values[..anchor.0], &new.values[..anchor.1]], from, &mut searches_left, &mut pairs);
        pairs.push(anchor);
        from = (anchor.0 + 1, anchor.1 + 1);
    }
    search_between([&old.values, &new.values], from, &mut searches_left, &mut pairs);
    pairs.into_iter().map(|(old_at, new_at)| (old.places[old_at], new.places[new_at])).collect()
}

fn shared_elements<T: Eq + Hash>(old: &[T], new: &[T]) -> [Shared; 2] {
    // The number of a value is its first place in the old list.
    let mut numbers: HashMap<&T, usize> = HashMap::new();
    let old_numbers: Vec<usize> =
        old.iter().enumerate().map(|(place, element)| *numbers.entry(element).or_insert(place)).collect();
    let mut is_in_new = vec![false; old.len()];
    let mut of_new = Shared::default();
    for (place, element) in new.iter().enumerate() {
        if let Some(&number) = numbers.get(element) {
            is_in_new[number] = true;
            of_new.values.push(number);
            of_new.places.push(place);
        }
    }
    let (places, values) = old_numbers.into_iter().enumerate().filter(|(_, number)| is_in_new[*number]).unzip();
    [Shared { values, places }, of_new]
}

/// The most values that each list has once, and both in the same order. Repeated values are no anchors: after one
/// removal, each copy would be matched with its neighbour.
fn anchors(old: &[usize], new: &[usize]) -> Vec<Pair> {
    let in_old = unique_places(old);
    let in_new = unique_places(new);
    let unique: Vec<Pair> = old.iter().filter_map(|value| Some((in_old[value]?, in_new[value]?))).collect();
    // A longest increasing subsequence. For each length, `ends` has the pair with which one of that length ends earliest.
    let mut ends: Vec<usize> = Vec::new();
    let mut previous: Vec<Option<usize>> = Vec::with_capacity(unique.len());
    for (index, (_, new_at)) in unique.iter().enumerate() {
        let length = ends.partition_point(|end| unique[*end].1 < *new_at);
        previous.push(length.checked_sub(1).map(|shorter| ends[shorter]));
        match ends.get_mut(length) {
            Some(end) => *end = index,
            None => ends.push(index),
        }
    }
    let backwards = std::iter::successors(ends.last().copied(), |index| previous[*index]);
    let mut anchors: Vec<Pair> = backwards.map(|index| unique[index]).collect();
    anchors.reverse();
    anchors
}

/// The place of each value; none for one that is repeated.
fn unique_places(values: &[usize]) -> HashMap<usize, Option<usize>> {
    let mut places = HashMap::new();
    for (place, value) in values.iter().enumerate() {
        places.entry(*value).and_modify(|place| *place = None).or_insert(Some(place));
    }
    places
}

/// Adds the common elements of both lists after `from` to `pairs`. Each search continues where the last one got to.
fn search_between([old, new]: [&[usize]; 2], mut from: Pair, searches_left: &mut usize, pairs: &mut Vec<Pair>) {
    while *searches_left > 0 {
        let shift = move |(old_at, new_at): Pair| (from.0 + old_at, from.1 + new_at);
        match search(&old[from.0..], &new[from.1..]) {
            Search::Finished(found) => return pairs.extend(found.into_iter().map(shift)),
            Search::Unfinished { found, end } => {
                pairs.extend(found.into_iter().map(shift));
                from = shift(end);
                *searches_left -= 1;
            }
        }
    }
}

/// Offset of the diagonals (position in the old list minus position in the new one), so that none is negative.
const OFFSET: usize = MAX_EDITS + 1;

/// The common elements that a search has found.
enum Search {
    Finished(Vec<Pair>),
    /// [`MAX_EDITS`] edits get no further than to `end`.
    Unfinished {
        found: Vec<Pair>,
        end: Pair,
    },
}

/// Searches the shortest edit, recording how far each diagonal is reached with each number of edits.
fn search<T: Eq>(old: &[T], new: &[T]) -> Search {
    if old.is_empty() || new.is_empty() {
        return Search::Finished(Vec::new());
    }
    let mut reached = vec![0; 2 * OFFSET + 1];
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    for edits in 0..=MAX_EDITS {
        if edits > 0 {
            rounds.push(reached.clone());
        }
        for diagonal in (OFFSET - edits..=OFFSET + edits).step_by(2) {
            let mut old_at = if comes_from_above(&reached, edits, diagonal) {
                reached[diagonal + 1]
            } else {
                reached[diagonal - 1] + 1
            };
            let new_at = old_at + OFFSET - diagonal;
            let rest = old.iter().skip(old_at).zip(new.iter().skip(new_at));
            old_at += rest.take_while(|(a, b)| a == b).count();
            reached[diagonal] = old_at;
            if old_at == old.len() && old_at + OFFSET - diagonal == new.len() {
                return Search::Finished(walk_back(&rounds, (old.len(), new.len())));
            }
        }
    }
    let diagonals = (OFFSET - MAX_EDITS..=OFFSET + MAX_EDITS).step_by(2);
    let ends = diagonals.map(|diagonal| (reached[diagonal], reached[diagonal] + OFFSET - diagonal));
    let within = ends.filter(|(old_at, new_at)| *old_at <= old.len() && *new_at <= new.len());
    match within.max_by_key(|(old_at, new_at)| old_at + new_at) {
        Some(end) => Search::Unfinished { found: walk_back(&rounds, end), end },
        None => Search::Unfinished { found: Vec::new(), end: (old.len(), new.len()) },
    }
}

/// Whether the farthest path to this diagonal ends with an insertion, not a deletion.
fn comes_from_above(reached: &[usize], edits: usize, diagonal: usize) -> bool {
    diagonal == OFFSET - edits || (diagonal != OFFSET + edits && reached[diagonal - 1] < reached[diagonal + 1])
}

/// The common elements on the path to `end`, which took one edit more than there are `rounds`.
fn walk_back(rounds: &[Vec<usize>], end: Pair) -> Vec<Pair> {
    let (mut old_at, mut new_at) = end;
    let mut pairs = Vec::new();
    for (round, reached) in rounds.iter().enumerate().rev() {
        let diagonal = old_at + OFFSET - new_at;
        let from = if comes_from_above(reached, round + 1, diagonal) { diagonal + 1 } else { diagonal - 1 };
        let old_from = reached[from];
        let new_from = old_from + OFFSET - from;
        while old_at > old_from && new_at > new_from {
            old_at -= 1;
            new_at -= 1;
            pairs.push((old_at, new_at));
        }
        old_at = old_from;
        new_at = new_from;
    }
    pairs.extend((0..old_at.min(new_at)).map(|place| (place, place)).rev());
    pairs.reverse();
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn letters(text: &str) -> Vec<char> {
        text.chars().collect()
    }

    fn stays(old: &str, new: &str) -> String {
        let old = letters(old);
        common_elements(&old, &letters(new)).into_iter().map(|(before, _)| old[before]).collect()
    }

    #[test]
    fn elements_between_two_edits_are_common() {
        assert_eq!(stays("abcdef", "xbcdey"), "bcde");
        assert_eq!(stays("abcabba", "cbabac").len(), 4, "the example of the paper");
        assert_eq!(stays("abc", ""), "");
        assert_eq!(stays("", "abc"), "");
        assert_eq!(stays("abc", "xyz"), "");
        assert_eq!(stays("abc", "abc"), "abc");
    }

    #[test]
    fn unchanged_elements_are_common_however_many_others_change() {
        let old: Vec<usize> = (0..6_000).collect();
        for changed in [MAX_EDITS / 2, MAX_EDITS / 2 + 1, 10 * MAX_EDITS] {
            let new: Vec<usize> =
                old.iter().map(|&n| if n % 2 == 1 && n < 2 * changed { n + 10_000 } else { n }).collect();
            assert_eq!(common_elements(&old, &new).len(), old.len() - changed);
            assert_eq!(needs_long_diff(&old, &new), changed > MAX_EDITS / 2);
        }
        let replaced: Vec<usize> = (10_000..16_000).collect();
        assert!(common_elements(&old, &replaced).is_empty() && !needs_long_diff(&old, &replaced));
    }

    /// Few values in an irregular order.
    fn states(length: usize) -> Vec<usize> {
        (0..length).map(|n| (n * n / 7 + n / 3) % 5).collect()
    }

    #[test]
    fn repeated_values_are_common_beyond_one_search() {
        let old = states(3_000);
        let new: Vec<usize> = old.iter().enumerate().filter(|(n, _)| n % 10 != 0).map(|(_, state)| *state).collect();
        assert!(common_elements(&old, &new).len() >= 2_690, "of 2,700");
    }

    #[test]
    fn work_is_bounded_for_lists_without_unique_values() {
        let old: Vec<usize> = (0..200_000).map(|n| n % 1_000).collect();
        let new: Vec<usize> = old.iter().rev().copied().collect();
        let (last, _) = *common_elements(&old, &new).last().unwrap();
        assert!(last < 2 * MAX_UNFINISHED_SEARCHES * MAX_EDITS);
    }

    /// A different result needs a different mapping in `rebase` and `correct`.
    #[test]
    fn long_diff_is_that_of_every_release() {
        let old: Vec<usize> = states(2_000).into_iter().chain(10..500).collect();
        let new: Vec<usize> = states(2_700)[300..].iter().copied().chain((10..600).map(|n| n * 7 % 601)).collect();
        let pairs = common_elements(&old, &new);
        let sum = pairs.iter().fold(0, |sum, (old_at, new_at)| (sum * 31 + old_at * 7 + new_at) % 1_000_003);
        assert_eq!((pairs.len(), sum), (2_074, 749_375));
    }

    /// Length of the longest common subsequence, by dynamic programming.
    fn longest(old: &[u8], new: &[u8]) -> usize {
        let mut row = vec![0; new.len() + 1];
        for a in old {
            let mut corner = 0;
            for (place, b) in new.iter().enumerate() {
                let above = row[place + 1];
                row[place + 1] = if a == b { corner + 1 } else { above.max(row[place]) };
                corner = above;
            }
        }
        row[new.len()]
    }

    proptest! {
        #[test]
        fn longest_common_subsequence_is_found(
            old in prop::collection::vec(0_u8..4, 0..40), new in prop::collection::vec(0_u8..4, 0..40),
        ) {
            let pairs = common_elements(&old, &new);
            prop_assert!(pairs.iter().all(|(before, after)| old[*before] == new[*after]));
            prop_assert!(pairs.windows(2).all(|two| two[0].0 < two[1].0 && two[0].1 < two[1].1));
            prop_assert_eq!(pairs.len(), longest(&old, &new));
        }

        #[test]
        fn long_diff_pairs_equal_elements_in_order(
            old in prop::collection::vec(0_u16..300, 0..700), new in prop::collection::vec(0_u16..300, 0..700),
        ) {
            let pairs = common_elements(&old, &new);
            prop_assert!(pairs.iter().all(|(before, after)| old[*before] == new[*after]));
            prop_assert!(pairs.windows(2).all(|two| two[0].0 < two[1].0 && two[0].1 < two[1].1));
        }
    }
}
