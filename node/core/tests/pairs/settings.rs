//! Each setting of a collection merges by itself, and a shorter lifetime can be undone.

use crate::expiry::put;
use crate::merge_rules::patch;
use crate::merges::Mesh;
use crate::node::{TestNode, exchange, sync, sync_once};
use peat_node_core::docs::Document;
use peat_node_core::docs::rules::Rules;
use peat_node_core::event::Condition;
use peat_node_core::policy::{Deletion, Policy, PriorityClass, Spared, UNDO_TIME};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::time::Duration;

const POLICY: &str = "peat.collections/ships";
const HOUR: Duration = Duration::from_secs(3600);

fn settings(node: &TestNode) -> (Option<Policy>, Rules) {
    let stored = node.read(POLICY).map(|json| Document::parse(&json).unwrap());
    let policy = stored.unwrap_or_else(|| Policy::default().to_document());
    (Policy::from_document(&policy), Rules::of_policy(&policy))
}

fn random_change(rng: &mut ChaCha8Rng) -> Value {
    let number = rng.random_range(1_000_000..1_000_003);
    let rule = [json!("SET"), json!("COUNTER"), Value::Null][rng.random_range(0..3)].clone();
    match rng.random_range(0..6) {
        0 => json!({"deletion_policy": "IMPLICIT_TTL", "soft_delete_ttl_secs": number}),
        1 => json!({"deletion_policy": "IMMUTABLE", "soft_delete_ttl_secs": null}),
        2 => json!({"tombstone_ttl_secs": number}),
        3 => json!({"priority": if rng.random() { json!("HIGH") } else { Value::Null }}),
        _ => json!({"merge_rules": {format!("/f{}", number % 3): rule}}),
    }
}

#[test]
fn last_change_of_each_setting_wins_in_any_order_of_meetings() {
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = Mesh::new(3, &json!({}));
        let mut expected = Policy::default().to_document();
        for _ in 0..12 {
            let change = random_change(&mut rng);
            mesh.at(rng.random_range(0..3)).write(POLICY, patch(&change), Condition::Always).unwrap();
            expected.merge(&Document::parse(&change.to_string()).unwrap());
            if rng.random_bool(0.3) {
                mesh.meet(rng.random_range(0..3), rng.random_range(0..3));
            }
        }
        mesh.converge();
        assert_eq!(settings(&mesh.nodes[2]), (Policy::from_document(&expected), Rules::of_policy(&expected)), "{seed}");
    }
}

