//! Writes the difference between two states of a leaf in as few operations as possible.

use super::leaves::{self, Leaf};
use crate::docs::list_diff;
use crate::docs::rules::Rule;
use crate::docs::value::{Value, is_positional};
use automerge::transaction::Transactable;
use automerge::{Automerge, AutomergeError, ObjId, ObjType, ROOT, ScalarValue};

/// Marker in place of a removed leaf, so that a removal has a timestamp and competes with concurrent writes. Other byte
/// strings are packed values, which are never empty.
pub(super) const REMOVED: ScalarValue = ScalarValue::Bytes(Vec::new());

/// For each insertion, Automerge reads all deleted elements that follow it. So this many are deleted only afterwards.
const LONG_RUN: usize = 512;

/// Tells apart values that are equal but have other operations: which elements are packed, or whether all of it is. Empty
/// for a value of format 1.
pub(in crate::docs) fn packing(value: Option<&Value>) -> String {
    match value {
        Some(Value::Packed(_)) => " packed".to_owned(),
        Some(Value::Array(items)) if items.iter().any(Value::is_packed) => {
            items.iter().map(|item| if item.is_packed() { '+' } else { '-' }).collect()
        }
        _ => String::new(),
    }
}

/// Whether it is a list whose elements merge one by one.
pub(super) fn merges_by_element(value: Option<&Value>, rule: Option<&Rule>) -> bool {
    let Some(Value::Array(items)) = value else { return false };
    rule == Some(&Rule::Set) || (rule != Some(&Rule::Whole) && !is_positional(items))
}

/// An edit of the list that readers see, which merges with concurrent edits of that list.
pub(super) struct ListEdit<'a> {
    list: ObjId,
    old: &'a [Value],
    new: &'a [Value],
}

impl<'a> ListEdit<'a> {
    /// None unless both the `current` leaf `key` and the `wanted` one are lists.
    pub(super) fn of(doc: &Automerge, key: &str, current: Option<&'a Leaf>, wanted: Option<&'a Value>) -> Option<Self> {
        let old = current?.shown()?.as_array()?;
        let new = wanted?.as_array()?;
        Some(Self { list: leaves::visible_write(doc, key, None)?, old, new })
    }

    /// Whether it changes nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.old == self.new
    }

    /// Whether releases up to `753cf511` make other operations for it.
    pub(super) fn needs_long_diff(&self) -> bool {
        list_diff::needs_long_diff(self.old, self.new)
    }

    /// Whether it keeps the length of a [positional](is_positional) list, which is then one value.
    pub(super) fn replaces_numbers(&self) -> bool {
        self.old.len() == self.new.len() && is_positional(self.new)
    }

    pub(super) fn write<T: Transactable>(&self, edit: &mut T) -> Result<(), AutomergeError> {
        edit_list(edit, &self.list, self.old, self.new, LONG_RUN)
    }
}

/// Changes the leaf `key` from `current` to `wanted`. No value means that the leaf is removed.
///
/// Rebased changes are made by this function, and every release must make the same operations for them.
pub(in crate::docs) fn write_leaf<T: Transactable>(
    edit: &mut T,
    key: &str,
    current: Option<&Leaf>,
    wanted: Option<&Value>,
) -> Result<(), AutomergeError> {
    let is_contested = current.is_some_and(|leaf| leaf.contested);
    match (current.map(|leaf| leaf.value.as_ref()), wanted) {
        (Some(old), new) if old == new => Ok(()),
        (Some(Some(Value::Array(old))), Some(Value::Array(new))) if !is_contested => match edit.get(ROOT, key)? {
            Some((_, list)) => edit_list(edit, &list, old, new, usize::MAX),
            None => Ok(()),
        },
        (_, new) => replace_leaf(edit, key, current, new),
    }
}

/// Replaces the `current` leaf `key`, also if both it and `wanted` are lists.
pub(super) fn replace_leaf<T: Transactable>(
    edit: &mut T,
    key: &str,
    current: Option<&Leaf>,
    wanted: Option<&Value>,
) -> Result<(), AutomergeError> {
    if current.is_some_and(|leaf| leaf.contested) {
        rewrite_leaf(edit, key, wanted)
    } else {
        put_leaf(edit, key, wanted)
    }
}

