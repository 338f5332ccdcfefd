//! Keyed lists: their elements merge by their fields, also when a list becomes keyed during a partition.

mod model;

use crate::merge_rules::patch;
use crate::merges::{ABSENCES, Mesh};
use crate::node::TestNode;
use peat_node_core::docs::Document;
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::docs::rules::{Rule, RuleError, Rules};
use peat_node_core::docs::update::Update;
use peat_node_core::event::{Condition, Edit, RequestError, WriteOptions};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::policy::Policy;
use serde_json::{Value, json};

fn set_rule(node: &mut TestNode, rule: Option<&str>) {
    let rules = Rules::new(Vec::from_iter(rule.map(|key| ("/items".to_owned(), Rule::Keyed(key.into()))))).unwrap();
    node.put(&format!("{POLICY_COLLECTION}/ships"), &rules.add_to(Policy::default().to_document()).to_json());
}

fn lines(count: usize) -> Vec<Value> {
    (0..count).map(|sku| json!({ "sku": sku, "price": 10, "stock": { "count": 5 } })).collect()
}

/// Nodes with a list that was keyed from its beginning.
fn keyed(nodes: u8, count: usize) -> Mesh {
    let mut mesh = Mesh::new(nodes, &json!({ "name": "list" }));
    set_rule(mesh.at(0), Some("/sku"));
    mesh.patch(0, &json!({ "items": lines(count) }));
    mesh.converge();
    assert!(mesh.nodes[0].has_format_2("one"));
    mesh
}

fn element(key: Value, patch: Option<Value>) -> Edit {
    let patch = patch.map(|patch| Document::parse(&patch.to_string()).unwrap());
    Edit::Update { update: Update::of_element("/items".to_owned(), key, patch).unwrap(), limit: usize::MAX }
}

fn try_element(mesh: &mut Mesh, node: usize, key: Value, patch: Option<Value>) -> Result<(), RequestError> {
    mesh.at(node).write("one", element(key, patch), WriteOptions { asserts: true, ..WriteOptions::default() }).map(drop)
}

fn change(mesh: &mut Mesh, node: usize, sku: usize, patch: Value) {
    try_element(mesh, node, sku.into(), Some(patch)).unwrap();
}

fn remove(mesh: &mut Mesh, node: usize, sku: usize) {
    try_element(mesh, node, sku.into(), None).unwrap();
}

fn skus(items: &[Value]) -> Vec<u64> {
    items.iter().map(|item| item["sku"].as_u64().unwrap()).collect()
}

#[test]
fn move_on_a_third_node_makes_no_removal_later_than_an_edit() {
    for absence in ABSENCES {
        let mut mesh = keyed(3, 3);
        remove(&mut mesh, 0, 0);
        change(&mut mesh, 2, 0, json!({ "price": 11 }));
        mesh.edit(1, |items| items.rotate_left(1));
        let merged = mesh.converge_after(absence);
        assert!(merged.iter().any(|item| item["sku"] == 0 && item["price"] == 11), "{absence:?}: {merged:?}");
    }
}

#[test]
fn element_from_a_plain_list_merges_by_its_fields_afterwards() {
    let mut mesh = Mesh::new(2, &json!({ "items": lines(2) }));
    set_rule(mesh.at(0), Some("/sku"));
    change(&mut mesh, 0, 0, json!({ "price": 11 }));
    mesh.edit(1, |items| items.push(json!({ "sku": 2, "price": 10 })));
    mesh.converge();
    change(&mut mesh, 0, 2, json!({ "price": 12 }));
    change(&mut mesh, 1, 2, json!({ "note": "wet" }));
    assert_eq!(mesh.converge_after([0, 0])[2], json!({ "sku": 2, "price": 12, "note": "wet" }));
    assert_eq!(mesh.conflicts(), []);
}

