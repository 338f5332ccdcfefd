//! Results on standard output, and notes on standard error. The other commands of `peat-node` print theirs alike.
//!
//! Both programs were released with small differences in their results, which scripts may read. Each of these is a
//! `match` on [`Program`] in this file.

use buffa::{EnumValue, Enumeration};
use serde_json::{Map, Value, json};
use std::io::{self, Write as _};

/// A program that has the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `peat-node`
    Node,
    /// `kubectl peat`
    Plugin,
}

impl Program {
    /// As the user types it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Node => "peat-node",
            Self::Plugin => "kubectl peat",
        }
    }

    /// Says on standard error that an answer lacks what the node does not hold because of `--hold`.
    pub fn note_partial(self) {
        let setting = match self {
            Self::Node => "`peat-node status`",
            Self::Plugin => "peat.mesh/hold and spec.sidecar.hold",
        };
        note(&format!("the node is a partial replica, and may lack some of these documents: see {setting}"));
    }

    /// Says why an answer is `partial`. The answer does not show that, so this asks the node.
    pub async fn note_missing(self, client: &peat_client::Client) {
        let call = client.node.peers_with_options(Default::default(), client.deadline());
        let Ok(node) = client.call(call).await.map(|answer| answer.into_owned()) else {
            return note("the node may lack some of these documents, or their latest versions");
        };
        if !node.hold.is_empty() {
            self.note_partial();
        }
        if node.hold.is_empty() || !node.oversized.is_empty() {
            note(
                "the node lacks documents, or their latest versions, because they are quarantined or lost: `peat-node status` names them",
            );
        }
    }
}

/// How results are printed. Each is flushed, for readers of a pipe.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// The program that prints them.
    pub program: Program,
    /// JSON for scripts, instead of text for people.
    pub is_json: bool,
}

impl Output {
    /// Prints one line: `text`, or the JSON value.
    ///
    /// # Errors
    /// Standard output is closed.
    pub fn line(self, text: &str, json: impl FnOnce() -> Value) -> io::Result<()> {
        if self.is_json { print(&json().to_string()) } else { print(text) }
    }

    /// Prints named values: one aligned line for each, or one JSON object.
    ///
    /// # Errors
    /// Standard output is closed.
    pub fn fields(self, fields: &[(&str, Value)]) -> io::Result<()> {
        if self.is_json {
            let object: Map<_, _> = fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
            return self.object(&object.into());
        }
        let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        for (name, value) in fields {
            match value {
                Value::String(text) => print(&format!("{name:width$}  {text}"))?,
                other => print(&format!("{name:width$}  {other}"))?,
            }
        }
        Ok(())
    }

    /// Prints the only result of a command as JSON.
    fn object(self, value: &Value) -> io::Result<()> {
        match self.program {
            Program::Node => print(&value.to_string()),
            Program::Plugin => print(&format!("{value:#}")),
        }
    }

    /// Prints a document from the node, which is JSON or ciphertext.
    pub(crate) fn document(self, json: &str) -> io::Result<()> {
        match self.program {
            Program::Node => self.line(json, || document_value(json)),
            Program::Plugin => print(json),
        }
    }

    /// Prints an id of `doc list`.
    pub(crate) fn id(self, id: &str) -> io::Result<()> {
        let text = peat_cli::output::printable(id);
        match self.program {
            Program::Node => self.line(&text, || json!(id)),
            Program::Plugin => self.line(text.trim_end(), || json!(id)),
        }
    }

    /// Prints what was done to a document, such as `stored`.
    pub(crate) fn done(self, action: &str, collection: &str, id: &str) -> io::Result<()> {
        if self.is_json {
            return self.object(&json!({"collection": collection, "docId": id}));
        }
        let text = format!("{action} {collection}/{id}");
        match self.program {
            Program::Node => print(&text),
            Program::Plugin => print(text.trim_end()),
        }
    }

    /// Prints the result of a delete that found no document.
    pub(crate) fn nothing_deleted(self, collection: &str, id: &str) -> io::Result<()> {
        match self.program {
            Program::Node if !self.is_json => Ok(()),
            Program::Node | Program::Plugin => self.done("deleted", collection, id),
        }
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}")?;
    out.flush()
}

/// `waiting` for `PEER_STATE_WAITING`. A value that only newer releases know is its number.
pub fn enum_name(value: &EnumValue<impl Enumeration>) -> String {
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
pub fn note(text: &str) {
    // The command has succeeded, even if nobody reads this.
    let _ = writeln!(io::stderr(), "note: {}", peat_cli::output::printable(text));
}

/// A number with its noun: `1 document`, `2 documents`.
pub fn plural(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// A document from the node as JSON, or as a string if it is ciphertext.
pub(crate) fn document_value(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|_| json.into())
}

/// Says that an answer may be incomplete. A caller may not be allowed to ask, so an error is ignored.
pub async fn note_first_sync(client: &peat_client::Client) {
    if client.lacks_documents().await.unwrap_or_default() {
        note("this node has not finished its initial sync, so the mesh may have more: see `peat-node first-sync`");
    }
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
