//! Encryption at rest: rows and history records are encrypted with AES-256-GCM before they are stored.
//!
//! Visible without the key: collections, document ids, sizes, numbers and the order of writes. An attacker who can put
//! an older copy of the whole disk back is not detected.
//!
//! - A store has one random *data key*, stored in it as a [`WrappedKey`]: encrypted by the first key of
//!   `--store-key-file` and labelled with the id of that key. Any key of the file opens it; if that was not the first,
//!   it is wrapped again. So a key is rotated by adding a new first line, restarting, and removing the old line. No
//!   value is rewritten.
//! - A nonce never repeats under one key: each opening of a store draws a random *epoch* of 128 bits, derives its own
//!   key from the data key (HKDF-SHA-256, the epoch as salt), and counts nonces. The same epoch is drawn twice only
//!   after about 2^64 openings.
//! - Key and number of a value are associated data: ciphertexts cannot be exchanged between documents, nor can an old
//!   one be given a new number.
//!
//! A ciphertext is: epoch (16 bytes), count (8), encrypted body, tag (16). NIST SP 800-38D (GCM), RFC 5869 (HKDF).

use peat_files::key_file::{self, KeyFileError};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

const KEY_BYTES: usize = 32;
const KEY_ID_BYTES: usize = 8;
const EPOCH_BYTES: usize = 16;
const COUNT_BYTES: usize = 8;

/// Derived keys of earlier epochs that are cached. More openings of one store are rare, and only cost a derivation.
const CACHED_EPOCHS: usize = 1024;

/// Layout version of [`WrappedKey`].
const WRAPPED_VERSION: u8 = 1;

/// Domain separation of the two uses of keys.
const VALUES_INFO: &[u8] = b"peat store values 1";
const DATA_KEY_INFO: &[u8] = b"peat store data key 1";

/// The keys of `--store-key-file`; none for a store that is not encrypted. `Debug` hides them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreKeys(Arc<Vec<[u8; KEY_BYTES]>>);

impl fmt::Debug for StoreKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoreKeys({})", self.0.len())
    }
}

impl StoreKeys {
    /// Parses a key file: one key in base64 on each line; empty lines and `#` comments are skipped.
    ///
    /// # Errors
    /// [`KeyFileError`].
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        key_file::keys(text).map(|keys| Self(Arc::new(keys)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Why an encrypted store was not opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreKeyError {
    /// The store is encrypted and no key was given.
    #[error("--store-key-file is not set")]
    NoKey,
    /// None of the given keys wraps the data key.
    #[error("it is encrypted with the key {0}, which --store-key-file does not contain")]
    OtherKey(String),
    /// The right key does not decrypt the data key.
    #[error("both copies of its data key are damaged")]
    Damaged,
    /// The system has no random numbers, or a value is too large to encrypt.
    #[error("the cipher failed")]
    Cipher,
}

impl From<ring::error::Unspecified> for StoreKeyError {
    fn from(_: ring::error::Unspecified) -> Self {
        Self::Cipher
    }
}

/// An encrypted data key: layout version (1 byte), id of the key that wraps it (8), nonce (12), ciphertext (32), tag
/// (16).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WrappedKey(Vec<u8>);

impl WrappedKey {
    const BYTES: usize = 1 + KEY_ID_BYTES + NONCE_LEN + KEY_BYTES + MAX_TAG_LEN;

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == Self::BYTES && bytes[0] == WRAPPED_VERSION).then(|| Self(bytes.to_vec()))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn key_id(&self) -> &[u8] {
        &self.0[1..=KEY_ID_BYTES]
    }

    fn wrap(data_key: &[u8; KEY_BYTES], key: &[u8; KEY_BYTES], random: &SystemRandom) -> Result<Self, StoreKeyError> {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce)?;
        let id = key_id(key);
        let mut encrypted = data_key.to_vec();
        aead(key)?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), key_aad(&id), &mut encrypted)?;
        Ok(Self([&[WRAPPED_VERSION], &id[..], &nonce, &encrypted].concat()))
    }

    fn unwrap_with(&self, key: &[u8; KEY_BYTES]) -> Option<[u8; KEY_BYTES]> {
        let (nonce, encrypted) = self.0[1 + KEY_ID_BYTES..].split_first_chunk::<NONCE_LEN>()?;
        let mut encrypted = encrypted.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let decrypted = aead(key).ok()?.open_in_place(nonce, key_aad(self.key_id()), &mut encrypted).ok()?;
        <[u8; KEY_BYTES]>::try_from(&*decrypted).ok()
    }
}

/// A data key, and its bytes as the first of the [`StoreKeys`] wraps it.
pub type DataKey = ([u8; KEY_BYTES], Vec<u8>);

