//! The file of an import as UTF-8, which can be read several times.

use super::record::{Bytes, quote, refusal};
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, Read, Seek as _};

/// Bytes that are read at a time, and used to detect the format.
const CHUNK: usize = 64 * 1024;

/// How files begin that are neither JSON nor CSV, and what to do with them.
const SIGNATURES: [(&[u8], &str); 10] = [
    (b"<", "it is XML or HTML, but import reads JSON and CSV"),
    (b"```", "line 1 is a Markdown code fence: remove it, and the last line"),
    (b"//", "line 1 is a comment, which JSON does not have: remove it"),
    (b"/*", "line 1 is a comment, which JSON does not have: remove it"),
    (b"PK\x03\x04", "it is a ZIP file or a workbook: unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "it is a workbook: save the sheet as CSV"),
    (b"\x1f\x8b", "it is compressed: import the output of `gunzip -c`"),
    (b"SQLite format 3", "it is a database: import the output of `sqlite3 -json`"),
    (b"\x6d\xe2\x99\x81", "it is an archive of mongodump: restore it, and import the output of `mongoexport`"),
    (b"\xff\xfe\0\0", "it is UTF-32: save it as UTF-8"),
];

const BINARY: &str = "it has NUL bytes, so it is not text. For a .bson file of mongodump, import the output of \
                      `bsondump`; for a backup of a node, use `peat-node restore`";

/// Western words have fewer letters beyond ASCII in a row. Cyrillic, Greek and Asian ones have more.
const MAX_WESTERN_RUN: usize = 4;

pub(super) struct Input {
    file: File,
    encoding: &'static Encoding,
}

impl Input {
    /// Finds the encoding, unless `label` names it, and checks the whole text. Without a file it reads standard input.
    pub(super) fn open(file: Option<File>, label: Option<&str>, notes: &mut Vec<String>) -> io::Result<Self> {
        let file = match file {
            Some(file) if file.metadata()?.is_file() => file,
            Some(pipe) => spool(pipe)?,
            None => spool(io::stdin())?,
        };
        let mut input = Self { file, encoding: UTF_8 };
        let start = read_chunk(input.raw()?)?;
        if let Some((_, advice)) = SIGNATURES.iter().find(|(signature, _)| start.starts_with(signature)) {
            return Err(refusal(*advice));
        }
        let named = label.map(|label| {
            let unknown = || {
                refusal(format!(
                    "--encoding: {} is not a known encoding: use a name that browsers know, such as windows-1251",
                    quote(label)
                ))
            };
            Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(unknown)
        });
        let known =
            Encoding::for_bom(&start).map(|(encoding, _)| encoding).or(named.transpose()?).or(match start[..] {
                [1..=127, 0, 1..=127, 0, ..] => Some(UTF_16LE),
                [0, 1..=127, 0, 1..=127, ..] => Some(UTF_16BE),
                _ => None,
            });
        input.encoding = known.unwrap_or(UTF_8);
        if input.start()?.contains(&0) {
            return Err(refusal(BINARY));
        }
        let Some(line) = input.first_invalid_line()? else { return Ok(input) };
        let invalid = format!("line {line} is not {}", input.encoding.name());
        if known.is_some() || !input.is_western()? {
            return Err(refusal(format!(
                "{invalid}: repair it, or name the file's encoding, as in --encoding windows-1251"
            )));
        }
        notes.push(format!("{invalid}, so the file is read as Windows-1252; --encoding names another one"));
        Ok(Self { encoding: WINDOWS_1252, ..input })
    }

    /// The text from its beginning.
    pub(super) fn bytes(&self) -> io::Result<Bytes<'_>> {
        self.text().map(Bytes::new)
    }

    /// The beginning of the text. It may end within a character.
    pub(super) fn start(&self) -> io::Result<Vec<u8>> {
        read_chunk(self.text()?)
    }

    fn text(&self) -> io::Result<impl Read> {
        let encoding = Some(self.encoding).filter(|encoding| *encoding != UTF_8);
        Ok(DecodeReaderBytesBuilder::new().encoding(encoding).utf8_passthru(true).strip_bom(true).build(self.raw()?))
    }

    fn raw(&self) -> io::Result<&File> {
        (&self.file).rewind()?;
        Ok(&self.file)
    }

    /// [`Input::text`] would replace what is invalid, without an error.
    fn first_invalid_line(&self) -> io::Result<Option<usize>> {
        let file = self.raw()?;
        let mut decoder = self.encoding.new_decoder();
        let mut line = 1;
        loop {
            // No byte becomes more than three.
            let chunk = read_chunk(file)?;
            let mut text = String::with_capacity(4 * CHUNK);
            let (result, _) = decoder.decode_to_string_without_replacement(&chunk, &mut text, chunk.is_empty());
            line += text.matches('\n').count();
            if result != DecoderResult::InputEmpty || chunk.is_empty() {
                return Ok((result != DecoderResult::InputEmpty).then_some(line));
            }
        }
    }

    /// Whether the bytes beyond ASCII look like Windows-1252, and not like damaged UTF-8 or another script.
    fn is_western(&self) -> io::Result<bool> {
        let mut bytes = Bytes::new(self.raw()?);
        let mut run = Vec::new();
        while let Some(byte) = bytes.next()? {
            if !byte.is_ascii() {
                run.push(byte);
            }
            if run.len() > MAX_WESTERN_RUN || (run.len() > 1 && byte.is_ascii() && str::from_utf8(&run).is_ok()) {
                return Ok(false);
            }
            if byte.is_ascii() {
                run.clear();
            }
        }
        Ok(true)
    }
}

fn read_chunk(input: impl Read) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK);
    input.take(CHUNK as u64).read_to_end(&mut chunk)?;
    Ok(chunk)
}

/// Copies a pipe to a file without a name, which ends with the process.
fn spool(mut pipe: impl Read) -> io::Result<File> {
    let failed =
        |error| refusal(format!("create a temporary file: {error}; name a file, or set TMPDIR to a directory"));
    let mut file = crate::commands::temporary(tempfile::tempfile_in).map_err(failed)?;
    io::copy(&mut pipe, &mut file)?;
    Ok(file)
}
