//! Finds what an edited default would add to a document that somebody wrote, although nobody edited it.

use super::disputes::{Shape, first_without_members, last_write};
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::Summary;
use crate::docs::full::{Corrections, to_change_time};
use automerge::Automerge;
use std::collections::BTreeMap;

/// Whether a part of `history` begins with a default.
pub(super) fn is_in(history: &Automerge) -> bool {
    history.get_changes_meta(&[]).iter().any(|change| change.timestamp == to_change_time(Timestamp::DEFAULT))
}

/// The leaves to remove, if only one side has values of a default. An object with an edit inside stays whole.
pub(super) fn leftovers(sides: &[Summary; 2]) -> Corrections {
    let (default, written) = match sides.each_ref().map(|side| unedited(side).next().is_some()) {
        [true, false] => (&sides[0], &sides[1]),
        [false, true] => (&sides[1], &sides[0]),
        [true, true] | [false, false] => return Corrections::new(),
    };
    let mut is_unedited = BTreeMap::new();
    let leftovers = unedited(default).filter(|key| {
        let Some((path, Shape::Unknown | Shape::Removed)) = first_without_members(&written.values, key) else {
            return false;
        };
        *is_unedited.entry(path).or_insert_with(|| last_write(default, path) == Timestamp::DEFAULT)
    });
    leftovers.map(|key| (key.clone(), (Timestamp::DEFAULT, None))).collect()
}

/// The leaves that still have the value of a default.
fn unedited(side: &Summary) -> impl Iterator<Item = &String> {
    let live = side.values.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| key);
    live.filter(|key| side.written.get(*key) == Some(&Timestamp::DEFAULT))
}
