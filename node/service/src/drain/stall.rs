//! Detects that no more acknowledgements will come.
//!
//! A draining node waits for slow peers, but not for one with sync off, which only answers keep-alives. It also goes on
//! waiting while a connection is silent: on a fast link that one is closed within seconds, and the peer may reconnect, or another peer
//! may take its place.

use peat_node_core::ids::ConnId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Sending this much is progress, since it contains documents: keep-alives and sync requests are smaller.
const PROGRESS_BYTES: u64 = 32 * 1024;

/// A connection is alive if something was received within this time. Keep-alives come every two seconds.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Progress of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Progress {
    /// Documents not yet sent.
    pub(super) unsent: usize,
    /// Documents sent but not acknowledged.
    pub(super) unacknowledged: usize,
    pub(super) bytes_sent: u64,
    pub(super) bytes_received: u64,
}

#[derive(Debug)]
pub(super) struct StallDetector {
    connections: BTreeMap<ConnId, Progress>,
    last_progress: Instant,
    last_received: BTreeMap<ConnId, Instant>,
}

impl StallDetector {
    pub(super) const fn new(now: Instant) -> Self {
        Self { connections: BTreeMap::new(), last_progress: now, last_received: BTreeMap::new() }
    }

    /// Records the progress of all present connections.
    pub(super) fn update(&mut self, now: Instant, connections: BTreeMap<ConnId, Progress>) {
        for (conn, progress) in &connections {
            if self.connections.get(conn).is_none_or(|before| before.bytes_received != progress.bytes_received) {
                self.last_received.insert(*conn, now);
            }
        }
        self.last_received.retain(|conn, _| connections.contains_key(conn));
        let documents = |connections: &BTreeMap<ConnId, Progress>| -> Vec<_> {
            let connections = connections.iter();
            connections.map(|(conn, p)| (*conn, p.unsent, p.unacknowledged, p.bytes_sent / PROGRESS_BYTES)).collect()
        };
        if documents(&connections) != documents(&self.connections) {
            self.last_progress = now;
        }
        self.connections = connections;
    }

    /// Whether there was no progress for `timeout` although all connections are alive.
    pub(super) fn is_stalled(&self, now: Instant, timeout: Duration) -> bool {
        now.duration_since(self.last_progress) >= timeout
            && self.last_received.values().all(|received| is_alive(*received, now))
    }
}

/// Whether a connection has received something recently. On a silent one, a lack of progress is no stall of the peer.
fn is_alive(last_received: Instant, now: Instant) -> bool {
    now.duration_since(last_received) < LIVENESS_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(unacknowledged: usize, bytes_sent: u64, bytes_received: u64) -> Progress {
        Progress { unsent: 0, unacknowledged, bytes_sent, bytes_received }
    }

    /// Whether a connection is stalled after ten seconds with so many bytes in each.
    fn is_stalled(sent: u64, received: u64) -> bool {
        let started = Instant::now();
        let at = |second| started + Duration::from_secs(second);
        let mut detector = StallDetector::new(started);
        for second in 0..=10 {
            detector.update(at(second), BTreeMap::from([(ConnId(1), progress(1, second * sent, second * received))]));
        }
        detector.is_stalled(at(10), Duration::from_secs(4))
    }

    #[test]
    fn only_a_live_connection_without_documents_is_stalled() {
        assert!(is_stalled(100, 100), "keep-alives only");
        assert!(!is_stalled(PROGRESS_BYTES, 100), "documents are under way");
        assert!(!is_stalled(100, 0), "the connection may be dead");
    }

    #[test]
    fn an_acknowledgement_or_a_new_connection_is_progress() {
        let (started, timeout) = (Instant::now(), Duration::from_secs(4));
        let later = started + timeout;
        for (conn, unacknowledged, is_stalled) in [(1, 7, true), (1, 6, false), (2, 7, false)] {
            let mut detector = StallDetector::new(started);
            detector.update(started, BTreeMap::from([(ConnId(1), progress(7, 0, 0))]));
            detector.update(later, BTreeMap::from([(ConnId(conn), progress(unacknowledged, 0, 1))]));
            assert_eq!(detector.is_stalled(later, timeout), is_stalled);
        }
    }
}
