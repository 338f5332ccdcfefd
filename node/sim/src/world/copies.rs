//! Which disks have a row, or the content of a file. Only the disks are read here: what an engine believes does not count.

use super::short_lived::NOTES;
use super::{Node, World, Written};
use crate::failure::Problem;
use peat_content::Spec;
use peat_node_core::docs::row::RowView;
use peat_node_core::event::Write;
use peat_node_core::ids::Key;
use peat_node_core::timestamp::Timestamp;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub(super) type Rows = BTreeMap<Key, Vec<u8>>;

/// What a copy must have.
#[derive(Debug, Clone)]
pub(super) struct Original {
    pub(super) key: Key,
    last_write: Option<Timestamp>,
    /// A later write does not replace these.
    leaves: Vec<Written>,
    /// If the original is the content of a file, and not its row.
    content: Option<Spec>,
}

impl Original {
    /// One write, and the leaf that it has added.
    pub(super) fn of_write(key: Key, last_write: Option<Timestamp>, leaf: Option<&Written>) -> Self {
        Self { leaves: Vec::from_iter(leaf.cloned()), key, last_write, content: None }
    }

    pub(super) const fn is_row(&self) -> bool {
        self.content.is_none()
    }

    pub(super) fn is_in(&self, rows: &Rows) -> bool {
        let Some(row) = rows.get(&self.key) else { return false };
        let has_leaves = || {
            let document = RowView::parse(row).ok().and_then(|view| view.document().ok()?);
            document.is_some_and(|document| self.leaves.iter().all(|leaf| leaf.is_in(&document)))
        };
        last_write(row) >= self.last_write && (self.leaves.is_empty() || has_leaves())
    }
}

impl fmt::Display for Original {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {:?}", if self.content.is_some() { "content" } else { "row" }, self.key)
    }
}

/// The timestamp of the last write or delete in a row.
pub(super) fn last_write(row: &[u8]) -> Option<Timestamp> {
    RowView::parse(row).ok().map(|view| view.revision.newest().without_expiry())
}

/// Rows that a disk has lost. Receipts that it gave earlier were true.
#[derive(Debug)]
pub(super) struct Loss {
    pub(super) at: Duration,
    pub(super) node: Node,
    pub(super) rows: Rows,
    pub(super) contents: Vec<Spec>,
    /// Whether the node had announced its shutdown, so that its peers must not rely on it.
    pub(super) was_announced: bool,
}

impl Loss {
    pub(super) fn had(&self, original: &Original) -> bool {
        original.content.map_or_else(|| original.is_in(&self.rows), |spec| self.contents.contains(&spec))
    }
}

impl World {
    /// What needs a copy: the row of `key` on the disk of `node`, and the content that it describes if that is there too.
    pub(super) fn originals(&self, node: Node, key: &Key) -> impl Iterator<Item = Original> + use<> {
        let row = self.row(node, key);
        let content = self.content(node, key).map(|spec| Original { content: Some(spec), ..row.clone() });
        let row = if self.is_dispensable(node, key) { None } else { Some(row) };
        row.into_iter().chain(content)
    }

    /// Whether the document has expired with all its versions, and its tombstone is collected.
    fn is_dispensable(&self, node: Node, key: &Key) -> bool {
        let row = self.nodes[node].disk.rows.get(key);
        row.is_some_and(|row| RowView::parse(row).is_ok_and(|view| view.is_dispensable()))
    }

    fn row(&self, node: Node, key: &Key) -> Original {
        let last_write = self.nodes[node].disk.rows.get(key).and_then(|row| last_write(row));
        // A recreated document has the same leaves as before its delete, and those need not survive.
        let document =
            (key.collection() != NOTES || self.knows_of_delete(node, key)).then(|| self.document(node, key)).flatten();
        let of_key = self.kept.iter().filter(|written| written.key == *key);
        let leaves = of_key.filter(|written| document.as_ref().is_some_and(|it| written.is_in(it))).cloned().collect();
        Original { key: key.clone(), last_write, leaves, content: None }
    }

    /// Whether the disk of a node that `counts` has a copy.
    pub(super) fn has_copy(&self, original: &Original, counts: impl Fn(Node) -> bool) -> bool {
        (0..self.nodes.len()).filter(|node| counts(*node)).any(|node| match &original.content {
            Some(spec) => self.has_content(node, spec),
            None => original.is_in(&self.nodes[node].disk.rows),
        })
    }

    /// Whether the copy on the disk of `other` is as durable as one on the disk of `node`.
    pub(super) fn is_as_durable(&self, other: Node, node: Node) -> bool {
        other != node && (self.nodes[node].is_ephemeral || !self.nodes[other].is_ephemeral)
    }

    /// A node may drop a row only if it has handed that over. The receipt came during its present process.
    pub(super) fn check_handoff(&mut self, node: Node, writes: &BTreeMap<Key, Write>) {
        let dropped =
            writes.iter().filter(|(key, write)| write.row.is_empty() && self.nodes[node].disk.rows.contains_key(key));
        if let Some(original) =
            dropped.flat_map(|(key, _)| self.originals(node, key)).find(|original| !self.was_handed_off(node, original))
        {
            let node = self.nodes[node].me;
            let what = original.to_string();
            self.violation.get_or_insert(Problem::Dropped { node, what });
        }
    }

    /// Whether a node that is as durable as `node` has a copy, or had one on a disk that was lost since `node` started.
    fn was_handed_off(&self, node: Node, original: &Original) -> bool {
        let mut losses = self.losses.iter().filter(|loss| loss.at >= self.nodes[node].booted_at);
        self.has_copy(original, |other| self.is_as_durable(other, node))
            || losses.any(|loss| self.is_as_durable(loss.node, node) && loss.had(original))
    }
}
