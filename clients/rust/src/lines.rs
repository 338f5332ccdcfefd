//! Documents as lines of JSON, which any tool reads: `{"collection":…,"docId":…,"document":{…}}`. A document
//! with a time to live also has `"expires"`, a time in RFC 3339, which earlier releases ignore.
//!
//! Memory is bounded by the constants below. Lines have no versions, histories and deletes, which a backup has.

use crate::{CallError, Client};
use buffa_types::google::protobuf::Timestamp;
use connectrpc::ErrorCode;
use peat_files::text;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

/// Lines of one call, which the node flushes to its disk together.
const BATCH_LINES: usize = 500;

/// A call is made as soon as its lines have this many bytes, or no more input is available.
const BATCH_BYTES: usize = 256 * 1024;

/// Most batches that are read ahead of the calls.
const BATCHES_AHEAD: usize = 2;

/// Longest line in bytes: twice the largest document that any node accepts.
const MAX_LINE_BYTES: usize = 4 * 1024 * 1024;

/// Start of the message with which a node refuses puts above its put rate.
const RATE_ERROR: &str = "--quota-put-rate";

/// In the message with which a node refuses a condition for a document that it has lost.
const LOST_ERROR: &str = "` was lost to damage on this node";

/// Pause until the node accepts further puts.
const RATE_PAUSE: Duration = Duration::from_secs(1);

/// If so many lines at the start fail, the input is no export.
const TRIAL_LINES: usize = 100;

/// The reason in [`Outcome::Failed`] for a document that is not written because its time is over.
pub const EXPIRED: &str = "the document has expired since the export";

/// How errors describe a line.
const FORM: &str = r#"{"collection":"NAME","docId":"ID","document":{}}"#;

/// One line of an export. The JSON of the document is copied as text, so that numbers do not change.
#[derive(Serialize)]
struct Exported<'a> {
    collection: &'a str,
    #[serde(rename = "docId")]
    doc_id: &'a str,
    document: &'a RawValue,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<&'a Timestamp>,
}

/// Writes a document as a line. Ciphertext, which is no JSON, becomes a string.
///
/// # Errors
/// `out` fails, or `json` is invalid.
pub fn write_line(out: &mut impl io::Write, collection: &str, doc_id: &str, json: &str) -> io::Result<()> {
    write_expiring_line(out, collection, doc_id, json, None)
}

/// As [`write_line`], with the time at which the document expires.
///
/// # Errors
/// As [`write_line`].
pub fn write_expiring_line(
    out: &mut impl io::Write,
    collection: &str,
    doc_id: &str,
    json: &str,
    expires: Option<&Timestamp>,
) -> io::Result<()> {
    let document = if json.starts_with('{') { serde_json::from_str(json) } else { to_raw_value(json) }?;
    let document: &RawValue = &document;
    serde_json::to_writer(&mut *out, &Exported { collection, doc_id, document, expires })?;
    out.write_all(b"\n")
}

/// A document of an import.
#[derive(Debug, Deserialize)]
pub struct Imported {
    /// Its collection.
    pub collection: String,
    /// Its id.
    #[serde(rename = "docId", alias = "doc_id")]
    pub doc_id: String,
    /// Its JSON.
    pub document: Box<RawValue>,
}

/// A document with its expiry. [`Imported`] cannot get that field, because programs construct it.
#[derive(Debug, Deserialize)]
struct Entry {
    collection: String,
    #[serde(rename = "docId", alias = "doc_id")]
    doc_id: String,
    document: Box<RawValue>,
    /// None: its collection decides.
    expires: Option<Timestamp>,
}

impl From<Imported> for Entry {
    fn from(Imported { collection, doc_id, document }: Imported) -> Self {
        Self { collection, doc_id, document, expires: None }
    }
}

impl Entry {
    /// The whole seconds that it has left, rounded up. None if it does not expire.
    fn seconds_left(&self) -> Option<u64> {
        let expires = self.expires.as_ref()?;
        let end = Duration::from_secs(expires.seconds.try_into().unwrap_or_default())
            + Duration::from_nanos(expires.nanos.try_into().unwrap_or_default());
        let left = end.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        Some(left.as_secs() + u64::from(left.subsec_nanos() > 0))
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.collection, &self.doc_id) == (&other.collection, &other.doc_id)
    }
}

/// The number of a line, from 1, with its document or an error.
type Line = (u64, Result<Entry, String>);

