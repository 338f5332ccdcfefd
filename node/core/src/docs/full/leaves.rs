//! Reads the leaves of an Automerge document.
//!
//! Of concurrent writes of a leaf, the one with the latest timestamp is visible; a removal counts as a write.
//! (Automerge itself prefers the writer that had seen more operations, and never shows a removal.) So what readers see
//! depends only on timestamps, whatever part of the history was compacted.

use crate::base::timestamp::Timestamp;
use crate::docs::value::Value;
use automerge::hydrate;
use automerge::{ActorId, Automerge, ChangeHash, ObjId, ObjType, ROOT, ReadDoc, ScalarValue};
use serde_json::Number;
use std::collections::BTreeMap;

/// A leaf.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::docs) struct Leaf {
    /// None: the leaf was removed.
    pub(in crate::docs) value: Option<Value>,
    /// Whether there are concurrent writes of it.
    pub(super) contested: bool,
}

impl Leaf {
    /// The value that readers see.
    pub(super) const fn shown(&self) -> Option<&Value> {
        self.value.as_ref()
    }
}

/// Leaves by path, including removed ones.
pub(in crate::docs) type Leaves = BTreeMap<String, Leaf>;

/// Values of leaves by path; none for a removed one.
pub(in crate::docs) type Values = BTreeMap<String, Option<Value>>;

/// One of the concurrent writes of a leaf.
pub(in crate::docs) struct Write {
    pub(in crate::docs) change: ChangeHash,
    pub(in crate::docs) timestamp: Timestamp,
    pub(in crate::docs) actor: ActorId,
    /// None: it removed the leaf.
    pub(in crate::docs) value: Option<Value>,
}

/// The values of [`read`].
pub(in crate::docs) fn values(doc: &Automerge, heads: Option<&[ChangeHash]>) -> Values {
    read(doc, heads).into_iter().map(|(key, leaf)| (key, leaf.value)).collect()
}

/// The writes of the leaf `key` that nothing has overwritten at `heads`. The last one is visible.
pub(in crate::docs) fn writes(doc: &Automerge, key: &str, heads: &[ChangeHash]) -> Vec<Write> {
    let write = |(value, id): (automerge::Value<'_>, ObjId)| {
        let change = doc.get_change_meta_by_hash(&doc.hash_for_opid(&id)?)?;
        let value = leaf_value(doc, &value, &id, Some(heads));
        Some(Write {
            change: change.hash,
            timestamp: super::from_change_time(change.timestamp),
            actor: change.actor.into_owned(),
            value,
        })
    };
    let mut writes: Vec<Write> = doc.get_all_at(ROOT, key, heads).into_iter().flatten().filter_map(write).collect();
    writes.sort_by_key(|write| (write.timestamp, write.change));
    writes
}

/// The operation that wrote the leaf `key` as it is at `heads`. For a list, that is its id.
pub(in crate::docs) fn visible_write(doc: &Automerge, key: &str, heads: Option<&[ChangeHash]>) -> Option<ObjId> {
    latest_write(doc, key, heads).map(|(_, id, _)| id)
}

/// The object or list `id` with all its content.
pub(in crate::docs) fn object(doc: &Automerge, kind: ObjType, id: &ObjId) -> Value {
    nested(doc, &automerge::Value::Object(kind), id, None)
}

/// The leaves of `doc` at `heads`; none: the present ones.
pub(in crate::docs) fn read(doc: &Automerge, heads: Option<&[ChangeHash]>) -> Leaves {
    let hydrate::Value::Map(map) = doc.hydrate(heads) else { return Leaves::new() };
    map.iter().map(|(key, leaf)| (key.clone(), to_leaf(doc, key, leaf, heads))).collect()
}

/// One leaf of a hydrated document. That has only one of several concurrent values, so a contested leaf is read again.
fn to_leaf(doc: &Automerge, key: &str, leaf: &hydrate::MapValue, heads: Option<&[ChangeHash]>) -> Leaf {
    let contested_leaf = if leaf.conflict { read_one(doc, key, heads) } else { None };
    contested_leaf.unwrap_or_else(|| Leaf { value: value_of(&leaf.value), contested: false })
}

/// The leaf `key` of `doc` at `heads`; none: the present one.
pub(in crate::docs) fn read_one(doc: &Automerge, key: &str, heads: Option<&[ChangeHash]>) -> Option<Leaf> {
    latest(doc, key, heads).map(|(leaf, _)| leaf)
}

/// [`read_one`], and the change that wrote the leaf. For a list, that is the change that created it.
pub(in crate::docs) fn read_one_with_change(
    doc: &Automerge,
    key: &str,
    heads: &[ChangeHash],
) -> Option<(Leaf, Option<ChangeHash>)> {
    latest(doc, key, Some(heads)).map(|(leaf, id)| (leaf, doc.hash_for_opid(&id)))
}

