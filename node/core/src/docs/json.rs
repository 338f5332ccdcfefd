//! JSON documents: parsing with limits, and canonical text.
//!
//! Canonical text has no blanks, object keys in ascending byte order, exact 64-bit integers, and other numbers as the
//! shortest double that reads back equal. Of duplicate keys the last one counts.

use super::number::{self, InexactNumber};
use super::value::{self, Map, Numbers, Packed, Value};
use crate::base::memory::JsonShape;
use std::borrow::Cow;

/// Most levels of objects and lists, including the outermost object: the parser reads no more.
pub(super) const MAX_DEPTH: usize = 127;

/// A JSON object. Nested at most [`MAX_DEPTH`] levels. The members of a [large](JsonShape::is_large) one may be packed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Document(Map);

/// Text that is not a document.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// Invalid JSON. The source has line and column.
    #[error("not valid JSON: {0}")]
    Syntax(serde_json::Error),
    /// JSON, but not an object.
    #[error("a document must be a JSON object, not {0}")]
    NotAnObject(&'static str),
    /// It has a number that would come back with another value.
    #[error(transparent)]
    Number(#[from] InexactNumber),
}

impl Document {
    /// Parses a document that an application writes. Unlike [`Document::parse`], which also reads what earlier releases
    /// stored, it accepts only numbers that come back with the same value.
    ///
    /// # Errors
    /// [`JsonError`].
    pub fn parse_exact(json: &str) -> Result<Self, JsonError> {
        // Windows programs begin files with a byte order mark, and RFC 8259 (section 8.1) lets parsers skip it.
        let json = json.strip_prefix('\u{feff}').unwrap_or(json);
        let parsed = Self::parse(json);
        // The parser reports a number beyond the range of a double without its path.
        let is_out_of_range = |error: &serde_json::Error| error.to_string().starts_with("number out of range");
        if parsed.is_ok() || matches!(&parsed, Err(JsonError::Syntax(error)) if is_out_of_range(error)) {
            number::check(json)?;
        }
        parsed
    }

    /// Parses any JSON value that an application writes into a document.
    ///
    /// # Errors
    /// [`JsonError`].
    pub fn parse_value(json: &str) -> Result<Value, JsonError> {
        let value = parse(json).map_err(JsonError::Syntax)?;
        number::check(json)?;
        Ok(value)
    }

    /// Parses one JSON object.
    ///
    /// # Errors
    /// [`JsonError`], with line and column for a syntax error.
    pub fn parse(json: &str) -> Result<Self, JsonError> {
        let mut value = parse(json).map_err(JsonError::Syntax)?;
        if value.is_any_object() {
            value.open();
        }
        match value {
            Value::Object(map) => Ok(Self(map)),
            Value::Null => Err(JsonError::NotAnObject("null")),
            Value::Bool(_) => Err(JsonError::NotAnObject("a boolean")),
            Value::Number(_) => Err(JsonError::NotAnObject("a number")),
            Value::String(_) => Err(JsonError::NotAnObject("a string")),
            Value::Array(_) | Value::Packed(_) => Err(JsonError::NotAnObject("an array")),
        }
    }

    /// Parses the output of [`Document::to_json`]. That of a large document need not be rewritten.
    pub(super) fn parse_canonical(json: &str) -> Result<Self, JsonError> {
        if !may_be_large(json) {
            return Self::parse(json);
        }
        let mut value = Value::of_stored(json);
        let document =
            if let Value::Object(members) = value.open() { Self(std::mem::take(members)) } else { Self::default() };
        if document.is_large() { Ok(document) } else { Self::parse(json) }
    }

    /// Takes a parsed object.
    pub fn from_map(map: serde_json::Map<String, serde_json::Value>) -> Self {
        Self(map.into_iter().map(|(name, member)| (name, member.into())).collect())
    }

    /// The parsed object. That of a large document can take a hundred times the memory of its text.
    pub fn to_map(&self) -> serde_json::Map<String, serde_json::Value> {
        self.0.iter().map(|(name, member)| (name.clone(), member.to_parsed())).collect()
    }

    /// One member, parsed.
    pub fn get(&self, name: &str) -> Option<serde_json::Value> {
        self.0.get(name).map(Value::to_parsed)
    }

    /// The members as the engine has them.
    pub const fn members(&self) -> &Map {
        &self.0
    }

    /// Takes members as the engine has them.
    pub const fn from_members(members: Map) -> Self {
        Self(members)
    }

    pub(super) fn into_members(self) -> Map {
        self.0
    }

    /// Whether it has so many values that format 2 packs the elements of its lists.
    pub(crate) fn is_large(&self) -> bool {
        let most = JsonShape::MOST_PARSED_VALUES;
        let mut values = self.0.len();
        let mut members = self.0.values();
        while values <= most {
            let Some(member) = members.next() else { return false };
            values += member.values_up_to(most + 1);
        }
        true
    }

    /// The same document without packed values.
    pub(super) fn unpacked(&self) -> Cow<'_, Self> {
        if !self.0.values().any(Value::has_packed) {
            return Cow::Borrowed(self);
        }
        let mut unpacked = self.clone();
        unpacked.0.values_mut().for_each(Value::unpack);
        Cow::Owned(unpacked)
    }

    /// The whole document as one packed value.
    pub(super) fn packed(&self) -> Value {
        Value::Packed(Packed::new(self.to_json()))
    }

    /// Applies a merge patch (RFC 7396).
    pub fn merge(&mut self, patch: &Self) {
        merge(&mut self.0, &patch.0);
    }

    /// Canonical text.
    pub fn to_json(&self) -> String {
        let mut text = String::new();
        value::write_object(&self.0, &mut text);
        text
    }
}

