//! The peer table: dials, bans, revocations, and the choice between duplicate connections.

use super::dialing::ENOUGH;
use super::*;
use crate::event::NetworkAction;
use rand::SeedableRng;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;

const ME: PeerId = PeerId([5; 32]);
const LARGER: PeerId = PeerId([9; 32]);
const SMALLER: PeerId = PeerId([1; 32]);
const T0: Duration = Duration::from_secs(100);

fn rng() -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(7)
}

fn with_candidate(peer: PeerId) -> PeerTable {
    let mut table = PeerTable::new(ME);
    table.add_candidate(Source::Flag, peer, vec!["a:1".into()], T0);
    table
}

#[test]
fn candidate_is_dialled_until_it_answers() {
    let mut table = with_candidate(LARGER);
    let mut now = T0;
    for _ in 0..50 {
        assert_eq!(table.due(now).len(), 1);
        assert!(table.due(now).is_empty(), "only one dial at a time");
        table.dial_failed(LARGER, DialFailure::Refused("refused".into()), now, &mut rng(), &mut Vec::new());
        now = table.deadline().expect("another dial");
    }
    assert!(now - T0 <= Duration::from_secs(50 * 10));
}

#[test]
fn peer_down_for_a_minute_is_dialled_within_ten_seconds() {
    for seed in 0..100 {
        let (mut table, mut rng) = (with_candidate(LARGER), ChaCha8Rng::seed_from_u64(seed));
        let mut now = T0;
        while now < T0 + Duration::from_secs(60) {
            assert_eq!(table.due(now).len(), 1);
            // The duration of an unanswered dial.
            now += Duration::from_secs(5);
            table.dial_failed(LARGER, DialFailure::Unreachable("silent".into()), now, &mut rng, &mut Vec::new());
            let next = table.deadline().expect("another dial");
            assert!(next - now <= Duration::from_secs(10), "seed {seed}: {:?}", next - now);
            now = next;
        }
    }
}

#[test]
fn both_sides_keep_the_connection_dialled_by_the_smaller_id() {
    for (peer, kept) in [(LARGER, Direction::Out), (SMALLER, Direction::In)] {
        let other = if kept == Direction::Out { Direction::In } else { Direction::Out };
        for order in [[kept, other], [other, kept]] {
            let mut table = with_candidate(peer);
            let attached: Vec<_> = order
                .into_iter()
                .zip(1..)
                .map(|(direction, n)| table.on_connected(ConnId(n), peer, direction, T0, &mut Vec::new()))
                .collect();
            let second = match order[1] == kept {
                true => Admission::Accepted { replaces: Some(ConnId(1)) },
                false => Admission::Rejected(CloseReason::Duplicate),
            };
            assert_eq!(attached, [Admission::Accepted { replaces: None }, second]);
        }
    }
}

#[test]
fn newer_connection_of_the_same_dialler_replaces_a_dead_one() {
    let mut table = with_candidate(LARGER);
    table.on_connected(ConnId(1), LARGER, Direction::In, T0, &mut Vec::new());
    let again = table.on_connected(ConnId(2), LARGER, Direction::In, T0, &mut Vec::new());
    assert_eq!(again, Admission::Accepted { replaces: Some(ConnId(1)) });
    assert!(!table.on_disconnected(ConnId(1), LARGER, false, T0, &mut rng()), "a replaced connection has no effect");
    assert_eq!(table.connection(&LARGER), Some(ConnId(2)));
}

#[test]
fn disconnected_peer_is_banned_until_connect() {
    let mut table = with_candidate(LARGER);
    table.on_connected(ConnId(1), LARGER, Direction::Out, T0, &mut Vec::new());
    assert_eq!(table.ban(LARGER, &mut Vec::new()), Ok(Some(ConnId(1))));
    table.add_candidate(Source::Membership, LARGER, vec!["b:2".into()], T0);
    assert!(table.due(T0 + Duration::from_secs(3600)).is_empty());
    let inbound = table.on_connected(ConnId(2), LARGER, Direction::In, T0, &mut Vec::new());
    assert_eq!(inbound, Admission::Rejected(CloseReason::Requested));
    let mut answers = Vec::new();
    table.connect(RequestId(1), LARGER, Vec::new(), T0, &mut answers);
    assert!(answers.is_empty(), "answered once connected");
    assert_eq!(table.due(T0).len(), 1);
    table.on_connected(ConnId(3), LARGER, Direction::Out, T0, &mut answers);
    assert_eq!(answers, [(RequestId(1), Ok(Reply::Done))]);
}

