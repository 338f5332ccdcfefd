//! Documents that expire by the policy of their collection. Some writers set a longer time of their own.

use super::apps::{EXPIRING, LIFETIME, key};
use super::{Node, World};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Edit, Input, WriteOptions};
use peat_node_core::ids::RequestId;
use rand::Rng as _;
use serde_json::Map;

impl World {
    /// Accompanies some writes with such a document.
    pub(super) fn write_expiring(&mut self, node: Node) {
        if !self.scenario.has_expiry || !self.mix_rng.random_bool(0.2) {
            return;
        }
        let request = RequestId(self.id());
        let number = self.mix_rng.random_range(0..9);
        let key = key(EXPIRING, &self.doc_id("doc", number));
        self.record_own_write(node, &key);
        let edit = Edit::Put(Document::from_map(Map::from_iter([("last".to_owned(), request.0.into())])));
        let ttl = if self.mix_rng.random_bool(0.2) { Ttl::from_secs(LIFETIME * 1000) } else { None };
        let options = WriteOptions { ttl, ..WriteOptions::default() };
        self.nodes[node].inbox.push_back(Input::Write { request, key, edit, options });
    }
}
