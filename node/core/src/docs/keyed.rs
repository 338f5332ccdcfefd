//! Keyed lists: lists whose elements are known by a field, and are stored as leaves. See ADR 60.
//!
//! | leaf | value |
//! |---|---|
//! | `/items/~l` | the [`Header`] |
//! | `/items/~k17/p` | the [position](positions) of the element with the key 17 |
//! | `/items/~k17/v`, or the leaves inside it | the element |
//!
//! No name in a JSON Pointer begins with `~l` or `~k`, so no field can be mistaken for these. Readers need no rule.

pub(super) mod positions;

use super::path;
use super::rules::{MAX_KEY_BYTES, RuleError};
use super::spelling;
use super::value::{Packed, Value, digest};
use crate::base::timestamp::Timestamp;
use std::collections::{BTreeMap, HashMap, HashSet};

const HEADER: &str = "/~l";
const ELEMENT: &str = "/~k";
pub(super) const POSITION: &str = "/p";
pub(super) const CONTENT: &str = "/v";

/// Most removals of the plain list that a header records.
const MAX_REMOVED: usize = 4096;

/// What a keyed list says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// The JSON Pointer of the key in each element.
    pub(super) key: String,
    /// The last write of the plain list from which it was made. Each field of that list has the time of its element.
    pub(super) converted: Timestamp,
    /// Removals from the plain list up to this time may be missing in `removed`.
    pub(super) forgotten: Timestamp,
    /// When values were removed from the plain list, by their digests. A node that has not converted it may bring them.
    pub(super) removed: BTreeMap<u64, Timestamp>,
}

impl Header {
    /// It is packed, which marks its history as one of format 2.
    pub(super) fn encode(&self) -> Value {
        let mut removed = Vec::from_iter(self.removed.iter().map(|(digest, time)| (*time, *digest)));
        removed.sort_unstable_by(|a, b| b.cmp(a));
        let forgotten = removed.get(MAX_REMOVED).map_or(self.forgotten, |(time, _)| self.forgotten.max(*time));
        let mut fields = vec![self.key.as_str().into(), self.converted.0.into(), forgotten.0.into()];
        fields.extend(removed.iter().take(MAX_REMOVED).flat_map(|(time, digest)| [time.0.into(), (*digest).into()]));
        Value::Packed(Packed::new(serde_json::Value::Array(fields).to_string()))
    }

    pub(super) fn decode(value: &Value) -> Option<Self> {
        let fields = value.to_parsed();
        let [key, converted, forgotten, removed @ ..] = fields.as_array()?.as_slice() else { return None };
        let time = |field: &serde_json::Value| field.as_u64().map(Timestamp);
        let removed = removed.chunks_exact(2).map(|pair| Some((pair[1].as_u64()?, time(&pair[0])?)));
        Some(Self {
            key: key.as_str()?.to_owned(),
            converted: time(converted)?,
            forgotten: time(forgotten)?,
            removed: removed.collect::<Option<_>>()?,
        })
    }
}

/// The leaf with the header of the list at `list`.
pub(super) fn header_key(list: &str) -> String {
    format!("{list}{HEADER}")
}

/// The path of the element with this `key`.
pub(super) fn element_path(list: &str, key: &str) -> String {
    format!("{list}{ELEMENT}{}", path::escape(key))
}

/// What a leaf is to a keyed list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Header,
    /// The path of an element, and what follows that.
    Element {
        element: &'a str,
        rest: &'a str,
    },
}

/// The path of the keyed list to which `key` belongs, if there is one.
pub(super) fn split(key: &str) -> Option<(&str, Part<'_>)> {
    if !key.contains('~') {
        return None;
    }
    let Some(start) = key.find(ELEMENT) else { return Some((key.strip_suffix(HEADER)?, Part::Header)) };
    let end = key[start + 1..].find('/').map_or(key.len(), |length| start + 1 + length);
    Some((&key[..start], Part::Element { element: &key[..end], rest: &key[end..] }))
}

/// Whether `key` is the position of the element at `path`.
pub(super) fn is_position_of(key: &str, path: &str) -> bool {
    matches!(split(key), Some((_, Part::Element { element, rest: POSITION })) if element == path)
}

/// [`path::depth`] for any leaf of a history, also those of keyed lists and a document that is packed whole.
pub(super) fn stored_depth(key: &str) -> Option<usize> {
    match split(key) {
        None if key.is_empty() => Some(0),
        None => path::depth(key),
        Some((list, Part::Header)) => path::depth(list),
        Some((list, Part::Element { rest: POSITION, .. })) if key.len() <= path::MAX_PATH_BYTES => path::depth(list),
        Some((list, Part::Element { rest, .. })) if key.len() <= path::MAX_PATH_BYTES => {
            let field = rest.strip_prefix(CONTENT).filter(|field| field.is_empty() || field.starts_with('/'))?;
            path::depth(list)?;
            path::depth(&format!("{list}/0{field}"))
        }
        Some(_) => None,
    }
}

/// A key as JSON. None unless it is a string or an integer.
pub(super) fn key_text(key: &Value) -> Option<String> {
    match key {
        Value::String(_) => Some(key.to_json()),
        Value::Number(number) => Some(spelling::digits(number)).filter(|digits| !digits.contains('.')),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) | Value::Packed(_) => None,
    }
}