#[test]
fn connect_reports_missing_addresses_and_failed_dials() {
    let mut table = PeerTable::new(ME);
    let mut answers = Vec::new();
    table.connect(RequestId(1), LARGER, Vec::new(), T0, &mut answers);
    table.connect(RequestId(2), ME, vec!["a:1".into()], T0, &mut answers);
    table.connect(RequestId(3), LARGER, vec!["a:1".into()], T0, &mut answers);
    table.due(T0);
    table.dial_failed(LARGER, DialFailure::Unreachable("no route".into()), T0, &mut rng(), &mut answers);
    let texts: Vec<_> = answers.iter().map(|(_, answer)| answer.clone().unwrap_err().to_string()).collect();
    assert!(texts[0].contains("give at least one in `addresses`"), "{}", texts[0]);
    assert_eq!(texts[1], "endpoint_id is this node's own");
    assert!(texts[2].contains("no route"));
}

#[test]
fn revoked_peer_is_disconnected_and_rejected() {
    let mut table = with_candidate(LARGER);
    table.on_connected(ConnId(1), LARGER, Direction::Out, T0, &mut Vec::new());
    assert_eq!(table.revoke(BTreeSet::from([LARGER]), &mut Vec::new()), [(LARGER, ConnId(1))]);
    table.add_candidate(Source::Flag, LARGER, vec!["a:1".into()], T0);
    assert!(table.due(T0).is_empty());
    let again = table.on_connected(ConnId(2), LARGER, Direction::In, T0, &mut Vec::new());
    assert_eq!(again, Admission::Rejected(CloseReason::Revoked));
}

#[test]
fn reinstated_peer_is_dialled_and_accepted() {
    let mut table = with_candidate(LARGER);
    table.revoke(BTreeSet::from([LARGER, SMALLER]), &mut Vec::new());
    table.reinstate(&BTreeSet::from([LARGER]));
    assert!(table.due(T0).is_empty(), "no longer a candidate");
    table.add_candidate(Source::Membership, LARGER, vec!["a:1".into()], T0);
    table.add_candidate(Source::Membership, SMALLER, vec!["b:1".into()], T0);
    assert_eq!(table.due(T0).len(), 1, "the other is still revoked");
    let inbound = table.on_connected(ConnId(1), LARGER, Direction::In, T0, &mut Vec::new());
    assert_eq!(inbound, Admission::Accepted { replaces: None });
    let refused = table.on_connected(ConnId(2), SMALLER, Direction::In, T0, &mut Vec::new());
    assert_eq!(refused, Admission::Rejected(CloseReason::Revoked));
}

#[test]
fn ban_survives_revocation_and_reinstatement() {
    let mut table = with_candidate(LARGER);
    table.ban(LARGER, &mut Vec::new()).unwrap();
    table.revoke(BTreeSet::from([LARGER]), &mut Vec::new());
    assert!(!table.is_candidate(&LARGER), "no longer a candidate");
    table.reinstate(&BTreeSet::from([LARGER]));
    table.add_candidate(Source::Membership, LARGER, vec!["a:1".into()], T0);
    assert!(table.due(T0).is_empty());
    let inbound = table.on_connected(ConnId(1), LARGER, Direction::In, T0, &mut Vec::new());
    assert_eq!(inbound, Admission::Rejected(CloseReason::Requested));
}

