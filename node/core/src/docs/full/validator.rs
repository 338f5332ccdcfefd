//! Validates the references in changes from peers.
//!
//! If an operation refers to a write, object or element that does not exist, Automerge keeps a part of it, or two
//! operations with one number, and panics when the document is saved, sent or loaded. So every reference is looked up
//! first: among the earlier changes of the batch, then in the document. That costs one or two lookups for each
//! operation. Testing every change by saving, loading and sending the document would cost as much as the whole
//! document.
//!
//! A change may refer to more than its dependencies contain. That is not checked: nodes that lack the rest reject it.

use super::received::{Refusal, is_value};
use crate::docs::json::MAX_DEPTH;
use crate::docs::keyed;
use crate::docs::value::{Packed, Value};
use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{
    ActorId, Automerge, Change, ChangeHash, ExpandedChange, ObjId, ObjType, Prop, ROOT, ReadDoc as _, ScalarValue,
};
use std::collections::{HashMap, HashSet};

/// Highest operation number. Automerge counts in 32 bits, and local changes need room above it.
const MAX_NUMBER: u64 = u32::MAX as u64 / 2;

/// Everything that changes may refer to.
pub(super) struct Validator<'a> {
    doc: &'a Automerge,
    /// The last operation number of each change in this batch.
    changes: HashMap<ChangeHash, u64>,
    /// The sequence number and last operation number of each actor's newest change in this batch.
    actors: HashMap<ActorId, (u64, u64)>,
    /// What the operations of this batch wrote.
    writes: HashMap<OpId, Write>,
    /// Elements of the document's lists, as far as they were looked up.
    items: HashMap<OpId, HashSet<OpId>>,
}

/// What an operation wrote.
struct Write {
    place: Place,
    object: Option<Object>,
}

#[derive(PartialEq)]
enum Place {
    /// A leaf in the root map.
    Leaf(Key),
    /// An element of the list that this operation created.
    Item(OpId),
    Member,
}

#[derive(Clone, Copy)]
struct Object {
    kind: ObjType,
    /// Number of objects and lists around its content, including itself and the root.
    depth: usize,
    /// Whether it is a leaf of the root, which later changes may edit.
    is_leaf: bool,
}

/// The author of the operations at hand, and what they build on.
struct Author<'c> {
    actor: &'c ActorId,
    /// Number of the first operation.
    start: u64,
    deps: &'c [ChangeHash],
}

impl Author<'_> {
    /// Whether `id` is from the same change.
    fn wrote(&self, id: &OpId) -> bool {
        id.0 >= self.start && id.1 == *self.actor
    }
}

impl<'a> Validator<'a> {
    pub(super) fn new(doc: &'a Automerge) -> Self {
        let changes = HashMap::new();
        let actors = HashMap::new();
        Self { doc, changes, actors, writes: HashMap::new(), items: HashMap::new() }
    }

    /// Whether the batch contains this change.
    pub(super) fn knows(&self, hash: &ChangeHash) -> bool {
        self.changes.contains_key(hash)
    }

    /// Adds a change to the batch. Returns false if its dependencies are missing.
    ///
    /// # Errors
    /// [`Refusal`]. Then nothing of the batch may be applied.
    pub(super) fn admit(&mut self, change: &Change, content: &ExpandedChange) -> Result<bool, Refusal> {
        let mut start = 1;
        for dep in change.deps() {
            let Some(last) = self.last_number(dep) else { return Ok(false) };
            start = start.max(last + 1);
        }
        let author = Author { actor: change.actor_id(), start, deps: change.deps() };
        let in_order = change.deps().is_sorted_by(|one, next| one < next) && change.start_op().get() == start;
        if !in_order || change.max_op() > MAX_NUMBER || !self.is_next(&author, change.seq()) {
            return Err(Refusal::Order);
        }
        let mut written = HashMap::new();
        for (operation, number) in content.operations.iter().zip(start..) {
            if !operation.insert && !is_alone(operation, &mut written) {
                return Err(Refusal::Operation);
            }
            if let Some(write) = self.check(&author, operation)? {
                self.writes.insert(OpId::new(number, author.actor), write);
            }
        }
        self.changes.insert(change.hash(), change.max_op());
        self.actors.insert(author.actor.clone(), (change.seq(), change.max_op()));
        Ok(true)
    }

