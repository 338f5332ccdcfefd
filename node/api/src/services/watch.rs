//! `Subscribe` and `Watch`: streams of stored documents and then of every change.

mod events;
mod mirror;
mod partial;
mod token;
mod window;

use super::documents::{Documents, parse_collection};
use super::peers::to_first_sync;
use super::search::Selection;
use super::{Items, cost};
use crate::status::{IntoStatus, OrStatus as _};
use connectrpc::ConnectError;
use events::{snapshot_end, upsert, without_document};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use mirror::Mirror;
use partial::Partial;
use peat_names::command::COMMANDS;
use peat_node_core::ids::{Collection, Key};
use peat_node_query::{Order, Projection, Selector, Strictness};
use peat_node_service::call_memory::{CallMemory, Purpose, Reservation};
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent, Start, blocking};
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_node_service::indexes::{Indexes, MAX_CANDIDATES};
use peat_proto::sidecar::peat::node::v1::{FirstSync, WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{ChangeType, DocumentChange, SubscribeRequest};
use peat_store::{Seq, StoreId};
use std::future::ready;
use std::sync::Arc;
use token::{InSnapshot, encode_token, parse_token};

/// Streams the events of `Subscribe`. Fails before the first event if the request is invalid.
pub(super) async fn subscribe(
    documents: &Arc<Documents>,
    request: &SubscribeRequest,
) -> Result<impl Stream<Item = Result<DocumentChange, ConnectError>> + Send + use<>, ConnectError> {
    let collections = request.collections.clone();
    let query = request.query.clone();
    let request = WatchRequest { collections, query, ..Default::default() };
    let events = open(documents, &request, Call::Subscribe).await?;
    // `Subscribe` has no event for the end of the snapshot.
    Ok(events.try_filter(|event| ready(!event.snapshot_complete)).map_ok(|event| {
        let WatchEvent { collection, doc_id, change_type, json_data, .. } = event;
        DocumentChange { collection, doc_id, change_type, json_data, ..Default::default() }
    }))
}

/// Streams the events of `Watch`. Fails before the first event if the request is invalid.
pub(super) async fn watch(
    documents: &Arc<Documents>,
    request: &WatchRequest,
) -> Result<Items<WatchEvent>, ConnectError> {
    open(documents, request, Call::Watch).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    /// It has no field that says whether documents are missing, so a new snapshot would show its caller nothing.
    Subscribe,
    Watch,
}

/// The last step of every event of a watch.
struct EventFinisher {
    node: NodeHandle,
    store: StoreId,
    first_sync: FirstSync,
    omit_documents: bool,
    /// Whether each event waits until no sync is partly done.
    must_wait: bool,
    /// The memory of the watch stays reserved for as long as its stream exists.
    _session: Reservation,
}

impl EventFinisher {
    /// Adds the token and the state of the first sync, and removes a document that the caller does not want.
    fn finish(
        &self,
        mut event: WatchEvent,
        resume: Option<Seq>,
    ) -> impl Future<Output = Result<WatchEvent, ConnectError>> + use<> {
        if let Some(seq) = resume {
            event.token = encode_token(self.store, self.node.incarnation(seq), seq);
        }
        if event.snapshot_complete {
            event.first_sync = self.first_sync.into();
        }
        if self.omit_documents {
            event.json_data = None;
        }
        let node = self.must_wait.then(|| self.node.clone());
        async move {
            if let Some(node) = node {
                node.await_no_partial_sync().await.or_status()?;
            }
            Ok(event)
        }
    }
}

async fn open(
    documents: &Arc<Documents>,
    request: &WatchRequest,
    call: Call,
) -> Result<Items<WatchEvent>, ConnectError> {
    let session = documents.memory.try_reserve(Purpose::Session, cost::watch(request)).or_status()?;
    let node = documents.handle.clone();
    let selector = selector(request)?;
    let collections = request.collections.iter().map(|name| parse_collection(name)).collect::<Result<Vec<_>, _>>()?;
    let mut holds_part = collections.is_empty() && !node.hold().is_all();
    for collection in &collections {
        holds_part |= node.holds_part_of(collection.as_str(), &request.id_prefix).or_status()?;
    }
    // Read before the snapshot begins, so that `DONE` holds for all of it.
    let mut first_sync = node.view().map(|view| to_first_sync(view.stats.first_sync)).unwrap_or_default();
    let filter = CollectionFilter::new(collections.clone(), &request.id_prefix);
    let partial = Partial::new(&node, filter, holds_part, request.mirror).await?;
    let (store, last) = node.log_position().or_status()?;
    let store = partial.log_id(store);
    let (token, in_snapshot) =
        if request.mirror { InSnapshot::split(&request.after) } else { (&request.after[..], None) };
    let after = match token {
        [] => None,
        token => Some(parse_token(token, store, last, |seq| node.incarnation(seq))?),
    };
    if let Some(place) = &in_snapshot {
        first_sync = place.first_sync;
    }
    let has_window = (1..=window::MAX_LIMIT).contains(&(request.view.limit as usize));
    let resumed_after = if in_snapshot.is_some() || has_window { None } else { after };
    let events = match request.view.limit as usize {
        _ if request.mirror || !request.known.is_empty() => {
            let mirror = Mirror::new(documents, request, collections, store, first_sync)?;
            match (after, in_snapshot) {
                (Some(seq), None) => mirror.changes(seq)?,
                (_, place) => mirror.snapshot(after.unwrap_or(last), place.map(|place| place.key)),
            }
        }
        limit if has_window => {
            window::follow(Selection::new(documents, &request.collections[0], selector)?, limit)?.boxed()
        }
        _ => Filter::new(&node, request, selector).follow(collections, after, last, &documents.memory).await?,
    };
    let events = if call == Call::Watch { partial.report(events, resumed_after) } else { events };
    // Commands arrive before their results. On a node that has only a part, an agent would execute them again.
    let must_wait = request.collections.iter().any(|name| name == COMMANDS);
    let omit_documents = request.omit_documents;
    let finisher = EventFinisher { node, store, first_sync, omit_documents, must_wait, _session: session };
    Ok(events.and_then(move |(event, resume)| finisher.finish(event, resume)).boxed())
}

fn selector(request: &WatchRequest) -> Result<Selector, ConnectError> {
    if request.view.is_set() && request.collections.len() != 1 {
        return Err(ConnectError::invalid_argument("view is set, so collections must name exactly one collection"));
    }
    let strictness = if request.view.is_set() { Strictness::Strict } else { Strictness::Released };
    let query = peat_node_query::parse(request.query.as_option(), strictness).or_status()?;
    let field = peat_node_query::parse_order_by(&request.view.order_by).or_status()?;
    let order = Order { field, is_descending: request.view.descending, ignores_case: request.view.ignore_case };
    Ok(Selector { query, order, id_prefix: request.id_prefix.clone() })
}

/// The documents that may match, by their ids, and the index that has found them.
struct SnapshotKeys {
    keys: Vec<Key>,
    index: String,
    reservation: Reservation,
}

/// Which changes of its collections a watch without a window reports.
struct Filter {
    node: NodeHandle,
    selector: Selector,
    projection: Projection,
    report_unmatched: bool,
    is_view: bool,
}

impl Filter {
    fn new(node: &NodeHandle, request: &WatchRequest, selector: Selector) -> Self {
        let projection = Projection::new(selector.query.paths().into_iter().chain(&selector.order.field));
        let is_view = request.view.is_set();
        Self {
            node: node.clone(),
            selector,
            projection,
            report_unmatched: request.report_unmatched || is_view,
            is_view,
        }
    }

    /// `last`: the newest change. Each event comes with the number from which a stream may resume.
    async fn follow(
        self,
        collections: Vec<Collection>,
        after: Option<Seq>,
        last: Seq,
        memory: &CallMemory,
    ) -> Result<Items<(WatchEvent, Option<Seq>)>, ConnectError> {
        let mut start = Start::from(after);
        let mut index = String::new();
        let mut keys_memory = None;
        if let (None, [collection]) = (after, &collections[..])
            && let Some(found) = self.candidates(collection, memory.clone()).await?
        {
            start = Start::Only(found.keys, last);
            index = found.index;
            keys_memory = Some(found.reservation);
        }
        let filter = CollectionFilter::new(collections, &self.selector.id_prefix);
        let pages = self.node.change_pages(start, filter, memory.clone()).or_status()?;
        let changes = pages.map_ok(|page| stream::iter(page).map_err(HandleError::from)).try_flatten();
        let changes = changes.map_err(IntoStatus::into_status);
        Ok(changes
            .try_filter_map(move |event| ready(Ok(self.report_feed_event(event, &index, &mut keys_memory))))
            .boxed())
    }

    /// Converts an event of the feed. The end of the snapshot frees the memory of the keys that `index` has found.
    fn report_feed_event(
        &self,
        event: FeedEvent,
        index: &str,
        keys_memory: &mut Option<Reservation>,
    ) -> Option<(WatchEvent, Option<Seq>)> {
        match event {
            FeedEvent::Change(change) => self.report(change),
            FeedEvent::SnapshotComplete { resume } => {
                drop(keys_memory.take());
                Some((snapshot_end(index.to_owned()), Some(resume)))
            }
        }
    }

    /// None if no index saves work, or if the keys do not fit into memory. A scan needs none.
    async fn candidates(
        &self,
        collection: &Collection,
        memory: CallMemory,
    ) -> Result<Option<SnapshotKeys>, ConnectError> {
        let indexes = Arc::clone(self.node.indexes().or_status()?);
        let collection = collection.clone();
        if !indexes.exist_for(collection.as_str()) {
            return Ok(None);
        }
        let selector = Selector { order: Order::default(), ..self.selector.clone() };
        blocking(move || Ok(find_in_index(&indexes, &collection, &selector, &memory)))
            .await
            .map_err(HandleError::from)
            .or_status()
    }

    /// None if the change is not reported.
    fn report(&self, change: Change) -> Option<(WatchEvent, Option<Seq>)> {
        let Selector { query, order, id_prefix } = &self.selector;
        let resume = change.resume;
        if !change.key.doc_id().starts_with(id_prefix) {
            return None;
        }
        // The deleted document may have matched.
        let Some(json) = &change.json else {
            return Some((without_document(&change, ChangeType::CHANGE_TYPE_DELETE), resume));
        };
        let fields = self.projection.read(json);
        let is_match = query.matches(&fields);
        if !(is_match || self.report_unmatched && resume.is_some()) || !self.node.shows(&change.key, json) {
            return None;
        }
        let rank = self.is_view.then(|| order.rank(&fields, change.key.doc_id()));
        let unmatched = ChangeType::CHANGE_TYPE_UNMATCHED;
        Some((if is_match { upsert(change, rank.as_ref()) } else { without_document(&change, unmatched) }, resume))
    }
}

/// The candidates of the index that has the fewest. A snapshot must be complete, so a lookup that was cut short is of
/// no use. Blocks.
fn find_in_index(
    indexes: &Indexes,
    collection: &Collection,
    selector: &Selector,
    memory: &CallMemory,
) -> Option<SnapshotKeys> {
    let lookups = indexes.lookups(collection.as_str(), selector, None);
    let lookup = lookups.into_iter().filter(|it| it.is_selective()).min_by_key(|it| it.count)?;
    let found = lookup.take(selector, MAX_CANDIDATES).filter(|found| found.end.is_none())?;
    let keys: Vec<Key> = found.documents.into_iter().map(|(_, key)| key).collect();
    let bytes = keys.iter().map(|key| 2 * size_of::<Key>() + key.as_bytes().len()).sum();
    let reservation = memory.try_reserve(Purpose::Session, bytes).ok()?;
    Some(SnapshotKeys { keys, index: lookup.name(), reservation })
}
