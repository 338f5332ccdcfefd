//! Parsing of single flags. An empty value counts as unset, because compose files and Helm charts pass empty strings.

mod error;
mod keys;

pub use error::ConfigError;
pub use keys::{document_encryption, store_keys};

use crate::Secret;
use peat_files::pem::TlsFiles;
use peat_files::text;
use peat_names::flags::{Choice, Number, value};
use std::fs::File;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// Longest name of a mesh or node in bytes. It has to fit a Kubernetes label and the handshake between nodes.
const MAX_NAME_BYTES: usize = 253;

/// The trimmed value, if the flag is set. `--shared-key "$(cat key)"` may have a byte order mark.
pub fn given(text: &Option<String>) -> Option<&str> {
    text.as_deref().and_then(text::given)
}

/// The trimmed secret, if the flag is set.
pub fn secret(text: &Option<Secret>) -> Option<&str> {
    text.as_ref().and_then(|text| text::given(text.expose()))
}

/// The trimmed values of a flag that may have several.
pub fn list(texts: &[String]) -> impl Iterator<Item = &str> {
    texts.iter().filter_map(|text| text::given(text))
}

/// The path, if the flag is set.
pub fn path(text: &Option<String>) -> Option<PathBuf> {
    given(text).map(PathBuf::from)
}

/// A switch, or `default` if the flag is not set.
pub fn boolean(flag: &'static str, text: &Option<String>, default: bool) -> Result<bool, ConfigError> {
    let Some(text) = given(text) else { return Ok(default) };
    value::boolean(text).ok_or_else(|| invalid(flag, format!("`{text}` is neither `true` nor `false`")))
}

/// A number within its bounds, or its default.
pub fn number<T: TryFrom<u64>>(number: Number, text: &Option<String>) -> Result<T, ConfigError> {
    let parse = |text| number.parse(text).map_err(|valid| invalid(number.flag, format!("`{text}` is not {valid}")));
    given(text).map_or(Ok(number.default), parse)?.try_into().map_err(|_| invalid(number.flag, "is too large"))
}

/// A limit. None if the flag is not set.
pub fn limit(limit: Number, text: &Option<String>) -> Result<Option<u64>, ConfigError> {
    let refuse = |text, valid| invalid(limit.flag, format!("`{text}` is not {valid} (no limit: leave it out)"));
    given(text).map(|text| limit.parse(text).map_err(|valid| refuse(text, valid))).transpose()
}

/// A [`number`] of seconds.
pub fn seconds(seconds: Number, text: &Option<String>) -> Result<Duration, ConfigError> {
    number(seconds, text).map(Duration::from_secs)
}

/// `meanings`: one for each word of the choice, in their order.
pub fn choice<T, const N: usize>(
    Choice { flag, words }: Choice<N>,
    text: &Option<String>,
    meanings: [T; N],
) -> Result<T, ConfigError> {
    let text = given(text).unwrap_or(words[0]);
    let meaning = words.into_iter().zip(meanings).find_map(|(word, meaning)| (word == text).then_some(meaning));
    meaning.ok_or_else(|| invalid(flag, format!("`{text}` is not `{}`", words.join("` or `"))))
}

/// Parses a value by its `FromStr`. `expected` describes the form in the error, such as "an IP address".
pub fn parsed<T: FromStr>(flag: &'static str, text: &Option<String>, expected: &str) -> Result<Option<T>, ConfigError> {
    given(text).map(|text| text.parse().map_err(|_| invalid(flag, format!("`{text}` is not {expected}")))).transpose()
}

/// The files of the flags for certificate, key and authorities. The first two come together, the last only with them.
pub fn tls_files(
    [cert, key, ca]: [&'static str; 3],
    values: [&Option<String>; 3],
) -> Result<Option<TlsFiles>, ConfigError> {
    match values.map(path) {
        [Some(certificate), Some(key), ca] => Ok(Some(TlsFiles { certificate, key, ca })),
        [Some(_), None, _] => Err(invalid(key, format!("is needed with --{cert}"))),
        [None, Some(_), _] => Err(invalid(cert, format!("is needed with --{key}"))),
        [None, None, Some(_)] => Err(invalid(ca, format!("needs --{cert} and --{key}"))),
        [None, None, None] => Ok(None),
    }
}

/// Checks the name of a mesh or node.
pub fn check_name(flag: &'static str, text: &str) -> Result<String, ConfigError> {
    if text.len() > MAX_NAME_BYTES || text.chars().any(char::is_control) {
        return Err(invalid(flag, format!("is longer than {MAX_NAME_BYTES} bytes or has control characters")));
    }
    Ok(text.to_owned())
}

/// Reads the file of keys that `flag` names. Bytes that are no text are replaced: comments may have any encoding, and
/// the error about a line that is no key says what belongs there.
pub fn read_keys(flag: &'static str, path: &str) -> Result<String, ConfigError> {
    let read = File::open(path).and_then(text::read_bytes);
    let bytes = read.map_err(|source| ConfigError::File { flag, path: path.into(), source })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The error for a value that cannot be used. `reason` must not contain secrets.
pub fn invalid(flag: &'static str, reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { flag, reason: reason.into() }
}
