//! `peat-node restore --documents`: compares the documents of a backup with those of a running node, and writes those
//! that differ. They are new edits, so they win against the edits and deletes that they undo.

use super::{Input, is_standard, keys_of_store, usage};
use crate::RestoreArgs;
use crate::commands::output::{Printer, note, plural};
use crate::commands::{CommandError, check_collection, connect, sync_state};
use crate::value::document_encryption;
use connectrpc::ErrorCode;
use peat_archive::part;
use peat_cli::output::printable;
use peat_cli::value::collections;
use peat_client::Client;
use peat_names::command::{COMMANDS, DESIRED};
use peat_node_core::docs::encrypted;
use peat_node_core::docs::row::RowView;
use peat_node_core::ids::{FILE_COLLECTION, Key, is_reserved};
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_store::backup::{self, BackupError};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::runtime::Handle;

/// Most documents of one call, and about how many bytes.
const BATCH_DOCUMENTS: usize = 500;
const BATCH_BYTES: usize = 256 * 1024;

/// Start of the message with which a node refuses puts above its put rate.
const RATE_ERROR: &str = "--quota-put-rate";

pub(super) fn restore(args: &RestoreArgs) -> Result<(), CommandError> {
    let named = collections(&args.collection);
    named.iter().try_for_each(|name| check_collection(name))?;
    let cipher = document_encryption(&args.encryption_key, &args.encryption_key_file).map_err(usage)?;
    let mut restorer =
        Restorer { client: connect(&args.api)?, args, batch: Vec::new(), bytes: 0, counts: Counts::default() };
    // A damaged file is refused before anything is written. Whoever sends a stream checks it first.
    if args.apply && !is_standard(&args.file) {
        read(args, |_, _| Ok(()))?;
    }
    // A whole list such as `a,b` is among the names too.
    let mut missing: Vec<_> = named.iter().filter(|name| !name.contains(',')).cloned().collect();
    let mut left_out = BTreeSet::new();
    let mut expired = 0_u64;
    let time = node_time(&restorer.client)?;
    let asked = Instant::now();
    read(args, |key, view| {
        let ttl = seconds_left(view, time + asked.elapsed());
        let collection = key.collection();
        // Old orders would be carried out again.
        let is_usual = named.is_empty() && ![COMMANDS, DESIRED].contains(&collection);
        let is_wanted = !is_reserved(collection) && (is_usual || named.iter().any(|name| name == collection));
        if view.is_live() && is_wanted {
            missing.retain(|name| name != collection);
            expired += u64::from(ttl == Some(0));
        } else if view.is_live() && named.is_empty() && [COMMANDS, DESIRED, FILE_COLLECTION].contains(&collection) {
            left_out.insert(collection.to_owned());
        }
        let text = if is_wanted { cipher.text(key, view) } else { None };
        match (text, ttl) {
            (None, _) | (_, Some(0)) => Ok(()),
            (Some(json), _) if json.starts_with(encrypted::PREFIX) => {
                Err(io::Error::other(CommandError::Usage(format!(
                    "the documents of `{}` are encrypted: give their key by --encryption-key-file",
                    printable(collection)
                ))))
            }
            (Some(json), ttl) => restorer.add(key, json.into_owned(), ttl.unwrap_or(0)).map_err(io::Error::other),
        }
    })?;
    restorer.flush()?;
    missing.iter().for_each(|name| note(&format!("the backup has no documents of `{name}` to restore")));
    for name in left_out {
        let reason = match name == FILE_COLLECTION {
            true => "--documents restores no files",
            false => "agents would run its old orders again. To restore it anyway, name it with --collection",
        };
        note(&format!("`{name}` is left out: {reason}"));
    }
    if expired > 0 {
        note(&format!("{} left out", plural(expired, "expired document is", "expired documents are")));
    }
    Handle::current().block_on(sync_state::note_first_sync(&restorer.client));
    restorer.finish()
}

/// Passes each row of the backup to `visit`.
fn read(args: &RestoreArgs, visit: impl FnMut(&Key, &RowView<'_>) -> io::Result<()>) -> Result<(), CommandError> {
    let keys = keys_of_store(&args.node)?;
    let read = match Input::open(args)? {
        Input::Store(source) => backup::read_rows(source, &keys, visit).map(drop),
        Input::Archive(mut archive) => archive
            .find(part::STORE)
            .map_err(BackupError::Read)
            .and_then(|()| backup::read_rows(&mut *archive, &keys, visit))
            .and_then(|_| archive.finish().map(drop).map_err(BackupError::Read)),
    };
    read.map_err(|error| match error {
        BackupError::Row(error) => error.downcast().unwrap_or_else(CommandError::Print),
        error => CommandError::Restore { file: args.file.clone(), source: error.into() },
    })
}

/// The time by which the node expires documents, since the Unix epoch.
fn node_time(client: &Client) -> Result<Duration, CommandError> {
    let call = client.call(client.node.peers_with_options(node::PeersRequest::default(), client.deadline()));
    let time = match Handle::current().block_on(call) {
        Ok(response) => response.into_owned().time.into_option(),
        Err(error) if matches!(error.code, ErrorCode::Unimplemented | ErrorCode::PermissionDenied) => None,
        Err(error) => return Err(error.into()),
    };
    Ok(match time {
        Some(time) => Duration::new(time.seconds.unsigned_abs(), time.nanos.unsigned_abs()),
        // The node is of an earlier release, or this caller may not ask.
        None => UNIX_EPOCH.elapsed().unwrap_or_default(),
    })
}

/// What is left of the time to live, if the document has one.
fn seconds_left(view: &RowView<'_>, now: Duration) -> Option<u64> {
    let age = now.saturating_sub(view.revision.written());
    Some(view.revision.ttl()?.duration().saturating_sub(age).as_secs())
}

#[derive(Default)]
struct Counts {
    created: u64,
    replaced: u64,
    kept: u64,
    failed: u64,
}

struct Restorer<'a> {
    client: Client,
    args: &'a RestoreArgs,
    /// Puts without their conditions.
    batch: Vec<node::Edit>,
    bytes: usize,
    counts: Counts,
}