#[test]
fn elements_from_a_plain_list_all_stay_on_both_sides_of_the_limit_of_operations() {
    // Each added element has 101 values, and a document at most 32,768 operations.
    for added in [300, 350] {
        let mut mesh = Mesh::new(2, &json!({ "items": lines(2) }));
        set_rule(mesh.at(0), Some("/sku"));
        change(&mut mesh, 0, 0, json!({ "price": 11 }));
        let wide = |sku: usize| {
            let fields = (0..100).map(|field| (format!("f{field}"), json!(field)));
            Value::Object(fields.chain([("sku".to_owned(), json!(sku))]).collect())
        };
        mesh.edit(1, |items| items.extend((2..2 + added).map(wide)));
        let mut wanted = lines(2);
        wanted[0]["price"] = 11.into();
        wanted.extend((2..2 + added).map(wide));
        assert!(mesh.converge_after([0, 0]) == wanted, "{added}");

        let last = added + 1;
        change(&mut mesh, 0, last, json!({ "f1": "hub" }));
        change(&mut mesh, 1, last, json!({ "f2": "ship" }));
        let merged = mesh.converge_after([0, 0]);
        assert_eq!(merged[last]["f2"], "ship", "{added}");
        let lost = mesh.conflicts().into_iter().filter_map(|(_, value)| value);
        let is_reported = lost.map(|value| value.to_string()).any(|json| json.contains("hub"));
        assert!(merged[last]["f1"] == "hub" || is_reported, "{added}: the edit of the hub is lost");
    }
}

#[test]
fn different_fields_of_one_element_merge() {
    // The second list makes a large document.
    for (count, absences) in [(3, &ABSENCES[..]), (900, &[[0, 0], [2, 1]])] {
        for &absence in absences {
            let mut mesh = keyed(2, count);
            change(&mut mesh, 0, 1, json!({ "price": 11 }));
            mesh.edit(1, |items| items[1]["stock"]["count"] = 4.into());
            let mut wanted = lines(count);
            wanted[1] = json!({ "sku": 1, "price": 11, "stock": { "count": 4 } });
            assert!(mesh.converge_after(absence) == wanted, "{count} elements, {absence:?}");
            assert_eq!(mesh.conflicts(), []);
        }
    }
}

#[test]
fn later_write_of_a_field_wins_and_the_other_is_a_conflict_at_its_place() {
    let mut mesh = keyed(2, 3);
    change(&mut mesh, 0, 2, json!({ "price": 11 }));
    change(&mut mesh, 1, 2, json!({ "price": 12 }));
    remove(&mut mesh, 1, 0);
    assert_eq!(mesh.converge_after([0, 0])[1]["price"], 12);
    assert_eq!(mesh.conflicts(), [("/items/1/price".to_owned(), Some(11.into()))]);
    change(&mut mesh, 0, 2, json!({ "price": 12 }));
    mesh.converge();
    assert_eq!(mesh.conflicts(), [], "a patch that names the field settles it");
}

#[test]
fn inserts_removals_and_moves_merge() {
    for absence in ABSENCES {
        let mut mesh = keyed(2, 5);
        mesh.edit(0, |items| {
            items.insert(1, json!({ "sku": 7, "from": "hub" }));
            items.remove(3);
        });
        mesh.edit(1, |items| {
            items.rotate_right(1);
            items.push(json!({ "sku": 7, "price": 1 }));
            items.push(json!({ "sku": 8 }));
        });
        let merged = mesh.converge_after(absence);
        assert_eq!(skus(&merged), [4, 0, 1, 3, 7, 8], "{absence:?}");
        assert_eq!(merged[4], json!({ "sku": 7, "from": "hub", "price": 1 }));
    }
}

