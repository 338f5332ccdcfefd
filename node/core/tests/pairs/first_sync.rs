//! A new node finds out when it has everything, and counts the writes that have not left it.

use crate::node::{TestNode, exchange, noise, sync, sync_once};
use peat_node_core::FirstSync;
use peat_node_core::access::AccessPolicy;
use peat_node_core::event::{DialFailure, Input, Source};
use peat_node_core::ids::PeerId;
use peat_node_core::link::Link;
use peat_node_core::sync::frame::{Frame, VERSION_3, VERSION_4};
use std::collections::VecDeque;
use std::time::Duration;

const RADIO: Link = Link { round_trip: Duration::from_secs(2), rate: 1200, ..Link::FAST };

fn filled(number: u8, documents: usize) -> TestNode {
    let mut node = TestNode::new(number);
    (0..documents).for_each(|n| node.put(&n.to_string(), &format!(r#"{{"text":"{}"}}"#, noise(n as u64, 96))));
    // Nothing is pending for the first neighbour.
    node.restart();
    node
}

/// Delivers one flight of frames in each direction, and lets the delay of the link pass.
fn step(a: &mut TestNode, b: &mut TestNode) {
    let (from_a, from_b) = (a.flight(), b.flight());
    from_a.into_iter().for_each(|frame| b.receive(a, frame));
    from_b.into_iter().for_each(|frame| a.receive(b, frame));
    for node in [a, b] {
        node.advance(node.link.delay().max(Duration::from_millis(10)));
    }
}

/// Steps until the first sync of `new` is done, with `meanwhile` before each step. Returns their number.
fn until_done(new: &mut TestNode, old: &mut TestNode, mut meanwhile: impl FnMut(&mut TestNode, usize)) -> usize {
    new.connect(old);
    old.connect(new);
    let is_done = |number: &usize| {
        assert_eq!(new.stats().first_sync, if *number == 0 { FirstSync::Waiting } else { FirstSync::Running });
        meanwhile(old, *number);
        step(new, old);
        new.stats().first_sync == FirstSync::Done
    };
    (0..5000).find(is_done).expect("the first sync must end")
}

#[test]
fn first_sync_ends_with_all_documents_and_not_before() {
    for (documents, link, version, number) in [1, 40, 700].into_iter().flat_map(|documents| {
        [(Link::FAST, VERSION_4, 1), (Link::FAST, VERSION_3, 9), (RADIO, VERSION_4, 9), (RADIO, VERSION_3, 1)]
            .map(|(link, version, number)| (documents, link, version, number))
    }) {
        let (mut old, mut new) = (filled(5, documents), TestNode::empty(number));
        (old.link, new.link, old.version, new.version) = (link, link, version, version);
        assert_eq!(new.stats().first_sync, FirstSync::Alone);
        until_done(&mut new, &mut old, |_, _| {});
        assert_eq!(new.digest(), old.digest(), "{documents} documents, {link:?}, version {version}");
        assert!(new.received() <= documents as u64 * 11 / 10, "{} for {documents}", new.received());
    }
}

#[test]
fn first_sync_ends_although_the_roots_are_never_equal() {
    for link in [Link::FAST, RADIO] {
        let (mut old, mut new) = (filled(1, 300), TestNode::empty(2));
        (old.link, new.link) = (link, link);
        until_done(&mut new, &mut old, |old, number| {
            old.put("tracks/hot", &format!(r#"{{"n":{number}}}"#));
            old.put(&format!("log/{number}"), "{}");
        });
        assert!((0..300).all(|n| new.read(&n.to_string()).is_some()), "{link:?}");
    }
}

#[test]
fn peer_that_is_behind_confirms_its_first_sync_without_a_question_about_each_document() {
    let (mut old, mut new) = (filled(1, 18_000), TestNode::empty(2));
    new.connect(&old);
    old.connect(&new);
    assert_eq!(old.stats().unsent.documents, 18_000);
    // The buffers of the transport take everything at once. The peer needs four seconds from one receipt to the next.
    let mut buffered = VecDeque::new();
    for step in 0..30 {
        buffered.extend(std::iter::repeat_with(|| old.flight()).take_while(|frames| !frames.is_empty()).flatten());
        assert!(!buffered.iter().any(|frame| matches!(frame, Frame::AckRequest(_))), "in step {step}");
        let request = buffered.iter().position(|frame| matches!(frame, Frame::ReceiptRequest(_)));
        buffered.drain(..request.map_or(buffered.len(), |at| at + 1)).for_each(|frame| new.receive(&old, frame));
        old.advance(if request.is_some() { Duration::from_secs(4) } else { Duration::from_millis(100) });
        new.flight().into_iter().for_each(|frame| old.receive(&new, frame));
    }
    assert_eq!((new.digest(), old.stats().unsent.documents), (old.digest(), 0));
}

#[test]
fn lost_content_delays_the_first_sync() {
    let (mut old, mut new) = (filled(1, 5), TestNode::empty(2));
    new.connect(&old);
    old.connect(&new);
    for _ in 0..200 {
        let frames = old.flight().into_iter().filter(|frame| !matches!(frame, Frame::Docs(_)));
        frames.for_each(|frame| new.receive(&old, frame));
        new.flight().into_iter().for_each(|frame| old.receive(&new, frame));
        new.advance(Duration::from_millis(100));
    }
    assert_eq!(new.stats().first_sync, FirstSync::Running);
    (0..2000).for_each(|_| step(&mut new, &mut old));
    assert_eq!((new.stats().first_sync, new.digest()), (FirstSync::Done, old.digest()));
}

#[test]
fn failed_commit_takes_the_first_sync_back() {
    let (mut old, mut new) = (filled(1, 1), TestNode::empty(2));
    new.connect(&old);
    old.connect(&new);
    let last = loop {
        let frames = old.flight();
        if frames.iter().any(|frame| matches!(frame, Frame::Docs(_))) {
            break [frames, vec![Frame::Root(old.digest())]].concat();
        }
        frames.into_iter().for_each(|frame| new.receive(&old, frame));
        new.flight().into_iter().for_each(|frame| old.receive(&new, frame));
    };
    new.fail_to_store(last, old.me);
    assert_eq!(new.stats().first_sync, FirstSync::Running);
}

#[test]
fn collections_that_flow_one_way_belong_to_the_first_sync() {
    let (mut old, mut new) = (filled(1, 300), TestNode::empty(2));
    old.set_policy(AccessPolicy::parse("* read *").unwrap());
    old.link = RADIO;
    until_done(&mut new, &mut old, |old, number| old.put(&format!("log/{number}"), "{}"));
    assert!((0..300).all(|n| new.read(&n.to_string()).is_some()));
}

#[test]
fn new_nodes_begin_a_mesh_only_when_neither_misses_a_peer() {
    let (mut a, mut b) = (TestNode::empty(1), TestNode::empty(2));
    let (source, peer) = (Source::Membership, PeerId([3; 32]));
    a.tell(Input::AddCandidate { source, peer, addresses: vec!["away:1".to_owned()] });
    assert_eq!(a.stats().first_sync, FirstSync::Waiting);
    a.put("mine", "{}");
    a.connect(&b);
    b.connect(&a);
    (0..500).for_each(|_| step(&mut a, &mut b));
    assert_eq!([&a, &b].map(|node| node.stats().first_sync), [FirstSync::Waiting; 2]);
    a.tell(Input::RemoveCandidate { source, peer });
    a.tell(Input::DialFailed { peer, failure: DialFailure::Unreachable(String::new()) });
    (0..50).for_each(|_| step(&mut a, &mut b));
    assert_eq!([&a, &b].map(|node| node.stats().first_sync), [FirstSync::Done; 2]);
}

#[test]
fn new_nodes_begin_no_mesh_while_the_operator_expects_a_peer() {
    let (mut a, mut b) = (TestNode::empty(1), TestNode::empty(2));
    a.tell(Input::ExpectPeers(true));
    a.connect(&b);
    b.connect(&a);
    (0..500).for_each(|_| step(&mut a, &mut b));
    assert_eq!([&a, &b].map(|node| node.stats().first_sync), [FirstSync::Waiting; 2]);
    a.tell(Input::ExpectPeers(false));
    (0..50).for_each(|_| step(&mut a, &mut b));
    assert_eq!([&a, &b].map(|node| node.stats().first_sync), [FirstSync::Done; 2]);
}

#[test]
fn both_sides_know_when_they_are_up_to_date() {
    let (mut a, mut b) = (filled(1, 30), filled(2, 0));
    until_done(&mut b, &mut a, |_, _| {});
    (0..3).for_each(|_| step(&mut a, &mut b));
    assert!(a.is_up_to_date() && b.is_up_to_date());
    a.disconnect();
    assert!(!a.is_up_to_date());
}

#[test]
fn writes_are_unsent_until_a_peer_confirms_them() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    let unsent = |node: &TestNode| node.stats().unsent.documents;
    a.put("first", "{}");
    let oldest = a.stats().unsent.oldest;
    a.advance(Duration::from_secs(60));
    ["first", "second", "peat.addresses/me"].into_iter().for_each(|id| a.put(id, r#"{"n":1}"#));
    assert_eq!((unsent(&a), a.stats().unsent.oldest), (2, oldest));
    sync(&mut a, &mut b);
    assert_eq!((unsent(&a), unsent(&b), a.stats().unsent.oldest), (0, 0, None));

    a.advance(Duration::from_secs(1));
    a.put("arrives", "{}");
    assert!(exchange(&mut a, &mut b, 10));
    a.advance(Duration::from_secs(20));
    a.put("vanishes", "{}");
    a.advance(Duration::from_secs(7));
    assert_eq!((unsent(&a), a.is_up_to_date()), (1, false));
    a.lose_link();
    b.lose_link();
    assert_eq!(unsent(&a), 1);

    a.restart();
    assert_eq!(unsent(&a), 1, "after a restart");
    sync_once(&mut a, &mut b);
    assert_eq!((unsent(&a), b.read("vanishes").is_some()), (0, true));
}
