//! Reads a backup section by section, and uses nothing before its checksum was verified.
//!
//! Memory is allocated for one section at a time, and for an entry only as its sections arrive.

use super::{
    Counts, DATA_KEY, END, ENTRIES, FIRST_FORMAT, FORMAT, HISTORY, MAGIC, MAX_SECTION_BYTES, PART, PART_FORMAT, ROW,
    SECTION_HEADER, checksum,
};
use crate::codec::{BackupEntry, Codec};
use crate::encryption::at_rest::{Cipher, StoreKeyError, StoreKeys, WrappedKey};
use crate::format;
use peat_node_core::docs::row::RowView;
use peat_node_core::ids::Key;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::Path;

/// Kind and lengths before an entry's key.
const ENTRY_HEADER: usize = 7;

/// The file is not a complete and intact backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("read the backup")]
    Read(#[source] io::Error),
    /// The file does not begin like a backup.
    #[error("the file is not a backup of peat-node")]
    Magic,
    /// Another release wrote the backup.
    #[error("the backup has {what} {found}, this release reads {known}")]
    Format {
        /// Which format differs.
        what: &'static str,
        /// Format of the file.
        found: u32,
        /// Format that this release reads.
        known: u32,
    },
    /// The store was encrypted, and its key is missing.
    #[error("cannot decrypt the store")]
    Key(#[from] StoreKeyError),
    /// The caller could not use a row.
    #[error(transparent)]
    Row(io::Error),
    /// The last section is missing.
    #[error("the backup is cut short")]
    Short,
    /// A section is damaged.
    #[error("the backup is damaged in section {section}: {wrong}")]
    Damaged {
        /// Counted from 0.
        section: u64,
        /// What is wrong there.
        wrong: &'static str,
    },
}

/// Reads and checks a whole backup.
///
/// # Errors
/// [`BackupError`] for the first fault.
pub fn verify(file: &Path) -> Result<Counts, BackupError> {
    check_stream(open(file)?)
}

/// As [`verify`], from any source.
///
/// # Errors
/// As [`verify`].
pub fn check_stream(source: impl Read) -> Result<Counts, BackupError> {
    let mut decoder = Decoder::new(source)?;
    while decoder.entry()?.is_some() {}
    Ok(decoder.counts)
}

/// As [`check_stream`], and passes each row to `visit`. `keys`: those of the store, if it was encrypted.
///
/// # Errors
/// As [`verify`]. An error of `visit` is returned as [`BackupError::Row`].
pub fn read_rows(
    source: impl Read,
    keys: &StoreKeys,
    mut visit: impl FnMut(&Key, &RowView<'_>) -> io::Result<()>,
) -> Result<Counts, BackupError> {
    let mut decoder = Decoder::new(source)?;
    let mut codec = Codec::default();
    while let Some(entry) = decoder.entry()? {
        match entry {
            BackupEntry::DataKey(wrapped) => {
                codec = Codec::encrypted(Cipher::open(keys, WrappedKey::parse(&wrapped).as_slice())?.0);
            }
            BackupEntry::Row(key, value) => {
                let row = codec.decode(&key, &value).map(|(_, row)| row).unwrap_or_default();
                let parsed = Key::decode(&key).ok().zip(RowView::parse(&row).ok());
                let (key, view) = parsed.ok_or_else(|| decoder.damaged("a row cannot be read"))?;
                visit(&key, &view).map_err(BackupError::Row)?;
            }
            BackupEntry::History(..) => {}
        }
    }
    Ok(decoder.counts)
}

pub(super) fn open(file: &Path) -> Result<BufReader<File>, BackupError> {
    Ok(BufReader::new(File::open(file).map_err(BackupError::Read)?))
}

/// Decodes the entries of a backup.
#[derive(Debug)]
pub(super) struct Decoder<R> {
    source: R,
    /// Body of the current section.
    body: Vec<u8>,
    /// How much of `body` was decoded.
    used: usize,
    sections: u64,
    format: u16,
    counts: Counts,
    /// The content of [`super::PART_FILE`].
    pub(super) part: Option<Vec<u8>>,
    /// Whether rows may have document format 2. Encrypted ones do not show that.
    pub(super) has_format_2: bool,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(mut source: R) -> Result<Self, BackupError> {
        let mut magic = [0; MAGIC.len()];
        match read_exact(&mut source, &mut magic) {
            Err(BackupError::Short) => return Err(BackupError::Magic),
            read => read?,
        }
        if magic != *MAGIC {
            return Err(BackupError::Magic);
        }
        let mut format = [0; 2];
        let mut store = [0; 4];
        read_exact(&mut source, &mut format)?;
        let format = u16::from_be_bytes(format);
        if ![FIRST_FORMAT, FORMAT, PART_FORMAT].contains(&format) {
            return Err(BackupError::Format { what: "format", found: format.into(), known: PART_FORMAT.into() });
        }
        read_exact(&mut source, &mut store)?;
        let store = u32::from_be_bytes(store);
        let Some(format::Format { has_format_2, .. }) = format::Format::of(store) else {
            return Err(BackupError::Format { what: "store format", found: store, known: format::LATEST });
        };
        let counts = Counts { is_partial: format == PART_FORMAT, ..Counts::default() };
        let mut decoder =
            Self { source, body: Vec::new(), used: 0, sections: 0, format, counts, part: None, has_format_2 };
        if counts.is_partial {
            let (PART, _, part) = decoder.raw_entry()? else { return Err(decoder.damaged("its part is not named")) };
            decoder.part = Some(part);
        }
        Ok(decoder)
    }

    /// The next entry; `None` after the last one of a complete backup.
    pub(super) fn entry(&mut self) -> Result<Option<BackupEntry>, BackupError> {
        if self.used == self.body.len() && self.section()? == END {
            return self.end().map(|()| None);
        }
        let (kind, key, value) = self.raw_entry()?;
        let entry = match kind {
            ROW => BackupEntry::Row(key, value),
            HISTORY => BackupEntry::History(key, value),
            DATA_KEY => BackupEntry::DataKey(value),
            _ => return Err(self.damaged("an entry of an unknown kind")),
        };
        if !entry.is_intact() {
            return Err(self.damaged("an entry does not match its checksum"));
        }
        self.counts.add(&entry);
        Ok(Some(entry))
    }

    /// Kind, key and value of the next entry.
    fn raw_entry(&mut self) -> Result<(u8, Vec<u8>, Vec<u8>), BackupError> {
        let header = self.take(ENTRY_HEADER)?;
        let [kind, k0, k1, v0, v1, v2, v3] = header[..] else { return Err(self.damaged("an entry is cut")) };
        let key = self.take(u16::from_be_bytes([k0, k1]).into())?;
        Ok((kind, key, self.take(u32::from_be_bytes([v0, v1, v2, v3]) as usize)?))
    }

    pub(super) const fn counts(&self) -> Counts {
        self.counts
    }

    /// The next `length` bytes of the stream of entries, across sections.
    fn take(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let mut taken = Vec::with_capacity(length.min(MAX_SECTION_BYTES));
        while taken.len() < length {
            if self.used == self.body.len() && self.section()? == END {
                return Err(self.damaged("an entry is cut"));
            }
            let until = self.body.len().min(self.used + length - taken.len());
            taken.extend_from_slice(&self.body[self.used..until]);
            self.used = until;
        }
        Ok(taken)
    }

    /// Reads the next section and returns its kind.
    fn section(&mut self) -> Result<u8, BackupError> {
        let mut header = [0; SECTION_HEADER];
        read_exact(&mut self.source, &mut header)?;
        let kind = header[0];
        let rest = &header[1..];
        let length = number(&rest[..4]);
        if !(1..=MAX_SECTION_BYTES as u64).contains(&length) {
            return Err(self.damaged("its length is impossible"));
        }
        self.body.resize(length as usize, 0);
        self.used = 0;
        read_exact(&mut self.source, &mut self.body)?;
        if checksum(self.sections, kind, &self.body) != number(&rest[4..]) {
            return Err(self.damaged("its checksum does not match"));
        }
        if kind != ENTRIES && kind != END {
            return Err(self.damaged("its kind is unknown"));
        }
        self.sections += 1;
        Ok(kind)
    }

    fn end(&mut self) -> Result<(), BackupError> {
        // Entries that were left out cannot be counted here.
        let left_out = self.counts.encode(FIRST_FORMAT).len()..;
        self.counts.left_out = self.body.get(left_out).map_or(0, number);
        if self.body != self.counts.encode(self.format) {
            return Err(self.damaged("its counts do not match the entries"));
        }
        match read_exact(&mut self.source, &mut [0]) {
            Err(BackupError::Short) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(self.damaged("something follows the end")),
        }
    }

    const fn damaged(&self, wrong: &'static str) -> BackupError {
        BackupError::Damaged { section: self.sections, wrong }
    }
}

fn read_exact(source: &mut impl Read, bytes: &mut [u8]) -> Result<(), BackupError> {
    source.read_exact(bytes).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => BackupError::Short,
        _ => BackupError::Read(error),
    })
}

/// Big endian.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
