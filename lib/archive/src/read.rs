//! Reads an archive. No byte is returned before it was authenticated.

use crate::{CHECK_BYTES, Cipher, FORMAT, Key, MAGIC, RECORD_BYTES, SALT_BYTES, Summary, part};
use ring::aead::{Aad, MAX_TAG_LEN};
use std::io::{self, ErrorKind, Read};

const MAX_RECORD: usize = 1 + u8::MAX as usize + RECORD_BYTES + MAX_TAG_LEN;

/// Why an archive cannot be used. It is the cause of an [`io::Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// It does not begin like an archive.
    #[error("it is no archive of `kubectl peat backup` or `peat-node backup --complete`")]
    Magic,
    /// A later release wrote it.
    #[error("the archive has format {0}, and this release reads {FORMAT}: use a later release")]
    Format(u8),
    /// It needs a key.
    #[error("the archive is encrypted: name its key with --key-file")]
    NoKey,
    /// It needs another key.
    #[error("the archive is encrypted with a key that --key-file does not have")]
    WrongKey,
    /// A key was given, which then proves nothing about the origin of the archive.
    #[error("the archive is not encrypted: leave out --key-file")]
    Plain,
    /// Its end is missing.
    #[error("the archive is cut short")]
    Short,
    /// A record was changed.
    #[error("the archive is damaged after {0} bytes")]
    Damaged(u64),
    /// It is intact, and lacks a part.
    #[error("the archive has no part `{0}`")]
    Lacks(&'static str),
}

impl From<ArchiveError> for io::Error {
    fn from(error: ArchiveError) -> Self {
        Self::new(ErrorKind::InvalidData, error)
    }
}

/// Reads an archive part by part. As a [`Read`], it returns the data of the current part.
pub struct Reader<R> {
    source: R,
    cipher: Cipher,
    /// Bytes of the records before the last one.
    offset: u64,
    /// The name of the current part.
    part: Option<String>,
    /// The name of the last record, its plaintext, and where its unread data begins.
    name: String,
    record: Vec<u8>,
    unread: usize,
}

impl<R> std::fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("part", &self.part).finish_non_exhaustive()
    }
}

impl<R: Read> Reader<R> {
    /// Opens an archive with one of `keys`, or one that is not encrypted if there are none.
    ///
    /// # Errors
    /// [`ArchiveError`], and those of `source`.
    pub fn new(mut source: R, keys: &[Key]) -> io::Result<Self> {
        let mut magic = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if magic != MAGIC {
            return Err(ArchiveError::Magic.into());
        }
        let mut header = [0; 2 + SALT_BYTES + CHECK_BYTES];
        read_exact(&mut source, &mut header)?;
        let (salt, check) = header[2..].split_at(SALT_BYTES);
        let (keys, mismatch) = match (header[0], header[1] != 0, keys.is_empty()) {
            (FORMAT, true, false) => (keys.iter().map(Some).collect(), ArchiveError::WrongKey),
            (FORMAT, false, true) => (vec![None], ArchiveError::Damaged(0)),
            (FORMAT, true, true) => return Err(ArchiveError::NoKey.into()),
            (FORMAT, false, false) => return Err(ArchiveError::Plain.into()),
            (format, ..) => return Err(ArchiveError::Format(format).into()),
        };
        let mut ciphers = keys.into_iter().filter_map(|key| Cipher::new(key, salt).ok());
        let cipher = ciphers.find(|cipher| cipher.check == check).ok_or(mismatch)?;
        let mut reader =
            Self { source, cipher, offset: 0, part: None, name: String::new(), record: Vec::new(), unread: 0 };
        reader.next_record()?;
        Ok(reader)
    }

    /// Skips the rest of the current part, and returns the name of the next. None at the end of a whole archive.
    ///
    /// # Errors
    /// As [`Reader::new`].
    pub fn next_part(&mut self) -> io::Result<Option<String>> {
        while self.is_in_part() {
            self.next_record()?;
        }
        self.part = Some(self.name.clone()).filter(|name| !name.is_empty());
        Ok(self.part.clone())
    }

    /// Skips to the part `name`.
    ///
    /// # Errors
    /// Also if there is no such part.
    pub fn find(&mut self, name: &'static str) -> io::Result<()> {
        while self.next_part()?.ok_or(ArchiveError::Lacks(name))? != name {}
        Ok(())
    }

    /// Reads and checks the rest of the archive, and returns its summary.
    ///
    /// # Errors
    /// As [`Reader::find`].
    pub fn finish(mut self) -> io::Result<Summary> {
        if self.part.as_deref() != Some(part::SUMMARY) {
            self.find(part::SUMMARY)?;
        }
        let summary = serde_json::from_reader(&mut self)?;
        while self.next_part()?.is_some() {}
        Ok(summary)
    }

    fn is_in_part(&self) -> bool {
        self.part.as_ref() == Some(&self.name)
    }

    fn next_record(&mut self) -> io::Result<()> {
        let mut length = [0; 4];
        let damaged = ArchiveError::Damaged(self.offset);
        read_exact(&mut self.source, &mut length)?;
        let length = Some(u32::from_be_bytes(length) as usize).filter(|length| *length <= MAX_RECORD).ok_or(damaged)?;
        let mut record = std::mem::take(&mut self.record);
        self.unread = 0;
        record.resize(length, 0);
        read_exact(&mut self.source, &mut record)?;
        let nonce = self.cipher.next_nonce();
        let plain = self.cipher.key.open_in_place(nonce, Aad::empty(), &mut record).map_err(|_| damaged)?;
        let name = plain.split_first().and_then(|(length, rest)| rest.get(..usize::from(*length)));
        name.and_then(|name| str::from_utf8(name).ok()).ok_or(damaged)?.clone_into(&mut self.name);
        record.truncate(length - MAX_TAG_LEN);
        self.record = record;
        self.unread = 1 + self.name.len();
        self.offset += 4 + length as u64;
        Ok(())
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.is_in_part() && self.unread == self.record.len() {
            self.next_record()?;
        }
        let read = if self.is_in_part() { (&self.record[self.unread..]).read(buffer)? } else { 0 };
        self.unread += read;
        Ok(read)
    }
}

fn read_exact(source: &mut impl Read, bytes: &mut [u8]) -> io::Result<()> {
    let is_short = |error: &io::Error| error.kind() == ErrorKind::UnexpectedEof;
    source.read_exact(bytes).map_err(|error| if is_short(&error) { ArchiveError::Short.into() } else { error })
}
