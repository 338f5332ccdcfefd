//! Texts of the page, which may come from sites and other users.

use serde::Serialize;

use crate::redacted;

/// Longer texts are cut, so that no site can flood the page.
pub(super) const MAX_CHARACTERS: usize = 1_000;

/// A text without secrets and control characters, and of bounded length.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Text(String);

impl Text {
    pub(super) fn new(text: &str) -> Self {
        // Most texts are single words, and a large fleet has tens of thousands.
        if text.len() <= MAX_CHARACTERS && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':') {
            return Self(text.to_owned());
        }
        let redacted = redacted::urls(&redacted::text(text));
        let mut characters = redacted.chars().map(harmless);
        let mut kept: String = characters.by_ref().take(MAX_CHARACTERS).collect();
        if characters.next().is_some() {
            kept.push('…');
        }
        Self(kept)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

fn harmless(character: char) -> char {
    match character {
        // These would reverse the text that follows them.
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => char::REPLACEMENT_CHARACTER,
        _ if character.is_control() => ' ',
        _ => character,
    }
}

/// A number with commas between its thousands, as the scripts write theirs.
pub(super) fn number(count: usize) -> String {
    match count {
        ..1_000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1_000), count % 1_000),
    }
}
