//! Applications: they read what is durable, write, and remember what was acknowledged.

use super::edits::{Shape, merge_rules};
use super::{Event, Node, SWEEP, World, Written};
use crate::failure::Problem;
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::{RowView, State};
use peat_node_core::event::{Condition, Edit, Input, Reply, RequestError, WriteConcern, WriteOptions};
use peat_node_core::ids::{Collection, Key, POLICY_COLLECTION, RequestId, is_reserved};
use peat_node_core::policy::{Deletion, Policy};
use rand::Rng;
use std::time::Duration;

/// The collection whose documents expire by its policy.
pub(super) const EXPIRING: &str = "beacons";

/// Seconds that the policy gives a document: less than the clocks differ.
pub(super) const LIFETIME: u64 = 20;

/// How long a writer waits for a neighbour.
const CONCERN_LIMIT: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn answer(&mut self, node: Node, request: RequestId, answer: Result<Reply, RequestError>) {
        if let Some(written) = self.awaited.remove(&request) {
            if let Ok(Reply::Stored { enough: true, .. }) = answer {
                self.check_acknowledged(node, written);
            }
            return;
        }
        if let Some(write) = self.changes.remove(&request)
            && answer.is_ok()
        {
            self.record_local_write(node, &write);
        }
        self.acknowledged += usize::from(answer.is_ok());
        self.finish_put(request, answer.is_ok());
        self.finish_short_lived(request, answer.is_ok());
        if let Some(collection) = self.policy_writes.remove(&request)
            && answer.is_err()
        {
            // Without the policy, tombstones would stay for days.
            return self.set_policy(collection);
        }
        if let (Some(written), Ok(Reply::Written(_))) = (self.pending.remove(&request), answer) {
            self.await_neighbour(node, &written);
            self.kept.push(written);
        }
    }

    /// In faulty runs, every fourth writer waits until a neighbour has stored its write.
    fn await_neighbour(&mut self, node: Node, written: &Written) {
        if self.scenario.loss <= 0.0 || !written.value.is_multiple_of(4) {
            return;
        }
        let request = RequestId(self.id());
        self.awaited.insert(request, written.clone());
        let concern = WriteConcern { peers: 1, ..WriteConcern::default() };
        let input = Input::AwaitConcern { request, key: written.key.clone(), concern, limit: CONCERN_LIMIT };
        let boot = self.nodes[node].boot;
        self.after(Duration::ZERO, Event::Arrive { node, boot, input });
    }

    fn check_acknowledged(&mut self, writer: Node, written: Written) {
        let has = |node: Node| self.document(node, &written.key).is_some_and(|document| written.is_in(&document));
        if (0..self.nodes.len()).any(|node| node != writer && has(node)) {
            self.stored += 1;
        } else {
            self.falsely_acknowledged = Some(written);
        }
    }

    /// One write of an application. Kinds 0 to 3 must survive once acknowledged; documents of the others come and go.
    pub(super) fn write(&mut self, node: Node) {
        if !self.takes_calls(node) {
            return;
        }
        if self.nodes[node].writing {
            // The application reads, adds a leaf and puts in one step. Between two steps the driver could merge a leaf
            // that the put would then rightly remove.
            self.after(Duration::from_millis(10), Event::Write { node });
            return;
        }
        let request = RequestId(self.id());
        let value = request.0;
        let kind = self.rng.random_range(0..6);
        let shared = self.rng.random_range(0..6_u32);
        let (key, leaf) = match kind {
            0 => (key("single", &self.doc_id("doc", value)), "only".to_owned()),
            1 | 2 => (key("shared", &self.doc_id("doc", u64::from(shared))), format!("leaf-{value}")),
            3 => (key("tracks", &self.doc_id("own", value)), "only".to_owned()),
            4 => (key("tracks", &self.doc_id("doc", u64::from(shared))), "last".to_owned()),
            _ => (key("notes", &self.doc_id("doc", u64::from(shared))), format!("leaf-{}", value % 3)),
        };
        let shape = self.shape();
        let has_rules =
            self.document(node, &self::key(POLICY_COLLECTION, key.collection())).is_some() && matches!(kind, 1 | 2);
        // Earlier releases can lose elements of lists.
        let is_logged = shape == Shape::Deep && !self.scenario.is_mixed;
        let written = Written { key, object: Written::object_of(shape), leaf, value, is_logged };
        let must_survive = kind < 4;
        if must_survive {
            self.pending.insert(request, written.clone());
        }
        let input = if !must_survive && self.rng.random_bool(0.3) {
            Input::Write { request, key: written.key.clone(), edit: Edit::Delete, options: Condition::Always.into() }
        } else {
            let edit = self.edit(node, &written, shape, has_rules);
            // In faulty runs, some of the documents that come and go expire.
            let ttl = if must_survive {
                self.lasting_ttl()
            } else if self.scenario.loss > 0.0 {
                Ttl::from_secs(value % 7)
            } else {
                None
            };
            // As in the API, a put of a document asserts nothing.
            let asserts = value.is_multiple_of(2) && !matches!(edit, Edit::Put(_));
            let terms = WriteOptions { ttl, asserts, ..WriteOptions::default() };
            Input::Write { request, key: written.key.clone(), edit, options: terms }
        };
        self.record_own_write(node, &written.key);
        self.nodes[node].inbox.push_back(input);
        self.write_short_lived(node);
        self.write_expiring(node);
        self.drive(node);
    }

    /// Names all tombstones and expiring documents to each node, which collects or expires those that are due. One
    /// that is over its disk budget collects all.
    pub(super) fn sweep(&mut self) {
        for node in 0..self.nodes.len() {
            let deleted = |row: &[u8]| RowView::parse(row).is_ok_and(|view| view.state == State::Deleted);
            let rows =
                self.nodes[node].disk.rows.iter().filter(|(key, row)| key.collection() == EXPIRING || deleted(row));
            let keys: Vec<Key> = rows.map(|(key, _)| key.clone()).collect();
            let is_full = self.uptime < self.nodes[node].commits.over_budget_until;
            if self.nodes[node].core.is_some() {
                let early = is_full.then(|| Input::CollectEarly { keys: keys.clone() });
                self.nodes[node]
                    .inbox
                    .extend(early.into_iter().chain([Input::DiskFull(is_full), Input::Expire { keys }]));
                self.drive(node);
            }
        }
        self.after(SWEEP, Event::Sweep);
    }

    /// Shortens the times of the collections with a built-in policy.
    pub(super) fn set_collection_policies(&mut self) {
        self.set_policy("tracks");
        if self.scenario.has_expiry {
            self.set_policy(EXPIRING);
        }
    }

    /// Repeats the requests that the last process of the first node has not answered.
    pub(super) fn repeat_policy_writes(&mut self) {
        std::mem::take(&mut self.policy_writes).into_values().for_each(|collection| self.set_policy(collection));
    }

    fn set_policy(&mut self, collection: &'static str) {
        let request = RequestId(self.id());
        let boot = self.nodes[0].boot;
        self.policy_writes.insert(request, collection);
        let tombstone_ttl = Some(self.scenario.tombstone_ttl.as_secs());
        let (deletion, soft_delete_ttl) =
            if collection == EXPIRING { (Deletion::ImplicitTtl, Some(LIFETIME)) } else { (Deletion::Tombstone, None) };
        let edit = Edit::Put(Policy { deletion, soft_delete_ttl, tombstone_ttl, ..Policy::default() }.to_document());
        let input =
            Input::Write { request, key: key(POLICY_COLLECTION, collection), edit, options: Condition::Always.into() };
        self.after(Duration::ZERO, Event::Arrive { node: 0, boot, input });
    }

    /// Sets the merge rules of the documents that all nodes edit, at the first node. Nobody counts without them.
    pub(super) fn set_merge_rules(&mut self) {
        if self.scenario.structured <= 0.0 {
            return;
        }
        let Some(rules) = merge_rules() else { return };
        let edit = Edit::Put(rules.add_to(Policy::default().to_document()));
        // Outside the sequence of ids, so that earlier seeds keep their values.
        let request = RequestId(u64::MAX);
        let key = key(POLICY_COLLECTION, "shared");
        let input = Input::Write { request, key, edit, options: Condition::Always.into() };
        self.after(Duration::ZERO, Event::Arrive { node: 0, boot: self.nodes[0].boot, input });
    }

    /// The durable document at `node`, as an application reads it.
    pub(super) fn document(&self, node: Node, key: &Key) -> Option<Document> {
        RowView::parse(self.nodes[node].disk.rows.get(key)?).ok()?.document().ok()?
    }

    /// Deletes every live document at the first node.
    pub(crate) fn delete_everything(&mut self) -> Result<(), Problem> {
        self.awaited.clear();
        for node in 0..self.nodes.len() {
            // A delete removes the leaves by which a copy is recognised.
            self.check_unsent(node, false);
        }
        let keys = self.nodes[0].disk.rows.keys().filter(|key| !is_reserved(key.collection()));
        let keys: Vec<Key> = keys.cloned().collect();
        for key in keys {
            let request = RequestId(self.id());
            let boot = self.nodes[0].boot;
            let input = Input::Write { request, key, edit: Edit::Delete, options: Condition::Always.into() };
            self.after(Duration::ZERO, Event::Arrive { node: 0, boot, input });
        }
        self.run_until(self.uptime + Duration::from_secs(1))
    }
}

#[expect(clippy::expect_used, reason = "constants of the simulator, checked by its every run")]
pub(super) fn key(collection: &str, id: &str) -> Key {
    let collection = Collection::parse(collection).expect("a valid collection");
    Key::new(&collection, id).expect("a valid id")
}