#[test]
fn later_of_removal_and_edit_decides_on_the_element_and_a_sort_undoes_no_removal() {
    for absence in ABSENCES {
        let mut mesh = keyed(2, 4);
        change(&mut mesh, 0, 0, json!({ "price": 11 }));
        (0..3).for_each(|sku| remove(&mut mesh, 1, sku));
        change(&mut mesh, 0, 1, json!({ "price": 12 }));
        mesh.edit(0, |items| items.reverse());
        let wanted = [lines(4)[3].clone(), json!({ "sku": 1, "price": 12, "stock": { "count": 5 } })];
        assert_eq!(mesh.converge_after(absence), wanted, "{absence:?}");
    }
}

#[test]
fn merge_patch_with_the_whole_list_writes_only_what_differs() {
    let mut mesh = keyed(2, 2);
    change(&mut mesh, 0, 0, json!({ "price": 11 }));
    let mut items = lines(2);
    items[1]["price"] = 12.into();
    items[0]["stock"]["count"] = 5.0.into();
    mesh.patch(1, &json!({ "items": items }));
    let merged = mesh.converge_after([0, 0]);
    assert_eq!([&merged[0]["price"], &merged[1]["price"], &merged[0]["stock"]["count"]], [11, 12, 5]);
}

#[test]
fn list_stays_a_list_when_it_is_emptied_and_loses_whole_against_a_later_object() {
    for absence in ABSENCES {
        let mut mesh = keyed(2, 2);
        (0..2).for_each(|node| remove(&mut mesh, node, node));
        assert_eq!(mesh.converge_after(absence), Vec::<Value>::new());
        mesh.edit(0, |items| items.push(json!({ "sku": "a/b~" })));
        mesh.patch(1, &json!({ "items": { "a": 1 } }));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        assert_eq!(mesh.converge()["items"], json!({ "a": 1 }), "{absence:?}");
        assert_eq!(mesh.conflicts(), [("/items".to_owned(), Some(json!([{ "sku": "a/b~" }])))], "{absence:?}");
    }
}

