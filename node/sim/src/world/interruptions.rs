//! Short interruptions of one node or link. Each ends by itself, or with the process.

use super::{Event, Node, World};
use peat_node_core::event::{Input, Source};
use peat_node_core::ids::{ConnId, RequestId};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_LENGTH: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn interrupt(&mut self, node: Node) {
        let conns = self.conns.iter().filter(|(_, (a, b))| *a == node || *b == node);
        let conns: Vec<(ConnId, Node)> = conns.map(|(conn, (a, b))| (*conn, a + b - node)).collect();
        let Some(&(conn, other)) = conns.choose(&mut self.mix_rng) else { return };
        let peer = self.nodes[other].me;
        let addresses = vec!["sim:1".to_owned()];
        let request = RequestId(self.id());
        let length = self.mix_rng.random_range(Duration::ZERO..MAX_LENGTH);
        let (begin, end) = match self.mix_rng.random_range(0..7) {
            0 => (Input::Disconnect { request, peer }, vec![Input::Connect { request, peer, addresses }]),
            1 => {
                let peers = BTreeSet::from([peer]);
                let candidate = Input::AddCandidate { source: Source::Membership, peer, addresses };
                (Input::Revoke { peers: peers.clone() }, vec![Input::Reinstate { peers }, candidate])
            }
            2 => (Input::Sync { request, active: false }, vec![Input::Sync { request, active: true }]),
            3 => {
                self.nodes[node].commits.over_budget_until = self.uptime + length * 3;
                return self.nodes[node].commits.fill_until(self.uptime + length);
            }
            4 => return self.change_link(conn),
            _ => return self.lose_connection(conn, length),
        };
        self.tell(node, begin);
        let boot = self.nodes[node].boot;
        end.into_iter().for_each(|input| self.after(length, Event::Arrive { node, boot, input }));
    }
}
