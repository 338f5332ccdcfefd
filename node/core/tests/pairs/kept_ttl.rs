//! A write that keeps the time to live wins or loses against a delete by its time, and leaves the expiry alone.

use crate::expiry::put;
use crate::merge_rules::patch;
use crate::merges::{ABSENCES, Mesh};
use crate::node::{TOMBSTONE_TTL, TestNode, exchange, part};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Condition, Edit, RequestError, WriteOptions};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::time::Duration;

const DAY: u64 = 86_400;

fn keeping() -> WriteOptions {
    WriteOptions { keeps_ttl: true, asserts: true, ..WriteOptions::default() }
}

/// Nodes with a document that lives for a day.
fn mesh(nodes: u8) -> Mesh {
    let mut mesh = Mesh::new(nodes, &json!({}));
    put(mesh.at(0), "one", r#"{"name":"Ann"}"#, DAY);
    mesh.converge();
    mesh
}

fn keep(mesh: &mut Mesh, node: usize, fields: &Value) {
    mesh.at(node).write("one", patch(fields), keeping()).unwrap();
}

/// Writes until the node has compacted the history so many times.
fn keep_busy(mesh: &mut Mesh, node: usize, compactions: u32) {
    let wanted = mesh.nodes[node].compaction("one") + compactions;
    while mesh.nodes[node].compaction("one") < wanted {
        keep(mesh, node, &json!({"busy": true}));
    }
}

/// 0 seconds cancel the expiry.
fn renew(mesh: &mut Mesh, node: usize, seconds: u64) {
    let options = WriteOptions { ttl: Ttl::from_secs(seconds), ..WriteOptions::default() };
    mesh.at(node).write("one", patch(&json!({})), options).unwrap();
}

fn delete(mesh: &mut Mesh, node: usize) {
    mesh.at(node).write("one", Edit::Delete, Condition::Always).unwrap();
}

/// The second in which the document expires.
fn expiry(node: &TestNode) -> Option<u64> {
    let revision = node.revision("one");
    revision.ttl().map(|ttl| (revision.newest().wall() + ttl.duration()).as_secs())
}

/// Lets the nodes meet until they are equal. Returns whether they have the document.
fn is_live(mesh: &mut Mesh) -> bool {
    for other in (1..mesh.nodes.len()).cycle().take(3 * mesh.nodes.len()) {
        mesh.meet(0, other);
    }
    assert!(mesh.nodes.iter().all(|node| node.read("one") == mesh.nodes[0].read("one")));
    mesh.nodes[0].read("one").is_some()
}

#[test]
fn later_write_beats_a_delete_on_every_route() {
    let routes: [&[[usize; 2]]; 4] = [&[[0, 1]], &[[1, 0]], &[[0, 2], [2, 1]], &[[1, 2], [2, 0]]];
    for (route, absence) in routes.into_iter().flat_map(|route| ABSENCES.map(|absence| (route, absence))) {
        for is_collected in [false, true] {
            let mut mesh = mesh(3);
            let before = expiry(&mesh.nodes[0]);
            keep_busy(&mut mesh, 0, absence[0]);
            delete(&mut mesh, 0);
            keep(&mut mesh, 1, &json!({"gate": 4}));
            keep_busy(&mut mesh, 1, absence[1]);
            if is_collected {
                mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
            }
            for [one, other] in route {
                mesh.meet(*one, *other);
            }
            let case = format!("{route:?} {absence:?} {is_collected}");
            assert!(is_live(&mut mesh), "{case}");
            assert_eq!(mesh.converge(), json!({"name": "Ann", "gate": 4}), "{case}");
            assert_eq!(expiry(&mesh.nodes[0]), before, "{case}");
        }
    }
}

#[test]
fn later_write_joins_a_document_that_was_created_again() {
    for (is_collected, route) in [false, true].into_iter().flat_map(|it| [(it, [0, 1]), (it, [1, 0])]) {
        let mut mesh = mesh(2);
        delete(&mut mesh, 0);
        keep(&mut mesh, 1, &json!({"gate": 4}));
        if is_collected {
            mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
        }
        mesh.patch(0, &json!({"name": "Ben"}));
        mesh.meet(route[0], route[1]);
        assert_eq!(mesh.converge(), json!({"name": "Ben", "gate": 4}), "{is_collected}");
    }
}

#[test]
fn delete_beats_a_write_that_it_has_seen_from_a_clock_that_is_ahead() {
    for restarts in [false, true] {
        let mut mesh = mesh(2);
        mesh.at(1).ahead = Duration::from_secs(40);
        keep(&mut mesh, 1, &json!({"gate": 4}));
        mesh.converge();
        if restarts {
            mesh.at(0).restart();
        }
        delete(&mut mesh, 0);
        assert!(!is_live(&mut mesh));
    }
}

#[test]
fn one_node_of_this_release_is_enough_for_the_later_write() {
    for (present, is_collected) in (0..2).flat_map(|node| [(node, false), (node, true)]) {
        let mut mesh = mesh(2);
        mesh.nodes[1 - present].merge_as_released();
        delete(&mut mesh, 0);
        keep(&mut mesh, 1, &json!({"gate": 4}));
        if is_collected {
            mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
        }
        assert!(is_live(&mut mesh), "{present} {is_collected}");
    }
}

#[test]
fn collected_delete_does_not_acknowledge_the_later_write() {
    let mut mesh = mesh(2);
    delete(&mut mesh, 0);
    keep(&mut mesh, 1, &json!({"gate": 4}));
    mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
    mesh.at(1).restart();
    mesh.at(1).shut_down();
    let [hub, ship] = mesh.nodes.get_disjoint_mut([0, 1]).unwrap();
    exchange(hub, ship, 100);
    part(hub, ship);
    assert_eq!(mesh.read(0), json!({"name": "Ann", "gate": 4}));
}

/// Three nodes write, extend and delete, with meetings and compactions between.
#[test]
fn last_of_all_writes_and_deletes_decides() {
    for seed in 0..std::env::var("PEAT_SIM_SEEDS").map_or(300, |count| count.parse().unwrap()) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = mesh(3);
        if seed % 3 == 0 {
            mesh.nodes[2].merge_as_released();
        }
        let mut expected = (true, expiry(&mesh.nodes[0]));
        // An extension is certain to count only if no delete follows it.
        let mut is_extension_deleted = false;
        let mut is_extended = false;
        for step in 0..10 {
            let node = rng.random_range(0..3);
            match rng.random_range(0..10) {
                0..3 => mesh.meet(node, rng.random_range(0..3)),
                3 => mesh.at(node).collect_after(TOMBSTONE_TTL * 2),
                _ if mesh.nodes[node].read("one").is_none() => {}
                4 | 5 => {
                    delete(&mut mesh, node);
                    expected.0 = false;
                    is_extension_deleted = is_extended;
                }
                6 => {
                    renew(&mut mesh, node, DAY * (2 + step));
                    expected = (true, expiry(&mesh.nodes[node]));
                    is_extended = true;
                    is_extension_deleted = false;
                }
                _ => {
                    keep(&mut mesh, node, &json!({"step": step}));
                    keep_busy(&mut mesh, node, rng.random_range(0..6u32).saturating_sub(3));
                    expected.0 = true;
                }
            }
        }
        assert_eq!(is_live(&mut mesh), expected.0, "seed {seed}");
        if expected.0 && !is_extension_deleted {
            assert_eq!(expiry(&mesh.nodes[0]), expected.1, "seed {seed}");
        }
    }
}

