//! The documents that applications wrote on this node, and that have not left it.
//!
//! Counting them needs no acknowledgements: what was sent counts as delivered, unless its connection is then lost.

use super::scope::Scope;
use crate::ids::{ADDRESS_COLLECTION, Key, OTHER, PeerId, partition_of};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Sent documents that are remembered. More small ones do not fit into the windows of a connection.
const MAX_IN_FLIGHT: usize = 1 << 14;

/// How many documents have writes that were sent to no peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnsentWrites {
    /// The number of documents.
    pub documents: usize,
    /// Wall time of the oldest such write, since the Unix epoch.
    pub oldest: Option<Duration>,
}

#[derive(Debug)]
struct InFlight {
    key: Key,
    written: Duration,
    peer: PeerId,
    sent: Duration,
}

/// The documents themselves.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// With the second of their first unsent write.
    documents: BTreeMap<Key, u64>,
    /// How many of them have each second.
    seconds: BTreeMap<u64, usize>,
    in_flight: VecDeque<InFlight>,
}

impl Unsent {
    pub(crate) fn count(&self) -> UnsentWrites {
        let oldest = self.seconds.keys().next().copied().map(Duration::from_secs);
        UnsentWrites { documents: self.documents.len(), oldest }
    }

    /// Wall time of the oldest write that is unsent, or that was sent and that no peer has confirmed.
    pub(crate) fn oldest_unconfirmed(&self) -> Option<Duration> {
        self.in_flight.iter().map(|flight| flight.written).chain(self.count().oldest).min()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.documents.keys()
    }

    /// `key` was written at this wall time. What the node writes about itself does not count.
    pub(crate) fn add(&mut self, key: &Key, written: Duration) {
        if key.collection() != ADDRESS_COLLECTION {
            let second = self.remove(key).map_or(written, |earlier| earlier.min(written)).as_secs();
            self.documents.insert(key.clone(), second);
            *self.seconds.entry(second).or_default() += 1;
        }
    }

    /// A peer has `key` as it is here. Returns when it was written, if it was unsent.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<Duration> {
        let second = self.documents.remove(key)?;
        match self.seconds.get_mut(&second) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.seconds.remove(&second)),
        }
        Some(Duration::from_secs(second))
    }

    /// `key` has left for `peer`.
    pub(crate) fn sent(&mut self, key: &Key, peer: PeerId, uptime: Duration) {
        if let Some(written) = self.remove(key) {
            if self.in_flight.len() >= MAX_IN_FLIGHT {
                self.in_flight.pop_front();
            }
            self.in_flight.push_back(InFlight { key: key.clone(), written, peer, sent: uptime });
        }
    }

    /// What was sent to `peer` since this uptime may not have arrived.
    pub(crate) fn lost(&mut self, peer: PeerId, since: Duration) {
        let to_peer = self.take_in_flight(|flight| flight.peer == peer);
        for flight in to_peer.iter().filter(|flight| flight.sent >= since) {
            self.add(&flight.key, flight.written);
        }
    }

    /// `peer` accepts only the documents for which `accepts` holds. Others may have left before that was known.
    pub(crate) fn restrict(&mut self, peer: PeerId, accepts: impl Fn(&Key) -> bool) {
        for flight in self.take_in_flight(|flight| flight.peer == peer && !accepts(&flight.key)) {
            self.add(&flight.key, flight.written);
        }
    }

    fn take_in_flight(&mut self, is_taken: impl Fn(&InFlight) -> bool) -> VecDeque<InFlight> {
        let (taken, others) = std::mem::take(&mut self.in_flight).into_iter().partition(is_taken);
        self.in_flight = others;
        taken
    }

    /// A peer has all documents of `scope`. None: all documents.
    pub(crate) fn confirm(&mut self, scope: Option<&Scope>) {
        let Some(scope) = scope else { return *self = Self::default() };
        self.in_flight.retain(|flight| !scope.has(&flight.key));
        let confirmed: Vec<Key> = self.around(scope).into_iter().filter(|key| scope.has(key)).cloned().collect();
        for key in &confirmed {
            self.remove(key);
        }
    }

    /// The keys of `scope`, and few others: a hub may have a million that none of its tablets holds.
    fn around(&self, scope: &Scope) -> Vec<&Key> {
        let from = |text: &str| self.documents.range(Key::bound(text)..).map(|(key, _)| key);
        let below = |text: String| from(&text).take_while(move |key| key.as_bytes().starts_with(text.as_bytes()));
        let (mut found, mut next) = (Vec::new(), self.documents.keys().next());
        while let Some(name) = next.map(Key::collection) {
            // Commands and files for everybody have ids with no common start.
            if scope.has_in(name, partition_of(name, "")) || scope.has_in(name, OTHER) {
                found.extend(below(format!("{name}\0")));
            } else {
                for partition in scope.slices().iter().filter_map(|slice| slice.partition.as_deref()) {
                    found.extend(from(&format!("{name}\0{partition}")).take(1));
                    found.extend(below(format!("{name}\0{partition}:")));
                }
            }
            next = from(&format!("{name}\x01")).next();
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Collection;
    use crate::sync::scope::Names;

    #[test]
    fn peer_confirms_its_part_without_a_look_at_the_rest() {
        let names = Names { collections: ["charts"].into(), partitions: ["a", "all"].into() };
        let scope = Scope::new(&names, |collection, partition| collection == "charts" || partition.starts_with('a'));
        let own = ["charts/b:1", "commands/0b1f", "logs/a", "logs/a:1", "logs/all:1", "wages/a:"].map(String::from);
        let mut unsent = Unsent::default();
        for text in (0..100).flat_map(|n| [format!("logs/a{n}:1"), format!("wages/b:{n}")]).chain(own) {
            let (collection, id) = text.split_once('/').unwrap();
            unsent.add(&Key::new(&Collection::parse(collection).unwrap(), id).unwrap(), Duration::ZERO);
        }
        assert!(unsent.around(&scope).len() < 12);
        unsent.confirm(Some(&scope));
        assert_eq!(unsent.count().documents, 200);
    }
}
