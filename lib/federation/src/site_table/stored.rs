//! The site table as a value of a Secret, which has at most 1 MiB.
//!
//! Format 1 is the protobuf message. Format 2 is that message in a Zstandard frame. Only a site table that might not fit
//! otherwise gets format 2, so that an earlier release can still read the site table of a smaller hub.

use super::SiteTable;
use prost::Message as _;

/// Largest site table in format 1.
const MAX_PLAIN_BYTES: usize = 900 * 1024;

/// More than any site table has.
const MAX_BYTES: usize = 16 << 20;

/// The magic number of a Zstandard frame. A message in format 1 begins with the byte 10.
const COMPRESSED: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

impl SiteTable {
    /// Its stored form.
    pub fn to_stored(&self) -> Vec<u8> {
        let plain = self.encode_to_vec();
        if plain.len() <= MAX_PLAIN_BYTES {
            return plain;
        }
        // Compression fails only without memory. The API server then refuses the Secret, and nothing is lost.
        zstd::bulk::compress(&plain, zstd::DEFAULT_COMPRESSION_LEVEL).unwrap_or(plain)
    }

    /// Reads either format. None if the value is damaged.
    pub fn from_stored(bytes: &[u8]) -> Option<Self> {
        if bytes.starts_with(&COMPRESSED) {
            Self::decode(&zstd::bulk::decompress(bytes, MAX_BYTES).ok()?[..]).ok()
        } else {
            Self::decode(bytes).ok()
        }
    }
}
