//! Detects drift: changes of an imported collection that the import has not made.
//!
//! After a restore of the hub, a site that was offline brings later documents, which no change of a row announces. The
//! detector keeps no watch open, because an import may have more tables than one connection to the node allows watches.

use super::Worker;
use super::foreign::Foreign;
use super::marker::{self, Marker};
use crate::node::written_at;
use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_proto::sidecar::peat::node::v1::{WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// After this many writes it is time to [`DriftDetector::read`].
const MAX_UNREAD: usize = 4000;

/// A busy node may never report that the detector is up to date. The detector then continues later, and forgets the
/// versions only when it has [`MAX_VERSIONS`] of them. That can cost a needless comparison.
const READ_TIME: Duration = Duration::from_secs(1);
const MAX_VERSIONS: usize = 10 * MAX_UNREAD;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    Import,
    Other,
    Unknown,
}

pub(super) struct DriftDetector {
    collection: String,
    /// It has examined the changes up to here. No other node accepts it, and none that was restored.
    token: Vec<u8>,
    pub(super) foreign: Foreign,
    /// Whether the documents may differ from what the import has written.
    pub(super) is_in_doubt: bool,
    /// Whether documents were written between the last saved token and this one.
    is_unsaved: bool,
    /// While it lacks the versions of earlier writes: the time of the last of them.
    unknown_until: Option<SystemTime>,
    /// The versions of the import's writes that it has not seen yet. One that changed nothing never comes.
    written: BTreeSet<Vec<u8>>,
}

impl DriftDetector {
    pub(super) async fn resume(worker: &Worker<'_>, table: &str, collection: &str, marker: &Marker) -> Result<Self> {
        Ok(Self {
            collection: collection.to_owned(),
            token: STANDARD.decode(&marker.token).unwrap_or_default(),
            foreign: Foreign::open(worker, table).await?,
            is_in_doubt: marker.is_in_doubt,
            is_unsaved: false,
            unknown_until: Some(marker::last_write(worker, collection).await?),
            written: BTreeSet::new(),
        })
    }

    pub(super) const fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// The token for a [`Marker`].
    pub(super) fn save(&mut self) -> String {
        self.is_unsaved = false;
        STANDARD.encode(&self.token)
    }

    /// Takes the versions of the import's own writes. Returns whether it is time to [`Self::read`].
    pub(super) fn expect(&mut self, versions: Vec<Vec<u8>>) -> bool {
        self.written.extend(versions);
        self.written.len() >= MAX_UNREAD
    }

    /// Examines the changes since the last call. Call [`Self::expect`] for all writes first.
    ///
    /// Returns false if it has lost its place, as on another node, and so may have missed some.
    pub(super) async fn read(&mut self, worker: &Worker<'_>) -> Result<bool> {
        let has_place = !self.token.is_empty() && self.read_changes(worker).await?;
        if !has_place {
            self.read_all(worker).await?;
        }
        if self.written.len() >= MAX_VERSIONS {
            self.written.clear();
            self.unknown_until = Some(marker::last_write(worker, &self.collection).await?);
        }
        Ok(has_place)
    }

    /// Without a token, only its time shows that a document is not the import's.
    async fn read_all(&mut self, worker: &Worker<'_>) -> Result<()> {
        let last_write = marker::last_write(worker, &self.collection).await?;
        let mut watch = worker.node.watch(self.request(Vec::new())).await?;
        loop {
            let mut events = watch.next().await?;
            let end = events.iter().position(|event| event.snapshot_complete).map(|end| events.split_off(end));
            let later = events.into_iter().filter(|event| is_upsert(event) && written_at(event) > last_write);
            self.foreign.add(worker, &Vec::from_iter(later.map(|event| event.doc_id))).await?;
            if let Some(mut end) = end {
                self.token = end.swap_remove(0).token;
                self.written.clear();
                self.unknown_until = None;
                self.is_in_doubt = true;
                self.is_unsaved = true;
                return Ok(());
            }
        }
    }

    /// False if the node refuses the token.
    async fn read_changes(&mut self, worker: &Worker<'_>) -> Result<bool> {
        let resumed = worker.node.resume(self.request(self.token.clone())).await?;
        let Some((mut watch, mut events)) = resumed else { return Ok(false) };
        let pause_at = Instant::now() + READ_TIME;
        loop {
            let mut foreign = Vec::new();
            let mut unknown = Vec::new();
            let mut is_up_to_date = false;
            for event in events {
                match event.progress.as_option() {
                    Some(progress) => is_up_to_date |= progress.behind == 0,
                    None => match self.examine(&event) {
                        Writer::Other if is_upsert(&event) => foreign.push(event.doc_id),
                        Writer::Unknown if is_upsert(&event) => unknown.push(event.doc_id),
                        Writer::Import | Writer::Other | Writer::Unknown => {}
                    },
                }
                self.token = event.token;
            }
            self.foreign.add(worker, &foreign).await?;
            self.foreign.add_unknown(worker, &unknown).await?;
            if is_up_to_date {
                self.written.clear();
                self.unknown_until = None;
            }
            if is_up_to_date || Instant::now() >= pause_at {
                return Ok(true);
            }
            events = watch.next().await?;
        }
    }

    /// Records a change, and returns who has made it.
    fn examine(&mut self, change: &WatchEvent) -> Writer {
        let is_expected = self.written.remove(&change.version);
        let may_be_own = self.unknown_until.is_some_and(|until| written_at(change) <= until);
        // The node knows the origin of its most recent changes.
        let writer = match change.local {
            _ if is_expected => Writer::Import,
            Some(true) if may_be_own => Writer::Import,
            None if may_be_own => Writer::Unknown,
            Some(_) | None => Writer::Other,
        };
        self.is_unsaved = true;
        self.is_in_doubt |= writer != Writer::Import;
        writer
    }

    fn request(&self, after: Vec<u8>) -> WatchRequest {
        let collections = vec![self.collection.clone()];
        WatchRequest { collections, after, mirror: true, omit_documents: true, ..Default::default() }
    }
}

fn is_upsert(event: &WatchEvent) -> bool {
    event.change_type == ChangeType::CHANGE_TYPE_UPSERT
}