#[test]
fn put_names_only_the_settings_that_differ_also_through_an_earlier_release() {
    for is_hub_earlier in [false, true] {
        let mut mesh = Mesh::new(3, &json!({}));
        if is_hub_earlier {
            mesh.nodes[0].merge_as_released();
        }
        mesh.at(1).put(POLICY, r#"{"deletion_policy":"IMPLICIT_TTL","soft_delete_ttl_secs":900000}"#);
        mesh.converge();
        mesh.at(1).put(POLICY, r#"{"deletion_policy":"IMMUTABLE"}"#);
        let stale = r#"{"deletion_policy":"IMPLICIT_TTL","soft_delete_ttl_secs":900000,"merge_rules":{"/a":"SET"}}"#;
        mesh.at(2).put(POLICY, stale);
        mesh.converge();
        mesh.converge();
        let (policy, rules) = settings(&mesh.nodes[0]);
        assert_eq!((policy.unwrap().deletion, rules.iter().count()), (Deletion::Immutable, 1), "{is_hub_earlier}");
    }
}

/// Three nodes with this policy. The first is of a release that replaces all settings.
fn mesh_with_earlier_release(policy: &Value) -> Mesh {
    let mut mesh = Mesh::new(3, &json!({}));
    mesh.nodes[0].merge_as_released();
    mesh.at(1).put(POLICY, &policy.to_string());
    mesh.converge();
    mesh
}

fn expiring(seconds: u64) -> Value {
    json!({"deletion_policy": "IMPLICIT_TTL", "soft_delete_ttl_secs": seconds})
}

fn with_priority(mut policy: Value) -> String {
    policy["priority"] = "HIGH".into();
    policy.to_string()
}

#[test]
fn earlier_release_that_changes_one_setting_undoes_no_protection_that_it_has_missed() {
    let immutable = json!({"deletion_policy": "IMMUTABLE", "soft_delete_ttl_secs": null});
    let rule = json!({"merge_rules": {"/ids": "SET"}});
    let deletable = json!({"deletion_policy": "TOMBSTONE"});
    let cases = [(expiring(900), expiring(900_000)), (deletable.clone(), immutable), (deletable, rule)];
    for ((old, missed), is_written_again) in cases.into_iter().flat_map(|it| [(it.clone(), false), (it, true)]) {
        let mut mesh = mesh_with_earlier_release(&old);
        mesh.at(1).merge(POLICY, &missed.to_string());
        let (policy, rules) = settings(&mesh.nodes[1]);
        mesh.at(0).put(POLICY, &with_priority(old));
        let mut policy = Policy { priority: Some(PriorityClass::High), ..policy.unwrap() };
        if is_written_again {
            // Now the row of the earlier release is not the later one.
            mesh.at(1).merge(POLICY, r#"{"tombstone_ttl_secs":5000}"#);
            policy.tombstone_ttl = Some(5000);
        }
        mesh.meet(0, 2);
        mesh.meet(2, 1);
        mesh.converge();
        assert_eq!(settings(&mesh.nodes[0]), (Some(policy), rules), "{missed}");
    }
}

#[test]
fn earlier_release_can_undo_each_setting() {
    let deletable = json!({"deletion_policy": "TOMBSTONE"});
    for old in
        [json!({"deletion_policy": "IMMUTABLE"}), json!({"deletion_policy": "TOMBSTONE", "merge_rules": {"/a": "SET"}})]
    {
        let mut mesh = mesh_with_earlier_release(&old);
        mesh.at(0).put(POLICY, &deletable.to_string());
        mesh.converge();
        assert_eq!(mesh.nodes[1].read(POLICY), Some(deletable.to_string()));
    }
}

#[test]
fn shorter_lifetime_from_an_earlier_release_gets_the_undo_time() {
    for has_policy in [false, true] {
        let mut mesh = Mesh::new(2, &json!({}));
        mesh.nodes[0].merge_as_released();
        if has_policy {
            mesh.at(1).put(POLICY, &expiring(900_000).to_string());
            mesh.converge();
        }
        mesh.at(0).advance(HOUR);
        // Its next change of another setting drops the undo time again.
        for policy in [expiring(60).to_string(), with_priority(expiring(60))] {
            mesh.at(0).put(POLICY, &policy);
            mesh.converge();
            mesh.at(1).expire_if_due("one");
            assert!(mesh.nodes[1].read("one").is_some(), "{has_policy} {policy}");
        }
        mesh.at(1).advance(UNDO_TIME);
        mesh.at(1).expire_if_due("one");
        assert_eq!(mesh.nodes[1].read("one"), None);
    }
}

#[test]
fn document_with_a_ttl_stays_once_deletes_are_forbidden() {
    for (id, policy) in [("a", POLICY), ("tracks/a", "peat.collections/tracks")] {
        // The last node does not learn of the setting in time.
        let mut mesh = Mesh::new(3, &json!({}));
        put(mesh.at(0), id, "{}", 600);
        mesh.converge();
        mesh.at(0).put(policy, r#"{"deletion_policy":"IMMUTABLE"}"#);
        mesh.meet(0, 1);
        for node in 0..3 {
            mesh.at(node).advance(HOUR / 4);
        }
        assert_eq!([0, 1, 2].map(|node| mesh.nodes[node].read(id).is_some()), [true, true, false], "{id}");
        assert_eq!(mesh.nodes[0].digest(), mesh.nodes[1].digest(), "they need no message");
        mesh.converge();
        assert!(mesh.nodes.iter().all(|node| node.read(id).is_some() && node.revision(id).ttl().is_none()), "{id}");
    }
}

#[test]
fn forbidding_deletes_brings_back_no_document_that_had_expired() {
    let [mut hub, mut ship] = [1, 2].map(TestNode::new);
    put(&mut hub, "a", "{}", 600);
    sync_once(&mut hub, &mut ship);
    hub.advance(HOUR);
    hub.put(POLICY, r#"{"deletion_policy":"IMMUTABLE"}"#);
    // The ship does not trust its clock after the downtime, so it still has the document.
    ship.reboot(HOUR);
    assert!(ship.read("a").is_some());
    for _ in 0..2 {
        exchange(&mut hub, &mut ship, 100);
        hub.advance(Duration::from_secs(60));
        ship.advance(Duration::from_secs(60));
    }
    sync(&mut hub, &mut ship);
    assert_eq!((hub.read("a"), ship.read("a")), (None, None));
}

#[test]
fn ttl_applies_if_deletes_are_allowed_again_in_time() {
    let mut node = TestNode::new(1);
    put(&mut node, "a", "{}", 600);
    node.put(POLICY, r#"{"deletion_policy":"IMMUTABLE"}"#);
    node.advance(Duration::from_secs(300));
    node.expire_if_due("a");
    node.put(POLICY, r#"{"deletion_policy":"TOMBSTONE"}"#);
    node.advance(Duration::from_secs(301));
    assert_eq!(node.read("a"), None);
}

#[test]
fn shorter_lifetime_spares_existing_documents_on_every_node_until_its_undo_time() {
    for is_undone in [true, false] {
        let mut nodes = [1, 2].map(TestNode::new);
        let [hub, ship] = &mut nodes;
        let ids = ["a", "b"];
        hub.put(ids[0], "{}");
        ship.put(ids[1], "{}");
        hub.advance(HOUR);
        let now = hub.clock().unwrap().time();
        let mut policy = Policy { deletion: Deletion::ImplicitTtl, soft_delete_ttl: Some(5), ..Policy::default() };
        policy.spared = policy.sparing(&Policy::default(), now, Some(HOUR));
        assert_eq!(policy.spared, Some(Spared { before: now, until: now + HOUR }));
        hub.put(POLICY, &policy.to_document().to_json());
        hub.put("new", "{}");
        ship.advance(HOUR);
        sync(hub, ship);
        for (time, are_live) in [(HOUR - Duration::from_secs(1), true), (HOUR, is_undone)] {
            for node in [&mut *hub, &mut *ship] {
                node.advance(time);
                ["a", "b", "new"].iter().for_each(|id| node.expire_if_due(id));
                assert_eq!(["a", "b", "new"].map(|id| node.read(id).is_some()), [are_live, are_live, false]);
            }
            if is_undone {
                hub.put(POLICY, &Policy::default().to_document().to_json());
                sync(hub, ship);
            }
        }
    }
}
