//! A document that a node knows of and cannot hold is not absent.

use crate::memory::{limited, meet, put_of};
use crate::node::{TOMBSTONE_TTL, TestNode, exchange, key, noise, part, sync, sync_once};
use peat_node_core::Input;
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Condition, DocumentEdit, Edit, Reply, RequestError, WriteOptions};
use peat_node_core::ids::RequestId;
use std::time::Duration;

/// One document that merges by field, and one that each write replaces.
const IDS: [&str; 2] = ["a", "tracks/a"];

/// The limit of a node that cannot take [`large`].
const MEBIBYTES: usize = 1;

fn large() -> String {
    format!(r#"{{"owner":"Ann","text":"{}"}}"#, noise(1, 1 << 20))
}

fn patch(json: &str) -> Edit {
    Edit::Merge { patch: Document::parse(json).unwrap(), limit: usize::MAX }
}

/// A hub, and a connected ship that has quarantined `id`.
fn quarantined(id: &str, has_earlier_version: bool) -> (TestNode, TestNode) {
    let mut hub = TestNode::new(1);
    let mut ship = limited(2, MEBIBYTES);
    if has_earlier_version {
        hub.put(id, r#"{"owner":"Ann"}"#);
        sync(&mut hub, &mut ship);
    }
    hub.put(id, &large());
    meet(&mut hub, &mut ship);
    assert!(ship.lacks(id));
    (hub, ship)
}

fn is_refused(node: &mut TestNode, id: &str, edit: Edit, options: impl Into<WriteOptions>) -> bool {
    let before = node.digest();
    let is_refused = matches!(node.write(id, edit, options), Err(RequestError::Quarantined { .. }));
    is_refused && node.digest() == before && node.lacks(id)
}

fn write_all(node: &mut TestNode, edits: Vec<(&str, Edit, Condition)>) -> Result<Reply, RequestError> {
    let edit =
        |(id, edit, condition): (&str, Edit, Condition)| DocumentEdit { key: key(id), edit, options: condition.into() };
    let edits = edits.into_iter().map(edit).collect();
    node.handle_batch(vec![Input::WriteAll { request: RequestId(0), edits }]).remove(0).1
}

#[test]
fn readers_keep_looking_for_the_record_after_any_failed_read_of_a_reload() {
    for reads in 0.. {
        let (_, mut ship) = quarantined("a", false);
        ship.fail_ledger_read_after(reads);
        let is_loaded = ship.reload_ledger();
        assert!(ship.engine().has_quarantine_records(), "{reads}");
        if is_loaded {
            assert!(reads > 0);
            return;
        }
    }
}

#[test]
fn no_condition_holds_also_after_a_restart_without_the_peer() {
    for id in IDS {
        for has_earlier_version in [false, true] {
            let (mut hub, mut ship) = quarantined(id, has_earlier_version);
            part(&mut hub, &mut ship);
            let version = if has_earlier_version { ship.revision(id) } else { hub.revision(id) }.version();
            let conditions = [
                Condition::Absent,
                Condition::AbsentOrDefault,
                Condition::AsDefault,
                Condition::Exists,
                Condition::Version(version),
            ];
            for restart in [|_: &mut TestNode| (), TestNode::restart, TestNode::lose_ledger] {
                restart(&mut ship);
                assert_eq!((ship.oversized(), ship.stats().memory.oversized), (vec!["a".to_owned()], 1));
                for condition in conditions {
                    for edit in [put_of("{}"), patch("{}"), Edit::Delete] {
                        assert!(is_refused(&mut ship, id, edit, condition), "{id} {condition:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn error_names_the_document_the_cause_and_the_remedy() {
    let (_, mut ship) = quarantined("a", false);
    let text = ship.write("a", put_of("{}"), Condition::Absent).unwrap_err().to_string();
    for words in ["`ships/a` is quarantined", "MiB of memory", "raise the node's memory limit"] {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn failed_transaction_leaves_the_quarantine_as_it_was() {
    let (_, mut ship) = quarantined("a", true);
    let edits = vec![("b", put_of("{}"), Condition::Always), ("a", put_of("{}"), Condition::Exists)];
    let Err(RequestError::InEdit { index: 1, cause }) = write_all(&mut ship, edits) else { panic!("it was written") };
    assert!(matches!(*cause, RequestError::Quarantined { .. }) && ship.read("b").is_none());

    write_all(&mut ship, vec![("a", Edit::Delete, Condition::Always), ("b", put_of("{}"), Condition::Exists)])
        .unwrap_err();
    assert!(is_refused(&mut ship, "a", put_of("{}"), Condition::Exists));
}

#[test]
fn write_that_depends_on_the_missing_version_is_refused() {
    for has_earlier_version in [false, true] {
        let (_, mut ship) = quarantined("a", has_earlier_version);
        assert!(is_refused(&mut ship, "a", put_of(r#"{"owner":"Bo"}"#), Condition::Always), "`text` would stay");
        let (_, mut ship) = quarantined("tracks/a", has_earlier_version);
        assert!(is_refused(&mut ship, "tracks/a", patch(r#"{"n":1}"#), Condition::Always), "`text` would go");
        let keeps_ttl = WriteOptions { keeps_ttl: true, ..WriteOptions::default() };
        assert!(is_refused(&mut ship, "tracks/a", put_of("{}"), keeps_ttl));
    }
    let (_, mut ship) = quarantined("a", false);
    assert!(is_refused(&mut ship, "a", patch(r#"{"n":1}"#), Condition::Always));
}

#[test]
fn patch_of_the_earlier_version_merges_and_the_quarantine_stays() {
    let (mut hub, mut ship) = quarantined("a", true);
    part(&mut hub, &mut ship);
    ship.merge("a", r#"{"owner":"Bo"}"#);
    assert!(ship.lacks("a"));
    ship.limit_memory(64);
    ship.advance(Duration::ZERO);
    assert!(ship.lacks("a"), "a higher limit does not bring the document");
    sync(&mut hub, &mut ship);
    assert!(!ship.lacks("a") && ship.oversized().is_empty());
    assert!(ship.read("a") == Some(large().replace("Ann", "Bo")));
}

#[test]
fn delete_and_whole_put_replace_the_missing_version_everywhere() {
    for has_earlier_version in [false, true] {
        for (id, json) in [("a", None), ("tracks/a", None), ("tracks/a", Some(r#"{"n":1}"#))] {
            let (mut hub, mut ship) = quarantined(id, has_earlier_version);
            let version = ship.write(id, json.map_or(Edit::Delete, put_of), Condition::Always).unwrap();
            assert!(version.is_some() && !ship.lacks(id), "{id}");
            meet(&mut hub, &mut ship);
            assert!(hub.read(id).as_deref() == json && ship.read(id).as_deref() == json, "{id}");
            assert!(!ship.lacks(id) && hub.digest() == ship.digest(), "{id}");
        }
    }
}

#[test]
fn later_edit_of_a_third_node_does_not_end_the_quarantine() {
    let (mut hub, mut ship) = quarantined("a", true);
    part(&mut hub, &mut ship);
    let mut tablet = limited(3, MEBIBYTES);
    sync_once(&mut ship, &mut tablet);
    tablet.advance(Duration::from_secs(600));
    tablet.merge("a", r#"{"n":1}"#);
    sync(&mut ship, &mut tablet);
    assert!(ship.read("a") == tablet.read("a") && ship.lacks("a"));
}

#[test]
fn outdated_large_version_of_a_peer_is_not_missing() {
    let mut hub = TestNode::new(1);
    let mut ship = limited(2, MEBIBYTES);
    hub.put("tracks/a", &large());
    ship.advance(Duration::from_secs(1));
    ship.put("tracks/a", "{}");
    meet(&mut hub, &mut ship);
    assert!(!ship.lacks("tracks/a"));
}

#[test]
fn change_at_the_peer_ends_a_quarantine_from_before_a_restart() {
    for id in IDS {
        for (deletes, time_away) in [(false, Duration::ZERO), (true, Duration::ZERO), (true, 2 * TOMBSTONE_TTL)] {
            if id == "a" && !deletes {
                // Its history would stay large.
                continue;
            }
            let (mut hub, mut ship) = quarantined(id, false);
            part(&mut hub, &mut ship);
            hub.write(id, if deletes { Edit::Delete } else { put_of("{}") }, Condition::Always).unwrap();
            hub.collect_after(time_away);
            ship.skip_time(time_away);
            ship.restart();
            meet(&mut hub, &mut ship);
            let has_caught_up = ship.read(id) == hub.read(id);
            assert!(has_caught_up && !ship.lacks(id), "{id} {deletes} {time_away:?} {has_caught_up}");
        }
    }
}

#[test]
fn quarantine_ends_when_the_missing_version_expires() {
    let mut hub = TestNode::new(1);
    let mut ship = limited(2, MEBIBYTES);
    hub.write("a", put_of(&large()), WriteOptions { ttl: Ttl::from_secs(600), ..WriteOptions::default() }).unwrap();
    meet(&mut hub, &mut ship);
    part(&mut hub, &mut ship);
    ship.advance(Duration::from_secs(60));
    assert!(ship.lacks("a") && ship.deadline().is_some());
    ship.wake_after(Duration::from_secs(600));
    assert!(!ship.lacks("a") && ship.oversized().is_empty());
}

#[test]
fn quarantine_stays_if_the_commit_of_a_replacement_fails() {
    let (mut hub, mut ship) = quarantined("tracks/a", false);
    hub.put("tracks/a", "{}");
    ship.fail_to_store(hub.flight(), hub.me);
    assert!(is_refused(&mut ship, "tracks/a", put_of("{}"), Condition::Absent));
}

#[test]
fn quarantine_ends_if_an_earlier_release_has_taken_the_document() {
    for has_earlier_version in [false, true] {
        let (mut hub, mut ship) = quarantined("a", has_earlier_version);
        part(&mut hub, &mut ship);
        hub.merge("a", r#"{"n":1}"#);
        ship.ignoring_quarantine_of("a", |ship| {
            ship.limit_memory(64);
            sync_once(&mut hub, ship);
        });
        ship.advance(Duration::ZERO);
        assert!(!ship.lacks("a"));
    }
}

#[test]
fn node_forgets_the_quarantine_of_what_it_no_longer_holds() {
    let (_, mut ship) = quarantined("a", false);
    ship.hold("charts");
    assert!(ship.oversized().is_empty());
}

#[test]
fn every_document_counts_on_both_sides_of_the_bound_of_refusals() {
    const MAX_REFUSALS: usize = 4096;
    let mut hub = TestNode::new(1);
    let mut ship = TestNode::new(2);
    ship.limit_memory_to_bytes(256 << 10);
    let json = format!(r#"{{"list":[{}]}}"#, vec![r#"{"a":0}"#; 400].join(","));
    let id = |number: usize| format!("tracks/{number:04}");
    for (first, count) in [(0, MAX_REFUSALS), (MAX_REFUSALS, MAX_REFUSALS + 1)] {
        for number in first..count {
            hub.put(&id(number), &json);
        }
        exchange(&mut hub, &mut ship, 3000);
        part(&mut hub, &mut ship);
        for _ in 0..2 {
            assert_eq!((ship.oversized().len(), ship.stats().memory.oversized), (count, count));
            for number in 0..count {
                assert!(is_refused(&mut ship, &id(number), put_of("{}"), Condition::Absent), "{number}");
            }
            if count > MAX_REFUSALS {
                ship.restart();
            }
        }
    }
}