/// The outcome of one line of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// The document is stored.
    Imported,
    /// The document existed and stays as it is.
    Kept,
    /// The line is invalid, its document has [`EXPIRED`], or the node refused it.
    Failed {
        /// The number of the line, from 1.
        line: u64,
        /// The cause.
        reason: &'a str,
    },
}

/// An import that could not continue.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The lines cannot be read.
    #[error("read lines")]
    Read(#[source] io::Error),
    /// None of the first lines is one of an export. Nothing was written.
    #[error("it is no export (line {line}: {reason})")]
    NoExport {
        /// The first line that is not blank.
        line: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// A call failed; the lines before `line` are done.
    #[error("stopped at line {line}, those before it are done")]
    Call {
        /// The first line whose outcome is not known.
        line: u64,
        /// The error of the call.
        #[source]
        error: CallError,
    },
    /// An outcome could not be reported.
    #[error("report a line")]
    Report(#[from] io::Error),
}

/// Writes the documents of `input`, and reports the outcome of each line. `keep_existing`: leave existing documents as
/// they are.
///
/// # Errors
/// [`ImportError`]. Lines that fail are only reported.
pub async fn import(
    client: &Client,
    input: impl Read + Send + 'static,
    keep_existing: bool,
    report: impl FnMut(Outcome<'_>) -> io::Result<()>,
) -> Result<(), ImportError> {
    import_from(client, |batches| read_export(input, batches), keep_existing, report).await
}

/// Pushes the documents of an export. It may block.
///
/// # Errors
/// As [`import`].
pub fn read_export(input: impl Read + Send + 'static, batches: &mut Batches) -> Result<(), ImportError> {
    read_lines(BufReader::with_capacity(BATCH_BYTES, text::decode(input)), batches)
}

/// As [`import`], with the documents that `read` pushes. It may block.
///
/// # Errors
/// As [`import`].
pub async fn import_from(
    client: &Client,
    read: impl FnOnce(&mut Batches) -> Result<(), ImportError> + Send + 'static,
    keep_existing: bool,
    report: impl FnMut(Outcome<'_>) -> io::Result<()>,
) -> Result<(), ImportError> {
    import_collections(client, read, keep_existing, report).await.map(drop)
}

/// As [`import_from`]. Returns the collections that have got documents.
///
/// # Errors
/// As [`import`].
pub async fn import_collections(
    client: &Client,
    read: impl FnOnce(&mut Batches) -> Result<(), ImportError> + Send + 'static,
    keep_existing: bool,
    mut report: impl FnMut(Outcome<'_>) -> io::Result<()>,
) -> Result<BTreeSet<String>, ImportError> {
    let (sender, mut receiver) = mpsc::channel(BATCHES_AHEAD);
    // A thread of its own does not keep the process from ending while it waits for a line.
    std::thread::spawn(move || {
        let mut batches = Batches { sender, lines: Vec::new(), bytes: 0 };
        if let Err(error) = read(&mut batches).and_then(|()| batches.send().map_err(ImportError::Read)) {
            // Fails if the import has ended.
            let _ = batches.sender.blocking_send(Err(error));
        }
    });
    let mut collections = BTreeSet::new();
    while let Some(batch) = receiver.recv().await {
        write(client, batch?, keep_existing, &mut collections, &mut report).await?;
    }
    Ok(collections)
}

/// Collects documents for the calls of an import.
#[derive(Debug)]
pub struct Batches {
    sender: mpsc::Sender<Result<Vec<Line>, ImportError>>,
    lines: Vec<Line>,
    bytes: usize,
}

impl Batches {
    /// Adds the document of a line, or the reason why it has none. Blocks while the node is behind.
    ///
    /// # Errors
    /// The import has ended.
    pub fn push(&mut self, line: u64, document: Result<Imported, String>) -> io::Result<()> {
        self.push_entry(line, document.map(Entry::from))
    }

    fn push_entry(&mut self, line: u64, document: Result<Entry, String>) -> io::Result<()> {
        self.bytes += document.as_ref().map_or(0, |found| found.doc_id.len() + found.document.get().len());
        self.lines.push((line, document));
        if self.lines.len() >= BATCH_LINES || self.bytes >= BATCH_BYTES { self.send() } else { Ok(()) }
    }

    fn send(&mut self) -> io::Result<()> {
        self.bytes = 0;
        self.sender.blocking_send(Ok(std::mem::take(&mut self.lines))).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Reads until the end of the input or of the import. Holds failures back until a line shows that it is an export.
fn read_lines(mut input: BufReader<impl Read>, batches: &mut Batches) -> Result<(), ImportError> {
    let mut number = 0;
    let mut is_export = false;
    while (is_export || batches.lines.len() < TRIAL_LINES)
        && let Some(line) = next_line(&mut input).map_err(ImportError::Read)?
    {
        number += 1;
        if let Some(parsed) = line.and_then(|line| parse(&line)).transpose() {
            is_export |= parsed.is_ok();
            batches.push_entry(number, parsed).map_err(ImportError::Read)?;
        }
        if is_export && input.buffer().is_empty() {
            batches.send().map_err(ImportError::Read)?;
        }
    }
    match batches.lines.first() {
        Some((line, Err(reason))) if !is_export => Err(ImportError::NoExport { line: *line, reason: reason.clone() }),
        _ => Ok(()),
    }
}

/// Parses a line. None if it is blank.
fn parse(line: &[u8]) -> Result<Option<Entry>, String> {
    let text = text::parse(line).map_err(|_| "not UTF-8: save the file in that encoding")?;
    // Files that were joined have byte order marks in the middle.
    let text = text::trim(text);
    if text.is_empty() {
        return Ok(None);
    }
    serde_json::from_str(text).map(Some).map_err(|error| {
        let reason = error.to_string().replace(" at line 1 column ", " at column ");
        format!("{reason}; a line has the form {FORM}")
    })
}

/// Reads the next line, or skips one of more than [`MAX_LINE_BYTES`] and returns an error about it. None at the end.
fn next_line(input: &mut impl BufRead) -> io::Result<Option<Result<Vec<u8>, String>>> {
    let mut line = Vec::new();
    if input.take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.len() <= MAX_LINE_BYTES || line.ends_with(b"\n") {
        return Ok(Some(Ok(line)));
    }
    let size = line.len() + input.skip_until(b'\n')?;
    Ok(Some(Err(format!("the line has {size} bytes, over the limit of {MAX_LINE_BYTES}"))))
}

/// Writes one batch. If a request is too large for the node, it is split.
async fn write(
    client: &Client,
    batch: Vec<Line>,
    keep_existing: bool,
    collections: &mut BTreeSet<String>,
    report: &mut impl FnMut(Outcome<'_>) -> io::Result<()>,
) -> Result<(), ImportError> {
    let mut documents = Vec::with_capacity(batch.len());
    for (line, parsed) in batch {
        match parsed {
            Ok(document) if document.seconds_left() == Some(0) => report(Outcome::Failed { line, reason: EXPIRED })?,
            Ok(document) => documents.push((line, document)),
            Err(reason) => report(Outcome::Failed { line, reason: &reason })?,
        }
    }
    let mut parts = vec![(documents, keep_existing)];
    while let Some((mut part, keep_existing)) = parts.pop() {
        let Some(&(line, _)) = part.first() else { continue };
        let edits = part.iter().map(|(_, document)| put(document, keep_existing)).collect();
        let request = node::WriteRequest { edits, ..Default::default() };
        match client.call(client.node.write_with_options(request, client.deadline())).await {
            Ok(answer) => {
                let Repeated { over_rate, lost, after_lost } =
                    report_results(part, answer.into_owned().results, keep_existing, collections, report)?;
                if !over_rate.is_empty() {
                    tokio::time::sleep(RATE_PAUSE).await;
                }
                // The last part is written first.
                parts.extend([(over_rate, keep_existing), (after_lost, keep_existing), (lost, false)]);
            }
            Err(error) if error.code == ErrorCode::ResourceExhausted && part.len() > 1 => {
                let rest = part.split_off(part.len() / 2);
                parts.extend([(rest, keep_existing), (part, keep_existing)]);
            }
            Err(error) if error.code == ErrorCode::ResourceExhausted => {
                report(Outcome::Failed { line, reason: &error.message })?;
            }
            Err(error) => return Err(ImportError::Call { line, error }),
        }
    }
    Ok(())
}

fn put(document: &Entry, keep_existing: bool) -> node::Edit {
    node::Edit {
        condition: keep_existing.then(|| edit::Condition::IfAbsent(Box::default())),
        collection: document.collection.clone(),
        doc_id: document.doc_id.clone(),
        edit: Some(edit::Edit::PutJson(document.document.get().to_owned())),
        // 0 would mean that it never expires.
        ttl_secs: document.seconds_left().map_or(0, |seconds| seconds.clamp(1, u32::MAX.into())),
        ..Default::default()
    }
}

/// The documents of a call that are sent again.
#[derive(Default)]
struct Repeated {
    /// The node has refused them because of its put rate.
    over_rate: Vec<(u64, Entry)>,
    /// The first line of each document that the node has lost. It has none to keep, and accepts no condition.
    lost: Vec<(u64, Entry)>,
    /// Further lines of those documents.
    after_lost: Vec<(u64, Entry)>,
}

/// Reports the outcome of each document that is not sent again.
fn report_results(
    part: Vec<(u64, Entry)>,
    results: Vec<node::WriteResult>,
    keep_existing: bool,
    collections: &mut BTreeSet<String>,
    report: &mut impl FnMut(Outcome<'_>) -> io::Result<()>,
) -> io::Result<Repeated> {
    let Repeated { mut over_rate, mut lost, mut after_lost } = Repeated::default();
    for ((line, document), result) in part.into_iter().zip(results) {
        match (result.error.into_option(), keep_existing) {
            (Some(error), _) if error.message.starts_with(RATE_ERROR) => over_rate.push((line, document)),
            // The last line of a document wins. So a later line waits with an earlier one that is sent again.
            (_, false) if over_rate.iter().any(|(_, earlier)| document.is_same(earlier)) => {
                over_rate.push((line, document))
            }
            (Some(error), true) if error.message.contains(LOST_ERROR) => {
                let is_first = !lost.iter().any(|(_, earlier)| document.is_same(earlier));
                if is_first { lost.push((line, document)) } else { after_lost.push((line, document)) }
            }
            (Some(error), true) if error.code == "ABORTED" => report(Outcome::Kept)?,
            (Some(error), _) => {
                let reason = format!("{}: {}", error.code, error.message);
                report(Outcome::Failed { line, reason: &reason })?;
            }
            (None, _) => {
                collections.insert(document.collection);
                report(Outcome::Imported)?;
            }
        }
    }
    Ok(Repeated { over_rate, lost, after_lost })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lines_are_refused_with_their_cause() {
        for (line, words) in [
            (&b"{\"collection\":\"c\",\"docId\":\"d\"}"[..], "missing field `document` at column"),
            (b"[{\"collection\":\"c\"},", "a line has the form"),
            (b"{\"collection\":\"f\xe4hre\"}", "not UTF-8"),
            (b"{\0\"\0", "not UTF-8"),
        ] {
            let reason = parse(line).err().unwrap();
            assert!(reason.contains(words), "{reason}");
        }
        assert!(parse("\u{a0}\t\r\n".as_bytes()).unwrap().is_none());
    }

    /// Programs construct the one and match the other, so neither may grow.
    #[test]
    fn imported_and_outcome_keep_their_released_form() {
        let document = to_raw_value(&0).unwrap();
        assert!(Entry::from(Imported { collection: "c".into(), doc_id: "d".into(), document }).expires.is_none());
        let (Outcome::Imported | Outcome::Kept | Outcome::Failed { line: _, reason: _ }) = Outcome::Kept;
    }

    #[test]
    fn lines_are_numbered_and_long_ones_skipped() {
        let long = "x".repeat(MAX_LINE_BYTES + 1);
        let good = r#"{"collection":"c","doc_id":"d","document":{"n":1.50}}"#;
        // Joined files have byte order marks in the middle.
        let text = format!("\u{feff}{good}\r\n\n  \n{long}\n[1]\n\u{feff}{good}");
        let (sender, mut read) = mpsc::channel(64);
        read_lines(BufReader::new(text.as_bytes()), &mut Batches { sender, lines: Vec::new(), bytes: 0 }).unwrap();
        let mut found = Vec::new();
        while let Some(batch) = read.blocking_recv() {
            found.extend(batch.unwrap());
        }
        let valid: Vec<_> = found.iter().map(|(line, parsed)| (*line, parsed.is_ok())).collect();
        assert_eq!(valid, [(1, true), (4, false), (5, false), (6, true)]);
        let (_, Ok(document)) = &found[0] else { unreachable!() };
        assert_eq!(document.document.get(), r#"{"n":1.50}"#, "as it was written");
    }
}
