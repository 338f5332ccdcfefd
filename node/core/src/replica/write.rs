//! Writes of local applications: put, patch, delete. The replica writes only the fields that differ, unless a write
//! *asserts* its fields. An asserted field is written even if its value stays, so that it wins over earlier writes.
//!
//! - A *default* is a document that loses against any other write or delete.
//! - Timestamps come from a hybrid logical clock (HLC): a wall time and a counter.
//! - An *expiry* is the tombstone that a node writes when a document's lifetime ends.
//! - *Merge rules* in the policy of a collection make a field a counter or a set, for example.
//! - A *change* is one entry in the Automerge history of a `full` document.
//! - The `Lifecycle` in the row of a `full` document has its time to live, and the timestamps of its last edit and last
//!   delete.
//! - The functions return `Changed`: `None` if nothing has changed, or else the point in the document's history after
//!   which neighbours lack changes.

use super::budget::Content;
use super::expiry::{LastWrite, lifetime};
use super::history::Occasion;
use super::loaded::{Full, Latest, Loaded};
use super::save::FullRow;
use super::settings::PolicyEdit;
use super::{Changed, MAX_CONTENT, Replica, ReplicaError, check_size};
use crate::base::ids::Key;
use crate::base::timestamp::{Timestamp, is_later};
use crate::docs::full::{Encoding, FullDoc, FullError};
use crate::docs::generation::Generation;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, RowView, State};
use crate::docs::rules::{RuleError, Rules};
use crate::docs::update::Update;
use crate::docs::{Document, Kind};
use crate::docs::{chunk, compaction, initial_change, spelling};
use crate::event::{Condition, Edit, WriteOptions};
use crate::policies::collection::Deletion;
use crate::replica::batch::PendingRows;
use crate::sync::send_queue::Since;
use bytes::Bytes;

/// A put that changes nothing still renews an expiring document once `1 / RENEWALS_PER_LIFETIME` of its lifetime has
/// passed.
const RENEWALS_PER_LIFETIME: u32 = 10;

/// A document as an edit leaves it.
struct Put<'a> {
    document: &'a Document,
    /// The fields that the edit names. `None` if the edit replaces the whole document.
    patch: Option<&'a Document>,
    encoding: Encoding<'a>,
    life: Lifetime,
}

/// When a written document expires.
#[derive(Clone, Copy)]
struct Lifetime {
    ttl: Option<Ttl>,
    /// Whether `ttl` is only the remainder of a time to live that an earlier write set (`keeps_ttl`). The expiry then
    /// stays the same, so an unchanged document need not be written.
    is_kept: bool,
}

