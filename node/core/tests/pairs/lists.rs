//! No edit of a list is lost or doubled silently: at any size, and across compaction.

pub(crate) mod model;

use crate::merges::{ABSENCES, Mesh};
use crate::node::TestNode;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit};
use serde_json::{Value, json};

/// How many elements an edit changes: one, as many as one search finds, one more, and ten times as many.
const CHANGED: [usize; 4] = [1, 128, 129, 1280];

impl Mesh {
    pub(crate) fn items(&self, node: usize) -> Vec<Value> {
        self.read(node)["items"].as_array().unwrap().clone()
    }

    /// Changes the list as a put does, which settles no conflict.
    pub(crate) fn edit(&mut self, node: usize, change: impl FnOnce(&mut Vec<Value>)) {
        let mut items = self.items(node);
        change(&mut items);
        let patch = Document::from_map([("items".to_owned(), items.into())].into_iter().collect());
        self.at(node).write("one", Edit::Merge { patch, limit: usize::MAX }, Condition::Always).unwrap();
    }

    /// Lets the first two nodes compact so often, and all converge.
    pub(crate) fn converge_after(&mut self, absence: [u32; 2]) -> Vec<Value> {
        (0..2).for_each(|node| self.keep_busy(node, absence[node]));
        self.converge();
        self.items(0)
    }

    /// The paths and values of the conflicts, which all nodes show alike.
    pub(crate) fn conflicts(&mut self) -> Vec<(String, Option<Value>)> {
        let of_node = |node: &mut TestNode| {
            Vec::from_iter(
                node.conflicts("one")
                    .into_iter()
                    .map(|it| (it.path, it.json.map(|json| serde_json::from_str(&json).unwrap()))),
            )
        };
        let mut all: Vec<_> = self.nodes.iter_mut().map(of_node).collect();
        all.dedup();
        assert_eq!(all.len(), 1, "{all:?}");
        all.remove(0).into_iter().filter(|(path, _)| path != "/busy").collect()
    }
}

pub(crate) fn priced(count: usize) -> Value {
    json!({ "items": Vec::from_iter((0..count).map(|sku| json!({ "sku": sku, "price": 10 }))) })
}

#[test]
fn bulk_edit_leaves_other_elements_to_a_concurrent_writer() {
    for changed in CHANGED {
        for absence in [[0, 0], [1, 0], [0, 3], [3, 2]] {
            let reprice = |items: &mut Vec<Value>| {
                items.iter_mut().skip(1).step_by(2).take(changed).for_each(|item| item["price"] = 11.into());
            };
            let few = |items: &mut Vec<Value>| {
                items[0]["price"] = 99.into();
                items.remove(2);
            };
            let mut mesh = Mesh::new(2, &priced(2 * changed + 4));
            let mut wanted = mesh.items(0);
            reprice(&mut wanted);
            few(&mut wanted);
            mesh.edit(1, few);
            mesh.edit(0, reprice);
            let mut merged = mesh.converge_after(absence);
            // Two new versions next to each other may have either order.
            merged[..3].sort_by_key(|item| item["sku"].as_u64());
            assert!(merged == wanted, "{changed} changed, {absence:?}: {}", json!(merged[..4]));
            assert_eq!(mesh.conflicts(), []);
        }
    }
}

#[test]
fn sorting_undoes_no_removal_and_doubles_no_edit() {
    for count in [6, 600] {
        for absence in ABSENCES {
            let mut mesh = Mesh::new(2, &priced(count));
            mesh.edit(1, |items| {
                items[1]["price"] = 99.into();
                items.remove(3);
            });
            let wanted = mesh.items(1);
            mesh.edit(0, |items| items.reverse());
            let mut merged = mesh.converge_after(absence);
            merged.sort_by_key(|item| item["sku"].as_u64());
            assert!(merged == wanted, "{count} elements, {absence:?}: {}", json!(merged[..5]));
            assert_eq!(mesh.conflicts(), []);
        }
    }
}

#[test]
fn two_edits_of_one_element_are_a_conflict_until_one_version_goes() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &priced(3));
        mesh.edit(0, |items| items[1]["price"] = 11.into());
        mesh.edit(1, |items| items[1]["price"] = 12.into());
        let earlier = json!({ "sku": 1, "price": 11 });
        let place = mesh.converge_after(absence).iter().position(|item| *item == earlier).unwrap();
        let conflict = [(format!("/items/{place}"), Some(earlier))];
        assert_eq!((mesh.items(0).len(), &mesh.conflicts()[..]), (4, &conflict[..]), "{absence:?}");

        mesh.edit(1, |items| items.push(json!({ "sku": 3 })));
        mesh.converge_after([2, 0]);
        assert_eq!(mesh.conflicts(), conflict, "it outlasts other edits and compactions, {absence:?}");

        mesh.edit(1, |items| drop(items.remove(place)));
        mesh.converge();
        assert_eq!(mesh.conflicts(), [], "{absence:?}");
    }
}

