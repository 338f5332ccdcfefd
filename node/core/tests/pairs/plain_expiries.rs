//! Which collected expiries reach a node that joins later.

use crate::expiry::put;
use crate::node::{TOMBSTONE_TTL, TestNode, exchange, part, sync, sync_once};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::{FirstSync, Verdict};
use std::time::Duration;

const LATER: Duration = TOMBSTONE_TTL.saturating_mul(2);

/// Lets all documents with a short time to live expire, and collects their tombstones.
fn expire_and_collect(node: &mut TestNode) {
    node.advance(LATER);
    while node.deadline().is_some_and(|wait| wait.is_zero()) {
        node.advance(Duration::ZERO);
    }
    node.collect_after(Duration::ZERO);
}

fn node_with_expiries(count: usize) -> TestNode {
    let mut node = TestNode::new(1);
    node.put("kept", "{}");
    node.put("deleted", "{}");
    node.write("deleted", Edit::Delete, Condition::Always).unwrap();
    for number in 0..count {
        let id = if number % 2 == 0 { format!("{number}") } else { format!("tracks/{number}") };
        put(&mut node, &id, r#"{"n":1}"#, 60);
        put(&mut node, &id, r#"{"n":2}"#, 60);
    }
    expire_and_collect(&mut node);
    assert_eq!((node.replicated_rows(), node.keys().len()), (1, count + 2));
    node
}

/// Exchanges frames while enough time passes for all repetitions.
fn settle(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..4 {
        sync(a, b);
        a.advance(Duration::from_secs(10));
        b.advance(Duration::from_secs(10));
    }
}

fn new_node(number: u8) -> TestNode {
    let mut node = TestNode::empty(number);
    node.advance(LATER);
    node
}

#[test]
fn new_replica_pays_nothing_for_plain_expiries() {
    let sent = [0, 200].map(|count| {
        let (mut old, mut new) = (node_with_expiries(count), new_node(2));
        assert_eq!(old.stats().unsent.documents, 2, "expired documents wait for no peer");
        settle(&mut old, &mut new);
        assert_eq!((new.stats().first_sync, new.keys().len()), (FirstSync::Done, 2));
        old.await_peers(true);
        settle(&mut old, &mut new);
        assert_eq!((old.verdict(), new.keys().len()), (Verdict::Safe, 2));
        old.sent
    });
    assert!(sent[1] < sent[0] + 50, "{sent:?}");
}

#[test]
fn earlier_release_gets_plain_expiries_once() {
    let (mut old, mut earlier) = (node_with_expiries(200), new_node(2));
    earlier.compares_plain_expiries = true;
    settle(&mut old, &mut earlier);
    assert_eq!(earlier.keys(), old.keys());
    part(&mut old, &mut earlier);
    let before = old.sent + earlier.sent;
    settle(&mut old, &mut earlier);
    let again = old.sent + earlier.sent - before;
    assert!(again < before / 10, "{again} after {before}");
}

#[test]
fn version_that_would_outlive_an_expiry_does_not_return_through_a_new_node() {
    type History = fn(&mut TestNode, &str);
    let shorten: History = |node, id| put(node, id, r#"{"n":2}"#, 60);
    let shorten_and_edit: History = |node, id| {
        put(node, id, r#"{"n":2}"#, 60);
        node.advance(Duration::from_secs(1));
        put(node, id, r#"{"n":3}"#, 60);
    };
    let delete_and_recreate: History = |node, id| {
        node.write(id, Edit::Delete, Condition::Always).unwrap();
        put(node, id, r#"{"n":2}"#, 60);
    };
    for id in ["a", "tracks/a"] {
        for first_ttl in [0, 86_400] {
            for (case, history) in [shorten, shorten_and_edit, delete_and_recreate].into_iter().enumerate() {
                let (mut writer, mut away) = (TestNode::new(1), TestNode::new(2));
                put(&mut writer, id, r#"{"n":1}"#, first_ttl);
                sync_once(&mut writer, &mut away);
                history(&mut writer, id);

                // Neither this node nor the last one has ever had the first version.
                let mut second = TestNode::empty(3);
                sync_once(&mut writer, &mut second);
                expire_and_collect(&mut second);
                second.lose_ledger();
                let mut third = new_node(4);
                settle(&mut second, &mut third);
                part(&mut second, &mut third);

                away.advance(LATER);
                exchange(&mut third, &mut away, 200);
                assert_eq!((third.read(id), away.read(id)), (None, None), "{id}, {first_ttl}, {case}");
            }
        }
    }
}

#[test]
fn expired_fields_do_not_merge_with_a_document_that_a_new_node_has_created() {
    for is_first in [false, true] {
        let (mut away, mut new) = (TestNode::new(1), new_node(2));
        put(&mut away, "a", r#"{"old":1}"#, 60);
        // It was switched off, and has not collected the tombstone yet.
        away.advance(LATER);
        new.put("a", r#"{"new":1}"#);
        if is_first {
            sync(&mut away, &mut new);
        } else {
            sync(&mut new, &mut away);
        }
        for node in [&away, &new] {
            assert_eq!(node.read("a").as_deref(), Some(r#"{"new":1}"#), "{is_first}");
        }
    }
}
