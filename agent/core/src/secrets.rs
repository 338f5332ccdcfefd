//! Keeps secrets out of messages.
//!
//! The agent knows only the secrets in a spec, and a container may print any other. So output is marked as such. Callers of
//! the API get it without the known secrets; the mesh and the agent's log never get it.

use std::collections::BTreeMap;

/// Precedes output in a message. Everything after it counts as output.
const OUTPUT: &str = "; output: ";

/// Shorter values are not redacted, because they match ordinary words.
const SECRET_BYTES: usize = 6;

/// A text with the names of variables in place of their values.
pub fn redact(text: &str, env: &BTreeMap<String, String>) -> String {
    // Messages can have a new line of a value as `\n`.
    let lines = env.iter().flat_map(|(name, value)| value.lines().map(move |line| (line.trim(), name)));
    let mut secrets: Vec<_> = lines.filter(|(line, _)| line.len() >= SECRET_BYTES && text.contains(line)).collect();
    // A short value may be a part of a long one.
    secrets.sort_by_key(|(line, _)| std::cmp::Reverse(line.len()));
    let mut redacted = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let secret = secrets.iter().find(|(line, _)| rest.starts_with(line));
        redacted += &secret.map_or_else(|| first.to_string(), |(_, name)| format!("${{{name}}}"));
        rest = &rest[secret.map_or_else(|| first.len_utf8(), |(line, _)| line.len())..];
    }
    redacted
}

/// A message that quotes output, if there is any.
pub fn with_output(message: &str, output: &str) -> String {
    if output.is_empty() { message.to_owned() } else { format!("{message}{OUTPUT}{output}") }
}

/// A message without the output that it quotes.
pub fn without_output(message: &str) -> &str {
    message.split_once(OUTPUT).map_or(message, |(message, _)| message)
}

/// Adds to a message, ahead of the output that it quotes.
pub fn append(message: &mut String, text: &str) {
    message.insert_str(without_output(message).len(), text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_replaced_by_names_and_output_can_be_cut_off() {
        let env = [("A", "secret"), ("B", "secret-and-more"), ("MODE", "on")]
            .map(|(name, value)| (name.into(), value.into()))
            .into();
        let mut message = with_output("it ended", &redact("on: secret-and-more, é secret", &env));
        append(&mut message, "; the old one runs");
        assert_eq!(message, "it ended; the old one runs; output: on: ${B}, é ${A}");
        assert_eq!(without_output(&message), "it ended; the old one runs");
    }
}
