//! `ListUnsent`, `ListRefused` and `DiscardRefused`: the documents whose changes lack a receipt. A page token is the last
//! key that the page covers.

use super::documents::{Documents, parse_collection};
use super::list::{DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE};
use crate::status::{OrStatus as _, invalid_value};
use connectrpc::ConnectError;
use peat_node_core::docs::row::Version;
use peat_node_core::event::{UnsentKind, UnsentPage, UnsentQuery};
use peat_node_core::ids::Key;
use peat_node_service::changes::{Change, blocking};
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_proto::sidecar::peat::node::v1 as proto;

/// A page of refused writes ends with the one that brings it to so many bytes.
const PAGE_BYTES: usize = 256 * 1024;

pub(super) async fn list(
    documents: &Documents,
    request: &proto::ListUnsentRequest,
) -> Result<proto::ListUnsentResponse, ConnectError> {
    let most = match request.page_size as usize {
        0 => DEFAULT_PAGE_SIZE,
        size => size.min(MAX_PAGE_SIZE),
    };
    let which = if request.not_at_hub { UnsentKind::NotAtHub } else { UnsentKind::Unconfirmed };
    let UnsentPage { keys, last, .. } = page(documents, which, &request.collection, &request.page_token, most).await?;
    let reference = |key: &Key| proto::Reference {
        collection: key.collection().to_owned(),
        doc_id: key.doc_id().to_owned(),
        ..Default::default()
    };
    Ok(proto::ListUnsentResponse {
        documents: keys.iter().map(reference).collect(),
        next_page_token: to_token(last.as_ref()),
        ..Default::default()
    })
}

pub(super) async fn list_refused(
    documents: &Documents,
    request: &proto::ListRefusedRequest,
) -> Result<proto::ListRefusedResponse, ConnectError> {
    let page = page(documents, UnsentKind::Refused, &request.collection, &request.page_token, MAX_PAGE_SIZE).await?;
    let node = documents.handle.clone();
    blocking(move || Ok(read_refused(&node, &page))).await.map_err(HandleError::from).or_status()?.or_status()
}

fn read_refused(node: &NodeHandle, page: &UnsentPage) -> Result<proto::ListRefusedResponse, HandleError> {
    let mut response =
        proto::ListRefusedResponse { next_page_token: to_token(page.last.as_ref()), ..Default::default() };
    let mut bytes = 0;
    for key in &page.keys {
        let Some(Change { version, json, .. }) = node.read_stored(key)? else { continue };
        bytes += key.as_bytes().len() + json.as_ref().map_or(0, String::len);
        response.writes.push(proto::RefusedWrite {
            collection: key.collection().to_owned(),
            doc_id: key.doc_id().to_owned(),
            version: version.to_vec(),
            json_data: json,
            ..Default::default()
        });
        if bytes >= PAGE_BYTES {
            response.next_page_token = to_token(Some(key));
            break;
        }
    }
    Ok(response)
}

pub(super) async fn discard_refused(
    documents: &Documents,
    request: &proto::DiscardRefusedRequest,
) -> Result<proto::DiscardRefusedResponse, ConnectError> {
    if request.writes.len() > MAX_PAGE_SIZE {
        return Err(ConnectError::invalid_argument(format!("writes has more than {MAX_PAGE_SIZE} entries")));
    }
    let rows = request.writes.iter().map(parse_write).collect::<Result<_, _>>()?;
    let discarded = documents.handle.discard_refused(rows).await.or_status()?;
    Ok(proto::DiscardRefusedResponse { discarded: discarded as u32, ..Default::default() })
}

fn parse_write(write: &proto::RefusedWrite) -> Result<(Key, Version), ConnectError> {
    let key = Key::new(&parse_collection(&write.collection)?, &write.doc_id);
    let key = key.map_err(|error| invalid_value(error, &write.doc_id))?;
    let version = write.version[..].try_into();
    Ok((key, version.map_err(|_| ConnectError::invalid_argument("version is not one that ListRefused has returned"))?))
}

async fn page(
    documents: &Documents,
    which: UnsentKind,
    collection: &str,
    token: &[u8],
    most: usize,
) -> Result<UnsentPage, ConnectError> {
    let collection = (!collection.is_empty()).then(|| parse_collection(collection)).transpose()?;
    let after = (!token.is_empty()).then(|| Key::decode(token)).transpose();
    let after =
        after.map_err(|_| ConnectError::invalid_argument("page_token is not from a list of unsent documents"))?;
    let page = documents.handle.list_unsent(UnsentQuery { which, collection, after, most }).await.or_status()?;
    if page.is_incomplete {
        return Err(ConnectError::unavailable("the node is still checking which documents a peer has lost: try again"));
    }
    Ok(page)
}

fn to_token(last: Option<&Key>) -> Vec<u8> {
    last.map(|key| key.as_bytes().to_vec()).unwrap_or_default()
}
