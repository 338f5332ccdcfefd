//! Selects the members that a member dials.
//!
//! The members stand on several rings, on each in another pseudo-random order, and dial their successors. One ring
//! connects the whole mesh, and a few give short paths (Law and Siu, "Distributed construction of random expander
//! networks", INFOCOM 2003). A member that comes or goes matters only to those beside it, however large the mesh is.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

use super::{MAX_PEERS_PER_NODE, Peers};
use crate::names::EndpointId;

/// The number of a ring, and the hash of its zone. Even rings span all zones; each zone has odd rings of its own.
type Ring = (usize, u64);
/// The place of a member on a ring.
type Place = (u64, EndpointId);

/// The order of a mesh's members on each ring.
#[derive(Debug, Default)]
pub struct Rings(BTreeMap<Ring, BTreeSet<Place>>);

impl Rings {
    /// Adds a member.
    pub fn insert(&mut self, id: EndpointId, zone: Option<&str>) {
        for (ring, place) in places(id, zone) {
            self.0.entry(ring).or_default().insert(place);
        }
    }

    /// Removes a member that was added with this zone.
    pub fn remove(&mut self, id: EndpointId, zone: Option<&str>) {
        for (ring, place) in places(id, zone) {
            if self.0.get_mut(&ring).is_some_and(|members| members.remove(&place) && members.is_empty()) {
                self.0.remove(&ring);
            }
        }
    }

    /// Returns the members that `node` dials: all others if they are at most `max`, else its successors on `max` rings.
    ///
    /// `members`: those on the rings; may include `node`.
    pub fn select(&self, members: &Peers, node: EndpointId, zone: Option<&str>, max: usize) -> BTreeSet<EndpointId> {
        if members.len() - usize::from(members.contains_key(&node)) <= max {
            return members.keys().copied().filter(|id| *id != node).collect();
        }
        places(node, zone).take(max).filter_map(|(ring, place)| self.others(ring, place).next()).collect()
    }

    /// Returns the members that may dial `node`, or that it may dial, unless all dial each other.
    pub fn beside(&self, node: EndpointId, zone: Option<&str>) -> impl Iterator<Item = EndpointId> {
        let both = |(ring, place)| [self.others(ring, place).next(), self.others(ring, place).next_back()];
        places(node, zone).flat_map(both).flatten()
    }

    /// The other members of a ring, from the successor of `place` to its predecessor.
    fn others(&self, ring: Ring, place: Place) -> impl DoubleEndedIterator<Item = EndpointId> {
        let members = self.0.get(&ring).into_iter();
        members
            .flat_map(move |all| all.range((Excluded(place), Unbounded)).chain(all.range(..place)))
            .map(|(_, id)| *id)
    }
}

/// The rings of a member, with its place on each.
fn places(id: EndpointId, zone: Option<&str>) -> impl Iterator<Item = (Ring, Place)> + use<> {
    let mut position = hash(&id.0);
    let zone = hash(zone.unwrap_or_default().as_bytes());
    (0..MAX_PEERS_PER_NODE).map(move |number| {
        position = mix(position);
        ((number, if number % 2 == 0 { 0 } else { zone }), (position, id))
    })
}

/// A hash that is the same in every release, so that an upgrade of the operator moves no connection.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |word, byte| mix(word ^ u64::from(*byte)))
}

/// A step of SplitMix64.
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::{super::Peer, *};

    /// Endpoint IDs that are distributed like real ones and equal in every run.
    fn id(n: u32) -> EndpointId {
        EndpointId(Sha256::digest(n.to_be_bytes()).into())
    }

    /// The members of a mesh, and whom each dials.
    fn mesh(count: u32, zones: u32, max: usize) -> (Peers, BTreeMap<EndpointId, BTreeSet<EndpointId>>) {
        let peer =
            |n| Peer { id: id(n), addresses: vec![], relay_url: None, zone: Some(format!("zone-{}", n % zones)) };
        let members: Peers = (0..count).map(|n| (id(n), peer(n))).collect();
        let mut rings = Rings::default();
        members.values().for_each(|peer| rings.insert(peer.id, peer.zone.as_deref()));
        let select = |peer: &Peer| (peer.id, rings.select(&members, peer.id, peer.zone.as_deref(), max));
        let dials = members.values().map(select).collect();
        (members, dials)
    }

    #[test]
    fn node_gets_at_most_its_number_of_neighbours_and_never_itself() {
        for (max, least) in [(1, 1), (3, 2), (16, 11)] {
            for (node, selected) in mesh(200, 3, max).1 {
                assert!((least..=max).contains(&selected.len()) && !selected.contains(&node), "{selected:?}");
            }
        }
    }

    #[test]
    fn nodes_of_a_small_mesh_dial_all_others() {
        for count in 1..=17 {
            assert!(mesh(count, 2, 16).1.values().all(|selected| selected.len() == count as usize - 1));
        }
        assert!(Rings::default().select(&Peers::new(), id(0), None, 16).is_empty());
    }

    #[test]
    fn half_of_the_neighbours_are_in_the_same_zone() {
        let (members, dials) = mesh(1000, 10, 16);
        for (node, selected) in dials {
            let near = selected.iter().filter(|id| members[id].zone == members[&node].zone).count();
            assert!(near >= 5 && selected.len() - near >= 3, "{near} of {}", selected.len());
        }
    }

    /// The most hops from one member to any other, if it reaches all.
    fn hops(dials: &BTreeMap<EndpointId, BTreeSet<EndpointId>>) -> Option<usize> {
        let (mut reached, mut last) = (BTreeSet::from([id(0)]), vec![id(0)]);
        (1..=dials.len()).find(|_| {
            last = last.iter().flat_map(|node| &dials[node]).copied().filter(|next| reached.insert(*next)).collect();
            reached.len() == dials.len()
        })
    }

    #[test]
    fn one_neighbour_each_connects_the_mesh_and_more_shorten_its_paths() {
        assert_eq!(hops(&mesh(200, 4, 1).1), Some(199));
        assert!(hops(&mesh(2000, 4, 16).1).is_some_and(|hops| hops <= 5));
    }

    #[test]
    fn no_member_is_dialled_by_more_than_it_dials() {
        let mut dialers = BTreeMap::<EndpointId, usize>::new();
        mesh(500, 3, 16).1.into_values().flatten().for_each(|id| *dialers.entry(id).or_default() += 1);
        assert_eq!(dialers.values().max(), Some(&16));
    }
}