    fn last_number(&self, hash: &ChangeHash) -> Option<u64> {
        let here = self.changes.get(hash).copied();
        here.or_else(|| self.doc.get_change_meta_by_hash(hash).map(|change| change.max_op))
    }

    /// Whether this is the actor's next sequence number, and all operation numbers are above its earlier ones.
    fn is_next(&self, author: &Author<'_>, seq: u64) -> bool {
        if seq <= 1 {
            // Automerge checks that the actor has no earlier change.
            return seq == 1;
        }
        let before = self.actors.get(author.actor).copied().or_else(|| {
            let id = |number| ObjId::Id(number, author.actor.clone(), 0);
            // Searches for the actor's newest change, from the last operation before this one. It is mostly near: an
            // actor builds on its own newest change, or on one made shortly after it.
            let hash = (1..author.start).rev().find_map(|number| self.doc.hash_for_opid(&id(number)))?;
            self.doc.get_change_meta_by_hash(&hash).map(|change| (change.seq, change.max_op))
        });
        before.is_some_and(|(before, last)| before + 1 == seq && last < author.start)
    }

    /// Checks `operation`. Returns what it writes; none if it deletes.
    fn check(&mut self, author: &Author<'_>, operation: &Op) -> Result<Option<Write>, Refusal> {
        let Op { action, obj, key, pred, insert } = operation;
        match (obj, key) {
            (ObjectId::Root, Key::Map(path)) if !insert => {
                let depth = keyed::stored_depth(path).ok_or(Refusal::Operation)?;
                if !pred.iter().all(|write| self.has_write(author, write, key)) {
                    return Err(Refusal::Unknown);
                }
                // A put of the visible value during a conflict: Automerge deletes the other values and writes nothing.
                let deletes = *action == OpType::Delete && !pred.is_empty();
                if deletes { Ok(None) } else { checked_write(action, Place::Leaf(key.clone()), depth).map(Some) }
            }
            (ObjectId::Id(map), Key::Map(_)) if !insert && pred.is_empty() && author.wrote(map) => {
                let Object { depth, .. } = self.object(map, ObjType::Map).ok_or(Refusal::Unknown)?;
                checked_write(action, Place::Member, depth).map(Some)
            }
            (ObjectId::Id(list), Key::Seq(previous)) if *insert && pred.is_empty() => {
                let Object { depth, .. } = self.list(author, list)?;
                let is_there = match previous {
                    ElementId::Head => true,
                    ElementId::Id(item) => self.has_item(author, list, item),
                };
                if is_there {
                    checked_write(action, Place::Item(list.clone()), depth).map(Some)
                } else {
                    Err(Refusal::Unknown)
                }
            }
            (ObjectId::Id(list), Key::Seq(ElementId::Id(item))) if !insert && *action == OpType::Delete => {
                self.list(author, list)?;
                let whole = pred.iter().eq([item]) && !author.wrote(item) && self.has_item(author, list, item);
                if whole { Ok(None) } else { Err(Refusal::Unknown) }
            }
            (ObjectId::Root | ObjectId::Id(_), Key::Map(_) | Key::Seq(_)) => Err(Refusal::Operation),
        }
    }

