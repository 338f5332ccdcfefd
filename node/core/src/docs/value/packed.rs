//! An object or a list as text.

use super::Value;
use super::canonical::{self, Numbers};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Valid JSON of an object or a list. Its parts share the text.
#[derive(Debug, Clone)]
pub struct Packed {
    shared: Arc<str>,
    /// Half the size of a `Range<usize>`, so that a [`Value`] takes no more than a string does. Texts are far shorter
    /// than 4 GiB.
    range: Range<u32>,
}

impl Packed {
    /// `text` must be valid.
    pub(crate) fn new(text: impl Into<Arc<str>>) -> Self {
        let shared = text.into();
        Self { range: 0..shared.len() as u32, shared }
    }

    /// The canonical text of `json`, which must begin an object or a list.
    pub(crate) fn canonical(json: &str, numbers: Numbers) -> Result<Self, serde_json::Error> {
        canonical::rewrite(json, numbers).map(Self::new)
    }

    /// Checks the bytes that a peer has sent.
    pub(crate) fn checked(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok().filter(|text| text.starts_with(['{', '[']))?;
        // Blanks would break its comparison and its counts. Numbers may have the spelling of another release.
        let has_blanks = structure(text).any(|byte| byte.is_ascii_whitespace());
        (!has_blanks && canonical::rewrite(text, Numbers::AsWritten).is_ok()).then(|| Self::new(text))
    }

    pub(crate) fn text(&self) -> &str {
        &self.shared[self.range.start as usize..self.range.end as usize]
    }

    pub(crate) fn is_object(&self) -> bool {
        self.text().starts_with('{')
    }

    /// Parses the outermost level.
    pub(super) fn open(&self) -> Value {
        if self.is_object() {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(self.text()).unwrap_or_default();
            Value::Object(members.into_iter().map(|(name, member)| (name, self.part(member.get()))).collect())
        } else {
            let items: Vec<&RawValue> = serde_json::from_str(self.text()).unwrap_or_default();
            Value::Array(items.iter().map(|item| self.part(item.get())).collect())
        }
    }

    /// Parses all levels.
    pub(super) fn parse(&self) -> Value {
        serde_json::from_str(self.text()).unwrap_or_default()
    }

    /// The value of `text`, which is a part of this one.
    fn part(&self, text: &str) -> Value {
        if text.len() <= "[]".len() || !text.starts_with(['{', '[']) {
            return serde_json::from_str(text).unwrap_or_default();
        }
        let start = (text.as_ptr().addr() - self.shared.as_ptr().addr()) as u32;
        Value::Packed(Self { shared: Arc::clone(&self.shared), range: start..start + text.len() as u32 })
    }

    pub(super) fn children(&self) -> usize {
        if !self.is_object() {
            // Such a vector takes no memory.
            return serde_json::from_str::<Vec<IgnoredAny>>(self.text()).map_or(0, |items| items.len());
        }
        let mut level = 0;
        let mut members = 0;
        for byte in structure(self.text()) {
            match byte {
                b'{' => level += 1,
                b'}' => level -= 1,
                b':' if level == 1 => members += 1,
                _ => {}
            }
        }
        members
    }

    pub(super) fn values(&self) -> usize {
        let mut values = 0;
        let mut previous = 0;
        for byte in structure(self.text()) {
            let is_first = matches!(previous, b'[' | b'{') && !matches!(byte, b']' | b'}');
            values += usize::from(is_first || byte == b',');
            previous = byte;
        }
        values
    }

    pub(super) fn levels(&self) -> usize {
        let mut level = 0;
        let mut deepest = 0;
        for byte in structure(self.text()) {
            match byte {
                b'[' | b'{' => level += 1,
                b']' | b'}' => level -= 1,
                _ => continue,
            }
            deepest = deepest.max(level);
        }
        deepest
    }
}

/// The bytes of valid JSON, with one quote in place of each string.
fn structure(json: &str) -> impl Iterator<Item = u8> {
    let mut bytes = json.bytes();
    std::iter::from_fn(move || {
        let byte = bytes.next()?;
        if byte == b'"' {
            while bytes.find(|inner| matches!(inner, b'"' | b'\\')) == Some(b'\\') {
                bytes.next();
            }
        }
        Some(byte)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_compact_json_of_an_object_or_a_list_is_taken_from_a_peer() {
        for valid in [r#"{"a b":[1,"\" "]}"#, "[1e19]"] {
            assert_eq!(Packed::checked(valid.as_bytes()).unwrap().text(), valid);
        }
        let deep = format!("{}{}", "[".repeat(128), "]".repeat(128));
        for invalid in ["1", "[1", "[1]]", "[1, 2]", "[1e999]", r#"["\ud800"]"#, &deep] {
            assert!(Packed::checked(invalid.as_bytes()).is_none(), "{invalid}");
        }
        assert!(Packed::checked(b"[\"\xff\"]").is_none());
    }
}
