//! Encodes and decodes the first change of a document without building an Automerge document.
//!
//! Most documents are new to a node, written or received, and consist of one change. Building an Automerge document
//! only for that change or its text costs ten times as much as the change itself. Changes that do more than write a
//! document at once are left to Automerge.

use super::Document;
use super::full::received;
use super::full::{object_type, scalar, to_change_time, to_json_scalar};
use super::json::MAX_DEPTH;
use super::path::{self, ShapeError};
use super::value::{Map, Value};
use crate::base::timestamp::Timestamp;
use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Change, ChangeHash, ExpandedChange, ObjType, ScalarValue};
use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU64;

/// A document written in one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialChange {
    /// The hash of the change: the only head.
    pub hash: ChangeHash,
    /// The encoded change, as peers and [`super::full::FullDoc::load`] read it.
    pub bytes: Vec<u8>,
}

/// The change that writes `document` at `timestamp` to an empty document. None if `document` is empty too, for which
/// Automerge has no change. `actor` must not have written to this document before.
///
/// # Errors
/// [`ShapeError`] if the document cannot be stored.
pub fn encode(document: &Document, actor: [u8; 16], timestamp: Timestamp) -> Result<Option<InitialChange>, ShapeError> {
    let document = document.unpacked();
    let leaves = path::leaves(document.members())?;
    if leaves.is_empty() {
        return Ok(None);
    }
    let mut writer = Writer { actor: ActorId::from(actor), operations: Vec::with_capacity(leaves.len()) };
    for (path, value) in leaves {
        writer.put(&ObjectId::Root, &path, value);
    }
    let Writer { actor, operations } = writer;
    let mut change = Change::from(ExpandedChange {
        operations,
        actor_id: actor,
        hash: None,
        seq: 1,
        start_op: NonZeroU64::MIN,
        time: to_change_time(timestamp),
        message: None,
        deps: Vec::new(),
        extra_bytes: Vec::new(),
        author: None,
    });
    received::check_size(change.raw_bytes()).map_err(|_| ShapeError::Size)?;
    Ok(Some(InitialChange { hash: change.hash(), bytes: change.bytes().into_owned() }))
}

/// The hash and the document of the encoded change `bytes`. None unless it is the first change of a document, and only
/// writes each leaf, member and element once.
pub fn decode(bytes: &[u8]) -> Option<(ChangeHash, Document)> {
    let change = received::decode(bytes).ok()?;
    let alone = change.deps().is_empty() && change.other_actor_ids().is_empty();
    if !alone || change.seq() != 1 || change.start_op() != NonZeroU64::MIN {
        return None;
    }
    let content = received::decode_operations(&change).ok()?;
    let mut reader = Reader::default();
    for (position, operation) in content.operations.into_iter().enumerate() {
        reader.apply(u64::try_from(position).ok()? + 1, operation)?;
    }
    let mut root = Map::new();
    for (path, slot) in std::mem::take(&mut reader.root) {
        // A snapshot may have counters. Those are left to Automerge.
        if path::share(&path).is_some() {
            return None;
        }
        let room = MAX_DEPTH - path::depth(&path)?;
        path::insert(&mut root, &path, reader.value(slot, room)?);
    }
    Some((change.hash(), Document::from_members(root)))
}

/// Builds operations in the order in which Automerge would.
struct Writer {
    actor: ActorId,
    operations: Vec<Op>,
}

impl Writer {
    fn push(&mut self, obj: &ObjectId, key: Key, insert: bool, value: &Value) -> OpId {
        let action = match object_type(value) {
            Some(kind) => OpType::Make(kind),
            None => OpType::Put(scalar(value)),
        };
        self.operations.push(Op { action, obj: obj.clone(), key, pred: Vec::new().into(), insert });
        OpId::new(self.operations.len() as u64, &self.actor)
    }

    fn put(&mut self, obj: &ObjectId, key: &str, value: &Value) {
        let made = self.push(obj, Key::Map(key.into()), false, value);
        self.fill(made, value);
    }

