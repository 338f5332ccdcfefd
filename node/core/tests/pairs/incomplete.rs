//! A node that has only some edits of an atomic write says so, until it has them all.

use crate::atomic::atomic;
use crate::merge_rules::patch;
use crate::node::{TestNode, exchange, noise, part, sync, sync_once};
use peat_node_core::Input;
use peat_node_core::event::{Condition, Edit, WriteOptions};
use peat_node_core::link::Link;
use peat_node_core::sync::frame::Frame;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::time::Duration;

const SEEDS: u64 = 32;

fn thin() -> Link {
    Link { rate: 1200, round_trip: Duration::from_millis(600), ..Link::FAST }
}

/// Sets `field` in all of these documents.
fn write(node: &mut TestNode, ids: &[&str], field: &str) {
    let edits = ids.iter().map(|id| (*id, patch(&json!({ field: true })), Condition::Always));
    node.handle_batch(vec![atomic(edits.collect())]).remove(0).1.unwrap();
}

fn has(node: &TestNode, id: &str, field: &str) -> bool {
    node.read(id).is_some_and(|text| text.contains(&format!("\"{field}\":")))
}

/// The frames of a node, with each document in a frame of its own.
fn flight(node: &mut TestNode) -> Vec<Frame> {
    let split = |frame| match frame {
        Frame::Docs(docs) => docs.into_iter().map(|document| Frame::Docs(vec![document])).collect(),
        other => vec![other],
    };
    node.flight().into_iter().flat_map(split).collect()
}

/// Passes frames between two connected nodes, until `to` has received one document.
fn receive_one(from: &mut TestNode, to: &mut TestNode) {
    for frame in flight(from) {
        let is_document = matches!(frame, Frame::Docs(_));
        to.receive(from, frame);
        if is_document {
            return;
        }
    }
    panic!("no document was sent");
}

/// Lets two nodes talk for some minutes.
fn stay(one: &mut TestNode, other: &mut TestNode) {
    for _ in 0..8 {
        exchange(one, other, 100);
        one.advance(Duration::from_secs(30));
        other.advance(Duration::from_secs(30));
    }
    sync_once(one, other);
}

#[test]
fn half_of_a_transaction_is_incomplete_after_a_restart_and_on_the_next_node() {
    for ids in [["orders/1", "parts/1"], ["tracks/1", "tracks/2"]] {
        let [mut ship, mut hub, mut office] = [1, 2, 3].map(TestNode::new);
        sync(&mut ship, &mut hub);
        write(&mut ship, &ids, "a");
        assert!(!ship.is_incomplete(ids[0]));
        receive_one(&mut ship, &mut hub);
        part(&mut ship, &mut hub);
        hub.lose_ledger();
        hub.restart();
        stay(&mut hub, &mut office);
        for node in [&hub, &office] {
            assert_eq!(ids.map(|id| (has(node, id, "a"), node.is_incomplete(id))), [(true, true), (false, true)]);
        }
        let events = office.events;
        sync_once(&mut ship, &mut office);
        assert_eq!(office.events - events, 2, "watches get the first document again");
        sync_once(&mut office, &mut hub);
        assert!(ids.iter().all(|id| !hub.is_incomplete(id) && !office.is_incomplete(id)));
    }
}

