//! Finds when each leaf of a document was last written.
//!
//! Between unrelated histories the later write of a leaf wins. A list with all its content is one leaf, and every edit
//! inside it is a write.

use super::super::full::{from_change_time, leaves};
use super::Timestamp;
use crate::docs::value::Value;
use automerge::legacy::{Key, ObjectId, OpId, OpType};
use automerge::{Automerge, Change};
use std::collections::{BTreeMap, HashMap};

/// Leaves by path with the timestamps of their last writes. A removed leaf has no value.
pub(super) type TimestampedLeaves = BTreeMap<String, (Timestamp, Option<Value>)>;

/// The leaves of `doc`, which consists of `changes`. `in_snapshot`: when the leaves in its snapshot were written.
pub(super) fn read(
    doc: &Automerge,
    changes: &[Change],
    in_snapshot: &BTreeMap<String, Timestamp>,
) -> TimestampedLeaves {
    let mut finder = TouchFinder::default();
    let mut in_changes = HashMap::new();
    for change in changes {
        let timestamp = from_change_time(change.timestamp());
        for leaf in finder.find(change).into_keys() {
            let newest = in_changes.entry(leaf).or_insert(timestamp);
            *newest = timestamp.max(*newest);
        }
    }
    let leaves = leaves::read(doc, None).into_iter();
    let newest = |key: &String| in_changes.get(key).max(in_snapshot.get(key)).copied().unwrap_or_default();
    leaves.map(|(key, leaf)| (key.clone(), (newest(&key), leaf.value))).collect()
}

/// How a change wrote a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Touch {
    /// It edited the list that the leaf is.
    Within,
    /// It wrote the whole leaf.
    Whole,
}

/// Finds the leaves that changes write.
#[derive(Default)]
pub(super) struct TouchFinder {
    /// The leaf that contains each object.
    objects: HashMap<OpId, String>,
}

impl TouchFinder {
    /// The leaves that `change` writes. Call this for all its dependencies first.
    pub(super) fn find(&mut self, change: &Change) -> BTreeMap<String, Touch> {
        let expanded = change.decode();
        let first = expanded.start_op.get();
        let mut touched = BTreeMap::new();
        for (operation, number) in expanded.operations.into_iter().zip(first..) {
            let (leaf, touch) = match (&operation.obj, &operation.key) {
                (ObjectId::Root, Key::Map(key)) => (key.to_string(), Touch::Whole),
                (ObjectId::Root, Key::Seq(_)) => continue,
                (ObjectId::Id(object), _) => match self.objects.get(object) {
                    Some(leaf) => (leaf.clone(), Touch::Within),
                    None => continue,
                },
            };
            if matches!(operation.action, OpType::Make(_)) {
                self.objects.insert(OpId::new(number, &expanded.actor_id), leaf.clone());
            }
            let known = touched.entry(leaf).or_insert(touch);
            *known = touch.max(*known);
        }
        touched
    }
}
