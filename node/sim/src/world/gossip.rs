//! Nodes of the simulated world that find each other by the documents with their addresses.

use super::apps::key;
use super::{Event, Node, World};
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit, Input, PeerAddresses, Source, candidate_changes};
use peat_node_core::ids::{ADDRESS_COLLECTION, PeerId, RequestId};
use peat_node_core::peers::gossip::choose_peers;
use rand::Rng as _;
use std::time::Duration;

/// How often a node looks for new addresses. Real ones do so less often once they have found all.
const INTERVAL: Duration = Duration::from_secs(5);

impl World {
    /// Lets a node that has just started look for others, at a moment of its own.
    pub(super) fn start_gossip(&mut self, node: Node) {
        let boot = self.nodes[node].boot;
        let delay = self.third_rng.random_range(Duration::ZERO..INTERVAL);
        self.nodes[node].found = PeerAddresses::new();
        self.after(delay, Event::Gossip { node, boot });
    }

    /// Does what `discovery/gossip.rs` does in a real node, without signatures.
    pub(super) fn gossip(&mut self, node: Node, boot: u32) {
        if !self.runs(node, boot) {
            return;
        }
        let me = self.nodes[node].me;
        let own = key(ADDRESS_COLLECTION, &self.nodes[node].me.to_string());
        if !self.nodes[node].disk.rows.contains_key(&own) {
            let request = RequestId(self.id());
            let edit = Edit::Put(Document::default());
            let options = Condition::Always.into();
            self.nodes[node].inbox.push_back(Input::Write { request, key: own, edit, options });
        }
        let published = self.nodes[node].disk.rows.keys().filter(|key| key.collection() == ADDRESS_COLLECTION);
        let nodes: Vec<PeerId> = published.filter_map(|key| PeerId::parse(key.doc_id()).ok()).collect();
        let found: PeerAddresses =
            choose_peers(me, &nodes).into_iter().map(|peer| (peer, vec!["sim:1".to_owned()])).collect();
        let changes = candidate_changes(Source::Gossip, &self.nodes[node].found, &found);
        self.nodes[node].inbox.extend(changes);
        self.nodes[node].found = found;
        self.drive(node);
        self.after(INTERVAL, Event::Gossip { node, boot });
    }

    /// Neighbours of the node that has the fewest.
    pub(super) fn fewest_neighbours(&self) -> usize {
        (0..self.nodes.len()).map(|node| self.neighbour_count(node)).min().unwrap_or_default()
    }

    /// The number of connections of a node, whichever side has dialled.
    fn neighbour_count(&self, node: Node) -> usize {
        self.conns.values().filter(|(a, b)| *a == node || *b == node).count()
    }
}
