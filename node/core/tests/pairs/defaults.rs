//! Defaults, and conditional writes before the first sync, never win over what somebody wrote.

use crate::node::{TestNode, sync_once};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::{Document, Kind};
use peat_node_core::event::{Condition, Edit, RequestError, WriteOptions};
use peat_node_core::policy::{Deletion, Policy};
use std::time::Duration;

const DEFAULT: &str = r#"{"limit":10,"ports":["Oslo"],"unit":"t"}"#;

fn create(node: &mut TestNode, id: &str, json: &str, options: impl Into<WriteOptions>) -> Result<(), RequestError> {
    node.write(id, put(json), options).map(drop)
}

fn put(json: &str) -> Edit {
    Edit::Put(Document::parse(json).unwrap())
}

/// A node with a mesh behind it, and a new one that starts ten minutes later.
fn pair() -> (TestNode, TestNode) {
    let (old, mut new) = (TestNode::new(1), TestNode::empty(2));
    new.ahead = Duration::from_secs(600);
    new.is_synchronised = true;
    (old, new)
}

fn read_after_sync(a: &mut TestNode, b: &mut TestNode, id: &str) -> Option<String> {
    sync_once(a, b);
    assert_eq!(a.read(id), b.read(id));
    a.read(id)
}

#[test]
fn default_loses_whole_against_earlier_writes_and_deletes() {
    for (id, condition) in
        ["site", "tracks/site"].map(|id| [(id, Condition::AbsentOrDefault), (id, Condition::AsDefault)]).concat()
    {
        for is_deleted in [false, true] {
            let (mut old, mut new) = pair();
            old.put(id, r#"{"limit":40}"#);
            if is_deleted {
                old.write(id, Edit::Delete, Condition::Always).unwrap();
            }
            create(&mut new, id, DEFAULT, condition).unwrap();
            new.put(id, DEFAULT);
            assert_eq!(new.read(id).unwrap(), DEFAULT);
            let expected = (!is_deleted).then_some(r#"{"limit":40}"#);
            assert_eq!(read_after_sync(&mut old, &mut new, id).as_deref(), expected, "{id} {condition:?}");
        }
    }
}

#[test]
fn earlier_of_two_defaults_stays_and_keeps_its_time() {
    let (mut old, mut new) = pair();
    create(&mut old, "site", r#"{"limit":40}"#, Condition::AsDefault).unwrap();
    create(&mut new, "site", DEFAULT, Condition::AbsentOrDefault).unwrap();
    assert_eq!(read_after_sync(&mut old, &mut new, "site").unwrap(), r#"{"limit":40}"#);
    assert_eq!(new.revision("site").written().as_secs(), 1_800_000_000);
}

#[test]
fn edit_of_a_default_wins_only_with_what_it_changed() {
    let (mut old, mut new) = pair();
    old.put("site", r#"{"limit":40,"ports":["Kiel"],"unit":"t"}"#);
    create(&mut new, "site", DEFAULT, Condition::AbsentOrDefault).unwrap();
    new.merge("site", r#"{"unit":"kg"}"#);
    assert_eq!(read_after_sync(&mut old, &mut new, "site").unwrap(), r#"{"limit":40,"ports":["Kiel"],"unit":"kg"}"#);
}

#[test]
fn edits_of_one_default_merge_as_in_any_document() {
    let (mut a, mut b) = pair();
    for node in [&mut a, &mut b] {
        create(node, "site", DEFAULT, Condition::AsDefault).unwrap();
    }
    a.merge("site", r#"{"limit":40,"ports":["Bergen","Oslo"]}"#);
    b.merge("site", r#"{"ports":["Kiel"],"unit":null}"#);
    let merged = read_after_sync(&mut a, &mut b, "site").unwrap();
    assert!(
        [r#"["Bergen","Kiel"]"#, r#"["Kiel","Bergen"]"#]
            .iter()
            .any(|ports| merged == format!(r#"{{"limit":40,"ports":{ports}}}"#)),
        "{merged}"
    );
}

#[test]
fn deleted_default_stays_deleted_and_its_id_keeps_the_kind_of_the_collection() {
    for json in [DEFAULT, "{}"] {
        let (mut old, mut new) = pair();
        create(&mut new, "site", json, Condition::AsDefault).unwrap();
        sync_once(&mut old, &mut new);
        new.write("site", Edit::Delete, Condition::Always).unwrap();
        assert_eq!(read_after_sync(&mut old, &mut new, "site"), None);
        assert_eq!(create(&mut old, "site", json, Condition::AsDefault), Err(RequestError::Deleted));
        create(&mut old, "site", json, Condition::AbsentOrDefault).unwrap();
        assert_eq!((old.read("site").unwrap(), old.revision("site").kind()), (json.to_owned(), Kind::Full));
    }
}

#[test]
fn after_the_first_sync_a_conditional_write_is_a_usual_one() {
    let (mut old, mut new) = pair();
    create(&mut new, "site", DEFAULT, Condition::AbsentOrDefault).unwrap();
    assert!(matches!(create(&mut new, "site", "{}", Condition::AbsentOrDefault), Err(RequestError::Conflict { .. })));
    create(&mut old, "site", "{}", Condition::AbsentOrDefault).unwrap();
    assert_eq!([&new, &old].map(|node| node.revision("site").kind()), [Kind::Latest, Kind::Full]);
}

#[test]
fn default_expires_by_its_real_time_and_not_by_a_policy_that_comes_later() {
    let (mut old, mut new) = pair();
    new.ahead = Duration::ZERO;
    let lifetime = Some(500);
    let policy = Policy { deletion: Deletion::ImplicitTtl, soft_delete_ttl: lifetime, ..Policy::default() };
    old.put("peat.collections/ships", &policy.to_document().to_json());
    create(
        &mut new,
        "lock",
        "{}",
        WriteOptions { condition: Condition::AbsentOrDefault, ttl: Ttl::from_secs(100), ..WriteOptions::default() },
    )
    .unwrap();
    create(&mut new, "site", "{}", Condition::AbsentOrDefault).unwrap();
    sync_once(&mut old, &mut new);
    for (seconds, expected) in [(98, true), (4, false)] {
        for node in [&mut old, &mut new] {
            node.advance(Duration::from_secs(seconds));
            node.expire_if_due("site");
            assert_eq!((node.read("lock").is_some(), node.read("site").is_some()), (expected, true));
        }
    }
    assert_eq!(old.digest(), new.digest());
}
