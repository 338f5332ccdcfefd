//! Parses the batches of a journal.
//!
//! A batch is 1, the number of its entries (4 bytes, little endian like all numbers), its sequence number (8); the
//! entries; 3, XXH3-64 of the entries (8), `FJL` and 3. An entry is 2, kind, compression, keyspace (8), length of the
//! key (2), of the value (4), of the stored value (4, the same, since nothing is compressed here), key, value.

use crate::sectors::SectorFile;
use std::io;
use std::ops::Range;
use xxhash_rust::xxh3::Xxh3Default;

const START_TAG: u8 = 1;
const ENTRY_TAG: u8 = 2;
const END_TAG: u8 = 3;
const MAGIC: &[u8] = b"FJL\x03";

/// Lengths of a batch's start, of an entry before its key, and of a batch's end.
pub(super) const START_BYTES: u64 = 13;
pub(super) const HEAD_BYTES: u64 = 21;
pub(super) const END_BYTES: usize = 13;

pub(super) const BUFFER_BYTES: usize = 64 * 1024;

/// A batch, as far as it could be parsed.
pub(super) struct Batch {
    /// The bytes that were read for it. Those of a broken batch may end behind the file.
    pub(super) place: Range<u64>,
    /// fjall's sequence number, which no checksum covers.
    pub(super) seqno: u64,
    pub(super) entries: Vec<Entry>,
    pub(super) integrity: Integrity,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Integrity {
    Intact,
    /// Its framing is valid: every tag, both lengths of each value, and the end. So the next batch follows it.
    WrongChecksum,
    /// Its framing is not. This is also what follows the last batch.
    Broken,
}

/// A write or a removal of one key.
pub(super) struct Entry {
    /// Offset of its tag.
    pub(super) start: u64,
    pub(super) keyspace: u64,
    pub(super) key: Vec<u8>,
    pub(super) value: Range<u64>,
    pub(super) is_removal: bool,
}

/// One bit of a file.
#[derive(Clone, Copy)]
pub(super) struct Bit {
    pub(super) offset: u64,
    pub(super) mask: u8,
}

/// Why parsing stopped.
enum Stop {
    Failed(io::Error),
    Broken,
}

pub(super) struct BatchReader<'a> {
    file: &'a SectorFile,
    buffer: Vec<u8>,
    buffer_start: u64,
    at: u64,
    /// A bit of the framing that is read inverted.
    pub(super) inverted: Option<Bit>,
}

impl<'a> BatchReader<'a> {
    pub(super) const fn new(file: &'a SectorFile) -> Self {
        Self { file, buffer: Vec::new(), buffer_start: 0, at: 0, inverted: None }
    }

    /// Parses the batch at this offset.
    pub(super) fn read(&mut self, start: u64) -> io::Result<Batch> {
        self.at = start;
        let mut batch = Batch { place: start..start, seqno: 0, entries: Vec::new(), integrity: Integrity::Broken };
        if let Err(Stop::Failed(error)) = self.parse(&mut batch) {
            return Err(error);
        }
        batch.place.end = self.at;
        Ok(batch)
    }

    /// The first offset in `range` at which a batch may start.
    pub(super) fn find_start(&self, range: Range<u64>) -> io::Result<Option<u64>> {
        const TAGS_APART: usize = START_BYTES as usize;
        const STEP: u64 = 4096;
        /// A batch begins with its tag, and its first entry follows at a fixed distance.
        const fn is_start(bytes: &[u8]) -> bool {
            bytes[0] == START_TAG && bytes[TAGS_APART] == ENTRY_TAG
        }
        for at in range.step_by(STEP as usize) {
            let bytes = self.file.read(at..at + STEP + START_BYTES)?;
            if let Some(found) = bytes.windows(TAGS_APART + 1).position(is_start) {
                return Ok(Some(at + found as u64));
            }
        }
        Ok(None)
    }

    fn parse(&mut self, batch: &mut Batch) -> Result<(), Stop> {
        self.tag(START_TAG)?;
        let count = u32::from_le_bytes(self.framing()?);
        batch.seqno = u64::from_le_bytes(self.framing()?);
        let mut hash = Xxh3Default::new();
        for _ in 0..count {
            batch.entries.push(self.entry(&mut hash)?);
        }
        self.tag(END_TAG)?;
        let checksum = u64::from_le_bytes(self.framing()?);
        if self.framing::<4>()? == MAGIC {
            batch.integrity = if hash.digest() == checksum { Integrity::Intact } else { Integrity::WrongChecksum };
        }
        Ok(())
    }

    fn entry(&mut self, hash: &mut Xxh3Default) -> Result<Entry, Stop> {
        let start = self.at;
        self.tag(ENTRY_TAG)?;
        let head = self.framing::<20>()?;
        hash.update(&[ENTRY_TAG]);
        hash.update(&head);
        let [keyspace, key_bytes, value_bytes, stored_bytes] =
            [&head[2..10], &head[10..12], &head[12..16], &head[16..]].map(number);
        if value_bytes != stored_bytes {
            return Err(Stop::Broken);
        }
        let mut key = Vec::new();
        self.consume(key_bytes, |bytes| key.extend_from_slice(bytes))?;
        hash.update(&key);
        let value = self.at..self.at + value_bytes;
        self.consume(value_bytes, |bytes| hash.update(bytes))?;
        Ok(Entry { start, keyspace, key, value, is_removal: head[0] != 0 })
    }

    fn tag(&mut self, expected: u8) -> Result<(), Stop> {
        if self.framing()? == [expected] { Ok(()) } else { Err(Stop::Broken) }
    }

    fn framing<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let start = self.at;
        let mut bytes = [0; N];
        let mut filled = 0;
        self.consume(N as u64, |part| {
            bytes[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
        })?;
        if let Some(Bit { offset, mask }) = self.inverted
            && (start..self.at).contains(&offset)
        {
            bytes[(offset - start) as usize] ^= mask;
        }
        Ok(bytes)
    }

    /// Passes the next bytes to `take` in parts, so that a damaged `length` needs no memory.
    fn consume(&mut self, length: u64, mut take: impl FnMut(&[u8])) -> Result<(), Stop> {
        let end = self.at + length;
        if end > self.file.length() {
            self.at = end;
            return Err(Stop::Broken);
        }
        while self.at < end {
            if !(self.buffer_start..self.buffer_start + self.buffer.len() as u64).contains(&self.at) {
                self.buffer = self.file.read(self.at..self.at + BUFFER_BYTES as u64).map_err(Stop::Failed)?;
                self.buffer_start = self.at;
            }
            let buffered = &self.buffer[(self.at - self.buffer_start) as usize..];
            let part = &buffered[..buffered.len().min((end - self.at) as usize)];
            take(part);
            self.at += part.len() as u64;
        }
        Ok(())
    }
}

/// Whether these [`END_BYTES`] look like the end of a batch.
pub(super) fn is_end(bytes: &[u8]) -> bool {
    bytes[0] == END_TAG && bytes.ends_with(MAGIC)
}

/// Little endian, of eight bytes at most.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