/// A value takes two bytes or more.
const fn may_be_large(json: &str) -> bool {
    json.len() > 2 * JsonShape::MOST_PARSED_VALUES
}

/// Packs a large value.
fn parse(json: &str) -> Result<Value, serde_json::Error> {
    if may_be_large(json) && JsonShape::of(json.as_bytes()).is_large() {
        return Packed::canonical(json, Numbers::AsWritten).map(Value::Packed);
    }
    serde_json::from_str(json)
}

/// Applies a merge patch. The parser limits the depth of both.
pub(super) fn merge(target: &mut Map, patch: &Map) {
    for (key, change) in patch {
        if change.is_null() {
            target.remove(key);
        } else if change.is_any_object() {
            merge_object(target.entry(key.clone()).or_default(), change);
        } else {
            target.insert(key.clone(), change.clone());
        }
    }
}

fn merge_object(target: &mut Value, patch: &Value) {
    if !target.is_any_object() {
        // Only a null makes a patch differ from its result.
        if matches!(patch, Value::Packed(packed) if !packed.text().contains("null")) {
            *target = patch.clone();
            return;
        }
        *target = Value::Object(Map::new());
    }
    let is_packed = target.is_packed() || patch.is_packed();
    if let (Value::Object(members), Value::Object(changes)) = (target.open(), &*patch.opened()) {
        merge(members, changes);
    }
    // Otherwise a large patch would leave all of it parsed.
    if is_packed {
        *target = target.packed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(json: &str) -> String {
        Document::parse(json).unwrap().to_json()
    }

    #[test]
    fn merge_patch_follows_rfc_7396() {
        for (target, patch, result) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, r#"{}"#),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (r#"{"a":{"b":"c"}}"#, r#"{"a":{"b":"d","c":null}}"#, r#"{"a":{"b":"d"}}"#),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"a":1,"e":null}"#),
            (r#"{}"#, r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ] {
            let mut document = Document::parse(target).unwrap();
            document.merge(&Document::parse(patch).unwrap());
            assert_eq!(document.to_json(), result, "{target} with {patch}");
            let pack = |json| Document::parse(json).unwrap().0.into_iter().map(|(name, it)| (name, it.packed()));
            let mut packed = Document(pack(target).collect());
            packed.merge(&Document(pack(patch).collect()));
            assert_eq!(packed.to_json(), result, "packed {target} with {patch}");
        }
    }

    #[test]
    fn canonical_text_is_compact_sorted_and_exact() {
        for same in [
            r#"{"hello":"world"}"#,
            r#"{"min":-9223372036854775808}"#,
            r#"{"max":18446744073709551615}"#,
            r#"{"one":1.0}"#,
            r#"{"tiny":1e-7}"#,
            r#"{"exact":[31.245270191439438,121.48791951161945,10.716347005479783]}"#,
            r#"{}"#,
            r#"{"a":{"b":[1,{"c":null}]}}"#,
        ] {
            assert_eq!(round_trip(same), same);
        }
        assert_eq!(round_trip(r#"{ "b": 1, "a": [ true ] }"#), r#"{"a":[true],"b":1}"#);
        assert_eq!(round_trip(r#"{"k":1,"k":2}"#), r#"{"k":2}"#);
        assert_eq!(round_trip(r#"{"west":-0.0,"zero":0}"#), r#"{"west":-0.0,"zero":0}"#);
        assert_eq!(round_trip(r#"{"big":18446744073709551616}"#), r#"{"big":1.8446744073709552e+19}"#);
    }

    #[test]
    fn parse_error_names_position_or_type() {
        let error = Document::parse("{\"a\":\n tru}").unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
        assert_eq!(Document::parse("[1]").unwrap_err().to_string(), "a document must be a JSON object, not an array");
        assert!(Document::parse("").is_err());
        let deep = format!("{}1{}", "{\"a\":".repeat(200), "}".repeat(200));
        assert!(Document::parse(&deep).is_err(), "too many levels");
    }

    #[test]
    fn only_new_documents_need_exact_numbers() {
        let rounded = r#"{"wei":123456789012345678901234567890}"#;
        let error = Document::parse_exact(rounded).unwrap_err().to_string();
        assert!(error.starts_with("wei is 123456789012345678901234567890, "), "{error}");
        let stored = round_trip(rounded);
        assert_eq!(Document::parse_exact(&stored).unwrap().to_json(), stored, "it can be read, changed and put again");
        let error = Document::parse_exact(r#"{"a":[1e400]}"#).unwrap_err().to_string();
        assert!(error.starts_with("a[0] is 1e400, "), "{error}");
        assert!(matches!(Document::parse_exact(r#"{"a":1e3,}"#), Err(JsonError::Syntax(_))));
        assert_eq!(Document::parse_exact("\u{feff}{}").unwrap(), Document::default());
    }
}