#[test]
fn new_address_is_dialled_at_once() {
    let mut table = with_candidate(LARGER);
    table.due(T0);
    table.dial_failed(LARGER, DialFailure::Refused("refused".into()), T0, &mut rng(), &mut Vec::new());
    assert!(table.due(T0).is_empty());
    table.add_candidate(Source::Flag, LARGER, vec!["b:2".into()], T0);
    assert_eq!(table.due(T0).len(), 1);
}

#[test]
fn address_added_during_a_dial_is_tried_before_callers_are_answered() {
    let (mut table, mut answers) = (PeerTable::new(ME), Vec::new());
    table.connect(RequestId(1), LARGER, vec!["a:1".into()], T0, &mut answers);
    assert_eq!(table.due(T0).len(), 1);
    table.connect(RequestId(2), LARGER, vec!["b:2".into()], T0, &mut answers);
    let silent = || DialFailure::Unreachable("silent".into());
    table.dial_failed(LARGER, silent(), T0, &mut rng(), &mut answers);
    assert_eq!(answers, []);
    let dials = table.due(T0);
    assert!(matches!(&dials[..], [NetworkAction::Dial { addresses, .. }] if *addresses == ["b:2"]), "{dials:?}");
    table.dial_failed(LARGER, silent(), T0, &mut rng(), &mut answers);
    assert_eq!(answers.len(), 2, "both callers get the result");
    assert!(table.due(T0).is_empty());
}

#[test]
fn caller_is_answered_if_the_added_address_is_removed_during_the_dial() {
    let (mut table, mut answers) = (PeerTable::new(ME), Vec::new());
    table.add_candidate(Source::Membership, LARGER, vec!["a:1".into()], T0);
    table.connect(RequestId(1), LARGER, Vec::new(), T0, &mut answers);
    assert_eq!(table.due(T0).len(), 1);
    table.add_candidate(Source::Membership, LARGER, vec!["b:2".into()], T0);
    table.remove_candidate(Source::Membership, LARGER, false, &mut answers);
    table.dial_failed(LARGER, DialFailure::Unreachable("silent".into()), T0, &mut rng(), &mut answers);
    assert!(matches!(answers[..], [(RequestId(1), Err(RequestError::Unreachable { .. }))]), "{answers:?}");
    assert_eq!(table.views().count(), 0, "no longer a candidate");
}

#[test]
fn caller_is_answered_when_the_last_address_is_removed() {
    let (mut table, mut answers) = (PeerTable::new(ME), Vec::new());
    table.add_candidate(Source::Membership, LARGER, vec!["a:1".into()], T0);
    table.connect(RequestId(1), LARGER, Vec::new(), T0, &mut answers);
    table.remove_candidate(Source::Membership, LARGER, false, &mut answers);
    assert!(matches!(answers[..], [(RequestId(1), Err(RequestError::NoAddress(LARGER)))]), "{answers:?}");
    assert_eq!(table.views().count(), 0, "no longer a candidate");
}

#[test]
fn discovered_peer_with_a_waiting_caller_is_always_dialled() {
    let (mut table, mut answers) = (PeerTable::new(ME), Vec::new());
    for n in (0_u8..).take(ENOUGH) {
        table.on_connected(ConnId(n.into()), PeerId([6 + n; 32]), Direction::In, T0, &mut answers);
    }
    table.add_candidate(Source::Mdns, SMALLER, vec!["a:1".into()], T0);
    assert!(table.due(T0 + STABLE * 9).is_empty(), "enough neighbours");
    table.connect(RequestId(1), SMALLER, Vec::new(), T0, &mut answers);
    assert_eq!(table.due(T0).iter().map(dialled_peer).collect::<Vec<_>>(), [SMALLER]);
}

