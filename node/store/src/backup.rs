//! The file that `peat-node backup` writes and `peat-node restore` reads.
//!
//! It has rows and histories, and neither the node's key, its peers, the id of the store, nor quarantined rows.
//!
//! Layout, all numbers big endian: the magic `PEATBKUP`, the format of the file (2 bytes), the format of the store (4),
//! then sections. A section is its kind (1 byte), the length of its body (4, at most [`MAX_SECTION_BYTES`]), XXH3-64
//! (8) over its number (8), kind and body, and the body.
//!
//! Sections of kind 1 form one stream of entries, which may span sections. An entry is its kind (1 byte: 1 row, 2
//! history record, 3 data key, which comes first and only from an encrypted store), the length of its key (2, 0 for a
//! data key), the length of its value (4), key and value as the store has them. So each value has its own checksum,
//! encrypted values stay encrypted, and the data key is wrapped by a key of `--store-key-file`.
//!
//! Only a node that holds a part writes format 3. It has an entry of kind 4 before all others, without a key: the node's
//! file [`PART_FILE`]. Earlier releases refuse it, and so never take the part for the whole.
//!
//! The format of the store says whether its rows may have document format 2. Earlier releases refuse such a backup too.
//!
//! One section of kind 2 ends the file: rows (8), history records (8), and damaged entries of the store that were left
//! out (8; not in format 1).

mod read;
mod restore;

pub use read::{BackupError, check_stream, read_rows, verify};
pub use restore::{RESTORED_FILE, RestoreError, restore, restore_stream, restored_at};

use crate::codec::BackupEntry;
use crate::fail_point::{FailPoint, reach};
use crate::format::Format;
use crate::{BackupEntries, Store, StoreError};
use std::iter::Peekable;
use tracing::warn;
use xxhash_rust::xxh3::Xxh3Default;

const MAGIC: &[u8; 8] = b"PEATBKUP";

/// Format of the file.
const FORMAT: u16 = 2;

/// Format of the backup of a part.
const PART_FORMAT: u16 = 3;

/// The file in the data folder that says which part the store has. Its content is the node's business.
pub const PART_FILE: &str = "hold";

/// Without the number of entries that were left out; still read.
const FIRST_FORMAT: u16 = 1;

/// Most bytes of a section's body, and so of memory that a reader allocates at once.
const MAX_SECTION_BYTES: usize = 256 * 1024;

const ENTRIES: u8 = 1;
const END: u8 = 2;
const ROW: u8 = 1;
const HISTORY: u8 = 2;
const DATA_KEY: u8 = 3;
const PART: u8 = 4;

/// Kind, length and checksum of a section.
const SECTION_HEADER: usize = 13;

/// What a backup contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Rows, including those of deleted documents.
    pub rows: u64,
    /// History records.
    pub history: u64,
    /// Damaged entries of the store that were left out.
    pub left_out: u64,
    /// Whether its node held only a part of the mesh.
    pub is_partial: bool,
}

impl Counts {
    const fn add(&mut self, entry: &BackupEntry) {
        match entry {
            BackupEntry::Row(..) => self.rows += 1,
            BackupEntry::History(..) => self.history += 1,
            BackupEntry::DataKey(_) => {}
        }
    }

    /// The body of the last section.
    fn encode(&self, format: u16) -> Vec<u8> {
        let mut body = [self.rows.to_be_bytes(), self.history.to_be_bytes()].concat();
        if format > FIRST_FORMAT {
            body.extend(self.left_out.to_be_bytes());
        }
        body
    }
}

/// Encodes entries as a backup, piece by piece.
pub struct Encoder {
    entries: Peekable<BackupEntries>,
    /// Encoded entries that are not in a section yet.
    buffer: Vec<u8>,
    counts: Counts,
    sections: u64,
    state: State,
    has_format_2: bool,
}

enum State {
    /// Nothing was returned yet.
    Header,
    /// Entries are being returned.
    Entries,
    /// The last section was returned.
    Done,
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoder").field("counts", &self.counts).finish_non_exhaustive()
    }
}

