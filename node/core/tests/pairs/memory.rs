//! Nodes that lack the memory for more images, or for one document.

use crate::node::{TestNode, exchange, part, sync};
use peat_node_core::access::AccessPolicy;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit, RequestError};
use peat_node_core::memory::MemoryPressure;
use peat_node_core::sync::frame::Frame;
use peat_node_core::{FirstSync, Input, Obstacle, Pending, Verdict};
use std::time::Duration;

pub(crate) fn limited(number: u8, mebibytes: usize) -> TestNode {
    let mut node = TestNode::new(number);
    node.limit_memory(mebibytes);
    node
}

fn list(element: &str, length: usize) -> String {
    format!(r#"{{"list":[{}]}}"#, vec![element; length].join(","))
}

pub(crate) fn put_of(json: &str) -> Edit {
    Edit::Put(Document::parse(json).unwrap())
}

fn try_put(node: &mut TestNode, id: &str, json: &str) -> Result<(), RequestError> {
    node.write(id, put_of(json), Condition::Always).map(drop)
}

/// Connects two nodes that may stay different, for several comparisons.
pub(crate) fn meet(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..6 {
        a.advance(Duration::from_secs(40));
        b.advance(Duration::from_secs(40));
        exchange(a, b, 60);
    }
}

#[test]
fn oversized_document_is_quarantined_stays_unsent_and_blocks_nothing() {
    for id in ["large", "tracks/large"] {
        for has_earlier_version in [false, true] {
            let mut hub = TestNode::new(1);
            let mut ship = limited(2, 2);
            if has_earlier_version {
                hub.put(id, "{}");
                sync(&mut hub, &mut ship);
            }
            hub.put(id, &list(r#"{"a":1}"#, 2000));
            hub.put("small", "{}");
            meet(&mut hub, &mut ship);
            assert_eq!(ship.oversized(), ["large"]);
            assert_eq!(ship.read(id).is_some(), has_earlier_version);
            assert!(ship.read("small").is_some());
            assert_eq!(ship.stats().first_sync, FirstSync::Done);
            assert_eq!((hub.stats().unsent.documents, hub.stats().unsent.obstacle), (1, Obstacle::Memory));
            assert!(!hub.is_up_to_date() && !ship.is_up_to_date());

            let received = ship.received();
            meet(&mut hub, &mut ship);
            assert_eq!(ship.received(), received, "it is not sent again");
            hub.await_peers(true);
            meet(&mut hub, &mut ship);
            assert_eq!(hub.verdict(), Verdict::Wait(Pending::PeerMemory));

            part(&mut hub, &mut ship);
            ship.limit_memory(64);
            sync(&mut hub, &mut ship);
            assert_eq!(ship.read(id), hub.read(id));
        }
    }
}

#[test]
fn delete_or_small_replacement_ends_a_quarantine() {
    for (id, deletes) in [("a", true), ("tracks/a", true), ("tracks/a", false), ("a", false)] {
        let mut hub = TestNode::new(1);
        let mut ship = limited(2, 2);
        hub.put(id, r#"{"a":1}"#);
        sync(&mut hub, &mut ship);
        // So many operations are too many, and as many members of a last-writer-wins document too.
        hub.put(id, &list(r#"{"a":1}"#, 32_000));
        meet(&mut hub, &mut ship);
        assert_eq!(ship.oversized(), ["a"]);
        if deletes {
            hub.write(id, Edit::Delete, Condition::Always).unwrap();
        } else {
            hub.put(id, r#"{"a":2}"#);
        }
        meet(&mut hub, &mut ship);
        assert_eq!(ship.read(id), hub.read(id), "{id} {deletes}");
        assert!(ship.oversized().is_empty() && hub.is_up_to_date(), "{id} {deletes}");
    }
}

#[test]
fn what_a_node_accepts_fits_into_a_new_peer_with_the_same_limit() {
    let mut writer = limited(1, 4);
    assert!(matches!(try_put(&mut writer, "a", &list("0", 2000)), Err(RequestError::Oversized(_))));
    for round in 0..12 {
        writer.put("a", &list(&round.to_string(), 600));
        let mut peer = limited(2 + round, 4);
        sync(&mut writer, &mut peer);
        part(&mut writer, &mut peer);
    }
}

#[test]
fn document_from_before_a_lower_limit_can_be_read_and_deleted() {
    let mut node = TestNode::new(1);
    node.put("a", &list("0", 2000));
    node.limit_memory(2);
    assert!(matches!(try_put(&mut node, "a", "{}"), Err(RequestError::Oversized(_))));
    assert_eq!(node.oversized(), ["a"]);
    assert_eq!(node.read("a"), Some(list("0", 2000)));
    node.write("a", Edit::Delete, Condition::Always).unwrap();
    assert!(node.oversized().is_empty());
    node.put("a", r#"{"a":1}"#);
    assert!(node.oversized().is_empty());
}

#[test]
fn peer_with_a_lowered_limit_stays_quiet_and_takes_a_recreated_document() {
    let [mut hub, mut ship] = [1, 2].map(TestNode::new);
    hub.put("a", &list("0", 32_000));
    sync(&mut hub, &mut ship);
    part(&mut hub, &mut ship);
    ship.limit_memory(2);
    hub.merge("a", r#"{"a":1}"#);
    meet(&mut hub, &mut ship);
    hub.put("a", r#"{"a":2}"#);
    meet(&mut hub, &mut ship);
    let received = [hub.received(), ship.received()];
    meet(&mut hub, &mut ship);
    assert_eq!([hub.received(), ship.received()], received);
    assert_eq!(ship.oversized(), ["a"]);

    part(&mut hub, &mut ship);
    hub.write("a", Edit::Delete, Condition::Always).unwrap();
    hub.put("a", r#"{"a":3}"#);
    meet(&mut hub, &mut ship);
    assert_eq!(ship.read("a").as_deref(), Some(r#"{"a":3}"#));
    assert!(ship.oversized().is_empty() && hub.is_up_to_date());
}

#[test]
fn document_that_merges_have_made_too_large_can_be_shortened() {
    let mut hub = limited(1, 4);
    for number in 2..5 {
        let mut ship = TestNode::new(number);
        ship.put("a", &format!(r#"{{"{number}":{}}}"#, list("0", 800)));
        sync(&mut hub, &mut ship);
        part(&mut hub, &mut ship);
    }
    for number in 2..5 {
        hub.restart();
        hub.merge("a", &format!(r#"{{"{number}":null}}"#));
    }
    assert_eq!(hub.read("a").as_deref(), Some("{}"));
}

#[test]
fn full_memory_refuses_new_images_and_then_pauses_peers() {
    let mut hub = limited(1, 1);
    let id = |number: usize| format!("peat.files/images/{number}");
    let mut pressures = Vec::new();
    while pressures.len() < 999 && try_put(&mut hub, &id(pressures.len()), "{}").is_ok() {
        pressures.push(hub.stats().memory.pressure);
    }
    pressures.dedup();
    assert_eq!(pressures, [MemoryPressure::Normal, MemoryPressure::NearlyFull, MemoryPressure::Full]);
    let used = hub.stats().memory.used;
    hub.restart();
    assert_eq!(hub.stats().memory.used, used);
    assert!(matches!(try_put(&mut hub, &id(999), "{}"), Err(RequestError::MemoryFull { .. })));
    hub.put("document", "{}");
    hub.put("peat.files/chart.pdf", "{}");
    hub.put(&id(0), r#"{"changed":true}"#);

    let mut ship = TestNode::new(2);
    for number in 1000..1100 {
        ship.put(&id(number), "{}");
        exchange(&mut ship, &mut hub, 10);
    }
    meet(&mut ship, &mut hub);
    assert_eq!(hub.stats().memory.pressure, MemoryPressure::Exhausted);
    assert_eq!(ship.stats().unsent.obstacle, Obstacle::Memory);
    assert_eq!(ship.stats().unsent.documents, ship.keys().len() - hub.keys().len());

    part(&mut ship, &mut hub);
    hub.limit_memory(2);
    sync(&mut ship, &mut hub);
}

#[test]
fn short_frame_of_large_documents_takes_several_batches() {
    let [mut a, mut b] = [1, 2].map(TestNode::new);
    for number in 0..12 {
        a.put(&number.to_string(), &format!(r#"{{"text":"{}"}}"#, "a".repeat(1 << 20)));
    }
    a.connect(&b);
    b.connect(&a);
    for frame in a.flight() {
        b.receive(&a, frame);
    }
    assert_eq!(b.keys().len(), 8);
    sync(&mut a, &mut b);
}

#[test]
fn new_replica_gets_each_document_once_through_a_short_queue() {
    let mut hub = TestNode::new(1);
    for number in 0..1500 {
        hub.put(&format!("tracks/{number}"), "{}");
    }
    hub.limit_memory(1);
    let mut new = TestNode::empty(2);
    sync(&mut hub, &mut new);
    assert_eq!((new.received(), hub.backlog()), (1500, 0));
}

fn fields(prefix: &str, count: usize) -> String {
    let members: Vec<String> = (0..count).map(|number| format!(r#""{prefix}{number}":1"#)).collect();
    format!("{{{}}}", members.join(","))
}

#[test]
fn removal_of_many_fields_is_not_undone_by_a_peer() {
    // The first leaves room for a marker of each field, and the second does not.
    for replacement in [r#"{"c":1}"#.to_owned(), fields("b", 900)] {
        for is_away in [false, true] {
            let [mut writer, mut peer] = [1, 2].map(|number| limited(number, 4));
            writer.put("a", &format!(r#"{{"a":{}}}"#, fields("a", 900)));
            sync(&mut writer, &mut peer);
            if is_away {
                part(&mut writer, &mut peer);
            }
            writer.put("a", &replacement);
            assert!(writer.compaction("a") > 0);
            let expected = writer.read("a");
            meet(&mut writer, &mut peer);
            assert!(writer.read("a") == expected && peer.read("a") == expected, "{is_away}");
        }
    }
}

#[test]
fn marker_of_each_removed_field_is_sent_while_there_is_room() {
    let mut writer = limited(1, 4);
    writer.put("a", &format!(r#"{{"c":1,"a":{}}}"#, fields("a", 900)));
    writer.merge("a", r#"{"a":null}"#);
    let compaction = writer.compaction("a");
    writer.merge("a", r#"{"c":2}"#);
    assert_eq!((compaction, writer.compaction("a")), (1, 1), "the markers call for no further compaction");
    // They are operations, so a node with little memory cannot afford them.
    let mut small = limited(2, 2);
    meet(&mut writer, &mut small);
    assert_eq!(small.oversized(), ["a"]);
}

#[test]
fn removal_of_many_fields_outlasts_compactions_on_either_side() {
    for (own_edits, other_edits) in [(40, 0), (40, 200), (200, 40)] {
        let [mut writer, mut away] = [1, 2].map(TestNode::compacting);
        writer.put("a", &format!(r#"{{"c":1,"a":{}}}"#, fields("a", 300)));
        sync(&mut writer, &mut away);
        part(&mut writer, &mut away);
        writer.merge("a", r#"{"a":null}"#);
        for (node, name, edits) in [(&mut writer, "own", own_edits), (&mut away, "other", other_edits)] {
            for number in 0..edits {
                node.advance(Duration::from_secs(1));
                node.merge("a", &format!(r#"{{"{name}":{number}}}"#));
            }
        }
        assert!(writer.compaction("a") > 0);
        sync(&mut writer, &mut away);
        let document = away.read("a").unwrap();
        assert!(!document.contains("a0") && document.contains("own"), "{own_edits}, {other_edits}: {document:.80}");
        assert_eq!(document.contains("other"), other_edits > 0);
    }
}

#[test]
fn document_that_merges_have_made_too_long_takes_patches_that_do_not_lengthen_it() {
    let mut node = TestNode::new(1);
    node.put("a", r#"{"n":1,"old":"text","long":"more than the limit"}"#);
    let mut merge = |patch: &str| {
        node.write("a", Edit::Merge { patch: Document::parse(patch).unwrap(), limit: 10 }, Condition::Always).map(drop)
    };
    merge(r#"{"n":2}"#).unwrap();
    merge(r#"{"old":null}"#).unwrap();
    assert!(matches!(merge(r#"{"n":10}"#), Err(RequestError::OverLimit { .. })));
}

/// A node with so many charts, whose memory has room for 128 refusals.
fn ship_with_charts(count: usize) -> TestNode {
    let mut ship = limited(2, 1);
    for number in 0..count {
        ship.put(&format!("charts/{number}"), "{}");
    }
    ship
}

#[test]
fn more_refusals_than_fit_into_memory_stay_unsent_and_block_nothing() {
    for is_drained in [false, true] {
        let (mut hub, mut ship) = (TestNode::new(1), ship_with_charts(1000));
        hub.set_policy(AccessPolicy::parse("charts read *\ncharts write nobody\n* both *").unwrap());
        ship.put("log/1", "{}");
        if is_drained {
            ship.await_peers(true);
        }
        for _ in 0..4 {
            meet(&mut hub, &mut ship);
        }
        ship.put("log/2", "{}");
        meet(&mut hub, &mut ship);
        assert_eq!(ship.awaited_keys(), 128, "{is_drained}");
        assert_eq!((ship.stats().unsent.documents, ship.stats().unsent.obstacle), (1000, Obstacle::Policy));
        assert_eq!(hub.keys().len(), 2);
        if is_drained {
            assert_eq!(ship.verdict(), Verdict::Wait(Pending::Withheld));
        } else {
            ship.advance(Duration::from_secs(600));
            assert!(!ship.flight().iter().any(|frame| matches!(frame, Frame::AckRequest(_))), "it asks no more");
        }

        hub.set_policy(AccessPolicy::parse("* both *").unwrap());
        for _ in 0..4 {
            meet(&mut hub, &mut ship);
        }
        assert_eq!((hub.keys().len(), ship.stats().unsent.documents), (1002, 0));
        assert!(!is_drained || ship.verdict() == Verdict::Safe);
    }
}

#[test]
fn drain_towards_a_full_peer_keeps_few_keys_and_ends_once_that_has_space() {
    let (mut hub, mut ship) = (TestNode::new(1), ship_with_charts(2000));
    // With a few documents everywhere, a comparison names each missing one.
    for number in 0..400 {
        hub.put(&format!("log/{number}"), "{}");
    }
    hub.tell(Input::DiskFull(true));
    ship.await_peers(true);
    for _ in 0..3 {
        meet(&mut hub, &mut ship);
        assert!(ship.awaited_keys() <= 3 * 128, "{} keys", ship.awaited_keys());
        assert_eq!(ship.verdict(), Verdict::Wait(Pending::PeerDisk));
    }
    hub.tell(Input::DiskFull(false));
    for _ in 0..4 {
        meet(&mut hub, &mut ship);
    }
    assert_eq!((hub.keys().len(), ship.verdict()), (2400, Verdict::Safe));
}
