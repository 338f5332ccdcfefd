//! Bearer tokens (RFC 6750, 2.1) from a file with one token a line; `#` begins a comment line.
//!
//! Only HMAC tags of the tokens are kept in memory, and a comparison takes the same time for every token.

use super::{Authenticated, Revocation};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use peat_files::token::{self, MAX_TOKEN_LENGTH};
use peat_files::{FileError, FileSource};
use ring::hmac;

/// Most tokens in a file: each call is compared with all of them.
const MAX_TOKENS: usize = 256;

/// Why a call is not authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenError {
    /// No `authorization` header.
    Missing,
    /// Another scheme, more than one header, or an unknown token.
    Invalid,
}

/// A random key for the tags of tokens. It keeps the time of a comparison from telling anything about a token.
pub(super) fn tag_key() -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>())
}

/// The tokens of a file.
pub(super) struct Tokens {
    key: hmac::Key,
    entries: Vec<(hmac::Tag, Authenticated)>,
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tokens({})", self.entries.len())
    }
}

impl Tokens {
    /// Parses the content of `source`. Tokens that are to [`replace`](Self::replace) each other need the same `key`.
    pub(super) fn parse(source: &FileSource, content: &[u8], key: &hmac::Key) -> Result<Self, FileError> {
        let invalid = |reason: String| FileError::content(source, reason);
        let mut entries = Vec::new();
        for line in token::parse(source.text(content)?) {
            let (token, scope) = line.map_err(invalid)?;
            entries.push((hmac::sign(key, token.as_bytes()), Authenticated(Revocation::new(), scope)));
        }
        match entries.len() {
            0 => Err(invalid(token::MISSING.to_owned())),
            count if count > MAX_TOKENS => Err(invalid(format!("has {count} tokens, more than {MAX_TOKENS}"))),
            _ => Ok(Self { key: key.clone(), entries }),
        }
    }

    /// Takes over the revocations of tokens that are in `old` too with the same scope, and revokes all others of `old`.
    pub(super) fn replace(&mut self, old: &Self) {
        for (tag, Authenticated(revocation, scope)) in &old.entries {
            match self.entries.iter_mut().find(|(new, it)| new.as_ref() == tag.as_ref() && it.1 == *scope) {
                Some((_, kept)) => kept.0.clone_from(revocation),
                None => revocation.cancel(),
            }
        }
    }

    /// Finds the token of a request.
    pub(super) fn authenticate(&self, headers: &HeaderMap) -> Result<Authenticated, TokenError> {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let first = values.next().ok_or(TokenError::Missing)?;
        let second = values.next();
        let token = if second.is_none() { first.to_str().ok().and_then(bearer_token) } else { None };
        token.and_then(|token| self.find(token)).ok_or(TokenError::Invalid)
    }

    /// Compares with every token, also after a match, so that the time depends only on their number.
    fn find(&self, token: &str) -> Option<Authenticated> {
        let mut found = None;
        for (tag, caller) in &self.entries {
            if hmac::verify(&self.key, token.as_bytes(), tag.as_ref()).is_ok() {
                found = Some(caller.clone());
            }
        }
        found
    }
}

/// The token in an `authorization` header. The scheme is case-insensitive (RFC 9110, 11.1).
fn bearer_token(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()).filter(|token| token.len() <= MAX_TOKEN_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const ONE: &str = "one-0123456789abcdef";
    const TWO: &str = "dHdvLTAxMjM0NTY3ODlhYmNkZWY=";

    fn tokens(key: &hmac::Key, content: &str) -> Result<Tokens, String> {
        let source = FileSource::new("api-token-file", Path::new("/etc/tokens"));
        Tokens::parse(&source, content.as_bytes(), key).map_err(|error| error.to_string())
    }

    fn headers(values: &[&str]) -> HeaderMap {
        values.iter().map(|value| (AUTHORIZATION, value.parse().unwrap())).collect()
    }

    #[test]
    fn only_a_bearer_token_of_the_file_authenticates() {
        let tokens = tokens(&tag_key(), &format!("# of the harbour\n\n{ONE}\r\n  {TWO}  \n# end")).unwrap();
        for good in [format!("Bearer {ONE}"), format!("bearer {TWO}"), format!("BEARER  {ONE}")] {
            assert!(tokens.authenticate(&headers(&[&good])).is_ok(), "{good}");
        }
        let prefix = &ONE[..ONE.len() - 1];
        let invalid = ["Bearer", "Bearer ", ONE, &format!("Basic {ONE}"), &format!("Bearer {prefix}")];
        for invalid in invalid.into_iter().chain(["Bearer # of the harbour", "Bearer # end"]) {
            assert_eq!(tokens.authenticate(&headers(&[invalid])).err(), Some(TokenError::Invalid), "{invalid}");
        }
        let twice = format!("Bearer {ONE}");
        assert_eq!(tokens.authenticate(&headers(&[&twice, &twice])).err(), Some(TokenError::Invalid));
        assert_eq!(tokens.authenticate(&headers(&[])).err(), Some(TokenError::Missing));
        assert_eq!(format!("{tokens:?}"), "Tokens(2)");
    }

    #[test]
    fn only_removed_tokens_are_revoked() {
        let key = tag_key();
        let old = tokens(&key, &format!("{ONE}\n{TWO}\n")).unwrap();
        let (one, two) = (old.find(ONE).unwrap().0, old.find(TWO).unwrap().0);
        let mut new = tokens(&key, &format!("{TWO}\nthree-0123456789abcdef\n")).unwrap();
        new.replace(&old);
        assert_eq!((one.is_cancelled(), two.is_cancelled()), (true, false));
        let mut newest = tokens(&key, ONE).unwrap();
        newest.replace(&new);
        assert!(two.is_cancelled(), "after two replacements");
        assert!(!newest.find(ONE).unwrap().0.is_cancelled(), "a token that is added again is a new one");
        tokens(&key, &format!("{ONE} pull")).unwrap().replace(&newest);
        assert!(newest.find(ONE).unwrap().0.is_cancelled(), "the calls of a token end when it loses rights");
    }

    #[test]
    fn error_names_the_line_and_not_its_content() {
        for (content, reason) in [
            ("", "has no token"),
            ("# nothing\n", "has no token"),
            ("# a comment\nshort-secret\n", "line 2 that is shorter than 16"),
            (&"s".repeat(MAX_TOKEN_LENGTH + 1), "line 1 that is longer than 4096"),
            ("a secret with blanks in it", "line 1 that has other characters"),
            ("=secret-in-the-middle=is-wrong", "line 1 that has other characters"),
            (&format!("{ONE}\n").repeat(MAX_TOKENS + 1), "has 257 tokens"),
        ] {
            let error = tokens(&tag_key(), content).unwrap_err();
            assert!(error.starts_with("--api-token-file: /etc/tokens ") && error.contains(reason), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
        assert!(tokens(&tag_key(), &format!("{ONE}\n").repeat(MAX_TOKENS)).is_ok());
    }
}
