//! What a node remembers of a peer beyond its connections.

use peat_node_messages::Contact;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// What to do about two nodes with one key.
pub(super) const CLONE_ADVICE: &str =
    "each copy of a disk needs a key of its own; see docs/operate/storage.md#make-a-disk-image";

/// Outages that are further apart have nothing to do with each other.
const OUTAGE_WINDOW: Duration = Duration::from_secs(600);

/// Processes of a peer that are remembered. More clones than that take turns unevenly, and are found all the same.
const MAX_PROCESSES: usize = 16;

/// A clone is reported for this long after it was seen, and logged at most this often.
const CLONE_TIME: Duration = Duration::from_secs(600);

/// The history of one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// Bytes spent on dials and closed connections.
    pub(super) spent: u64,
    pub(super) contact: Contact,
    /// Whether the operator knows the peer. Its pod may be gone for good.
    pub(super) has_certificate: bool,
    /// How many connections fell silent in a row, and when the last one did.
    outages: Option<(u8, Instant)>,
    /// The processes that have connected with its key, the latest first.
    processes: VecDeque<u64>,
    /// When a process last came back after another one, and when that was last logged.
    clone: Option<(Instant, Instant)>,
}

/// Two processes use one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cloned {
    pub(super) must_log: bool,
}

impl History {
    /// See [`Link::outages`](peat_node_core::link::Link::outages).
    pub(super) fn outages(&self, now: Instant) -> u8 {
        self.outages.filter(|(_, last)| now < *last + OUTAGE_WINDOW).map_or(0, |(count, _)| count)
    }

    /// A connection has fallen silent.
    pub(super) fn count_outage(&mut self, now: Instant) {
        self.outages = Some((self.outages(now).saturating_add(1), now));
    }

    /// This process of the peer has connected. A restart ends a process for good, so one that returns has a clone.
    pub(super) fn connected(&mut self, process: u64, now: Instant) -> Option<Cloned> {
        let position = self.processes.iter().position(|known| *known == process);
        self.processes.retain(|known| *known != process);
        self.processes.push_front(process);
        self.processes.truncate(MAX_PROCESSES);
        position.filter(|position| *position > 0)?;
        let logged = self.clone.map(|(_, logged)| logged).filter(|logged| now < *logged + CLONE_TIME);
        self.clone = Some((now, logged.unwrap_or(now)));
        Some(Cloned { must_log: logged.is_none() })
    }

    pub(super) fn has_clone(&self, now: Instant) -> bool {
        self.clone.is_some_and(|(seen, _)| now < seen + CLONE_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_count_while_they_follow_each_other() {
        let (mut history, start) = (History::default(), Instant::now());
        let minutes = |count: u64| start + Duration::from_secs(60 * count);
        [0, 9, 18].into_iter().for_each(|minute| history.count_outage(minutes(minute)));
        assert_eq!([27, 28].map(|minute| history.outages(minutes(minute))), [3, 0]);
    }

    #[test]
    fn restarts_and_new_connections_are_no_clones() {
        let (mut history, now) = (History::default(), Instant::now());
        assert_eq!([1, 1, 2, 3, 3].map(|process| history.connected(process, now)), [None; 5]);
        let must_log = [2, 3].map(|process| history.connected(process, now).map(|cloned| cloned.must_log));
        assert_eq!(must_log, [Some(true), Some(false)]);
        assert!(history.has_clone(now) && !history.has_clone(now + CLONE_TIME));
    }
}