#[test]
fn write_that_beats_a_delete_keeps_the_extension_before_it() {
    for (seconds, is_collected) in [DAY * 2, 0].into_iter().flat_map(|seconds| [(seconds, false), (seconds, true)]) {
        for has_extension in [false, true] {
            let mut mesh = mesh(3);
            renew(&mut mesh, 0, seconds);
            let extended = expiry(&mesh.nodes[0]);
            mesh.meet(0, 2);
            delete(&mut mesh, 0);
            keep(&mut mesh, 1, &json!({"gate": 4}));
            if has_extension {
                mesh.meet(1, 2);
            }
            if is_collected {
                mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
            }
            assert!(is_live(&mut mesh), "{seconds} {is_collected} {has_extension}");
            assert_eq!(expiry(&mesh.nodes[0]), extended, "{seconds} {is_collected} {has_extension}");
        }
    }
}

#[test]
fn edit_of_a_default_keeps_its_expiry() {
    let mut node = TestNode::new(1);
    let options = WriteOptions { condition: Condition::AsDefault, ttl: Ttl::from_secs(60), ..WriteOptions::default() };
    node.write("one", patch(&json!({"n": 1})), options).unwrap();
    let before = expiry(&node);
    node.write("one", patch(&json!({"n": 2})), keeping()).unwrap();
    assert_eq!(expiry(&node), before);
    node.advance(Duration::from_secs(62));
    assert_eq!(node.read("one"), None);
}

#[test]
fn expired_document_does_not_return_without_an_expiry() {
    for (id, is_collected) in ["a", "tracks/a"].into_iter().flat_map(|id| [(id, false), (id, true)]) {
        let mut node = TestNode::new(1);
        put(&mut node, id, "{}", 60);
        node.advance(Duration::from_secs(61));
        if is_collected {
            node.collect_after(TOMBSTONE_TTL * 2);
        }
        assert_eq!(node.write(id, patch(&json!({"n": 1})), keeping()), Err(RequestError::Expired));
        node.write(id, patch(&json!({"n": 1})), WriteOptions { ttl: Ttl::from_secs(30), ..keeping() }).unwrap();
        assert_eq!(node.revision(id).ttl(), Ttl::from_secs(30));

        node.write(id, Edit::Delete, Condition::Always).unwrap();
        node.write(id, patch(&json!({"n": 2})), keeping()).unwrap();
        assert_eq!(node.revision(id).ttl(), None, "a deleted document has no expiry to keep");
    }
}
