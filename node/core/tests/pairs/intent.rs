//! A write changes what its caller named, and nothing else.

use crate::expiry::put;
use crate::merge_rules::{edit, increment, mesh, patch};
use crate::merges::{ABSENCES, Mesh};
use crate::node::{TOMBSTONE_TTL, TestNode};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Condition, Edit, RequestError, WriteOptions};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

/// What JavaScript makes of a value that it reads.
fn through_javascript(value: &Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().map(|double| double.to_string().parse().unwrap()).unwrap(),
        Value::Array(elements) => elements.iter().map(through_javascript).collect(),
        Value::Object(members) => members.iter().map(|(name, it)| (name.clone(), through_javascript(it))).collect(),
        other => other.clone(),
    }
}

/// What a program makes of it that declares all its numbers as floating point, in a language that prints their point.
fn through_floats(value: &Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().into(),
        Value::Array(elements) => elements.iter().map(through_floats).collect(),
        Value::Object(members) => members.iter().map(|(name, it)| (name.clone(), through_floats(it))).collect(),
        other => other.clone(),
    }
}

fn read(node: &TestNode, id: &str) -> Value {
    node.read(id).map_or(Value::Null, |json| json.parse().unwrap())
}

fn lasting(seconds: u64) -> WriteOptions {
    WriteOptions { ttl: Ttl::from_secs(seconds), asserts: true, ..WriteOptions::default() }
}

#[test]
fn putting_back_what_was_read_changes_nothing() {
    let document = json!({"hours": 2.0, "n": 3, "lines": [{"oil": 5.0}], "stock": {"oil": 4}});
    for id in ["one", "tracks/one"] {
        let mut mesh = mesh(2, &document);
        mesh.at(0).put(id, &document.to_string());
        edit(&mut mesh, 0, increment("/stock/oil", 1));
        mesh.patch(1, &json!({"n": 7}));
        mesh.patch(0, &json!({"n": 8}));
        mesh.converge();
        let before = mesh.nodes[0].revision(id);
        for spell in [through_javascript, through_floats] {
            let json = spell(&read(&mesh.nodes[0], id)).to_string();
            mesh.at(0).put(id, &json);
            assert_eq!(mesh.nodes[0].revision(id), before, "{id} {json}");
        }
    }
}

