//! What a history says about each leaf, in a form that two generations can compare.

use super::super::full::leaves::Values;
use super::super::full::{FullError, is_positional};
use super::super::generation::Generation;
use super::Timestamp;
use super::list_log::{ListLog, ListLogs};
use super::removals::Removals;
use super::snapshot::{self, Snapshot};
use automerge::{Automerge, ChangeHash};
use serde_json::Value;
use std::collections::BTreeMap;

/// The leaves of a document with their times.
#[derive(Debug, Default)]
pub(in crate::docs) struct Summary {
    pub(in crate::docs) values: Values,
    /// When each leaf was last written.
    pub(in crate::docs) written: BTreeMap<String, Timestamp>,
    pub(in crate::docs) lists: ListLogs,
    /// Those of leaves that `values` lacks.
    pub(super) removals: Removals,
}

impl Summary {
    /// Reads the whole history of `doc`.
    pub(in crate::docs) fn of(doc: &Automerge, generation: Generation) -> Self {
        let snapshot = Snapshot::find(doc, generation);
        let leaves = snapshot::timestamped_leaves(doc, snapshot.as_ref());
        let lists = snapshot::list_logs(doc, &leaves, generation, snapshot.as_ref());
        let written = leaves.iter().map(|(key, (timestamp, _))| (key.clone(), *timestamp)).collect();
        let removals = snapshot.as_ref().map(Snapshot::removals).unwrap_or_default();
        Self { values: leaves.into_iter().map(|(key, (_, value))| (key, value)).collect(), written, lists, removals }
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
