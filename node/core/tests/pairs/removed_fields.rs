//! A removed field does not return silently, however long a node was away and however much was removed meanwhile.

use crate::lists::model::seeds;
use crate::merges::Mesh;
use crate::node::TOMBSTONE_TTL;
use rand::seq::IteratorRandom as _;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Adds so many fields in one write and removes them in the next, so many `times`. A snapshot has markers for 256
/// removals, and hashes for 4,096 more or for those of 256 writes.
fn churn(mesh: &mut Mesh, node: usize, fields: usize, times: usize) {
    for _ in 0..times {
        let round = mesh.at(node).compaction("one").to_string() + &mesh.read(node)["round"].to_string();
        let all = |value: Value| Map::from_iter((0..fields).map(|it| (format!("{node} {round} {it}"), value.clone())));
        let next = mesh.read(node)["round"].as_u64().unwrap_or_default() + 1;
        mesh.patch(node, &json!({ "brief": all(1.into()), "round": next }));
        mesh.patch(node, &json!({ "brief": all(Value::Null) }));
    }
    mesh.keep_busy(node, 2);
}

/// Nodes with these jobs, in a document that has had many removals before.
fn busy_mesh(nodes: u8, jobs: &Value) -> Mesh {
    let mut mesh = Mesh::new(nodes, &json!({ "jobs": { "lasting": 1 } }));
    churn(&mut mesh, 0, 300, 1);
    mesh.patch(0, &json!({ "jobs": jobs }));
    mesh.converge();
    mesh
}

fn conflicts_of_jobs(mesh: &mut Mesh) -> Vec<(String, Option<Value>)> {
    mesh.conflicts().into_iter().filter(|(path, _)| path.starts_with("/jobs")).collect()
}

#[test]
fn removal_outlasts_the_tombstone_time() {
    let mut mesh = Mesh::new(2, &json!({ "old": 1, "kept": 1 }));
    mesh.patch(0, &json!({ "old": null }));
    mesh.at(0).advance(TOMBSTONE_TTL * 2);
    mesh.keep_busy(0, 3);
    assert_eq!((mesh.converge(), mesh.conflicts()), (json!({ "kept": 1 }), Vec::new()));
}

#[test]
fn removal_outlasts_any_number_of_others_and_takes_no_new_field() {
    for (fields, times) in [(300, 1), (4000, 1), (4100, 1), (1, 480), (1, 540)] {
        for ship_is_higher in [false, true] {
            let mut mesh = busy_mesh(2, &json!({ "done": { "by": "ann", "parts": [1] }, "plain": 1 }));
            mesh.patch(0, &json!({ "jobs": { "done": null, "plain": null } }));
            mesh.patch(1, &json!({ "jobs": { "new": 1 } }));
            churn(&mut mesh, 0, fields, times);
            if ship_is_higher {
                let lead = mesh.nodes[0].compaction("one") - mesh.nodes[1].compaction("one");
                mesh.keep_busy(1, lead + 1);
            }
            let jobs = mesh.converge()["jobs"].take();
            let reported = conflicts_of_jobs(&mut mesh);
            let case = format!("{fields} × {times}, {ship_is_higher}: {jobs} with {reported:?}");
            assert_eq!((&jobs["lasting"], &jobs["new"]), (&json!(1), &json!(1)), "{case}");
            for name in ["done", "plain"] {
                // The snapshot of the ship no longer shows who wrote its fields.
                let is_reported = ship_is_higher && reported.contains(&(format!("/jobs/{name}"), None));
                assert!(jobs.get(name).is_none() || is_reported, "{case}");
            }
            assert!(ship_is_higher || reported.is_empty(), "{case}");
        }
    }
}

#[test]
fn later_edit_brings_back_the_whole_object_after_any_number_of_removals() {
    for fields in [1, 300, 4100] {
        let mut mesh = busy_mesh(2, &json!({ "done": { "by": "ann", "at": 1 } }));
        mesh.patch(0, &json!({ "jobs": { "done": null } }));
        churn(&mut mesh, 0, fields, 1);
        mesh.patch(1, &json!({ "jobs": { "done": { "at": 2 } } }));
        assert_eq!(mesh.converge()["jobs"]["done"], json!({ "by": "ann", "at": 2 }), "{fields}");
    }
}

