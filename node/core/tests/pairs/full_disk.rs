//! A node whose disk budget is used up, and tombstones that are collected early.

use crate::node::{TestNode, exchange, key, noise, sync};
use peat_node_core::docs::row::State;
use peat_node_core::event::{Condition, Edit, Input};
use peat_node_core::sync::frame::Frame;
use std::time::Duration;

/// Lets `seconds` pass while both talk. Returns the bytes that `a` has sent, and the number of comparisons.
fn talk(a: &mut TestNode, b: &mut TestNode, seconds: u64) -> (usize, usize) {
    let (mut bytes, mut roots) = (0, 0);
    for _ in 0..seconds {
        for _ in 0..12 {
            let (from_a, from_b) = (a.flight(), b.flight());
            bytes += from_a.iter().map(|frame| frame.encode().len()).sum::<usize>();
            roots += from_a.iter().chain(&from_b).filter(|frame| matches!(frame, Frame::Root(_))).count();
            from_a.into_iter().for_each(|frame| b.receive(a, frame));
            from_b.into_iter().for_each(|frame| a.receive(b, frame));
        }
        [&mut *a, &mut *b].into_iter().for_each(|node| node.advance(Duration::from_secs(1)));
    }
    (bytes, roots)
}

fn delete(node: &mut TestNode, id: &str) {
    node.write(id, Edit::Delete, Condition::Always).unwrap();
}

fn large(seed: u64) -> String {
    format!(r#"{{"scan":"{}"}}"#, noise(seed, 50_000))
}

#[test]
fn peer_of_a_full_node_sends_only_deletes_until_it_has_space() {
    let (mut peer, mut full) = (TestNode::new(1), TestNode::new(2));
    ["pushed", "edited"].into_iter().for_each(|id| peer.put(id, "{}"));
    sync(&mut peer, &mut full);
    full.tell(Input::DiskFull(true));
    talk(&mut peer, &mut full, 1);
    peer.put("new", &large(1));
    peer.put("edited", &large(2));
    ["pushed", "edited"].into_iter().for_each(|id| delete(&mut peer, id));
    let (bytes, comparisons) = talk(&mut peer, &mut full, 600);
    assert_eq!(["pushed", "edited", "new"].map(|id| full.read(id)), [None, None, None]);
    assert!(bytes < 25_000 && comparisons < 20, "{bytes} bytes and {comparisons} comparisons");
    assert!(!peer.is_up_to_date() && !full.is_up_to_date());

    full.tell(Input::DiskFull(false));
    assert!(!full.is_up_to_date(), "it has space, but not the documents");
    talk(&mut peer, &mut full, 2);
    assert_eq!((full.read("new"), full.digest()), (Some(large(1)), peer.digest()));
    talk(&mut peer, &mut full, 600);
    assert!(full.is_up_to_date());
}

#[test]
fn full_node_does_not_repeat_its_first_sync_without_end() {
    let (mut peer, mut full) = (TestNode::new(1), TestNode::empty(2));
    (0..500).for_each(|n| peer.put(&n.to_string(), "{}"));
    full.tell(Input::DiskFull(true));
    peer.connect(&full);
    full.connect(&peer);
    talk(&mut peer, &mut full, 600);
    let (_, comparisons) = talk(&mut peer, &mut full, 600);
    assert!(comparisons < 10, "{comparisons} comparisons");
    full.tell(Input::DiskFull(false));
    talk(&mut peer, &mut full, 15);
    assert!(full.digest() == peer.digest() && full.is_up_to_date());
}

#[test]
fn full_node_gives_its_documents_and_gets_the_deletes_that_it_has_missed() {
    let (mut peer, mut full) = (TestNode::new(1), TestNode::new(2));
    peer.put("old", &large(1));
    sync(&mut peer, &mut full);
    [&mut peer, &mut full].into_iter().for_each(TestNode::disconnect);
    full.put("own", "{}");
    full.tell(Input::DiskFull(true));
    delete(&mut peer, "old");
    peer.put("new", "{}");
    exchange(&mut peer, &mut full, 40);
    assert_eq!([full.read("old"), full.read("new"), peer.read("own")], [None, None, Some("{}".to_owned())]);
}

#[test]
fn tombstone_that_is_collected_early_frees_every_disk_and_brings_nothing_back() {
    let [mut short, mut near, mut far, mut away] = [1, 2, 3, 4].map(TestNode::new);
    short.put("a", &large(1));
    for other in [&mut away, &mut far, &mut near] {
        short.disconnect();
        sync(&mut short, other);
    }
    delete(&mut short, "a");
    short.tell(Input::CollectEarly { keys: vec![key("a")] });
    talk(&mut short, &mut near, 10);
    for other in [&mut far, &mut away] {
        [&mut near, &mut *other].into_iter().for_each(TestNode::disconnect);
        exchange(&mut near, other, 40);
        talk(&mut near, other, 30);
    }
    for node in [short, near, far, away] {
        assert_eq!((node.stored("a"), node.replicated_rows()), ((State::Collected, 0), 0));
    }
}

#[test]
fn two_full_nodes_do_not_ask_each_other_for_their_edits_without_end() {
    for is_deleted in [false, true] {
        let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
        a.put("a", "{}");
        sync(&mut a, &mut b);
        crate::node::part(&mut a, &mut b);
        for (node, patch) in [(&mut a, r#"{"a":1}"#), (&mut b, r#"{"b":1}"#)] {
            node.merge("a", patch);
            if is_deleted {
                delete(node, "a");
            }
            node.tell(Input::DiskFull(true));
        }
        exchange(&mut a, &mut b, 3);
        let (bytes, _) = talk(&mut a, &mut b, 300);
        assert!(bytes < 10_000, "{bytes} bytes, {is_deleted}");

        a.tell(Input::DiskFull(false));
        b.tell(Input::DiskFull(false));
        talk(&mut a, &mut b, 120);
        assert_eq!(a.digest(), b.digest());
    }
}
