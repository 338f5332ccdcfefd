//! A table as records: a row names the columns, and each later row is a record.

use super::column::{Column, Kind};
use super::csv::{self, Row};
use super::drawn::Drawn;
use super::input::Input;
use super::record::{Visit, quote, quote_all, refusal};
use crate::ImportArgs;
use std::collections::BTreeSet;
use std::io;

/// Most rows of a title above the header.
const MAX_TITLE_ROWS: usize = 10;

const HEADER_ADVICE: &str = "name the line with the names of the columns by --header-line, or add one";

pub(super) struct Table {
    delimiter: u8,
    /// None for CSV.
    drawn: Option<Drawn>,
    header: Row,
    /// Name and type of each column. None for one that has neither a name nor a value.
    columns: Vec<Option<(String, Kind)>>,
}

impl Table {
    /// Reads the whole input to find the types of its columns. `is_id`: whether ids are made of a column.
    pub(super) fn new(
        input: &Input,
        args: &ImportArgs,
        is_id: impl Fn(&str) -> bool,
        notes: &mut Vec<String>,
    ) -> io::Result<Self> {
        let drawn = Drawn::find(&mut input.bytes()?, args.header_line.unwrap_or(1))?;
        let drawn = if args.delimiter.is_none_or(|named| named == b'|') { drawn } else { None };
        let (delimiter, drawn, header) = match drawn {
            Some((drawn, header)) => (b'|', Some(drawn), header),
            None => {
                let delimiter = args.delimiter.unwrap_or(csv::guess_delimiter(&input.start()?));
                (delimiter, None, header(input, delimiter, args, notes)?)
            }
        };
        let mut table = Self { delimiter, drawn, header, columns: Vec::new() };
        let width = table.header.cells.len();
        let mut columns: Vec<_> = (0..width).map(|_| (Column::default(), false)).collect();
        let mut short = None;
        let mut rows = 0_u64;
        let mut long = 0_u64;
        let left_out = table.rows(input, |line, cells| {
            rows += 1;
            long += u64::from(cells.is_err());
            let Ok(cells) = cells else { return Ok(()) };
            short = short.or_else(|| (cells.len() < width).then_some(line));
            for ((column, has_value), cell) in columns.iter_mut().zip(&cells) {
                column.add(line, cell);
                *has_value |= !cell.trim().is_empty();
            }
            Ok(())
        })?;
        notes.extend(left_out);
        let line = table.header.line;
        if long > rows / 2 {
            return Err(refusal(format!("most rows have more cells than line {line} names: {HEADER_ADVICE}")));
        }
        notes.extend((rows == 0).then(|| format!("line {line} names the columns, and no row follows it")));
        notes.extend(
            short.map(|line| format!("rows such as line {line} are short, and their last fields are left out")),
        );
        for (index, (name, (column, has_value))) in table.header.cells.iter().zip(columns).enumerate() {
            let name =
                if name.is_empty() { has_value.then(|| format!("column_{}", index + 1)) } else { Some(name.clone()) };
            table.columns.push(name.map(|name| {
                let is_text = args.text.contains(&name);
                let (kind, obstacle) = if is_text { (Kind::Text, None) } else { column.kind(delimiter, is_id(&name)) };
                notes.extend(obstacle.map(|obstacle| format!("column {} stays text: {obstacle}", quote(&name))));
                (name, kind)
            }));
        }
        table.check_names(&args.text)?;
        let typed: Vec<_> = table.columns.iter().flatten().filter(|(_, kind)| *kind != Kind::Text).collect();
        if !typed.is_empty() {
            let names = quote_all(typed.into_iter().map(|(name, _)| name));
            notes.push(format!("read as numbers or booleans, unless --text names them: {names}"));
        }
        Ok(table)
    }

