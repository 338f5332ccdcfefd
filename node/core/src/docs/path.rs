//! Flattens an object into leaves under path keys, and back.
//!
//! If two nodes create the same nested object concurrently, Automerge hides one of them completely. Leaves in one flat
//! map merge one by one. A path key is a JSON Pointer (RFC 6901): `/a/b` for `{"a":{"b":…}}`, with `~0` and `~1` for
//! `~` and `/`. Lists are leaves.
//!
//! If a path is a leaf on one node and an object on another, the object is visible and the leaf hidden.

use super::json::MAX_DEPTH;
use super::value::{Map, Value};
use std::collections::BTreeMap;
use std::collections::btree_map::Range;

/// Longest path key in bytes. Every leaf below a path repeats it.
pub(super) const MAX_PATH_BYTES: usize = 1024;

/// Begins the name of a leaf that is a share of the counter around it.
pub(super) const SHARE: &str = "peat.count:";

/// Characters of such a path in an error.
const SHOWN_CHARS: usize = 60;

/// A document with too long paths or too many values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShapeError {
    /// The keys from the root to a leaf are too long together.
    #[error("the names on the path to a value have more than {MAX_PATH_BYTES} bytes together: {0}…")]
    Path(String),
    /// The change that writes the document would be larger than other nodes accept.
    #[error("the document has too many values, or too long names, to be written at once: split it")]
    Size,
    /// A field has a name that stands for a share of a counter.
    #[error("names that begin with {SHARE} are reserved: {0}")]
    Reserved(String),
}

impl ShapeError {
    pub(super) fn too_long(path: &str) -> Self {
        Self::Path(shown(path))
    }
}

/// The beginning of a user's text, for an error.
pub(super) fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS).collect()
}

/// A name as it stands in a path.
pub(super) fn escape(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// The names in a path.
pub(super) fn names(path: &str) -> impl Iterator<Item = String> {
    path.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"))
}

/// The path of a member of the object at `parent`.
pub(super) fn member(parent: &str, name: &str) -> Result<String, ShapeError> {
    let mut path = parent.to_owned();
    push_member(&mut path, name)?;
    Ok(path)
}

fn push_member(path: &mut String, name: &str) -> Result<(), ShapeError> {
    let is_nested = !path.is_empty();
    path.push('/');
    path.push_str(&escape(name));
    if path.len() > MAX_PATH_BYTES {
        return Err(ShapeError::too_long(path));
    }
    if is_nested && name.starts_with(SHARE) { Err(ShapeError::Reserved(shown(path))) } else { Ok(()) }
}

/// Every leaf by its path: scalars, lists, and empty objects (an object with members is not a leaf).
pub(super) fn leaves(object: &Map) -> Result<BTreeMap<String, &Value>, ShapeError> {
    leaves_with(object, &|_, _| false)
}

/// [`leaves`], where an object is a leaf too if `is_whole` says so of its path and value.
pub(super) fn leaves_with<'a>(
    object: &'a Map,
    is_whole: &impl Fn(&str, &Value) -> bool,
) -> Result<BTreeMap<String, &'a Value>, ShapeError> {
    let mut found = BTreeMap::new();
    collect(object, &mut String::new(), is_whole, &mut found)?;
    Ok(found)
}

fn collect<'a>(
    object: &'a Map,
    path: &mut String,
    is_whole: &impl Fn(&str, &Value) -> bool,
    found: &mut BTreeMap<String, &'a Value>,
) -> Result<(), ShapeError> {
    for (key, value) in object {
        let length = path.len();
        push_member(path, key)?;
        match value {
            Value::Object(members) if !members.is_empty() && !is_whole(path, value) => {
                collect(members, path, is_whole, found)?;
            }
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_)
            | Value::Object(_)
            | Value::Packed(_) => {
                found.insert(path.clone(), value);
            }
        }
        path.truncate(length);
    }
    Ok(())
}

