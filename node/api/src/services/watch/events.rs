//! The messages of a watch, without their tokens.

use crate::services::peers::to_timestamp;
use peat_node_query::Rank;
use peat_node_service::changes::Change;
use peat_proto::sidecar::peat::node::v1::{Progress, WatchEvent};
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use peat_store::Seq;

/// `rank`: its place in a view.
pub(super) fn upsert(mut change: Change, rank: Option<&Rank>) -> WatchEvent {
    let json_data = change.json.take();
    let sort_key = rank.map(|rank| hex::encode(rank.as_bytes())).unwrap_or_default();
    WatchEvent { json_data, sort_key, ..without_document(&change, ChangeType::CHANGE_TYPE_UPSERT) }
}

/// The counter of a write becomes the nanoseconds of its time, so that clients can order the writes of one millisecond.
/// It stays below a microsecond: the bridge compares these times with those that PostgreSQL has stored.
const MAX_COUNTER: u16 = 999;

pub(super) fn without_document(change: &Change, change_type: ChangeType) -> WatchEvent {
    let mut written = to_timestamp(change.written);
    written.nanos += i32::from(change.counter.min(MAX_COUNTER));
    WatchEvent {
        collection: change.key.collection().to_owned(),
        doc_id: change.key.doc_id().to_owned(),
        change_type: change_type.into(),
        version: change.version.to_vec(),
        written: Some(written).into(),
        expires: change.expires.map(to_timestamp).into(),
        local: change.is_local,
        incomplete: change.is_incomplete,
        expired: change.is_expired,
        ..Default::default()
    }
}

/// How far a mirror has read.
pub(super) fn progress(newest: Seq, read_up_to: Seq) -> (WatchEvent, Option<Seq>) {
    let progress = Progress { behind: newest.saturating_sub(read_up_to), ..Default::default() };
    (WatchEvent { progress: Some(progress).into(), ..Default::default() }, Some(read_up_to))
}

pub(super) fn snapshot_end(index: String) -> WatchEvent {
    WatchEvent { snapshot_complete: true, index, ..Default::default() }
}
