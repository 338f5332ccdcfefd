//! `peat-node doc`.

mod list;

use super::CommandError;
use super::condition;
use super::output::{Printer, document_value, enum_name, note, note_partial};
use crate::{ClientArgs, CollectionArgs, DocCommand, DocumentArgs, Format, PutArgs};
use connectrpc::ErrorCode;
use peat_cli::output::printable;
use peat_cli::value;
use peat_client::{CallError, Client};
use peat_files::text;
use peat_node_core::docs::Document;
use peat_node_core::ids::PeerId;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::fs::File;

/// Most characters of an argument that an error shows.
const SHOWN_CHARS: usize = 80;

pub(super) async fn run(command: DocCommand) -> Result<(), CommandError> {
    match command {
        DocCommand::Merge(args) => write(args, edit::Edit::MergeJson, "merged").await,
        DocCommand::Put(args) => write(args, edit::Edit::PutJson, "stored").await,
        DocCommand::Get(args) => get(args).await,
        DocCommand::List(args) => list::list(args).await,
        DocCommand::Digest(args) => digest(args).await,
        DocCommand::Delete(args) => delete(args).await,
        DocCommand::Watch { collection, conditions, query_eq, api } => {
            watch(&api, value::collections(&collection), &conditions, &query_eq).await
        }
    }
}

/// `action`: what the output says was done.
async fn write(args: PutArgs, edit: fn(String) -> edit::Edit, action: &str) -> Result<(), CommandError> {
    let PutArgs { collection, id, json, stored_by, ttl, api } = args;
    super::check_collection(&collection)?;
    let concern = write_concern(&stored_by)?;
    let edit = Some(edit(read_json(json)?));
    let client = super::connect(&api)?;
    let (text, value) = document_name(action, &collection, &id);
    let is_merge = matches!(edit, Some(edit::Edit::MergeJson(_)));
    let lost_ttl = if ttl == 0 { client.ttl_secs(&collection, &id).await.unwrap_or_default() } else { None };
    let edits =
        vec![node::Edit { collection: collection.clone(), doc_id: id, edit, ttl_secs: ttl, ..Default::default() }];
    let waits = concern.is_some();
    let (wait, waiting_options) = client.wait_options(client.timeout());
    let options = if waits { waiting_options } else { client.deadline() };
    let concern = concern.map(|concern| node::Concern { wait: Some(wait).into(), ..concern });
    let request = node::WriteRequest { edits, concern: concern.into(), ..Default::default() };
    let response = client.call(client.node.write_with_options(request, options)).await?.into_owned();
    let result = first_result(response)?;
    if let Some(seconds) = lost_ttl {
        note(&format!("this write cancels the document's expiry: repeat it with --ttl {seconds} to keep that"));
    }
    if waits && !result.concern_met {
        return Err(CommandError::WriteConcern { stored_by: result.stored_by });
    }
    Printer::new(api.output).line(&text, || value)?;
    note_surprises(&client, &collection, is_merge).await;
    Ok(())
}

/// Says what a write does beyond what was asked. It is done, so a call that fails here changes nothing.
async fn note_surprises(client: &Client, collection: &str, is_merge: bool) {
    let Ok(settings) = super::collection::read(client, collection).await else { return };
    if is_merge && settings.effective.merge_kind == proto::MergeKind::MERGE_KIND_LATEST {
        note(&format!(
            "documents of `{collection}` do not merge by field here: concurrent writes are last-writer-wins"
        ));
    }
    if let Some(seconds) = settings.effective.expires_after_secs.filter(|_| !settings.config.is_set()) {
        note(&format!("documents of `{collection}` expire after {seconds} s: `peat-node collection set` changes that"));
    }
    if !is_merge && client.lacks_documents().await.unwrap_or_default() {
        note("this node has not finished its initial sync, so this may replace a document that it has not seen");
    }
}

/// The write concern of `--stored-by`: peers by endpoint id, and how many peers (the largest number counts).
fn write_concern(stored_by: &[String]) -> Result<Option<node::Concern>, CommandError> {
    let mut concern = node::Concern::default();
    for text in stored_by.iter().flat_map(|list| list.split(',')).map(str::trim) {
        match (text.parse::<u32>(), PeerId::parse(text)) {
            (Ok(peers), _) => concern.peers = concern.peers.max(peers),
            (_, Ok(id)) => concern.endpoint_ids.push(id.to_string()),
            _ => {
                let message = format!("--stored-by: `{text}` is neither a number nor an endpoint id");
                return Err(CommandError::Usage(message));
            }
        }
    }
    Ok((!stored_by.is_empty()).then_some(concern))
}

/// The JSON of the argument, of standard input (`-`) or of a file (`@FILE`). Shells and editors often break JSON, so
/// that it is checked here, where the error can show it.
fn read_json(argument: String) -> Result<String, CommandError> {
    let (from, json) = match argument.strip_prefix('@') {
        Some(path) => (path.to_owned(), File::open(path).and_then(text::read)),
        None if argument == "-" => ("standard input".to_owned(), text::read(std::io::stdin())),
        None => {
            let start: String = argument.chars().take(SHOWN_CHARS).collect();
            (format!("`{}`", printable(&start)), Ok(argument))
        }
    };
    let json = json.map_err(|source| CommandError::Read { from: from.clone(), source })?;
    match serde_json::from_str::<Value>(&json) {
        // White space would count against the limit of a request. The node reports what else is wrong.
        Ok(_) => Ok(Document::parse_exact(&json).map_or(json, |document| document.to_json())),
        Err(source) => Err(CommandError::Json { from, source }),
    }
}

