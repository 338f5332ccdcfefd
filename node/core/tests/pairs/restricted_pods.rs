//! A pod that may read and write only some documents, and the pods that it meets.

use crate::atomic::atomic;
use crate::custody::{drain, talk};
use crate::merge_rules::patch;
use crate::node::{TestNode, key, part};
use peat_node_core::access::{Border, Origin, Place, Rights};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::sync::frame::{Frame, Transaction};
use peat_node_core::timestamp::Timestamp;
use peat_node_core::{Input, Verdict};
use serde_json::json;
use std::time::Duration;

/// It may read the charts and write the logs. Only its peers know that.
fn unaware_pod(number: u8) -> (TestNode, Rights) {
    let rights = Rights { may_order: false, read: vec!["charts".to_owned()], write: vec!["logs".to_owned()] };
    let mut pod = TestNode::new(number);
    pod.origin = Origin::RestrictedPod(rights.clone().into());
    (pod, rights)
}

#[test]
fn peers_enforce_the_rights_of_a_pod_that_ignores_them() {
    let mut store = TestNode::new(1);
    let (mut pod, _) = unaware_pod(2);
    ["charts/1", "charts/2", "wages/1"].iter().for_each(|id| store.put(id, "{}"));
    talk(&mut store, &mut pod);
    pod.put("logs/1", "{}");
    pod.put("charts/1", r#"{"depth":0}"#);
    pod.write("charts/2", Edit::Delete, Condition::Always).unwrap();
    talk(&mut store, &mut pod);
    assert_eq!(["logs/1", "charts/1", "charts/2"].map(|id| store.read(id)), [(); 3].map(|()| Some("{}".to_owned())));
    assert_eq!((pod.read("wages/1"), pod.stats().unsent.documents), (None, 2));
}

#[test]
fn pod_cannot_mark_documents_that_it_may_not_write_as_incomplete() {
    let mut store = TestNode::new(1);
    let (mut pod, _) = unaware_pod(2);
    talk(&mut store, &mut pod);
    let ids = ["charts/1", "wages/1", "logs/1", "logs/2"];
    let edits = ids.iter().map(|id| (key(id), Timestamp::default())).collect();
    store.receive(&pod, Frame::Transactions(vec![Transaction { id: 1, edits, awaited: Vec::new() }]));
    // The ledger is committed with the next row.
    store.put("charts/2", "{}");
    assert_eq!(ids.map(|id| store.is_incomplete(id)), [false, false, true, true]);
}

#[test]
fn accepted_half_of_a_transaction_is_incomplete_everywhere_until_the_refused_half_arrives() {
    let (mut store, mut reader) = (TestNode::new(1), TestNode::new(3));
    let (mut pod, _) = unaware_pod(2);
    store.put("wages/1", r#"{"b":1}"#);
    pod.advance(Duration::from_secs(1));
    let pass_on = |pod: &mut TestNode, store: &mut TestNode, reader: &mut TestNode| {
        for peer in [pod, reader] {
            talk(store, peer);
            part(store, peer);
        }
    };
    let edit = |id| (id, patch(&json!({ "a": 1 })), Condition::Always);
    pod.handle_batch(vec![atomic(vec![edit("wages/1"), edit("logs/1")])]).remove(0).1.unwrap();
    pass_on(&mut pod, &mut store, &mut reader);
    for node in [&store, &reader] {
        assert_eq!(["wages/1", "logs/1"].map(|id| node.read(id).unwrap()), [r#"{"b":1}"#, r#"{"a":1}"#]);
        assert_eq!(["wages/1", "logs/1"].map(|id| node.is_incomplete(id)), [false, true]);
    }

    pod.origin = store.origin.clone();
    pass_on(&mut pod, &mut store, &mut reader);
    for node in [&store, &reader] {
        assert_eq!(node.read("wages/1").unwrap(), r#"{"a":1,"b":1}"#);
        assert_eq!(["wages/1", "logs/1"].map(|id| node.is_incomplete(id)), [false, false]);
    }
}

#[test]
fn copy_in_a_restricted_pod_permits_no_drain() {
    let (mut writer, mut store) = (TestNode::new(1), TestNode::new(3));
    let (mut pod, _) = unaware_pod(2);
    writer.put("charts/1", "{}");
    assert_ne!(drain(&mut writer, &mut pod), Verdict::Safe);
    assert_eq!((pod.read("charts/1").is_some(), writer.stats().unsent.documents), (true, 1));
    part(&mut writer, &mut pod);
    assert_eq!(drain(&mut writer, &mut store), Verdict::Safe);
}

#[test]
fn pod_of_a_site_hides_what_it_has_lost_and_drains_without_it() {
    let (mut store, mut pod) = (TestNode::new(1), TestNode::new(2));
    let border = Border { place: Some(Place::Site("aurora".into())), ..Border::default() };
    [&mut store, &mut pod].into_iter().for_each(|node| node.tell(Input::Border(border.clone())));
    ["charts/1", "wages/1"].iter().for_each(|id| store.put(id, "{}"));
    talk(&mut store, &mut pod);
    part(&mut store, &mut pod);

    let (restricted, rights) = unaware_pod(2);
    pod.origin = restricted.origin.clone();
    pod.tell(Input::PodRights(Some(rights.into())));
    pod.tell(Input::Border(border));
    assert_eq!(["charts/1", "wages/1"].map(|id| pod.engine().visibility().shows(&key(id))), [true, false]);
    assert!(pod.write("charts/1", Edit::Delete, Condition::Always).is_err());
    pod.put("logs/1", "{}");
    assert_eq!(drain(&mut pod, &mut store), Verdict::Safe);
    assert_eq!((pod.stats().not_at_hub, store.stats().not_at_hub.map(|it| it.documents)), (None, Some(3)));
}