/// The key of an element, which `pointer` names.
pub(super) fn key_of(element: &Value, pointer: &str) -> Option<String> {
    key_text(&element.find(path::names(pointer))?)
}

/// The names of `items` in the paths of their leaves. That is their key. An element from before the rule may have no
/// usable key, and is known by its value instead, as in a plain list.
pub(super) fn names(items: &[Value], pointer: &str) -> Vec<String> {
    let mut counts: HashMap<u64, usize> = HashMap::new();
    items.iter().map(|item| element_name(item, pointer, &mut counts)).collect()
}

/// The name of one element. `counts` numbers the elements without a usable key that have the same value.
fn element_name(item: &Value, pointer: &str, counts: &mut HashMap<u64, usize>) -> String {
    match key_of(item, pointer) {
        Some(key) if is_short(&key) => key,
        Some(_) | None => {
            let digest = digest(item);
            let count = counts.entry(digest).or_default();
            *count += 1;
            format!("#{digest:x}-{count}")
        }
    }
}

fn is_short(key: &str) -> bool {
    key.len() <= MAX_KEY_BYTES + r#""""#.len()
}

/// The [`names`] of the `items` of the list at `list`.
///
/// # Errors
/// [`RuleError`] for the first element whose key is repeated.
pub(super) fn unique_names(list: &str, items: &[Value], pointer: &str) -> Result<Vec<String>, RuleError> {
    let names = names(items, pointer);
    let mut seen = HashSet::new();
    match names.iter().position(|name| !seen.insert(name)) {
        Some(place) => {
            Err(RuleError::RepeatedKey { element: format!("{list}/{place}"), key: path::shown(&names[place]) })
        }
        None => Ok(names),
    }
}

/// # Errors
/// [`RuleError`] for the first of the `items` of the list at `list` whose key is missing or too long.
pub(super) fn require_keys(list: &str, items: &[Value], pointer: &str) -> Result<(), RuleError> {
    for (place, item) in items.iter().enumerate() {
        let element = || format!("{list}/{place}");
        match key_of(item, pointer) {
            Some(key) if is_short(&key) => {}
            Some(_) => return Err(RuleError::LongKey { element: element(), pointer: pointer.to_owned() }),
            None => return Err(RuleError::NoKey { element: element(), pointer: pointer.to_owned() }),
        }
    }
    Ok(())
}

/// The live leaves of one keyed list.
#[derive(Default)]
pub(super) struct Assembly {
    pub(super) has_header: bool,
    /// By their paths.
    elements: BTreeMap<String, Element>,
}

#[derive(Default)]
struct Element {
    position: Option<f64>,
    /// Has the element as its only member.
    holder: super::value::Map,
}

impl Assembly {
    /// Call this in ascending order of paths.
    pub(super) fn add(&mut self, part: Part<'_>, value: Value) {
        let Part::Element { element, rest } = part else {
            self.has_header = true;
            return;
        };
        let element = match self.elements.get_mut(element) {
            Some(known) => known,
            None => self.elements.entry(element.to_owned()).or_default(),
        };
        if rest == POSITION {
            element.position = positions::decode(&value);
        } else {
            path::insert(&mut element.holder, rest, value);
        }
    }

    /// The paths and values of the elements in their order. Keys break ties, as between concurrent appends.
    pub(super) fn finish(self) -> Vec<(String, Value)> {
        let mut elements = Vec::from_iter(self.elements);
        let position = |element: &Element| element.position.unwrap_or(f64::INFINITY);
        elements.sort_by(|(_, one), (_, other)| position(one).total_cmp(&position(other)));
        elements.into_iter().filter_map(|(path, mut element)| Some((path, element.holder.pop_first()?.1))).collect()
    }
}

/// The paths and values of the elements of the keyed list at `list`, in their order.
pub(super) fn elements(leaves: &BTreeMap<String, Option<Value>>, list: &str) -> Vec<(String, Value)> {
    let mut assembly = Assembly::default();
    for (key, value) in path::inside(leaves, list) {
        if let (Some((_, part)), Some(value)) = (split(key), value) {
            assembly.add(part, value.clone());
        }
    }
    assembly.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_header_is_read_and_written_alike() {
        let stored = Value::Packed(Packed::new(r#"["/sku",9,2,5,18446744073709551615,4,7]"#));
        let header = Header::decode(&stored).unwrap();
        assert_eq!((header.key.as_str(), header.removed[&7]), ("/sku", Timestamp(4)));
        assert_eq!(header.encode(), stored);
    }

    #[test]
    fn leaves_are_as_deep_as_the_values_that_they_stand_for() {
        let element = element_path("/a/items", r#""x/~k""#);
        assert_eq!(
            split(&format!("{element}/v/n")),
            Some(("/a/items", Part::Element { element: &element, rest: "/v/n" }))
        );
        let depths =
            ["/v", "/v/n", "/p", "/x", "/vx", "/v/~k1/v", ""].map(|rest| stored_depth(&format!("{element}{rest}")));
        assert_eq!(depths, [Some(3), Some(4), Some(2), None, None, None, None]);
        assert_eq!(["", "/a/~l", "/~l", "/~k1/v", "/a/~0k"].map(stored_depth), [Some(0), Some(1), None, None, Some(2)]);
    }
}
