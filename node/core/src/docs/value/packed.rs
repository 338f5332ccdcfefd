//! An object or a list as text.

use super::Value;
use super::canonical::{self, Numbers};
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
            return Value::Array(self.parts().map(|item| self.part(item)).collect());
        }
        let member = |text: &str| {
            let (name, value) = text.split_at_checked(end_of_string(text.as_bytes(), 0))?;
            Some((serde_json::from_str(name).ok()?, self.part(value.trim_ascii().strip_prefix(':')?.trim_ascii())))
        };
        Value::Object(self.parts().filter_map(member).collect())
    }

    /// The text of each element, or of each member with its name.
    fn parts(&self) -> impl Iterator<Item = &str> {
        let text = self.text().trim_ascii_end();
        let mut rest = text.get(1..text.len().saturating_sub(1)).unwrap_or_default();
        std::iter::from_fn(move || {
            let (part, after) = rest.split_at_checked(end_of_part(rest.as_bytes()))?;
            rest = after.strip_prefix(',').unwrap_or_default();
            Some(part.trim_ascii()).filter(|part| !part.is_empty())
        })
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
        self.parts().count()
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

/// Where the first comma of `json` stands that is outside of all brackets and strings, or its length.
fn end_of_part(json: &[u8]) -> usize {
    let mut level: usize = 0;
    let mut at = 0;
    while at < json.len() {
        if let Some(after) = json[at..].first_chunk().and_then(|block| level_after(block, level)) {
            level = after;
            at += BLOCK;
            continue;
        }
        let end = json.len().min(at + BLOCK);
        while at < end {
            match json[at] {
                b',' if level == 0 => return at,
                b'[' | b'{' => level += 1,
                b']' | b'}' => level = level.saturating_sub(1),
                b'"' => at = end_of_string(json, at) - 1,
                _ => {}
            }
            at += 1;
        }
    }
    json.len()
}

/// So many bytes are counted together, which makes coordinates several times as quick to skip.
const BLOCK: usize = 16;

/// The level after a `block` that has no string and stays inside brackets. None for any other.
fn level_after(block: &[u8; BLOCK], level: usize) -> Option<usize> {
    let mut opened = 0_u8;
    let mut closed = 0_u8;
    let mut has_string = false;
    // Without branches and overflow checks, the compiler makes vector instructions of this.
    for byte in block {
        opened = opened.wrapping_add(u8::from(matches!(byte, b'[' | b'{')));
        closed = closed.wrapping_add(u8::from(matches!(byte, b']' | b'}')));
        has_string |= *byte == b'"';
    }
    (!has_string && usize::from(closed) < level).then(|| level + usize::from(opened) - usize::from(closed))
}

/// Just behind the string that begins at `start`.
fn end_of_string(json: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while let Some(&byte) = json.get(at).filter(|byte| **byte != b'"') {
        at += if byte == b'\\' { 2 } else { 1 };
    }
    at + 1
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
