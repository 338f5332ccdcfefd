//! Documents that two nodes recreate after a delete, possibly without knowing of each other.
//!
//! Each of the two omits one of the old leaves and writes the other one with its old value. Both writes must survive.
//! Recreating a document before the node knows of the delete would only lose to the delete.

use super::edits::Shape;
use super::{Event, Node, World, Written};
use peat_node_core::docs::Document;
use peat_node_core::docs::row::{Revision, RowView};
use peat_node_core::event::{Condition, Input};
use peat_node_core::ids::{Key, RequestId};
use rand::Rng;
use serde_json::{Map, Value};
use std::time::Duration;

/// The leaves of such a document at first. Each of the two nodes writes one of them again.
const LEAVES: [&str; 2] = ["one", "other"];
const VALUE: u64 = 1;

/// How often a node is checked until it can write.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Half of the short-lived documents are recreated.
pub(super) fn is_recreated(key: &Key) -> bool {
    key.doc_id().ends_with(['0', '2', '4', '6', '8'])
}

/// The content of a document that will be deleted.
pub(super) fn content(key: &Key) -> Document {
    let leaf = |leaf: &str| (leaf.to_owned(), Value::from(VALUE));
    Document::from_map(if is_recreated(key) { LEAVES.map(leaf).into_iter().collect() } else { Map::new() })
}

impl World {
    /// `key` was deleted: schedules its recreation at two nodes.
    pub(super) fn plan_recreation(&mut self, key: &Key) {
        for leaf in LEAVES {
            let node = self.third_rng.random_range(0..self.nodes.len());
            self.after(CHECK_INTERVAL, Event::Recreate { node, key: key.clone(), leaf });
        }
    }

    /// Writes `leaf` at `node` if that knows of the delete; otherwise tries again later.
    pub(super) fn recreate(&mut self, node: Node, key: Key, leaf: &'static str) {
        if self.uptime >= self.scenario.fault_time {
            return;
        }
        let can_write = self.takes_calls(node) && !self.nodes[node].writing;
        if !can_write || !self.knows_of_delete(node, &key) {
            return self.after(CHECK_INTERVAL, Event::Recreate { node, key, leaf });
        }
        let request = RequestId(self.id());
        let written = Written { key: key.clone(), object: None, leaf: leaf.to_owned(), value: VALUE, is_logged: false };
        let edit = self.edit(node, &written, Shape::Flat, false);
        self.pending.insert(request, written);
        self.nodes[node].inbox.push_back(Input::Write { request, key, edit, options: Condition::Always.into() });
        self.drive(node);
    }

    pub(super) fn knows_of_delete(&self, node: Node, key: &Key) -> bool {
        let revision = self.nodes[node].disk.rows.get(key).and_then(|row| Some(RowView::parse(row).ok()?.revision));
        matches!(revision, Some(Revision::Full { lifecycle, .. }) if lifecycle.tombstone.is_some())
    }
}
