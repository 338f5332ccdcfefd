//! Expiry of documents with a time to live.

use crate::node::{TOMBSTONE_TTL, TestNode, exchange, key, sync, sync_once};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::State;
use peat_node_core::event::{Condition, Edit, WriteOptions};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::policy::{Deletion, Policy};
use peat_node_core::sync::frame::Frame;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

pub(crate) fn put(node: &mut TestNode, id: &str, json: &str, ttl: u64) {
    let terms = WriteOptions { ttl: Ttl::from_secs(ttl), ..WriteOptions::default() };
    node.write(id, Edit::Put(Document::parse(json).unwrap()), terms).unwrap();
}

#[test]
fn document_expires_on_every_node_without_a_message() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    put(&mut a, "a", r#"{"n":1}"#, 7200);
    sync_once(&mut a, &mut b);
    for node in [&mut a, &mut b] {
        node.advance(HOUR);
        assert!(node.read("a").is_some());
        let due = node.deadline().unwrap();
        assert!(due > HOUR / 2 && due <= HOUR, "deadline of the expiry: {due:?}");
        node.advance(HOUR);
        assert!(node.read("a").is_none());
    }
    assert_eq!(a.digest(), b.digest());
}

#[test]
fn idle_turns_do_not_postpone_an_expiry() {
    let mut node = TestNode::new(1);
    put(&mut node, "a", r#"{"n":1}"#, 20);
    node.wake_after(Duration::from_secs(30));
    assert_eq!(node.deadline(), Some(Duration::ZERO));
}

#[test]
fn failed_expiry_is_retried_after_a_pause() {
    let mut node = TestNode::new(1);
    put(&mut node, "a", r#"{"n":1}"#, 60);
    node.skip_time(HOUR);
    node.fail_to_store(Vec::new(), node.me);
    node.set_disk_fault(Some(peat_node_core::event::StorageFault::Failed));
    let pause = node.deadline().unwrap();
    assert!(pause > Duration::from_secs(5) && pause < HOUR, "{pause:?}");
    node.advance(pause);
    assert!(node.read("a").is_none());
}

#[test]
fn readers_are_not_notified_of_a_renewal() {
    for id in ["beacons/a", "a"] {
        let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
        put(&mut a, id, r#"{"n":1}"#, 3600);
        sync(&mut a, &mut b);
        let before = a.revision(id);
        a.advance(HOUR / 2);
        put(&mut a, id, r#"{"n":1}"#, 3600);
        assert!(a.revision(id) != before && exchange(&mut a, &mut b, 100), "the renewal must be replicated");
        assert_eq!((b.revision(id), b.events), (a.revision(id), 1), "{id}");
    }
}

#[test]
fn last_write_sets_the_time_to_live() {
    let mut node = TestNode::new(1);
    put(&mut node, "a", r#"{"n":1}"#, 60);
    put(&mut node, "a", r#"{"n":2}"#, 0);
    put(&mut node, "b", r#"{"n":1}"#, 0);
    put(&mut node, "b", r#"{"n":1}"#, 60);
    node.advance(HOUR);
    assert_eq!((node.read("a").as_deref(), node.read("b")), (Some(r#"{"n":2}"#), None));
}

#[test]
fn repeated_put_renews_a_document() {
    let mut node = TestNode::new(1);
    for _ in 0..3 {
        put(&mut node, "a", r#"{"n":1}"#, 3600);
        node.advance(HOUR * 3 / 4);
    }
    assert!(node.read("a").is_some());
    node.advance(HOUR / 2);
    assert!(node.read("a").is_none());
}

#[test]
fn document_that_expired_while_its_node_was_down_is_gone() {
    let (mut away, mut here) = (TestNode::new(1), TestNode::new(2));
    put(&mut away, "a", r#"{"n":1}"#, 60);
    away.restart();
    here.advance(HOUR);
    away.advance(HOUR);
    sync(&mut away, &mut here);
    assert_eq!((away.read("a"), here.read("a")), (None, None));
}

#[test]
fn node_with_a_wrong_time_server_expires_documents_only_for_itself() {
    let (mut here, mut wrong) = (TestNode::new(1), TestNode::new(2));
    wrong.ahead = Duration::from_secs(365 * 86_400);
    wrong.is_synchronised = true;
    put(&mut here, "a", r#"{"n":1}"#, 3600);
    exchange(&mut here, &mut wrong, 10_000);
    assert!(wrong.read("a").is_none(), "expired by its own clock");
    assert!(here.read("a").is_some());
}

#[test]
fn longest_time_to_live_in_a_policy_means_never() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    let never = Policy { deletion: Deletion::ImplicitTtl, soft_delete_ttl: Some(u64::MAX), ..Policy::default() };
    a.put(&format!("{POLICY_COLLECTION}/ships"), &never.to_document().to_json());
    for n in 0..2 {
        a.put("a", &format!(r#"{{"n":{n}}}"#));
        sync(&mut a, &mut b);
        a.advance(365 * 24 * HOUR);
        b.advance(365 * 24 * HOUR);
        for node in [&mut a, &mut b] {
            node.expire_if_due("a");
            assert!(node.read("a").is_some());
        }
    }
}

#[test]
fn beacons_expire_after_an_hour_by_default() {
    let mut node = TestNode::new(1);
    let ids = ["beacons/a", "tracks/a", "ships/a"];
    ids.iter().for_each(|id| node.put(id, r#"{"n":1}"#));
    for (time, stay) in [(HOUR - Duration::from_secs(1), [true; 3]), (HOUR, [false, true, true])] {
        node.advance(time);
        ids.iter().for_each(|id| node.expire_if_due(id));
        assert_eq!(ids.map(|id| node.read(id).is_some()), stay);
    }
}

#[test]
fn renewal_of_a_missing_document_requests_its_content() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    put(&mut a, "a", r#"{"n":1}"#, 3600);
    // The link loses the document.
    a.take_frames();
    a.advance(HOUR / 2);
    a.take_frames();
    put(&mut a, "a", r#"{"n":1}"#, 3600);
    for frame in a.take_frames() {
        if matches!(frame, Frame::Docs(_)) {
            b.receive(&a, frame);
        }
    }
    assert_eq!(b.read("a"), None, "the content is missing");
    assert!(b.take_frames().iter().any(|frame| matches!(frame, Frame::Want(_))), "the content must be requested");
    sync(&mut a, &mut b);
    assert_eq!(b.read("a").as_deref(), Some(r#"{"n":1}"#));
}

/// Sets the policy for the collection of `id`: its documents expire after so many hours.
pub(crate) fn set_time_to_live(node: &mut TestNode, id: &str, hours: u64) {
    let soft_delete_ttl = Some(hours * 3600);
    let policy = Policy { deletion: Deletion::ImplicitTtl, soft_delete_ttl, ..Policy::default() };
    node.put(&format!("{POLICY_COLLECTION}/{}", key(id).collection()), &policy.to_document().to_json());
}

/// Two nodes with a document that expires after an hour. After they part, the time to live is raised to a day on the
/// first one, so only the second one expires it.
fn expired_prematurely(id: &str) -> (TestNode, TestNode) {
    let (mut informed, mut apart) = (TestNode::new(1), TestNode::new(2));
    set_time_to_live(&mut informed, id, 1);
    informed.put(id, r#"{"n":1}"#);
    sync_once(&mut informed, &mut apart);
    set_time_to_live(&mut informed, id, 24);
    for node in [&mut informed, &mut apart] {
        node.advance(HOUR * 2);
        node.expire_if_due(id);
    }
    assert_eq!((informed.read(id).is_some(), apart.read(id)), (true, None), "{id}");
    (informed, apart)
}

#[test]
fn prematurely_expired_document_returns_from_a_node_that_has_it() {
    for id in ["a", "beacons/a"] {
        for is_collected in [false, true] {
            for is_first in [false, true] {
                let (mut informed, mut apart) = expired_prematurely(id);
                if is_collected {
                    apart.collect_after(TOMBSTONE_TTL * 2);
                    assert_eq!(apart.stored(id).0, State::Collected);
                }
                if is_first {
                    sync(&mut informed, &mut apart)
                } else {
                    sync(&mut apart, &mut informed)
                }
                for node in [&mut informed, &mut apart] {
                    assert_eq!(node.read(id).as_deref(), Some(r#"{"n":1}"#), "{id}, {is_collected}, {is_first}");
                    node.advance(HOUR * 24);
                    node.expire_if_due(id);
                    assert_eq!(node.read(id), None, "expired by the longer time");
                }
                assert_eq!(informed.digest(), apart.digest());
            }
        }
    }
}

#[test]
fn delete_of_an_expired_document_keeps_it_from_returning() {
    for id in ["a", "beacons/a"] {
        for is_collected in [false, true] {
            let (mut informed, mut apart) = expired_prematurely(id);
            if is_collected {
                apart.collect_after(TOMBSTONE_TTL * 2);
            }
            let events = apart.events;
            apart.write(id, Edit::Delete, Condition::Always).unwrap();
            assert_eq!(apart.events, events, "readers see no second delete");
            apart.restart();
            sync(&mut informed, &mut apart);
            assert_eq!((informed.read(id), apart.read(id)), (None, None), "{id}, {is_collected}");
            assert_eq!(informed.digest(), apart.digest());
        }
    }
}

#[test]
fn node_does_not_acknowledge_what_it_expired_prematurely() {
    for id in ["a", "beacons/a"] {
        let (mut informed, mut apart) = expired_prematurely(id);
        set_time_to_live(&mut apart, id, 24);
        let (live, expired) = (informed.revision(id), apart.revision(id));
        for (node, peer, theirs, acknowledges) in
            [(&mut apart, &TestNode::new(1), live, false), (&mut informed, &TestNode::new(2), expired, true)]
        {
            node.connect(peer);
            node.take_frames();
            node.receive(peer, Frame::AckRequest(vec![(key(id), 1, theirs)]));
            let answers = node.take_frames();
            let is_ack = |frame: &Frame| matches!(frame, Frame::Ack(_));
            assert_eq!(answers.iter().any(is_ack), acknowledges, "{id}: {answers:?}");
            assert_eq!(answers.iter().any(|frame| matches!(frame, Frame::Want(_))), !acknowledges, "{id}: {answers:?}");
        }
    }
}

#[test]
fn premature_expiry_stands_if_no_node_has_the_document() {
    for id in ["a", "beacons/a"] {
        let (_, mut apart) = expired_prematurely(id);
        set_time_to_live(&mut apart, id, 24);
        let mut fresh = TestNode::new(3);
        fresh.advance(HOUR * 2);
        sync(&mut fresh, &mut apart);
        assert_eq!((fresh.read(id), apart.read(id)), (None, None));
    }
}

#[test]
fn delete_beats_a_premature_expiry() {
    for id in ["a", "beacons/a"] {
        let (mut informed, mut apart) = expired_prematurely(id);
        informed.write(id, Edit::Delete, Condition::Always).unwrap();
        sync(&mut apart, &mut informed);
        assert_eq!((informed.read(id), apart.read(id)), (None, None));
    }
}

#[test]
fn rightly_expired_document_stays_away() {
    for id in ["a", "beacons/a"] {
        let (mut here, mut away) = (TestNode::new(1), TestNode::new(2));
        here.put(id, r#"{"n":1}"#);
        sync_once(&mut here, &mut away);
        put(&mut here, id, r#"{"n":2}"#, 60);
        here.advance(HOUR / 2);
        here.collect_after(TOMBSTONE_TTL * 2);
        away.advance(HOUR / 2 + TOMBSTONE_TTL * 2);
        assert_eq!(here.stored(id).0, State::Collected, "{id}");
        exchange(&mut here, &mut away, 200);
        assert_eq!(away.read(id), None, "{id}");
        away.collect_after(Duration::ZERO);
        sync(&mut here, &mut away);
        assert_eq!((here.read(id), away.read(id)), (None, None), "{id}");
    }
}

#[test]
fn longer_time_to_live_restores_nothing_deleted_before_the_expiry() {
    for id in ["a", "beacons/a"] {
        let (mut here, mut away) = (TestNode::new(1), TestNode::new(2));
        set_time_to_live(&mut here, id, 1);
        here.put(id, r#"{"n":1}"#);
        sync_once(&mut here, &mut away);
        here.write(id, Edit::Delete, Condition::Always).unwrap();
        here.put(id, r#"{"n":2}"#);
        here.advance(HOUR * 2);
        here.expire_if_due(id);
        set_time_to_live(&mut here, id, 24);
        // The node was down, and expires nothing by itself.
        away.advance(HOUR * 2);
        assert!(away.read(id).is_some() && here.read(id).is_none(), "{id}");
        sync(&mut away, &mut here);
        assert_eq!((here.read(id), away.read(id)), (None, None), "{id}");
    }
}

#[test]
fn nodes_that_disagree_about_expiry_stop_talking() {
    for id in ["a", "tracks/a"] {
        let (mut slow, mut fast) = (TestNode::new(1), TestNode::new(2));
        fast.ahead = Duration::from_secs(600);
        slow.put(id, r#"{"n":1}"#);
        put(&mut fast, id, r#"{"n":2}"#, 30);
        for node in [&mut slow, &mut fast] {
            node.advance(Duration::from_secs(31));
            node.expire_if_due(id);
        }
        exchange(&mut slow, &mut fast, 200);
        assert!(slow.received() + fast.received() < 10, "{id}: {} and {}", slow.received(), fast.received());
    }
}

#[test]
fn write_in_the_millisecond_of_an_expired_one_stands() {
    for id in ["a", "tracks/a"] {
        for is_collected in [false, true] {
            let (mut short, mut late) = (TestNode::new(1), TestNode::new(2));
            // The other clock follows the timestamp of this write, so its node then writes in the same millisecond.
            short.ahead = Duration::from_secs(30);
            put(&mut short, id, r#"{"n":1}"#, 60);
            sync_once(&mut short, &mut late);
            put(&mut late, id, r#"{"n":2}"#, 0);
            late.advance(HOUR + TOMBSTONE_TTL * 2);
            short.advance(HOUR);
            short.collect_after(if is_collected { TOMBSTONE_TTL * 2 } else { Duration::ZERO });
            let state = if is_collected { State::Collected } else { State::Deleted };
            assert_eq!(short.stored(id).0, state, "{id}");
            sync(&mut short, &mut late);
            assert_eq!(short.read(id).as_deref(), Some(r#"{"n":2}"#), "{id}, {is_collected}");
            assert_eq!(late.read(id), short.read(id), "{id}, {is_collected}");
        }
    }
}

#[test]
fn concurrent_writes_with_different_times_to_live_converge() {
    for (id, ttls) in
        [("a", [60, 0]), ("a", [0, 60]), ("a", [60, 90_000]), ("tracks/a", [60, 0]), ("tracks/a", [0, 60])]
    {
        let mut nodes = [TestNode::new(1), TestNode::new(2)];
        let [one, other] = &mut nodes;
        put(one, id, r#"{"n":1}"#, ttls[0]);
        put(other, id, r#"{"n":2}"#, ttls[1]);
        for node in [&mut *one, &mut *other] {
            node.advance(HOUR);
            node.collect_after(TOMBSTONE_TTL * 2);
        }
        exchange(one, other, 200);
        // A tombstone that one of them has collected can now be collected by the other.
        [&mut *one, &mut *other].into_iter().for_each(|node| node.collect_after(Duration::ZERO));
        sync(one, other);
        assert_eq!(one.read(id), other.read(id), "{id}, {ttls:?}");
        assert!(one.received() + other.received() < 10, "{id}: {} and {}", one.received(), other.received());
    }
}

/// Lets time pass on both nodes, as when they are connected.
fn pass_time(nodes: [&mut TestNode; 2], time: Duration, id: &str) {
    let [a, b] = nodes;
    for node in [&mut *a, &mut *b] {
        node.advance(time);
        node.expire_if_due(id);
    }
    sync(a, b);
}

#[test]
fn document_written_without_a_clock_lives_for_its_time() {
    for (id, knows_time) in [("a", false), ("a", true), ("beacons/a", false), ("beacons/a", true)] {
        let (mut right, mut unset) = (TestNode::new(1), TestNode::new(2));
        unset.is_unset = true;
        // An earlier document of this id has expired.
        put(&mut right, id, r#"{"n":0}"#, 3600);
        right.advance(HOUR * 2);
        if knows_time {
            sync(&mut right, &mut unset);
        }
        for n in 1..4 {
            put(&mut unset, id, &format!(r#"{{"n":{n}}}"#), 3600);
        }
        unset.advance(HOUR / 2);
        right.advance(HOUR / 2);
        pass_time([&mut right, &mut unset], Duration::from_secs(60), id);
        for node in [&right, &unset] {
            assert_eq!(node.read(id).as_deref(), Some(r#"{"n":3}"#), "{id}, {knows_time}");
        }
        pass_time([&mut right, &mut unset], HOUR / 2, id);
        assert_eq!((right.read(id), unset.read(id)), (None, None), "{id}, {knows_time}");
    }
}

#[test]
fn nodes_without_clocks_agree_about_expiry() {
    for id in ["a", "beacons/a"] {
        let (mut long, mut short) = (TestNode::new(1), TestNode::new(2));
        (long.is_unset, short.is_unset) = (true, true);
        long.advance(HOUR * 2);
        put(&mut short, id, r#"{"n":1}"#, 3600);
        sync(&mut long, &mut short);
        assert!(long.read(id).is_some() && short.read(id).is_some(), "{id}");
        pass_time([&mut long, &mut short], HOUR * 2, id);
        assert_eq!((long.read(id), short.read(id)), (None, None), "{id}");
    }
}

#[test]
fn clock_that_is_set_later_expires_nothing_written_before() {
    for (id, restarts) in [("a", false), ("a", true), ("beacons/a", false), ("beacons/a", true)] {
        let (mut right, mut unset) = (TestNode::new(1), TestNode::new(2));
        unset.is_unset = true;
        put(&mut unset, id, r#"{"n":1}"#, 3600);
        unset.is_unset = false;
        if restarts {
            unset.restart();
        }
        pass_time([&mut unset, &mut right], HOUR / 2, id);
        assert!(right.read(id).is_some() && unset.read(id).is_some(), "{id}, {restarts}");
        pass_time([&mut unset, &mut right], HOUR, id);
        assert_eq!((right.read(id), unset.read(id)), (None, None), "{id}, {restarts}");
    }
}
