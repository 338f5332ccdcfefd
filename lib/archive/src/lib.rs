//! The archive of `kubectl peat backup` and `peat-node backup --complete`: named parts in one stream.
//!
//! The header is [`MAGIC`], the format (1 byte), whether a key was given (1), a salt (32), and a value that tells a
//! wrong key from damage (16). Records follow: a length (4, big endian), and that many bytes of AES-256-GCM. The key is
//! derived from the salt, and the nonce is the number of the record. Without a key, one of zeros is used.
//!
//! A record has the length of a name (1 byte), the name, and data. Records in a row with one name make a part. A record
//! without a name ends the archive. So a reader notices any change, and an archive that was cut short.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{ArchiveError, Reader};
pub use write::Writer;

use peat_files::{hkdf, key_file, text};
use ring::aead::{AES_256_GCM, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::path::Path;

/// Begins each archive.
pub const MAGIC: &[u8; 8] = b"PEATARCH";

const FORMAT: u8 = 1;
const SALT_BYTES: usize = 32;
const CHECK_BYTES: usize = 16;

/// Most data of one record.
const RECORD_BYTES: usize = 256 * 1024;

/// Names of parts, in their order.
pub mod part {
    /// The objects of the mesh as JSON. Only `kubectl peat` writes it.
    pub const KUBERNETES: &str = "kubernetes";
    /// The backup of the store, as `peat-node backup` writes it.
    pub const STORE: &str = "store";
    /// Begins the names of the files in the folder `files` of the node.
    pub const FILES: &str = "files/";
    /// Begins the names of the files with its key, its name and its certificate as a site.
    pub const IDENTITY: &str = "identity/";
    /// The file of this name in the data directory: whether the node uses document format 2. Releases up to 753cf511
    /// skip it.
    pub const DOCUMENT_FORMAT: &str = "document-format";
    /// The [`Summary`](super::Summary) as JSON.
    pub const SUMMARY: &str = "summary";
}

/// A key of archives.
pub type Key = [u8; 32];

/// What an archive has of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Documents of applications.
    pub documents: u64,
    /// Files with their content.
    pub files: u64,
    /// Files whose content the node did not have.
    pub files_missing: u64,
    /// Damaged entries of the store that were left out.
    pub left_out: u64,
    /// Whether the node was a partial replica.
    pub partial: bool,
}

/// Reads a file with one key on each line. The first one encrypts, and all of them decrypt.
///
/// # Errors
/// The file cannot be read, or is no such file. The error has none of its content.
pub fn read_keys(path: &Path) -> io::Result<Vec<Key>> {
    let advice = "make one with `head -c 32 /dev/urandom | base64`";
    key_file::keys(&text::read_start(File::open(path)?)?)
        .map_err(|error| io::Error::other(format!("{error}: {advice}")))
}

/// The cipher of one archive.
struct Cipher {
    key: LessSafeKey,
    check: [u8; CHECK_BYTES],
    records: u64,
}

impl Cipher {
    fn new(key: Option<&Key>, salt: &[u8]) -> io::Result<Self> {
        let derive = |purpose: &[u8]| hkdf::derive(salt, key.unwrap_or(&[0; 32]), purpose);
        let key = UnboundKey::new(&AES_256_GCM, &derive(b"peat archive 1")).map_err(|_| failed())?;
        let check = derive(b"peat archive check 1").first_chunk().copied().unwrap_or_default();
        Ok(Self { key: LessSafeKey::new(key), check, records: 0 })
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.records.to_be_bytes());
        self.records += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

fn failed() -> io::Error {
    io::Error::other("the cipher failed")
}
