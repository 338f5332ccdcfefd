//! Finds the places of a document at which merging leaf by leaf may go wrong.

use crate::base::timestamp::Timestamp;
use crate::docs::compaction::Summary;
use crate::docs::full::leaves::Values;
use crate::docs::rules::{Rule, Rules};
use crate::docs::value::Value;
use crate::docs::{keyed, path};
use std::collections::BTreeSet;

/// What one side has at a path. Of writes with equal timestamps, the higher one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    /// The side knows of no write there.
    Unknown,
    Object,
    /// A keyed list, whose leaves merge like those of an object.
    Keyed,
    List,
    Plain,
    Removed,
}

/// How two sides differ at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dispute {
    /// One has, or had, an object, a list or a counter, and the other has something else.
    Shapes,
    /// Both have a list.
    Lists,
    /// Both have an object, and the merge may remove all its members.
    Members,
    /// Both have a list, and at least one has made it a keyed one without the other.
    Keys,
}

impl Shape {
    /// Whether it consists of leaves inside its path.
    pub(super) const fn has_members(self) -> bool {
        matches!(self, Self::Object | Self::Keyed)
    }
}

pub(super) fn shape(values: &Values, path: &str) -> Shape {
    if path::inside(values, path).any(|(_, value)| value.is_some()) {
        return if header(values, path).is_some() { Shape::Keyed } else { Shape::Object };
    }
    match values.get(path) {
        Some(Some(Value::Object(members))) if members.is_empty() => Shape::Object,
        Some(Some(Value::Array(_))) => Shape::List,
        Some(Some(_)) => Shape::Plain,
        None if path::inside(values, path).next().is_none() => Shape::Unknown,
        Some(None) | None => Shape::Removed,
    }
}

/// The outermost of `key` and its parents at which `values` has no object or keyed list, and what it has there.
pub(super) fn first_without_members<'a>(values: &Values, key: &'a str) -> Option<(&'a str, Shape)> {
    let mut shapes = path::parents(key).chain([key]).map(|path| (path, shape(values, path)));
    shapes.find(|(_, shape)| !shape.has_members())
}

/// That of the keyed list at `path`.
fn header<'a>(values: &'a Values, path: &str) -> Option<&'a Value> {
    values.get(&keyed::header_key(path))?.as_ref()
}

/// When `side` last wrote at `path` or inside it. The marker of a value that an object hid is no edit of the object. Nor
/// is a move an edit of an element: sorting a list must undo no removal.
pub(super) fn last_write(side: &Summary, path: &str) -> Timestamp {
    let is_object = shape(&side.values, path).has_members();
    let leaves = path::subtree(&side.values, path).filter(|(key, value)| is_edit(path, is_object, key, value.as_ref()));
    leaves.filter_map(|(key, _)| side.written.get(key)).max().copied().unwrap_or_default()
}

/// Whether the leaf `key` with `value` counts as an edit at `path`, which `is_object` or not.
fn is_edit(path: &str, is_object: bool, key: &str, value: Option<&Value>) -> bool {
    // The marker of a position has the time of the last move, which may be later than the removal.
    let is_move = keyed::is_position_of(key, path);
    let is_marker_of_hidden_value = value.is_none() && is_object && key == path;
    !is_move && !is_marker_of_hidden_value
}

/// The disputes between two sides, by ascending path. There is none inside a dispute of shapes.
pub(super) fn find(sides: [&Values; 2], merged: &Values, rules: &Rules) -> Vec<(String, Dispute)> {
    let mut paths = BTreeSet::new();
    for (key, value) in sides.into_iter().flatten() {
        paths.extend(path::parents(key));
        paths.extend(value.as_ref().filter(|value| value.is_array() || value.is_packed()).map(|_| key.as_str()));
    }
    let mut disputes = Vec::new();
    let mut decided = BTreeSet::new();
    for path in paths {
        if decided.contains("") || path::parents(path).any(|parent| decided.contains(parent)) {
            continue;
        }
        let dispute = match sides.map(|side| shape(side, path)) {
            [Shape::Unknown, _] | [_, Shape::Unknown] => continue,
            _ if sides.iter().all(|side| is_count(side, path)) => continue,
            [Shape::Keyed, Shape::Keyed] if header(sides[0], path) == header(sides[1], path) => continue,
            [Shape::Keyed, Shape::Keyed] if have_same_key(sides, path) => Dispute::Keys,
            // A plain list that has replaced a keyed one has the marker of its header.
            [Shape::Keyed, Shape::List] if !sides[1].contains_key(&keyed::header_key(path)) => Dispute::Keys,
            [Shape::List, Shape::Keyed] if !sides[0].contains_key(&keyed::header_key(path)) => Dispute::Keys,
            // The shares of a counter are no members of the object that the other side has.
            [Shape::Object, Shape::Object] if sides.iter().any(|side| is_count(side, path)) => Dispute::Shapes,
            [Shape::Object, Shape::Object] if has_lasting_member(sides, merged, path) => continue,
            [Shape::Object, Shape::Object] => Dispute::Members,
            _ if sides.iter().all(|side| is_equal(side, merged, path)) => continue,
            [Shape::List, Shape::List] if rules.at(path) != Some(Rule::Whole) => Dispute::Lists,
            _ => Dispute::Shapes,
        };
        if dispute != Dispute::Members {
            decided.insert(path);
        }
        disputes.push((path.to_owned(), dispute));
    }
    disputes
}

/// Whether the same field is the key of both keyed lists at `path`.
fn have_same_key(sides: [&Values; 2], path: &str) -> bool {
    let [one, other] = sides.map(|side| header(side, path).and_then(keyed::Header::decode).map(|header| header.key));
    one.is_some() && one == other
}

/// Whether there is an integer at `path`, with or without shares. Its leaves merge one by one.
fn is_count(values: &Values, path: &str) -> bool {
    live(values, path).next().is_some()
        && live(values, path).all(|(key, value)| is_part_of_count(key, value.as_ref(), path))
}

/// Whether the leaf `key` is the integer at `path`, or one of its shares.
fn is_part_of_count(key: &str, value: Option<&Value>, path: &str) -> bool {
    value.is_some_and(Value::is_i64) && path::share(key).map_or(key, |(counter, _)| counter) == path
}

/// Whether the object at `path` stays whatever is decided inside it: both sides and the merge have one of its leaves.
fn has_lasting_member(sides: [&Values; 2], merged: &Values, path: &str) -> bool {
    live(merged, path).any(|(key, _)| sides.iter().all(|side| side.get(key).is_some_and(Option::is_some)))
}

/// Whether only one side changed anything at `path` since `base`, and the merge has exactly that.
pub(super) fn is_one_sided(path: &str, base: &Values, [one, other]: [&Values; 2], merged: &Values) -> bool {
    // A side that wrote something and removed it again has the values of the base, but more markers.
    let is_unchanged = |side| path::subtree(side, path).eq(path::subtree(base, path));
    (is_unchanged(one) && is_equal(other, merged, path)) || (is_unchanged(other) && is_equal(one, merged, path))
}

fn is_equal(one: &Values, other: &Values, path: &str) -> bool {
    live(one, path).eq(live(other, path))
}

fn live<'a>(values: &'a Values, path: &str) -> impl Iterator<Item = (&'a String, &'a Option<Value>)> {
    path::subtree(values, path).filter(|(_, value)| value.is_some())
}
