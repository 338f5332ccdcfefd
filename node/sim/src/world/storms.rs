//! Detects a traffic storm: two nodes that answer each other without progress, as fast as their link allows.
//!
//! Such a run still converges once the cause has passed, so no other check fails.

use super::{Node, World};
use crate::failure::Problem;
use bytes::Bytes;
use peat_node_core::ids::ConnId;
use peat_node_core::sync::frame::Frame;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time over which equal frames are counted.
const PERIOD: Duration = Duration::from_secs(2);

/// Most equal frames that a node may send on one connection in a period. Timers repeat a frame only a few times in a
/// second, but a frame that was delivered twice is also answered twice.
const MAX_REPEATS: usize = 50;

/// How often each frame was sent in the current period.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    period_start: Duration,
    counts: BTreeMap<(ConnId, Node, Bytes), usize>,
}

impl Repeats {
    /// Counts a frame. Returns how often it was sent in this period.
    fn count(&mut self, node: Node, conn: ConnId, frame: &Bytes, uptime: Duration) -> usize {
        if uptime >= self.period_start + PERIOD {
            self.period_start = uptime;
            self.counts.clear();
        }
        let count = self.counts.entry((conn, node, frame.clone())).or_default();
        *count += 1;
        *count
    }
}

impl World {
    /// Checks that `node` has not sent this frame too often.
    pub(super) fn check_repeats(&mut self, node: Node, conn: ConnId, frame: &Bytes) {
        if self.repeats.count(node, conn, frame, self.uptime) > MAX_REPEATS && self.violation.is_none() {
            let frame = format!("{:?}", Frame::decode(frame.clone()));
            self.violation = Some(Problem::Storm { node: self.nodes[node].me, frame });
        }
    }
}
