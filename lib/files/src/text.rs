//! Text files as people and their tools save them: with byte order marks, in UTF-16, with any kind of line end.

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{self, Read};

/// Text that is not UTF-8, or UTF-16 with a byte order mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8: save the file in that encoding")]
pub struct EncodingError {
    /// The first invalid line, from 1.
    line: usize,
}

/// Removes blanks around a value, and characters without a width, which text copied from a web page may have.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}'))
}

/// The trimmed value of a flag or variable. An empty one counts as unset: compose files and Helm charts pass empty strings.
pub fn given(text: &str) -> Option<&str> {
    Some(trim(text)).filter(|text| !text.is_empty())
}

/// Converts UTF-16 that begins with a byte order mark to UTF-8, and removes the mark. Other bytes stay as they are.
pub fn decode(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Reads `input` to its end, with `\n` at the end of lines.
///
/// # Errors
/// Those of `input`, or [`EncodingError`].
pub fn read(input: impl Read) -> io::Result<String> {
    let bytes = read_bytes(input)?;
    parse(&bytes).map(str::to_owned).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// As [`read`], but bytes that are no text stay as they are: comments between certificates may have any encoding.
///
/// # Errors
/// Those of `input`.
pub fn read_bytes(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    decode(input).read_to_end(&mut bytes)?;
    Ok(match String::from_utf8(bytes) {
        // Files that were joined have marks in the middle.
        Ok(text) => text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n").into_bytes(),
        Err(error) => error.into_bytes(),
    })
}

/// The first MiB of `input`, for a reader that looks for something short in it. Bytes that are no text are replaced.
///
/// # Errors
/// Those of `input`.
pub fn read_start(input: impl Read) -> io::Result<String> {
    read_bytes(input.take(1 << 20)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The text in `bytes`.
///
/// # Errors
/// [`EncodingError`], also for NUL characters, which UTF-16 without a byte order mark has.
pub fn parse(bytes: &[u8]) -> Result<&str, EncodingError> {
    let text = std::str::from_utf8(bytes);
    let end = text.map_or_else(|error| error.valid_up_to(), str::len);
    match (text, bytes[..end].iter().position(|byte| *byte == 0)) {
        (Ok(text), None) => Ok(text),
        (_, nul) => Err(EncodingError { line: 1 + lines(&bytes[..nul.unwrap_or(end)]) }),
    }
}

fn lines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(bytes: &[u8]) -> Result<String, EncodingError> {
        parse(&read_bytes(bytes).unwrap_or_default()).map(str::to_owned)
    }

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_way_to_save_a_text_reads_the_same() {
        let text = "a: é\nb: 🚢\n";
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            "a: é\r\nb: 🚢\r\n".into(),
            "a: é\rb: 🚢\r".into(),
            "\u{feff}a: é\r\n\u{feff}b: 🚢\r\n".into(),
            utf16(&format!("\u{feff}{text}"), u16::to_le_bytes),
            utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
        ] {
            assert_eq!(read_text(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
    }

    #[test]
    fn blanks_of_any_kind_are_trimmed() {
        assert_eq!(trim("\u{feff} \t\u{a0}a b\u{200b}\u{a0}\r\n"), "a b");
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        for (bytes, line) in [
            (b"a\r\nf\xe4hre\n".to_vec(), 2),
            (b"\xff".to_vec(), 1),
            (utf16("a\nb", u16::to_le_bytes), 1),
            (utf16("a\nb", u16::to_be_bytes), 1),
        ] {
            assert_eq!(read_text(&bytes), Err(EncodingError { line }), "{bytes:?}");
        }
    }
}
