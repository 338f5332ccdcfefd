//! A JSON value of which objects and lists may be [`Packed`]: kept as text.
//!
//! Parsed, a megabyte of small objects takes a hundred. So a large document is opened only as far as an edit needs. A
//! packed value equals the parsed one, and prints alike.

mod canonical;
mod packed;
pub mod scan;

pub(crate) use canonical::Numbers;
pub use packed::Packed;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;
use sha2::{Digest as _, Sha256};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher};

/// The members of an object, in ascending byte order of their names.
pub type Map = BTreeMap<String, Value>;

/// A JSON value.
#[expect(missing_docs, reason = "the types of JSON")]
#[derive(Clone, Default)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Self>),
    Object(Map),
    /// An object or a list that is not empty.
    Packed(Packed),
}

/// None of these look into a packed value.
impl Value {
    /// The elements, if it is a list.
    pub const fn as_array(&self) -> Option<&Vec<Self>> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(crate) const fn as_object(&self) -> Option<&Map> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(crate) fn as_i64(&self) -> Option<i64> {
        if let Self::Number(number) = self { number.as_i64() } else { None }
    }

    pub(crate) fn is_i64(&self) -> bool {
        self.as_i64().is_some()
    }

    pub(crate) const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) const fn is_array(&self) -> bool {
        matches!(self, Self::Array(_))
    }

    pub(crate) const fn is_packed(&self) -> bool {
        matches!(self, Self::Packed(_))
    }
}

impl Value {
    /// The object or list that is `json`, which must be valid. Nothing of it is parsed yet.
    pub fn of_stored(json: &str) -> Self {
        Self::Packed(Packed::new(json))
    }

    /// Whether it is an object, packed or not.
    pub(crate) fn is_any_object(&self) -> bool {
        matches!(self, Self::Object(_)) || matches!(self, Self::Packed(packed) if packed.is_object())
    }

    /// Whether it is a list, packed or not.
    pub(crate) fn is_any_list(&self) -> bool {
        self.is_array() || matches!(self, Self::Packed(packed) if !packed.is_object())
    }

    /// The number of its members or elements.
    pub(crate) fn children(&self) -> usize {
        match self {
            Self::Array(items) => items.len(),
            Self::Object(members) => members.len(),
            Self::Packed(packed) => packed.children(),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => 0,
        }
    }

    /// The number of members and elements at all levels. It may stop counting at `most`.
    pub(crate) fn values_up_to(&self, most: usize) -> usize {
        let inside = |part: &Self| 1 + part.values_up_to(most);
        match self {
            Self::Array(items) => items.iter().map(inside).sum(),
            Self::Object(members) => members.values().map(inside).sum(),
            Self::Packed(packed) => packed.values_up_to(most),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => 0,
        }
    }

    /// Levels of objects and lists. The JSON parser limits them.
    pub(crate) fn levels(&self) -> usize {
        match self {
            Self::Array(items) => 1 + items.iter().map(Self::levels).max().unwrap_or_default(),
            Self::Object(members) => 1 + members.values().map(Self::levels).max().unwrap_or_default(),
            Self::Packed(packed) => packed.levels(),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => 0,
        }
    }

    /// Whether it is packed, or anything in it is.
    pub(crate) fn has_packed(&self) -> bool {
        match self {
            Self::Array(items) => items.iter().any(Self::has_packed),
            Self::Object(members) => members.values().any(Self::has_packed),
            Self::Packed(_) => true,
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => false,
        }
    }