/// Writes the leaf `key` even if its value stays the same. Automerge would then write nothing, or only delete
/// conflicting values, and the leaf would keep the timestamp of an earlier write.
pub(in crate::docs) fn rewrite_leaf<T: Transactable>(
    edit: &mut T,
    key: &str,
    wanted: Option<&Value>,
) -> Result<(), AutomergeError> {
    if edit.get(ROOT, key)?.is_some() {
        edit.delete(ROOT, key)?;
    }
    put_leaf(edit, key, wanted)
}

/// Deletes and inserts only what differs. Common elements stay untouched, so that others can edit them concurrently.
/// A run of more than `long_run` elements is deleted after its replacement is inserted.
fn edit_list<T: Transactable>(
    edit: &mut T,
    list: &automerge::ObjId,
    old: &[Value],
    new: &[Value],
    long_run: usize,
) -> Result<(), AutomergeError> {
    let mut old_at = 0;
    let mut new_at = 0;
    let ends = (old.len(), new.len());
    for (old_common, new_common) in list_diff::common_elements(old, new).into_iter().chain([ends]) {
        let deleted = old_common - old_at;
        let deleted_first = if deleted > long_run { 0 } else { deleted };
        for _ in 0..deleted_first {
            edit.delete(list, new_at)?;
        }
        insert_run(edit, list, new_at, &new[new_at..new_common])?;
        for _ in deleted_first..deleted {
            edit.delete(list, new_common)?;
        }
        old_at = old_common + 1;
        new_at = new_common + 1;
    }
    Ok(())
}

/// Inserts neighbouring values that are one operation each together, because each insertion may
/// [copy](crate::docs::value_column) the deleted values that follow it. The operations are the same.
fn insert_run<T: Transactable>(
    edit: &mut T,
    list: &automerge::ObjId,
    mut index: usize,
    values: &[Value],
) -> Result<(), AutomergeError> {
    let is_scalar = |value: &Value| object_type(value).is_none();
    for run in values.chunk_by(|left, right| is_scalar(left) && is_scalar(right)) {
        match run {
            [value] => insert(edit, list, index, value)?,
            _ => edit.splice(list, index, 0, run.iter().map(scalar))?,
        }
        index += run.len();
    }
    Ok(())
}

fn insert<T: Transactable>(
    edit: &mut T,
    list: &automerge::ObjId,
    index: usize,
    value: &Value,
) -> Result<(), AutomergeError> {
    match object_type(value) {
        None => edit.insert(list, index, scalar(value)),
        Some(kind) => {
            let object = edit.insert_object(list, index, kind)?;
            fill(edit, &object, value)
        }
    }
}

fn put_leaf<T: Transactable>(edit: &mut T, key: &str, wanted: Option<&Value>) -> Result<(), AutomergeError> {
    let Some(value) = wanted else { return edit.put(ROOT, key, REMOVED) };
    match object_type(value) {
        None => edit.put(ROOT, key, scalar(value)),
        Some(kind) => {
            let object = edit.put_object(ROOT, key, kind)?;
            fill(edit, &object, value)
        }
    }
}

/// Writes the members of a new object. The JSON parser limits the depth.
fn fill<T: Transactable>(edit: &mut T, object: &automerge::ObjId, value: &Value) -> Result<(), AutomergeError> {
    match value {
        // One by one, which keeps the buffers of the values small.
        Value::Array(items) => items.iter().enumerate().try_for_each(|(index, item)| insert(edit, object, index, item)),
        Value::Object(members) => {
            for (key, member) in members {
                match object_type(member) {
                    None => edit.put(object, key.as_str(), scalar(member))?,
                    Some(kind) => {
                        let inner = edit.put_object(object, key.as_str(), kind)?;
                        fill(edit, &inner, member)?;
                    }
                }
            }
            Ok(())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => Ok(()),
    }
}

pub(in crate::docs) const fn object_type(value: &Value) -> Option<ObjType> {
    match value {
        Value::Array(_) => Some(ObjType::List),
        Value::Object(_) => Some(ObjType::Map),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => None,
    }
}

pub(in crate::docs) fn scalar(value: &Value) -> ScalarValue {
    match value {
        Value::Bool(truth) => ScalarValue::Boolean(*truth),
        Value::String(text) => ScalarValue::Str(text.as_str().into()),
        Value::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(integer), _) => ScalarValue::Int(integer),
            (None, Some(integer)) => ScalarValue::Uint(integer),
            (None, None) => number.as_f64().map_or(ScalarValue::Null, ScalarValue::F64),
        },
        Value::Packed(packed) => ScalarValue::Bytes(packed.text().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => ScalarValue::Null,
    }
}
