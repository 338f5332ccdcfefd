//! Writes of local applications: put, patch, delete. Only what differs is written.

use super::expiry::{LastWrite, lifetime};
use super::loaded::{Full, Latest, Loaded};
use super::save::FullRow;
use super::{Changed, MAX_CONTENT, Replica, ReplicaError, check_size};
use crate::batch::PendingRows;
use crate::docs::full::{Encoding, FullDoc, FullError, Sets};
use crate::docs::generation::Generation;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, RowView, State};
use crate::docs::rules::RuleError;
use crate::docs::update::Update;
use crate::docs::weight::Weight;
use crate::docs::{Document, Kind};
use crate::docs::{compaction, initial_change};
use crate::event::{Condition, Edit, WriteOptions};
use crate::ids::Key;
use crate::policy::Deletion;
use crate::sync::send_queue::Since;
use crate::timestamp::{Timestamp, is_later};
use bytes::Bytes;

/// An unchanged put renews a document after its lifetime divided by this.
const RENEW_AFTER: u32 = 10;

/// A document as an edit leaves it.
struct Put<'a> {
    document: &'a Document,
    /// The fields that the edit names; none: all.
    patch: Option<&'a Document>,
    encoding: Encoding<'a>,
    ttl: Option<Ttl>,
}

impl Replica {
    /// Applies `edit` if its precondition holds.
    pub(crate) fn write(
        &mut self,
        key: &Key,
        edit: &Edit,
        options @ WriteOptions { condition, ttl }: WriteOptions,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        self.check(key, condition, batch)?;
        self.correct_date(key, batch)?;
        if ttl.is_some() && self.forbids_deletes(key, batch)? {
            return Err(ReplicaError::Immutable);
        }
        let encoding = Encoding { rules: self.rules(key, batch)?, ..Encoding::default() };
        if let changed @ Some(_) = self.create_default(key, edit, options, &encoding.rules, batch)? {
            return Ok(changed);
        }
        let changed = match edit {
            Edit::Put(document) => self.put(key, Put { document, patch: None, encoding, ttl }, batch),
            Edit::Encrypt(encrypted) => {
                let loaded = self.load_to_write(key, batch)?;
                self.put_latest(key, encrypted.to_text().into(), ttl, loaded, batch)
            }
            Edit::Merge { patch, limit } => {
                let mut document = self.document_to_patch(key, batch)?;
                document.merge(patch);
                self.check_limit(key, &document, *limit, batch)?;
                self.put(key, Put { document: &document, patch: Some(patch), encoding, ttl }, batch)
            }
            Edit::Update { update, limit } => self.update(key, update, *limit, encoding, ttl, batch),
            Edit::Delete => self.delete(key, batch),
        }?;
        if changed.is_some() {
            self.record_undated(key, batch);
        }
        Ok(changed)
    }

    fn update(
        &mut self,
        key: &Key,
        update: &Update,
        limit: usize,
        plain: Encoding<'_>,
        ttl: Option<Ttl>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let before = self.document_to_patch(key, batch)?;
        let prepared = update.first_step(&before, &plain.rules).map_err(FullError::Rule)?;
        let document = update.apply(before, &plain.rules).map_err(FullError::Rule)?;
        self.check_limit(key, &document, limit, batch)?;
        let (patch, encoding) =
            (Some(&update.patch), Encoding { increments: Some(update.increments()), ..plain.clone() });
        let first =
            self.put(key, Put { document: prepared.as_ref().unwrap_or(&document), patch, encoding, ttl }, batch)?;
        if prepared.is_none() {
            return Ok(first);
        }
        let second = self.put(key, Put { document: &document, patch, encoding: plain, ttl }, batch)?;
        Ok(if second == Some(Since::Start) { second } else { first.or(second) })
    }

