//! Output of results, as text for people or as JSON for scripts. Each line is flushed, for readers of a pipe.

use super::CommandError;
use crate::Format;
use buffa::{EnumValue, Enumeration};
use serde_json::{Map, Value};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Least time between two updates of a count.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// `waiting` for `PEER_STATE_WAITING`. A value that only newer releases know is its number.
pub(super) fn enum_name(value: &EnumValue<impl Enumeration>) -> String {
    let name = value.to_string();
    let prefixes = [
        "CHANGE_TYPE_",
        "COLLECTION_PRIORITY_",
        "MERGE_RULE_KIND_",
        "DELETION_POLICY_",
        "DIRECTION_",
        "FIRST_SYNC_",
        "INDEX_STATE_",
        "MERGE_KIND_",
        "NODE_PHASE_",
        "PEER_STATE_",
    ];
    prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(&name).to_lowercase()
}

/// Says on standard error what the result does not show.
pub(super) fn note(text: &str) {
    // The command has succeeded, even if nobody reads this.
    let _ = writeln!(io::stderr(), "note: {}", peat_cli::output::printable(text));
}

/// A number with its noun: `1 document`, `2 documents`.
pub(super) fn plural(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// A document from the node as JSON, or as a string if it is ciphertext.
pub(super) fn document_value(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|_| json.into())
}

/// Prints results in one format.
pub(super) struct Printer(Format);

impl Printer {
    pub(super) const fn new(format: Format) -> Self {
        Self(format)
    }

    /// Prints one line: `text`, or the JSON value.
    pub(super) fn line(&mut self, text: &str, json: impl FnOnce() -> Value) -> Result<(), CommandError> {
        let mut out = io::stdout().lock();
        match self.0 {
            Format::Text => writeln!(out, "{text}")?,
            Format::Json => writeln!(out, "{}", json())?,
        }
        Ok(out.flush()?)
    }

    /// Prints an empty line and a table with aligned columns. Only for text.
    pub(super) fn table<const N: usize>(&mut self, head: &[&str; N], rows: &[[String; N]]) -> Result<(), CommandError> {
        let mut out = io::stdout().lock();
        write!(out, "\n{}", peat_cli::output::table_with_gap(*head, rows, "  "))?;
        Ok(out.flush()?)
    }

    /// Prints named values: one aligned line for each, or one JSON object.
    pub(super) fn fields(&mut self, fields: &[(&str, Value)]) -> Result<(), CommandError> {
        let mut out = io::stdout().lock();
        match self.0 {
            Format::Text => {
                let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
                for (name, value) in fields {
                    match value {
                        Value::String(text) => writeln!(out, "{name:width$}  {text}")?,
                        other => writeln!(out, "{name:width$}  {other}")?,
                    }
                }
            }
            Format::Json => {
                let object: Map<String, Value> =
                    fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
                writeln!(out, "{}", Value::Object(object))?;
            }
        }
        Ok(out.flush()?)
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
    let _ = writeln!(
        io::stderr(),
        "note: the node is a partial replica, and may lack some of these documents: see `peat-node status`"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_singular() {
        let documents = [0, 1, 2].map(|count| plural(count, "document", "documents"));
        assert_eq!(documents, ["0 documents", "1 document", "2 documents"]);
    }
}
