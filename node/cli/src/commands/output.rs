//! Output of results, as text for people or as JSON for scripts. Each line is flushed, for readers of a pipe.

use super::CommandError;
use crate::Format;
use peat_doc::{Output, Program};
use serde_json::Value;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

pub(super) use peat_doc::output::{enum_name, note, plural};

/// Least time between two updates of a count.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Prints results in one format.
pub(super) struct Printer(Output);

impl From<Printer> for Output {
    fn from(printer: Printer) -> Self {
        printer.0
    }
}

impl Printer {
    pub(super) const fn new(format: Format) -> Self {
        Self(Output { program: Program::Node, is_json: matches!(format, Format::Json) })
    }

    /// Prints one line: `text`, or the JSON value.
    pub(super) fn line(&mut self, text: &str, json: impl FnOnce() -> Value) -> Result<(), CommandError> {
        Ok(self.0.line(text, json)?)
    }

    /// Prints an empty line and a table with aligned columns. Only for text.
    pub(super) fn table<const N: usize>(&mut self, head: &[&str; N], rows: &[[String; N]]) -> Result<(), CommandError> {
        let mut out = io::stdout().lock();
        write!(out, "\n{}", peat_cli::output::table_with_gap(*head, rows, "  "))?;
        Ok(out.flush()?)
    }

    /// Prints named values: one aligned line for each, or one JSON object.
    pub(super) fn fields(&mut self, fields: &[(&str, Value)]) -> Result<(), CommandError> {
        Ok(self.0.fields(fields)?)
    }
}

/// A count of documents on the last line of the terminal. Prints nothing if standard error is no terminal.
pub(super) struct Progress {
    action: &'static str,
    count: u64,
    total: Option<u64>,
    last_update: Option<Instant>,
    is_terminal: bool,
}

impl Progress {
    /// `action`: what was done with the documents, such as "exported".
    pub(super) fn new(action: &'static str) -> Self {
        Self { action, count: 0, total: None, last_update: None, is_terminal: io::stderr().is_terminal() }
    }

    pub(super) const fn set_total(&mut self, total: u64) {
        self.total = Some(total);
    }

    pub(super) fn add(&mut self, count: u64) {
        self.count += count;
        if self.is_terminal && self.last_update.is_none_or(|update| update.elapsed() >= PROGRESS_INTERVAL) {
            self.last_update = Some(Instant::now());
            self.print("");
        }
    }

    /// Clears the line for another message.
    pub(super) fn clear(&self) {
        if self.is_terminal {
            // An export or import goes on if the terminal is gone.
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    /// Prints the final count.
    pub(super) fn finish(&self) {
        if self.is_terminal {
            self.print("\n");
        }
    }

    fn print(&self, end: &str) {
        let done = self.total.map(|_| format!("{} of ", self.count)).unwrap_or_default();
        let documents = plural(self.total.unwrap_or(self.count), "document", "documents");
        let _ = write!(io::stderr(), "\r{} {done}{documents}{end}", self.action);
    }
}

/// Says on standard error that an answer lacks what the node does not hold.
pub(super) fn note_partial() {
    Program::Node.note_partial();
}

/// Says why an answer is `partial`.
pub(super) async fn note_missing(client: &peat_client::Client) {
    Program::Node.note_missing(client).await;
}