#[test]
fn later_edit_of_a_document_does_not_stand_for_the_missing_one() {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    ship.put("stock/oil", "{}");
    sync(&mut ship, &mut hub);
    write(&mut ship, &["orders/1", "stock/oil"], "a");
    receive_one(&mut ship, &mut hub);
    part(&mut ship, &mut hub);
    hub.advance(Duration::from_secs(5));
    hub.merge("stock/oil", r#"{"b":1}"#);
    assert!(hub.is_incomplete("orders/1") && hub.is_incomplete("stock/oil"));
    sync_once(&mut ship, &mut hub);
    assert!(has(&hub, "stock/oil", "a") && !hub.is_incomplete("orders/1"));
}

#[test]
fn delete_is_awaited_and_a_document_that_is_not_held_is_not() {
    let [mut ship, mut hub, mut site] = [1, 2, 3].map(TestNode::new);
    site.hold("done");
    ship.put("open/1", "{}");
    sync(&mut ship, &mut hub);
    let edits = vec![("done/1", patch(&json!({})), Condition::Always), ("open/1", Edit::Delete, Condition::Always)];
    ship.handle_batch(vec![atomic(edits)]);
    receive_one(&mut ship, &mut hub);
    part(&mut ship, &mut hub);
    assert!(hub.read("open/1").is_some() && hub.is_incomplete("done/1"));
    exchange(&mut hub, &mut site, 50);
    assert!(site.read("done/1").is_some() && !site.is_incomplete("done/1"));
    part(&mut hub, &mut site);
    let mut behind = TestNode::new(4);
    exchange(&mut site, &mut behind, 50);
    assert!(behind.read("done/1").is_some() && behind.is_incomplete("done/1"), "it holds both");
    sync_once(&mut ship, &mut hub);
    assert!(hub.read("open/1").is_none() && !hub.is_incomplete("done/1"));
}

#[test]
fn default_that_has_lost_is_not_awaited() {
    for id in ["site", "tracks/site"] {
        let [mut ship, mut hub, mut office] = [1, 2, 3].map(TestNode::new);
        hub.put(id, r#"{"name":"Oslo"}"#);
        let edits =
            vec![(id, patch(&json!({"n": 1})), Condition::AsDefault), ("a", patch(&json!({})), Condition::Always)];
        ship.handle_batch(vec![atomic(edits)]).remove(0).1.unwrap();
        sync_once(&mut ship, &mut hub);
        sync_once(&mut hub, &mut office);
        for node in [&hub, &office] {
            assert!(node.read("a").is_some() && !node.is_incomplete("a") && !node.is_incomplete(id), "{id}");
        }
    }
}

#[test]
fn edit_that_keeps_the_ttl_is_not_awaited_after_a_merge() {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    crate::expiry::put(&mut ship, "pass", "{}", 600);
    sync_once(&mut ship, &mut hub);
    hub.write("pass", patch(&json!({"b": 1})), WriteOptions { keeps_ttl: true, ..WriteOptions::default() }).unwrap();
    let mut write = atomic(["pass", "log"].map(|id| (id, patch(&json!({"a": 1})), Condition::Always)).into());
    if let Input::WriteAll { edits, .. } = &mut write {
        edits[0].options.keeps_ttl = true;
    }
    ship.handle_batch(vec![write]).remove(0).1.unwrap();
    sync_once(&mut ship, &mut hub);
    assert!(has(&hub, "pass", "a") && !hub.is_incomplete("log"));
}

#[test]
fn edit_whose_commit_fails_is_missing_again() {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    sync(&mut ship, &mut hub);
    write(&mut ship, &["orders/1", "parts/1"], "a");
    let mut frames = flight(&mut ship);
    let last = frames.iter().rposition(|frame| matches!(frame, Frame::Docs(_))).unwrap();
    let lost = frames.split_off(last);
    frames.into_iter().for_each(|frame| hub.receive(&ship, frame));
    hub.fail_to_store(lost, ship.me);
    hub.put("other", "{}");
    assert!(hub.read("parts/1").is_none() && hub.is_incomplete("orders/1"));
}

#[test]
fn records_do_not_grow_with_the_transactions_of_the_same_documents() {
    let mut node = TestNode::new(1);
    for (ids, full_after) in [(["tracks/1", "tracks/2"], 16), (["accounts/1", "accounts/2"], 1025)] {
        for number in 0..full_after {
            let edits = ids.map(|id| (id, patch(&json!({ "n": number })), Condition::Always));
            node.handle_batch(vec![atomic(edits.into())]);
        }
        let before = node.transaction_records();
        (0..20).for_each(|number| write(&mut node, &ids, &format!("g{number}")));
        assert_eq!(node.transaction_records(), before);
    }
}

#[test]
fn lists_of_edits_add_less_than_a_fifth_to_the_traffic() {
    for size in [2, 100] {
        let [plain, together] = [false, true].map(|is_atomic| {
            let [mut ship, mut hub] = [1, 2].map(TestNode::new);
            sync_once(&mut ship, &mut hub);
            let before = ship.sent + hub.sent;
            let ids: Vec<String> = (0..200).map(|number| format!("c{}/order-{number}", number % 2)).collect();
            for ids in ids.chunks(size) {
                let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
                ids.chunks(if is_atomic { size } else { 1 }).for_each(|ids| write(&mut ship, ids, "done"));
                sync(&mut ship, &mut hub);
            }
            ship.sent + hub.sent - before
        });
        assert!(together * 5 <= plain * 6, "{together} and {plain} bytes for {size} edits");
    }
}

/// Three nodes write to shared and new documents, compact, restart, and lose their links at any frame.
#[test]
fn reader_sees_all_edits_or_none_or_is_told() {
    let mut marked = 0;
    let seeds = std::env::var("PEAT_SIM_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut nodes = [1, 2, 3].map(if seed % 2 == 0 { TestNode::new } else { TestNode::compacting });
        nodes.iter_mut().for_each(|node| node.link = if seed % 4 < 2 { Link::FAST } else { thin() });
        let mut written: Vec<(String, Vec<String>)> = Vec::new();
        let mut check = |node: &TestNode, written: &[(String, Vec<String>)]| {
            for (field, ids) in written {
                let arrived = ids.iter().filter(|id| has(node, id, field)).count();
                if 0 < arrived && arrived < ids.len() {
                    assert!(ids.iter().all(|id| node.is_incomplete(id)), "seed {seed}: {field} of {ids:?}");
                    marked += 1;
                }
            }
        };
        for step in 0..40 {
            TestNode::tick(&mut nodes);
            let first = rng.random_range(0..3);
            let [one, other] = nodes.get_disjoint_mut([first, (first + rng.random_range(1..3)) % 3]).unwrap();
            let shared = format!("stock/{}", rng.random_range(0..2));
            match rng.random_range(0..10) {
                0..5 => {
                    let all = [shared, format!("orders/{step}"), format!("tracks/{step}"), "stock/total".to_owned()];
                    let ids = &all[rng.random_range(0..2)..rng.random_range(3..5)];
                    let field = format!("t{step}");
                    write(one, &ids.iter().map(String::as_str).collect::<Vec<_>>(), &field);
                    written.push((field, ids.to_vec()));
                }
                5 => one.merge(&shared, &json!({"note": noise(step, rng.random_range(16..4000))}).to_string()),
                6 if seed % 2 == 0 => one.restart(),
                _ => {
                    one.connect(other);
                    other.connect(one);
                    let mut frames_left = rng.random_range(5..40);
                    let (mut from, mut to) = (one, other);
                    for _ in 0..20 {
                        for frame in flight(from).into_iter().take(frames_left) {
                            frames_left -= 1;
                            to.receive(from, frame);
                            check(to, &written);
                        }
                        (from, to) = (to, from);
                    }
                    part(from, to);
                }
            }
        }
        for other in [1, 2, 1] {
            TestNode::tick(&mut nodes);
            let [one, other] = nodes.get_disjoint_mut([0, other]).unwrap();
            stay(one, other);
        }
        for (node, (field, ids)) in nodes.iter().flat_map(|node| written.iter().map(move |it| (node, it))) {
            assert!(ids.iter().all(|id| has(node, id, field) && !node.is_incomplete(id)), "seed {seed}: {field}");
        }
    }
    assert!(marked > 1000, "{marked}");
}

#[test]
fn queued_documents_leave_in_the_order_of_their_edits() {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    for number in 0..3 {
        write(&mut ship, &[&format!("parts/{number}"), &format!("orders/{number}")], "a");
    }
    hub.connect(&ship);
    ship.connect(&hub);
    let key = |frame| if let Frame::Docs(docs) = frame { Some(format!("{:?}", docs[0].0)) } else { None };
    let sent: Vec<String> = flight(&mut ship).into_iter().filter_map(key).collect();
    assert_eq!(sent, ["parts/0", "orders/0", "parts/1", "orders/1", "parts/2", "orders/2"]);
}

#[test]
fn second_transaction_of_a_replaced_document_keeps_the_mark_of_the_first() {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    write(&mut ship, &["tracks/job", "tracks/stock"], "a");
    write(&mut ship, &["tracks/job", "tracks/log"], "b");
    hub.connect(&ship);
    ship.connect(&hub);
    for frame in flight(&mut ship) {
        if !matches!(&frame, Frame::Docs(docs) if docs[0].0.doc_id() == "stock") {
            hub.receive(&ship, frame);
        }
    }
    assert!(has(&hub, "tracks/job", "a") && hub.is_incomplete("tracks/job") && !hub.is_incomplete("tracks/log"));
}
