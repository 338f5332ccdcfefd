//! The document that an import writes with each group of documents.

use super::Worker;
use crate::node::{self, Node, written_at};
use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::Edit;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const MARKERS: &str = "peat.bridge.imports";

/// A node gives the documents of one group their times in any order, and within about this duration.
const CALL_TIME: Duration = Duration::from_secs(2);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Marker {
    /// Counts the groups. If it differs from the database's count, one of the two was restored.
    pub(super) writes: i64,
    /// When the import began. None if it was that of an earlier release.
    pub(super) began: Option<SystemTime>,
    /// The field `id` of the import.
    pub(super) id: Option<String>,
    /// That of the drift detector, in Base64. Another node refuses it, and may have the marker without the documents.
    pub(super) token: String,
    /// Whether the drift detector has seen a change that no comparison has followed.
    pub(super) is_in_doubt: bool,
    /// Whether its group has no documents.
    pub(super) is_alone: bool,
    /// Whether the table's publication has a column list or a row filter.
    pub(super) is_restricted: bool,
}

impl Marker {
    pub(super) async fn read(worker: &Worker<'_>, collection: &str) -> Result<Option<Self>> {
        let document = worker.node.read(MARKERS, &id(worker, collection)).await?;
        Ok(document.and_then(|document| serde_json::from_str(&document.json).ok()))
    }

    pub(super) fn edit(&self, worker: &Worker<'_>, collection: &str) -> Result<Edit> {
        Ok(node::put(MARKERS, id(worker, collection), serde_json::to_string(self)?))
    }
}

/// The import has written no document later than this, and none at all without a marker.
pub(super) async fn last_write(worker: &Worker<'_>, collection: &str) -> Result<SystemTime> {
    let past_writes = PastWrites::read(worker.node, worker.partition, worker.slot, collection).await?;
    Ok(past_writes.map_or(UNIX_EPOCH, |past_writes| *past_writes.time.end()))
}

/// What a marker says about the writes of an import until now.
pub(crate) struct PastWrites {
    /// It has written all its documents in this time.
    pub(crate) time: RangeInclusive<SystemTime>,
    /// Deletes the marker.
    pub(crate) delete: Edit,
}

impl PastWrites {
    pub(crate) async fn read(node: &Node, partition: &str, slot: &str, collection: &str) -> Result<Option<Self>> {
        let Some(event) = node.last_event(MARKERS, &(prefix(partition, slot) + collection)).await? else {
            return Ok(None);
        };
        let marker = event.json_data.as_deref().and_then(|json| serde_json::from_str::<Marker>(json).ok());
        let Some(marker) = marker else { return Ok(None) };
        let end = if marker.is_alone { written_at(&event) } else { written_at(&event) + CALL_TIME };
        let delete = node::delete(MARKERS, event.doc_id, Some(event.version));
        Ok(Some(Self { time: marker.began.unwrap_or(UNIX_EPOCH)..=end, delete }))
    }
}

/// The collections that have ever been imported by a slot.
pub(in crate::postgres) async fn collections(node: &Node, partition: &str, slot: &str) -> Result<Vec<String>> {
    let prefix = prefix(partition, slot);
    Ok(node.ids(MARKERS, &prefix).await?.iter().map(|id| id[prefix.len()..].to_owned()).collect())
}

fn id(worker: &Worker<'_>, collection: &str) -> String {
    prefix(worker.partition, worker.slot) + collection
}

fn prefix(partition: &str, slot: &str) -> String {
    format!("{partition}:{slot}:")
}