fn value_of(value: &hydrate::Value) -> Option<Value> {
    match value {
        hydrate::Value::Scalar(ScalarValue::Bytes(bytes)) if bytes.is_empty() => None,
        hydrate::Value::Scalar(_) | hydrate::Value::Map(_) | hydrate::Value::List(_) | hydrate::Value::Text(_) => {
            Some(to_json(value))
        }
    }
}

/// The latest of the concurrent writes of `key`, and its operation.
fn latest(doc: &Automerge, key: &str, heads: Option<&[ChangeHash]>) -> Option<(Leaf, ObjId)> {
    let (value, id, contested) = latest_write(doc, key, heads)?;
    Some((Leaf { value: leaf_value(doc, &value, &id, heads), contested }, id))
}

/// The latest of the concurrent writes of `key` without its content, and whether there are others.
fn latest_write<'a>(
    doc: &'a Automerge,
    key: &str,
    heads: Option<&[ChangeHash]>,
) -> Option<(automerge::Value<'a>, ObjId, bool)> {
    let values = match heads {
        None => doc.get_all(ROOT, key),
        Some(heads) => doc.get_all_at(ROOT, key, heads),
    };
    let timestamp = |hash: &ChangeHash| doc.get_change_meta_by_hash(hash).map(|change| change.timestamp);
    let order = |id: &ObjId| doc.hash_for_opid(id).map(|hash| (timestamp(&hash), hash));
    let mut values = values.ok()?;
    let contested = values.len() > 1;
    let (value, id) = if contested { values.into_iter().max_by_key(|(_, id)| order(id)) } else { values.pop() }?;
    Some((value, id, contested))
}

/// What a write gave a leaf; none if it removed it.
fn leaf_value(
    doc: &Automerge,
    value: &automerge::Value<'_>,
    id: &ObjId,
    heads: Option<&[ChangeHash]>,
) -> Option<Value> {
    let is_removed = matches!(value, automerge::Value::Scalar(scalar) if **scalar == ScalarValue::Bytes(Vec::new()));
    (!is_removed).then(|| nested(doc, value, id, heads))
}

/// A value with all its content.
fn nested(doc: &Automerge, value: &automerge::Value<'_>, id: &ObjId, heads: Option<&[ChangeHash]>) -> Value {
    let inner = |value: automerge::Value<'_>, id: ObjId| nested(doc, &value, &id, heads);
    match value {
        automerge::Value::Scalar(scalar) => to_json_scalar(scalar),
        automerge::Value::Object(ObjType::List) => {
            let items = heads.map_or_else(|| doc.list_range(id, ..), |heads| doc.list_range_at(id, .., heads));
            Value::Array(items.map(|item| (item.id(), item.value)).map(|(id, value)| inner(value.into(), id)).collect())
        }
        automerge::Value::Object(ObjType::Map | ObjType::Table | ObjType::Text) => {
            let members = heads.map_or_else(|| doc.map_range(id, ..), |heads| doc.map_range_at(id, .., heads));
            let member = |member: automerge::iter::MapRangeItem<'_>| {
                (member.key.to_string(), inner(member.value.clone().into(), member.id()))
            };
            Value::Object(members.map(member).collect())
        }
    }
}

fn to_json(value: &hydrate::Value) -> Value {
    match value {
        hydrate::Value::Map(map) => {
            Value::Object(map.iter().map(|(key, member)| (key.clone(), to_json(&member.value))).collect())
        }
        hydrate::Value::List(list) => Value::Array(list.iter().map(|item| to_json(&item.value)).collect()),
        hydrate::Value::Text(text) => Value::String(text.to_string()),
        hydrate::Value::Scalar(scalar) => to_json_scalar(scalar),
    }
}

pub(in crate::docs) fn to_json_scalar(value: &ScalarValue) -> Value {
    match value {
        ScalarValue::Str(text) => Value::String(text.to_string()),
        ScalarValue::Int(integer) | ScalarValue::Timestamp(integer) => Value::from(*integer),
        ScalarValue::Uint(integer) => Value::Number((*integer).into()),
        ScalarValue::F64(float) => Number::from_f64(*float).map_or(Value::Null, Value::Number),
        ScalarValue::Counter(counter) => Value::from(i64::from(counter)),
        ScalarValue::Boolean(truth) => Value::Bool(*truth),
        // They were checked when they arrived.
        ScalarValue::Bytes(bytes) if !bytes.is_empty() => str::from_utf8(bytes).map_or(Value::Null, Value::of_stored),
        ScalarValue::Bytes(_) | ScalarValue::Unknown { .. } | ScalarValue::Null => Value::Null,
    }
}
