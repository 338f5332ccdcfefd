//! Nodes whose keys are on disk: what a start reads, and work on more keys than fit into memory.

use crate::node::{TestNode, exchange, part, sync};
use peat_node_core::Verdict;
use std::time::Duration;

/// With this limit, a queue holds 256 documents, and a count lists 128.
const MEBIBYTES: usize = 1;

fn put_all(node: &mut TestNode, numbers: std::ops::Range<usize>, json: &str) {
    for number in numbers {
        node.put(&format!("tracks/{number}"), json);
    }
}

fn small(number: u8) -> TestNode {
    let mut node = TestNode::new(number);
    node.limit_memory(MEBIBYTES);
    node
}

/// Lets two connected nodes work until `holds`.
fn run_until(a: &mut TestNode, b: &mut TestNode, holds: impl Fn(&mut TestNode, &mut TestNode) -> bool) {
    for _ in 0..200 {
        if holds(a, b) {
            return;
        }
        a.advance(Duration::from_secs(3));
        b.advance(Duration::from_secs(3));
        exchange(a, b, 60);
    }
    panic!("{:?}\n{:?}", a.stats(), b.stats());
}

#[test]
fn start_reads_the_totals_of_leaves_and_no_key() {
    let mut node = small(1);
    put_all(&mut node, 0..3000, "{}");
    let before = node.stats();
    let reads = node.ledger_reads();
    node.restart();
    // Each of these rows has a leaf of its own. A large store has 65,536 leaves.
    assert!(node.ledger_reads() - reads < 3000 + 100, "{}", node.ledger_reads() - reads);
    assert_eq!((node.stats().digest, node.stats().rows, node.stats().unsent), (before.digest, 3000, before.unsent));
}

#[test]
fn start_of_a_partial_replica_reads_only_the_keys_of_its_leftovers() {
    let mut node = small(1);
    put_all(&mut node, 0..1000, "{}");
    (0..1000).for_each(|number| node.put(&format!("logs/aurora:{number}"), "{}"));
    ["logs/aurora", "logs/aurora;", "logs/aurora9:1", "tracks2/1"].into_iter().for_each(|name| node.put(name, "{}"));
    let reads = node.ledger_reads();
    node.hold("tracks *:aurora");
    assert!(node.ledger_reads() - reads < 2000 + 200, "{}", node.ledger_reads() - reads);
    assert_eq!(node.stats().leftovers, 3);
}

#[test]
fn ledger_that_is_not_current_is_built_again_in_several_batches() {
    let mut node = small(1);
    put_all(&mut node, 0..6000, "{}");
    let before = node.stats();
    node.lose_ledger();
    assert_eq!((node.stats().digest, node.stats().unsent.documents), (before.digest, 6000));
    node.advance(Duration::ZERO);
    node.restart();
    assert_eq!((node.stats().digest, node.stats().unsent.documents), (before.digest, 6000));
}

#[test]
fn failed_read_refuses_the_write_and_replaces_no_document() {
    let [mut a, mut b] = [1, 2].map(TestNode::new);
    a.put("log", r#"{"old":1}"#);
    sync(&mut a, &mut b);
    part(&mut a, &mut b);
    a.restart();
    assert!(!a.put_without_ledger("log", r#"{"new":1}"#));
    assert_eq!((a.read("log").as_deref(), a.stats().digest), (Some(r#"{"old":1}"#), b.stats().digest));
    a.merge("log", r#"{"new":1}"#);
    sync(&mut a, &mut b);
    assert_eq!(b.read("log").as_deref(), Some(r#"{"new":1,"old":1}"#));
}

#[test]
fn neighbour_that_does_not_read_costs_a_bounded_queue_and_gets_everything() {
    for drains in [false, true] {
        let [mut a, mut b] = [1, 2].map(small);
        put_all(&mut a, 0..500, "{}");
        sync(&mut a, &mut b);
        a.await_peers(drains);
        put_all(&mut a, 0..8000, r#"{"changed":true}"#);
        assert!(a.backlog() <= 256, "{}", a.backlog());
        assert_eq!(a.stats().unsent.documents, 8000);
        run_until(&mut a, &mut b, |a, b| {
            let is_done = if drains { a.verdict() == Verdict::Safe } else { a.stats().unsent.documents == 0 };
            assert!(!is_done || a.stats().digest == b.stats().digest, "{drains}");
            is_done
        });
    }
}

#[test]
fn disk_of_a_peer_counts_as_changed_once_the_ledger_is_lost() {
    let [mut a, mut b] = [1, 2].map(TestNode::new);
    a.put("log", "{}");
    let mut losses_after = |restart: fn(&mut TestNode)| {
        restart(&mut a);
        sync(&mut a, &mut b);
        let losses = a.disk_losses_of_peer();
        part(&mut a, &mut b);
        // The record of the peer is stored with the next commit.
        a.put("log", &format!(r#"{{"events":{}}}"#, a.events));
        losses
    };
    let restarts = [TestNode::restart, TestNode::lose_ledger, TestNode::restart, TestNode::lose_ledger];
    let [first, lost, kept, lost_again] = restarts.map(&mut losses_after);
    assert!(first != lost && lost == kept && ![first, lost].contains(&lost_again), "{lost:?} {kept:?} {lost_again:?}");
}