impl Replica {
    /// Applies `edit` if its precondition holds. Returns None if the document stays as it is.
    pub(crate) fn write(
        &mut self,
        key: &Key,
        edit: &Edit,
        options @ WriteOptions { condition, ttl, keeps_ttl, asserts }: WriteOptions,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        self.check_condition(key, condition, batch)?;
        // The replica corrects the timestamps of rows that were written while the clock was behind, a few in each
        // batch. If this row still waits for its turn, it is corrected now, because this write must get a later
        // timestamp than the corrected one.
        self.correct_date(key, batch)?;
        // The policy of a collection (its *settings*) is stored as a document too, but has its own way to merge.
        match edit {
            Edit::Put(policy) if self.has_settings(key) => {
                return self.write_settings(key, PolicyEdit::Put(policy), batch);
            }
            Edit::Merge { patch, .. } if self.has_settings(key) => {
                return self.write_settings(key, PolicyEdit::Merge(patch), batch);
            }
            Edit::Put(_) | Edit::Merge { .. } | Edit::Update { .. } | Edit::Encrypt(_) | Edit::Delete => {}
        }
        if ttl.is_some() && self.forbids_deletes(key, batch)? {
            // An expiry is a delete.
            return Err(ReplicaError::Immutable(key.collection().to_owned()));
        }
        let kept = if keeps_ttl { self.remaining_ttl(key, batch)? } else { None };
        let life = Lifetime { ttl: kept.or(ttl), is_kept: kept.is_some() };
        let encoding = self.encoding(key, batch)?;
        if let Some(since) = self.create_default(key, edit, options, &encoding, batch)? {
            return Ok(Some(since));
        }
        if keeps_ttl && life.ttl.is_none() && self.would_lose_its_expiry(key, batch)? {
            return Err(ReplicaError::Expired);
        }

        // A patch and an update are applied to the stored document, and the result is put like any other.
        let changed = match edit {
            Edit::Put(document) => {
                // Where documents merge by field, a put names only the fields that differ.
                let names_all = asserts && self.kinds.of(key.collection()) == Kind::Latest;
                let encoding = Encoding { asserted: names_all.then_some(document), ..encoding };
                self.put(key, Put { document, patch: None, encoding, life }, batch)
            }
            Edit::Encrypt(encrypted) => {
                // The engine sees no fields in ciphertext, so the last write replaces it whole.
                let loaded = self.load_to_write(key, batch)?;
                self.put_latest(key, encrypted.to_text().into(), life, asserts, loaded, batch)
            }
            Edit::Merge { patch, limit } => {
                let mut document = self.document_to_patch(key, batch)?;
                document.merge(patch);
                self.check_limit(key, &document, *limit, batch)?;
                let encoding = Encoding { asserted: asserts.then_some(patch), ..encoding };
                self.put(key, Put { document: &document, patch: Some(patch), encoding, life }, batch)
            }
            Edit::Update { update, limit } => {
                let asserted = asserts.then_some(&update.patch);
                let encoding = Encoding { asserted, element: update.element(), ..encoding };
                self.update(key, update, *limit, encoding, life, batch)
            }
            Edit::Delete => self.delete(key, condition, batch),
        }?;
        if changed.is_some() {
            // If the clock may be behind, the replica remembers the write, to correct its timestamp later.
            self.record_undated(key, batch);
        }
        Ok(changed)
    }

    /// Applies `update` to the document. Some updates take two changes. For example, if a set already has the element
    /// to add, the replica removes the element and adds it again, so that it survives an earlier, concurrent removal.
    /// [`Update::first_step`] gives the document after the first change.
    fn update(
        &mut self,
        key: &Key,
        update: &Update,
        limit: usize,
        plain: Encoding<'_>,
        life: Lifetime,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        if update.is_removal() && self.document(key, batch)?.is_none() {
            // Removing an element must not create the document. The update is still applied to an empty one, so that
            // the caller gets an error if the update breaks a merge rule.
            update.apply(Document::default(), &plain.rules).map_err(FullError::Rule)?;
            return Ok(None);
        }
        let before = self.document_to_patch(key, batch)?;
        let prepared = update.first_step(&before, &plain.rules).map_err(FullError::Rule)?;
        let document = update.apply(before, &plain.rules).map_err(FullError::Rule)?;
        self.check_limit(key, &document, limit, batch)?;
        let patch = Some(&update.patch);
        let encoding = Encoding { increments: Some(update.increments()), ..plain.clone() };
        let Some(prepared) = prepared else {
            return self.put(key, Put { document: &document, patch, encoding, life }, batch);
        };
        let first = self.put(key, Put { document: &prepared, patch, encoding, life }, batch)?;
        // The first change has the increments and the asserted fields, so the second does not repeat them.
        let encoding = Encoding { asserted: None, ..plain };
        let second = self.put(key, Put { document: &document, patch, encoding, life }, batch)?;
        // Neighbours lack both changes, so the result is the earlier of the two points in the history.
        Ok(if second == Some(Since::Start) { second } else { first.or(second) })
    }

    /// The time until the stored document expires by a time to live that an earlier write has set. A write with
    /// `keeps_ttl` uses it as its own time to live. Returns `None` if there is no such expiry.
    fn remaining_ttl(&self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Ttl>, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let Some(deadline) = view.revision.deadline(view.is_live()) else { return Ok(None) };
        // The deadline and the present time are each rounded down to whole seconds. The new deadline then falls into
        // the same second as the old one, so repeated writes do not make it drift.
        let left = deadline.as_secs().saturating_sub(self.expiry.reached_since(view.revision.newest()).as_secs());
        Ok(Ttl::from_secs(left.max(1)))
    }

