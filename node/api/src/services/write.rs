//! `Write`: edits with conditions, and the write concern that waits for peers to store them.
//!
//! A cancelled call still applies the edits that it has begun. [`super::documents`] describes the path of an edit.

use super::deadline::{max_wait, parse_wait};
use super::documents::{Documents, parse_key, parse_writable_key, with_reservation};
use super::{cost, update};
use crate::memory::RequestMemory;
use crate::status::{IntoStatus as _, OrStatus as _, invalid_value, to_proto_error};
use connectrpc::{ConnectError, RequestContext};
use futures::stream::{FuturesUnordered, StreamExt as _};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::Version;
use peat_node_core::event::{Condition, DocumentEdit, Edit, WriteConcern, WriteOptions};
use peat_node_core::ids::{Key, PeerId};
use peat_node_service::call_memory::Purpose;
use peat_node_service::handle::NodeHandle;
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of endpoint ids in a write concern. It bounds the work for each acknowledgement of a peer, which
/// the node compares with all of the ids.
const MAX_ENDPOINT_IDS: usize = 64;

/// When one edit of an atomic write fails, the errors of all other edits begin with this text. Client libraries use the
/// prefix to tell those edits from the one that failed.
const NOT_MADE: &str = "not made, because";

type Outcome = Result<Option<Version>, ConnectError>;

/// Applies `edits`, and returns one result for each, in the order of the request.
pub(super) async fn write(
    documents: &Documents,
    edits: Vec<proto::Edit>,
    is_atomic: bool,
    concern: Option<&ConcernRequest>,
) -> Result<Vec<proto::WriteResult>, ConnectError> {
    Documents::check_batch(edits.len())?;
    // The write concern needs the keys after the edits are consumed. `parse_edit` reports invalid keys.
    let keys: Vec<_> = edits.iter().map(|edit| parse_key(&edit.collection, &edit.doc_id).ok()).collect();
    let outcomes = if is_atomic { write_all(documents, edits).await? } else { write_each(documents, edits).await };
    let mut results: Vec<_> = outcomes.into_iter().map(to_result).collect();
    if let Some(concern) = concern {
        concern.wait_for_peers(&documents.handle, &keys, &mut results).await;
    }
    Ok(results)
}

