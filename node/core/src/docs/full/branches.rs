//! Tells the two sides of a merge apart, if it may need a correction.

use super::leaves::Leaves;
use crate::docs::path;
use crate::docs::value::Value;
use automerge::legacy::{Key, ObjectId};
use automerge::{Change, ChangeHash, ExpandedChange};
use std::collections::BTreeSet;

/// The heads of two concurrent branches of a history.
#[derive(Debug)]
pub(in crate::docs) struct Branches {
    /// What both build on.
    pub(in crate::docs) base: Vec<ChangeHash>,
    pub(in crate::docs) ours: Vec<ChangeHash>,
    pub(in crate::docs) theirs: Vec<ChangeHash>,
}

/// What the new changes of a peer build on, and what they write.
#[derive(Default)]
pub(super) struct Incoming {
    hashes: BTreeSet<ChangeHash>,
    base: BTreeSet<ChangeHash>,
    /// The paths of the outermost fields.
    fields: BTreeSet<String>,
    has_list_edits: bool,
}

impl Incoming {
    /// Call this for the dependencies of a change first.
    pub(super) fn add(&mut self, change: &Change, content: &ExpandedChange) {
        self.base.extend(change.deps().iter().filter(|dep| !self.hashes.contains(dep)));
        self.hashes.insert(change.hash());
        for operation in &content.operations {
            match (&operation.obj, &operation.key) {
                (ObjectId::Root, Key::Map(key)) => {
                    self.fields.insert(path::parents(key).next().unwrap_or(key).to_owned());
                }
                (ObjectId::Root | ObjectId::Id(_), Key::Map(_) | Key::Seq(_)) => self.has_list_edits = true,
            }
        }
    }

    /// The branches of a document that had the heads `ours`, and has `heads` and `leaves` now. None if the peer had all
    /// our changes, or if it wrote only fields that never had anything but plain values.
    pub(super) fn branches(self, ours: &[ChangeHash], heads: &[ChangeHash], leaves: &Leaves) -> Option<Branches> {
        let theirs: Vec<ChangeHash> = heads.iter().filter(|head| self.hashes.contains(head)).copied().collect();
        let is_packed_whole = leaves.get("").is_some_and(|root| root.value.is_some());
        let is_needed = theirs.len() < heads.len()
            && (self.has_list_edits
                || is_packed_whole
                || self.fields.iter().any(|field| has_more_than_plain_values(field, leaves)));
        is_needed.then(|| Branches { base: self.base.into_iter().collect(), ours: ours.to_vec(), theirs })
    }
}

/// Whether `field` has a removed leaf, a list, a packed value, or a leaf with others inside it.
fn has_more_than_plain_values(field: &str, leaves: &Leaves) -> bool {
    path::subtree(leaves, field).any(|(key, leaf)| {
        // Shares add to an integer, and hide any other value.
        let is_integer = leaf.shown().is_some_and(Value::is_i64);
        let is_hidden = path::inside(leaves, key).any(|(inside, _)| !is_integer || path::share(inside).is_none());
        is_hidden || leaf.value.as_ref().is_none_or(|value| value.is_array() || value.is_packed())
    })
}