#[test]
fn missing_and_repeated_keys_are_refused_unless_the_list_had_them() {
    let mut mesh = keyed(1, 2);
    let mut write = |items: Value| match mesh.at(0).write("one", patch(&json!({ "items": items })), Condition::Always) {
        Err(RequestError::Rule(error)) => error.to_string(),
        other => panic!("{other:?}"),
    };
    assert!(
        write(json!([{ "sku": 1 }, { "sku": 1.5 }])).starts_with(r#""/items/1" has no string or integer at "/sku""#)
    );
    assert!(write(json!([{ "sku": 1 }, 5])).starts_with(r#""/items/1" has no string"#));
    assert!(write(json!([{ "sku": 1 }, { "sku": "1" }, { "sku": 1.0 }])).starts_with(r#""/items/2" has the key 1,"#));
    let missing = RuleError::NoElement { list: "/items".to_owned(), key: r#""1""#.to_owned() };
    assert_eq!(try_element(&mut mesh, 0, "1".into(), Some(json!({}))), Err(RequestError::Rule(missing)));
    assert_eq!(mesh.items(0), lines(2));

    let mut mesh = Mesh::new(1, &json!({ "items": [{ "sku": 1 }, { "sku": 1 }, { "sku": 2 }] }));
    assert!(matches!(try_element(&mut mesh, 0, 2.into(), None), Err(RequestError::Rule(RuleError::NotKeyed(_)))));
    set_rule(mesh.at(0), Some("/sku"));
    change(&mut mesh, 0, 2, json!({ "price": 1 }));
    assert!(matches!(try_element(&mut mesh, 0, 1.into(), Some(json!({}))), Err(RequestError::Rule(_))));
    assert!(matches!(
        try_element(&mut mesh, 0, 1.into(), None),
        Err(RequestError::Rule(RuleError::RepeatedKey { .. }))
    ));
    mesh.edit(0, |items| drop(items.drain(..2)));
    assert!(!mesh.nodes[0].has_format_2("one"));
    change(&mut mesh, 0, 2, json!({ "price": 2 }));
    assert!(mesh.nodes[0].has_format_2("one"));
    assert_eq!(mesh.items(0), [json!({ "sku": 2, "price": 2 })]);
}

#[test]
fn removal_of_an_element_creates_no_document() {
    let mut mesh = keyed(1, 1);
    mesh.at(0).write("one", Edit::Delete, Condition::Always).unwrap();
    remove(&mut mesh, 0, 0);
    assert_eq!(mesh.nodes[0].read("one"), None);
}

/// Node 0 gets the rule. Node 1 gets it too if both are to convert the list.
fn plain_until_partition(both_convert: bool) -> Mesh {
    let mut mesh = Mesh::new(2, &json!({ "items": lines(6) }));
    set_rule(mesh.at(0), Some("/sku"));
    if both_convert {
        mesh.converge();
    }
    mesh
}

#[test]
fn edits_of_a_list_that_becomes_keyed_during_a_partition_merge() {
    for both_convert in [false, true] {
        for absence in ABSENCES {
            let mut mesh = plain_until_partition(both_convert);
            let edits: [fn(&mut Vec<Value>); 2] = [
                |items| {
                    items[0]["price"] = 11.into();
                    items.retain(|item| item["sku"] != 1);
                    items.push(json!({ "sku": 7 }));
                },
                |items| {
                    items.iter_mut().filter(|item| item["sku"] == 2).for_each(|item| item["price"] = 12.into());
                    items.retain(|item| item["sku"] != 3);
                    items.insert(0, json!({ "sku": 8 }));
                },
            ];
            let mut wanted = lines(6);
            for (node, edit) in edits.into_iter().enumerate() {
                mesh.edit(node, edit);
                edit(&mut wanted);
            }
            assert_eq!(mesh.converge_after(absence), wanted, "{both_convert}, {absence:?}");
            assert_eq!(mesh.conflicts(), [], "{both_convert}, {absence:?}");
        }
    }
}

#[test]
fn plain_edit_does_not_undo_a_keyed_edit_of_another_field() {
    for absence in ABSENCES {
        let mut mesh = plain_until_partition(false);
        change(&mut mesh, 0, 1, json!({ "price": 11 }));
        mesh.edit(1, |items| items[1]["stock"]["count"] = 4.into());
        assert_eq!(mesh.converge_after(absence)[1], json!({ "sku": 1, "price": 11, "stock": { "count": 4 } }));
        assert_eq!(mesh.conflicts(), [], "{absence:?}");

        let mut mesh = plain_until_partition(false);
        change(&mut mesh, 0, 1, json!({ "price": 11 }));
        mesh.edit(1, |items| items[1]["price"] = 12.into());
        assert_eq!(mesh.converge_after(absence)[1]["price"], 11);
        assert_eq!(mesh.conflicts(), [("/items/1/price".to_owned(), Some(12.into()))], "{absence:?}");
    }
}

/// Elements that only a node without the rule accepts. Two of them are equal.
fn without_usable_keys() -> Vec<Value> {
    let note = json!({ "text": "a custom part" });
    vec![note.clone(), note, json!("loose"), json!({ "sku": "/".repeat(401) })]
}

#[test]
fn elements_without_a_key_outlast_the_merge_with_a_keyed_list_and_later_edits() {
    for absence in ABSENCES {
        let mut mesh = plain_until_partition(false);
        change(&mut mesh, 0, 1, json!({ "price": 11 }));
        mesh.edit(1, |items| items.extend(without_usable_keys()));
        assert_eq!(mesh.converge_after(absence)[6..], without_usable_keys(), "{absence:?}");
        change(&mut mesh, 0, 0, json!({ "price": 12 }));
        change(&mut mesh, 1, 0, json!({ "stock": 0 }));
        mesh.edit(1, |items| drop(items.remove(8)));
        let mut wanted = [lines(6), without_usable_keys()].concat();
        wanted[0] = json!({ "sku": 0, "price": 12, "stock": 0 });
        wanted[1]["price"] = 11.into();
        wanted.remove(8);
        assert_eq!(mesh.converge_after(absence), wanted, "{absence:?}");
        assert_eq!(mesh.conflicts(), [], "{absence:?}");
    }
}

#[test]
fn list_that_has_elements_without_a_key_merges_its_others_by_field() {
    let mut wanted = [lines(1), without_usable_keys()].concat();
    let mut mesh = Mesh::new(2, &json!({ "items": wanted }));
    set_rule(mesh.at(0), Some("/sku"));
    mesh.converge();
    change(&mut mesh, 0, 0, json!({ "price": 12 }));
    change(&mut mesh, 1, 0, json!({ "stock": 0 }));
    wanted[0] = json!({ "sku": 0, "price": 12, "stock": 0 });
    assert_eq!(mesh.converge_after([0, 0]), wanted);
    assert_eq!(mesh.conflicts(), []);
}

#[test]
fn key_has_at_most_400_bytes_and_no_patch_changes_it() {
    let mut mesh = keyed(1, 1);
    let mut write = |bytes: usize| {
        let items = json!({ "items": [{ "sku": 0 }, { "sku": "/".repeat(bytes), "price": 1 }] });
        mesh.at(0).write("one", patch(&items), Condition::Always).map(drop)
    };
    assert!(matches!(write(401), Err(RequestError::Rule(RuleError::LongKey { .. }))));
    write(400).unwrap();
    for key in [json!(7), Value::Null] {
        let refusal = RequestError::Rule(RuleError::ChangedKey("/sku".to_owned()));
        assert_eq!(try_element(&mut mesh, 0, 0.into(), Some(json!({ "sku": key }))), Err(refusal));
    }
    change(&mut mesh, 0, 0, json!({ "sku": 0, "price": 2 }));
}

#[test]
fn removal_from_before_the_conversion_holds_against_a_node_that_has_missed_both() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &json!({ "items": lines(3) }));
        mesh.edit(0, |items| drop(items.remove(0)));
        mesh.edit(1, |items| items.push(json!({ "sku": 7 })));
        set_rule(mesh.at(0), Some("/sku"));
        change(&mut mesh, 0, 1, json!({ "price": 11 }));
        assert_eq!(skus(&mesh.converge_after(absence)), [1, 2, 7], "{absence:?}");
        assert_eq!(mesh.conflicts(), []);
    }
}

#[test]
fn list_stays_keyed_without_its_rule_until_a_key_is_repeated() {
    let mut mesh = keyed(2, 2);
    set_rule(mesh.at(0), None);
    mesh.converge();
    mesh.edit(0, |items| items[0]["price"] = 11.into());
    mesh.edit(1, |items| items[0]["stock"] = 0.into());
    assert_eq!(mesh.converge_after([0, 0])[0], json!({ "sku": 0, "price": 11, "stock": 0 }));
    mesh.edit(0, |items| items[0]["sku"] = 1.into());
    assert_eq!(skus(&mesh.converge_after([0, 0])), [1, 1]);
}

#[test]
fn node_with_format_1_edits_elements_in_a_plain_list() {
    let mut mesh = Mesh::new(1, &json!({ "items": lines(2) }));
    mesh.nodes[0].set_format(FormatChoice::Off);
    set_rule(mesh.at(0), Some("/sku"));
    change(&mut mesh, 0, 1, json!({ "price": 11 }));
    assert_eq!(mesh.items(0)[1]["price"], 11);
    assert!(!mesh.nodes[0].has_format_2("one"));
}

#[test]
fn edit_of_one_field_sends_as_little_in_a_long_list() {
    let sent = [2, 2000].map(|count| {
        let mut mesh = keyed(1, count);
        let before = mesh.nodes[0].stored("one").1;
        change(&mut mesh, 0, 1, json!({ "price": 11 }));
        mesh.nodes[0].stored("one").1 - before
    });
    assert!(sent[1] <= sent[0] + 8 && sent[0] < 160, "{sent:?}");
}