/// Opens the `wrapped` data key of something beside the store, or makes one. None without either of the arguments.
///
/// # Errors
/// [`StoreKeyError`].
pub fn data_key(keys: &StoreKeys, wrapped: Option<&[u8]>) -> Result<Option<DataKey>, StoreKeyError> {
    let (cipher, wrapped) = match wrapped {
        None if keys.is_empty() => return Ok(None),
        None => Cipher::create(keys)?,
        Some(bytes) => Cipher::open(keys, WrappedKey::parse(bytes).as_slice())?,
    };
    Ok(Some((cipher.data_key, wrapped.0)))
}

/// Identifies a key without revealing it.
fn key_id(key: &[u8; KEY_BYTES]) -> [u8; KEY_ID_BYTES] {
    let mut hash = Sha256::new();
    hash.update(b"peat store key id 1");
    hash.update(key);
    let mut id = [0; KEY_ID_BYTES];
    id.copy_from_slice(&hash.finalize()[..KEY_ID_BYTES]);
    id
}

fn key_aad(id: &[u8]) -> Aad<Vec<u8>> {
    Aad::from([DATA_KEY_INFO, id].concat())
}

fn aead(key: &[u8; KEY_BYTES]) -> Result<LessSafeKey, StoreKeyError> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key)?))
}

/// Encrypts and decrypts the values of one store.
pub(crate) struct Cipher {
    data_key: [u8; KEY_BYTES],
    epoch: [u8; EPOCH_BYTES],
    /// Of this epoch.
    key: LessSafeKey,
    count: AtomicU64,
    /// Keys of earlier epochs, derived as their values are read.
    earlier: Mutex<HashMap<[u8; EPOCH_BYTES], Arc<LessSafeKey>>>,
}

impl Cipher {
    /// Makes a data key for a new store; returns it wrapped as well.
    pub(crate) fn create(keys: &StoreKeys) -> Result<(Self, WrappedKey), StoreKeyError> {
        let first = keys.0.first().ok_or(StoreKeyError::NoKey)?;
        let random = SystemRandom::new();
        let mut data_key = [0; KEY_BYTES];
        random.fill(&mut data_key)?;
        Ok((Self::new(data_key, &random)?, WrappedKey::wrap(&data_key, first, &random)?))
    }

    /// Opens a store with `copies` of its wrapped data key; returns the key as wrapped by the first of `keys`.
    pub(crate) fn open(keys: &StoreKeys, copies: &[WrappedKey]) -> Result<(Self, WrappedKey), StoreKeyError> {
        let first = keys.0.first().ok_or(StoreKeyError::NoKey)?;
        let random = SystemRandom::new();
        for wrapped in copies {
            for key in keys.0.iter().filter(|key| key_id(key) == wrapped.key_id()) {
                let Some(data_key) = wrapped.unwrap_with(key) else { continue };
                let is_first = key == first;
                let wrapped = if is_first { wrapped.clone() } else { WrappedKey::wrap(&data_key, first, &random)? };
                return Ok((Self::new(data_key, &random)?, wrapped));
            }
        }
        let is_known = |wrapped: &&WrappedKey| keys.0.iter().any(|key| key_id(key) == wrapped.key_id());
        match copies.iter().find(|wrapped| !is_known(wrapped)) {
            Some(other) => Err(StoreKeyError::OtherKey(hex::encode(other.key_id()))),
            None => Err(StoreKeyError::Damaged),
        }
    }

    fn new(data_key: [u8; KEY_BYTES], random: &SystemRandom) -> Result<Self, StoreKeyError> {
        let mut epoch = [0; EPOCH_BYTES];
        random.fill(&mut epoch)?;
        let key = derive(&data_key, &epoch)?;
        Ok(Self { data_key, epoch, key, count: AtomicU64::new(0), earlier: Mutex::default() })
    }

    pub(crate) fn encrypt(&self, associated_data: &[u8], plain: &[u8]) -> Result<Vec<u8>, StoreKeyError> {
        let count = self.count.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let mut body = plain.to_vec();
        self.key.seal_in_place_append_tag(nonce(count), Aad::from(associated_data), &mut body)?;
        Ok([&self.epoch[..], &count, &body].concat())
    }

    /// Returns `None` for another store's ciphertext, other associated data, or changed bytes.
    pub(crate) fn decrypt(&self, associated_data: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (epoch, rest) = encrypted.split_first_chunk::<EPOCH_BYTES>()?;
        let (count, body) = rest.split_first_chunk::<COUNT_BYTES>()?;
        let nonce = nonce(*count);
        let aad = Aad::from(associated_data);
        let mut body = body.to_vec();
        let length = match *epoch == self.epoch {
            true => self.key.open_in_place(nonce, aad, &mut body).ok()?.len(),
            false => self.earlier_key(epoch)?.open_in_place(nonce, aad, &mut body).ok()?.len(),
        };
        body.truncate(length);
        Some(body)
    }

