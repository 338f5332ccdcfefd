//! Merge rules that applications choose, increments and appends, and conflicts that readers can see.

use crate::merges::{ABSENCES, Mesh};
use crate::node::TestNode;
use peat_node_core::docs::Document;
use peat_node_core::docs::rules::{Rule, Rules};
use peat_node_core::docs::update::Update;
use peat_node_core::event::{Condition, Edit, WriteOptions};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::policy::Policy;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

fn set_rules(node: &mut TestNode, collection: &str) {
    let rules = [("/dose", Rule::Whole), ("/route", Rule::Whole), ("/ids", Rule::Set), ("/stock/*", Rule::Counter)];
    let rules = Rules::new(rules.map(|(path, rule)| (path.to_owned(), rule)).into()).unwrap();
    node.put(&format!("{POLICY_COLLECTION}/{collection}"), &rules.add_to(Policy::default().to_document()).to_json());
}

/// Nodes with a document that was written before its collection got rules.
pub(crate) fn mesh(nodes: u8, document: &Value) -> Mesh {
    let mut mesh = Mesh::new(nodes, document);
    set_rules(mesh.at(0), "ships");
    mesh.converge();
    mesh
}

pub(crate) fn increment(path: &str, by: i64) -> Edit {
    let mut update = Update::default();
    update.increment(path.to_owned(), by).unwrap();
    Edit::Update { update, limit: usize::MAX }
}

fn append(path: &str, element: Value) -> Edit {
    let mut update = Update::default();
    update.append(path.to_owned(), element).unwrap();
    Edit::Update { update, limit: usize::MAX }
}

pub(crate) fn patch(patch: &Value) -> Edit {
    Edit::Merge { patch: Document::parse(&patch.to_string()).unwrap(), limit: usize::MAX }
}

pub(crate) fn edit(mesh: &mut Mesh, node: usize, edit: Edit) {
    mesh.at(node).write("one", edit, WriteOptions { asserts: true, ..WriteOptions::default() }).unwrap();
}

/// Checks what two nodes read after one of these edits each, the earlier one first, however long they were apart.
#[track_caller]
fn assert_merge(base: &Value, edits: [Edit; 2], wanted: &Value) {
    for absence in ABSENCES {
        let mut mesh = mesh(2, base);
        (0..2).for_each(|node| edit(&mut mesh, node, edits[node].clone()));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        assert_eq!(mesh.converge(), *wanted, "after {absence:?} compactions");
    }
}

#[test]
fn whole_value_is_that_of_the_later_write() {
    let base = json!({ "dose": { "amount": 500, "unit": "mg" } });
    let grams = || patch(&json!({ "dose": { "amount": 1, "unit": "g", "note": "x" } }));
    let more = || patch(&json!({ "dose": { "amount": 750 } }));
    assert_merge(&base, [grams(), more()], &json!({ "dose": { "amount": 750, "unit": "mg" } }));
    assert_merge(&base, [more(), grams()], &json!({ "dose": { "amount": 1, "unit": "g", "note": "x" } }));
    let wanted = json!({ "dose": { "amount": 750, "unit": "mg" }, "n": 1 });
    assert_merge(&base, [more(), patch(&json!({ "n": 1 }))], &wanted);
    for base in [json!({ "route": ["Oslo"] }), json!({})] {
        let routes = [json!({ "route": ["Oslo", "Kiel"] }), json!({ "route": ["Oslo", "Riga"] })];
        assert_merge(&base, routes.each_ref().map(patch), &routes[1]);
    }
}

#[test]
fn whole_value_is_not_mixed_with_the_write_of_a_node_that_lacks_the_rule() {
    for ruled in 0..2 {
        let mut mesh = Mesh::new(2, &json!({ "dose": { "amount": 500, "unit": "mg" } }));
        set_rules(mesh.at(ruled), "ships");
        mesh.patch(0, &json!({ "dose": { "amount": 1, "unit": "g" } }));
        mesh.patch(1, &json!({ "dose": { "amount": 750 } }));
        assert_eq!(mesh.converge()["dose"], json!({ "amount": 750, "unit": "mg" }), "rule on node {ruled}");
    }
}

#[test]
fn set_of_numbers_merges_by_its_elements() {
    let ids = |ids: &[u8]| json!({ "ids": ids });
    assert_merge(&ids(&[1, 2, 3]), [patch(&ids(&[0, 2, 3])), patch(&ids(&[1, 2, 4]))], &ids(&[0, 2, 4]));
    assert_merge(&json!({}), [patch(&ids(&[1, 2])), patch(&ids(&[2, 3]))], &ids(&[1, 2, 3]));
    assert_merge(&ids(&[1]), [append("/ids", 1.into()), append("/ids", 2.into())], &ids(&[1, 2]));
}