#[test]
fn edit_of_another_field_erases_no_conflict() {
    let mut mesh = Mesh::new(2, &json!({"note": "none"}));
    mesh.patch(0, &json!({"note": "by Ann"}));
    mesh.patch(1, &json!({"note": "by Ben"}));
    mesh.converge();
    mesh.at(0).put("one", r#"{"note":"by Ben","seen":true}"#);
    mesh.patch(1, &json!({"checked": true}));
    mesh.converge();
    assert_eq!(mesh.at(1).conflicts("one")[0].json.as_deref(), Some(r#""by Ann""#));
}

#[test]
fn merge_asserts_the_fields_that_it_names_unless_it_is_from_a_poller() {
    let base = json!({"state": "closed", "at": [1, 2], "stock": {"oil": 5}});
    let earlier = json!({"state": "open", "at": [3, 4], "stock": {"oil": 6}, "alarm": {"level": 2}});
    let later = json!({"state": "closed", "at": [1, 2], "stock": {"oil": 5}, "alarm": null});
    for absence in ABSENCES {
        for (asserts, expected) in [(true, &base), (false, &earlier)] {
            let mut mesh = mesh(2, &base);
            mesh.patch(0, &earlier);
            mesh.at(1).write("one", patch(&later), WriteOptions { asserts, ..WriteOptions::default() }).unwrap();
            (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
            assert_eq!(mesh.converge(), *expected, "{asserts} {absence:?}");
        }
    }
}

#[test]
fn merge_asserts_a_last_writer_wins_document() {
    let mut mesh = Mesh::new(2, &json!({}));
    mesh.at(0).put("tracks/a", r#"{"n":1}"#);
    mesh.converge();
    mesh.at(0).merge("tracks/a", r#"{"n":2}"#);
    mesh.at(1).merge("tracks/a", r#"{"n":1}"#);
    mesh.converge();
    assert_eq!(read(&mesh.nodes[0], "tracks/a"), json!({"n": 1}));
}

#[test]
fn places_of_a_list_do_not_shift() {
    for [base, earlier, later] in [
        [json!([1.5, null, null]), json!([1.5, 2.5, null]), json!([1.5, null, 3.5])],
        [json!([false, false, false]), json!([true, false, false]), json!([false, false, true])],
        [json!(["Ann", null, null]), json!(["Ann", "Ben", null]), json!(["Ann", null, "Cleo"])],
    ] {
        let mut mesh = Mesh::new(2, &json!({"v": base}));
        mesh.patch(0, &json!({"v": earlier}));
        mesh.patch(1, &json!({"v": later}));
        assert_eq!(mesh.converge(), json!({"v": later}));
        assert_eq!(mesh.at(0).conflicts("one")[0].json, Some(earlier.to_string()));
    }
}

#[test]
fn counter_that_is_created_again_starts_clean() {
    let delete = |mesh: &mut Mesh| mesh.at(0).write("one", Edit::Delete, Condition::Always).map(drop).unwrap();
    type Removal<'a> = &'a dyn Fn(&mut Mesh);
    let removals: [(&str, Removal<'_>); 5] = [
        ("nothing", &|_| {}),
        ("field", &|mesh| mesh.patch(0, &json!({"stock": {"oil": null}}))),
        ("text", &|mesh| mesh.patch(0, &json!({"stock": {"oil": "unknown"}}))),
        ("document", &delete),
        ("collected document", &|mesh| {
            delete(mesh);
            mesh.at(0).collect_after(TOMBSTONE_TTL * 2);
        }),
    ];
    for (name, remove) in removals {
        for [first, second] in [[0, 1], [1, 0]] {
            let mut mesh = mesh(2, &json!({"stock": {"oil": 100}}));
            edit(&mut mesh, 0, increment("/stock/oil", -7));
            edit(&mut mesh, 1, increment("/stock/oil", -60));
            mesh.converge();
            remove(&mut mesh);
            mesh.at(0).put("one", r#"{"stock":{"oil":20.0}}"#);
            edit(&mut mesh, 0, increment("/stock/oil", -2));
            edit(&mut mesh, 1, increment("/stock/oil", -1));
            mesh.meet(first, second);
            assert_eq!(mesh.converge(), json!({"stock": {"oil": 17}}), "{name}");
        }
    }
}

#[test]
fn increments_of_a_removed_counter_add_up_from_zero() {
    let mut mesh = mesh(3, &json!({"stock": {"oil": 100}}));
    (1..3).for_each(|node| edit(&mut mesh, node, increment("/stock/oil", -30)));
    mesh.converge();
    mesh.patch(0, &json!({"stock": {"oil": null}}));
    mesh.meet(0, 1);
    for (node, by) in [(0, 5), (1, 3), (2, -1)] {
        edit(&mut mesh, node, increment("/stock/oil", by));
    }
    assert_eq!(mesh.converge(), json!({"stock": {"oil": 7}}));
}

fn set_lifetime(node: &mut TestNode, seconds: u64) {
    let settings = json!({"deletion_policy": "IMPLICIT_TTL", "soft_delete_ttl_secs": seconds});
    node.merge("peat.collections/ships", &settings.to_string());
}

/// The hub's way to keep the document alive, while it expires on the ship.
#[derive(Debug, Clone, Copy)]
enum Renewal {
    Merge,
    UnchangedPut,
    LongerPolicy,
}

#[test]
fn expiry_that_loses_takes_nothing_with_it() {
    let document = json!({"title": "pump", "lines": {"oil": 2}, "tags": ["a"], "stock": {"oil": 100}});
    for renewal in [Renewal::Merge, Renewal::UnchangedPut, Renewal::LongerPolicy] {
        for (variant, absence) in (0..4).flat_map(|variant| ABSENCES.map(|absence| (variant, absence))) {
            let (is_collected, hub_dials) = (variant / 2 == 1, variant % 2 == 1);
            let mut mesh = mesh(2, &document);
            edit(&mut mesh, 1, increment("/stock/oil", -60));
            mesh.converge();
            let json = mesh.nodes[0].read("one").unwrap();
            match renewal {
                Renewal::LongerPolicy => set_lifetime(mesh.at(0), 3600),
                Renewal::Merge | Renewal::UnchangedPut => put(mesh.at(0), "one", &json, 600),
            }
            mesh.converge();
            match renewal {
                Renewal::Merge => {
                    mesh.at(0).write("one", patch(&json!({"title": "pump"})), lasting(86_400)).map(drop).unwrap()
                }
                Renewal::UnchangedPut => put(mesh.at(0), "one", &json, 86_400),
                Renewal::LongerPolicy => set_lifetime(mesh.at(0), 86_400),
            }
            mesh.at(1).advance(if matches!(renewal, Renewal::LongerPolicy) { HOUR } else { HOUR / 2 });
            mesh.at(1).expire_if_due("one");
            assert_eq!(mesh.nodes[1].read("one"), None);
            if is_collected {
                mesh.at(1).collect_after(HOUR * 3);
            }
            mesh.at(1).write("one", patch(&json!({"seen": true})), lasting(86_400)).unwrap();
            mesh.at(1).write("one", increment("/stock/oil", 5), lasting(86_400)).unwrap();
            (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
            mesh.meet(usize::from(hub_dials), usize::from(!hub_dials));
            let mut expected = document.clone();
            expected["seen"] = true.into();
            expected["stock"]["oil"] = 45.into();
            assert_eq!(mesh.converge(), expected, "{renewal:?} {is_collected} {hub_dials} {absence:?}");
        }
    }
}

#[test]
fn document_that_has_expired_everywhere_starts_clean() {
    for hub_knows_its_ttl in [true, false] {
        let mut mesh = Mesh::new(2, &json!({"title": "pump"}));
        put(mesh.at(1), "one", r#"{"title":"pump","old":true}"#, 60);
        if hub_knows_its_ttl {
            mesh.converge();
        }
        mesh.at(1).advance(HOUR / 10);
        mesh.patch(1, &json!({"seen": true}));
        assert_eq!(mesh.converge(), json!({"seen": true}), "{hub_knows_its_ttl}");
    }
}

#[test]
fn write_can_keep_the_expiry_and_require_the_document() {
    for id in ["a", "tracks/a"] {
        let mut node = TestNode::new(1);
        let options = WriteOptions { condition: Condition::Exists, keeps_ttl: true, ..WriteOptions::default() };
        let write = |node: &mut TestNode, n: u64| node.write(id, patch(&json!({"n": n})), options);
        assert_eq!(write(&mut node, 0), Err(RequestError::Conflict { version: None }));
        put(&mut node, id, "{}", 60);
        for n in 0..84 {
            node.advance(Duration::from_millis(700));
            write(&mut node, n).unwrap();
        }
        let before = node.revision(id);
        node.write(id, Edit::Put(Document::parse(r#"{"n":83}"#).unwrap()), options).unwrap();
        assert_eq!(node.revision(id), before);
        node.advance(Duration::from_secs(3));
        assert_eq!(write(&mut node, 99), Err(RequestError::Conflict { version: None }), "{id}");
    }
}

#[test]
fn write_that_keeps_the_expiry_undoes_no_concurrent_change_of_it() {
    let keeping = WriteOptions { keeps_ttl: true, asserts: true, ..WriteOptions::default() };
    // 0 cancels the expiry.
    for (seconds, is_live) in [(86_400, true), (0, true), (30, false)] {
        for (change, meet_late) in [json!({}), json!({"title": "pump"})].iter().flat_map(|it| [(it, true), (it, false)])
        {
            let mut mesh = Mesh::new(2, &json!({}));
            put(mesh.at(0), "one", r#"{"title":"pump"}"#, 600);
            mesh.converge();
            mesh.at(0).write("one", patch(change), lasting(seconds)).unwrap();
            mesh.at(1).advance(Duration::from_secs(5));
            mesh.at(1).write("one", patch(&json!({"note": "worn"})), keeping).unwrap();
            if !meet_late {
                mesh.converge();
            }
            let wait = if is_live { HOUR / 4 } else { Duration::from_secs(120) };
            for node in 0..2 {
                mesh.at(node).advance(wait);
            }
            mesh.meet(0, 1);
            let expected = if is_live { json!({"title": "pump", "note": "worn"}) } else { Value::Null };
            for node in &mesh.nodes {
                assert_eq!(read(node, "one"), expected, "{seconds} {change} {meet_late}");
            }
        }
    }
}

#[test]
fn later_of_two_writes_that_keep_the_expiry_wins_a_field() {
    let keeping = WriteOptions { keeps_ttl: true, asserts: true, ..WriteOptions::default() };
    let mut mesh = Mesh::new(2, &json!({}));
    put(mesh.at(0), "one", r#"{"n":0}"#, 600);
    mesh.converge();
    for n in 1..5 {
        mesh.at(0).write("one", patch(&json!({"n": n})), keeping).unwrap();
    }
    mesh.at(1).advance(Duration::from_secs(5));
    mesh.at(1).write("one", patch(&json!({"n": 9})), keeping).unwrap();
    assert_eq!(mesh.converge(), json!({"n": 9}));
}

/// What the calls have named, in the order of their times.
#[derive(Default)]
struct Intent {
    fields: Map<String, Value>,
    added: BTreeSet<u64>,
    removed: BTreeSet<u64>,
    count: i64,
}

impl Intent {
    /// One call at `node`, in the spelling of some language.
    fn act(&mut self, mesh: &mut Mesh, node: usize, step: u64, rng: &mut ChaCha8Rng) {
        let spell = [Value::clone, through_javascript, through_floats][rng.random_range(0..3)];
        let mut document = spell(&read(&mesh.nodes[node], "one"));
        let field = format!("f{}", rng.random_range(0..3));
        let value = spell(&json!(f64::from(rng.random_range(0..4)) / 2.0));
        match rng.random_range(0..7) {
            0 => {
                let value = if rng.random_bool(0.3) { Value::Null } else { value };
                self.fields.insert(field.clone(), value.clone());
                return mesh.patch(node, &json!({ field: value }));
            }
            1 => {
                let by = rng.random_range(-5..5);
                self.count += by;
                return edit(mesh, node, increment("/stock/oil", by));
            }
            2 => {
                if document[&field].as_f64() != value.as_f64() {
                    self.fields.insert(field.clone(), value.clone());
                }
                document[&field] = value;
            }
            3 => {
                self.added.insert(step);
                document["lines"].as_array_mut().unwrap().push(spell(&json!({"id": step, "litres": 2.0})));
            }
            4 => {
                let last = document["lines"].as_array_mut().unwrap().pop_if(|line| line["id"].as_f64() != Some(0.0));
                self.removed.extend(last.map(|line| line["id"].as_f64().unwrap() as u64));
            }
            5 => return mesh.keep_busy(node, u32::from(step.is_multiple_of(4))),
            _ => {}
        }
        mesh.at(node).put("one", &document.to_string());
    }

    fn check(&self, document: &Value, seed: u64) {
        for (name, value) in &self.fields {
            assert_eq!(document[name].as_f64(), value.as_f64(), "seed {seed}: {name} of {document}");
        }
        assert_eq!(document["stock"]["oil"], self.count, "seed {seed}");
        assert_eq!(document["title"], "pump", "seed {seed}");
        let mut ids: Vec<u64> =
            document["lines"].as_array().unwrap().iter().map(|line| line["id"].as_f64().unwrap() as u64).collect();
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(self.added.difference(&self.removed).copied()), "seed {seed}");
    }
}

#[test]
fn nothing_changes_unless_some_call_has_named_it() {
    for seed in 0..150 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut mesh = mesh(2, &json!({"title": "pump", "lines": [{"id": 0, "litres": 1.0}], "stock": {"oil": 0}}));
        let mut intent = Intent { added: [0].into(), ..Intent::default() };
        for step in 1..30 {
            intent.act(&mut mesh, rng.random_range(0..2), step, &mut rng);
            match rng.random_range(0..12) {
                0 | 1 => mesh.meet(0, 1),
                2 => expire_on_the_ship_only(&mut mesh),
                3 => delete_before_a_later_edit(&mut mesh),
                _ => {}
            }
        }
        intent.check(&mesh.converge(), seed);
    }
}

fn expire_on_the_ship_only(mesh: &mut Mesh) {
    mesh.converge();
    mesh.at(0).write("one", patch(&json!({"hub": 1})), lasting(60)).unwrap();
    mesh.converge();
    mesh.patch(0, &json!({"hub": 2}));
    mesh.at(1).advance(Duration::from_secs(300));
    mesh.patch(1, &json!({"ship": 1}));
    mesh.converge();
}

fn delete_before_a_later_edit(mesh: &mut Mesh) {
    mesh.converge();
    mesh.at(0).write("one", Edit::Delete, Condition::Always).unwrap();
    mesh.patch(1, &json!({"ship": 2}));
    mesh.converge();
}
