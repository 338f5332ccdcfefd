//! `ListUnsent`: the documents whose changes lack a receipt. A page token is the last key that the page covers.

use super::documents::{Documents, parse_collection};
use super::list::{DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use peat_node_core::event::{UnsentPage, UnsentQuery};
use peat_node_core::ids::Key;
use peat_proto::sidecar::peat::node::v1 as proto;

pub(super) async fn list(
    documents: &Documents,
    request: &proto::ListUnsentRequest,
) -> Result<proto::ListUnsentResponse, ConnectError> {
    let collection = (!request.collection.is_empty()).then(|| parse_collection(&request.collection)).transpose()?;
    let after = (!request.page_token.is_empty()).then(|| Key::decode(&request.page_token)).transpose();
    let after =
        after.map_err(|_| ConnectError::invalid_argument("page_token is not from a list of unsent documents"))?;
    let most = match request.page_size as usize {
        0 => DEFAULT_PAGE_SIZE,
        size => size.min(MAX_PAGE_SIZE),
    };
    let query = UnsentQuery { is_for_hub: request.not_at_hub, collection, after, most };
    let UnsentPage { keys, last, is_incomplete } = documents.handle.list_unsent(query).await.or_status()?;
    if is_incomplete {
        return Err(ConnectError::unavailable(
            "the node is still finding the documents that a peer has lost: try again",
        ));
    }
    let reference = |key: &Key| proto::Reference {
        collection: key.collection().to_owned(),
        doc_id: key.doc_id().to_owned(),
        ..Default::default()
    };
    Ok(proto::ListUnsentResponse {
        documents: keys.iter().map(reference).collect(),
        next_page_token: last.map(|key| key.as_bytes().to_vec()).unwrap_or_default(),
        ..Default::default()
    })
}
