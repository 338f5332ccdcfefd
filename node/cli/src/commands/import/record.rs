//! What the readers of all formats share: the bytes that they read, and the records that they make of them.

use peat_cli::output::printable;
use serde_json::{Map, Value};
use std::io::{self, BufRead as _, BufReader, Read};

/// Most bytes of one record: the largest document, with room for escapes.
pub(super) const MAX_RECORD_BYTES: usize = 8 << 20;

/// Most characters of a value, and most names of a list, that a message shows.
const SHOWN_CHARS: usize = 60;
const SHOWN_NAMES: usize = 20;

pub(super) type Fields = Map<String, Value>;

/// Called with the first line of each record, and its fields or the reason why it has none.
pub(super) type Visit<'a> = dyn FnMut(u64, Result<Fields, String>) -> io::Result<()> + 'a;

/// An error that ends the import.
pub(super) fn refusal(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// The beginning of a text from the file, for a message.
pub(super) fn quote(text: &str) -> String {
    let end = text.char_indices().nth(SHOWN_CHARS).map_or(text.len(), |(end, _)| end);
    format!("`{}{}`", printable(&text[..end]), if end < text.len() { "…" } else { "" })
}

/// The first of some names from the file, for a message.
pub(super) fn quote_all<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter();
    let shown: Vec<_> = names.by_ref().take(SHOWN_NAMES).map(|name| quote(name)).collect();
    match names.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// UTF-8, byte by byte.
pub(super) struct Bytes<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    /// The line of the next byte, from 1.
    pub(super) line: u64,
}

impl<'a> Bytes<'a> {
    pub(super) fn new(input: impl Read + 'a) -> Self {
        Self { input: BufReader::new(Box::new(input)), line: 1 }
    }

    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.input.fill_buf()?.first().copied())
    }

    pub(super) fn next(&mut self) -> io::Result<Option<u8>> {
        let Some(byte) = self.peek()? else { return Ok(None) };
        self.input.consume(1);
        self.line += u64::from(byte == b'\n' || (byte == b'\r' && self.peek()? != Some(b'\n')));
        Ok(Some(byte))
    }

    /// Takes the next byte if it is `wanted`.
    pub(super) fn take(&mut self, wanted: u8) -> io::Result<bool> {
        Ok(self.peek()? == Some(wanted) && self.next()?.is_some())
    }

    /// Skips white space, and the byte order marks of files that were joined. Returns the next byte without taking it.
    pub(super) fn peek_after_blanks(&mut self) -> io::Result<Option<u8>> {
        while self.peek()?.is_some_and(|byte| byte.is_ascii_whitespace() || "\u{feff}".as_bytes().contains(&byte)) {
            self.next()?;
        }
        self.peek()
    }
}
