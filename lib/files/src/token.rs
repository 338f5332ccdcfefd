//! Files of bearer tokens: one token on each line; a line that begins with `#` is a comment. A word after a token
//! limits it to a [`Scope`].

use crate::text;

/// Minimum length of a token. 16 random characters cannot be guessed over a network.
const MIN_TOKEN_LENGTH: usize = 16;

/// Maximum length of a token, well below the limit of HTTP headers.
pub const MAX_TOKEN_LENGTH: usize = 4096;

/// The error of a file without a token.
pub const MISSING: &str = "has no token";

/// What a token may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    /// Everything.
    #[default]
    All,
    /// `pull`: only pull from the registry.
    Pull,
    /// `push`: only pull from the registry, push to it, and delete in it.
    Push,
}

/// The tokens in a file. An error names the line and what is wrong with it, without the token. It continues a sentence
/// that begins with the name of the file.
pub fn parse(text: &str) -> impl Iterator<Item = Result<(&str, Scope), String>> {
    let lines = (1..).zip(text.lines().map(text::trim));
    let tokens = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    tokens.map(|(number, line)| {
        let (token, scope) = match line.rsplit_once([' ', '\t']) {
            Some((token, "pull")) => (token.trim_end(), Scope::Pull),
            Some((token, "push")) => (token.trim_end(), Scope::Push),
            _ => (line, Scope::All),
        };
        check(token).map(|()| (token, scope)).map_err(|reason| format!("has a line {number} that {reason}"))
    })
}

/// Checks the length and the characters of a token.
fn check(token: &str) -> Result<(), String> {
    if token.len() < MIN_TOKEN_LENGTH {
        return Err(format!("is shorter than {MIN_TOKEN_LENGTH} characters"));
    }
    if token.len() > MAX_TOKEN_LENGTH {
        return Err(format!("is longer than {MAX_TOKEN_LENGTH} characters"));
    }
    if token.trim_end_matches('=').bytes().all(is_token_byte) {
        return Ok(());
    }
    Err("has other characters than letters, digits and -._~+/ with = at the end, followed by nothing, `pull` or `push`"
        .to_owned())
}

/// The syntax of `b64token` in RFC 6750, section 2.1.
fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~+/".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_tokens_comments_or_errors() {
        let (one, two) = ("one-0123456789abcdef", "dHdvLTAxMjM0NTY3ODlhYmNkZWY=");
        let text = format!("# mine\n\u{a0}{one}\u{200b}\n\n{two}  pull\nshort\n\"{one}\"\n");
        let found: Vec<_> = parse(&text).collect();
        assert_eq!(found[..2], [Ok((one, Scope::All)), Ok((two, Scope::Pull))]);
        let errors: Vec<_> = found[2..].iter().map(|error| error.as_ref().unwrap_err().as_str()).collect();
        assert!(errors[0].starts_with("has a line 5 that is shorter") && errors[1].contains("line 6"), "{errors:?}");
        assert_eq!(parse("# mine\n").count(), 0);
    }
}