    /// The same value, with its outermost level parsed.
    pub fn opened(&self) -> Cow<'_, Self> {
        if let Self::Packed(packed) = self { Cow::Owned(packed.open()) } else { Cow::Borrowed(self) }
    }

    /// Parses its outermost level.
    pub(crate) fn open(&mut self) -> &mut Self {
        if let Self::Packed(packed) = self {
            *self = packed.open();
        }
        self
    }

    /// Parses all levels.
    pub(crate) fn unpack(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::unpack),
            Self::Object(members) => members.values_mut().for_each(Self::unpack),
            Self::Packed(packed) => *self = packed.parse(),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => {}
        }
    }

    /// The same value as text, if it has members or elements.
    pub(crate) fn packed(&self) -> Self {
        if self.is_packed() || self.children() == 0 { self.clone() } else { Self::Packed(Packed::new(self.to_json())) }
    }

    /// The value that these names lead to, through objects.
    pub(crate) fn find(&self, mut names: impl Iterator<Item = String>) -> Option<Self> {
        match names.next() {
            Some(name) => self.opened().as_object()?.get(&name)?.find(names),
            None => Some(self.clone()),
        }
    }

    /// Canonical text.
    pub(crate) fn to_json(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    /// The same, without a copy if it is packed.
    pub(crate) fn text(&self) -> Cow<'_, str> {
        if let Self::Packed(packed) = self { Cow::Borrowed(packed.text()) } else { Cow::Owned(self.to_json()) }
    }

    fn write(&self, text: &mut String) {
        match self {
            Self::Null => text.push_str("null"),
            Self::Bool(truth) => text.push_str(if *truth { "true" } else { "false" }),
            // Writing to a string does not fail.
            Self::Number(number) => drop(write!(text, "{number}")),
            Self::String(string) => canonical::write_string(string, text),
            Self::Array(items) => {
                text.push('[');
                for (position, item) in items.iter().enumerate() {
                    if position > 0 {
                        text.push(',');
                    }
                    item.write(text);
                }
                text.push(']');
            }
            Self::Object(members) => write_object(members, text),
            Self::Packed(packed) => text.push_str(packed.text()),
        }
    }

    /// The value as other crates use it. This parses all of it.
    pub(crate) fn to_parsed(&self) -> serde_json::Value {
        match self {
            Self::Null => serde_json::Value::Null,
            Self::Bool(truth) => (*truth).into(),
            Self::Number(number) => number.clone().into(),
            Self::String(text) => text.as_str().into(),
            Self::Array(items) => items.iter().map(Self::to_parsed).collect(),
            Self::Object(members) => members.iter().map(|(name, member)| (name, member.to_parsed())).collect(),
            Self::Packed(packed) => serde_json::from_str(packed.text()).unwrap_or_default(),
        }
    }
}

/// Appends the canonical text of an object.
pub(super) fn write_object(members: &Map, text: &mut String) {
    text.push('{');
    for (position, (name, member)) in members.iter().enumerate() {
        if position > 0 {
            text.push(',');
        }
        canonical::write_string(name, text);
        text.push(':');
        member.write(text);
    }
    text.push('}');
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(one), Self::Bool(other)) => one == other,
            (Self::Number(one), Self::Number(other)) => one == other,
            (Self::String(one), Self::String(other)) => one == other,
            (Self::Array(one), Self::Array(other)) => one == other,
            (Self::Object(one), Self::Object(other)) => one == other,
            (Self::Packed(packed), other @ (Self::Packed(_) | Self::Array(_) | Self::Object(_)))
            | (other @ (Self::Array(_) | Self::Object(_)), Self::Packed(packed)) => packed.text() == other.text(),
            _ => false,
        }
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Null => {}
            Self::Bool(truth) => truth.hash(state),
            Self::Number(number) => number.hash(state),
            Self::String(text) => text.hash(state),
            Self::Array(_) | Self::Object(_) | Self::Packed(_) => match self.text() {
                // Parsed, this number equals 0.0.
                text if text.contains("-0.0") => text.replace("-0.0", "0.0").hash(state),
                text => text.hash(state),
            },
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

/// The actor of a snapshot is a hash of this. So it prints as in earlier releases, and shows what is packed.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("Null"),
            Self::Bool(truth) => write!(f, "Bool({truth})"),
            Self::Number(number) => write!(f, "Number({number})"),
            Self::String(text) => write!(f, "String({text:?})"),
            Self::Array(items) => write!(f, "Array {items:?}"),
            Self::Object(members) => write!(f, "Object {members:?}"),
            Self::Packed(packed) => write!(f, "Packed({})", packed.text()),
        }
    }
}

impl From<serde_json::Value> for Value {
    fn from(value: serde_json::Value) -> Self {
        match value {
            serde_json::Value::Null => Self::Null,
            serde_json::Value::Bool(truth) => Self::Bool(truth),
            serde_json::Value::Number(number) => Self::Number(number),
            serde_json::Value::String(text) => Self::String(text),
            serde_json::Value::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            serde_json::Value::Object(members) => {
                Self::Object(members.into_iter().map(|(name, member)| (name, member.into())).collect())
            }
        }
    }
}

impl From<i64> for Value {
    fn from(integer: i64) -> Self {
        Self::Number(integer.into())
    }
}

impl From<Vec<Self>> for Value {
    fn from(items: Vec<Self>) -> Self {
        Self::Array(items)
    }
}

impl From<Map> for Value {
    fn from(members: Map) -> Self {
        Self::Object(members)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(Parser)
    }
}

