//! Reads and writes the documents of a whole fleet at a node.

use super::signers::Signers;
use connectrpc::ErrorCode;
use peat_agent_core::command::{Command, DESIRED};
use peat_agent_core::fleet::report::PLATFORMS;
use peat_agent_core::fleet::view::{COLLECTIONS, View};
use peat_client::{CallError, Client};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Edit, Error, ListRequest, ReadRequest, Reference, WriteRequest};
use peat_proto::sidecar::peat::sidecar::v1::{GetStatusRequest, GetStatusResponse};

/// The most edits of one call, and the bytes after which it takes no more.
const MAX_EDITS: usize = 500;
const MAX_BYTES: usize = 1 << 20;

/// The fleet as a node has it. Without signers, it has the deployments of anybody.
pub(crate) async fn read(client: &Client, signers: Option<&Signers>) -> Result<View, CallError> {
    let mut view = empty_view(client).await?;
    for collection in COLLECTIONS {
        let apply = |id: &str, json: &str| {
            view.apply(collection, id, Some(json), |command| {
                signers.is_none_or(|signers| signers.have_signed(command))
            });
        };
        match for_each(client, collection, "", apply).await {
            // A partial replica may hold only the reports.
            Err(error) if error.code == ErrorCode::FailedPrecondition && collection == DESIRED && signers.is_none() => {
            }
            listed => listed?,
        }
    }
    Ok(view)
}

/// The view of a node, before any document is read.
pub(crate) async fn empty_view(client: &Client) -> Result<View, CallError> {
    Ok(View { restored_at: status(client).await?.restored_at_ms, ..View::default() })
}

/// Whether the node holds the reports of only some machines.
pub(crate) async fn is_partial(client: &Client) -> Result<bool, CallError> {
    let request = ListRequest { collection: PLATFORMS.to_owned(), page_size: 1, ..Default::default() };
    Ok(client.call(client.node.list_with_options(request, client.deadline())).await?.view().partial)
}

/// Whether the node is connected to others.
pub(crate) async fn has_peers(client: &Client) -> Result<bool, CallError> {
    Ok(status(client).await?.connected_peers > 0)
}

async fn status(client: &Client) -> Result<GetStatusResponse, CallError> {
    let call = client.sidecar.get_status_with_options(GetStatusRequest::default(), client.deadline());
    Ok(client.call(call).await?.into_owned())
}

/// Calls `visit` with the id and the JSON of each document of a collection whose id begins with `prefix`.
pub(crate) async fn for_each(
    client: &Client,
    collection: &str,
    prefix: &str,
    mut visit: impl FnMut(&str, &str),
) -> Result<(), CallError> {
    let mut request = ListRequest {
        collection: collection.to_owned(),
        id_prefix: prefix.to_owned(),
        page_size: 1000,
        include_documents: true,
        ..Default::default()
    };
    loop {
        let page = client.call(client.node.list_with_options(request.clone(), client.deadline())).await?.into_owned();
        for document in &page.documents {
            visit(&document.doc_id, document.json_data.as_deref().unwrap_or_default());
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

/// A document of `desired`, and its version for a conditional edit.
pub(crate) async fn get(client: &Client, id: &str) -> Result<Option<(Command, Vec<u8>)>, CallError> {
    let reference = Reference { collection: DESIRED.to_owned(), doc_id: id.to_owned(), ..Default::default() };
    let request = ReadRequest { documents: vec![reference], ..Default::default() };
    let results = client.call(client.node.read_with_options(request, client.deadline())).await?.into_owned().results;
    let found = results.into_iter().find(|result| result.found);
    Ok(found.and_then(|result| Some((Command::read(DESIRED, id, &result.json_data)?, result.version))))
}

/// The edit that stores a command.
pub(crate) fn put(command: &Command) -> Edit {
    let edit = Some(edit::Edit::PutJson(command.document().to_string()));
    Edit { collection: command.collection.to_owned(), doc_id: command.id.clone(), edit, ..Default::default() }
}

/// The edit that deletes a document.
pub(crate) fn delete(collection: &str, doc_id: String) -> Edit {
    let edit = Some(edit::Edit::Delete(Box::default()));
    Edit { collection: collection.to_owned(), doc_id, edit, ..Default::default() }
}

/// Makes edits in any sequence, until the node refuses one.
pub(crate) async fn write(client: &Client, edits: impl IntoIterator<Item = Edit>) -> Result<(), CallError> {
    let mut edits = edits.into_iter().peekable();
    while edits.peek().is_some() {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(edit) = edits.next_if(|_| batch.len() < MAX_EDITS && bytes < MAX_BYTES) {
            bytes += if let Some(edit::Edit::PutJson(json)) = &edit.edit { json.len() } else { 0 };
            batch.push(edit);
        }
        try_write(client, batch).await?.into_iter().flatten().next().map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// Makes edits in one call. Returns for each the error, if the node refused it.
pub(super) async fn try_write(client: &Client, edits: Vec<Edit>) -> Result<Vec<Option<CallError>>, CallError> {
    let call = client.node.write_with_options(WriteRequest { edits, ..Default::default() }, client.deadline());
    let results = client.call(call).await?.into_owned().results;
    let refusal = |error: Error| CallError {
        code: error.code.to_ascii_lowercase().parse().unwrap_or(ErrorCode::Unknown),
        message: error.message,
    };
    Ok(results.into_iter().map(|result| result.error.into_option().map(refusal)).collect())
}