    /// Writes the content of the new object `made`. The JSON parser limits the depth.
    fn fill(&mut self, made: OpId, value: &Value) {
        match value {
            Value::Array(items) => {
                let list = ObjectId::Id(made);
                let mut previous = ElementId::Head;
                for item in items {
                    let element = self.push(&list, Key::Seq(previous), true, item);
                    previous = ElementId::Id(element.clone());
                    self.fill(element, item);
                }
            }
            Value::Object(members) => {
                let map = ObjectId::Id(made);
                members.iter().for_each(|(key, member)| self.put(&map, key, member));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => {}
        }
    }
}

/// What one operation wrote.
enum Slot {
    Scalar(ScalarValue),
    /// The object created by the operation of this number.
    Object(u64),
}

/// An object created by an operation.
enum Object {
    Map(BTreeMap<String, Slot>),
    /// The second field is the operation that wrote the last element, after which the next one must stand; 0 if empty.
    List(Vec<Slot>, u64),
}

/// Rebuilds a document from its operations.
#[derive(Default)]
struct Reader {
    root: BTreeMap<String, Slot>,
    objects: HashMap<u64, Object>,
}

impl Reader {
    /// Applies operation `number`. None if it does anything but write a new place.
    fn apply(&mut self, number: u64, operation: Op) -> Option<()> {
        let Op { action, obj, key, pred, insert } = operation;
        if !pred.is_empty() {
            return None;
        }
        let slot = match action {
            // A snapshot also has markers of removed leaves. Those are left to Automerge.
            OpType::Put(value) if received::is_value(&value, false) => Slot::Scalar(value),
            OpType::Make(kind) => {
                let made = match kind {
                    ObjType::Map => Object::Map(BTreeMap::new()),
                    ObjType::List => Object::List(Vec::new(), 0),
                    ObjType::Table | ObjType::Text => return None,
                };
                self.objects.insert(number, made);
                Slot::Object(number)
            }
            OpType::Put(_) | OpType::Delete | OpType::Increment(_) | OpType::MarkBegin(_) | OpType::MarkEnd(_) => {
                return None;
            }
        };
        let object = match obj {
            ObjectId::Root => return if insert { None } else { place(&mut self.root, key, slot) },
            ObjectId::Id(OpId(object, _)) => self.objects.get_mut(&object)?,
        };
        match object {
            Object::Map(members) if !insert => place(members, key, slot),
            Object::List(items, last) if insert && follows(&key, *last) => {
                items.push(slot);
                *last = number;
                Some(())
            }
            Object::Map(_) | Object::List(..) => None,
        }
    }

    /// The value of `slot`, with at most `levels` levels of objects in it.
    fn value(&mut self, slot: Slot, levels: usize) -> Option<Value> {
        let number = match slot {
            Slot::Scalar(value) => return Some(to_json_scalar(&value)),
            Slot::Object(number) => number,
        };
        let levels = levels.checked_sub(1)?;
        match self.objects.remove(&number)? {
            Object::Map(members) => {
                let member = |(key, slot)| Some((key, self.value(slot, levels)?));
                members.into_iter().map(member).collect::<Option<Map>>().map(Value::Object)
            }
            Object::List(items, _) => {
                items.into_iter().map(|slot| self.value(slot, levels)).collect::<Option<Vec<_>>>().map(Value::Array)
            }
        }
    }
}

/// Writes a member; none if it exists already.
fn place(members: &mut BTreeMap<String, Slot>, key: Key, slot: Slot) -> Option<()> {
    let Key::Map(key) = key else { return None };
    members.insert(key.to_string(), slot).is_none().then_some(())
}

/// Whether an element inserted at `key` comes directly after that of operation `last`, or first if that is 0.
fn follows(key: &Key, last: u64) -> bool {
    match key {
        Key::Seq(ElementId::Head) => last == 0,
        Key::Seq(ElementId::Id(OpId(element, _))) => last == *element,
        Key::Map(_) => false,
    }
}

#[cfg(test)]
mod tests;