#[test]
fn appends_of_both_nodes_stay() {
    let appends = ["a", "b"].map(|note| append("/log/notes", note.into()));
    assert_merge(&json!({ "n": 1 }), appends, &json!({ "n": 1, "log": { "notes": ["a", "b"] } }));
    for readings in [[json!(1), json!(2)], [json!([59.9, 10.7]), json!([60.1, 10.9])]] {
        let appends = readings.clone().map(|reading| append("/log/readings", reading));
        assert_merge(&json!({ "n": 1 }), appends, &json!({ "n": 1, "log": { "readings": readings } }));
    }
}

#[test]
fn increments_add_to_each_other_and_to_a_concurrent_put() {
    let stock = |rope: i64| json!({ "stock": { "rope": rope } });
    let take = |count: i64| increment("/stock/rope", -count);
    assert_merge(&stock(10), [take(1), take(2)], &stock(7));
    assert_merge(&json!({}), [take(1), take(1)], &stock(-2));
    assert_merge(&stock(10), [take(1), patch(&stock(20))], &stock(19));
    assert_merge(&stock(10), [patch(&stock(20)), take(1)], &stock(19));
    let removal = || patch(&json!({ "stock": { "rope": null } }));
    assert_merge(&stock(10), [take(1), removal()], &json!({ "stock": {} }));
    assert_merge(&stock(10), [removal(), take(1)], &stock(9));
}

#[test]
fn later_of_a_count_and_a_value_of_another_type_wins() {
    let stock = |rope: &Value| json!({ "stock": { "rope": rope } });
    let base = stock(&json!(100));
    let put = |rope: &Value| Edit::Put(Document::parse(&stock(rope).to_string()).unwrap());
    let take = || increment("/stock/rope", -2);
    for other in [json!(97.5), json!("97"), json!(null), json!({}), json!({ "m": 97 }), json!(["97"])] {
        assert_merge(&base, [take(), put(&other)], &stock(&other));
        assert_merge(&base, [put(&other), take()], &stock(&json!(98)));
    }
    assert_merge(&base, [put(&json!(50)), put(&json!(true))], &stock(&json!(true)));
    assert_merge(&base, [put(&json!(true)), put(&json!(50))], &stock(&json!(50)));
}

#[test]
fn increment_that_wins_against_another_type_keeps_the_earlier_increments() {
    for other in [json!("none"), json!({})] {
        let put = Edit::Put(Document::parse(&json!({ "stock": { "rope": other } }).to_string()).unwrap());
        assert_count(&[(0, put), (1, increment("/stock/rope", -1))], 9);
    }
}

/// Checks what two nodes read after these edits apart. The counter at 10 was put, or is the sum of increments.
#[track_caller]
fn assert_count(edits: &[(usize, Edit)], wanted: i64) {
    for (absence, put) in ABSENCES.into_iter().flat_map(|absence| [(absence, 10), (absence, 2)]) {
        let mut mesh = mesh(2, &json!({ "stock": { "rope": put } }));
        (0..2).filter(|_| put < 10).for_each(|node| edit(&mut mesh, node, increment("/stock/rope", 4)));
        mesh.converge();
        for (step, (node, change)) in edits.iter().enumerate() {
            // The last node writes after its compactions, and the other one before.
            mesh.keep_busy(*node, if step + 1 == edits.len() { absence[*node] } else { 0 });
            edit(&mut mesh, *node, change.clone());
        }
        edits.last().into_iter().for_each(|(last, _)| mesh.keep_busy(1 - last, absence[1 - last]));
        assert_eq!(mesh.converge()["stock"]["rope"], wanted, "from {put}, after {absence:?} compactions");
    }
}