/// Checks a path key. Returns the number of objects around its leaf, including the root; none if the key is invalid.
pub(super) fn depth(key: &str) -> Option<usize> {
    let is_escape = |rest: &str| rest.starts_with(['0', '1']);
    let is_path = key.starts_with('/') && key.len() <= MAX_PATH_BYTES && key.split('~').skip(1).all(is_escape);
    is_path.then(|| key.matches('/').count()).filter(|depth| *depth <= MAX_DEPTH)
}

/// The paths of the objects around `key`, outermost first, without the root.
pub(super) fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').skip(1).map(|(end, _)| &key[..end])
}

/// The name of the field at `path`.
pub(super) fn last_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or_default().replace("~1", "/").replace("~0", "~")
}

/// The path of the counter and the rest of the name, if `key` is that of a share.
pub(super) fn share(key: &str) -> Option<(&str, &str)> {
    let (counter, name) = key.rsplit_once('/').filter(|(counter, _)| !counter.is_empty())?;
    Some((counter, name.strip_prefix(SHARE)?))
}

/// The leaves inside the object at `path`.
pub(super) fn inside<'a, T>(leaves: &'a BTreeMap<String, T>, path: &str) -> Range<'a, String, T> {
    // `0` follows `/`.
    leaves.range(format!("{path}/")..format!("{path}0"))
}

/// The leaf at `path`, and those inside the object there.
pub(super) fn subtree<'a, T>(
    leaves: &'a BTreeMap<String, T>,
    path: &str,
) -> impl Iterator<Item = (&'a String, &'a T)> + use<'a, T> {
    leaves.get_key_value(path).into_iter().chain(inside(leaves, path))
}

/// Adds a leaf to `root`. An object hides a leaf at its path. All nodes call this in ascending order of paths, so they
/// get the same result even if a peer wrote a whole object as a leaf.
pub(super) fn insert(root: &mut Map, path: &str, leaf: Value) {
    let mut segments = names(path).peekable();
    let mut object = root;
    while let Some(segment) = segments.next() {
        if segments.peek().is_none() {
            let slot = object.entry(segment).or_insert(Value::Null);
            if slot.as_object().is_none_or(Map::is_empty) {
                *slot = leaf;
            }
            return;
        }
        let slot = object.entry(segment).or_insert(Value::Null);
        if slot.as_object().is_none() {
            *slot = Value::Object(Map::new());
        }
        let Value::Object(members) = slot else { return };
        object = members;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn there_and_back(json: &str) -> String {
        let Value::Object(map) = serde_json::from_str(json).unwrap() else { unreachable!() };
        let mut root = Map::new();
        for (path, leaf) in leaves(&map).unwrap() {
            insert(&mut root, &path, leaf.clone());
        }
        Value::Object(root).to_string()
    }

    #[test]
    fn every_shape_of_object_round_trips() {
        for json in [r#"{}"#, r#"{"":{"":1}}"#, r#"{"a/b":{"~1":2,"~c":1}}"#, r#"{"a":{},"b":{"c":{"d":[{}]}}}"#] {
            assert_eq!(there_and_back(json), json);
        }
    }

    #[test]
    fn object_hides_a_leaf_at_the_same_path() {
        let mut root = Map::new();
        insert(&mut root, "/a", Value::from(1));
        insert(&mut root, "/a/b", Value::from(2));
        insert(&mut root, "/a", Value::from(3));
        assert_eq!(Value::Object(root).to_string(), r#"{"a":{"b":2}}"#);
    }

    #[test]
    fn too_long_path_is_rejected() {
        let json = format!("{{\"{}\":{{\"a\":1,\"b\":2}}}}", "k".repeat(MAX_PATH_BYTES));
        let Value::Object(map) = serde_json::from_str(&json).unwrap() else { unreachable!() };
        assert_eq!(leaves(&map), Err(ShapeError::Path(format!("/{}", "k".repeat(SHOWN_CHARS - 1)))));
    }
}
