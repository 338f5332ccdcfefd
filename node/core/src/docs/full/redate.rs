//! Writes leaves again with later timestamps, after the clock of their writer was found to be behind.

use super::edit::merges_by_element;
use super::{FullDoc, FullError, catch_panic, leaves};
use crate::base::timestamp::Timestamp;
use crate::docs::author;
use crate::docs::rules::Rules;
use crate::docs::value::Value;
use std::collections::BTreeMap;

impl FullDoc {
    /// Whether this node made the newest change. An empty document has none, and counts as its own.
    pub(crate) fn is_last_writer(&self) -> bool {
        let newest = self.doc.get_changes_meta(&[]).into_iter().max_by_key(|change| change.timestamp);
        newest.is_none_or(|change| author::of(&change.actor) == author::of(self.doc.get_actor()))
    }

    /// Repeats the visible writes of this node for which `corrected` has a timestamp, and returns the changes. A list
    /// that merges by its elements needs none, and a new list would lose the concurrent edits of the old one.
    pub(crate) fn redate_own_leaves(
        &mut self,
        rules: &Rules,
        corrected: &dyn Fn(Timestamp) -> Option<Timestamp>,
    ) -> Result<Vec<u8>, FullError> {
        let own = author::of(self.doc.get_actor());
        let heads = self.heads();
        let mut by_timestamp: BTreeMap<Timestamp, Vec<(String, Option<Value>)>> = BTreeMap::new();
        for key in self.leaves().into_keys() {
            if let Some(write) = leaves::writes(&self.doc, &key, &heads).pop()
                && author::of(&write.actor) == own
                && !merges_by_element(write.value.as_ref(), rules.at(&key).as_ref())
                && let Some(timestamp) = corrected(write.timestamp)
            {
                by_timestamp.entry(timestamp).or_default().push((key, write.value));
            }
        }
        let mut added = Vec::new();
        for (timestamp, leaves) in by_timestamp {
            let heads = self.heads();
            let commit = catch_panic(|| self.write_leaves(timestamp, &leaves))?;
            added.extend(self.record(heads, commit)?.unwrap_or_default());
        }
        Ok(added)
    }
}
