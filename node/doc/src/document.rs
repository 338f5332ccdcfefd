//! The commands for one document: `doc put`, `merge`, `get` and `delete`.

use crate::args::{DocumentArgs, PutArgs};
use crate::collection;
use crate::element::Element;
use crate::error::DocError;
use crate::output::{Output, note};
use connectrpc::ErrorCode;
use peat_cli::output::printable;
use peat_client::{CallError, Client};
use peat_files::text;
use peat_node_core::docs::Document;
use peat_node_core::ids::PeerId;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::{Condition, Edit};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::element_edit::Change;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::Value;
use std::fs::File;

/// Most characters of an argument that an error shows.
const SHOWN_CHARS: usize = 80;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Put,
    Merge { only_changes: bool, element: Option<Element> },
}

/// A checked `doc put` or `doc merge`.
#[derive(Debug)]
pub(crate) struct Write {
    kind: WriteKind,
    collection: String,
    id: String,
    json: String,
    /// 0: as the collection's policy says.
    ttl_secs: u64,
    keep_ttl: bool,
    if_exists: bool,
    concern: Option<node::Concern>,
}

impl Write {
    pub(crate) fn parse(args: PutArgs, kind: WriteKind) -> Result<Self, DocError> {
        let PutArgs { collection, id, json, stored_by, ttl, keep_ttl, if_exists } = args;
        collection::check_name(&collection)?;
        let concern = write_concern(&stored_by)?;
        Ok(Self { kind, collection, id, json: read_json(json)?, ttl_secs: ttl, keep_ttl, if_exists, concern })
    }

    pub(crate) async fn send(self, client: &Client, output: Output) -> Result<(), DocError> {
        let Self { kind, collection, id, json, ttl_secs, keep_ttl, if_exists, concern } = self;
        if keep_ttl || if_exists {
            crate::require_present_release(client, "--keep-ttl and --if-exists").await?;
        }
        // A write without --ttl cancels an expiry, which can therefore only be read before it.
        let lost_ttl =
            if ttl_secs == 0 && !keep_ttl { client.ttl_secs(&collection, &id).await.unwrap_or_default() } else { None };
        let (edit, action) = match &kind {
            WriteKind::Put => (Edit::PutJson(json), "stored"),
            WriteKind::Merge { element: None, .. } => (Edit::MergeJson(json), "merged"),
            WriteKind::Merge { element: Some(element), .. } => {
                client.require_keyed_lists().await?;
                (element.to_edit(Change::MergeJson(json)), "merged")
            }
        };
        let waits_for_peers = concern.is_some();
        let edit = node::Edit {
            ttl_secs,
            keep_ttl,
            only_changes: matches!(kind, WriteKind::Merge { only_changes: true, .. }),
            condition: if_exists.then(|| Condition::IfExists(Box::default())),
            ..edit_of(&collection, &id, edit)
        };
        let result = send_edit(client, edit, concern).await?;
        if let Some(seconds) = lost_ttl {
            note(&format!("this write cancels the document's expiry: repeat it with --ttl {seconds} to keep that"));
        }
        if waits_for_peers && !result.concern_met {
            return Err(DocError::WriteConcern { stored_by: result.stored_by });
        }
        output.done(action, &collection, &id)?;
        note_surprises(client, &collection, kind != WriteKind::Put).await;
        Ok(())
    }
}

/// Says what a write does beyond what was asked. It is done, so a call that fails here changes nothing.
async fn note_surprises(client: &Client, collection: &str, is_merge: bool) {
    let Ok(settings) = collection::settings(client, collection).await else { return };
    if is_merge && settings.effective.merge_kind == proto::MergeKind::MERGE_KIND_LATEST {
        note(&format!(
            "documents of `{collection}` do not merge by field here: concurrent writes are last-writer-wins"
        ));
    }
    if !settings.config.is_set()
        && let Some(seconds) = settings.effective.expires_after_secs
    {
        note(&format!("documents of `{collection}` expire after {seconds} s: `peat-node collection set` changes that"));
    }
    if !is_merge && client.lacks_documents().await.unwrap_or_default() {
        note("this node has not finished its initial sync, so this may replace a document that it has not seen");
    }
}

/// The write concern of `--stored-by`: peers by endpoint id, and how many peers (the largest number counts).
fn write_concern(stored_by: &[String]) -> Result<Option<node::Concern>, DocError> {
    let mut concern = node::Concern::default();
    for text in stored_by.iter().flat_map(|list| list.split(',')).map(str::trim) {
        match (text.parse::<u32>(), PeerId::parse(text)) {
            (Ok(peers), _) => concern.peers = concern.peers.max(peers),
            (_, Ok(id)) => concern.endpoint_ids.push(id.to_string()),
            _ if text == "volume" => {
                concern.volumes_only = true;
                concern.peers = concern.peers.max(1);
            }
            _ => {
                let message = format!("--stored-by: `{text}` is neither a number nor an endpoint id nor `volume`");
                return Err(DocError::Usage(message));
            }
        }
    }
    Ok((!stored_by.is_empty()).then_some(concern))
}