    /// Whether `write` wrote the leaf `key` before the change at hand.
    fn has_write(&self, author: &Author<'_>, write: &OpId, key: &Key) -> bool {
        if write.0 >= author.start {
            return false;
        }
        if let Some(known) = self.writes.get(write) {
            return matches!(&known.place, Place::Leaf(leaf) if leaf == key);
        }
        let Key::Map(path) = key else { return false };
        let is_among = |found: Vec<(automerge::Value<'_>, ObjId)>| found.iter().any(|(_, id)| is_same(id, write));
        if self.doc.get_all(ROOT, path.as_str()).is_ok_and(is_among) {
            return true;
        }
        // Overwritten meanwhile: it was visible when it was new.
        let Some(hash) = self.doc.hash_for_opid(&object_id(write)) else { return false };
        self.doc.get_all_at(ROOT, path.as_str(), &[hash]).is_ok_and(is_among)
    }

    /// The list that `id` created, if this change may edit it: any list of its own, or an earlier one that is a leaf.
    fn list(&self, author: &Author<'_>, id: &OpId) -> Result<Object, Refusal> {
        let list = self.object(id, ObjType::List).ok_or(Refusal::Unknown)?;
        let is_earlier_leaf = list.is_leaf && id.0 < author.start;
        if author.wrote(id) || is_earlier_leaf { Ok(list) } else { Err(Refusal::Unknown) }
    }

    fn object(&self, id: &OpId, kind: ObjType) -> Option<Object> {
        let object = match self.writes.get(id) {
            Some(write) => write.object,
            None => self.leaf(id),
        };
        object.filter(|object| object.kind == kind)
    }

    /// The object that `id` created as a leaf of the document.
    fn leaf(&self, id: &OpId) -> Option<Object> {
        let id = object_id(id);
        let kind = self.doc.object_type(&id).ok()?;
        let parent = self.doc.parents(&id).ok()?.next()?;
        match parent.prop {
            Prop::Map(path) if parent.obj == ROOT => {
                Some(Object { kind, depth: keyed::stored_depth(&path)? + 1, is_leaf: true })
            }
            Prop::Map(_) | Prop::Seq(_) => None,
        }
    }

    /// Whether `item` is an element of `list`, deleted or not, from before the operation at hand.
    fn has_item(&mut self, author: &Author<'_>, list: &OpId, item: &OpId) -> bool {
        // The author cannot have known an element of this number from another change.
        if item.0 >= author.start && !author.wrote(item) {
            return false;
        }
        if let Some(write) = self.writes.get(item) {
            return write.place == Place::Item(list.clone());
        }
        let doc = self.doc;
        let id = object_id(list);
        let items =
            self.items.entry(list.clone()).or_insert_with(|| doc.list_range(&id, ..).filter_map(number).collect());
        if items.contains(item) {
            return true;
        }
        // Deleted meanwhile: it existed at the author's dependencies, or when it was new.
        let inserted_by = doc.hash_for_opid(&object_id(item)).into_iter().collect::<Vec<_>>();
        [author.deps, &inserted_by].into_iter().filter(|heads| !heads.is_empty()).any(|heads| {
            items.extend(doc.list_range_at(&id, .., heads).filter_map(number));
            items.contains(item)
        })
    }
}

/// Whether `operation` is the only one of its change at its place. A leaf may be deleted and then written: that gives
/// it a new timestamp even if the value stays the same.
fn is_alone<'c>(operation: &'c Op, written: &mut HashMap<(&'c ObjectId, &'c Key), bool>) -> bool {
    let deletes = operation.action == OpType::Delete;
    match written.insert((&operation.obj, &operation.key), deletes) {
        None => true,
        Some(deleted) => deleted && !deletes && operation.pred.is_empty() && operation.obj == ObjectId::Root,
    }
}

/// What `action` writes at `place`, inside so many objects and lists.
fn checked_write(action: &OpType, place: Place, depth: usize) -> Result<Write, Refusal> {
    let is_leaf = matches!(place, Place::Leaf(_));
    let object = match action {
        OpType::Put(value) if is_value(value, is_leaf) => None,
        OpType::Put(ScalarValue::Bytes(bytes)) => match Packed::checked(bytes).map(Value::Packed) {
            Some(packed) if depth + packed.levels() > MAX_DEPTH => return Err(Refusal::Depth),
            Some(_) => None,
            None => return Err(Refusal::Operation),
        },
        OpType::Make(ObjType::Map | ObjType::List) if depth == MAX_DEPTH => return Err(Refusal::Depth),
        OpType::Make(kind @ (ObjType::Map | ObjType::List)) => Some(Object { kind: *kind, depth: depth + 1, is_leaf }),
        OpType::Put(_)
        | OpType::Make(ObjType::Table | ObjType::Text)
        | OpType::Delete
        | OpType::Increment(_)
        | OpType::MarkBegin(_)
        | OpType::MarkEnd(_) => return Err(Refusal::Operation),
    };
    Ok(Write { place, object })
}

fn object_id(id: &OpId) -> ObjId {
    ObjId::Id(id.0, id.1.clone(), 0)
}

fn is_same(id: &ObjId, operation: &OpId) -> bool {
    matches!(id, ObjId::Id(number, actor, _) if *number == operation.0 && *actor == operation.1)
}

/// The operation that inserted an element.
fn number(item: automerge::iter::ListRangeItem<'_>) -> Option<OpId> {
    match item.id() {
        ObjId::Id(number, actor, _) => Some(OpId(number, actor)),
        ObjId::Root => None,
    }
}
