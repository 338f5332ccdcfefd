//! `Subscribe` and `Watch`: streams of stored documents and then of every change.
//!
//! The token of an event resumes a `Watch` after it. Its fields are big endian: the store's id (16 bytes), the
//! incarnation of this node that numbered the change (8 bytes), and that sequence number (8 bytes). A copy or an older
//! backup of a store gives the same numbers to other changes, which only the incarnation tells apart. Tokens of an
//! early release have no incarnation, and are valid for changes that it wrote.

use super::documents::parse_collection;
use super::peers::to_timestamp;
use crate::status::{IntoStatus, OrStatus as _};
use connectrpc::ConnectError;
use futures::stream::{Stream, TryStreamExt as _};
use peat_names::command::COMMANDS;
use peat_node_query::{Projection, Query, Strictness};
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent};
use peat_node_service::handle::NodeHandle;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{ChangeType, DocumentChange, SubscribeRequest};
use peat_store::{Incarnation, Seq, StoreId};
use std::future::ready;

/// Streams the events of `Subscribe`. Fails before the first event if the request is invalid.
pub(super) fn subscribe(
    handle: &NodeHandle,
    request: &SubscribeRequest,
) -> Result<impl Stream<Item = Result<DocumentChange, ConnectError>> + Send + use<>, ConnectError> {
    let (collections, query) = (request.collections.clone(), request.query.clone());
    let events = watch(handle, &WatchRequest { collections, query, ..Default::default() })?;
    // `Subscribe` has no event for the end of the snapshot.
    Ok(events.try_filter(|event| ready(!event.snapshot_complete)).map_ok(|event| {
        let WatchEvent { collection, doc_id, change_type, json_data, .. } = event;
        DocumentChange { collection, doc_id, change_type, json_data, ..Default::default() }
    }))
}

/// Streams the events of `Watch`. Fails before the first event if the request is invalid.
pub(super) fn watch(
    handle: &NodeHandle,
    request: &WatchRequest,
) -> Result<impl Stream<Item = Result<WatchEvent, ConnectError>> + Send + use<>, ConnectError> {
    let collections = request.collections.iter().map(|name| parse_collection(name)).collect::<Result<Vec<_>, _>>()?;
    let selection = Selection::new(handle, request)?;
    let mut partial = collections.is_empty() && !handle.hold().is_all();
    for collection in &collections {
        partial |= handle.holds_part_of(collection.as_str(), &request.id_prefix).or_status()?;
    }
    let node = handle.clone();
    let incarnation_of = move |seq| node.incarnation(seq);
    let (store, last) = handle.log_position().or_status()?;
    let after = match &request.after[..] {
        [] => None,
        token => Some(parse_token(token, store, last, &incarnation_of)?),
    };
    let changes = handle.changes(after, CollectionFilter::new(collections, &request.id_prefix)).or_status()?;
    let token = move |seq| encode_token(store, incarnation_of(seq), seq);
    let omit_documents = request.omit_documents;
    // Commands arrive before their results. On a node that has only a part, an agent would execute them again.
    let holding_node = request.collections.iter().any(|name| name == COMMANDS).then(|| handle.clone());
    let changes = changes.and_then(move |event| {
        let node = holding_node.clone();
        async move {
            if let Some(node) = node {
                node.await_no_partial_sync().await?;
            }
            Ok(event)
        }
    });
    Ok(changes.map_err(IntoStatus::into_status).try_filter_map(move |event| {
        ready(Ok(match event {
            FeedEvent::Change(change) => selection.change_type(&change).map(|change_type| WatchEvent {
                collection: change.key.collection().to_owned(),
                doc_id: change.key.doc_id().to_owned(),
                change_type: change_type.into(),
                json_data: change.json.filter(|_| change_type == ChangeType::CHANGE_TYPE_UPSERT && !omit_documents),
                version: change.version.to_vec(),
                token: change.resume.map(&token).unwrap_or_default(),
                written: Some(to_timestamp(change.written)).into(),
                ..Default::default()
            }),
            FeedEvent::SnapshotComplete { resume } => {
                Some(WatchEvent { snapshot_complete: true, partial, token: token(resume), ..Default::default() })
            }
        }))
    }))
}

/// Which changes of its collections a watch reports.
struct Selection {
    handle: NodeHandle,
    id_prefix: String,
    query: Query,
    projection: Projection,
    report_unmatched: bool,
}

impl Selection {
    fn new(handle: &NodeHandle, request: &WatchRequest) -> Result<Self, ConnectError> {
        let query = peat_node_query::parse(request.query.as_option(), Strictness::Released).or_status()?;
        Ok(Self {
            handle: handle.clone(),
            id_prefix: request.id_prefix.clone(),
            projection: Projection::new(query.paths()),
            query,
            report_unmatched: request.report_unmatched,
        })
    }