#[test]
fn peer_that_closes_young_connections_is_dialled_with_pauses() {
    let (mut table, mut now) = (with_candidate(LARGER), T0);
    table.due(now);
    table.on_connected(ConnId(1), LARGER, Direction::Out, now, &mut Vec::new());
    now += STABLE;
    table.on_disconnected(ConnId(1), LARGER, false, now, &mut rng());
    let mut dials = 0;
    while now < T0 + STABLE + Duration::from_secs(60) {
        now = table.deadline().expect("another dial");
        dials += table.due(now).len();
        table.on_connected(ConnId(2), LARGER, Direction::Out, now, &mut Vec::new());
        table.on_disconnected(ConnId(2), LARGER, false, now, &mut ChaCha8Rng::seed_from_u64(dials as u64));
    }
    assert!((3..40).contains(&dials), "{dials} in a minute");
}

#[test]
fn peer_whose_young_connections_are_lost_is_dialled_without_pauses() {
    let (mut table, mut now) = (with_candidate(LARGER), T0);
    for n in 1..20 {
        assert_eq!(table.due(now).len(), 1);
        table.on_connected(ConnId(n), LARGER, Direction::Out, now, &mut Vec::new());
        now += STABLE / 4;
        table.on_disconnected(ConnId(n), LARGER, true, now, &mut rng());
        let lost = std::mem::replace(&mut now, table.deadline().expect("another dial"));
        assert!(now - lost <= Duration::from_millis(200), "loss {n}: {:?}", now - lost);
    }
}

#[test]
fn peer_that_lost_its_connection_is_accepted() {
    let mut table = with_candidate(LARGER);
    table.on_connected(ConnId(1), LARGER, Direction::Out, T0, &mut Vec::new());
    let back = table.on_connected(ConnId(2), LARGER, Direction::In, T0 + SIMULTANEOUS, &mut Vec::new());
    assert_eq!(back, Admission::Accepted { replaces: Some(ConnId(1)) });
}

#[test]
fn candidate_of_any_source_is_dialled_again_after_a_lost_link() {
    for source in [Source::Flag, Source::Api, Source::Membership] {
        let mut table = PeerTable::new(ME);
        table.add_candidate(source, LARGER, vec!["a:1".into()], T0);
        assert_eq!(table.due(T0).len(), 1);
        table.on_connected(ConnId(1), LARGER, Direction::Out, T0, &mut Vec::new());
        assert_eq!(table.deadline(), None, "{source:?}: nothing to dial while it is there");
        let lost = T0 + STABLE;
        assert!(table.on_disconnected(ConnId(1), LARGER, true, lost, &mut rng()));
        let again = table.deadline().expect("another dial");
        assert!(again - lost <= Duration::from_secs(1), "{source:?}: {:?}", again - lost);
        assert_eq!(table.due(again).len(), 1, "{source:?}");
    }
}

#[test]
fn member_that_vanished_from_mdns_is_dialled_until_it_leaves() {
    let mut table = PeerTable::new(ME);
    let answers = &mut Vec::new();
    for peer in [LARGER, SMALLER] {
        table.add_candidate(Source::Mdns, peer, vec!["a:1".into()], T0);
    }
    table.due(T0);
    table.on_connected(ConnId(1), LARGER, Direction::Out, T0, answers);
    table.on_disconnected(ConnId(1), LARGER, true, T0, &mut rng());
    for peer in [LARGER, SMALLER] {
        table.remove_candidate(Source::Mdns, peer, false, answers);
    }
    assert!(table.is_candidate(&LARGER) && !table.is_candidate(&SMALLER), "only the one that was connected");
    assert_eq!(table.due(T0 + STABLE).len(), 1);
    table.remove_candidate(Source::Mdns, LARGER, true, answers);
    assert!(!table.is_candidate(&LARGER));
}

