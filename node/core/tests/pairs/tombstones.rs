//! Collected tombstones, and nodes that return later.

use crate::node::{TOMBSTONE_TTL, TestNode, key, sync, sync_once};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::State;
use peat_node_core::event::{Condition, Edit, WriteOptions};
use peat_node_core::sync::frame::Frame;
use std::time::Duration;

/// Two nodes with document `a`. Then the first deletes it while they are apart, and collects the tombstone.
fn deleted_apart(json: &str) -> (TestNode, TestNode) {
    let (mut here, mut away) = (TestNode::new(1), TestNode::new(2));
    here.put("a", json);
    sync_once(&mut here, &mut away);
    here.write("a", Edit::Delete, Condition::Always).unwrap();
    here.collect_after(TOMBSTONE_TTL * 2);
    away.collect_after(TOMBSTONE_TTL * 2);
    (here, away)
}

#[test]
fn collected_tombstone_leaves_the_index_and_its_history_the_store() {
    let mut node = TestNode::new(1);
    node.put("a", r#"{"old":1}"#);
    node.write("a", Edit::Delete, Condition::Always).unwrap();
    node.collect_after(TOMBSTONE_TTL / 2);
    assert_eq!((node.replicated_rows(), node.stored("a").0), (1, State::Deleted));
    node.collect_after(TOMBSTONE_TTL);
    assert_eq!((node.replicated_rows(), node.stored("a")), (0, (State::Collected, 0)));
    node.put("a", r#"{"new":1}"#);
    assert_eq!((node.replicated_rows(), node.read("a").unwrap()), (1, r#"{"new":1}"#.to_owned()));
}

#[test]
fn returning_node_learns_of_a_collected_delete() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    sync(&mut here, &mut away);
    assert_eq!((here.read("a"), away.read("a")), (None, None));
}

#[test]
fn document_disappears_from_a_new_node_once_it_meets_the_tombstone() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    let mut fresh = TestNode::new(3);
    fresh.collect_after(TOMBSTONE_TTL * 2);
    sync_once(&mut away, &mut fresh);
    assert!(fresh.read("a").is_some());
    sync(&mut fresh, &mut here);
    assert_eq!((here.read("a"), fresh.read("a")), (None, None));
}

#[test]
fn edit_after_a_collected_delete_restores_the_whole_document() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    away.collect_after(Duration::from_secs(60));
    away.put("a", r#"{"late":2,"old":1}"#);
    sync(&mut here, &mut away);
    assert_eq!(here.read("a").unwrap(), r#"{"late":2,"old":1}"#);
    assert_eq!(here.read("a"), away.read("a"));
}

#[test]
fn unreplicated_document_is_accepted_after_any_absence() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    away.put("b", r#"{"mine":1}"#);
    [&mut here, &mut away].into_iter().for_each(|node| node.collect_after(TOMBSTONE_TTL * 10));
    sync(&mut here, &mut away);
    assert_eq!(here.read("b").unwrap(), r#"{"mine":1}"#);
}

#[test]
fn recreated_document_has_no_leaf_of_the_deleted_one() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    here.put("a", r#"{"new":1}"#);
    sync(&mut here, &mut away);
    assert_eq!(here.read("a").unwrap(), r#"{"new":1}"#);
    assert_eq!(here.read("a"), away.read("a"));
}

#[test]
fn concurrently_recreated_documents_merge_equally_everywhere() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    let mut third = TestNode::new(3);
    third.collect_after(TOMBSTONE_TTL * 2);
    sync_once(&mut away, &mut third);
    away.collect_after(Duration::from_secs(60));
    third.collect_after(Duration::from_secs(90));
    away.put("a", r#"{"late":2,"old":1}"#);
    third.put("a", r#"{"later":3,"old":1}"#);
    here.put("a", r#"{"new":1}"#);
    sync_once(&mut here, &mut away);
    sync_once(&mut third, &mut away);
    sync_once(&mut here, &mut third);
    assert_eq!(here.read("a").unwrap(), r#"{"late":2,"later":3,"new":1,"old":1}"#);
    assert_eq!((here.read("a"), here.digest()), (third.read("a"), third.digest()));
    assert_eq!((here.read("a"), here.digest()), (away.read("a"), away.digest()));
}

#[test]
fn node_with_a_slow_clock_collects_with_the_others() {
    let (mut here, mut late) = (TestNode::new(1), TestNode::new(2));
    here.ahead = TOMBSTONE_TTL / 4;
    here.is_synchronised = true;
    here.put("a", r#"{"old":1}"#);
    here.write("a", Edit::Delete, Condition::Always).unwrap();
    sync_once(&mut here, &mut late);
    assert_eq!(late.replicated_rows(), 1);
    [&mut here, &mut late].into_iter().for_each(|node| node.collect_after(TOMBSTONE_TTL * 7 / 8));
    here.collect_after(TOMBSTONE_TTL / 4);
    assert_eq!((here.replicated_rows(), late.replicated_rows()), (0, 1));
    sync(&mut here, &mut late);
    assert_eq!((here.replicated_rows(), late.replicated_rows()), (0, 0));
}

#[test]
fn tombstone_collected_by_a_peer_is_collected_here_but_not_too_early() {
    let (mut here, mut hasty) = (TestNode::new(1), TestNode::new(2));
    here.put("a", r#"{"old":1}"#);
    let version = here.write("a", Edit::Delete, Condition::Always).unwrap().unwrap();
    sync(&mut here, &mut hasty);
    let collected = || Frame::Collected(vec![(key("a"), version)]);
    here.receive(&hasty, collected());
    assert_eq!(here.replicated_rows(), 1, "too early by the local clock");
    here.collect_after(TOMBSTONE_TTL * 3 / 4);
    here.receive(&hasty, collected());
    assert_eq!(here.replicated_rows(), 0);
}

#[test]
fn returning_document_merges_with_earlier_local_writes() {
    let (mut here, mut edits, mut away) = (TestNode::new(1), TestNode::new(2), TestNode::new(3));
    // Two nodes write the document concurrently. A third one gets one of the versions and goes away.
    here.put("a", r#"{"first":1}"#);
    edits.put("a", r#"{"other":1}"#);
    sync_once(&mut here, &mut away);
    here.write("a", Edit::Delete, Condition::Always).unwrap();
    here.collect_after(TOMBSTONE_TTL * 2);
    for node in [&mut edits, &mut away] {
        node.collect_after(TOMBSTONE_TTL * 2);
        node.put("a", r#"{"other":2}"#);
    }
    // The returning document contains no local write, so the next change is numbered from the start.
    sync_once(&mut here, &mut edits);
    here.put("a", r#"{"other":2,"second":1}"#);
    sync_once(&mut here, &mut away);
    assert_eq!(here.read("a"), away.read("a"));
    assert!(here.read("a").unwrap().contains(r#""second":1"#), "{:?}", here.read("a"));
}

#[test]
fn recreated_document_replaces_the_deleted_one_even_if_empty() {
    for json in ["{}", r#"{"new":1}"#] {
        for old in ["{}", r#"{"old":1}"#] {
            let (mut here, mut away) = deleted_apart(old);
            here.put("a", json);
            sync(&mut away, &mut here);
            assert_eq!((here.read("a").as_deref(), away.read("a").as_deref()), (Some(json), Some(json)), "{old}");
        }
    }
}

#[test]
fn timestamps_without_content_restore_nothing() {
    let (mut here, mut away) = deleted_apart(r#"{"old":1}"#);
    let hour = WriteOptions { ttl: Ttl::from_secs(3600), ..WriteOptions::default() };
    let new = Document::parse(r#"{"new":1}"#).unwrap();
    here.write("a", Edit::Put(new.clone()), hour).unwrap();
    here.connect(&away);
    away.connect(&here);
    here.take_frames();
    here.advance(Duration::from_secs(1800));
    here.take_frames();
    here.write("a", Edit::Put(new), hour).unwrap();
    let renewed = here.take_frames().into_iter().filter(|frame| matches!(frame, Frame::Docs(_)));
    renewed.for_each(|frame| away.receive(&here, frame));
    sync(&mut here, &mut away);
    assert_eq!((here.read("a").as_deref(), away.read("a").as_deref()), (Some(r#"{"new":1}"#), Some(r#"{"new":1}"#)));
}