impl Restorer<'_> {
    fn add(&mut self, key: &Key, json: String, ttl_secs: u64) -> Result<(), CommandError> {
        if self.batch.len() >= BATCH_DOCUMENTS || self.bytes + json.len() > BATCH_BYTES {
            self.flush()?;
        }
        self.bytes += key.as_bytes().len() + json.len();
        let collection = key.collection().to_owned();
        let doc_id = key.doc_id().to_owned();
        let edit = Some(edit::Edit::PutJson(json));
        self.batch.push(node::Edit { collection, doc_id, edit, ttl_secs, ..Default::default() });
        Ok(())
    }

    fn flush(&mut self) -> Result<(), CommandError> {
        let mut unread = std::mem::take(&mut self.batch);
        let mut differing = Vec::new();
        self.bytes = 0;
        while !unread.is_empty() {
            unread = self.compare(unread, &mut differing)?;
        }
        if !self.args.apply {
            return differing.iter().try_for_each(|edit| self.report(edit, None));
        }
        while !differing.is_empty() {
            differing = self.write(differing)?;
        }
        Ok(())
    }

    /// Adds the edits that change something to `differing`. Returns those that did not fit into the answer.
    fn compare(
        &mut self,
        edits: Vec<node::Edit>,
        differing: &mut Vec<node::Edit>,
    ) -> Result<Vec<node::Edit>, CommandError> {
        let reference = |edit: &node::Edit| node::Reference {
            collection: edit.collection.clone(),
            doc_id: edit.doc_id.clone(),
            ..Default::default()
        };
        let request = node::ReadRequest { documents: edits.iter().map(reference).collect(), ..Default::default() };
        let call = self.client.call(self.client.node.read_with_options(request, self.client.deadline()));
        let results = Handle::current().block_on(call)?.into_owned().results;
        let mut again = Vec::new();
        for (index, (mut edit, result)) in edits.into_iter().zip(results).enumerate() {
            let is_same = matches!(&edit.edit, Some(edit::Edit::PutJson(json)) if *json == result.json_data);
            match result.error.into_option() {
                Some(error) if error.code == "RESOURCE_EXHAUSTED" && index > 0 => again.push(edit),
                Some(error) => self.report(&edit, Some(&error.message))?,
                None if result.found && (is_same || self.args.keep_existing) => self.counts.kept += 1,
                None => {
                    // A write since this read is not undone unseen.
                    edit.condition = result.found.then_some(edit::Condition::IfVersion(result.version));
                    differing.push(edit);
                }
            }
        }
        Ok(again)
    }

    /// Returns the edits that the node has refused for its put rate, after a pause.
    fn write(&mut self, edits: Vec<node::Edit>) -> Result<Vec<node::Edit>, CommandError> {
        let request = node::WriteRequest { edits: edits.clone(), ..Default::default() };
        let call = self.client.call(self.client.node.write_with_options(request, self.client.deadline()));
        let results = Handle::current().block_on(call)?.into_owned().results;
        let mut again = Vec::new();
        for (edit, result) in edits.into_iter().zip(results) {
            match result.error.into_option() {
                Some(error) if error.message.starts_with(RATE_ERROR) => again.push(edit),
                error => self.report(&edit, error.as_ref().map(|error| error.message.as_str()))?,
            }
        }
        if !again.is_empty() {
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok(again)
    }

    fn report(&mut self, edit: &node::Edit, error: Option<&str>) -> Result<(), CommandError> {
        let name = printable(&format!("{}/{}", edit.collection, edit.doc_id));
        if let Some(error) = error {
            self.counts.failed += 1;
            return Ok(writeln!(io::stderr(), "{name}: {}", printable(error))?);
        }
        let (action, count) = match edit.condition {
            Some(_) => ("replace", &mut self.counts.replaced),
            None => ("create", &mut self.counts.created),
        };
        *count += 1;
        let value = || json!({"action": action, "collection": edit.collection, "docId": edit.doc_id});
        // A closed pipe, as after `head`, must not end the writes as if they were done.
        let printed = Printer::new(self.args.api.output).line(&format!("{action} {name}"), value);
        if self.args.apply { Ok(()) } else { printed }
    }

    fn finish(self) -> Result<(), CommandError> {
        let Counts { created, replaced, kept, failed } = self.counts;
        let is_applied = self.args.apply;
        let documents = plural(created, "document", "documents");
        let text = match is_applied {
            true => format!("created {documents}, replaced {replaced}, left {kept} as they are"),
            false => format!(
                "nothing is changed: --apply would create {documents}, replace {replaced}, and leave {kept} as they are"
            ),
        };
        let value =
            || json!({"applied": is_applied, "created": created, "replaced": replaced, "kept": kept, "failed": failed});
        let printed = Printer::new(self.args.api.output).line(&text, value);
        match failed {
            0 => printed,
            _ => Err(CommandError::Failed(format!("{} cannot be restored", plural(failed, "document", "documents")))),
        }
    }
}