#[test]
fn increments_that_their_node_has_overwritten_do_not_count() {
    let (add, set) = (|by| increment("/stock/rope", by), |rope: i64| patch(&json!({ "stock": { "rope": rope } })));
    let put = |json: &str| Edit::Put(Document::parse(json).unwrap());
    assert_count(&[(0, add(-3)), (0, set(7)), (1, set(7))], 7);
    assert_count(&[(1, set(7)), (0, add(-3)), (0, set(7))], 7);
    assert_count(&[(0, add(-3)), (0, put(r#"{"stock":{"rope":7}}"#)), (1, set(7))], 4);
    assert_count(&[(0, add(5)), (1, add(2)), (0, set(0)), (1, set(0))], 0);
    assert_count(&[(0, add(5)), (0, set(3)), (0, add(1)), (1, set(20))], 21);
    let (one, other) = (put(r#"{"a":1,"stock":{"rope":15}}"#), put(r#"{"b":1,"stock":{"rope":12}}"#));
    assert_count(&[(0, add(5)), (1, add(2)), (0, one), (1, other)], 17);
}

#[test]
fn later_of_removing_and_adding_again_decides_in_a_set() {
    for ids in [json!(["w", "x", "y"]), json!([1, 2, 3])] {
        let (base, element) = (json!({ "ids": ids }), &ids[1]);
        let without = json!({ "ids": [ids[0], ids[2]] });
        assert_merge(&base, [patch(&without), append("/ids", element.clone())], &base);
        assert_merge(&base, [append("/ids", element.clone()), patch(&without)], &without);
        assert_merge(&base, [0, 1].map(|_| append("/ids", element.clone())), &base);
    }
}

#[test]
fn default_adds_only_its_increments_and_is_no_conflict() {
    let mut mesh = mesh(1, &json!({ "dose": { "amount": 500 }, "stock": { "rope": 40 }, "unit": "t" }));
    mesh.patch(0, &json!({ "dose": { "amount": 750 } }));
    mesh.nodes.push(TestNode::empty(2));
    set_rules(mesh.at(1), "ships");
    let default = Document::parse(r#"{"dose":{"amount":1,"unit":"g"},"stock":{"rope":10},"unit":"kg"}"#).unwrap();
    mesh.at(1).write("one", Edit::Put(default), Condition::AsDefault).unwrap();
    edit(&mut mesh, 1, increment("/stock/rope", 0));
    edit(&mut mesh, 1, increment("/stock/rope", -1));
    assert_eq!(mesh.read(1)["stock"]["rope"], 9);
    assert_eq!(mesh.converge(), json!({ "dose": { "amount": 750 }, "stock": { "rope": 39 }, "unit": "t" }));
    assert_eq!(mesh.at(0).conflicts("one"), []);
}

#[test]
fn edited_default_brings_only_its_edits_into_a_written_document() {
    let default = json!({ "demo": 1, "l": ["demo"], "theme": { "font": 1, "size": 1 }, "users": { "admin": 1 } });
    let wanted = json!({ "l": ["mine", "new"], "theme": { "font": 1, "size": 2 }, "users": { "ann": 1 } });
    for absence in ABSENCES {
        let mut mesh = Mesh::new(1, &json!({ "l": ["mine"], "users": { "ann": 1 } }));
        for number in 2..4 {
            mesh.nodes.push(TestNode::compacting(number));
            let default = Edit::Put(Document::parse(&default.to_string()).unwrap());
            mesh.at(usize::from(number) - 1).write("one", default, Condition::AsDefault).unwrap();
        }
        edit(&mut mesh, 1, append("/l", "new".into()));
        mesh.patch(2, &json!({ "theme": { "size": 2 } }));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        assert_eq!(mesh.converge(), wanted, "after {absence:?} compactions");
    }
}

/// Three nodes count, compact, meet, and go back to backups at random.
#[test]
fn no_count_that_a_surviving_node_had_is_lost() {
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = mesh(3, &json!({ "stock": { "rope": 0 } }));
        // Each increment is a bit, so a count tells which ones a node has.
        let counted = |mesh: &Mesh, node| mesh.read(node)["stock"]["rope"].as_i64().unwrap();
        let mut backup = mesh.nodes[0].backup(10);
        for step in 0..40 {
            let (node, other) = (rng.random_range(0..3), rng.random_range(0..3));
            let wanted = counted(&mesh, node) | counted(&mesh, other);
            match rng.random_range(0..10) {
                0..=3 => edit(&mut mesh, node, increment("/stock/rope", 1 << step)),
                4 if node > 0 => mesh.keep_busy(node, 2),
                5 => backup = mesh.nodes[0].backup(10),
                6 => mesh.nodes[0] = backup.backup(20 + step),
                _ => {
                    mesh.meet(node, other);
                    assert_eq!(counted(&mesh, node), wanted, "seed {seed}, step {step}");
                }
            }
        }
    }
}

#[test]
fn counter_of_a_repaired_history_is_not_counted_twice() {
    for compactions in [0, 1] {
        let mut mesh = mesh(2, &json!({ "n": 1 }));
        (0..2).for_each(|node| edit(&mut mesh, node, increment("/stock/rope", 5)));
        mesh.keep_busy(0, compactions);
        mesh.converge();
        mesh.at(0).lose_history("one");
        edit(&mut mesh, 0, increment("/stock/rope", 1));
        assert_eq!(mesh.read(0)["stock"]["rope"], 11);
        assert_eq!(mesh.converge()["stock"]["rope"], 11);
    }
}

#[test]
fn write_against_a_rule_is_refused_and_changes_nothing() {
    let base = json!({ "n": 1, "stock": { "full": i64::MAX, "text": "x" } });
    let mut mesh = mesh(1, &base);
    for (edit, wanted) in [
        (increment("/n", 1), r#""/n" has no merge rule COUNTER"#),
        (increment("/stock/text", 1), r#""/stock/text" is not a signed integer"#),
        (increment("/stock/full", 1), r#"the counter "/stock/full" would not fit"#),
        (append("/n", 1.into()), r#""/n" is not a list"#),
        (append("/n/list", 1.into()), r#""/n" is not an object"#),
        (patch(&json!({ "ids": [1, 1] })), r#""/ids" has the merge rule SET"#),
        (patch(&json!({ "n": { "peat.count:1": 1 } })), "names that begin with peat.count: are reserved"),
    ] {
        let error = mesh.at(0).write("one", edit, Condition::Always).unwrap_err().to_string();
        assert!(error.starts_with(wanted), "{error}");
        assert_eq!(mesh.read(0), base);
    }
    set_rules(mesh.at(0), "tracks");
    let error = mesh.at(0).write("tracks/one", increment("/stock/rope", 1), Condition::Always).unwrap_err();
    assert!(error.to_string().contains("last-writer-wins"), "{error}");
}

#[test]
fn losing_write_is_seen_until_a_write_names_its_field() {
    let put = Edit::Put(Document::parse(r#"{"captain":"Eve","l":["a","b"],"n":1}"#).unwrap());
    for settling in [patch(&json!({ "captain": "Dan" })), patch(&json!({ "captain": "Cleo" })), put] {
        let mut mesh = Mesh::new(2, &json!({ "captain": "Ann" }));
        mesh.patch(0, &json!({ "captain": "Ben", "l": ["a"] }));
        mesh.patch(1, &json!({ "captain": "Cleo", "l": ["b"] }));
        mesh.converge();
        mesh.patch(0, &json!({ "n": 1 }));
        mesh.converge();
        for node in &mut mesh.nodes {
            let lost: Vec<_> =
                node.conflicts("one").into_iter().map(|lost| (lost.path, lost.json, lost.author)).collect();
            assert_eq!(lost, [("/captain".to_owned(), Some(r#""Ben""#.into()), Some([1; 5]))]);
        }
        edit(&mut mesh, 1, settling);
        mesh.converge();
        assert!(mesh.nodes.iter_mut().all(|node| node.conflicts("one").is_empty()));
    }
}

#[test]
fn object_that_lost_is_not_reported_as_a_removal() {
    for (earlier, wanted) in [(json!({ "b": 1 }), Some(r#"{"b":1}"#.to_owned())), (json!(null), None)] {
        let mut mesh = Mesh::new(2, &json!({ "v": 1 }));
        mesh.patch(0, &json!({ "v": earlier }));
        mesh.patch(1, &json!({ "v": "later" }));
        assert_eq!(mesh.converge(), json!({ "v": "later" }));
        for node in &mut mesh.nodes {
            let lost: Vec<_> = node.conflicts("one").into_iter().map(|lost| (lost.path, lost.json)).collect();
            assert_eq!(lost, [("/v".to_owned(), wanted.clone())]);
        }
    }
}

#[test]
fn numbers_that_were_merged_are_no_conflict() {
    let mut mesh = Mesh::new(2, &json!({ "n": 1 }));
    (0..2).for_each(|node| edit(&mut mesh, node, append("/readings", node.into())));
    assert_eq!(mesh.converge()["readings"], json!([0, 1]));
    assert_eq!((mesh.nodes[0].compaction("one"), mesh.at(0).conflicts("one")), (0, Vec::new()));
}

#[test]
fn merge_that_names_a_list_settles_its_conflict_with_another_type() {
    let mut mesh = Mesh::new(2, &json!({ "k": 0 }));
    mesh.patch(0, &json!({ "k": 1 }));
    mesh.patch(1, &json!({ "k": ["a"] }));
    mesh.converge();
    mesh.patch(0, &json!({ "k": ["a"] }));
    assert_eq!((mesh.converge(), mesh.at(1).conflicts("one")), (json!({ "k": ["a"] }), Vec::new()));
}
