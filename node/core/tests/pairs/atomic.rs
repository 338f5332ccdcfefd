//! An atomic write makes all of its edits, or none.

use crate::merge_rules::{increment, mesh, patch};
use crate::node::{TestNode, key, noise};
use peat_node_core::Input;
use peat_node_core::event::{Condition, DocumentEdit, Edit, Reply, RequestError};
use peat_node_core::ids::RequestId;
use serde_json::json;

pub(crate) fn atomic(edits: Vec<(&str, Edit, Condition)>) -> Input {
    let edit =
        |(id, edit, condition): (_, _, Condition)| DocumentEdit { key: key(id), edit, options: condition.into() };
    Input::WriteAll { request: RequestId(0), edits: edits.into_iter().map(edit).collect() }
}

#[test]
fn failed_edit_takes_back_the_others_and_nothing_else_of_its_batch() {
    let mut mesh = mesh(2, &json!({"stock": {"oil": 10}}));
    mesh.at(0).put("gone", "{}");
    mesh.converge();
    let order = |condition| {
        atomic(vec![
            ("one", increment("/stock/oil", -3), Condition::Always),
            ("gone", Edit::Delete, Condition::Always),
            ("tracks/new", patch(&json!({"n": 1})), Condition::Always),
            ("order", patch(&json!({"n": 1})), condition),
        ])
    };
    let single = || atomic(vec![("one", increment("/stock/oil", -1), Condition::Always)]);
    let answers = mesh.at(0).handle_batch(vec![single(), order(Condition::Exists), single()]);
    let cause = Box::new(RequestError::Conflict { version: None });
    assert_eq!(answers[1].1, Err(RequestError::InEdit { index: 3, cause }));
    assert_eq!(mesh.nodes[0].stats().unsent.documents, 1);
    let exist = |node: &TestNode| ["gone", "tracks/new", "order"].map(|id| node.read(id).is_some());
    assert_eq!(mesh.converge(), json!({"stock": {"oil": 8}}));
    assert_eq!(exist(&mesh.nodes[1]), [true, false, false]);

    let answers = mesh.at(0).handle_batch(vec![order(Condition::Absent)]);
    assert!(matches!(&answers[0].1, Ok(Reply::WrittenAll(versions)) if versions.iter().flatten().count() == 4));
    mesh.at(0).restart();
    assert_eq!(mesh.converge(), json!({"stock": {"oil": 5}}));
    assert_eq!(exist(&mesh.nodes[1]), [false, true, true]);
}

#[test]
fn small_edits_of_too_many_large_documents_are_refused() {
    let mut node = TestNode::new(1);
    let ids: Vec<String> = (0..10).map(|number| format!("tracks/{number}")).collect();
    let large = json!({"text": noise(1, 1 << 20)}).to_string();
    ids.iter().for_each(|id| node.put(id, &large));
    let before = node.digest();
    let edits = ids.iter().map(|id| (id.as_str(), patch(&json!({"n": 1})), Condition::Always));
    let error = node.handle_batch(vec![atomic(edits.collect())]).remove(0).1.unwrap_err();
    assert!(error.to_string().contains("8 MiB together"), "{error}");
    assert_eq!(node.digest(), before);
}
