//! Finds the parts of valid JSON without parsing them.
//!
//! serde_json checks what it skips, which takes almost as long as reading it.

/// The text of each name, with its quotes, and of each value of an object. Nothing for any other value.
pub fn members(json: &str) -> impl Iterator<Item = (&str, &str)> {
    let object = if json.trim_ascii_start().starts_with('{') { json } else { "" };
    parts(object).filter_map(|member| {
        let (name, rest) = member.split_at_checked(end_of_string(member.as_bytes(), 0))?;
        Some((name, rest.trim_ascii().strip_prefix(':')?.trim_ascii()))
    })
}

/// The text of each element of a list, or of each member of an object with its name.
pub(super) fn parts(json: &str) -> impl Iterator<Item = &str> {
    let text = json.trim_ascii();
    let mut rest = text.get(1..text.len().saturating_sub(1)).unwrap_or_default();
    std::iter::from_fn(move || {
        let (part, after) = rest.split_at_checked(end_of_part(rest.as_bytes()))?;
        rest = after.strip_prefix(',').unwrap_or_default();
        Some(part.trim_ascii()).filter(|part| !part.is_empty())
    })
}

/// The bytes of `json`, with one quote in place of each string.
pub(super) fn structure(json: &str) -> impl Iterator<Item = u8> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let byte = *json.as_bytes().get(at)?;
        at = if byte == b'"' { end_of_string(json.as_bytes(), at) } else { at + 1 };
        Some(byte)
    })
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
