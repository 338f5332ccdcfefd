//! The rows of a table that is drawn with bars and has a rule under its header, as in Markdown and database shells.
//!
//! Unlike CSV, it has one row in each line and no quotes. A bar in a cell is `\|`.

use super::csv::Row;
use super::record::{Bytes, MAX_RECORD_BYTES, refusal};
use std::io;

/// Most lines from the beginning to the rule.
const MAX_HEAD_LINES: usize = 20;

/// How the lines of one table are read.
pub(super) struct Drawn {
    has_border: bool,
    width: usize,
}

impl Drawn {
    /// The table that begins in the first lines from `first` on, and its header.
    pub(super) fn find(bytes: &mut Bytes<'_>, first: u64) -> io::Result<Option<(Self, Row)>> {
        while bytes.line < first && bytes.next()?.is_some() {}
        let mut above: Option<(u64, String)> = None;
        for _ in 0..MAX_HEAD_LINES {
            let (line, text) = next_line(bytes)?;
            // A quoted cell of CSV may contain such a table.
            let Some(text) = text.filter(|text| !text.contains('"')) else { break };
            if let Some((line, names)) = above
                && is_rule(&text, true)
            {
                let mut table = Self { has_border: names.trim_start().starts_with('|'), width: usize::MAX };
                let mut cells = table.cells(&names);
                cells.pop_if(|last| last.is_empty());
                table.width = cells.len();
                return Ok(Some((table, Row { line, cells })));
            }
            above = (text.contains('|') && !is_rule(&text, false)).then_some((line, text));
        }
        Ok(None)
    }

    /// Visits the rows below the line `header`. Returns a note on what is left out.
    pub(super) fn rows(
        &self,
        bytes: &mut Bytes<'_>,
        header: u64,
        mut visit: impl FnMut(Row) -> io::Result<()>,
    ) -> io::Result<Option<String>> {
        while bytes.line < header + 2 && bytes.next()?.is_some() {}
        // A row that follows a gap is a header if a rule follows it.
        let mut held = None::<Row>;
        let mut follows_gap = false;
        let mut note = None;
        while bytes.peek()?.is_some() {
            let (line, text) = next_line(bytes)?;
            let text = text.ok_or_else(|| refusal(format!("line {line} has more than {MAX_RECORD_BYTES} bytes")))?;
            match held.take() {
                Some(Row { line, .. }) if is_rule(&text, true) => {
                    return Ok(Some(format!("the table in line {line} is left out: import it with --header-line")));
                }
                row => row.map_or(Ok(()), &mut visit)?,
            }
            let row = Row { line, cells: self.cells(&text) };
            if is_rule(&text, false) {
                continue;
            } else if !text.contains('|') {
                follows_gap = true;
                if note.is_none() && !text.trim().is_empty() {
                    note = Some(format!("lines without a bar, such as line {line}, are left out"));
                }
            } else if row.cells.iter().all(String::is_empty) {
                continue;
            } else if std::mem::take(&mut follows_gap) {
                held = Some(row);
            } else {
                visit(row)?;
            }
        }
        held.map_or(Ok(()), visit).map(|()| note)
    }

    fn cells(&self, line: &str) -> Vec<String> {
        let mut cells = Vec::<String>::new();
        for part in line.split('|') {
            match cells.last_mut().filter(|last| last.ends_with('\\')) {
                Some(last) => last.replace_range(last.len() - 1.., &format!("|{part}")),
                None => cells.push(part.to_owned()),
            }
        }
        // Markdown lets each row have a border or none. psql has none, and pads an empty first cell.
        let has_border = self.has_border || line.starts_with('|') || cells.len() > self.width;
        let border = usize::from(has_border && line.trim_start().starts_with('|'));
        cells[border..].iter().map(|cell| peat_files::text::trim(cell).to_owned()).collect()
    }
}

/// Below a header, single dashes make a rule. Elsewhere they stand for missing values.
fn is_rule(line: &str, follows_header: bool) -> bool {
    let is_short = follows_header && line.contains('-') && line.trim_start().starts_with('|');
    line.chars().all(|mark| "-=:+| \t".contains(mark)) && (is_short || line.contains("--") || line.contains("=="))
}

/// The number of the next line, and its text unless it is too long.
fn next_line(bytes: &mut Bytes<'_>) -> io::Result<(u64, Option<String>)> {
    let line = bytes.line;
    let mut text = Vec::new();
    while let Some(byte) = bytes.next()?
        && bytes.line == line
    {
        if text.len() == MAX_RECORD_BYTES {
            return Ok((line, None));
        }
        text.extend((byte != b'\r').then_some(byte));
    }
    Ok((line, Some(String::from_utf8_lossy(&text).into_owned())))
}
