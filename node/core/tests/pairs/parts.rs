//! Nodes that hold a part of the mesh.

use crate::node::{TOMBSTONE_TTL, TestNode, exchange, part};
use peat_node_core::access::AccessPolicy;
use peat_node_core::event::{Condition, Edit, Reply, RequestError, WriteConcern};
use peat_node_core::sync::frame::{Frame, VERSION_3};
use peat_node_core::{FirstSync, Replication};
use std::time::Duration;

fn holding(number: u8, entries: &str) -> TestNode {
    let mut node = TestNode::new(number);
    node.hold(entries);
    node
}

/// A full node with `count` reports of each of the sites `a`, `b` and `c`, and a chart.
fn hub(count: usize) -> TestNode {
    let mut hub = TestNode::new(1);
    hub.put("charts/north", "{}");
    for (site, number) in ["a", "b", "c"].into_iter().flat_map(|site| (0..count).map(move |number| (site, number))) {
        hub.put(&format!("reports/{site}:{number}"), r#"{"n":1}"#);
    }
    hub
}

/// Connects two nodes for half a minute.
fn connect(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..6 {
        exchange(a, b, 40);
        a.advance(Duration::from_secs(6));
        b.advance(Duration::from_secs(6));
    }
    exchange(a, b, 40);
}

/// The same, then disconnects them. Returns the bytes that both have sent.
fn meet(a: &mut TestNode, b: &mut TestNode) -> usize {
    (a.sent, b.sent) = (0, 0);
    connect(a, b);
    part(a, b);
    a.sent + b.sent
}

fn delete(node: &mut TestNode, id: &str) {
    node.write(id, Edit::Delete, Condition::Always).unwrap();
}

#[test]
fn neighbours_exchange_what_both_hold_and_then_only_roots() {
    for (first, second, expected) in [
        ("charts *:a", "charts *:a", "charts/north reports/a:0"),
        ("*:a *:b", "reports:b", "reports/b:0"),
        ("*:a *:b", "*:b *:c", "reports/b:0"),
        ("*:a", "charts *:c", ""),
    ] {
        let (mut first, mut second) = (holding(2, first), holding(3, second));
        meet(&mut first, &mut hub(1));
        connect(&mut first, &mut second);
        assert_eq!(second.keys().join(" "), expected);
        first.advance(Duration::from_secs(60));
        let frames = first.flight();
        assert!(matches!(frames[..], [Frame::PartialRoot(..)]), "{frames:?}");
        frames.into_iter().for_each(|frame| second.receive(&first, frame));
        assert!(
            second.flight().iter().all(|frame| matches!(frame, Frame::KnownPermissions(_) | Frame::FirstSync { .. }))
        );
    }
}

#[test]
fn first_sync_costs_the_same_however_much_else_the_hub_has() {
    let bytes = [0, 20_000].map(|others| {
        let (mut hub, mut tablet) = (hub(200), holding(2, "charts *:a"));
        (0..others).for_each(|number| hub.put(&format!("tracks/site-{}:{number}", number % 100), "{}"));
        // As after a start: nothing waits for the first neighbour.
        hub.restart();
        let bytes = meet(&mut tablet, &mut hub);
        assert_eq!((tablet.keys().len(), tablet.stats().first_sync), (201, FirstSync::Done));
        bytes
    });
    assert!(bytes[1] * 100 <= bytes[0] * 102, "{bytes:?}");
}

#[test]
fn tablet_that_was_away_for_long_learns_of_deletes_also_through_another() {
    let (mut hub, mut first, mut second) = (hub(500), holding(2, "*:a"), holding(3, "*:a"));
    meet(&mut first, &mut hub);
    meet(&mut second, &mut hub);
    delete(&mut hub, "reports/a:7");
    hub.collect_after(TOMBSTONE_TTL * 2);
    hub.restart();
    [&mut first, &mut second].into_iter().for_each(|tablet| tablet.skip_time(TOMBSTONE_TTL * 2));
    meet(&mut first, &mut hub);
    first.collect_after(Duration::ZERO);
    meet(&mut second, &mut first);
    assert_eq!([&hub, &first, &second].map(|node| node.read("reports/a:7")), [None, None, None]);
    assert!(second.read("reports/a:8").is_some());
}

#[test]
fn holding_less_drops_rows_only_when_a_holder_that_stays_has_them() {
    let (mut hub, mut ship) = (hub(1000), TestNode::new(2));
    meet(&mut ship, &mut hub);
    ship.put("reports/b:mine", "{}");
    delete(&mut ship, "reports/c:1");
    ship.hold("*:a");
    assert_eq!(
        ship.write("reports/b:1", Edit::Delete, Condition::Always),
        Err(RequestError::NotHeld("reports:b".into()))
    );
    ship.collect_after(TOMBSTONE_TTL * 2);
    meet(&mut ship, &mut holding(3, "*:a"));
    let mut leaving = hub.backup(4);
    leaving.shut_down();
    meet(&mut ship, &mut leaving);
    assert_eq!(ship.stats().leftovers, 2002);

    ship.hold("*:a");
    hub.skip_time(TOMBSTONE_TTL * 2);
    let bytes = meet(&mut ship, &mut hub);
    assert_eq!((ship.stats().leftovers, ship.keys().len()), (0, 1000));
    assert!(hub.read("reports/b:mine").is_some() && hub.read("reports/c:1").is_none() && hub.keys().len() == 3002);
    assert!(bytes < 10_000, "{bytes} bytes: rows that are equal are acknowledged together");
}

#[test]
fn delete_that_never_left_and_was_collected_reaches_a_holder() {
    let (mut hub, mut ship) = (hub(100), TestNode::new(2));
    meet(&mut ship, &mut hub);
    delete(&mut ship, "reports/b:1");
    ship.collect_after(TOMBSTONE_TTL * 2);
    ship.hold("*:a");
    meet(&mut ship, &mut hub);
    assert_eq!((hub.read("reports/b:1"), ship.stats().unsent.documents), (None, 0));
}

#[test]
fn less_and_then_more_follows_a_delete_a_compaction_and_a_new_creation() {
    let (mut hub, mut ship) = (TestNode::compacting(1), TestNode::new(2));
    ["gone", "busy", "again"].iter().for_each(|id| ship.put(&format!("b:{id}"), r#"{"old":1}"#));
    meet(&mut ship, &mut hub);
    ship.hold("*:a");
    meet(&mut ship, &mut hub);
    assert!(ship.keys().is_empty());
    delete(&mut hub, "b:gone");
    delete(&mut hub, "b:again");
    for number in 0..20 {
        hub.advance(Duration::from_secs(1));
        hub.merge("b:busy", &format!(r#"{{"n":{number}}}"#));
    }
    hub.collect_after(TOMBSTONE_TTL * 2);
    hub.put("b:again", r#"{"new":1}"#);
    ship.hold("*:a *:b");
    meet(&mut ship, &mut hub);
    let read = ["b:gone", "b:busy", "b:again"].map(|id| ship.read(id).unwrap_or_default());
    assert_eq!(read, ["", r#"{"n":19,"old":1}"#, r#"{"new":1}"#]);
    assert_eq!((hub.compaction("b:busy") > 0, ship.revision("b:busy")), (true, hub.revision("b:busy")));
}

#[test]
fn partial_neighbour_neither_lets_a_full_node_stop_nor_meets_a_concern_for_other_keys() {
    let (mut hub, mut tablet) = (hub(1), holding(2, "*:a"));
    connect(&mut hub, &mut tablet);
    for (id, peers) in [("reports/a:0", 1), ("reports/b:0", 0)] {
        hub.wait_for(id, WriteConcern { peers: 1, ..WriteConcern::default() }, Duration::from_secs(5));
        connect(&mut hub, &mut tablet);
        assert_eq!(hub.replies.pop(), Some(Reply::Stored { peers, enough: peers == 1 }));
    }
    tablet.put("reports/a:new", "{}");
    [&mut hub, &mut tablet].into_iter().for_each(|node| node.await_peers(true));
    connect(&mut hub, &mut tablet);
    assert_eq!((hub.stats().is_covered, hub.replication()), (false, Replication::Unreplicated));
    assert_eq!((tablet.stats().is_covered, tablet.replication()), (true, Replication::Replicated));
}

#[test]
fn only_a_covering_neighbour_completes_a_first_sync_and_a_new_hub_begins_a_mesh() {
    let (mut hub, mut tablet, mut region) = (TestNode::empty(1), holding(2, "*:a"), holding(3, "*:a *:b"));
    meet(&mut tablet, &mut region);
    assert_ne!(region.stats().first_sync, FirstSync::Done);
    let mut tablet = holding(4, "*:a");
    meet(&mut tablet, &mut hub);
    assert_eq!([&hub, &tablet].map(|node| node.stats().first_sync), [FirstSync::Done; 2]);
    for mut wider in [region, TestNode::empty(5)] {
        meet(&mut wider, &mut tablet);
        assert_ne!(wider.stats().first_sync, FirstSync::Done);
    }
}

#[test]
fn hub_that_has_lost_its_store_completes_no_first_sync() {
    let (mut old, mut new, mut lost) = (holding(2, "*:a"), holding(3, "*:b"), TestNode::empty(4));
    meet(&mut old, &mut hub(1));
    lost.connect(&old);
    old.connect(&lost);
    let frames = old.flight();
    frames.into_iter().for_each(|frame| lost.receive(&old, frame));
    connect(&mut lost, &mut new);
    assert_ne!(lost.stats().first_sync, FirstSync::Done);
    assert_ne!(new.stats().first_sync, FirstSync::Done);
}

fn read_only_charts() -> AccessPolicy {
    AccessPolicy::parse("charts write nobody\n* both *").unwrap()
}

#[test]
fn reader_takes_over_no_leftover() {
    let (mut hub, mut ship) = (hub(1), holding(2, "charts *:a"));
    hub.hold("logs");
    hub.set_policy(read_only_charts());
    meet(&mut ship, &mut hub);
    assert_eq!(ship.keys(), ["charts/north", "reports/a:0"]);
    assert_eq!(hub.keys(), ["charts/north", "reports/b:0", "reports/c:0"]);
}

#[test]
fn reader_drops_what_the_hub_has_and_keeps_its_refused_writes_quietly() {
    let (mut hub, mut ship) = (hub(1), holding(2, "charts *:a"));
    (0..500).for_each(|number| hub.put(&format!("charts/{number}"), "{}"));
    hub.set_policy(read_only_charts());
    meet(&mut ship, &mut hub);
    ship.put("charts/own", "{}");
    ship.put("charts/1", r#"{"own":1}"#);
    hub.put("charts/2", r#"{"later":1}"#);
    delete(&mut hub, "charts/3");
    ship.hold("*:a");
    connect(&mut ship, &mut hub);
    assert_eq!(ship.keys(), ["charts/1", "charts/own", "reports/a:0"]);
    assert_eq!((hub.read("charts/own"), hub.read("charts/1").unwrap().as_str(), hub.rejected()), (None, "{}", 0));
    ship.advance(Duration::from_secs(60));
    let frames = ship.flight();
    assert!(matches!(frames[..], [Frame::PartialRoot(..)]), "{frames:?}");
}

#[test]
fn keys_outside_the_part_are_refused_and_so_is_an_earlier_release() {
    let (mut hub, mut tablet) = (hub(1), holding(2, "*:a"));
    hub.connect(&TestNode::new(9));
    let frames = hub.flight();
    tablet.connect(&hub);
    frames.into_iter().for_each(|frame| tablet.receive(&hub, frame));
    assert_eq!((tablet.keys().join(" ").as_str(), tablet.rejected()), ("reports/a:0", 3));

    tablet.disconnect();
    tablet.version = VERSION_3;
    tablet.connect(&hub);
    assert_eq!((tablet.stats().connected_peers, tablet.take_frames()), (0, Vec::new()));
}

#[test]
fn earlier_release_hands_over_an_outdated_expiry_of_a_document_that_was_written_again() {
    for holder_has_had_it in [false, true] {
        let (mut holder, mut tablet) = (TestNode::new(1), TestNode::new(2));
        tablet.predates_receipts = true;
        crate::expiry::put(&mut tablet, "notes/old", r#"{"n":1}"#, 60);
        if holder_has_had_it {
            meet(&mut tablet, &mut holder);
        }
        for node in [&mut holder, &mut tablet] {
            node.advance(Duration::from_secs(90));
        }
        tablet.hold("charts");
        for node in [&mut holder, &mut tablet] {
            node.collect_after(TOMBSTONE_TTL * 2);
        }
        holder.put("notes/old", r#"{"m":2}"#);

        connect(&mut tablet, &mut holder);

        assert_eq!(tablet.engine().unacknowledged(), None, "{holder_has_had_it}");
        assert!(tablet.keys().is_empty(), "{holder_has_had_it}");
        assert_eq!(holder.read("notes/old").as_deref(), Some(r#"{"m":2}"#));
    }
}
