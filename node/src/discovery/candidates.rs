//! The peers that one discovery mechanism has found, as dial candidates for the engine.
//!
//! Anybody on the network can send announcements. So the table is bounded in size and age, and a flood of invented
//! peers delays real ones without keeping them out. Times are uptimes that the caller passes.

use peat_node_core::event::{Address, Input, Source};
use peat_node_core::ids::PeerId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of entries. A node needs only a few of the peers that it discovers.
pub(super) const MAX_ENTRIES: usize = 256;

/// Addresses that are dialled for one peer: enough for a machine on many networks.
const MAX_ADDRESSES: usize = 16;

/// An entry of a full table is kept at least this long, so that its peer is dialled several times.
const MIN_RETENTION: Duration = Duration::from_secs(30);

/// A discovered peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) peer: PeerId,
    /// UDP addresses.
    pub(super) addresses: BTreeSet<SocketAddr>,
}

#[derive(Debug)]
struct Entry {
    candidate: Candidate,
    first_seen: Duration,
    last_seen: Duration,
}

impl Entry {
    /// Whether a new entry may replace this one. Each entry gets some time to connect, so a flood of invented peers can
    /// delay a real one, but cannot keep it out.
    fn is_evictable(&self, uptime: Duration, is_connected: impl Fn(&PeerId) -> bool) -> bool {
        uptime.saturating_sub(self.first_seen) >= MIN_RETENTION && !is_connected(&self.candidate.peer)
    }
}

/// A change for the peer table of the engine.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Add { peer: PeerId, addresses: Vec<Address> },
    Remove { peer: PeerId },
}

impl Change {
    pub(super) fn into_input(self, source: Source) -> Input {
        match self {
            Self::Add { peer, addresses } => Input::AddCandidate { source, peer, addresses },
            Self::Remove { peer } => Input::RemoveCandidate { source, peer },
        }
    }
}

/// Candidates by the key under which they were found: an mDNS service name, or an address from DNS.
#[derive(Debug)]
pub(super) struct CandidateTable<K> {
    entries: BTreeMap<K, Entry>,
    /// What the engine knows after the last [`CandidateTable::take_changes`].
    published: BTreeMap<PeerId, Vec<Address>>,
    has_overflowed: bool,
}

impl<K> Default for CandidateTable<K> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), published: BTreeMap::new(), has_overflowed: false }
    }
}