    /// None if the change is not reported.
    fn change_type(&self, change: &Change) -> Option<ChangeType> {
        if !change.key.doc_id().starts_with(&self.id_prefix) {
            return None;
        }
        // The deleted document may have matched.
        let Some(json) = &change.json else { return Some(ChangeType::CHANGE_TYPE_DELETE) };
        let is_after_snapshot = change.resume.is_some();
        let change_type = if self.query.matches(&self.projection.read(json)) {
            Some(ChangeType::CHANGE_TYPE_UPSERT)
        } else {
            (self.report_unmatched && is_after_snapshot).then_some(ChangeType::CHANGE_TYPE_UNMATCHED)
        };
        change_type.filter(|_| self.handle.shows(&change.key, json))
    }
}

/// Without a known incarnation, the token is one that [`parse_token`] rejects.
fn encode_token(store: StoreId, incarnation: Option<Incarnation>, seq: Seq) -> Vec<u8> {
    [&store[..], &incarnation.unwrap_or_default().to_be_bytes(), &seq.to_be_bytes()].concat()
}

/// Returns the sequence number of a token if it belongs to the log of `store`.
///
/// `last`: the newest sequence number of the log. `incarnation_of`: the incarnation that assigned a sequence number.
fn parse_token(
    token: &[u8],
    store: StoreId,
    last: Seq,
    incarnation_of: impl Fn(Seq) -> Option<Incarnation>,
) -> Result<Seq, ConnectError> {
    match split_token(token) {
        Some((id, incarnation, seq)) if id == store && seq <= last && incarnation_of(seq) == Some(incarnation) => {
            Ok(seq)
        }
        _ => {
            let text = "the token in `after` is not valid for the current state of this store: watch again without it";
            Err(ConnectError::failed_precondition(text))
        }
    }
}

fn split_token(token: &[u8]) -> Option<(StoreId, Incarnation, Seq)> {
    let (id, rest) = token.split_first_chunk::<{ size_of::<StoreId>() }>()?;
    let (incarnation, seq) = match rest.as_chunks::<8>() {
        ([incarnation, seq], []) => (Incarnation::from_be_bytes(*incarnation), seq),
        ([seq], []) => (0, seq),
        _ => return None,
    };
    Some((*id, incarnation, Seq::from_be_bytes(*seq)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = [1; 16];

    /// Parses a token for a log whose newest number is 9. `incarnations`: each with its first number, newest first.
    fn parse(token: &[u8], incarnations: &[(Seq, Incarnation)]) -> Option<Seq> {
        let incarnation_of =
            |seq: Seq| incarnations.iter().find(|(first, _)| *first <= seq).map(|(_, incarnation)| *incarnation);
        match parse_token(token, STORE, 9, incarnation_of) {
            Ok(seq) => Some(seq),
            Err(error) => {
                assert_eq!(error.code, connectrpc::ErrorCode::FailedPrecondition, "{token:?}");
                None
            }
        }
    }

    #[test]
    fn token_round_trips_and_invalid_ones_are_rejected() {
        let incarnations = [(5, 77), (0, 0)];
        for (incarnation, seq) in [(0, 0), (0, 4), (77, 5), (77, 9)] {
            assert_eq!(parse(&encode_token(STORE, Some(incarnation), seq), &incarnations), Some(seq));
        }
        let valid = encode_token(STORE, Some(77), 7);
        let long = [&valid[..], &[0]].concat();
        let other = encode_token([2; 16], Some(77), 7);
        for invalid in
            [&other[..], &encode_token(STORE, Some(77), 10), &long, &valid[..31], &valid[..24], &valid[..16], b"x"]
        {
            assert_eq!(parse(invalid, &incarnations), None, "{invalid:?}");
        }
    }

    #[test]
    fn token_of_a_lost_change_is_rejected_after_its_number_is_reused() {
        let (before, lost) = (encode_token(STORE, Some(77), 5), encode_token(STORE, Some(88), 6));
        let restored = [(6, 99), (3, 77), (0, 0)];
        assert_eq!((parse(&before, &restored), parse(&lost, &restored)), (Some(5), None));
        let truncated = [(6, 99), (3, 88), (0, 0)];
        assert_eq!(parse(&lost, &truncated), None, "incarnation 88 wrote no more than number 5");
        assert_eq!(parse(&encode_token(STORE, Some(88), 5), &truncated), Some(5));
    }

    #[test]
    fn token_of_a_forgotten_incarnation_is_rejected() {
        for incarnation in [Some(66), Some(0), None] {
            assert_eq!(parse(&encode_token(STORE, incarnation, 2), &[(3, 77)]), None, "{incarnation:?}");
        }
    }

    #[test]
    fn token_of_an_earlier_release_is_valid_for_its_changes() {
        let earlier = |seq: Seq| [&STORE[..], &seq.to_be_bytes()].concat();
        let incarnations = [(5, 77), (0, 0)];
        assert_eq!([4, 5].map(|seq| parse(&earlier(seq), &incarnations)), [Some(4), None]);
        assert_eq!(parse(&earlier(2), &[(3, 77)]), None, "no incarnation is known for it");
    }
}
