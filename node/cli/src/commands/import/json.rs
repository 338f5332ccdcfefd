//! Splits JSON into records, of which only one is in memory: objects one after another, in lists, or in a list that is a
//! field of an object.

use super::record::{Bytes, Fields, MAX_RECORD_BYTES, Visit, quote, refusal};
use peat_node_core::docs::Document;
use peat_node_core::docs::json::JsonError;
use serde_json::Value;
use std::io;

/// Most fields of an [`outline`], and most bytes of each of their values.
const OUTLINE_FIELDS: usize = 1024;
const OUTLINE_BYTES: usize = 256;

pub(super) const KEYED_ADVICE: &str = "if its members are the documents and their names the ids, add --keyed";

pub(super) const KEY: &str = "key";
pub(super) const VALUE: &str = "value";

/// Where the records are.
#[derive(Default)]
pub(super) struct Layout {
    /// The field of each outer object that has the list of records. None: the outer objects are the records.
    pub(super) list: Option<String>,
    /// Outer objects without the list are about the file, and are skipped.
    pub(super) has_headers: bool,
    /// An object stands in the place of the list. Each record has the fields [`KEY`] and [`VALUE`] of a member.
    pub(super) is_keyed: bool,
}

/// The fields of the first outer object, with empty lists and objects. None if the text does not begin with an object.
pub(super) fn outline(bytes: Bytes<'_>) -> Option<Fields> {
    let mut reader = Reader { bytes, has_lines: false };
    let mut fields = Fields::new();
    reader.bytes.peek_after_blanks().ok()?.filter(|byte| *byte == b'{')?;
    let read = reader.members(|reader, name| {
        let text = reader.value(OUTLINE_BYTES)?;
        let value = match text.first() {
            Some(b'[') => Value::Array(Vec::new()),
            Some(b'{') => Value::Object(Fields::new()),
            _ => serde_json::from_slice(&text).unwrap_or_default(),
        };
        if fields.len() < OUTLINE_FIELDS {
            fields.insert(name, value);
        }
        Ok(())
    });
    // The error is reported when the records are read.
    drop(read);
    Some(fields)
}

/// Passes each record to `visit`. Fails if the text around the records is invalid.
pub(super) fn read(bytes: Bytes<'_>, layout: &Layout, visit: &mut Visit<'_>) -> io::Result<()> {
    let mut reader = Reader { bytes, has_lines: false };
    while let Some(byte) = reader.bytes.peek_after_blanks()? {
        let line = reader.bytes.line;
        match (byte, &layout.list) {
            (b'{', None) if layout.is_keyed => reader.entries(visit)?,
            _ if layout.is_keyed && byte != b'{' => return Err(reader.expected("an object, as --keyed says")),
            (b'[', _) if !reader.has_lines => reader.elements(visit)?,
            (b'{', Some(list)) => {
                let mut is_found = false;
                reader.members(|reader, name| {
                    let start = if name == *list { reader.bytes.peek_after_blanks()? } else { None };
                    match (start, layout.is_keyed) {
                        (Some(b'['), false) => reader.elements(visit)?,
                        (Some(b'{'), true) => reader.entries(visit)?,
                        (Some(b'{'), false) => {
                            return Err(refusal(format!("{} is an object: {KEYED_ADVICE}", quote(list))));
                        }
                        _ => return reader.value(0).map(drop),
                    }
                    is_found = true;
                    Ok(())
                })?;
                if !is_found && !layout.has_headers {
                    let kind = if layout.is_keyed { "object" } else { "list" };
                    visit(line, Err(format!("the object has no {kind} {}", quote(list))))?;
                }
            }
            (b'{', None) => {
                reader.record(visit)?;
                reader.has_lines |= reader.bytes.line == line;
                reader.bytes.take(b',')?;
            }
            _ if reader.has_lines => {
                while reader.bytes.line == line && reader.bytes.next()?.is_some() {}
                visit(line, Err("not a JSON object".to_owned()))?;
            }
            _ => return Err(reader.expected("a JSON object or list")),
        }
    }
    Ok(())
}

struct Reader<'a> {
    bytes: Bytes<'a>,
    /// The records are on lines of their own, so that a broken one ends where a line begins with `{`.
    has_lines: bool,
}

