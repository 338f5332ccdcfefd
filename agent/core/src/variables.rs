//! The variables of a compose project, as far as they are needed before compose runs: for paths, names and limits.
//!
//! Compose itself replaces the variables that containers get.

use std::collections::{BTreeMap, BTreeSet};

/// Longest result of an interpolation that is completed. No path or name is longer.
const MAX_TEXT: usize = 4096;

/// Most bytes of all values of a `.env` file. Each line can double an earlier value.
const MAX_TOTAL: usize = 4 << 20;

/// Deepest nesting of defaults, as in `${A:-${B}}`.
const MAX_NESTING: usize = 16;

/// Values by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variables(pub BTreeMap<String, String>);

impl Variables {
    /// Adds the variables of a `.env` file. Those that are set already keep their values.
    #[must_use]
    pub fn with_file(mut self, file: &[u8]) -> Self {
        let given = self.0.clone();
        let file = String::from_utf8_lossy(file).replace("\r\n", "\n");
        let mut rest = file.trim_start_matches('\u{feff}');
        let mut total = 0;
        while !rest.is_empty() && total < MAX_TOTAL {
            let (line, next) = rest.split_once('\n').unwrap_or((rest, ""));
            let is_comment = line.trim_start().starts_with('#');
            let separator = if is_comment { None } else { line.find(['=', ':']) };
            let Some(at) = separator else {
                rest = next;
                continue;
            };
            let name = line[..at].split_whitespace().last().unwrap_or_default();
            let value;
            (value, rest) = self.value(rest[at + 1..].trim_start_matches([' ', '\t']));
            total += value.len();
            if !given.contains_key(name) {
                self.0.insert(name.to_owned(), value);
            }
        }
        self
    }

    /// The value at the start of a text from a `.env` file, and the text after it.
    fn value<'a>(&self, text: &'a str) -> (String, &'a str) {
        let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
            let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
            return (self.replace(line.split(" #").next().unwrap_or_default().trim_end()), rest);
        };
        let mut is_escaped = false;
        let end = text[1..].find(|c| {
            !std::mem::replace(&mut is_escaped, false) && {
                is_escaped = c == '\\';
                c == quote
            }
        });
        let (inner, rest) = end.map_or((&text[1..], ""), |end| (&text[1..=end], &text[end + 2..]));
        let inner = inner.replace(&format!("\\{quote}"), &quote.to_string());
        (if quote == '"' { self.replace(&inner.replace("\\$", "$$").replace("\\n", "\n")) } else { inner }, rest)
    }

    /// Replaces `$NAME`, `${NAME}`, `${NAME:-DEFAULT}` and their relatives.
    pub fn replace(&self, text: &str) -> String {
        self.interpolate(text, &mut BTreeSet::new(), 0)
    }

    /// The variables that a text needs and that are not set.
    pub fn missing(&self, text: &str) -> BTreeSet<String> {
        let mut missing = BTreeSet::new();
        self.interpolate(text, &mut missing, 0);
        missing
    }

    fn interpolate(&self, mut text: &str, missing: &mut BTreeSet<String>, nesting: usize) -> String {
        let mut result = String::new();
        while nesting < MAX_NESTING
            && result.len() < MAX_TEXT
            && let Some((before, after)) = text.split_once('$')
        {
            result += before;
            let Some((expression, rest)) = expression(after) else { break };
            let (name, operation) = expression.split_at(name_length(expression));
            if name.is_empty() {
                result.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
            let value = self.0.get(name).filter(|value| !(value.is_empty() && operation.starts_with(':')));
            match (operation.strip_prefix(':').unwrap_or(operation).split_at_checked(1), value) {
                (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => {
                    result += &self.interpolate(other, missing, nesting + 1)
                }
                (Some(("+", _)), None) => {}
                (_, Some(value)) => result += &value[..value.floor_char_boundary(MAX_TEXT)],
                (_, None) => _ = missing.insert(name.to_owned()),
            }
            text = rest;
        }
        result + text
    }
}

/// Splits the text after a `$` into the expression and the rest. Returns `None` if a brace is not closed.
fn expression(text: &str) -> Option<(&str, &str)> {
    let Some(inner) = text.strip_prefix('{') else { return Some(text.split_at(name_length(text))) };
    let mut open = 1;
    let end = inner.find(|c| {
        open += i32::from(c == '{') - i32::from(c == '}');
        open == 0
    })?;
    Some((&inner[..end], &inner[end + 1..]))
}

fn name_length(text: &str) -> usize {
    let is_name = !text.starts_with(|c: char| c.is_ascii_digit());
    text.find(|c: char| !(is_name && (c.is_ascii_alphanumeric() || c == '_'))).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_replaced_as_by_compose() {
        let variables = Variables::default().with_file(b"A=a\nEMPTY=");
        for (text, expected) in [
            ("$A/${A}x", "a/ax"),
            ("$$A $ $1", "$A $ $1"),
            ("${EMPTY:-b} ${EMPTY-b}.", "b ."),
            ("${NONE-${NONE:-$A}}", "a"),
            ("${A:+b}${EMPTY:+c}${EMPTY+d}${NONE+e}", "bd"),
            ("${A:?needed}", "a"),
        ] {
            assert_eq!((variables.replace(text).as_str(), variables.missing(text).len()), (expected, 0), "{text}");
        }
        assert_eq!(Vec::from_iter(variables.missing("$B ${C:?} ${D:-$E}")), ["B", "C", "E"]);
    }

    #[test]
    fn files_are_read_as_by_compose() {
        let file = "\u{feff}# A=no\r\nexport A = 1 # one\r\n\r\nB='$A\nC=x'\nC=\"$A \\\"b\\\"\" # c\nD: a#b\nGIVEN=file\nE=$GIVEN";
        let read = Variables([("GIVEN".into(), "manifest".into())].into()).with_file(file.as_bytes());
        assert_eq!(Vec::from_iter(read.0.values()), ["1", "$A\nC=x", "1 \"b\"", "a#b", "manifest", "manifest"]);
    }

    #[test]
    fn values_cannot_multiply() {
        let doubling = Variables::default().with_file(format!("A=x\n{}", "A=$A$A\n".repeat(100_000)).as_bytes());
        assert!(doubling.0["A"].len() < 3 * MAX_TEXT);
        assert!(doubling.replace(&("${B:-".repeat(100_000) + &"}".repeat(100_000))).len() < 1 << 20);
    }
}