#[test]
fn number_of_peers_named_by_calls_is_limited() {
    let numbered = |n: usize| {
        let mut id = [7; 32];
        id[..8].copy_from_slice(&n.to_be_bytes());
        PeerId(id)
    };
    let mut table = with_candidate(LARGER);
    let mut answers = Vec::new();
    for n in 0..MAX_BY_CALL / 2 {
        table.ban(numbered(n), &mut answers).unwrap();
        table.connect(RequestId(1), numbered(MAX_BY_CALL + n), vec!["a:1".into()], T0, &mut answers);
    }
    assert!(answers.is_empty(), "{answers:?}");
    let full = RequestError::TooManyPeers { limit: MAX_BY_CALL };
    let new = numbered(usize::MAX);
    assert_eq!(table.ban(new, &mut answers), Err(full.clone()));
    table.connect(RequestId(2), new, vec!["a:1".into()], T0, &mut answers);
    assert_eq!(answers, [(RequestId(2), Err(full))]);
    assert_eq!(table.views().count(), MAX_BY_CALL + 1);
    assert_eq!(table.ban(LARGER, &mut answers), Ok(None), "a configured peer may be named");
    assert_eq!(
        table.on_connected(ConnId(1), SMALLER, Direction::In, T0, &mut answers),
        Admission::Accepted { replaces: None }
    );
    assert_eq!(table.ban(SMALLER, &mut answers), Ok(Some(ConnId(1))), "a connected peer may be named");
    let banned = table.on_connected(ConnId(2), numbered(0), Direction::In, T0, &mut answers);
    assert_eq!(banned, Admission::Rejected(CloseReason::Requested), "the first ban must hold");
    table.connect(RequestId(3), numbered(0), vec!["a:1".into()], T0, &mut answers);
    assert_eq!(answers.len(), 1, "a banned peer may be named again: {answers:?}");
}

#[test]
fn discovered_peers_leave_room_for_configured_ones() {
    let mut table = PeerTable::new(ME);
    let (found, named) = ((10..110).map(|n| PeerId([n; 32])), (110..180).map(|n| PeerId([n; 32])));
    found.for_each(|peer| table.add_candidate(Source::Mdns, peer, vec!["a:1".into()], T0));
    assert_eq!(table.due(T0).len(), ENOUGH);
    assert_eq!(table.deadline(), None, "the next dial waits for the end of another");
    named.for_each(|peer| table.add_candidate(Source::Flag, peer, vec!["a:1".into()], T0));
    assert_eq!(table.deadline(), Some(T0));
    let (mut dialled, mut rng, mut now) = (BTreeSet::new(), rng(), T0);
    let mut dials: Vec<PeerId> = table.due(now).iter().map(dialled_peer).collect();
    assert!(dials.len() == 32 - ENOUGH && dials.iter().all(|peer| peer.0[0] >= 110), "{dials:?}");
    for _ in 0..100 {
        now += Duration::from_secs(1);
        for peer in dials.drain(..) {
            dialled.insert(peer);
            table.dial_failed(peer, DialFailure::Unreachable("silent".into()), now, &mut rng, &mut Vec::new());
        }
        dials = table.due(now).iter().map(dialled_peer).collect();
        assert!(dials.len() <= 32);
    }
    assert!((110..180).all(|n| dialled.contains(&PeerId([n; 32]))), "every configured peer must be dialled");
}

#[test]
fn silent_peers_do_not_block_the_next_ring_successor() {
    let mut table = PeerTable::new(ME);
    for n in (0_u8..).take(ENOUGH) {
        table.on_connected(ConnId(n.into()), PeerId([100 + n; 32]), Direction::In, T0, &mut Vec::new());
    }
    let (silent, live) = ((10..40).map(|n| PeerId([n; 32])), PeerId([50; 32]));
    silent.chain([live]).for_each(|peer| table.add_candidate(Source::Mdns, peer, vec!["a:1".into()], T0));
    let (mut dialled, mut rng, mut now) = (BTreeSet::new(), rng(), T0);
    while !dialled.contains(&live) {
        let dials: Vec<PeerId> = table.due(now).iter().map(dialled_peer).collect();
        // The duration of an unanswered dial.
        now += Duration::from_secs(6);
        for peer in dials {
            dialled.insert(peer);
            table.dial_failed(peer, DialFailure::Unreachable("silent".into()), now, &mut rng, &mut Vec::new());
        }
        assert!(now < T0 + Duration::from_secs(100), "only {} were dialled", dialled.len());
    }
}

