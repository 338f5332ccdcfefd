//! Files with one key on each line: the keys of a mesh, of a store and of documents.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The trimmed lines that contain a key, with their line numbers from 1. Skips empty lines and `#` comments.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Parses a key of 32 bytes in base64.
pub fn key(text: &str) -> Option<[u8; 32]> {
    STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok())
}

/// An invalid key file. Names the line and never its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The line is not a key.
    #[error("line {0} is not 32 bytes in base64")]
    Line(usize),
    /// The file is empty or has comments only.
    #[error("it has no key")]
    Empty,
}

/// Parses a file of keys. The first one encrypts, all of them decrypt.
///
/// # Errors
/// [`KeyFileError`].
pub fn keys(text: &str) -> Result<Vec<[u8; 32]>, KeyFileError> {
    let keys = lines(text).map(|(number, line)| key(line).ok_or(KeyFileError::Line(number)));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    if keys.is_empty() { Err(KeyFileError::Empty) } else { Ok(keys) }
}
