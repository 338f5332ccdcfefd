//! An object or a list as text.

use super::Value;
use super::canonical::{self, Numbers};
use super::scan::{self, structure};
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
        if !self.is_object() {
            return Value::Array(scan::parts(self.text()).map(|item| self.part(item)).collect());
        }
        let members = scan::members(self.text());
        Value::Object(
            members.filter_map(|(name, value)| Some((serde_json::from_str(name).ok()?, self.part(value)))).collect(),
        )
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
        scan::parts(self.text()).count()
    }

    pub(super) fn values_up_to(&self, most: usize) -> usize {
        let mut values = 0;
        let mut previous = 0;
        for byte in structure(self.text()) {
            let is_first = matches!(previous, b'[' | b'{') && !matches!(byte, b']' | b'}');
            values += usize::from(is_first || byte == b',');
            if values == most {
                break;
            }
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