impl Reader<'_> {
    /// Reads the list that begins here.
    fn elements(&mut self, visit: &mut Visit<'_>) -> io::Result<()> {
        self.sequence(b']', |reader| reader.record(visit))
    }

    /// Reads the object that begins here, with a record in each member.
    fn entries(&mut self, visit: &mut Visit<'_>) -> io::Result<()> {
        self.members(|reader, name| {
            let entry =
                |fields: Fields| Fields::from_iter([(KEY.into(), name.clone().into()), (VALUE.into(), fields.into())]);
            reader.record(&mut |line, fields| visit(line, fields.map(entry)))
        })
    }

    /// Reads the object that begins here. `member` gets each name, and reads the value.
    fn members(&mut self, mut member: impl FnMut(&mut Self, String) -> io::Result<()>) -> io::Result<()> {
        self.sequence(b'}', |reader| {
            let name = serde_json::from_slice(&reader.value(MAX_RECORD_BYTES)?);
            let name = name.map_err(|_| reader.expected("the name of a field in double quotes"))?;
            reader.bytes.peek_after_blanks()?;
            if reader.bytes.take(b':')? { member(reader, name) } else { Err(reader.expected("a colon")) }
        })
    }

    fn sequence(&mut self, end: u8, mut item: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        self.bytes.next()?;
        while self.bytes.peek_after_blanks()? != Some(end) {
            item(self)?;
            if self.bytes.peek_after_blanks()? != Some(end) && !self.bytes.take(b',')? {
                return Err(self.expected(&format!("a comma or {}", char::from(end))));
            }
        }
        self.bytes.next().map(drop)
    }

    fn record(&mut self, visit: &mut Visit<'_>) -> io::Result<()> {
        self.bytes.peek_after_blanks()?;
        let line = self.bytes.line;
        let text = self.value(MAX_RECORD_BYTES + 1)?;
        if text.len() > MAX_RECORD_BYTES {
            return visit(
                line,
                Err(format!("the object has more than {MAX_RECORD_BYTES} bytes, too many for a document")),
            );
        }
        let fields = Document::parse_exact(&String::from_utf8_lossy(&text)).map(|document| document.to_map());
        visit(line, fields.map_err(|error| without_position(&error)))
    }

    /// Reads one value without checking it, and returns its first `limit` bytes. Each run of white space becomes a blank.
    fn value(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        self.bytes.peek_after_blanks()?;
        let line = self.bytes.line;
        let mut text = Vec::new();
        let mut depth = 0_u64;
        let mut is_string = false;
        let mut is_escaped = false;
        let mut previous = 0_u8;
        while let Some(byte) = self.bytes.peek()? {
            let is_next_line = self.has_lines && previous == b'\n' && byte == b'{';
            if is_next_line || (depth == 0 && !is_string && matches!(byte, b',' | b']' | b'}')) {
                return Ok(text);
            }
            self.bytes.next()?;
            if text.len() < limit && (is_string || !(byte.is_ascii_whitespace() && previous.is_ascii_whitespace())) {
                text.push(byte);
            }
            previous = byte;
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' if is_string => is_escaped = true,
                b'"' => is_string = !is_string,
                b'{' | b'[' if !is_string => depth += 1,
                b'}' | b']' if !is_string => depth -= 1,
                _ => {}
            }
            if depth == 0 && !is_string && matches!(byte, b'"' | b']' | b'}') {
                return Ok(text);
            }
        }
        let unclosed = || refusal(format!("the file ends within the JSON that begins in line {line}"));
        if self.has_lines { Ok(text) } else { Err(unclosed()) }
    }

    fn expected(&mut self, what: &str) -> io::Error {
        match self.bytes.peek() {
            Ok(None) => refusal(format!("the file ends within its JSON, in line {}", self.bytes.line)),
            _ => refusal(format!("line {} is not valid JSON: expected {what}", self.bytes.line)),
        }
    }
}

/// The parser's position is one in the record without its white space, which nobody would find in the file.
fn without_position(error: &JsonError) -> String {
    let text = error.to_string();
    match (error, text.rsplit_once(" at line ")) {
        (JsonError::Syntax(_), Some((reason, _))) => reason.to_owned(),
        _ => text,
    }
}
