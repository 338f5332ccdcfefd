//! The lists that answer with a whole collection. One that exceeds the memory budget is refused.

use super::cost;
use super::documents::{Documents, parse_collection};
use super::records::{self, Record};
use crate::metrics::ApiMetrics;
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use peat_node_core::docs::{Document, encrypted};
use peat_node_core::memory::JsonShape;
use peat_node_query::Projection;
use peat_node_service::call_memory::{Purpose, Reservation, Shortage};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The ids of a collection.
pub(super) async fn ids(documents: &Documents, collection: &str) -> Result<Vec<String>, ConnectError> {
    let add = |ids: &mut Vec<String>, id: &str, _: &str| {
        ids.push(id.to_owned());
        cost::answer(size_of::<String>() + id.len())
    };
    collect(documents, &[collection], add).await
}

/// All records of a type, by id. If two collections have the same id, the first one wins. Omits documents that are
/// encrypted with another key. Also says whether the node lacks some of them.
pub(super) async fn records<R: Record + Send + 'static>(documents: &Documents) -> Result<(Vec<R>, bool), ConnectError> {
    let mut is_partial = false;
    for collection in R::COLLECTIONS {
        is_partial |= documents.handle.is_partial(&parse_collection(collection)?, "").await.or_status()?;
    }
    let projection = Arc::new(records::projection::<R>());
    let metrics = Arc::clone(&documents.metrics);
    let add =
        move |found: &mut BTreeMap<String, R>, id: &str, json: &str| add_record(found, id, json, &projection, &metrics);
    Ok((collect(documents, R::COLLECTIONS, add).await?.into_values().collect(), is_partial))
}

/// Adds the record of a document, and returns the memory that it needs. An encrypted document is only counted.
fn add_record<R: Record>(
    found: &mut BTreeMap<String, R>,
    id: &str,
    json: &str,
    projection: &Projection,
    metrics: &ApiMetrics,
) -> usize {
    if json.starts_with(encrypted::PREFIX) {
        metrics.count_unreadable();
        return 0;
    }
    let mut projected = projection.read(json);
    let fields = Document::from_members(std::mem::take(&mut *projected));
    found.entry(id.to_owned()).or_insert_with(|| records::from_document(id.to_owned(), &fields));
    let shape = JsonShape::of(fields.to_json().as_bytes());
    cost::answer(size_of::<R>() + id.len() + shape.bytes) + shape.values * size_of::<String>()
}

/// An answer while it grows.
struct Answer<T> {
    items: T,
    bytes: usize,
    reservation: Reservation,
}

/// `add` gets the id and the JSON of each document, and returns the memory that it has taken.
async fn collect<T: Default + Send + 'static>(
    documents: &Documents,
    collections: &[&str],
    add: impl Fn(&mut T, &str, &str) -> usize + Clone + Send + 'static,
) -> Result<T, ConnectError> {
    let visit = move |answer: &mut Answer<T>, id: &str, json: &str| {
        answer.bytes += add(&mut answer.items, id, json);
        answer.reservation.try_grow(answer.bytes).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    };
    let mut reservation = documents.memory.empty(Purpose::Documents);
    'attempts: loop {
        let mut answer = Answer { items: T::default(), bytes: 0, reservation };
        for collection in collections {
            match documents.fold(&parse_collection(collection)?, answer, visit.clone()).await? {
                ControlFlow::Continue(longer) => answer = longer,
                ControlFlow::Break(shortage) => {
                    reservation = documents.memory.reserve_more(shortage).await.map_err(too_long)?;
                    continue 'attempts;
                }
            }
        }
        return Ok(answer.items);
    }
}

fn too_long(shortage: Shortage) -> ConnectError {
    ConnectError::resource_exhausted(format!("{shortage}. peat.node.v1.Node/List reads a collection page by page"))
}
