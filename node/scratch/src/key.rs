//! The key that encrypts a set and its changes, with AES-256-GCM.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use std::io;

/// The key of one set.
#[derive(Debug, Clone)]
pub struct SetKey(LessSafeKey);

impl SetKey {
    /// # Errors
    /// None: every value is a key.
    pub fn new(key: &[u8; 32]) -> io::Result<Self> {
        UnboundKey::new(&AES_256_GCM, key).map(|key| Self(LessSafeKey::new(key))).map_err(damaged)
    }

    /// Encrypts `data` in its place. Its last bytes become the tag.
    pub(crate) fn encrypt(&self, nonce: [u8; NONCE_LEN], context: &[u8], data: &mut [u8]) -> io::Result<()> {
        let (plain, end) = data.split_at_mut(data.len() - MAX_TAG_LEN);
        let tag = self.0.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), plain);
        end.copy_from_slice(tag.map_err(damaged)?.as_ref());
        Ok(())
    }

    pub(crate) fn decrypt<'a>(
        &self,
        nonce: [u8; NONCE_LEN],
        context: &[u8],
        data: &'a mut [u8],
    ) -> io::Result<&'a [u8]> {
        Ok(self.0.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(context), data).map_err(damaged)?)
    }
}

fn damaged(_: ring::error::Unspecified) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged, or has another key")
}