#[test]
fn removal_of_an_edited_element_is_a_conflict_until_a_merge_names_the_list() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &priced(3));
        mesh.edit(0, |items| items[1]["price"] = 11.into());
        mesh.edit(1, |items| drop(items.remove(1)));
        let merged = mesh.converge_after(absence);
        assert_eq!(merged[1], json!({ "sku": 1, "price": 11 }));
        assert_eq!(mesh.conflicts(), [("/items/1".to_owned(), None)], "{absence:?}");

        mesh.patch(1, &json!({ "items": merged }));
        assert_eq!((mesh.converge_after(absence), mesh.conflicts()), (merged, Vec::new()), "{absence:?}");
    }
}

/// Lists whose second element has no field that an edit leaves alone, and two edits of that element.
fn lists_without_keys() -> [[Value; 3]; 4] {
    [
        [json!([{ "n": 9 }, { "n": 0 }]), json!({ "n": 1 }), json!({ "n": 2 })],
        [json!(["bread", "milk", "eggs"]), json!("oat milk"), json!("more milk")],
        [json!([{ "on": [] }, { "on": [1] }, "end"]), json!({ "on": [1, 2] }), json!({ "on": [1, 3] })],
        [json!([{ "kind": "a", "n": 5 }, { "kind": "a" }]), json!({ "kind": "a", "n": 1 }), json!({ "kind": "b" })],
    ]
}

#[test]
fn two_edits_of_an_element_without_a_key_are_a_conflict() {
    for [list, earlier, later] in lists_without_keys() {
        for absence in ABSENCES {
            let mut mesh = Mesh::new(2, &json!({ "items": list }));
            mesh.edit(0, |items| items[1] = earlier.clone());
            mesh.edit(1, |items| items[1] = later.clone());
            let merged = mesh.converge_after(absence);
            let place = merged.iter().position(|item| *item == earlier).unwrap();
            assert!(merged.contains(&later), "{merged:?}");
            assert_eq!(mesh.conflicts(), [(format!("/items/{place}"), Some(earlier.clone()))], "{list} {absence:?}");
        }
    }
}

#[test]
fn removal_of_an_edited_element_without_a_key_is_a_conflict() {
    for [list, edited, removed] in lists_without_keys() {
        for (absence, edits_first) in ABSENCES.into_iter().flat_map(|absence| [(absence, false), (absence, true)]) {
            let mut mesh = Mesh::new(2, &json!({ "items": list }));
            mesh.edit(0, |items| items[1] = edited.clone());
            if edits_first {
                mesh.edit(1, |items| items[1] = removed.clone());
            }
            mesh.edit(1, |items| drop(items.remove(1)));
            assert_eq!(mesh.converge_after(absence)[1], edited);
            assert_eq!(mesh.conflicts(), [("/items/1".to_owned(), None)], "{list} {absence:?}");
        }
    }
}

#[test]
fn sliding_windows_and_sets_have_no_conflict() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &json!({ "items": ["a", "b", "c"] }));
        (0..2).for_each(|node| work_off(&mut mesh, node, 2));
        assert_eq!((mesh.converge_after(absence).len(), mesh.conflicts()), (5, Vec::new()), "{absence:?}");

        let mut mesh = crate::merge_rules::mesh(2, &json!({ "ids": ["new"] }));
        mesh.patch(0, &json!({ "ids": ["urgent"] }));
        mesh.patch(1, &json!({ "ids": ["paid"] }));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        assert_eq!((mesh.converge()["ids"].as_array().unwrap().len(), mesh.conflicts()), (2, Vec::new()));
    }
}

#[test]
fn value_that_is_added_again_outlasts_the_removal_of_its_replacement() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &json!({ "items": ["open", "x"] }));
        mesh.edit(0, |items| items[0] = "done".into());
        mesh.converge();
        mesh.edit(1, |items| items.push("open".into()));
        mesh.edit(0, |items| drop(items.remove(0)));
        assert_eq!(mesh.converge_after(absence), ["x", "open"], "{absence:?}");
    }
}

#[test]
fn edits_of_equal_elements_merge_or_are_a_conflict() {
    for (place, name) in [(1, "ben"), (3, "ben"), (3, "ann")] {
        for absence in ABSENCES {
            let mut mesh = Mesh::new(2, &json!({ "items": vec![json!({ "by": "" }); 5] }));
            mesh.edit(0, |items| items[1] = json!({ "by": "ann" }));
            mesh.edit(1, |items| items[place] = json!({ "by": name }));
            let mut wanted = mesh.items(0);
            wanted[place] = json!({ "by": name });
            let merged = mesh.converge_after(absence);
            let is_exact = place != 1 && merged == wanted;
            let conflicts = mesh.conflicts();
            assert!(is_exact || !conflicts.is_empty(), "{place} {name} {absence:?}: {merged:?}");
            if (place, name, absence) == (3, "ben", [0, 0]) {
                assert_eq!((merged, conflicts), (wanted, Vec::new()));
            }
        }
    }
}

