//! Each setting of a collection merges by itself, and a shorter lifetime can be undone.

use crate::merge_rules::patch;
use crate::merges::Mesh;
use crate::node::{TestNode, sync};
use peat_node_core::docs::Document;
use peat_node_core::docs::rules::Rules;
use peat_node_core::event::Condition;
use peat_node_core::policy::{Deletion, Policy, Spared};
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

#[test]
fn write_of_an_earlier_release_replaces_what_came_before_it() {
    let mut mesh = Mesh::new(2, &json!({}));
    mesh.nodes[0].merge_as_released();
    mesh.at(1).merge(POLICY, r#"{"merge_rules":{"/before":"SET"}}"#);
    mesh.at(0).put(POLICY, r#"{"deletion_policy":"IMMUTABLE"}"#);
    mesh.converge();
    assert_eq!(mesh.nodes[1].read(POLICY).unwrap(), r#"{"deletion_policy":"IMMUTABLE"}"#);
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
