//! Reads documents: for conditions, for peers, and to change them. Writes that are pending in the batch count as
//! stored.

use super::loaded::{Full, Latest, Loaded};
use super::{MAX_CONTENT, Replica, ReplicaError};
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::full::{Conflict, FullDoc};
use crate::docs::row::{self, Revision, RowView, State, Version};
use crate::docs::weight::StoredWeight;
use crate::docs::{Document, chunk, reconcile};
use crate::replica::batch::PendingRows;
use crate::storage::quarantine::Cause;
use crate::storage::rows::ReadError;
use crate::sync::frame::Payload;
use crate::sync::send_queue::Since;
use bytes::Bytes;

impl Replica {
    /// The document that readers see.
    pub(super) fn document(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Document>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        self.memory.check_text(view.text().unwrap_or_default().as_bytes())?;
        Ok(view.document()?)
    }

    /// The writes of a document that lost against concurrent ones. A `latest` document keeps none.
    pub(crate) fn conflicts(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<Vec<Conflict>, ReplicaError> {
        let rules = self.rules(key, batch)?;
        let Some(Loaded::Full(full)) = self.load(key, batch)? else { return Ok(Vec::new()) };
        let conflicts = if full.lifecycle.is_live() {
            reconcile::conflicts(&full.doc, full.lifecycle.generation, &rules)
        } else {
            Vec::new()
        };
        self.cache.put(key, full.doc);
        Ok(conflicts)
    }

    /// Whether the history of the document has format 2.
    pub(crate) fn has_format_2(&self, key: &Key, batch: &PendingRows<'_>) -> Result<bool, ReadError> {
        Ok(self.format.takes() && self.row(key, batch)?.is_some_and(|row| row::has_format_2(&row)))
    }

    /// Whether readers see this JSON.
    pub(super) fn shows_text(&self, key: &Key, json: &str, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(false) };
        Ok(RowView::parse(&row)?.text() == Some(json))
    }

    /// Whether the document is encrypted.
    pub(super) fn is_encrypted(&self, key: &Key, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        Ok(match self.row(key, batch)? {
            Some(row) => RowView::parse(&row)?.envelope().is_some(),
            None => false,
        })
    }

    /// The logical state of a document; none if only a collected tombstone is left of it.
    pub(crate) fn revision(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Revision>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        Ok((view.state != State::Collected).then_some(view.revision))
    }

    /// The same, including collected tombstones. These have no history, and so no heads.
    pub(crate) fn stored_revision(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Revision>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        Ok(Some(match view.revision {
            Revision::Full { lifecycle, .. } if view.state == State::Collected => {
                Revision::Full { heads: Vec::new(), lifecycle }
            }
            revision @ (Revision::Full { .. } | Revision::Latest { .. }) => revision,
        }))
    }

    /// The version of a row, including collected tombstones.
    pub(crate) fn version(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Version>, ReplicaError> {
        if let Some(version) = self.index.version(key) {
            return Ok(Some(version));
        }
        Ok(match self.row(key, batch)? {
            Some(row) => Some(RowView::parse(&row)?.version),
            None => None,
        })
    }

    /// The version of the collected tombstone of `key`, if there is a readable one.
    pub(crate) fn collected_version(&self, key: &Key, batch: &PendingRows<'_>) -> Option<Version> {
        if !self.is_collected(key) {
            return None;
        }
        let row = batch.read(key).ok()??;
        RowView::parse(&row).ok().map(|view| view.version)
    }

    /// The row of `key`. Does not ask the store where there can be none.
    pub(super) fn row(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Vec<u8>>, ReadError> {
        if self.has_row(key) { batch.read(key) } else { Ok(None) }
    }

    /// Whether the document contains all of `heads`.
    pub(crate) fn knows(
        &mut self,
        key: &Key,
        heads: &[automerge::ChangeHash],
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(false) };
        let view = RowView::parse(&row)?;
        if let Revision::Full { heads: ours, .. } = &view.revision
            && view.state != State::Collected
            // Heads are stored in ascending order.
            && heads.iter().all(|head| ours.binary_search(head).is_ok())
        {
            return Ok(true);
        }
        let loaded = self.load_view(key, view, batch)?;
        let knows = match &loaded {
            Loaded::Full(full) => full.doc.knows(heads),
            Loaded::Latest(_) | Loaded::Collected(_) => false,
        };
        self.put_back(key, loaded);
        Ok(knows)
    }

    /// The content of `key` after `since` for a peer, and where to continue if that is not all; none if there is
    /// nothing.
    ///
    /// A peer that has an earlier state gets the changes in parts of `room` bytes. With [`Since::Start`], as many as fit
    /// into a frame are sent at once: the peer may have another history of the document, and would take a first part of
    /// this one for all of it.
    pub(crate) fn payload(
        &mut self,
        key: &Key,
        since: &Since,
        room: usize,
        batch: &PendingRows<'_>,
    ) -> Result<Option<(Payload, Option<Since>)>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let room = if *since == Since::Start { MAX_CONTENT } else { room };
        if let Some(payload) = stored_payload(key, &view, since, room, batch)? {
            return Ok(Some((payload, None)));
        }
        let tombstone = match view.revision {
            Revision::Full { lifecycle, .. } if !lifecycle.is_live() => Some(lifecycle),
            Revision::Full { .. } | Revision::Latest { .. } => None,
        };
        let mut loaded = match (self.load_view(key, view, batch), tombstone) {
            // A delete takes effect without its history.
            (Err(ReplicaError::Memory(_)), Some(lifecycle)) => Loaded::Collected(lifecycle),
            (loaded, _) => loaded?,
        };
        let payload = match &mut loaded {
            Loaded::Full(Full { doc, lifecycle, .. }) => {
                let heads = match since {
                    Since::Start => Vec::new(),
                    Since::Heads(heads) => heads.clone(),
                    Since::Time(time) => doc.heads_at(*time)?,
                };
                let (changes, rest) = doc.next_changes(&heads, room)?;
                let changes = changes.into_iter().map(Bytes::from).collect();
                (Payload::Changes { lifecycle: *lifecycle, changes }, rest.map(Since::Heads))
            }
            Loaded::Collected(lifecycle) => (Payload::Changes { lifecycle: *lifecycle, changes: Vec::new() }, None),
            Loaded::Latest(Latest { timestamp, writer, ttl, text }) => {
                (Payload::Value { timestamp: *timestamp, writer: *writer, ttl: *ttl, text: text.clone() }, None)
            }
        };
        self.put_back(key, loaded);
        Ok(Some(payload))
    }

