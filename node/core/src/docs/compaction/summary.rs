//! What a history says about each leaf, in a form that two generations can compare.

use super::super::full::FullError;
use super::super::full::leaves::Values;
use super::super::full::notes::{LostValue, LostValues, Notes};
use super::super::generation::Generation;
use super::super::{keyed, path};
use super::Timestamp;
use super::list_log::{ListLog, ListLogs};
use super::removals::Removals;
use super::snapshot::{self, Snapshot};
use super::writers::{Seen, Writers};
use crate::docs::value::{Value, is_positional};
use automerge::{Automerge, ChangeHash};
use std::collections::{BTreeMap, HashSet};

/// The leaves of a document with their times.
#[derive(Debug, Default)]
pub(in crate::docs) struct Summary {
    pub(in crate::docs) values: Values,
    /// When each leaf was last written.
    pub(in crate::docs) written: BTreeMap<String, Timestamp>,
    pub(in crate::docs) lists: ListLogs,
    /// Those of leaves that `values` lacks.
    pub(super) removals: Removals,
    /// Removals of leaves up to this time may be unknown.
    pub(in crate::docs) forgotten: Timestamp,
    /// Those of all leaves.
    pub(in crate::docs) writers: Writers,
    pub(in crate::docs) lost: LostValues,
}

impl Summary {
    /// Reads the whole history of `doc`.
    pub(in crate::docs) fn of(doc: &Automerge, generation: Generation) -> Self {
        let snapshot = Snapshot::find(doc, generation);
        let (leaves, lists) = snapshot::read_history(doc, generation, snapshot.as_ref());
        let written = leaves.iter().map(|(key, (timestamp, _))| (key.clone(), *timestamp)).collect();
        let removals = snapshot.as_ref().map(Snapshot::removals).unwrap_or_default();
        let values = leaves.into_iter().map(|(key, (_, value))| (key, value)).collect();
        let Notes { writers, lost, forgotten, .. } = Notes::of(doc);
        let untraced = snapshot::last_untraced(doc, snapshot.as_ref());
        let writers = Writers { untraced, ..Writers::of(doc, writers) };
        Self { values, written, lists, removals, forgotten, writers, lost }
    }

    /// When the leaf at `path`, or one inside, was last written. A move does not write its element.
    pub(in crate::docs) fn written_at(&self, path: &str) -> Timestamp {
        let edits = path::subtree(&self.written, path).filter(|(key, _)| !keyed::is_position_of(key, path));
        edits.map(|(_, written)| *written).max().unwrap_or_default()
    }

    /// Whether no write has settled this conflict.
    pub(in crate::docs) fn is_open(&self, lost: &LostValue) -> bool {
        self.written_at(&lost.path) <= lost.found
    }

    /// Whether its history notes who has written to it.
    pub(in crate::docs) fn is_traced(&self) -> bool {
        !self.writers.noted.is_empty() || self.values.values().flatten().any(Value::has_packed)
    }

    /// Tells whether this side is known to have had all that `other` has written at a path.
    pub(in crate::docs) fn has_seen<'a>(&'a self, other: &'a Self) -> impl Fn(&str) -> bool + 'a {
        let own_times: HashSet<&Timestamp> = self.written.values().chain(self.writers.authors.keys()).collect();
        let seen = self.writers.has_seen(&other.writers, move |time| own_times.contains(&time));
        move |path| {
            let times: HashSet<Timestamp> = path::subtree(&other.written, path).map(|(_, written)| *written).collect();
            times.into_iter().all(|time| time == Timestamp::DEFAULT || seen(time) == Seen::Yes)
        }
    }

    /// The elements of the list at `key`, and its log.
    pub(in crate::docs) fn list(&self, key: &str) -> Option<(&[Value], &ListLog)> {
        Some((self.values.get(key)?.as_ref()?.as_array()?, self.lists.get(key)?))
    }

    /// Restores the markers of the leaves that `other` has, and whose removal is known here only by a hash.
    pub(in crate::docs) fn restore_markers(&mut self, other: &Self) {
        for (path, value) in &other.values {
            if value.is_some()
                && !self.values.contains_key(path)
                && let Some(removed) = self.removals.of(path)
            {
                self.values.insert(path.clone(), None);
                self.written.insert(path.clone(), removed);
            }
        }
    }

    /// Whether both have the same list of numbers at `key`, perhaps with other elements. Written whole, it would count
    /// as another one.
    pub(super) fn shares_numbers(&self, other: &Self, key: &str) -> bool {
        let has_numbers = |side: &Self| {
            side.values.get(key).and_then(|list| list.as_ref()?.as_array()).is_some_and(|list| is_positional(list))
        };
        let logs = self.lists.get(key).zip(other.lists.get(key));
        logs.is_some_and(|(ours, theirs)| ours.created == theirs.created) && (has_numbers(self) || has_numbers(other))
    }

    /// Reads the history of `doc` up to `heads`.
    pub(in crate::docs) fn at(
        doc: &Automerge,
        generation: Generation,
        heads: &[ChangeHash],
    ) -> Result<Self, FullError> {
        Ok(Self::of(&doc.fork_at(heads).map_err(FullError::edit)?, generation))
    }
}
