//! Keys and values as they are stored, and as a backup contains them.
//!
//! A value is its `seq` (8 bytes, big endian), an XXH3-64 checksum over key, seq and body (8 bytes, big endian), and
//! the body: the row or history record or, where the checksum is stored inverted, its ciphertext. fjall checks its
//! blocks and its journal itself. This checksum also finds a value under a wrong key and faults of fjall, and it can be
//! checked without an encryption key. XXH3: <https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md>.
//!
//! A history record has the key of its document, a NUL, which no document id contains, and its number (2 bytes).

use crate::Seq;
use crate::encryption::at_rest::{Cipher, StoreKeyError, WrappedKey};
use peat_node_core::ids::Key;
use std::borrow::Cow;
use xxhash_rust::xxh3::Xxh3Default;

const HEADER: usize = 16;

/// XORed with the checksum; says how to read the body.
const PLAIN: u64 = 0;
const ENCRYPTED: u64 = u64::MAX;

/// Begins the keys of the ledger. Short, because fjall compares the first four bytes of a key without following a pointer.
pub(crate) const LEDGER_PREFIX: &[u8] = b"/";

/// Bytes of a history record's key behind the document's.
const RECORD_SUFFIX: usize = 3;

/// A value that cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the value has {0} bytes, fewer than its header")]
    Short(usize),
    #[error("the checksum does not match")]
    Checksum,
    #[error("the value cannot be decrypted")]
    Decrypt,
}

/// Writes and reads the values of one store; encrypts them if it has a cipher.
#[derive(Default)]
pub(crate) struct Codec(Option<Cipher>);

impl Codec {
    pub(crate) const fn encrypted(cipher: Cipher) -> Self {
        Self(Some(cipher))
    }

    pub(crate) const fn encrypts(&self) -> bool {
        self.0.is_some()
    }

    /// The value to store under `key`.
    pub(crate) fn encode(&self, key: &[u8], seq: Seq, body: &[u8]) -> Result<Vec<u8>, StoreKeyError> {
        Ok(match &self.0 {
            None => frame(PLAIN, key, seq, body),
            Some(cipher) => frame(ENCRYPTED, key, seq, &cipher.encrypt(&associated_data(key, seq), body)?),
        })
    }

    /// The number and the body of the value under `key`.
    pub(crate) fn decode<'v>(&self, key: &[u8], value: &'v [u8]) -> Result<(Seq, Cow<'v, [u8]>), DecodeError> {
        let (kind, seq, body) = parse(key, value)?;
        if kind == PLAIN {
            return Ok((seq, Cow::Borrowed(body)));
        }
        let decrypted = self.0.as_ref().and_then(|cipher| cipher.decrypt(&associated_data(key, seq), body));
        Ok((seq, Cow::Owned(decrypted.ok_or(DecodeError::Decrypt)?)))
    }

    /// Encrypts a plain value if this store encrypts. Returns `None` if the value can stay as it is.
    pub(crate) fn upgrade(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreKeyError> {
        match parse(key, value) {
            Ok((PLAIN, seq, body)) if self.encrypts() => self.encode(key, seq, body).map(Some),
            _ => Ok(None),
        }
    }
}

/// A value that is not encrypted.
pub(crate) fn encode_plain(key: &[u8], seq: Seq, body: &[u8]) -> Vec<u8> {
    frame(PLAIN, key, seq, body)
}

/// Whether the checksum of the value matches. Needs no encryption key.
pub(crate) fn is_intact(key: &[u8], value: &[u8]) -> bool {
    parse(key, value).is_ok()
}

/// Binds a ciphertext to its place: it cannot be moved to another document, nor an old one be given a new number.
fn associated_data(key: &[u8], seq: Seq) -> Vec<u8> {
    [key, &seq.to_be_bytes()].concat()
}

fn frame(kind: u64, key: &[u8], seq: Seq, body: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(HEADER + body.len());
    value.extend_from_slice(&seq.to_be_bytes());
    value.extend_from_slice(&(kind ^ checksum(key, seq, body)).to_be_bytes());
    value.extend_from_slice(body);
    value
}

fn parse<'v>(key: &[u8], value: &'v [u8]) -> Result<(u64, Seq, &'v [u8]), DecodeError> {
    let short = DecodeError::Short(value.len());
    let (seq, rest) = value.split_first_chunk::<8>().ok_or(short)?;
    let (sum, body) = rest.split_first_chunk::<8>().ok_or(short)?;
    let seq = Seq::from_be_bytes(*seq);
    let sum = u64::from_be_bytes(*sum);
    match sum ^ checksum(key, seq, body) {
        kind @ (PLAIN | ENCRYPTED) => Ok((kind, seq, body)),
        _ => Err(DecodeError::Checksum),
    }
}

/// The body of a value whose checksum may be wrong. Useless if it is encrypted.
pub(crate) fn unchecked_body(value: &[u8]) -> Option<&[u8]> {
    value.get(HEADER..)
}

