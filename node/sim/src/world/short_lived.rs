//! Short-lived documents: written once, deleted soon after, possibly at another node, and mostly never written again.
//! An acknowledged delete must hold, whatever fails around it.

use super::apps::key;
use super::recreation::{content, is_recreated};
use super::{Event, Node, World};
use peat_node_core::event::{Condition, Edit, Input};
use peat_node_core::ids::{Key, RequestId};
use rand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;

/// Their collection.
pub(super) const NOTES: &str = "notes";

/// Longest lifetime of such a document, and longest wait for it to reach the node that deletes it.
const MAX_LIFETIME: Duration = Duration::from_secs(5);

/// The state of the short-lived documents.
#[derive(Debug, Default)]
pub(super) struct ShortLived {
    /// Writes in progress.
    writes: BTreeMap<RequestId, Key>,
    /// Deletes in progress.
    deletes: BTreeMap<RequestId, Key>,
    /// Documents that were deleted for good.
    deleted: Vec<Key>,
}

impl ShortLived {
    pub(super) fn deleted(&self) -> &[Key] {
        &self.deleted
    }
}

impl World {
    /// Documents that were deleted for good.
    pub(crate) fn deleted(&self) -> &[Key] {
        self.short_lived.deleted()
    }

    /// Accompanies some writes with a short-lived document.
    pub(super) fn write_short_lived(&mut self, node: Node) {
        if self.scenario.short_lived <= 0.0 || !self.third_rng.random_bool(self.scenario.short_lived) {
            return;
        }
        let request = RequestId(self.id());
        let key = key(NOTES, &self.doc_id("brief", request.0));
        self.short_lived.writes.insert(request, key.clone());
        self.record_own_write(node, &key);
        let edit = Edit::Put(content(&key));
        self.nodes[node].inbox.push_back(Input::Write { request, key, edit, options: Condition::Always.into() });
    }

    /// Handles the answer to a write or delete of such a document.
    pub(super) fn finish_short_lived(&mut self, request: RequestId, is_done: bool) {
        if let Some(key) = self.short_lived.writes.remove(&request)
            && is_done
        {
            self.delete_later(key);
        }
        let deleted = self.short_lived.deletes.remove(&request);
        if !is_done {
            return;
        }
        match deleted {
            Some(key) if is_recreated(&key) => self.plan_recreation(&key),
            deleted => self.short_lived.deleted.extend(deleted),
        }
    }

    fn delete_later(&mut self, key: Key) {
        let after = self.third_rng.random_range(Duration::ZERO..MAX_LIFETIME);
        let node = self.third_rng.random_range(0..self.nodes.len());
        self.after(after, Event::Delete { node, key });
    }

    /// Deletes the document if it has reached `node`; otherwise tries again later.
    pub(super) fn delete_for_good(&mut self, node: Node, key: Key) {
        if !self.takes_calls(node) || self.document(node, &key).is_none() {
            return self.delete_later(key);
        }
        let request = RequestId(self.id());
        self.short_lived.deletes.insert(request, key.clone());
        let terms = Condition::Always.into();
        self.nodes[node].inbox.push_back(Input::Write { request, key, edit: Edit::Delete, options: terms });
        self.drive(node);
    }
}