impl<K: Ord + Clone> CandidateTable<K> {
    /// Adds or replaces the candidate of `key`. Returns false if the table is full.
    ///
    /// A full table evicts its oldest entry whose retention is over and whose peer is not connected.
    pub(super) fn insert(
        &mut self,
        key: K,
        candidate: Candidate,
        uptime: Duration,
        is_connected: impl Fn(&PeerId) -> bool,
    ) -> bool {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.candidate = candidate;
            entry.last_seen = uptime;
            return true;
        }
        if self.entries.len() >= MAX_ENTRIES {
            self.has_overflowed = true;
            let evictable = self.entries.iter().filter(|(_, entry)| entry.is_evictable(uptime, &is_connected));
            let oldest = evictable.min_by_key(|(_, entry)| entry.first_seen).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { return false };
            self.entries.remove(&oldest);
        }
        self.entries.insert(key, Entry { candidate, first_seen: uptime, last_seen: uptime });
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.entries.retain(|key, _| is_kept(key));
    }

    /// Removes the entries that were not seen since `uptime`.
    pub(super) fn remove_not_seen_since(&mut self, uptime: Duration) {
        self.entries.retain(|_, entry| entry.last_seen >= uptime);
    }

    /// Whether a candidate was rejected or evicted since the last call. It should be discovered again: the table may
    /// have space now.
    pub(super) fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.has_overflowed)
    }

    pub(super) fn peer(&self, key: &K) -> Option<PeerId> {
        self.entries.get(key).map(|entry| entry.candidate.peer)
    }

    /// The changes since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        let peers = self.addresses_by_peer();
        let removed = self.published.keys().filter(|peer| !peers.contains_key(peer));
        let mut changes: Vec<_> = removed.map(|&peer| Change::Remove { peer }).collect();
        let added = peers.iter().filter(|(peer, addresses)| self.published.get(peer) != Some(addresses));
        changes.extend(added.map(|(&peer, addresses)| Change::Add { peer, addresses: addresses.clone() }));
        self.published = peers;
        changes
    }

    /// Several entries may name one peer. Their addresses are taken in turn, beginning with the oldest entry, so that
    /// an entry with many addresses does not displace those of the others.
    fn addresses_by_peer(&self) -> BTreeMap<PeerId, Vec<Address>> {
        let mut entries: Vec<&Entry> = self.entries.values().collect();
        entries.sort_by_key(|entry| entry.first_seen);
        let mut peers: BTreeMap<PeerId, Vec<Address>> = BTreeMap::new();
        for turn in 0..MAX_ADDRESSES {
            for Entry { candidate: Candidate { peer, addresses }, .. } in &entries {
                let merged = peers.entry(*peer).or_default();
                let Some(address) = addresses.iter().nth(turn).map(ToString::to_string) else { continue };
                if merged.len() < MAX_ADDRESSES && !merged.contains(&address) {
                    merged.push(address);
                }
            }
        }
        peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Duration = Duration::from_secs(1000);
    const NONE_CONNECTED: fn(&PeerId) -> bool = |_| false;

    fn peer(n: u16) -> PeerId {
        let mut id = [0; 32];
        id[..2].copy_from_slice(&n.to_be_bytes());
        PeerId(id)
    }

    fn candidate(n: u16, ports: &[u16]) -> Candidate {
        let addresses = ports.iter().map(|port| SocketAddr::from(([10, 0, 0, 1], *port))).collect();
        Candidate { peer: peer(n), addresses }
    }

    fn added(n: u16, ports: &[u16]) -> Change {
        let addresses = ports.iter().map(|port| format!("10.0.0.1:{port}")).collect();
        Change::Add { peer: peer(n), addresses }
    }

    #[test]
    fn later_entry_adds_its_address_to_a_full_list() {
        let mut table = CandidateTable::default();
        table.insert("forged", candidate(1, &(100..200).collect::<Vec<_>>()), T0, NONE_CONNECTED);
        table.insert("real", candidate(1, &[7]), T0 + MIN_RETENTION, NONE_CONNECTED);
        let changes = table.take_changes();
        let [Change::Add { addresses, .. }] = &changes[..] else { panic!("{changes:?}") };
        assert!(addresses.contains(&"10.0.0.1:7".to_owned()) && addresses.len() == MAX_ADDRESSES, "{addresses:?}");
    }

    #[test]
    fn changes_merge_all_entries_of_a_peer() {
        let mut table = CandidateTable::default();
        assert!(table.insert("a", candidate(1, &[7]), T0, NONE_CONNECTED));
        assert_eq!(table.take_changes(), [added(1, &[7])]);
        assert!(table.insert("a", candidate(1, &[7]), T0, NONE_CONNECTED));
        assert_eq!(table.take_changes(), []);
        table.insert("b", candidate(1, &[8]), T0, NONE_CONNECTED);
        assert_eq!(table.take_changes(), [added(1, &[7, 8])]);
        table.insert("a", candidate(2, &[9]), T0, NONE_CONNECTED);
        assert_eq!(table.take_changes(), [added(1, &[8]), added(2, &[9])], "another peer has this key now");
        table.retain(|key| *key == "a");
        assert_eq!(table.take_changes(), [Change::Remove { peer: peer(1) }]);
        table.retain(|_| false);
        assert_eq!(table.take_changes(), [Change::Remove { peer: peer(2) }]);
        assert_eq!(table.take_changes(), []);
    }

    #[test]
    fn flood_stays_within_the_limit_and_evicts_only_old_unconnected_entries() {
        let mut table = CandidateTable::default();
        table.insert(0, candidate(0, &[7]), T0, NONE_CONNECTED);
        let connected = |id: &PeerId| *id == peer(0);
        for n in 1..=1000 {
            assert_eq!(table.insert(n, candidate(n, &[7]), T0, connected), usize::from(n) < MAX_ENTRIES, "{n}");
        }
        assert_eq!((table.entries.len(), table.take_changes().len()), (MAX_ENTRIES, MAX_ENTRIES));
        assert!(!table.insert(2000, candidate(2000, &[7]), T0 + MIN_RETENTION / 2, connected));
        for n in 2000..3000 {
            let is_inserted = table.insert(n, candidate(n, &[7]), T0 + MIN_RETENTION, connected);
            assert_eq!(is_inserted, usize::from(n) < 2000 + MAX_ENTRIES - 1, "{n}");
        }
        assert_eq!(table.entries.len(), MAX_ENTRIES);
        assert_eq!(table.peer(&0), Some(peer(0)), "a connected peer is not evicted");
        assert_eq!(table.take_changes().len(), 2 * (MAX_ENTRIES - 1), "all others are");
    }

    #[test]
    fn oldest_entry_keeps_its_address_when_others_add_many() {
        let mut table = CandidateTable::default();
        table.insert(9, candidate(1, &[7]), T0, NONE_CONNECTED);
        for n in 0..8 {
            let forged = candidate(1, &(100 * n + 100..100 * n + 150).collect::<Vec<_>>());
            table.insert(n, forged, T0 + MIN_RETENTION, NONE_CONNECTED);
        }
        let changes = table.take_changes();
        let [Change::Add { addresses, .. }] = changes.as_slice() else { unreachable!() };
        assert_eq!((addresses.len(), addresses[0].as_str()), (MAX_ADDRESSES, "10.0.0.1:7"));
    }

    #[test]
    fn entry_that_is_not_seen_again_is_removed() {
        let mut table = CandidateTable::default();
        table.insert("gone", candidate(1, &[7]), T0, NONE_CONNECTED);
        table.insert("there", candidate(2, &[7]), T0, NONE_CONNECTED);
        let later = T0 + MIN_RETENTION;
        table.insert("there", candidate(2, &[7]), later, NONE_CONNECTED);
        table.remove_not_seen_since(later);
        assert_eq!(table.take_changes(), [added(2, &[7])]);
    }

    #[test]
    fn rejection_and_eviction_are_reported_once_as_overflow() {
        let mut table = CandidateTable::default();
        for n in 0..256 {
            assert!(table.insert(n, candidate(n, &[7]), T0, NONE_CONNECTED));
        }
        assert!(!table.take_overflow());
        assert!(!table.insert(256, candidate(256, &[7]), T0, NONE_CONNECTED));
        assert!(table.take_overflow());
        assert!(table.insert(256, candidate(256, &[7]), T0 + MIN_RETENTION, NONE_CONNECTED), "evicts another");
        assert!(table.take_overflow());
        assert!(!table.take_overflow());
    }
}