/// The number of a value whose checksum may be wrong, or the number that is a key of the change log.
pub(crate) fn unchecked_seq(value: &[u8]) -> Option<Seq> {
    value.first_chunk::<8>().map(|seq| Seq::from_be_bytes(*seq))
}

fn checksum(key: &[u8], seq: Seq, body: &[u8]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(key);
    hash.update(&seq.to_be_bytes());
    hash.update(body);
    hash.digest()
}

/// The key of history record `number` of a document.
pub(crate) fn record_key(document: &Key, number: u16) -> Vec<u8> {
    let mut raw = record_prefix(document.as_bytes());
    raw.extend(number.to_be_bytes());
    raw
}

/// What the keys of all history records of a document begin with.
pub(crate) fn record_prefix(document: &[u8]) -> Vec<u8> {
    [document, &[0]].concat()
}

/// The raw key of the document, if `raw` is the key of a history record.
pub(crate) fn document_of_record(raw: &[u8]) -> Option<&[u8]> {
    let (document, suffix) = raw.split_at_checked(raw.len().saturating_sub(RECORD_SUFFIX))?;
    (suffix.first() == Some(&0) && Key::decode(document).is_ok()).then_some(document)
}

/// One entry of a backup: key and value as the store has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupEntry {
    /// A row.
    Row(Vec<u8>, Vec<u8>),
    /// A history record.
    History(Vec<u8>, Vec<u8>),
    /// The wrapped data key of an encrypted store; comes first.
    DataKey(Vec<u8>),
}

impl BackupEntry {
    pub(crate) fn key_and_value(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Row(key, value) | Self::History(key, value) => (key, value),
            Self::DataKey(wrapped) => (&[], wrapped),
        }
    }

    /// Whether checksum or form are right.
    pub(crate) fn is_intact(&self) -> bool {
        match self {
            Self::Row(key, value) | Self::History(key, value) => is_intact(key, value),
            Self::DataKey(wrapped) => WrappedKey::parse(wrapped).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::at_rest::StoreKeys;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use peat_node_core::ids::Collection;

    fn codecs() -> [Codec; 2] {
        let keys = StoreKeys::parse(&STANDARD.encode([7; 32])).unwrap();
        [Codec::default(), Codec::encrypted(Cipher::create(&keys).unwrap().0)]
    }

    #[test]
    fn value_decodes_under_its_own_key_only() {
        for codec in codecs() {
            let value = codec.encode(b"agents\0a", 7, b"row").unwrap();
            assert_eq!(codec.decode(b"agents\0a", &value), Ok((7, Cow::Borrowed(&b"row"[..]))));
            assert_eq!(codec.decode(b"agents\0b", &value), Err(DecodeError::Checksum));
            assert_eq!(unchecked_seq(&value), Some(7));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        for codec in codecs() {
            let value = codec.encode(b"k\0i", 1, b"row").unwrap();
            for bit in 0..value.len() * 8 {
                let mut flipped = value.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(codec.decode(b"k\0i", &flipped), Err(DecodeError::Checksum), "bit {bit}");
            }
            assert_eq!(codec.decode(b"k\0i", &value[..15]), Err(DecodeError::Short(15)));
        }
    }

    #[test]
    fn moved_ciphertext_with_valid_checksum_is_rejected() {
        let [plain, encrypted] = codecs();
        let value = encrypted.encode(b"k\0i", 1, b"row").unwrap();
        let moved = frame(ENCRYPTED, b"k\0j", 1, &value[HEADER..]);
        assert_eq!(encrypted.decode(b"k\0j", &moved), Err(DecodeError::Decrypt));
        let renumbered = frame(ENCRYPTED, b"k\0i", 2, &value[HEADER..]);
        assert_eq!(encrypted.decode(b"k\0i", &renumbered), Err(DecodeError::Decrypt));
        assert_eq!(plain.decode(b"k\0i", &value), Err(DecodeError::Decrypt));
    }

    #[test]
    fn plain_value_is_encrypted_once() {
        let [plain, encrypted] = codecs();
        let before = plain.encode(b"k\0i", 1, b"row").unwrap();
        let after = encrypted.upgrade(b"k\0i", &before).unwrap().unwrap();
        assert_eq!(encrypted.decode(b"k\0i", &after), Ok((1, Cow::Borrowed(&b"row"[..]))));
        assert_eq!((encrypted.upgrade(b"k\0i", &after), plain.upgrade(b"k\0i", &before)), (Ok(None), Ok(None)));
    }

    #[test]
    fn record_keys_differ_from_row_keys() {
        let key = Key::new(&Collection::parse("agents").unwrap(), "id").unwrap();
        for number in [0, 770] {
            assert_eq!(document_of_record(&record_key(&key, number)), Some(key.as_bytes()));
        }
        for raw in [key.as_bytes(), b"", b"\0ab"] {
            assert_eq!(document_of_record(raw), None);
        }
    }
}
