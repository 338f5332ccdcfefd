//! What identifies a content, and the pieces in which it travels.
//!
//! Content is cut into chunks. Their hashes, one after the other, are the *chunk list*. That is piece 0, and the chunks
//! are the pieces from 1 on. Content of one chunk needs no list: it is piece 0 itself.

use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Bytes of each chunk but the last.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;

/// The largest file. Its chunk list has 2 MiB.
pub const MAX_BYTES: u64 = 16 << 30;

/// The largest content: encryption adds a little to each chunk of a file.
pub(crate) const MAX_CONTENT_BYTES: u64 = MAX_BYTES + (MAX_BYTES >> 10);

/// A SHA-256 hash. As text, it has 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hash(pub [u8; 32]);

impl Hash {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self::from_digest(digest(&SHA256, bytes))
    }

    pub(crate) fn finish(context: Context) -> Self {
        Self::from_digest(context.finish())
    }

    fn from_digest(digest: ring::digest::Digest) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest.as_ref());
        Self(bytes)
    }
}

impl TryFrom<String> for Hash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| "a SHA-256 hash has 64 hexadecimal digits")
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> Self {
        hash.to_string()
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Names a content on disk and between nodes. It depends on the whole [`Spec`], so that a wrong description cannot take
/// the place of a right one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id(pub(crate) [u8; 16]);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Everything that a node needs to check a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// Its bytes.
    pub size: u64,
    /// The hash of all of them.
    pub sha256: Hash,
    /// The hash of piece 0.
    pub root: Hash,
}

/// A [`Spec`] whose hashes are written as bytes, and not as text.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Spec")]
pub(crate) struct BinarySpec {
    size: u64,
    #[serde(with = "BinaryHash")]
    sha256: Hash,
    #[serde(with = "BinaryHash")]
    root: Hash,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Hash")]
struct BinaryHash([u8; 32]);

impl Spec {
    pub(crate) const BYTES: usize = 8 + 32 + 32;

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [&self.size.to_be_bytes()[..], &self.sha256.0, &self.root.0].concat()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (size, rest) = bytes.split_first_chunk()?;
        let (sha256, rest) = rest.split_first_chunk()?;
        Some(Self { size: u64::from_be_bytes(*size), sha256: Hash(*sha256), root: Hash(*rest.first_chunk()?) })
    }

    pub(crate) fn id(&self) -> Id {
        let mut id = [0; 16];
        id.copy_from_slice(&Hash::of(&self.to_bytes()).0[..16]);
        Id(id)
    }

    /// The number of chunks. Empty content has one.
    pub(crate) fn chunks(&self) -> u32 {
        u32::try_from(self.size.div_ceil(CHUNK_BYTES as u64)).unwrap_or(u32::MAX - 1).max(1)
    }

    pub(crate) const fn has_list(&self) -> bool {
        self.size > CHUNK_BYTES as u64
    }

    pub(crate) fn pieces(&self) -> u32 {
        self.piece_of(self.chunks())
    }

    pub(crate) fn piece_of(&self, chunk: u32) -> u32 {
        chunk + u32::from(self.has_list())
    }

    /// None for the chunk list.
    pub(crate) fn chunk_of(&self, piece: u32) -> Option<u32> {
        piece.checked_sub(self.has_list().into())
    }

    pub(crate) fn piece_bytes(&self, piece: u32) -> usize {
        match self.chunk_of(piece) {
            None => self.chunks() as usize * size_of::<Hash>(),
            Some(chunk) => {
                self.size.saturating_sub(u64::from(chunk) * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize
            }
        }
    }
}

/// Computes the [`Spec`] of a content from its chunks.
pub(crate) struct Hasher {
    whole: Context,
    list: Vec<u8>,
    size: u64,
}

impl Default for Hasher {
    fn default() -> Self {
        Self { whole: Context::new(&SHA256), list: Vec::new(), size: 0 }
    }
}

impl Hasher {
    pub(crate) fn add(&mut self, chunk: &[u8]) {
        self.whole.update(chunk);
        self.list.extend(Hash::of(chunk).0);
        self.size += chunk.len() as u64;
    }

    pub(crate) const fn chunks(&self) -> u32 {
        (self.list.len() / size_of::<Hash>()) as u32
    }

    /// Also returns the chunk list.
    pub(crate) fn finish(self) -> (Spec, Vec<u8>) {
        let sha256 = Hash::finish(self.whole);
        let spec = Spec { size: self.size, sha256, root: sha256 };
        (if spec.has_list() { Spec { root: Hash::of(&self.list), ..spec } } else { spec }, self.list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_content_of_several_chunks_has_a_list() {
        for (size, pieces) in
            [(0, vec![0]), (CHUNK_BYTES, vec![CHUNK_BYTES]), (CHUNK_BYTES + 1, vec![64, CHUNK_BYTES, 1])]
        {
            let mut hasher = Hasher::default();
            vec![7; size].chunks(CHUNK_BYTES).for_each(|chunk| hasher.add(chunk));
            let (spec, _) = hasher.finish();
            assert_eq!((0..spec.pieces()).map(|piece| spec.piece_bytes(piece)).collect::<Vec<_>>(), pieces);
            assert_eq!(spec.root == spec.sha256, pieces.len() == 1);
            assert_eq!(Spec::from_bytes(&spec.to_bytes()), Some(spec));
        }
    }
}