/// Applies the edits of one document in order. Edits of different documents run concurrently, so that they share disk
/// flushes.
async fn write_each(documents: &Documents, edits: Vec<proto::Edit>) -> Vec<Outcome> {
    let mut by_document: BTreeMap<_, Vec<(usize, proto::Edit)>> = BTreeMap::new();
    for (index, edit) in edits.into_iter().enumerate() {
        by_document.entry((edit.collection.clone(), edit.doc_id.clone())).or_default().push((index, edit));
    }
    let writes = by_document.into_values().map(async |edits| {
        let mut results = Vec::with_capacity(edits.len());
        for (index, edit) in edits {
            results.push((index, write_one(documents, edit).await));
        }
        results
    });
    let mut results = writes.collect::<FuturesUnordered<_>>().concat().await;
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

async fn write_one(documents: &Documents, request: proto::Edit) -> Outcome {
    let bytes = request.edit.as_ref().map_or(0, cost::edit);
    let reservation = documents.memory.reserve(Purpose::Documents, bytes).await.or_status()?;
    let DocumentEdit { key, edit, options } = parse_edit(documents, request)?;
    documents.write(key, edit, options, reservation).await
}

/// Applies all edits in one commit, or none.
async fn write_all(documents: &Documents, requests: Vec<proto::Edit>) -> Result<Vec<Outcome>, ConnectError> {
    let count = requests.len();
    let bytes = requests.iter().filter_map(|request| request.edit.as_ref()).map(cost::edit).sum();
    let reservation = documents.memory.reserve(Purpose::Documents, bytes).await.or_status()?;
    let mut edits = Vec::with_capacity(count);
    for (index, request) in requests.into_iter().enumerate() {
        match parse_edit(documents, request) {
            Ok(edit) => edits.push(edit),
            Err(error) => return Ok(none_made(count, index, error)),
        }
    }
    let handle = documents.handle.clone();
    match with_reservation(reservation, async move { handle.write_all(edits).await }).await? {
        Ok(versions) => Ok(versions.into_iter().map(Ok).collect()),
        Err((Some(index), error)) => Ok(none_made(count, index, error.into_status())),
        Err((None, error)) => Err(error.into_status()),
    }
}

/// The outcomes of an atomic write whose edit at `failed` has this `error`.
fn none_made(count: usize, failed: usize, error: ConnectError) -> Vec<Outcome> {
    let aborted = |_| Err(ConnectError::aborted(format!("{NOT_MADE} edits[{failed}] has failed")));
    let mut outcomes: Vec<Outcome> = (1..count).map(aborted).collect();
    outcomes.insert(failed, Err(error));
    outcomes
}

fn parse_edit(documents: &Documents, request: proto::Edit) -> Result<DocumentEdit, ConnectError> {
    let key = parse_writable_key(&request.collection, &request.doc_id)?;
    let edit = match request.edit {
        Some(edit::Edit::PutJson(json)) => Edit::Put(documents.parse(&key, "put_json", &json)?),
        Some(edit::Edit::MergeJson(json)) => {
            Edit::Merge { patch: documents.parse(&key, "merge_json", &json)?, limit: documents.limit }
        }
        Some(edit::Edit::Update(update)) => {
            Edit::Update { update: update::parse(documents, &key, *update)?, limit: documents.limit }
        }
        Some(edit::Edit::Element(element)) => {
            Edit::Update { update: update::parse_element(documents, &key, *element)?, limit: documents.limit }
        }
        Some(edit::Edit::Delete(_)) => Edit::Delete,
        None => {
            return Err(ConnectError::invalid_argument(
                "the edit is empty: set one of put_json, merge_json, delete, update or element",
            ));
        }
    };
    let condition = match request.condition {
        None => Condition::Always,
        // A *default* is a document that loses against any write from another node.
        Some(edit::Condition::IfAbsent(absent)) if absent.as_default => Condition::AsDefault,
        // A node that has not finished its first sync cannot know that the document is absent. Such a node writes a
        // default, so that it cannot overwrite a document that has not arrived yet. Any other node makes an ordinary
        // write.
        Some(edit::Condition::IfAbsent(_)) => Condition::AbsentOrDefault,
        Some(edit::Condition::IfExists(_)) => Condition::Exists,
        Some(edit::Condition::IfVersion(version)) => Condition::Version(parse_version(&version)?),
    };
    let ttl = parse_ttl(request.ttl_secs, &edit)?;
    if request.keep_ttl && edit == Edit::Delete {
        return Err(ConnectError::invalid_argument("keep_ttl is set for a delete: remove it"));
    }
    // By default a patch also writes the fields whose values stay the same, so that it wins over earlier writes.
    let asserts = matches!(edit, Edit::Merge { .. } | Edit::Update { .. }) && !request.only_changes;
    Ok(DocumentEdit { key, edit, options: WriteOptions { condition, ttl, keeps_ttl: request.keep_ttl, asserts } })
}

fn to_result(result: Outcome) -> proto::WriteResult {
    match result {
        Ok(version) => proto::WriteResult { version: version.map(Vec::from).unwrap_or_default(), ..Default::default() },
        Err(error) => proto::WriteResult { error: to_proto_error(error).into(), ..Default::default() },
    }
}

/// Whether the edit has left a version that peers can store. A delete that found no document leaves none.
fn is_written(result: &proto::WriteResult) -> bool {
    result.error.as_option().is_none() && !result.version.is_empty()
}

fn parse_ttl(seconds: u64, edit: &Edit) -> Result<Option<Ttl>, ConnectError> {
    match (seconds, edit) {
        (0, _) => Ok(None),
        (_, Edit::Delete) => Err(ConnectError::invalid_argument("ttl_secs is set for a delete: remove it")),
        (seconds, _) => Ttl::from_secs(seconds).map(Some).ok_or_else(|| {
            ConnectError::invalid_argument(format!("ttl_secs is {seconds}, over the limit of {}", u32::MAX))
        }),
    }
}

fn parse_version(bytes: &[u8]) -> Result<Version, ConnectError> {
    Version::try_from(bytes).map_err(|_| {
        let text = format!("if_version has {} bytes, but a version has {}", bytes.len(), size_of::<Version>());
        ConnectError::invalid_argument(text)
    })
}

/// A parsed write concern: which peers must store the documents before the call returns.
#[derive(Debug)]
pub(super) struct ConcernRequest {
    concern: WriteConcern,
    /// Longest wait after the edits.
    wait: Duration,
    /// When the call must be answered.
    deadline: Instant,
    memory: RequestMemory,
}

impl ConcernRequest {
    pub(super) fn parse(concern: &proto::Concern, call: &RequestContext) -> Result<Self, ConnectError> {
        // The deadline policy of the service gives every call a deadline.
        let remaining = call.time_remaining().unwrap_or_default();
        let count = concern.endpoint_ids.len();
        if count > MAX_ENDPOINT_IDS {
            let text = format!("concern.endpoint_ids has {count} ids, over the limit of {MAX_ENDPOINT_IDS}");
            return Err(ConnectError::invalid_argument(text));
        }
        let named = concern.endpoint_ids.iter().map(|id| {
            PeerId::parse(id).map_err(|error| invalid_value(format_args!("concern.endpoint_ids: {error}"), id))
        });
        let named = named.collect::<Result<BTreeSet<_>, _>>()?;
        if concern.peers == 0 && named.is_empty() {
            return Err(ConnectError::invalid_argument("concern has neither peers nor endpoint_ids: set one of them"));
        }
        Ok(Self {
            concern: WriteConcern {
                peers: concern.peers as usize,
                required: Arc::new(named),
                volumes_only: concern.volumes_only,
            },
            wait: parse_wait("concern.wait", concern.wait.as_option(), remaining)?,
            deadline: Instant::now() + max_wait(remaining),
            memory: RequestMemory::of(call.extensions()),
        })
    }

    /// Waits until peers have stored the written documents, or for [`Self::wait`]. Adds the outcome to `results`.
    ///
    /// `keys` has the key of each result, in the order of `results`.
    async fn wait_for_peers(&self, handle: &NodeHandle, keys: &[Option<Key>], results: &mut [proto::WriteResult]) {
        self.memory.begin_long_wait();
        let written = keys.iter().zip(results.iter()).filter(|(_, result)| is_written(result));
        let written: BTreeSet<&Key> = written.filter_map(|(key, _)| key.as_ref()).collect();
        // Applying the edits has used some of the time until the call's deadline.
        let wait = self.wait.min(self.deadline.saturating_duration_since(Instant::now()));
        let waits = written.into_iter().map(async |key| {
            // The edit is durable already, so a failed wait must not fail the call. The result then reports that no
            // peer has stored the document.
            (key, handle.await_concern(key.clone(), self.concern.clone(), wait).await.unwrap_or_default())
        });
        let stored: BTreeMap<&Key, (usize, bool)> = waits.collect::<FuturesUnordered<_>>().collect().await;
        for (key, result) in keys.iter().zip(results) {
            if let Some((peers, is_met)) = key.as_ref().and_then(|key| stored.get(key))
                && is_written(result)
            {
                result.stored_by = u32::try_from(*peers).unwrap_or(u32::MAX);
                result.concern_met = *is_met;
            } else {
                // After a delete that found nothing, there is nothing to store.
                result.concern_met = result.error.as_option().is_none();
            }
        }
    }
}
