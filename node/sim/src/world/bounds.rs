//! Bounds of what a node keeps for its neighbours, checked while everything fails: memory stays bounded whatever the
//! network and the disk do.

use super::{Node, World};
use crate::failure::Problem;
use peat_node_core::event::{Input, NetworkAction, Outputs, Priority};
use peat_node_core::ids::ConnId;
use peat_node_core::sync::frame::MAX_FRAME_BYTES;
use std::collections::BTreeMap;

/// Cache size of each node in bytes.
pub(super) const CACHE: usize = 2 << 20;

/// The cache, and what the engine keeps of other generations in addition.
const MOST_CACHED: usize = CACHE + (8 << 20);

/// Bytes that the engine hands to the transport for one connection and priority before it waits. The last frame may
/// exceed it.
const WINDOW: usize = (1 << 20) + MAX_FRAME_BYTES;

/// The backlog of one neighbour counts a row up to four times: in the send queue, gathered, ready to be announced, and
/// recently announced.
const COUNTS_PER_ROW: usize = 4;

/// What the backlog may count in addition. An announced document counts again with each change within a second, even if
/// the commit failed and there is no row.
const MAX_RECOUNTED: usize = 64;

/// Batches between two checks of a node's statistics, which cost more than the batches.
const CHECK_EVERY: u64 = 16;

/// Bytes that were sent on a connection and have not left, by node, connection and priority.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    bytes: BTreeMap<(Node, ConnId, usize), usize>,
    batches: u64,
}

impl InFlight {
    /// Subtracts what the transport has sent.
    pub(super) fn note_input(&mut self, node: Node, input: &Input) {
        if let Input::Sent { conn, priority, bytes, .. } = input {
            self.give_back(node, *conn, *priority, *bytes);
        }
    }

    pub(super) fn give_back(&mut self, node: Node, conn: ConnId, priority: Priority, bytes: usize) {
        let stream = (node, conn, priority as usize);
        if let Some(in_flight) = self.bytes.get_mut(&stream) {
            *in_flight = in_flight.saturating_sub(bytes);
            if *in_flight == 0 {
                self.bytes.remove(&stream);
            }
        }
    }

    /// Adds what a batch sends. Returns the most that any of its connections has in flight.
    fn note_outputs(&mut self, node: Node, outputs: &Outputs) -> usize {
        let mut most = 0;
        for output in &outputs.actions {
            let NetworkAction::Send { conn, priority, frame, .. } = output else { continue };
            let bytes = self.bytes.entry((node, *conn, *priority as usize)).or_default();
            *bytes += frame.len();
            most = most.max(*bytes);
        }
        most
    }

    /// The process at `node` is gone, and its frames with it.
    pub(super) fn forget(&mut self, node: Node) {
        self.bytes.retain(|(of, ..), _| *of != node);
    }
}

impl World {
    /// Checks the bounds after a batch.
    pub(super) fn check_bounds(&mut self, node: Node, outputs: &Outputs) {
        let in_flight = self.in_flight.note_outputs(node, outputs);
        self.in_flight.batches += 1;
        let is_due = self.in_flight.batches.is_multiple_of(CHECK_EVERY);
        let overflow =
            exceeds("bytes in flight", in_flight, WINDOW).or_else(|| self.exceeded_statistic(node, outputs, is_due));
        if let Some((queue, holds, most)) = overflow {
            let node = self.nodes[node].me;
            self.violation.get_or_insert(Problem::Overflow { node, queue, holds, most });
        }
    }

    /// Checks the statistics of a node, if that is due. Returns the queue, its size and its limit.
    fn exceeded_statistic(&self, node: Node, outputs: &Outputs, is_due: bool) -> Option<(&'static str, usize, usize)> {
        let node = &self.nodes[node];
        if !is_due {
            return None;
        }
        let core = node.core.as_ref()?;
        // A full disk may have refused every row that is announced.
        let failed = node.commits.failed.iter().filter(|key| !outputs.writes.contains_key(key));
        let new = outputs.writes.keys().chain(failed).filter(|key| !node.disk.rows.contains_key(key)).count();
        let rows = node.disk.rows.len() + new;
        let backlog = core.peers().iter().map(|peer| peer.backlog).max().unwrap_or(0);
        let stats = core.stats();
        exceeds("documents that one neighbour is owed", backlog, rows * COUNTS_PER_ROW + MAX_RECOUNTED)
            .or_else(|| exceeds("neighbours", stats.connected_peers, self.nodes.len() - 1))
            .or_else(|| exceeds("bytes of hot documents", stats.cache_bytes, MOST_CACHED))
    }
}

fn exceeds(queue: &'static str, holds: usize, most: usize) -> Option<(&'static str, usize, usize)> {
    (holds > most).then_some((queue, holds, most))
}