async fn get(args: DocumentArgs) -> Result<(), CommandError> {
    let DocumentArgs { collection, id, api } = args;
    super::check_collection(&collection)?;
    let client = super::connect(&api)?;
    let request =
        proto::GetDocumentRequest { collection: collection.clone(), doc_id: id.clone(), ..Default::default() };
    let call = client.sidecar.get_document_with_options(request, client.deadline());
    let response = client.call(call).await?.into_owned();
    let Some(json_data) = response.json_data else {
        if client.lacks_documents().await.unwrap_or_default() {
            note("this node has not finished its initial sync, so the document may yet arrive");
        }
        return Err(CommandError::NotFound { collection, id });
    };
    Printer::new(api.output).line(&json_data, || document_value(&json_data))
}

async fn digest(args: CollectionArgs) -> Result<(), CommandError> {
    super::check_collection(&args.collection)?;
    let client = super::connect(&args.api)?;
    let request = node::DigestRequest { collection: args.collection.clone(), ..Default::default() };
    let response = client.call(client.node.digest_with_options(request, client.deadline())).await?.into_owned();
    let config = super::collection::read(&client, &args.collection).await?;
    let mut fields = vec![
        ("documents", json!(response.document_count)),
        ("jsonBytes", json!(response.json_bytes)),
        ("digest", json!(hex::encode(&response.digest))),
    ];
    // Earlier releases do not say what is in force.
    if let Some(effective) = config.effective.into_option() {
        fields.push(("mergeKind", json!(enum_name(&effective.merge_kind))));
        fields.push(("deletionPolicy", json!(enum_name(&effective.deletion_policy))));
        fields.extend(effective.expires_after_secs.map(|seconds| ("expiresAfterSecs", json!(seconds))));
        fields.push(("tombstoneTtlSecs", json!(effective.tombstone_ttl_secs)));
    }
    if response.partial {
        note_partial();
    }
    super::sync_state::note_first_sync(&client).await;
    Printer::new(args.api.output).fields(&fields)
}

async fn delete(args: DocumentArgs) -> Result<(), CommandError> {
    let DocumentArgs { collection, id, api } = args;
    super::check_collection(&collection)?;
    let client = super::connect(&api)?;
    let (text, value) = document_name("deleted", &collection, &id);
    // Before the delete, after which the first sync may end.
    let is_new = client.lacks_documents().await.unwrap_or_default();
    let edit = Some(edit::Edit::Delete(Box::default()));
    let edits = vec![node::Edit { collection, doc_id: id, edit, ..Default::default() }];
    let request = node::WriteRequest { edits, ..Default::default() };
    let response = client.call(client.node.write_with_options(request, client.deadline())).await?.into_owned();
    if first_result(response)?.version.is_empty() {
        note(match is_new {
            true => {
                "nothing was deleted: this node has not finished its initial sync. Repeat this after \
                 `peat-node first-sync`"
            }
            false => "nothing was deleted: this node has no such document",
        });
        if api.output == Format::Text {
            return Ok(());
        }
    }
    Printer::new(api.output).line(&text, || value)
}

/// The result of the only edit of a call.
fn first_result(response: node::WriteResponse) -> Result<node::WriteResult, CallError> {
    let mut result = response.results.into_iter().next().unwrap_or_default();
    match std::mem::take(&mut result.error).into_option() {
        Some(node::Error { code, message, .. }) => {
            Err(CallError { code: code.to_ascii_lowercase().parse().unwrap_or(ErrorCode::Unknown), message })
        }
        None => Ok(result),
    }
}

async fn watch(
    api: &ClientArgs,
    collections: Vec<String>,
    conditions: &[String],
    query_eq: &[String],
) -> Result<(), CommandError> {
    collections.iter().try_for_each(|name| super::check_collection(name))?;
    let mut clauses = query_eq.iter().map(|text| condition::equality(text)).collect::<Result<Vec<_>, _>>()?;
    clauses.extend(condition::Condition::parse_all(conditions)?.into_iter().map(|condition| condition.query));
    let (has_query, query) = (!clauses.is_empty(), condition::all(clauses).into());
    let request = node::WatchRequest { collections, query, report_unmatched: true, ..Default::default() };
    let mut events = super::connect(api)?.watch(request).await?;
    let mut printer = Printer::new(api.output);
    // The node also reports changes of documents that never matched.
    let mut matching = HashSet::new();
    loop {
        let node::WatchEvent { collection, doc_id, change_type, json_data, snapshot_complete, partial, .. } =
            events.next().await?;
        if partial {
            note_partial();
        }
        let key = (collection.clone(), doc_id.clone());
        let has_matched = matching.remove(&key);
        if has_query && json_data.is_some() {
            matching.insert(key);
        }
        if snapshot_complete || (change_type == proto::ChangeType::CHANGE_TYPE_UNMATCHED && !has_matched) {
            continue;
        }
        let change = enum_name(&change_type);
        let (id, json) = (printable(&doc_id), json_data.as_deref().unwrap_or_default());
        let text = format!("{change} {collection}/{id} {json}");
        printer.line(text.trim_end(), || {
            json!({
                "change": change,
                "collection": collection,
                "docId": doc_id,
                "document": json_data.as_deref().map_or(Value::Null, document_value),
            })
        })?;
    }
}

/// The result of an action on a document, as text and as JSON.
fn document_name(action: &str, collection: &str, id: &str) -> (String, Value) {
    (format!("{action} {collection}/{id}"), json!({"collection": collection, "docId": id}))
}
