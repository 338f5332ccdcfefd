//! Finds the members of an object that an edit brings back after its removal.
//!
//! Third nodes may have edited the object before it was removed. Their edits come back too, so that the result does not
//! depend on which nodes met first.

use super::disputes::{Shape, last_write, shape};
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::Summary;
use crate::docs::full::Corrections;
use crate::docs::full::leaves::{self, Values, Write};
use crate::docs::value::{Map, Value};
use crate::docs::{author, path};
use automerge::{Automerge, ChangeHash};
use std::collections::{BTreeMap, BTreeSet};

/// Most timestamps of a restored object. Each needs a change.
const MAX_TIMESTAMPS: usize = 16;

/// Restores the leaves of one object.
pub(super) struct Restorer<'a> {
    history: &'a Automerge,
    /// The side whose edit brings the object back.
    winner: &'a Summary,
    path: &'a str,
    /// The objects of the document after a change, and the winner's last write at a path, as far as they were needed.
    objects: BTreeMap<ChangeHash, BTreeSet<String>>,
    edited: BTreeMap<String, Timestamp>,
}

impl<'a> Restorer<'a> {
    pub(super) const fn new(history: &'a Automerge, winner: &'a Summary, path: &'a str) -> Self {
        Self { history, winner, path, objects: BTreeMap::new(), edited: BTreeMap::new() }
    }

    /// The latest write of the leaf `key`, not counting removals that are undone.
    pub(super) fn leaf(&mut self, key: &str) -> (Timestamp, Option<Value>) {
        let values = &self.winner.values;
        let mut latest = (last_write(self.winner, key), values.get(key).cloned().flatten());
        // A counter without shares is a plain value.
        let field = path::share(key).map_or(key, |(counter, _)| counter);
        if !path::parents(field)
            .all(|parent| matches!(shape(values, parent), Shape::Object | Shape::Keyed | Shape::Unknown))
        {
            return latest;
        }
        let mut pending = vec![self.history.get_heads()];
        let mut seen = BTreeSet::new();
        while let Some(heads) = pending.pop() {
            for write in leaves::writes(self.history, key, &heads) {
                if write.timestamp <= latest.0 || !seen.insert(write.change) {
                    continue;
                }
                if write.value.is_some() || self.removal_stands(key, &write) {
                    latest = (write.timestamp, write.value);
                } else {
                    pending.extend(self.history.get_change_meta_by_hash(&write.change).map(|change| change.deps));
                }
            }
        }
        latest
    }

    /// Whether `removal` took away something inside the object that the winner has not edited since. A rebased change
    /// no longer shows what its author saw, and is undone.
    fn removal_stands(&mut self, key: &str, removal: &Write) -> bool {
        if author::of(&removal.actor).is_none() {
            return false;
        }
        let after = || objects(&leaves::values(self.history, Some(&[removal.change])));
        let objects = self.objects.entry(removal.change).or_insert_with(after);
        let removed =
            [""].into_iter().chain(path::parents(key)).find(|parent| !objects.contains(*parent)).unwrap_or(key);
        let edited = || last_write(self.winner, removed);
        removed.len() > self.path.len()
            && *self.edited.entry(removed.to_owned()).or_insert_with(edited) < removal.timestamp
    }
}

/// The paths of all objects.
fn objects(values: &Values) -> BTreeSet<String> {
    let live = values.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_ref()?)));
    // An object with members in one leaf is a plain value, which has replaced the object.
    let is_empty = |value: &Value| value.as_object().is_some_and(Map::is_empty);
    let paths = live.flat_map(|(key, value)| path::parents(key).chain(is_empty(value).then_some(key)));
    let is_packed_whole = values.get("").is_some_and(Option::is_some);
    paths.chain((!is_packed_whole).then_some("")).map(str::to_owned).collect()
}

/// Gives all but the newest leaves one timestamp, the earliest, so that they beat no write which they did not beat.
pub(super) fn with_few_timestamps(mut leaves: Corrections) -> Corrections {
    let timestamps: BTreeSet<Timestamp> = leaves.values().map(|(timestamp, _)| *timestamp).collect();
    if let Some((earliest, last)) = timestamps.first().zip(timestamps.iter().nth_back(MAX_TIMESTAMPS - 1)) {
        leaves.values_mut().filter(|(timestamp, _)| timestamp <= last).for_each(|leaf| leaf.0 = *earliest);
    }
    leaves
}
