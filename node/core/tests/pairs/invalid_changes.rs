//! Changes from a peer that no correct node makes.

use crate::node::{TestNode, key, sync, sync_once};
use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Change, ExpandedChange, ObjType};
use bytes::Bytes;
use peat_node_core::docs::full::received::MAX_HEADS;
use peat_node_core::docs::lifecycle::Lifecycle;
use peat_node_core::docs::{Document, initial_change};
use peat_node_core::sync::frame::{Frame, Payload};
use peat_node_core::timestamp::Timestamp;
use std::time::Duration;

fn change(operations: Vec<Op>) -> Vec<u8> {
    let (actor_id, start_op) = (ActorId::from([9; 16]), std::num::NonZeroU64::MIN);
    let (hash, message, deps, extra_bytes, author) = (None, None, Vec::new(), Vec::new(), None);
    let content =
        ExpandedChange { operations, actor_id, hash, seq: 1, start_op, time: 1, message, deps, extra_bytes, author };
    Change::from(content).bytes().into_owned()
}

/// A frame with `changes` of document `id`.
fn frame(id: &str, changes: Vec<Bytes>) -> Frame {
    let lifecycle = Lifecycle { edited: Some(Timestamp(6)), ..Lifecycle::default() };
    Frame::Docs(vec![(key(id), [0; 16], Payload::Changes { lifecycle, changes })])
}

#[test]
fn document_survives_an_invalid_change() {
    let one = OpId::new(1, &ActorId::from([9; 16]));
    let (obj, key) = (ObjectId::Id(one.clone()), Key::Seq(ElementId::Id(one)));
    let text = Op { action: OpType::Make(ObjType::Text), obj, key, pred: Vec::new().into(), insert: false };
    let (mut a, mut bad, mut c) = (TestNode::new(1), TestNode::new(2), TestNode::new(3));
    a.put("a", r#"{"n":0}"#);
    sync_once(&mut a, &mut c);
    sync(&mut a, &mut bad);
    a.receive(&bad, frame("a", vec![change(vec![text]).into()]));
    a.disconnect();
    a.put("a", r#"{"n":1}"#);
    sync(&mut a, &mut c);
    assert_eq!(c.read("a").as_deref(), Some(r#"{"n":1}"#));
}

#[test]
fn invalid_text_is_not_stored() {
    let (mut a, mut bad) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut bad);
    for text in
        ["", "nonsense", "[1]", r#" {"value":"mine"}"#, "\u{ff}"].map(str::as_bytes).into_iter().chain([&[255][..]])
    {
        let (stamp, writer, text) = (Timestamp(6), bad.me, Some(Bytes::copy_from_slice(text)));
        let payload = Payload::Value { timestamp: stamp, writer, ttl: None, text: text.clone() };
        a.receive(&bad, Frame::Docs(vec![(key("tracks/x"), [0; 16], payload)]));
        assert_eq!((a.replicated_rows(), a.read("tracks/x")), (0, None), "{text:?}");
    }
    a.put("tracks/x", r#"{"n":1}"#);
    assert_eq!(a.read("tracks/x").as_deref(), Some(r#"{"n":1}"#));
}

/// A change that `writer` makes to an empty document.
fn written_apart(writer: u64) -> Vec<u8> {
    let mut actor = [9; 16];
    actor[..8].copy_from_slice(&writer.to_be_bytes());
    let document = Document::parse(r#"{"n":1}"#).unwrap();
    initial_change::encode(&document, actor, Timestamp(5 + writer)).unwrap().unwrap().bytes
}

#[test]
fn requests_for_documents_with_many_heads_stay_small() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    let ids = ["one", "two", "three", "four"];
    let most = MAX_HEADS as u64;
    for id in ids {
        let changes: Vec<_> = (0..most).map(|writer| written_apart(writer).into()).collect();
        a.receive(&b, frame(id, changes));
        assert!(a.read(id).is_some());
        a.receive(&b, frame(id, vec![written_apart(most).into()]));
    }
    a.take_frames();
    // Announces other versions of all documents.
    a.receive(&b, Frame::Announce(ids.map(|id| (key(id), [1; 16])).to_vec()));
    (0..3).for_each(|_| a.advance(Duration::from_millis(300)));
    let wanted: Vec<_> = a.take_frames().into_iter().filter(|frame| matches!(frame, Frame::Want(_))).collect();
    let lengths: Vec<usize> = wanted.iter().map(|frame| frame.encode().len()).collect();
    let asked: usize = wanted.iter().map(|frame| if let Frame::Want(keys) = frame { keys.len() } else { 0 }).sum();
    assert_eq!((asked, lengths.len()), (ids.len(), ids.len()), "{lengths:?}");
    assert!(lengths.iter().all(|length| *length < 200 << 10), "{lengths:?}");
}