/// The JSON of the argument, of standard input (`-`) or of a file (`@FILE`). Shells and editors often break JSON, so
/// that it is checked here, where the error can show it.
fn read_json(argument: String) -> Result<String, DocError> {
    let (from, json) = match argument.strip_prefix('@') {
        Some(path) => (path.to_owned(), File::open(path).and_then(text::read)),
        None if argument == "-" => ("standard input".to_owned(), text::read(std::io::stdin())),
        None => {
            let start: String = argument.chars().take(SHOWN_CHARS).collect();
            (format!("`{}`", printable(&start)), Ok(argument))
        }
    };
    let json = json.map_err(|source| DocError::Read { from: from.clone(), source })?;
    match serde_json::from_str::<Value>(&json) {
        // White space would count against the limit of a request. The node reports what else is wrong.
        Ok(_) => Ok(Document::parse_exact(&json).map_or(json, |document| document.to_json())),
        Err(source) => Err(DocError::Json { from, source }),
    }
}

pub(crate) async fn get(client: &Client, output: Output, args: DocumentArgs) -> Result<(), DocError> {
    let DocumentArgs { collection, id } = args;
    let request =
        proto::GetDocumentRequest { collection: collection.clone(), doc_id: id.clone(), ..Default::default() };
    let call = client.sidecar.get_document_with_options(request, client.deadline());
    let Some(json) = client.call(call).await?.into_owned().json_data else {
        if client.lacks_documents().await.unwrap_or_default() {
            note("this node has not finished its initial sync, so the document may yet arrive");
        }
        return Err(DocError::NotFound { collection, id });
    };
    Ok(output.document(&json)?)
}

pub(crate) async fn delete(client: &Client, output: Output, args: DocumentArgs) -> Result<(), DocError> {
    let DocumentArgs { collection, id } = args;
    // Before the delete, after which the first sync may end.
    let is_new = client.lacks_documents().await.unwrap_or_default();
    let result = send_edit(client, edit_of(&collection, &id, Edit::Delete(Box::default())), None).await?;
    // Only a delete that found a document gives a version.
    if !result.version.is_empty() {
        return Ok(output.done("deleted", &collection, &id)?);
    }
    if is_new {
        note(
            "nothing was deleted: this node has not finished its initial sync. Repeat this after \
             `peat-node first-sync`",
        );
    } else {
        note("nothing was deleted: this node has no such document");
    }
    Ok(output.nothing_deleted(&collection, &id)?)
}

pub(crate) async fn remove_element(
    client: &Client,
    output: Output,
    args: DocumentArgs,
    element: &Element,
) -> Result<(), DocError> {
    let DocumentArgs { collection, id } = args;
    client.require_keyed_lists().await?;
    let reference = node::Reference { collection: collection.clone(), doc_id: id.clone(), ..Default::default() };
    let request = node::ReadRequest { documents: vec![reference], ..Default::default() };
    let response = client.call(client.node.read_with_options(request, client.deadline())).await?.into_owned();
    let before = response.results.into_iter().next().unwrap_or_default();
    let edit = node::Edit {
        // With keep_ttl, the edit of a document that has expired would fail.
        keep_ttl: before.found,
        ..edit_of(&collection, &id, element.to_edit(Change::Remove(Box::default())))
    };
    let result = send_edit(client, edit, None).await?;
    if !result.version.is_empty() && result.version != before.version {
        return Ok(output.done("removed an element of", &collection, &id)?);
    }
    // The key is shown as JSON, because 17 and "17" are easily confused.
    note(&format!("nothing was removed: this node has no element with the key {} in {}", element.key, element.list));
    if output.is_json {
        output.done("", &collection, &id)?;
    }
    Ok(())
}

fn edit_of(collection: &str, id: &str, edit: Edit) -> node::Edit {
    node::Edit { collection: collection.to_owned(), doc_id: id.to_owned(), edit: Some(edit), ..Default::default() }
}

/// Makes one edit. With a concern, the node waits for its peers as long as the client's timeout.
async fn send_edit(
    client: &Client,
    edit: node::Edit,
    concern: Option<node::Concern>,
) -> Result<node::WriteResult, CallError> {
    let mut request = node::WriteRequest { edits: vec![edit], ..Default::default() };
    let options = match concern {
        Some(concern) => {
            let (wait, options) = client.wait_options(client.timeout());
            request.concern = Some(node::Concern { wait: Some(wait).into(), ..concern }).into();
            options
        }
        None => client.deadline(),
    };
    let response = client.call(client.node.write_with_options(request, options)).await?.into_owned();
    let mut result = response.results.into_iter().next().unwrap_or_default();
    match std::mem::take(&mut result.error).into_option() {
        Some(node::Error { code, message, .. }) => {
            Err(CallError { code: code.to_ascii_lowercase().parse().unwrap_or(ErrorCode::Unknown), message })
        }
        None => Ok(result),
    }
}
