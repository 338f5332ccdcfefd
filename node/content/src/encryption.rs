//! Encrypts the content of a file for a mesh that encrypts its documents. Nodes without the key can still carry it.
//!
//! A chunk is a nonce (12 bytes), AES-256-GCM ciphertext and a tag (16). The nonce is an HMAC of the chunk's number and
//! plaintext, as in SIV modes. So equal files give equal content, which is stored and sent once, and a nonce repeats only
//! with its plaintext. Others can see that two files have an equal chunk at the same place.

use crate::spec::{CHUNK_BYTES, Hash};
use peat_files::hkdf;
use peat_store::encryption::documents::DocumentCipher;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::{fmt, io};

/// The key of encrypted content. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentKey(Hash);

impl fmt::Debug for ContentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContentKey(..)")
    }
}

impl ContentKey {
    /// The key for new files. None if documents are not encrypted.
    pub fn of(cipher: &DocumentCipher) -> Option<Self> {
        cipher.key_for_files().map(|key| Self(Hash(key)))
    }

    /// Bytes of a file in one chunk.
    pub(crate) const fn plain_bytes(key: Option<&Self>) -> usize {
        if key.is_some() { CHUNK_BYTES - NONCE_LEN - MAX_TAG_LEN } else { CHUNK_BYTES }
    }

    pub(crate) fn encrypt(&self, chunk: u32, mut plain: Vec<u8>) -> io::Result<Vec<u8>> {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, &hkdf::derive(&[], &self.0.0, b"nonce"));
        let mut mac = hmac::Context::with_key(&mac);
        mac.update(&chunk.to_be_bytes());
        mac.update(&plain);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&mac.sign().as_ref()[..NONCE_LEN]);
        let aad = Aad::from(chunk.to_be_bytes());
        let key = aead(&self.0.0, &[])?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut plain).map_err(failed)?;
        Ok([&nonce[..], &plain].concat())
    }

    pub(crate) fn decrypt(&self, chunk: u32, mut encrypted: Vec<u8>) -> io::Result<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(*encrypted.first_chunk().ok_or(io::ErrorKind::InvalidData)?);
        let aad = Aad::from(chunk.to_be_bytes());
        let length = aead(&self.0.0, &[])?.open_within(nonce, aad, &mut encrypted, NONCE_LEN..).map_err(failed)?.len();
        encrypted.truncate(length);
        Ok(encrypted)
    }
}

/// The AES-256-GCM key that follows from `key` and `salt`.
pub(crate) fn aead(key: &[u8; 32], salt: &[u8]) -> io::Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, &hkdf::derive(salt, key, b"peat file content 1"));
    key.map(LessSafeKey::new).map_err(failed)
}

pub(crate) fn failed(_: ring::error::Unspecified) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a chunk does not fit its key")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_chunks_encrypt_equally_only_at_the_same_place() {
        let key = ContentKey(Hash([5; 32]));
        let plain = vec![1; ContentKey::plain_bytes(Some(&key))];
        let [first, again, second] = [0, 0, 1].map(|chunk| key.encrypt(chunk, plain.clone()).unwrap());
        assert!(first.len() == CHUNK_BYTES && first == again && first[..NONCE_LEN] != second[..NONCE_LEN]);
        assert!(key.decrypt(0, first).unwrap() == plain);
        assert!(key.decrypt(0, second).is_err() && ContentKey(Hash([6; 32])).decrypt(0, again).is_err());
    }
}
