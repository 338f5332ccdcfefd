//! `List`: a page of a collection, or of its documents that have a prefix or match a query.
//!
//! A page token is the place of the last document that the page covers. So the node keeps no state, and a token stays
//! valid while documents are added and deleted.

use super::cost;
use super::documents::{Documents, on_blocking_pool};
use super::search::{Entry, Goal, Page, Search, Selection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use peat_node_core::docs::value::Map;
use peat_node_core::ids::Key;
use peat_node_query::{Order, Rank, Selector, Strictness};
use peat_node_service::call_memory::Purpose;
use peat_node_service::handle::DocumentReader;
use peat_proto::sidecar::peat::node::v1 as proto;
use std::sync::Arc;

/// Documents of a page if the request has no page size.
pub(super) const DEFAULT_PAGE_SIZE: usize = 100;

/// Most documents of a page. With the longest ids it has about 1 MB.
pub(super) const MAX_PAGE_SIZE: usize = 1_000;

/// Reads one page of a collection.
pub(super) async fn list(
    documents: &Arc<Documents>,
    request: &proto::ListRequest,
) -> Result<proto::ListResponse, ConnectError> {
    let query_bytes = request.query.as_option().map_or(0, cost::query);
    let _query = documents.memory.try_reserve(Purpose::Session, query_bytes).or_status()?;
    let query = peat_node_query::parse(request.query.as_option(), Strictness::Strict).or_status()?;
    let field = peat_node_query::parse_order_by(&request.order_by).or_status()?;
    let is_sorted = field.is_some();
    if request.ignore_case && !is_sorted {
        return Err(ConnectError::invalid_argument(
            "ignore_case is set without order_by: it affects only sorting, so set order_by or remove it",
        ));
    }
    if request.only_conflicts && is_sorted && !request.paged {
        return Err(ConnectError::invalid_argument("only_conflicts is set with order_by: set `paged` too"));
    }
    let order = Order { field, is_descending: request.descending, ignores_case: request.ignore_case };
    let selector = Selector { query, order, id_prefix: request.id_prefix.clone() };
    let selection = Arc::new(Selection::new(documents, &request.collection, selector)?);
    let partial = documents.handle.is_partial(&selection.collection, &request.id_prefix).await.or_status()?;
    let goal = match is_sorted {
        true if !request.paged => Goal::PageAndCount,
        false if request.query.is_set() => Goal::Progress,
        true | false => Goal::Page,
    };
    let page = Page::new(page_size(request, goal)?, documents.response_limit(), &documents.memory);
    let after = parse_token(&selection, &request.page_token, goal)?;
    let found = Search::new(Arc::clone(&selection), goal, after, page, request.include_documents).run().await?;

    let undecrypted = if is_sorted || request.query.is_set() { found.undecrypted } else { 0 };
    let Search { page, scanned, index, rest, left_out, .. } = found;
    let mut response = proto::ListResponse { scanned, undecrypted, partial, index, ..Default::default() };
    let last = if page.end().is_some() { page.last() } else { None };
    match (goal, page.cut_short_at(), last) {
        (Goal::PageAndCount, Some(count), _) => {
            let text =
                format!("only the first {count} documents fit into the answer: set `paged` to get further pages");
            return Err(ConnectError::resource_exhausted(text));
        }
        (Goal::PageAndCount, None, _) => response.left_out = left_out,
        (_, _, Some((rank, _))) if is_sorted => {
            response.next_page_token = [sorted_by(&selection), rank.encode()].concat()
        }
        (_, _, Some((_, key))) => response.next_page_token = key.as_bytes().to_vec(),
        (_, _, None) => response.next_page_token = rest.unwrap_or_default(),
    }
    let entries = page.into_entries().map(|(_, entry)| entry).collect();
    for (Entry { key, version, json }, incomplete) in with_completeness(documents, entries).await? {
        if !request.only_conflicts || !documents.handle.conflicts(key.clone()).await.or_status()?.is_empty() {
            response.documents.push(proto::ListedDocument {
                doc_id: key.doc_id().to_owned(),
                version: version.to_vec(),
                json_data: json,
                incomplete,
                ..Default::default()
            });
        }
    }
    Ok(response)
}

/// Each entry with whether it is incomplete now.
async fn with_completeness(documents: &Documents, entries: Vec<Entry>) -> Result<Vec<(Entry, bool)>, ConnectError> {
    let handle = documents.handle.clone();
    let mut entries: Vec<(Entry, bool)> = entries.into_iter().map(|entry| (entry, false)).collect();
    on_blocking_pool(move || {
        handle.at_one_moment(&mut |reader| mark_incomplete(reader, &mut entries)).or_status()?;
        Ok(entries)
    })
    .await
}

/// Marks the incomplete entries. One look-up is enough if no document is incomplete.
fn mark_incomplete(reader: &DocumentReader<'_>, entries: &mut [(Entry, bool)]) {
    if reader.is_incomplete(None) {
        for (entry, is_incomplete) in entries {
            *is_incomplete = reader.is_incomplete(Some(&entry.key));
        }
    }
}

fn page_size(request: &proto::ListRequest, goal: Goal) -> Result<usize, ConnectError> {
    match request.page_size as usize {
        0 => Ok(DEFAULT_PAGE_SIZE),
        size if size > MAX_PAGE_SIZE && goal == Goal::PageAndCount => Err(ConnectError::invalid_argument(format!(
            "page_size is {size}, but a page has at most {MAX_PAGE_SIZE} documents: set `paged` to get further pages"
        ))),
        size => Ok(size.min(MAX_PAGE_SIZE)),
    }
}

/// The token of a list by ids is a key. That of a sorted list begins with this, as no key does, and ends with a rank.
fn sorted_by(Selection { collection, selector, .. }: &Selection) -> Vec<u8> {
    let Order { field, is_descending, ignores_case } = &selector.order;
    let field = field.as_ref().map(ToString::to_string).unwrap_or_default();
    format!("\0{}\0{field}\0{}", collection.as_str(), u8::from(*is_descending) + 2 * u8::from(*ignores_case))
        .into_bytes()
}

fn parse_token(selection: &Selection, token: &[u8], goal: Goal) -> Result<Option<(Rank, Option<Key>)>, ConnectError> {
    let order = &selection.selector.order;
    let (after, fault) = match token {
        [] => return Ok(None),
        _ if goal == Goal::PageAndCount => (None, "is set, but without `paged` a list with order_by has only one page"),
        _ if order.field.is_some() => {
            let rank = token.strip_prefix(&sorted_by(selection)[..]).and_then(Rank::decode);
            (rank.map(|rank| (rank, None)), "is not from a list of this collection in this order")
        }
        _ => {
            let key = Key::decode(token).ok().filter(|key| selection.range().contains(key));
            let after = key.map(|key| (order.rank(&Map::new(), key.doc_id()), Some(key)));
            (after, "is not from a list of this collection and id_prefix")
        }
    };
    after.map(Some).ok_or_else(|| ConnectError::invalid_argument(format!("page_token {fault}")))
}