    /// Whether a write with `keeps_ttl` would recreate an expired document as one that never expires. That happens if
    /// the document had its own time to live, and the policy of its collection sets none.
    fn would_lose_its_expiry(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        let Some(revision) = self.stored_revision(key, batch)? else { return Ok(false) };
        if !revision.newest().is_expiry() || revision.ttl().is_none() {
            return Ok(false);
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        // On `true`, `write` fails with `Expired`, which asks the caller to set a new time to live. A collection that
        // forbids deletes refuses every time to live, so the caller could not comply. The write is therefore allowed
        // there.
        Ok(policy.document_lifetime().is_none() && policy.deletion != Deletion::Immutable)
    }

    /// Checks that a patched document is within `limit`. A document that is over the limit already must not grow.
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
        // Concurrent writes can add up to more than the limit. A patch must still be able to shorten the result.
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

    fn check_condition(&self, key: &Key, condition: Condition, batch: &PendingRows<'_>) -> Result<(), ReplicaError> {
        if condition == Condition::Always {
            return Ok(());
        }
        let row = self.row(key, batch)?;
        let view = row.as_deref().map(RowView::parse).transpose()?;
        // A deleted or expired document counts as absent.
        let version = view.filter(RowView::is_live).map(|view| view.version);
        let holds = match condition {
            Condition::Always => true,
            Condition::Version(wanted) => version == Some(wanted),
            Condition::Exists => version.is_some(),
            Condition::Absent | Condition::AbsentOrDefault | Condition::AsDefault => version.is_none(),
        };
        if holds { Ok(()) } else { Err(ReplicaError::Conflict { version }) }
    }

    fn forbids_deletes(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        Ok(self.expiry.policy(key.collection(), &self.index, batch)?.deletion == Deletion::Immutable)
    }

    /// Whether a put that changes no content must be written all the same, for the expiry of its document.
    fn must_write_for_expiry(&mut self, key: &Key, last: LastWrite, life: Lifetime, batch: &PendingRows<'_>) -> bool {
        if life.is_kept {
            return false;
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch).ok();
        let lifetime = last.ttl.map(Ttl::duration).or_else(|| policy?.document_lifetime());
        if last.ttl != life.ttl {
            return true;
        }
        // An application keeps a document alive by putting it again. Each renewal costs a commit and traffic, so the
        // replica skips a put that comes soon after the last write.
        lifetime.is_some_and(|lifetime| self.clock.time() >= last.newest.wall() + lifetime / RENEWALS_PER_LIFETIME)
    }

    /// The timestamp of a put with this time to live, which follows the `last` write or delete of its document.
    ///
    /// The timestamp is [marked](Timestamp::shortens_life) if an earlier version may expire later than this one. The
    /// expiry of this version inherits the mark with the timestamp. A peer needs the mark if it misses this put and
    /// receives only the expiry. That peer still has the earlier version, whose lifetime has not ended. Without the
    /// mark, it would blame the expiry on a wrong clock or an outdated policy, and keep the document.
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
        let Some(new_lifetime) = lifetime(&policy, LastWrite { newest: stamp, ttl }) else {
            // This version never expires, so no other outlives it.
            return Ok(stamp);
        };
        let end = stamp.wall() + new_lifetime;
        // After a delete, the lifetime of the deleted version is unknown, so it may be longer than the new one.
        let follows_delete = !last.newest.is_expiry() && self.deletes.binding().has(key);
        let is_outlived = lifetime(&policy, last).is_none_or(|lifetime| last.newest.wall() + lifetime > end);
        // The mark is the highest bit of the HLC counter, so setting it makes the timestamp later. While timestamps are
        // ahead of the clock, only that counter orders the writes. A marked write would then win over later writes
        // without the mark, so the mark is left out.
        let is_ahead = is_later(stamp.wall(), self.clock.time());
        if (follows_delete || is_outlived || last.newest.shortens_life()) && !is_ahead {
            return Ok(stamp.shortening_life());
        }
        Ok(stamp)
    }

