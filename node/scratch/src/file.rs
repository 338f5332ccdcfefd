//! A file of encrypted blocks of one size.
//!
//! The disk shows nothing of their content, not even their order. Whoever reads a block names the write that it
//! expects, so a write that the disk has lost is noticed.

use crate::key::SetKey;
use ring::aead::{MAX_TAG_LEN, NONCE_LEN};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// A block is the length of its content (2 bytes) and that with padding, both encrypted, and their tag.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// Most content of a block.
pub(crate) const CAPACITY: usize = BLOCK_BYTES - 2 - MAX_TAG_LEN;

/// One write of one block. Its bytes are the nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) block: u32,
    write: [u8; 8],
}

impl Place {
    pub(crate) fn encode(self) -> [u8; NONCE_LEN] {
        let mut bytes = [0; NONCE_LEN];
        bytes[..8].copy_from_slice(&self.write);
        bytes[8..].copy_from_slice(&self.block.to_be_bytes());
        bytes
    }

    pub(crate) const fn decode([write @ .., a, b, c, d]: [u8; NONCE_LEN]) -> Self {
        Self { block: u32::from_be_bytes([a, b, c, d]), write }
    }

    const fn offset(self) -> u64 {
        self.block as u64 * BLOCK_BYTES as u64
    }
}

#[derive(Debug)]
pub(crate) struct BlockFile {
    pub(crate) file: File,
    key: SetKey,
    /// Begins at random, because a process that was killed has used numbers that nobody knows.
    last_write: u64,
}

impl BlockFile {
    pub(crate) fn new(file: File, key: SetKey) -> Self {
        Self { file, key, last_write: rand::random() }
    }

    pub(crate) fn write(&mut self, block: u32, content: &[u8]) -> io::Result<Place> {
        self.last_write = self.last_write.wrapping_add(1);
        let place = Place { block, write: self.last_write.to_be_bytes() };
        let mut bytes = [0; BLOCK_BYTES];
        bytes[..2].copy_from_slice(&(content.len() as u16).to_be_bytes());
        bytes[2..][..content.len()].copy_from_slice(content);
        self.key.encrypt(place.encode(), &[], &mut bytes)?;
        self.file.write_all_at(&bytes, place.offset())?;
        Ok(place)
    }

    pub(crate) fn read(&self, place: Place) -> io::Result<Vec<u8>> {
        let mut bytes = [0; BLOCK_BYTES];
        self.file.read_exact_at(&mut bytes, place.offset())?;
        let plain = self.key.decrypt(place.encode(), &[], &mut bytes)?;
        let mut content = Vec::with_capacity(BLOCK_BYTES);
        content.extend_from_slice(&plain[2..][..usize::from(u16::from_be_bytes([plain[0], plain[1]]))]);
        Ok(content)
    }
}