    fn check_names(&self, text_columns: &[String]) -> io::Result<()> {
        let mut names = BTreeSet::new();
        if let Some((name, _)) = self.columns.iter().flatten().find(|(name, _)| !names.insert(name)) {
            let line = self.header.line;
            let name = quote(name);
            return Err(refusal(format!("line {line} names two columns {name}: rename one, or {HEADER_ADVICE}")));
        }
        match text_columns.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(refusal(format!(
                "--text: there is no column {}; the columns are {}",
                quote(name),
                quote_all(names)
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn read(&self, input: &Input, visit: &mut Visit<'_>) -> io::Result<()> {
        let field = |(column, cell): (&Option<(String, Kind)>, String)| {
            column.as_ref().map(|(name, kind)| (name.clone(), kind.value(cell)))
        };
        self.rows(input, |line, cells| {
            visit(line, cells.map(|cells| self.columns.iter().zip(cells).filter_map(field).collect()))
        })?;
        Ok(())
    }

    /// Visits the rows below the header. Returns a note on other lines.
    fn rows(
        &self,
        input: &Input,
        mut visit: impl FnMut(u64, Result<Vec<String>, String>) -> io::Result<()>,
    ) -> io::Result<Option<String>> {
        let mut bytes = input.bytes()?;
        let mut take = |row| self.visit_row(row, &mut visit);
        if let Some(drawn) = &self.drawn {
            return drawn.rows(&mut bytes, self.header.line, take);
        }
        while let Some(row) = csv::next_row(&mut bytes, self.delimiter)? {
            take(row)?;
        }
        Ok(None)
    }

    /// Skips the header, the lines above it, and its repetitions.
    fn visit_row(
        &self,
        Row { line, cells }: Row,
        visit: &mut impl FnMut(u64, Result<Vec<String>, String>) -> io::Result<()>,
    ) -> io::Result<()> {
        if line <= self.header.line || self.repeats_header(&cells) {
            return Ok(());
        }
        visit(line, self.check_width(cells))
    }

    /// Whether `cells` are the header again, as in files that were joined. A single cell could be a value.
    fn repeats_header(&self, cells: &[String]) -> bool {
        let names = &self.header.cells;
        names.len() > 1 && cells.iter().map(|cell| peat_files::text::trim(cell)).eq(names)
    }

    /// Refuses a row with a value beyond the last column, because no field would take it.
    fn check_width(&self, cells: Vec<String>) -> Result<Vec<String>, String> {
        let columns = self.header.cells.len();
        if cells.iter().skip(columns).any(|cell| !cell.trim().is_empty()) {
            return Err(format!("the row has {} cells, but line {} names {columns}", cells.len(), self.header.line));
        }
        Ok(cells)
    }
}

/// The row that names the columns: the first from `--header-line` on, unless that is a title with only its first cell filled.
fn header(input: &Input, delimiter: u8, args: &ImportArgs, notes: &mut Vec<String>) -> io::Result<Row> {
    let named = args.header_line;
    let mut bytes = input.bytes()?;
    let rows = std::iter::from_fn(|| csv::next_row(&mut bytes, delimiter).transpose());
    let rows = rows.skip_while(|row| row.as_ref().is_ok_and(|row| Some(row.line) < named));
    let mut rows = rows.take(if named.is_some() { 1 } else { MAX_TITLE_ROWS + 1 }).collect::<io::Result<Vec<_>>>()?;
    rows.iter_mut().flat_map(|row| &mut row.cells).for_each(|cell| *cell = peat_files::text::trim(cell).to_owned());
    let has_word = |row: &Row| row.cells.iter().any(|cell| cell.contains(char::is_alphabetic));
    let first_wide = rows.iter().position(|row| row.cells.iter().skip(1).any(|cell| !cell.is_empty()));
    let index = first_wide.filter(|index| has_word(&rows[*index])).unwrap_or(0);
    // Without `--numbered`, a wrong guess fails anyway, because the row does not name the column of the ids.
    if args.numbered
        && let [above @ .., guess] = &rows[..rows.len().min(index + 1)]
        && let Some(title) = above.iter().rfind(|title| may_be_header_of(title, guess))
    {
        let lines = format!("line {} or line {}", title.line, guess.line);
        return Err(refusal(format!("either {lines} may name the columns: choose one with --header-line")));
    }
    let header = rows.into_iter().nth(index).ok_or_else(|| refusal("it has no documents"))?;
    if !has_word(&header) && named.is_none() {
        return Err(refusal(format!("line {} has only numbers: {HEADER_ADVICE}", header.line)));
    }
    if index > 0 {
        notes.push(format!("line {} names the columns, and the title above it is left out", header.line));
    }
    Ok(header)
}

/// Whether `title` may be a header with unnamed columns, and `row` its data: `title` is wide enough, and `row` has a number.
fn may_be_header_of(title: &Row, row: &Row) -> bool {
    let mut wordless = row.cells.iter().filter(|cell| !cell.contains(char::is_alphabetic));
    let has_number = wordless.any(|cell| cell.contains(char::is_numeric));
    has_number && title.cells.len() >= row.cells.len() && title.cells[0] != "sep="
}
