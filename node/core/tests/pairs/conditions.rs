//! Conditional writes, and merge patches.

use crate::node::{TestNode, part, sync};
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit, RequestError};
use std::time::Duration;

fn document(json: &str) -> Document {
    Document::parse(json).unwrap()
}

#[test]
fn put_with_a_stale_version_fails() {
    let mut node = TestNode::new(1);
    let read = node.write("a", Edit::Put(document(r#"{"n":1}"#)), Condition::Always).unwrap().unwrap();
    node.put("a", r#"{"n":2}"#);
    let stale = node.write("a", Edit::Put(document(r#"{"n":9}"#)), Condition::Version(read));
    let Err(RequestError::Conflict { version: Some(current) }) = stale else { panic!("{stale:?}") };
    assert_eq!(node.read("a").unwrap(), r#"{"n":2}"#);
    let fresh = node.write("a", Edit::Put(document(r#"{"n":3}"#)), Condition::Version(current)).unwrap();
    assert_eq!(node.read("a").unwrap(), r#"{"n":3}"#);
    let gone = node.write("a", Edit::Delete, Condition::Version(fresh.unwrap())).unwrap();
    assert!(gone.is_some() && node.read("a").is_none());
}

#[test]
fn create_succeeds_once_and_again_after_a_delete() {
    let mut node = TestNode::new(1);
    let make = |node: &mut TestNode| node.write("a", Edit::Put(document(r#"{"n":1}"#)), Condition::Absent);
    make(&mut node).unwrap();
    assert!(matches!(make(&mut node), Err(RequestError::Conflict { version: Some(_) })));
    node.write("a", Edit::Delete, Condition::Always).unwrap();
    make(&mut node).unwrap();
}

#[test]
fn stale_version_of_a_deleted_document_is_a_conflict() {
    let mut node = TestNode::new(1);
    let read = node.write("a", Edit::Put(document(r#"{"n":1}"#)), Condition::Always).unwrap().unwrap();
    node.write("a", Edit::Delete, Condition::Always).unwrap();
    let error = node.write("a", Edit::Put(document("{}")), Condition::Version(read)).unwrap_err();
    assert_eq!(error, RequestError::Conflict { version: None });
    assert!(error.to_string().ends_with("the document does not exist"), "{error}");
}

#[test]
fn patch_changes_only_its_members() {
    let mut node = TestNode::new(1);
    node.put("a", r#"{"keep":1,"n":{"x":1,"y":2},"z":3}"#);
    node.merge("a", r#"{"n":{"x":9},"z":null}"#);
    assert_eq!(node.read("a").unwrap(), r#"{"keep":1,"n":{"x":9,"y":2}}"#);
    node.merge("new", r#"{"made":true,"not":null}"#);
    assert_eq!(node.read("new").unwrap(), r#"{"made":true}"#);
}

#[test]
fn patch_is_limited_by_the_size_of_the_result() {
    for id in ["a", "tracks/a"] {
        let mut node = TestNode::new(1);
        node.put(id, r#"{"a":1}"#);
        let patch = |limit| Edit::Merge { patch: document(r#"{"b":2}"#), limit };
        let rejected = node.write(id, patch(12), Condition::Always);
        assert_eq!(rejected, Err(RequestError::OverLimit { size: 13, limit: 12 }));
        assert_eq!(node.read(id).unwrap(), r#"{"a":1}"#);
        node.write(id, patch(13), Condition::Always).unwrap();
        assert_eq!(node.read(id).unwrap(), r#"{"a":1,"b":2}"#);
    }
}

#[test]
fn delete_of_one_version_of_a_batch_spares_the_next_batch_of_its_slot() {
    let [reused, left] = [0, 1].map(|slot| format!("peat.bridge.stream.readings/aurora:bridge:1:{slot}"));
    // The second delete is older than a tombstone's lifetime from the start.
    for days in [1, 30] {
        let [mut writer, mut twin] = [1, 2].map(TestNode::new);
        writer.put(&reused, "{}");
        writer.put(&left, "{}");
        sync(&mut writer, &mut twin);
        part(&mut writer, &mut twin);
        writer.write(&reused, Edit::Delete, Condition::Always).unwrap();
        writer.put(&reused, r#"{"n":2}"#);
        for node in [&mut writer, &mut twin] {
            node.advance(Duration::from_secs(days * 86_400));
        }
        for id in [&reused, &left] {
            twin.write(id, Edit::Delete, Condition::Version(twin.revision(id).version())).unwrap();
            twin.expire_if_due(id);
        }
        crate::custody::talk(&mut writer, &mut twin);
        for node in [&writer, &twin] {
            assert_eq!([node.read(&reused).as_deref(), node.read(&left).as_deref()], [Some(r#"{"n":2}"#), None]);
        }
    }
}
