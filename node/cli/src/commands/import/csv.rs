//! The rows of CSV (RFC 4180), with any delimiter and any kind of line end.
//!
//! The crate `csv` accepts every input: after a stray quote it would change a cell, or make one of the rest of the file.

use super::record::{Bytes, MAX_RECORD_BYTES, refusal};
use std::collections::BTreeMap;
use std::io;

/// Of those that fit equally well, the last one is taken: cells contain it least often.
const DELIMITERS: [u8; 4] = [b'|', b',', b';', b'\t'];

/// Rows that are read to detect the delimiter.
const SAMPLE_ROWS: usize = 100;

/// A row with a cell that is not blank.
pub(super) struct Row {
    /// Where it begins.
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

/// The delimiter that gives the largest share of the rows of `start` the same number of cells, or the one of Excel's first line `sep=;`.
pub(super) fn guess_delimiter(start: &[u8]) -> u8 {
    if let [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] = start {
        return *delimiter;
    }
    let best = DELIMITERS
        .into_iter()
        .filter_map(|delimiter| fit(start, delimiter))
        .max_by_key(|(share, width, _)| (*share, *width));
    best.map_or(b',', |(.., delimiter)| delimiter)
}

/// How well `delimiter` fits: the share of the rows that have the most common width, that width, and `delimiter`. Rows
/// of one cell do not count, because any delimiter that does not occur gives those.
fn fit(start: &[u8], delimiter: u8) -> Option<(usize, usize, u8)> {
    let mut bytes = Bytes::new(start);
    let mut widths = BTreeMap::<usize, usize>::new();
    for row in std::iter::from_fn(|| next_row(&mut bytes, delimiter).transpose()).take(SAMPLE_ROWS) {
        *widths.entry(row.as_ref().map_or(0, |row| row.cells.len())).or_default() += 1;
        if row.is_err() {
            break;
        }
    }
    // A wrong delimiter makes rows of the lines in a quoted cell, so their number says little.
    let all: usize = widths.values().sum();
    let shares = widths.into_iter().map(|(width, rows)| (rows * SAMPLE_ROWS / all, width, delimiter));
    shares.filter(|(_, width, _)| *width > 1).max()
}

/// The next row that is not blank. None at the end.
pub(super) fn next_row(bytes: &mut Bytes<'_>, delimiter: u8) -> io::Result<Option<Row>> {
    while bytes.peek()?.is_some() {
        let mut row = Row { line: bytes.line, cells: Vec::new() };
        let mut budget = MAX_RECORD_BYTES;
        loop {
            row.cells.push(cell(bytes, delimiter, &mut budget)?);
            // An empty cell takes memory too.
            budget = budget.saturating_sub(size_of::<String>());
            if bytes.next()? != Some(delimiter) {
                break;
            }
        }
        if row.cells.iter().any(|cell| !cell.trim().is_empty()) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Reads up to the next delimiter or line end. People align their tables, so only quotes keep blanks around a text.
///
/// `budget`: the bytes that the row may still have.
fn cell(bytes: &mut Bytes<'_>, delimiter: u8, budget: &mut usize) -> io::Result<String> {
    let line = bytes.line;
    let mut text = Vec::new();
    let is_end = |byte: Option<u8>| byte.is_none_or(|byte| [delimiter, b'\r', b'\n'].contains(&byte));
    skip_blanks(bytes, delimiter)?;
    let is_quoted = bytes.take(b'"')?;
    while *budget > 0 && (is_quoted || !is_end(bytes.peek()?)) {
        match bytes.next()? {
            Some(b'"') if is_quoted && !bytes.take(b'"')? => {
                skip_blanks(bytes, delimiter)?;
                if is_end(bytes.peek()?) {
                    break;
                }
                let text =
                    format!("a cell in line {line} goes on after its closing quote: write a quote in a cell as \"\"");
                return Err(refusal(text));
            }
            Some(byte) => text.push(byte),
            None => return Err(refusal(format!("the quote that opens a cell in line {line} is never closed"))),
        }
        *budget -= 1;
    }
    if *budget == 0 {
        return Err(refusal(format!(
            "the row in line {line} has more than {MAX_RECORD_BYTES} bytes, or an open quote"
        )));
    }
    // The whole input is checked.
    let text = String::from_utf8_lossy(&text);
    Ok(if is_quoted { &text } else { peat_files::text::trim(&text) }.to_owned())
}

fn skip_blanks(bytes: &mut Bytes<'_>, delimiter: u8) -> io::Result<()> {
    while bytes.peek()?.is_some_and(|byte| byte != delimiter && [b' ', b'\t'].contains(&byte)) {
        bytes.next()?;
    }
    Ok(())
}