#[test]
fn addition_to_numbers_that_another_node_has_replaced_is_a_conflict() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(2, &json!({ "items": [1, 2] }));
        mesh.edit(0, |items| items[0] = 7.into());
        mesh.edit(1, |items| items.push(3.into()));
        let merged = json!(mesh.converge_after(absence));
        let lost = if merged == json!([7, 2]) { json!([1, 2, 3]) } else { json!([7, 2]) };
        assert_eq!(mesh.conflicts(), [("/items".to_owned(), Some(lost))], "{merged} after {absence:?}");
    }
}

#[test]
fn removals_of_different_copies_of_a_value_add_up() {
    let mut mesh = Mesh::new(2, &json!({ "items": ["ok", "a", "ok", "b", "ok"] }));
    mesh.edit(0, |items| drop(items.remove(0)));
    mesh.edit(1, |items| drop(items.remove(4)));
    assert_eq!(json!(mesh.converge_after([0, 0])), json!(["a", "ok", "b"]));
}

#[test]
fn removal_reaches_a_third_node_through_a_node_that_never_had_the_element() {
    for absence in ABSENCES {
        let mut mesh = Mesh::new(3, &json!({ "items": ["first"] }));
        mesh.edit(0, |items| items.push("brief".into()));
        mesh.meet(0, 2);
        mesh.edit(0, |items| drop(items.pop()));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        mesh.meet(0, 1);
        mesh.keep_busy(1, 2);
        mesh.meet(1, 2);
        assert_eq!(mesh.items(2), ["first"], "{absence:?}");
    }
}

/// Replaces the oldest job by a new one, in a write each.
fn work_off(mesh: &mut Mesh, node: usize, jobs: usize) {
    for job in 0..jobs {
        mesh.edit(node, |items| {
            items.remove(0);
            items.push(format!("job {job} of {node}").into());
        });
    }
}

#[test]
fn addition_outlasts_more_removals_than_a_log_keeps() {
    // A log keeps the removals of 256 writes.
    for jobs in [250, 300] {
        for ship_is_last in [false, true] {
            let mut mesh = Mesh::new(2, &json!({ "items": ["a", "b"] }));
            work_off(&mut mesh, 0, 2);
            mesh.converge();
            mesh.edit(1, |items| items.push("from the ship".into()));
            work_off(&mut mesh, 0, jobs);
            let mut wanted = mesh.items(0);
            wanted.push("from the ship".into());
            if ship_is_last {
                mesh.edit(1, |items| items.push("later".into()));
                wanted.push("later".into());
            }
            let mut merged = mesh.converge_after([0, 0]);
            [&mut merged, &mut wanted].into_iter().for_each(|items| items.sort_by_key(Value::to_string));
            assert_eq!((merged, mesh.conflicts()), (wanted, Vec::new()), "{jobs} jobs");
        }
    }
}

#[test]
fn idle_node_brings_nothing_back_and_causes_no_conflict() {
    for compactions_of_idle_node in [0, 2] {
        let mut mesh = Mesh::new(2, &json!({ "items": ["a", "b", "c"] }));
        work_off(&mut mesh, 1, 1);
        mesh.converge();
        work_off(&mut mesh, 0, 1);
        mesh.converge();
        mesh.edit(0, |items| *items = vec!["x".into()]);
        work_off(&mut mesh, 0, 300);
        let wanted = mesh.items(0);
        assert_eq!((mesh.converge_after([0, compactions_of_idle_node]), mesh.conflicts()), (wanted, Vec::new()));
    }
}

#[test]
fn element_of_which_no_log_can_tell_stays_as_a_conflict() {
    let mut mesh = Mesh::new(2, &json!({ "items": ["a"] }));
    mesh.edit(0, |items| items.push("old".into()));
    mesh.converge();
    mesh.edit(1, |items| items.push("from the ship".into()));
    work_off(&mut mesh, 0, 300);
    let merged = mesh.converge_after([0, 2]);
    let reported = |(path, _): (String, _)| merged[path["/items/".len()..].parse::<usize>().unwrap()].clone();
    let reported = Vec::from_iter(mesh.conflicts().into_iter().map(reported));
    assert!(merged.contains(&"from the ship".into()) && !merged.contains(&"a".into()), "{merged:?}");
    assert!(!merged.contains(&"old".into()) || reported.contains(&"old".into()), "{merged:?} with {reported:?}");
}