    /// Checks that a patched document is no larger than its writer allows, or than merges have made it.
    fn check_limit(
        &self,
        key: &Key,
        document: &Document,
        limit: usize,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let size = document.to_json().len();
        let limit = MAX_CONTENT.min(limit);
        if size <= limit {
            return Ok(());
        }
        let row = self.row(key, batch)?;
        let view = row.as_deref().map(RowView::parse).transpose()?;
        let before = view.and_then(|view| view.text()).map_or(0, str::len);
        if size <= before { Ok(()) } else { Err(ReplicaError::OverLimit { size, limit }) }
    }

    fn document_to_patch(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Document, ReplicaError> {
        if self.is_encrypted(key, batch)? {
            return Err(ReplicaError::Encrypted);
        }
        Ok(self.document(key, batch)?.unwrap_or_default())
    }

    fn check(&self, key: &Key, condition: Condition, batch: &PendingRows<'_>) -> Result<(), ReplicaError> {
        let version = match condition {
            Condition::Always => return Ok(()),
            Condition::Absent | Condition::Initial | Condition::Default | Condition::Version(_) => {
                let row = self.row(key, batch)?;
                let view = row.as_deref().map(RowView::parse).transpose()?;
                view.filter(RowView::is_live).map(|view| view.version)
            }
        };
        let wanted = match condition {
            Condition::Version(wanted) => Some(wanted),
            Condition::Always | Condition::Absent | Condition::Initial | Condition::Default => None,
        };
        if version == wanted { Ok(()) } else { Err(ReplicaError::Conflict { version }) }
    }

    fn forbids_deletes(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        Ok(self.expiry.policy(key.collection(), &self.index, batch)?.deletion == Deletion::Immutable)
    }

    /// Whether an unchanged put must renew the document, which was last written at `stamp`, so that it does not expire.
    fn needs_renewal(
        &mut self,
        key: &Key,
        stamp: Option<Timestamp>,
        ttl: Option<Ttl>,
        batch: &PendingRows<'_>,
    ) -> bool {
        let policy = self.expiry.policy(key.collection(), &self.index, batch);
        let lifetime = policy.ok().and_then(|policy| lifetime(&policy, ttl));
        lifetime.zip(stamp).is_some_and(|(lifetime, stamp)| self.clock.time() >= stamp.wall() + lifetime / RENEW_AFTER)
    }

    /// The timestamp of a put with this time to live, which follows the `last` write or delete of its document.
    fn timestamp_of_put(
        &mut self,
        key: &Key,
        last: Option<LastWrite>,
        ttl: Option<Ttl>,
        batch: &PendingRows<'_>,
    ) -> Result<Timestamp, ReplicaError> {
        let stamp = self.next_timestamp(last.map(|last| last.newest))?;
        let Some(last) = last else { return Ok(stamp) };
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let Some(end) = lifetime(&policy, ttl).map(|lifetime| stamp.wall() + lifetime) else { return Ok(stamp) };
        // A delete may hide a version with any lifetime.
        let follows_delete = !last.newest.is_expiry() && self.deletes.binding().has(key);
        let is_outlived = lifetime(&policy, last.ttl).is_none_or(|lifetime| last.newest.wall() + lifetime > end);
        // In a timestamp from the future, the counter orders the writes.
        let is_ahead = is_later(stamp.wall(), self.clock.time());
        if (follows_delete || is_outlived || last.newest.shortens_life()) && !is_ahead {
            return Ok(stamp.shortening_life());
        }
        Ok(stamp)
    }

    fn put(&mut self, key: &Key, put: Put<'_>, batch: &mut PendingRows<'_>) -> Result<Changed, ReplicaError> {
        let Put { document, ttl, .. } = put;
        let loaded = self.load_to_write(key, batch)?;
        if let Some(Loaded::Latest(default)) = &loaded
            && default.is_default()
            && !default.is_same_default(document.to_json().as_bytes(), ttl)
            && self.begin_history(key, batch)?
        {
            return self.put(key, put, batch).map(|_| Some(Since::Start));
        }
        // A stored document keeps its kind, whatever is configured now.
        let kind = loaded.as_ref().map_or_else(|| self.kinds.of(key.collection()), Loaded::kind);
        let last_write = loaded.as_ref().map(Loaded::last_write);
        match (kind, loaded) {
            (Kind::Full, Some(Loaded::Full(full))) => self.put_full(key, put, full, batch),
            (Kind::Full, loaded) => {
                let deleted =
                    if let Some(Loaded::Collected(deleted)) = loaded { deleted } else { Lifecycle::default() };
                let stamp = self.timestamp_of_put(key, last_write, ttl, batch)?;
                self.put_new(key, document, Lifecycle { edited: Some(stamp), ttl, ..deleted }, &put.encoding, batch)
            }
            (Kind::Latest, _)
                if put.encoding.increments.is_some_and(|increments| increments.values().any(|by| *by != 0)) =>
            {
                Err(FullError::Rule(RuleError::Replaced).into())
            }
            (Kind::Latest, loaded) => self.put_latest(key, document.to_json().into(), ttl, loaded, batch),
        }
    }

    /// Replaces `loaded` by a `latest` document, whatever it was.
    fn put_latest(
        &mut self,
        key: &Key,
        text: Bytes,
        ttl: Option<Ttl>,
        loaded: Option<Loaded>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        check_size(&text)?;
        let last_write = loaded.as_ref().map(Loaded::last_write);
        let floor = last_write.map(|last| last.newest);
        let same_text = matches!(&loaded, Some(Loaded::Latest(Latest { text: Some(old), .. })) if *old == text);
        let same_ttl = last_write.is_some_and(|last| last.ttl == ttl);
        let is_same_default = matches!(&loaded, Some(Loaded::Latest(old)) if old.is_same_default(&text, ttl));
        if is_same_default || (same_text && same_ttl && !self.needs_renewal(key, floor, ttl, batch)) {
            return Ok(None);
        }
        let stamp = self.timestamp_of_put(key, last_write, ttl, batch)?;
        loaded.iter().for_each(|loaded| self.drop_history_of(key, loaded, batch));
        self.save_latest(key, Latest { timestamp: stamp, writer: self.me, ttl, text: Some(text) }, !same_text, batch);
        Ok(Some(Since::Start))
    }

    /// Creates a `full` document that is written at `lifecycle.edited`, after a delete at `lifecycle.tombstone` if there
    /// was one.
    pub(super) fn put_new(
        &mut self,
        key: &Key,
        document: &Document,
        lifecycle: Lifecycle,
        encoding: &Encoding<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        self.afford_write(Weight::of_document(document))?;
        let written = lifecycle.edited.unwrap_or_default();
        let lifecycle = Lifecycle { generation: Generation::recreated_after(lifecycle.tombstone), ..lifecycle };
        let text = document.to_json();
        if encoding.rules.is_empty()
            && let Some(change) = initial_change::encode(document, self.actor, written).map_err(FullError::Shape)?
        {
            check_size(&change.bytes)?;
            self.save_initial(key, change, lifecycle, text, false, batch);
        } else {
            let mut full = Full::new(self.actor, lifecycle);
            // Automerge has no change for an empty document.
            let added = full.doc.put_as(document, written, encoding)?.unwrap_or_default();
            check_size(&added)?;
            self.save_full(key, full, added, Some(text), true, batch);
        }
        Ok(Some(Since::Start))
    }

    fn put_full(
        &mut self,
        key: &Key,
        Put { document, patch, encoding, ttl }: Put<'_>,
        mut full: Full,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let content = Weight::of_document(document);
        self.afford_edit(full.doc.weight(), content, patch)?;
        let floor = Some(full.lifecycle.newest());
        let since = Since::Heads(full.doc.heads());
        let last_write = LastWrite { newest: full.lifecycle.newest(), ttl: full.lifecycle.ttl };
        let stamp = self.timestamp_of_put(key, Some(last_write), ttl, batch)?;
        let is_recreated = !full.lifecycle.is_live();
        let mut added = clear_deleted(&mut full)?;
        let (generation, sets) = (full.lifecycle.generation, patch.map_or(Sets::IfUnchanged, Sets::IfNamedBy));
        let write_times = move |doc: &FullDoc| compaction::write_times(doc, generation);
        let own = Encoding { sets, write_times: Some(&write_times), ..encoding.clone() };
        let written = full.doc.put_as(document, stamp, &own)?;
        let settled = full.doc.settle(|path| patch.is_none_or(|patch| patch.names(path)), &encoding.rules)?;
        let is_same = written.is_none() && full.lifecycle.is_live();
        if is_same && full.lifecycle.ttl == ttl && !self.needs_renewal(key, floor, ttl, batch) {
            if settled.is_empty() {
                self.cache.put(key, full.doc);
                return Ok(None);
            }
            self.save_full(key, full, settled, None, false, batch);
            return Ok(Some(since));
        }
        let written = written.unwrap_or_default();
        check_size(&written)?;
        added.extend([written, settled].concat());
        full.lifecycle = Lifecycle { edited: Some(stamp), ttl, ..full.lifecycle };
        let text = document.to_json();
        // If compaction fails, the history continues as it is.
        let (added, since) = match self.compact(key, &mut full, text.len(), content, is_recreated, batch) {
            Ok(true) => {
                // Writes of the same moment, or into the same list, may have another order in the compacted history.
                // So the document is put again: readers must see exactly that.
                full.doc.put_as(document, stamp, &Encoding { increments: None, ..encoding })?;
                (full.doc.save(), Since::Start)
            }
            Ok(false) | Err(_) => (added, since),
        };
        // 0.0 and -0.0 are equal, so a put does not replace one by the other. Only the document knows which is stored.
        let text = Some(text).filter(|text| !text.contains("-0.0"));
        self.save_full(key, full, added, text, !is_same, batch);
        Ok(Some(since))
    }

    /// Deletes the document without loading its history. Nothing changes if there is none. An expired one is deleted
    /// too, because a longer time to live would bring it back.
    fn delete(&mut self, key: &Key, batch: &mut PendingRows<'_>) -> Result<Changed, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let visible = view.is_live();
        if !visible && !view.revision.newest().is_expiry() {
            return Ok(None);
        }
        if self.forbids_deletes(key, batch)? {
            return if visible { Err(ReplicaError::Immutable) } else { Ok(None) };
        }
        if visible && view.revision.is_default() && self.begin_history(key, batch)? {
            return self.delete(key, batch).map(|_| Some(Since::Start));
        }
        let stamp = self.next_timestamp(Some(view.revision.newest()))?;
        match view.revision {
            Revision::Full { heads, lifecycle } => {
                // A collected expiry has no history, and peers would ask for its heads without end.
                let heads = if view.state == State::Collected { Vec::new() } else { heads };
                let since = Since::Heads(heads.clone());
                let revision = Revision::Full { heads, lifecycle: Lifecycle { tombstone: Some(stamp), ..lifecycle } };
                self.save_timestamps(key, FullRow { revision, layout: view.layout, text: None, visible }, batch);
                Ok(Some(since))
            }
            Revision::Latest { .. } => {
                self.save_latest(
                    key,
                    Latest { timestamp: stamp, writer: self.me, ttl: None, text: None },
                    visible,
                    batch,
                );
                Ok(Some(Since::Start))
            }
        }
    }
}

/// Removes the leaves of a deleted document, and returns the change. A delete itself only sets a timestamp in the row.
/// The change gets that timestamp: another node may have recreated the document since, and its new leaves must stay.
fn clear_deleted(full: &mut Full) -> Result<Vec<u8>, FullError> {
    let Some(deleted) = full.lifecycle.tombstone.filter(|_| !full.lifecycle.is_live()) else { return Ok(Vec::new()) };
    Ok(full.doc.put(&Document::default(), deleted)?.unwrap_or_default())
}