impl Encoder {
    /// The backup of `store` as it is now. Reads nothing until [`Encoder::piece`] is called.
    ///
    /// # Errors
    /// Those of [`Store::entries`].
    pub fn of_store(store: &dyn Store) -> Result<Self, StoreError> {
        let entries = store.entries()?;
        // In this order, so that the format covers every entry.
        Ok(Self { has_format_2: store.has_format_2(), ..Self::new(entries) })
    }

    pub(crate) fn new(entries: BackupEntries) -> Self {
        Self {
            entries: entries.peekable(),
            buffer: Vec::new(),
            counts: Counts::default(),
            sections: 0,
            state: State::Header,
            has_format_2: false,
        }
    }

    /// Makes it the backup of a part. `part`: the content of [`PART_FILE`]. Call it before [`Encoder::piece`].
    pub fn of_part(mut self, part: &[u8]) -> Self {
        self.push(PART, (0, &[]), (u32::try_from(part.len()).unwrap_or(u32::MAX), part));
        self.counts.is_partial = true;
        self
    }

    /// The next piece, at most about 256 KiB; `None` at the end. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read; the backup is then useless.
    pub fn piece(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        match self.state {
            State::Header => {
                self.state = State::Entries;
                let is_encrypted = matches!(self.entries.peek(), Some(Ok(BackupEntry::DataKey(_))));
                // A backup has values and no tables, so earlier releases can restore that of a compressed store.
                let store_format =
                    Format { is_encrypted, is_compressed: false, has_format_2: self.has_format_2 }.number();
                let format = if self.counts.is_partial { PART_FORMAT } else { FORMAT };
                Ok(Some([&MAGIC[..], &format.to_be_bytes(), &store_format.to_be_bytes()].concat()))
            }
            State::Entries => {
                reach(FailPoint::InBackup);
                self.fill_buffer()?;
                if self.buffer.is_empty() {
                    self.state = State::Done;
                    let counts = self.counts.encode(FORMAT);
                    return Ok(Some(self.section(END, &counts)));
                }
                let rest = self.buffer.split_off(self.buffer.len().min(MAX_SECTION_BYTES));
                let body = std::mem::replace(&mut self.buffer, rest);
                Ok(Some(self.section(ENTRIES, &body)))
            }
            State::Done => Ok(None),
        }
    }

    fn fill_buffer(&mut self) -> Result<(), StoreError> {
        while self.buffer.len() < MAX_SECTION_BYTES {
            let Some(entry) = self.entries.next().transpose()? else { return Ok(()) };
            let kind = match &entry {
                BackupEntry::Row(..) => ROW,
                BackupEntry::History(..) => HISTORY,
                BackupEntry::DataKey(_) => DATA_KEY,
            };
            let (key, value) = entry.key_and_value();
            let lengths = (u16::try_from(key.len()), u32::try_from(value.len()));
            let (Ok(key_length), Ok(value_length), true) = (lengths.0, lengths.1, entry.is_intact()) else {
                warn!("a damaged entry of the store is left out of a backup");
                self.counts.left_out += 1;
                continue;
            };
            self.push(kind, (key_length, key), (value_length, value));
            self.counts.add(&entry);
        }
        Ok(())
    }

    fn push(&mut self, kind: u8, (key_length, key): (u16, &[u8]), (value_length, value): (u32, &[u8])) {
        self.buffer.push(kind);
        self.buffer.extend(key_length.to_be_bytes());
        self.buffer.extend(value_length.to_be_bytes());
        self.buffer.extend(key);
        self.buffer.extend(value);
    }

    fn section(&mut self, kind: u8, body: &[u8]) -> Vec<u8> {
        let sum = checksum(self.sections, kind, body);
        self.sections += 1;
        let mut section = Vec::with_capacity(SECTION_HEADER + body.len());
        section.push(kind);
        section.extend(u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes());
        section.extend(sum.to_be_bytes());
        section.extend(body);
        section
    }
}

fn checksum(number: u64, kind: u8, body: &[u8]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(&number.to_be_bytes());
    hash.update(&[kind]);
    hash.update(body);
    hash.digest()
}

#[cfg(test)]
mod tests;