#[test]
fn field_from_before_the_many_removals_returns_as_a_conflict() {
    let mut mesh = Mesh::new(2, &json!({ "jobs": { "lasting": 1, "done": 1 } }));
    mesh.keep_busy(0, 1);
    mesh.converge();
    mesh.patch(0, &json!({ "jobs": { "done": null } }));
    churn(&mut mesh, 0, 4100, 1);
    assert_eq!(mesh.converge()["jobs"], json!({ "lasting": 1, "done": 1 }));
    assert_eq!(conflicts_of_jobs(&mut mesh), [("/jobs/done".to_owned(), None)]);

    mesh.patch(1, &json!({ "jobs": { "done": null } }));
    assert_eq!((mesh.converge()["jobs"].take(), conflicts_of_jobs(&mut mesh)), (json!({ "lasting": 1 }), Vec::new()));
}

#[test]
fn removal_holds_or_is_a_conflict_on_both_sides_of_the_start_of_the_version_vector() {
    // It starts with 64 hashes, which follow the 256 markers.
    for earlier_removals in [256 + 1, 256 + 63, 256 + 64, 256 + 640] {
        let mut mesh = Mesh::new(2, &json!({ "jobs": { "lasting": 1, "done": 1 } }));
        churn(&mut mesh, 0, earlier_removals, 1);
        mesh.patch(0, &json!({ "jobs": { "recent": 1 } }));
        mesh.keep_busy(0, 1);
        mesh.converge();
        mesh.patch(0, &json!({ "jobs": { "done": null, "recent": null } }));
        churn(&mut mesh, 0, 4100, 1);
        let jobs = mesh.converge()["jobs"].take();
        let reported = conflicts_of_jobs(&mut mesh);
        for name in ["done", "recent"] {
            let is_reported = reported.contains(&(format!("/jobs/{name}"), None));
            assert_eq!(jobs.get(name).is_some(), is_reported, "{earlier_removals}: {jobs} with {reported:?}");
        }
        let has_vector = earlier_removals >= 256 + 64;
        assert!(!has_vector || jobs.get("recent").is_none(), "{earlier_removals}: {jobs}");
    }
}

#[test]
fn each_field_stays_until_it_is_removed_and_returns_only_as_a_conflict() {
    let mut removals = 0;
    for seed in seeds(10) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = busy_mesh(3, &json!({ "first": 1, "second": 1 }));
        let mut wanted = BTreeSet::from(["lasting", "first", "second"].map(str::to_owned));
        for step in 0..30 {
            let node = rng.random_range(0..3);
            match rng.random_range(0..11) {
                0..=2 => {
                    wanted.insert(step.to_string());
                    mesh.patch(node, &json!({ "jobs": { step.to_string(): { "at": step, "by": node } } }));
                }
                3..=5 => {
                    let jobs = mesh.read(node)["jobs"].take();
                    let names = jobs.as_object().unwrap().keys().filter(|name| *name != "lasting");
                    if let Some(name) = names.choose(&mut rng) {
                        removals += usize::from(wanted.remove(name));
                        mesh.patch(node, &json!({ "jobs": { name: null } }));
                    }
                }
                6 => churn(&mut mesh, node, [300, 4100][rng.random_range(0..2)], 1),
                7 => mesh.keep_busy(node, rng.random_range(1..4)),
                _ => mesh.meet(node, rng.random_range(0..3)),
            }
        }
        let jobs = BTreeSet::from_iter(mesh.converge()["jobs"].as_object().unwrap().keys().cloned());
        assert!(jobs.is_superset(&wanted), "seed {seed}: {jobs:?} lacks some of {wanted:?}");
        let reported = conflicts_of_jobs(&mut mesh);
        for returned in jobs.difference(&wanted) {
            assert!(reported.contains(&(format!("/jobs/{returned}"), None)), "seed {seed}: {returned} has returned");
        }
    }
    assert!(removals > 0);
}