struct Parser;

impl<'de> Visitor<'de> for Parser {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Bool(truth))
    }

    fn visit_i64<E>(self, integer: i64) -> Result<Value, E> {
        Ok(integer.into())
    }

    fn visit_u64<E>(self, integer: u64) -> Result<Value, E> {
        Ok(Value::Number(integer.into()))
    }

    fn visit_f64<E>(self, double: f64) -> Result<Value, E> {
        Ok(Number::from_f64(double).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((name, member)) = input.next_entry()? {
            members.insert(name, member);
        }
        Ok(Value::Object(members))
    }
}

/// Whether the places of a list mean something: it has a null, or only numbers, booleans and such lists. Examples are a
/// position, a polygon and a row of ticks.
pub(super) fn is_positional(items: &[Value]) -> bool {
    items.iter().any(Value::is_null) || (!items.is_empty() && items.iter().all(is_known_by_place))
}

/// Whether `item` is a number, a boolean or a positional list. Only its place says what such an element means.
fn is_known_by_place(item: &Value) -> bool {
    match item {
        Value::Number(_) | Value::Bool(_) => true,
        Value::Null | Value::String(_) | Value::Object(_) => false,
        Value::Array(_) | Value::Packed(_) => {
            item.is_any_list() && item.opened().as_array().is_some_and(|items| is_positional(items))
        }
    }
}

/// A hash by which an element of a list is known.
pub(super) fn digest(value: &Value) -> u64 {
    Sha256::digest(value.text().as_bytes()).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::hash::{BuildHasher as _, RandomState};

    /// JSON text with blanks, and with members in any order and twice.
    fn any_json() -> impl Strategy<Value = String> {
        let plain = prop_oneof![
            prop::sample::select(&["null", "true", "0", "-0", "1.0", "1e3", "-1.5E-7", "18446744073709551616"][..])
                .prop_map(str::to_owned),
            Just("[[[10.12345,59.12345],[10.12346,59.12346]],[[10.1234567890123,59.1234567890123]]]".to_owned()),
            prop::sample::select(&[r#""""#, r#""a,]}""#, r#""\"\\""#, r#""\u00e9\n\/""#][..]).prop_map(str::to_owned),
        ];
        plain.prop_recursive(4, 40, 4, |inner| {
            let name = prop::sample::select(&["", "a", "b", r"\u0061", r#"\""#, "é", "#"][..]);
            let member = (name, inner.clone()).prop_map(|(name, member)| format!(r#""{name}" : {member}"#));
            prop_oneof![
                prop::collection::vec(inner, 0..4).prop_map(|items| format!("[ {} ]", items.join(" ,"))),
                prop::collection::vec(member, 0..4).prop_map(|members| format!("{{ {} }}", members.join(", "))),
            ]
        })
    }

    fn opened_level_by_level(value: &Value) -> serde_json::Value {
        match &*value.opened() {
            Value::Array(items) => items.iter().map(opened_level_by_level).collect(),
            Value::Object(members) => members.iter().map(|(name, it)| (name, opened_level_by_level(it))).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => value.to_parsed(),
        }
    }

    proptest! {
        #[test]
        fn packed_value_is_the_parsed_one(json in any_json()) {
            let json = format!("[{json}]");
            let reference: serde_json::Value = serde_json::from_str(&json).unwrap();
            let parsed: Value = serde_json::from_str(&json).unwrap();
            let packed = Value::Packed(Packed::canonical(&json, Numbers::AsWritten).unwrap());
            prop_assert_eq!(format!("{parsed:?}"), format!("{reference:?}"));
            for text in [&json, &packed.to_json()] {
                prop_assert_eq!(opened_level_by_level(&Value::of_stored(text)), reference.clone());
            }
            let hasher = RandomState::new();
            let mut unpacked = packed.clone();
            unpacked.unpack();
            for form in [&parsed, &packed, &*packed.opened(), &unpacked, &parsed.packed()] {
                prop_assert_eq!(form.to_json(), reference.to_string());
                prop_assert_eq!(form, &parsed);
                prop_assert_eq!(form.to_parsed(), reference.clone());
                prop_assert_eq!(hasher.hash_one(form), hasher.hash_one(&parsed));
                prop_assert_eq!((form.children(), form.levels()), (1, parsed.levels()));
                prop_assert_eq!(form.values_up_to(usize::MAX), parsed.values_up_to(usize::MAX));
            }
        }
    }
}
