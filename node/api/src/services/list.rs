//! `List`: a page of a collection, or of its documents that have a prefix or match a query.
//!
//! A page token is the key of the last document that the page covers. So the node keeps no state, and a token stays
//! valid while documents are added and deleted.

mod page;

use super::documents::{Documents, parse_collection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use page::{Entry, Page, Rank};
use peat_node_core::docs::encrypted;
use peat_node_core::ids::Key;
use peat_node_query::{FieldPath, Projection, Query, Strictness};
use peat_node_service::changes::blocking;
use peat_node_service::handle::{HandleError, NodeHandle, ScannedDocument};
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_store::Position;
use std::ops::ControlFlow;

/// Documents of a page if the request has no page size.
const DEFAULT_PAGE_SIZE: usize = 100;

/// Most documents of a page. With the longest ids it has about 1 MB.
const MAX_PAGE_SIZE: usize = 1_000;

/// Reads one page of a collection.
pub(super) async fn list(
    documents: &Documents,
    request: &proto::ListRequest,
) -> Result<proto::ListResponse, ConnectError> {
    let mut rest = Some(start(request)?);
    let partial = documents.handle.holds_part_of(&request.collection, &request.id_prefix).or_status()?;
    let mut listing = Listing::new(documents, request)?;
    let (has_query, has_order) = (request.query.is_set(), listing.order_by.is_some());
    let mut scanned = 0;
    while let Some(position) = rest {
        // Taken for each scan, so that calls take turns.
        let _permit = if has_query || has_order { Some(documents.scanners.acquire().await) } else { None };
        let handle = documents.handle.clone();
        let scan = move || Ok((handle.scan(&position, |document| listing.visit(&document)), listing));
        let (scan, returned) = blocking(scan).await.map_err(HandleError::from).or_status()?;
        let scan = scan.or_status()?;
        (listing, rest, scanned) = (returned, scan.rest, scanned + scan.rows);
        for error in scan.corrupt {
            documents.skip_corrupt::<()>(Err(error.into()))?;
        }
        if !has_order && (has_query || listing.page.left_out() > 0) {
            break;
        }
    }
    let undecrypted = if has_query || has_order { listing.undecrypted } else { 0 };
    Ok(proto::ListResponse { scanned, undecrypted, partial, ..listing.into_response(rest.as_ref())? })
}

/// The range of the request, after its page token.
fn start(request: &proto::ListRequest) -> Result<Position, ConnectError> {
    let range = Position::with_prefix(&parse_collection(&request.collection)?, &request.id_prefix);
    let range = if request.descending { range.descending() } else { range };
    match &request.page_token[..] {
        [] => Ok(range),
        _ if !request.order_by.is_empty() => {
            Err(ConnectError::invalid_argument("page_token is set, but a list with order_by has only one page"))
        }
        token if Key::decode(token).is_ok_and(|key| range.contains(&key)) => Ok(range.after(token)),
        _ => Err(ConnectError::invalid_argument("page_token is not from a list of this collection and id_prefix")),
    }
}

/// Selects the documents of one call.
struct Listing {
    handle: NodeHandle,
    query: Query,
    order_by: Option<FieldPath>,
    projection: Projection,
    is_descending: bool,
    include_documents: bool,
    page: Page,
    undecrypted: u64,
}

impl Listing {
    fn new(documents: &Documents, request: &proto::ListRequest) -> Result<Self, ConnectError> {
        let query = peat_node_query::parse(request.query.as_option(), Strictness::Strict).or_status()?;
        let order_by = peat_node_query::parse_order_by(&request.order_by).or_status()?;
        let size = match request.page_size as usize {
            0 => DEFAULT_PAGE_SIZE,
            size if size > MAX_PAGE_SIZE && order_by.is_some() => {
                let text =
                    format!("page_size is {size}, but a list with order_by has at most {MAX_PAGE_SIZE} documents");
                return Err(ConnectError::invalid_argument(text));
            }
            size => size.min(MAX_PAGE_SIZE),
        };
        Ok(Self {
            handle: documents.handle.clone(),
            projection: Projection::new(query.paths().into_iter().chain(&order_by)),
            query,
            order_by,
            is_descending: request.descending,
            include_documents: request.include_documents,
            page: Page::new(size, documents.response_limit()),
            undecrypted: 0,
        })
    }

    /// Breaks when no later document can be on the page.
    fn visit(&mut self, document: &ScannedDocument<'_>) -> ControlFlow<()> {
        self.undecrypted += u64::from(document.json.starts_with(encrypted::PREFIX));
        let fields = self.projection.read(document.json);
        let key = self.query.matches(&fields).then(|| Key::decode(document.key).ok()).flatten();
        if let Some(key) = key.filter(|key| self.handle.shows(key, document.json)) {
            let value = self.order_by.as_ref().and_then(|path| path.find(&fields)).cloned();
            let entry =
                || Entry { version: document.version, json: self.include_documents.then(|| document.json.to_owned()) };
            self.page.offer(Rank { value, key, is_descending: self.is_descending }, entry);
        }
        if self.order_by.is_none() && self.page.left_out() > 0 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// `rest`: where the last scan ended.
    fn into_response(self, rest: Option<&Position>) -> Result<proto::ListResponse, ConnectError> {
        let mut response = proto::ListResponse::default();
        if self.order_by.is_none() {
            let last = if self.page.left_out() > 0 {
                self.page.last_key().map(Key::as_bytes)
            } else {
                rest.and_then(Position::last_key)
            };
            response.next_page_token = last.unwrap_or_default().to_vec();
        } else if let Some(count) = self.page.cut_short_at() {
            return Err(ConnectError::resource_exhausted(format!(
                "only the first {count} documents fit into the answer, and a list with order_by has no next page: lower \
                 page_size, or leave out include_documents and get the documents with Read"
            )));
        } else {
            response.left_out = self.page.left_out();
        }
        let listed = self.page.into_entries().map(|(key, Entry { version, json })| proto::ListedDocument {
            doc_id: key.doc_id().to_owned(),
            version: version.to_vec(),
            json_data: json,
            ..Default::default()
        });
        Ok(proto::ListResponse { documents: listed.collect(), ..response })
    }
}