/// Nodes whose dials succeed at once, unless they are on two sides of a partition.
struct Mesh {
    tables: Vec<PeerTable>,
    is_cut: bool,
    conns: u64,
}

impl Mesh {
    /// The nodes discover each other one after the other, each in an order of its own.
    fn new(nodes: usize, is_cut: bool) -> Self {
        let mut rng = rng();
        let mut ids: Vec<PeerId> = (0..nodes).map(|_| PeerId(rng.random())).collect();
        let mut mesh = Self { tables: ids.iter().copied().map(PeerTable::new).collect(), is_cut, conns: 0 };
        for node in 0..nodes {
            ids.shuffle(&mut rng);
            for peer in &ids {
                mesh.tables[node].add_candidate(Source::Mdns, *peer, vec!["a:1".into()], T0);
                mesh.dial_all(node, T0, &mut rng);
            }
        }
        mesh
    }

    /// Runs all dials for this long.
    fn run(&mut self, secs: u64) {
        let mut rng = rng();
        for now in (1..=secs).map(|sec| T0 + Duration::from_secs(sec)) {
            (0..self.tables.len()).for_each(|node| self.dial_all(node, now, &mut rng));
        }
    }

    fn dial_all(&mut self, from: usize, now: Duration, rng: &mut ChaCha8Rng) {
        for peer in self.tables[from].due(now).iter().map(dialled_peer) {
            self.dial(from, peer, now, rng);
        }
    }

    fn dial(&mut self, from: usize, peer: PeerId, now: Duration, rng: &mut ChaCha8Rng) {
        let to = self.tables.iter().position(|table| table.me == peer).unwrap();
        let (me, answers) = (self.tables[from].me, &mut Vec::new());
        if self.is_cut && from % 2 != to % 2 {
            let failure = DialFailure::Unreachable("silent".into());
            return self.tables[from].dial_failed(peer, failure, now, rng, answers);
        }
        self.conns += 1;
        let conn = ConnId(self.conns);
        self.tables[from].on_connected(conn, peer, Direction::Out, now, answers);
        self.tables[to].on_connected(conn, me, Direction::In, now, answers);
    }

    /// The largest number of neighbours of any node.
    fn max_neighbours(&self) -> usize {
        let count = |table: &PeerTable| table.views().filter(|view| view.connected.is_some()).count();
        self.tables.iter().map(count).max().unwrap()
    }

    /// Number of nodes that a change of the first one reaches.
    fn reached(&self) -> usize {
        let (mut reached, mut next) = (BTreeSet::new(), vec![self.tables[0].me]);
        while let Some(peer) = next.pop() {
            if reached.insert(peer) {
                let table = self.tables.iter().find(|table| table.me == peer).unwrap();
                next.extend(table.views().filter(|view| view.connected.is_some()).map(|view| view.peer));
            }
        }
        reached.len()
    }
}

#[test]
fn full_discovery_connects_all_nodes_with_few_neighbours_each() {
    for (nodes, most) in [(2, 1), (9, 8), (50, 32), (200, 32)] {
        let mut mesh = Mesh::new(nodes, false);
        mesh.run(60);
        assert_eq!(mesh.reached(), nodes);
        assert!(mesh.max_neighbours() <= most, "{} of {nodes}", mesh.max_neighbours());
        assert!(mesh.tables.iter().all(|table| table.deadline().is_none()), "no dial may be pending");
    }
}

#[test]
fn halves_reconnect_after_a_partition() {
    let mut mesh = Mesh::new(100, true);
    mesh.run(60);
    assert_eq!(mesh.reached(), 50);
    mesh.is_cut = false;
    mesh.run(120);
    assert_eq!(mesh.reached(), 100);
    assert!(mesh.max_neighbours() <= 32, "{}", mesh.max_neighbours());
}

fn dialled_peer(output: &NetworkAction) -> PeerId {
    match output {
        NetworkAction::Dial { peer, .. } => *peer,
        other @ (NetworkAction::Send { .. } | NetworkAction::Close { .. }) => panic!("{other:?}"),
    }
}