    /// Returns `document` with each unchanged number in its stored spelling, such as `2.0` for `2`. A client that reads
    /// `2.0` and writes `2` has edited nothing, so that must not count as a change. Returns `None` if `document` can be
    /// written as it is.
    fn respell(
        &self,
        key: &Key,
        document: &Document,
        rules: &Rules,
        batch: &PendingRows<'_>,
    ) -> Result<Option<Document>, ReplicaError> {
        let row = self.row(key, batch)?;
        let view = row.as_deref().map(RowView::parse).transpose()?.filter(|view| view.envelope().is_none());
        let text = view.as_ref().and_then(RowView::text);
        if text.is_none() && rules.is_empty() {
            // Neither a stored number nor a merge rule prescribes a spelling.
            return Ok(None);
        }
        if !text.is_some_and(spelling::may_have_whole_double) && !document.has_whole_double() {
            // Spellings differ only where one side has a number such as 2.0. This check saves parsing the stored text.
            return Ok(None);
        }
        let stored = if text.is_some() { self.document(key, batch)?.unwrap_or_default() } else { Document::default() };
        let respelled = document.spelled_as(&stored, rules);
        // A put that changes a `latest` document replaces all of it, so the caller's spelling is kept. The stored
        // spelling serves only to recognize a put that changes nothing.
        let is_replaced = view.is_some_and(|view| view.kind == Kind::Latest && !view.revision.is_default());
        Ok((!is_replaced || respelled == stored).then_some(respelled))
    }

    /// Makes the stored document equal to that of `put`, in the way that its kind requires.
    fn put(&mut self, key: &Key, put: Put<'_>, batch: &mut PendingRows<'_>) -> Result<Changed, ReplicaError> {
        let respelled = self.respell(key, put.document, &put.encoding.rules, batch)?;
        let put = Put { document: respelled.as_ref().unwrap_or(put.document), ..put };
        let Put { document, life: life @ Lifetime { ttl, .. }, .. } = put;
        let asserts = put.encoding.asserted.is_some_and(|patch| !patch.members().is_empty());
        let loaded = self.load_to_write(key, batch)?;
        if let Some(Loaded::Latest(default)) = &loaded
            && default.is_default()
            && (asserts || !default.is_same_default(document.to_json().as_bytes(), ttl))
            && self.begin_history(key, if life.is_kept { default.ttl } else { None }, batch)?
        {
            // The row was a default. `begin_history` has turned it into a `full` document, which the put now edits.
            // Neighbours lack all of that new history.
            self.put(key, put, batch)?;
            return Ok(Some(Since::Start));
        }
        // A stored document keeps its kind, whatever is configured now.
        let kind = loaded.as_ref().map_or_else(|| self.kinds.of(key.collection()), Loaded::kind);
        let last_write = loaded.as_ref().map(Loaded::last_write);
        match (kind, loaded) {
            (Kind::Full, Some(Loaded::Full(full))) => self.put_full(key, put, full, batch),
            (Kind::Full, loaded) => {
                // Garbage collection drops the history of a deleted document, but keeps the timestamp of the delete.
                // The new document carries that timestamp, so that nodes which still have the deleted fields drop them.
                let deleted = match loaded {
                    Some(Loaded::Collected(deleted)) => deleted,
                    Some(Loaded::Full(_) | Loaded::Latest(_)) | None => Lifecycle::default(),
                };
                let stamp = self.timestamp_of_put(key, last_write, ttl, batch)?;
                self.put_new(key, document, Lifecycle { edited: Some(stamp), ttl, ..deleted }, &put.encoding, batch)
            }
            // Where the last write wins, one of two concurrent increments would be lost.
            (Kind::Latest, _) if has_increments(&put.encoding) => Err(FullError::Rule(RuleError::Replaced).into()),
            (Kind::Latest, loaded) => self.put_latest(key, document.to_json().into(), life, asserts, loaded, batch),
        }
    }

