//! Writes the corrections of a merge; see [`crate::docs::reconcile`].

use super::edit::{ListEdit, packing, rewrite_leaf};
use super::{Applied, FullDoc, FullError, catch_panic, commit_options, leaves};
use crate::base::timestamp::Timestamp;
use crate::docs::value::Value;
use automerge::{ActorId, ChangeHash};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Leaves to write with these timestamps, or to remove if they have no value.
pub(in crate::docs) type Corrections = BTreeMap<String, (Timestamp, Option<Value>)>;

/// Leaves that one change writes.
type Leaves = Vec<(String, Option<Value>)>;

impl FullDoc {
    /// Writes one change for each timestamp, and adds them to `applied`. Returns whether there were any.
    pub(in crate::docs) fn correct(
        &mut self,
        corrections: Corrections,
        applied: &mut Applied,
    ) -> Result<bool, FullError> {
        if corrections.is_empty() {
            return Ok(false);
        }
        applied.added.extend(self.write_dated(corrections)?);
        applied.document = Some(self.document());
        Ok(true)
    }

    /// Writes leaves with the given timestamps, and returns the changes. They are the same on every node.
    pub(super) fn write_dated(&mut self, corrections: Corrections) -> Result<Vec<u8>, FullError> {
        let mut by_timestamp: BTreeMap<Timestamp, Leaves> = BTreeMap::new();
        for (key, (timestamp, value)) in corrections {
            by_timestamp.entry(timestamp).or_default().push((key, value));
        }
        let own_actor = self.doc.get_actor().clone();
        let mut added = Vec::new();
        for (timestamp, leaves) in by_timestamp {
            let heads = self.heads();
            let mapping = if self.needs_long_diff(&leaves) { LONG_DIFF_MAPPING } else { MAPPING };
            self.doc.set_actor(actor(mapping, &heads, timestamp, &leaves));
            let commit = catch_panic(|| self.write_leaves(timestamp, &leaves))?;
            added.extend(self.record(heads, commit)?.unwrap_or_default());
        }
        self.doc.set_actor(own_actor);
        Ok(added)
    }

    fn needs_long_diff(&self, leaves: &Leaves) -> bool {
        leaves.iter().filter(|(_, new)| new.as_ref().is_some_and(Value::is_array)).any(|(key, new)| {
            let old = leaves::read_one(&self.doc, key, None);
            ListEdit::of(&self.doc, key, old.as_ref(), new.as_ref()).is_some_and(|list| list.needs_long_diff())
        })
    }

    pub(super) fn write_leaves(
        &mut self,
        timestamp: Timestamp,
        leaves: &Leaves,
    ) -> Result<Option<ChangeHash>, FullError> {
        let old: Vec<_> = leaves.iter().map(|(key, _)| leaves::read_one(&self.doc, key, None)).collect();
        let lists = leaves.iter().zip(&old);
        let lists: Vec<_> =
            lists.map(|((key, new), old)| ListEdit::of(&self.doc, key, old.as_ref(), new.as_ref())).collect();
        self.divide_for(leaves.iter().map(|(_, value)| value.as_ref()))?;
        let mut edit = self.doc.transaction();
        for ((key, value), list) in leaves.iter().zip(lists) {
            let written = match list.filter(|list| !list.is_empty()) {
                Some(list) => list.write(&mut edit),
                None => rewrite_leaf(&mut edit, key, value.as_ref()),
            };
            written.map_err(FullError::edit)?;
        }
        Ok(edit.commit_with(commit_options(timestamp)).0)
    }
}

/// Version of the mapping from corrections to operations. Another mapping makes another change, which needs another
/// actor.
const MAPPING: &str = "correction 1";

/// That of corrections for which releases up to `753cf511` make other operations. All others keep the earlier mapping,
/// because two changes for one correction insert its elements twice.
const LONG_DIFF_MAPPING: &str = "correction 2";

/// Begins the actors of corrections.
const TAG: &[u8] = b"pt0";

/// A hash of everything that determines the change.
pub(super) fn actor(mapping: &str, deps: &[ChangeHash], timestamp: Timestamp, leaves: &Leaves) -> ActorId {
    let mut hash = Sha256::new_with_prefix(mapping);
    deps.iter().for_each(|dep| hash.update(dep.0));
    hash.update(timestamp.0.to_be_bytes());
    for (key, value) in leaves {
        hash.update(packing(value.as_ref()));
        let value = value.as_ref().map_or_else(|| "-".to_owned(), Value::to_json);
        hash.update(format!("{} {key}{} {value}", key.len(), value.len()));
    }
    ActorId::from([TAG, &hash.finalize()[TAG.len()..16]].concat())
}

/// Whether `actor` wrote with the timestamp of another write.
pub(in crate::docs) fn is_dated(actor: &ActorId) -> bool {
    actor.to_bytes().starts_with(TAG)
}