    fn earlier_key(&self, epoch: &[u8; EPOCH_BYTES]) -> Option<Arc<LessSafeKey>> {
        let mut earlier = self.earlier.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = earlier.get(epoch) {
            return Some(Arc::clone(key));
        }
        if earlier.len() >= CACHED_EPOCHS {
            earlier.clear();
        }
        let key = Arc::new(derive(&self.data_key, epoch).ok()?);
        earlier.insert(*epoch, Arc::clone(&key));
        Some(key)
    }
}

fn derive(data_key: &[u8; KEY_BYTES], epoch: &[u8; EPOCH_BYTES]) -> Result<LessSafeKey, StoreKeyError> {
    let extracted: Prk = Salt::new(HKDF_SHA256, epoch).extract(data_key);
    let expanded = extracted.expand(&[VALUES_INFO], &AES_256_GCM)?;
    Ok(LessSafeKey::new(UnboundKey::from(expanded)))
}

fn nonce(count: [u8; COUNT_BYTES]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - COUNT_BYTES..].copy_from_slice(&count);
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    fn keys(lines: &[u8]) -> StoreKeys {
        StoreKeys(Arc::new(lines.iter().map(|byte| [*byte; KEY_BYTES]).collect()))
    }

    #[test]
    fn key_file_errors_name_the_line() {
        let key = STANDARD.encode([7; KEY_BYTES]);
        let parsed = StoreKeys::parse(&format!("# of the year\n\n{key}\n  {}\r\n", STANDARD.encode([8; KEY_BYTES])));
        assert_eq!(parsed, Ok(keys(&[7, 8])));
        assert_eq!(StoreKeys::parse(&format!("{key}\nc2hvcnQ=\n")), Err(KeyFileError::Line(2)));
        assert_eq!(StoreKeys::parse("# nothing\n"), Err(KeyFileError::Empty));
        assert!(!format!("{:?}", keys(&[7])).contains('7'));
    }

    #[test]
    fn ciphertext_is_bound_to_its_associated_data() {
        let (cipher, _) = Cipher::create(&keys(&[1])).unwrap();
        let (one, two) = (cipher.encrypt(b"a", b"secret").unwrap(), cipher.encrypt(b"a", b"secret").unwrap());
        assert_ne!(one[EPOCH_BYTES + COUNT_BYTES..], two[EPOCH_BYTES + COUNT_BYTES..]);
        assert_eq!(cipher.decrypt(b"a", &one).unwrap(), b"secret");
        assert_eq!(cipher.decrypt(b"b", &one), None);
        assert!(!one.windows(6).any(|window| window == b"secret"));
        for byte in 0..one.len() {
            let mut flipped = one.clone();
            flipped[byte] ^= 1;
            assert_eq!(cipher.decrypt(b"a", &flipped), None, "byte {byte}");
            assert_eq!(cipher.decrypt(b"a", &one[..byte]), None, "cut to {byte}");
        }
    }

    #[test]
    fn rotated_key_still_decrypts_old_values() {
        let (old, wrapped) = Cipher::create(&keys(&[1])).unwrap();
        let value = old.encrypt(b"a", b"secret").unwrap();
        let (_, same) = Cipher::open(&keys(&[1]), std::slice::from_ref(&wrapped)).unwrap();
        assert_eq!(same, wrapped);
        let (both, rewrapped) = Cipher::open(&keys(&[2, 1]), &[wrapped]).unwrap();
        assert_eq!(both.decrypt(b"a", &value).unwrap(), b"secret");
        let (new, _) = Cipher::open(&keys(&[2]), std::slice::from_ref(&rewrapped)).unwrap();
        assert_eq!(new.decrypt(b"a", &value).unwrap(), b"secret");
        assert_ne!(
            new.encrypt(b"a", b"secret").unwrap()[..EPOCH_BYTES],
            value[..EPOCH_BYTES],
            "each opening has its key"
        );
        assert!(matches!(Cipher::open(&keys(&[1]), &[rewrapped]), Err(StoreKeyError::OtherKey(_))));
    }

    #[test]
    fn one_intact_copy_of_the_data_key_suffices() {
        let (old, wrapped) = Cipher::create(&keys(&[1])).unwrap();
        let value = old.encrypt(b"a", b"secret").unwrap();
        let mut damaged = wrapped.clone();
        damaged.0[30] ^= 1;
        let (cipher, now) = Cipher::open(&keys(&[1]), &[damaged.clone(), wrapped.clone()]).unwrap();
        assert_eq!((cipher.decrypt(b"a", &value).unwrap(), now), (b"secret".to_vec(), wrapped));
        assert!(matches!(Cipher::open(&keys(&[1]), &[damaged]), Err(StoreKeyError::Damaged)));
        assert!(matches!(Cipher::open(&StoreKeys::default(), &[]), Err(StoreKeyError::NoKey)));
    }
}