    /// Replaces `loaded`, of either kind, by a `latest` document. With `asserts`, the row is written even if its text
    /// is unchanged.
    fn put_latest(
        &mut self,
        key: &Key,
        text: Bytes,
        life @ Lifetime { ttl, .. }: Lifetime,
        asserts: bool,
        loaded: Option<Loaded>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        check_size(&text)?;
        let last_write = loaded.as_ref().map(Loaded::last_write);
        let same_text = matches!(&loaded, Some(Loaded::Latest(Latest { text: Some(old), .. })) if *old == text);
        let is_same_default = matches!(&loaded, Some(Loaded::Latest(old)) if old.is_same_default(&text, ttl));
        if !asserts {
            // A put that changes nothing is not written, so it costs no commit and no traffic.
            if is_same_default {
                return Ok(None);
            }
            if same_text
                && let Some(last) = last_write
                && !self.must_write_for_expiry(key, last, life, batch)
            {
                return Ok(None);
            }
        }
        let stamp = self.timestamp_of_put(key, last_write, ttl, batch)?;
        if let Some(loaded) = &loaded {
            self.drop_history_of(key, loaded, batch);
        }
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
        self.memory.check_write(Content::of(document, encoding, false)?.weight)?;
        let written = lifecycle.edited.unwrap_or_default();
        let lifecycle = Lifecycle { generation: Generation::recreated_after(lifecycle.tombstone), ..lifecycle };
        let text = document.to_json();
        // Building a document in Automerge costs ten times as much as encoding its first change directly. The direct
        // way works unless the document needs merge rules or *format 2*. That encoding is for very large documents, and
        // for lists whose elements merge by a key.
        if encoding.rules.is_empty()
            && !encoding.uses_format_2(document, false)
            && let Some(change) = initial_change::encode(document, self.actor, written).map_err(FullError::Shape)?
        {
            check_size(&change.bytes)?;
            self.save_initial(key, change, lifecycle, text, false, batch);
        } else {
            let mut full = Full::new(self.actor, lifecycle);
            // Automerge has no change for an empty document.
            let encoding = Encoding { recreated_after: lifecycle.generation.recreated_after, ..encoding.clone() };
            let added = full.doc.put_as(document, written, &encoding)?.unwrap_or_default();
            check_changes(&added)?;
            self.save_full(key, full, added, Some(text), true, batch);
        }
        Ok(Some(Since::Start))
    }

    /// Appends a change with the fields that differ to the history of `full`, and compacts that if it is due.
    fn put_full(
        &mut self,
        key: &Key,
        Put { document, patch, encoding, life: life @ Lifetime { ttl, .. } }: Put<'_>,
        mut full: Full,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let content = Content::of(document, &encoding, full.doc.has_format_2)?;
        // A patch may remove a field that no document can have, such as one whose path is too long. Estimating the
        // memory of that patch fails, and the estimate for the whole document is used instead.
        let weigh = |patch| Content::of(patch, &encoding, full.doc.has_format_2).unwrap_or(content).weight;
        self.memory.check_edit(&full.doc, content.weight, patch.map(weigh))?;

        // Neighbours that are up to date lack only what follows the present heads.
        let since = Since::Heads(full.doc.heads());
        let last_write = LastWrite::from(full.lifecycle);
        // A write with `keeps_ttl` does not update the row's timestamp (see below), so the last change may be later
        // than the row shows. The new timestamp must follow that change too.
        self.timestamps.observe(full.doc.last_timestamp(), self.clock.time());
        let stamp = self.timestamp_of_put(key, Some(last_write), ttl, batch)?;

        // A deleted document still has its fields in the history. They are removed first, as of the time of the delete.
        let is_recreated = !full.lifecycle.is_live();
        let mut added = clear_deleted(&mut full)?;
        let generation = full.lifecycle.generation;
        let write_times = move |doc: &FullDoc| compaction::write_times(doc, generation);
        let encoding = Encoding { recreated_after: generation.recreated_after, ..encoding };
        let plain_lists = move |doc: &FullDoc, paths| compaction::plain_lists(doc, generation, paths);
        let own = Encoding { write_times: Some(&write_times), plain_lists: Some(&plain_lists), ..encoding.clone() };
        let written = full.doc.put_as(document, stamp, &own)?;

        let is_same = written.is_none() && full.lifecycle.is_live();
        if is_same && !self.must_write_for_expiry(key, last_write, life, batch) {
            // Loading has taken the document out of the cache, and no save will put it back.
            self.cache.put(key, full.doc);
            return Ok(None);
        }
        let written = written.unwrap_or_default();
        check_changes(&written)?;
        added.extend(written);
        // A write that keeps the time to live leaves the lifecycle alone. Another node may have extended the time to
        // live concurrently. If the lifecycle here got a new timestamp, the old deadline would win over that extension.
        if is_recreated || !life.is_kept {
            full.lifecycle = Lifecycle { edited: Some(stamp), ttl, ..full.lifecycle };
        }
        let text = document.to_json();
        // An asserted patch adds a change to the history even if the text stays the same. Readers get no event for
        // that.
        let visible = !is_same && (encoding.asserted.is_none() || !self.shows_text(key, &text, batch)?);

        let occasion =
            Occasion { content, document_bytes: text.len(), written: added.len(), needs_no_markers: is_recreated };
        // If compaction fails, the history continues as it is.
        let (added, since) = match self.compact(key, &mut full, occasion, batch) {
            Ok(true) => {
                // Compaction has replaced the old changes by a snapshot, and replayed the recent ones on top of it.
                // That may reorder writes that have the same timestamp or go into the same list. So the document is put
                // again, and readers see exactly what the caller wrote.
                if full.doc.changes() > 1 {
                    full.doc.put_as(document, stamp, &Encoding { increments: None, asserted: None, ..encoding })?;
                }
                (self.encode_history(&full.doc), Since::Start)
            }
            Ok(false) | Err(_) => (added, since),
        };
        // 0.0 and -0.0 compare equal, so a put does not replace one by the other, and `text` may differ from the stored
        // value. Given `None`, `save_full` builds the text from the Automerge document.
        let text = if text.contains("-0.0") { None } else { Some(text) };
        self.save_full(key, full, added, text, visible, batch);
        Ok(Some(since))
    }