    pub(super) fn load(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Loaded>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        self.load_view(key, RowView::parse(&row)?, batch).map(Some)
    }

    /// [`Replica::load`] where a damaged history can be repaired at once, and a deleted one that is too large can go.
    pub(super) fn load_to_write(
        &mut self,
        key: &Key,
        batch: &mut PendingRows<'_>,
    ) -> Result<Option<Loaded>, ReplicaError> {
        match self.load(key, batch) {
            Err(ReplicaError::History) => {
                self.repair(key, batch)?;
                self.repairs.on_early_repair(key);
                self.load(key, batch)
            }
            Err(ReplicaError::Memory(excess)) => {
                // An expired document returns if its time to live is raised, so its history must stay.
                if self.deletes.binding().get(key).is_none_or(Timestamp::is_expiry) {
                    return Err(excess.into());
                }
                let version = self.collect_early(key, batch)?.ok_or(excess)?;
                self.quarantine.on_loaded(key, version);
                self.load(key, batch)
            }
            loaded => loaded,
        }
    }

    /// Loads the document of a row.
    fn load_view(&mut self, key: &Key, view: RowView<'_>, batch: &PendingRows<'_>) -> Result<Loaded, ReplicaError> {
        Ok(match view.revision {
            Revision::Full { lifecycle, .. } if view.state == State::Collected => Loaded::Collected(lifecycle),
            Revision::Full { ref heads, lifecycle } => {
                let doc = match self.cache.find(key, heads) {
                    Some(doc) => Some(doc),
                    None => self.load_history(key, &view, batch)?,
                };
                let Some(doc) = doc else {
                    self.repairs.on_damage(key);
                    return Err(ReplicaError::History);
                };
                Loaded::Full(Full { doc, lifecycle, layout: view.layout })
            }
            Revision::Latest { timestamp, writer, ttl } => {
                let text = view.text().map(|text| Bytes::copy_from_slice(text.as_bytes()));
                Loaded::Latest(Latest { timestamp, writer, ttl, text })
            }
        })
    }

    /// None if the history is damaged.
    fn load_history(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        batch: &PendingRows<'_>,
    ) -> Result<Option<FullDoc>, ReplicaError> {
        let Some(saved) = batch.history(key, view.layout.records)? else { return Ok(None) };
        let weight = StoredWeight::of(&saved);
        if let Err(excess) = self.memory.check_fits(weight.to_load()) {
            // It was stored under a higher limit, or while there were fewer keys. It can still be read and deleted.
            self.quarantine.refuse(key, view.version, view.revision.newest(), Cause::Memory(excess));
            return Err(excess.into());
        }
        self.quarantine.on_loaded(key, view.version);
        let Ok(mut doc) = FullDoc::load_weighed(&saved, weight, self.actor) else { return Ok(None) };
        doc.has_format_2 = view.layout.has_format_2;
        Ok(Some(doc))
    }

    /// Returns an unchanged document to the cache.
    pub(super) fn put_back(&mut self, key: &Key, loaded: Loaded) {
        match loaded {
            Loaded::Full(full) => self.cache.put(key, full.doc),
            Loaded::Latest(_) | Loaded::Collected(_) => {}
        }
    }
}

/// A payload that can be sent without loading the document: only timestamps for a peer that has all changes, and all
/// changes as stored for a peer that has none, provided they are stored one by one and fit into `room`.
fn stored_payload(
    key: &Key,
    view: &RowView<'_>,
    since: &Since,
    room: usize,
    batch: &PendingRows<'_>,
) -> Result<Option<Payload>, ReplicaError> {
    let Revision::Full { lifecycle, heads } = &view.revision else { return Ok(None) };
    let lifecycle = *lifecycle;
    match since {
        Since::Heads(theirs) if theirs == heads => {
            return Ok(Some(Payload::Changes { lifecycle, changes: Vec::new() }));
        }
        Since::Heads(_) | Since::Time(_) => return Ok(None),
        Since::Start => {}
    }
    let Some(bytes) = batch.history(key, view.layout.records)?.filter(|bytes| bytes.len() <= room) else {
        return Ok(None);
    };
    let bytes = Bytes::from(bytes);
    let changes = chunk::changes(&bytes).map(|changes| changes.into_iter().map(|range| bytes.slice(range)).collect());
    Ok(changes.map(|changes| Payload::Changes { lifecycle, changes }))
}
