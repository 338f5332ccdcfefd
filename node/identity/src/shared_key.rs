//! The shared keys by which members of a mesh authenticate each other.

use peat_files::key_file::{self, KeyFileError};
use std::fmt;

/// Maximum number of keys in a file. A rotation needs two.
const MAX_KEYS: usize = 8;

/// Error text of an invalid key.
pub const INVALID_KEY: &str = "is not 32 bytes in base64 (`head -c 32 /dev/urandom | base64` makes a key)";

/// The shared keys of a mesh. There are several during a rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedKeys {
    /// The key that this node proves to the peers that it dials.
    pub first: SharedKey,
    /// Further keys that it accepts.
    pub others: Vec<SharedKey>,
}

impl SharedKeys {
    /// All keys, `first` first.
    pub fn all(&self) -> impl Iterator<Item = &SharedKey> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Parses a key file.
    ///
    /// # Errors
    /// What is wrong and in which line, without the key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keys = parse_keys(text)?.into_iter().map(SharedKey);
        let first = keys.next().ok_or("has no key")?;
        Ok(Self { first, others: keys.collect() })
    }
}

/// A shared key of a mesh. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedKey([u8; 32]);

impl SharedKey {
    /// A new key, as a line of a key file.
    pub fn random_line() -> String {
        base64::Engine::encode(&base64::engine::general_purpose::STANDARD, rand::random::<[u8; 32]>()) + "\n"
    }

    /// The bytes.
    pub const fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// # Errors
    /// [`INVALID_KEY`] if `text` is not 32 bytes in base64.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        key_file::key(text).map(Self).ok_or(INVALID_KEY)
    }
}

impl From<[u8; 32]> for SharedKey {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey(..)")
    }
}

/// Parses the keys of a file, at most [`MAX_KEYS`].
///
/// # Errors
/// What is wrong and in which line, without the key.
pub fn parse_keys(text: &str) -> Result<Vec<[u8; 32]>, String> {
    match key_file::keys(text) {
        Err(KeyFileError::Line(number)) => Err(format!("has a line {number} that {INVALID_KEY}")),
        Err(KeyFileError::Empty) => Err("has no key".to_owned()),
        Ok(keys) if keys.len() > MAX_KEYS => Err(format!("has more than {MAX_KEYS} keys")),
        Ok(keys) => Ok(keys),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn key_file_has_one_key_per_line() {
        let (key, zeros) = (STANDARD.encode([0x2a; 32]), STANDARD.encode([0; 32]));
        let keys = SharedKeys::parse(&format!("# old below\n{key}\n\n  {zeros}\n")).unwrap();
        assert_eq!((&keys.first, &keys.others[..]), (&SharedKey([0x2a; 32]), &[SharedKey([0; 32])][..]));
        for (wrong, reason) in [
            (String::new(), "has no key"),
            (format!("{key}\nc2hvcnQ=\n"), "has a line 2 that is not 32 bytes in base64"),
            (format!("{key}\n").repeat(9), "has more than 8 keys"),
        ] {
            let error = SharedKeys::parse(&wrong).unwrap_err();
            assert!(error.starts_with(reason), "{error}");
        }
    }
}