    /// Deletes the document if it exists, and leaves its history as it is. An expired document is deleted too, because
    /// it would return if somebody raised its time to live.
    fn delete(
        &mut self,
        key: &Key,
        condition: Condition,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let visible = view.is_live();
        if !visible && !view.revision.newest().is_expiry() {
            // It is deleted already.
            return Ok(None);
        }
        if self.forbids_deletes(key, batch)? {
            return if visible { Err(ReplicaError::Immutable(key.collection().to_owned())) } else { Ok(None) };
        }
        if visible && view.revision.is_default() && self.begin_history(key, None, batch)? {
            // The default has become a `full` document, of which neighbours lack the whole history.
            self.delete(key, condition, batch)?;
            return Ok(Some(Since::Start));
        }
        // The delete must be later than every write. A write with `keeps_ttl` does not update the row's timestamp, and
        // may come from a clock that is ahead, so its timestamp is read from the history.
        let last_change =
            if view.revision.ttl().is_some() { self.last_stored_change(key, &view, batch)? } else { None };
        let last_write = view.revision.newest().max(last_change.unwrap_or_default());
        let mut stamp = self.next_timestamp(Some(last_write))?;
        if matches!(condition, Condition::Version(_)) && peat_names::is_queue(key.collection()) {
            // The caller means to delete only the message with this version. But the producer of a message queue reuses
            // ids, and may have written a new message with this id on another node. The delete gets the earliest
            // possible timestamp, so that the new message survives it.
            stamp = last_write.next();
        }
        match view.revision {
            Revision::Full { heads, lifecycle } => {
                // If the document has expired, its history may have been garbage-collected. The row must then drop its
                // heads, or peers would request those changes endlessly.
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

/// Whether the write changes a counter.
fn has_increments(encoding: &Encoding<'_>) -> bool {
    encoding.increments.is_some_and(|increments| increments.values().any(|by| *by != 0))
}

/// Checks that `changes`, compressed as they will be stored, fit into one frame to a peer.
fn check_changes(changes: &[u8]) -> Result<(), ReplicaError> {
    chunk::excess(changes, MAX_CONTENT).map_or(Ok(()), |size| Err(ReplicaError::TooLarge { size }))
}

/// Removes the fields of a deleted document, and returns the change. A delete itself only sets a timestamp in the row.
///
/// The change gets the timestamp of the delete, and not the present time. Another node may have recreated the document
/// since the delete. Its fields are then later than this change, and win over it.
fn clear_deleted(full: &mut Full) -> Result<Vec<u8>, FullError> {
    if full.lifecycle.is_live() {
        return Ok(Vec::new());
    }
    let Some(deleted) = full.lifecycle.tombstone else { return Ok(Vec::new()) };
    Ok(full.doc.put(&Document::default(), deleted)?.unwrap_or_default())
}
