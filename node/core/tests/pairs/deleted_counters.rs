//! A counter that is created again counts no increment that its removal has seen, and loses no later one.

use crate::merge_rules::{edit, increment, mesh};
use crate::merges::{ABSENCES, Mesh};
use crate::node::TOMBSTONE_TTL;
use peat_node_core::event::{Condition, Edit};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

#[derive(Debug, Clone, Copy)]
enum Removal {
    Field,
    Document,
    CollectedDocument,
}

const REMOVALS: [Removal; 3] = [Removal::Field, Removal::Document, Removal::CollectedDocument];

/// Removes the counter on the first node, and leaves a document without it.
fn remove(mesh: &mut Mesh, removal: Removal) {
    if matches!(removal, Removal::Field) {
        return mesh.patch(0, &json!({"stock": {"oil": null}}));
    }
    mesh.at(0).write("one", Edit::Delete, Condition::Always).unwrap();
    if matches!(removal, Removal::CollectedDocument) {
        mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
    }
    mesh.patch(0, &json!({"stock": {"gas": 0}}));
}

/// Creates the counter on the first node.
fn create(mesh: &mut Mesh, count: i64, by_increment: bool) {
    if by_increment {
        edit(mesh, 0, increment("/stock/oil", count));
    } else {
        mesh.patch(0, &json!({"stock": {"oil": count}}));
    }
}

#[test]
fn counter_starts_clean_however_it_is_created_and_compacted() {
    for (removal, by_increment) in REMOVALS.into_iter().flat_map(|removal| [(removal, false), (removal, true)]) {
        for [before, after] in [[0, 0], [1, 0], [3, 0], [0, 3], [1, 1]] {
            for route in [[0, 1], [1, 0]] {
                let mut mesh = mesh(2, &json!({"stock": {"oil": 50_000, "gas": 0}}));
                edit(&mut mesh, 0, increment("/stock/oil", 7000));
                edit(&mut mesh, 1, increment("/stock/oil", 1000));
                mesh.converge();
                remove(&mut mesh, removal);
                mesh.keep_busy(0, before);
                create(&mut mesh, 200, by_increment);
                edit(&mut mesh, 1, increment("/stock/oil", 1));
                mesh.keep_busy(0, after);
                mesh.meet(route[0], route[1]);
                assert_eq!(mesh.converge()["stock"]["oil"], 201, "{removal:?} {by_increment} {before} {after}");
            }
        }
    }
}

#[test]
fn later_increments_outlast_the_compaction_of_their_node() {
    for (removal, absence) in REMOVALS.into_iter().flat_map(|removal| ABSENCES.map(|absence| (removal, absence))) {
        let mut mesh = mesh(2, &json!({"stock": {"oil": 50_000, "gas": 0}}));
        remove(&mut mesh, removal);
        create(&mut mesh, 200, false);
        edit(&mut mesh, 1, increment("/stock/oil", 1));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        assert_eq!(mesh.converge()["stock"]["oil"], 201, "{removal:?} {absence:?}");
    }
}

#[test]
fn old_increments_stay_removed_if_both_sides_compact() {
    for removal in [Removal::Field, Removal::Document] {
        for (by_increment, absence) in ABSENCES.into_iter().flat_map(|absence| [(false, absence), (true, absence)]) {
            let mut mesh = mesh(2, &json!({"stock": {"oil": 50_000, "gas": 0}}));
            edit(&mut mesh, 1, increment("/stock/oil", 1000));
            mesh.converge();
            remove(&mut mesh, removal);
            mesh.keep_busy(0, 2);
            create(&mut mesh, 200, by_increment);
            edit(&mut mesh, 1, increment("/stock/oil", 1));
            (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
            assert_eq!(mesh.converge()["stock"]["oil"], 201, "{removal:?} {by_increment} {absence:?}");
        }
    }
}

#[test]
fn third_node_with_some_old_increments_brings_back_no_others() {
    let mut mesh = mesh(3, &json!({"stock": {"oil": 50_000, "gas": 0}}));
    edit(&mut mesh, 1, increment("/stock/oil", 1000));
    mesh.converge();
    edit(&mut mesh, 1, increment("/stock/oil", 7000));
    mesh.meet(0, 1);
    remove(&mut mesh, Removal::CollectedDocument);
    create(&mut mesh, 200, false);
    for node in [2, 1] {
        edit(&mut mesh, node, increment("/stock/oil", 1));
        mesh.meet(0, node);
    }
    assert_eq!(mesh.converge()["stock"]["oil"], 202);
}

/// Each increment is another power of four. So the sum shows which of them count, and whether one counts twice.
#[test]
fn increments_after_a_removal_count_exactly_once() {
    const POWERS_OF_FOUR: i64 = 0x5555_5555_5555;
    const REMOVAL_STEP: u32 = 6;
    for seed in 0..std::env::var("PEAT_SIM_SEEDS").map_or(120, |count| count.parse().unwrap()) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = mesh(3, &json!({"stock": {"gas": 0}}));
        create(&mut mesh, 1, rng.random());
        mesh.converge();
        let compacts: bool = rng.random();
        if !compacts {
            (0..3).for_each(|node| mesh.at(node).restart());
        }
        let mut removed = 0;
        let mut later = 0;
        for step in 1..20 {
            let amount = 4i64.pow(step);
            if step == REMOVAL_STEP {
                removed = mesh.read(0)["stock"]["oil"].as_i64().unwrap();
                remove(&mut mesh, REMOVALS[rng.random_range(0..3)]);
                mesh.keep_busy(0, u32::from(compacts && rng.random()));
                create(&mut mesh, amount, rng.random());
            } else if rng.random_bool(0.4) {
                mesh.meet(rng.random_range(0..3), rng.random_range(0..3));
                continue;
            } else {
                edit(&mut mesh, rng.random_range(0..3), increment("/stock/oil", amount));
            }
            if step >= REMOVAL_STEP {
                later += amount;
            }
        }
        let total = mesh.converge()["stock"]["oil"].as_i64().unwrap();
        assert_eq!((total & later, total & !POWERS_OF_FOUR), (later, 0), "seed {seed}: {total:x}");
        // A snapshot may have mixed removed increments with later ones.
        assert!(compacts || total & removed == 0, "seed {seed}: {total:x}");
    }
}
