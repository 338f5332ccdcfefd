//! The flag `--element`, which names one element of a keyed list.

use crate::condition::{check_field, pointer};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Edit;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::element_edit::Change;
use peat_proto::sidecar::peat::node::v1::ElementEdit;
use serde_json::{Number, Value};

/// An element of a keyed list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    /// The JSON Pointer of the list.
    pub(crate) list: String,
    /// A string or an integer.
    pub(crate) key: Value,
}

impl Element {
    /// Parses `LIST=KEY`.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let parts = text.split_once('=').filter(|(list, key)| !list.is_empty() && !key.is_empty());
        let (list, key) = parts.ok_or("write the list, `=`, and the key of the element, as in items=rope")?;
        check_field(list)?;
        Ok(Self { list: pointer(list), key: parse_key(key)? })
    }

    pub(crate) fn to_edit(&self, change: Change) -> Edit {
        let key_json = self.key.to_string();
        ElementEdit { path: self.list.clone(), key_json, change: Some(change), ..Default::default() }.into()
    }
}

fn parse_key(text: &str) -> Result<Value, &'static str> {
    if text.starts_with('"') {
        return serde_json::from_str(text).map_err(|_| "the key begins with a quote, but is no JSON string");
    }
    // Other spellings, such as 007 and +7, are strings.
    let integer = text.parse::<i128>().ok().filter(|integer| integer.to_string() == text);
    Ok(integer.and_then(Number::from_i128).map_or_else(|| text.into(), Value::Number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_plain_spelling_of_an_integer_is_one() {
        let keys = ["17", "-17", "\"17\"", "017", "1.5", "true", "a=b", "\"\""];
        let parsed = keys.map(|key| Element::parse(&format!("order.items={key}")).unwrap().key);
        assert_eq!(Value::from(parsed), json!([17, -17, "17", "017", "1.5", "true", "a=b", ""]));
        for text in ["", "items", "items=", "=17", "items=\"17", "items[0]=17"] {
            assert!(Element::parse(text).is_err(), "{text}");
        }
    }
}
