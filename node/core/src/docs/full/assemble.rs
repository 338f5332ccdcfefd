//! Turns leaves into the document that readers see.

use super::counter;
use super::leaves::{Leaf, Leaves};
use crate::docs::keyed::{self, Assembly};
use crate::docs::value::{Map, Value};
use crate::docs::{Document, path};
use std::collections::BTreeMap;

/// The object that readers see of these leaves.
pub(super) fn to_document(mut leaves: Leaves) -> Document {
    for (path, counter) in counter::find(&leaves) {
        leaves.insert(path, Leaf { value: Some(counter.total().into()), contested: false });
    }
    let mut root = Map::new();
    let mut packed_whole = None;
    let mut keyed_lists: BTreeMap<String, Assembly> = BTreeMap::new();
    for (key, leaf) in leaves {
        let Some(value) = leaf.value.filter(|value| !value.is_i64() || path::share(&key).is_none()) else { continue };
        match keyed::split(&key) {
            Some((list, part)) => keyed_lists.entry(list.to_owned()).or_default().add(part, value),
            None if key.is_empty() => packed_whole = Some(value),
            None => path::insert(&mut root, &key, value),
        }
    }
    for (list, assembly) in keyed_lists.into_iter().filter(|(_, assembly)| assembly.has_header) {
        let items: Vec<Value> = assembly.finish().into_iter().map(|(_, item)| item).collect();
        path::insert(&mut root, &list, items.into());
    }
    // As everywhere, an object hides a leaf at its path.
    match packed_whole.as_mut().map(Value::open) {
        Some(Value::Object(members)) if root.is_empty() => Document::from_members(std::mem::take(members)),
        Some(_) | None => Document::from_members(root),
    }
}

/// What readers see at `path`.
pub(super) fn stored_value(leaves: &Leaves, path: &str) -> Option<Value> {
    value_at(path::subtree(leaves, path).map(|(key, leaf)| (key, leaf.shown())), path)
}

/// The same for the `leaves` at and inside `path`.
pub(in crate::docs) fn value_at<'a>(
    leaves: impl Iterator<Item = (&'a String, Option<&'a Value>)>,
    path: &str,
) -> Option<Value> {
    let leaf = |(key, value): (&String, Option<&Value>)| {
        (format!("/it{}", &key[path.len()..]), Leaf { value: value.cloned(), contested: false })
    };
    to_document(leaves.map(leaf).collect()).into_members().remove("it")
}
