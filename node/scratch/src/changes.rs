//! Changes of a set, as a record that its owner stores beside a checkpoint.
//!
//! A record is a random nonce, and the entries in postcard, compressed and encrypted.

use crate::key::SetKey;
use crate::sorted_set::SortedSet;
use ring::aead::{MAX_TAG_LEN, NONCE_LEN};
use serde::{Deserialize, Serialize};
use std::io;

/// Entries that leave a set, and then those that join it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Changes<'a> {
    /// The entries that leave.
    #[serde(borrow)]
    pub removed: Vec<&'a [u8]>,
    /// The entries that join.
    #[serde(borrow)]
    pub added: Vec<&'a [u8]>,
}

impl Changes<'_> {
    /// The record with this `number`.
    pub fn encrypt(&self, key: &SetKey, number: u64) -> io::Result<Vec<u8>> {
        // All entries of a list repeat the id of their document.
        let packed = zstd::bulk::compress(&postcard::to_extend(self, Vec::new()).map_err(io::Error::other)?, 1)?;
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut record = [&nonce[..], &packed, &[0; MAX_TAG_LEN]].concat();
        key.encrypt(nonce, &number.to_be_bytes(), &mut record[NONCE_LEN..])?;
        Ok(record)
    }

    /// Applies the record with this `number` to `set`. Returns how many entries it names.
    pub fn replay(mut record: Vec<u8>, key: &SetKey, number: u64, set: &mut SortedSet) -> io::Result<usize> {
        let (nonce, rest) = record.split_first_chunk_mut().ok_or(io::ErrorKind::InvalidData)?;
        let plain = zstd::decode_all(key.decrypt(*nonce, &number.to_be_bytes(), rest)?)?;
        let Changes { removed, added } = postcard::from_bytes(&plain).map_err(io::Error::other)?;
        removed.iter().try_for_each(|entry| set.remove(entry))?;
        added.iter().try_for_each(|entry| set.insert(entry))?;
        Ok(removed.len() + added.len())
    }
}
