//! Merges a document that a peer sent, from its arrival ([`Replica::merge`]) to the new row.
//!
//! Of two versions of a `latest` document, the later one wins as a whole.
//!
//! A `full` document has an Automerge history and a `Lifecycle`, which holds the timestamps of its last edit and last
//! delete. A merge takes the union of the changes and the later of each timestamp (`join`), so the order in which
//! messages arrive does not matter. A write that keeps the time to live does not move the last edit, but can still win
//! over a delete; see [`super::kept_ttl`].
//!
//! Each compaction of a history starts a new *generation*, and the higher of two generations wins. Changes that only
//! the lower one has are rebased onto it, unless a later delete has removed them; see [`crate::docs::compaction`].
//!
//! A tombstone is *collected* when garbage collection has dropped its history. A *correction* is a change that the
//! merging node adds if the merge gave a value that nobody wrote. For example, one node removes an object while another
//! edits one of its fields, and Automerge keeps only that field.
//!
//! An *expiry* is the tombstone that a node writes when a document's lifetime ends. It is *premature* if the document
//! is not yet due by the clock and the policy of this node.
//!
//! In the result of a merge, `gaps` means that the received changes build on others that are missing here.
//! `sender_behind` means that the sender lacks something that this node has.

use super::expiry::{LastWrite, lifetime};
use super::kept_ttl::{last_change, last_of_encoded, may_hide_later_write};
use super::loaded::{Full, Latest, Loaded};
use super::save::FullRow;
use super::{Changed, Merged, Replica, ReplicaError};
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::full::{Applied, FullDoc};
use crate::docs::initial_change::{self, InitialChange};
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::{HistoryLayout, Revision, RowError, RowView, State};
use crate::docs::weight::StoredWeight;
use crate::docs::{Document, Kind, encrypted, reconcile};
use crate::policies::collection::Policy;
use crate::replica::batch::PendingRows;
use crate::sync::digest::Indexed;
use crate::sync::frame::Payload;
use crate::sync::send_queue::Since;
use automerge::ChangeHash;
use bytes::Bytes;
use std::cmp::Ordering;

/// Largest history, in bytes of changes, for which [`FullDoc::load_and_apply`] is tried. That method is faster than
/// loading and applying separately only for a short history.
const SHORT_HISTORY: u32 = 4 << 10;

/// What a peer sent of a `full` document.
#[derive(Clone, Copy)]
struct Received<'a> {
    lifecycle: Lifecycle,
    /// Changes that may be missing here.
    changes: &'a [Bytes],
}

impl Replica {
    /// Merges what a peer sent of `key`.
    pub(crate) fn merge(
        &mut self,
        key: &Key,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        // Both checks come before any change, so that a document which fails them leaves no trace.
        self.memory.check_payload(&payload, self.format)?;
        check_text(&payload)?;
        self.correct_date(key, batch)?;

        // Each node expires documents by its own clock. So this node first applies its own clock and policy to the
        // payload, which may turn out to have expired.
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let payload = self.expiry.expire_on_arrival(&policy, payload);
        self.observe_timestamps(&payload)?;
        let last = LastWrite::from(&payload);
        if payload.is_live() && self.is_new_and_overdue(key, &policy, last) {
            self.clock.on_overdue_write(last.newest.wall());
        }
        if last.newest.is_expiry() && self.expiry.is_of_unknown_age(last.newest) {
            // The peer runs an earlier release, and has expired the document by a timestamp from a clock that was never
            // set. Such a timestamp does not show the document's age, so the document should stay. If the local row has
            // such a timestamp too, `expire` restarts its lifetime instead of ending it.
            self.expire(key, batch)?;
        }
        if let Payload::Changes { lifecycle, .. } = &payload {
            if lifecycle.is_live() {
                self.collect_if_outdated(key, &policy, batch)?;
            } else if self.ignores_tombstone(key, &policy, *lifecycle) {
                return Ok(Merged::default());
            }
        }

        let merged = if self.expiry.is_premature(&policy, last) {
            self.merge_premature(key, &policy, payload, batch)?
        } else {
            self.merge_payload(key, Some(&policy), payload, batch)?
        };
        if !merged.gaps {
            self.quarantine.release(key, last.newest);
        }
        Ok(merged)
    }

    /// Whether a peer's write is later than the row here, and lives only because this node doubts its own time.
    fn is_new_and_overdue(&self, key: &Key, policy: &Policy, last: LastWrite) -> bool {
        let written = last.newest.wall();
        lifetime(policy, last).is_some_and(|lifetime| written + lifetime <= self.clock.time())
            && self.index.get(key).is_none_or(|ours| ours.written < written)
    }

    /// Whether this node ignores a peer's tombstone. It does if the tombstone is an expiry that is old enough to be
    /// collected, and the document here was written later. The local document was then created again, and the fields
    /// from before the expiry must not merge into it.
    ///
    /// If the peer asks for an acknowledgement of such a tombstone, this node refuses, because it has not stored the
    /// tombstone. A peer of an earlier release accepts no refusal, and would go on waiting, so it gets the
    /// acknowledgement.
    pub(super) fn ignores_tombstone(&self, key: &Key, policy: &Policy, theirs: Lifecycle) -> bool {
        !theirs.is_live()
            && self.expiry.is_outdated(policy, theirs)
            && self.index.get(key).is_some_and(|ours| is_written_after(ours, theirs))
    }

    /// Advances the hybrid logical clock to the peer's newest timestamp. The clock does not follow a timestamp that is
    /// more than `MAX_DRIFT` ahead of the wall clock, and `timestamps_ahead` counts that case. Rejects a document whose
    /// timestamps leave no room for later writes: no put or delete could replace it.
    fn observe_timestamps(&mut self, payload: &Payload) -> Result<(), ReplicaError> {
        let recreated_after = match payload {
            Payload::Changes { lifecycle, .. } => lifecycle.generation.recreated_after,
            Payload::Value { .. } => None,
        };
        let newest = LastWrite::from(payload).newest.max(recreated_after.unwrap_or_default());
        let is_followed = self.timestamps.observe(newest, self.clock.time());
        if !is_followed {
            self.timestamps_ahead += 1;
        }
        if newest > Timestamp::MAX { Err(ReplicaError::TimestampOverflow) } else { Ok(()) }
    }

    /// Merges a premature expiry from a peer. See [`super::expiry`].
    fn merge_premature(
        &mut self,
        key: &Key,
        policy: &Policy,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let row = self.row(key, batch)?;
        let revision = row.as_deref().map(RowView::parse).transpose()?.map(|view| view.revision);
        let expired = LastWrite::from(&payload);
        if !revision
            .is_some_and(|revision| self.expiry.is_overridden_expiry(policy, expired, LastWrite::from(&revision)))
        {
            return self.merge_payload(key, None, payload, batch);
        }
        match payload {
            // Only the tombstone is premature: the edits are merged.
            Payload::Changes { lifecycle, changes } if !changes.is_empty() => {
                let payload = Payload::Changes { lifecycle: Lifecycle { tombstone: None, ..lifecycle }, changes };
                self.merge_payload(key, Some(policy), payload, batch)
            }
            // This node keeps its row, but does not push it back. The peer may be right by its own clock, and the two
            // would then answer each other forever. The next comparison shows the local row to the peer.
            Payload::Changes { .. } | Payload::Value { .. } => Ok(Merged::default()),
        }
    }

    /// Merges a payload as it is. If the local row has a premature expiry, and the payload has the expired write or a
    /// later one, the expiry is undone first. `policy` is the policy of the collection, or `None` if the payload is
    /// itself a premature expiry.
    fn merge_payload(
        &mut self,
        key: &Key,
        policy: Option<&Policy>,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        if let Payload::Changes { lifecycle, changes } = &payload
            && let Some(merged) = self.merge_into_row(key, Received { lifecycle: *lifecycle, changes }, batch)?
        {
            return Ok(merged);
        }
        let loaded = match self.load_to_write(key, batch) {
            // The history is too large to load, but the peer's delete needs no history. Once the row is deleted,
            // `load_to_write` collects the tombstone instead of loading the history.
            Err(ReplicaError::Memory(_)) if self.merge_delete(key, &payload, batch)? => {
                self.load_to_write(key, batch)?
            }
            loaded => loaded?,
        };
        let (loaded, since) = match (loaded, policy) {
            (Some(loaded), Some(policy))
                if self.expiry.is_overridden_expiry(policy, loaded.last_write(), LastWrite::from(&payload)) =>
            {
                self.undo_expiry(key, loaded, batch)?
            }
            (loaded, _) => (loaded, None),
        };
        let merged = self.merge_into(key, loaded, payload, batch)?;
        Ok(Merged { changed: merged.changed.or(since), ..merged })
    }

    /// Merges only the last delete of a payload, which needs no history. Returns whether that deletes the row here.
    fn merge_delete(
        &mut self,
        key: &Key,
        payload: &Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Payload::Changes { lifecycle: theirs, .. } = payload else { return Ok(false) };
        let Some(Revision::Full { lifecycle: ours, .. }) = self.revision(key, batch)? else { return Ok(false) };
        let lifecycle = Lifecycle { tombstone: theirs.tombstone.filter(|deleted| !deleted.is_expiry()), ..ours };
        Ok(!lifecycle.is_live() && self.merge_into_row(key, Received { lifecycle, changes: &[] }, batch)?.is_some())
    }

    /// Undoes a premature local expiry, because a peer still has the document. A `full` document is restored from its
    /// history, and neighbours need that change. Any other document has lost its content here, and counts as absent.
    fn undo_expiry(
        &mut self,
        key: &Key,
        loaded: Loaded,
        batch: &mut PendingRows<'_>,
    ) -> Result<(Option<Loaded>, Changed), ReplicaError> {
        match loaded {
            Loaded::Full(mut full) => {
                let since = Since::Heads(full.doc.heads());
                full.lifecycle.tombstone = None;
                self.save_full(key, full, Vec::new(), None, true, batch);
                Ok((self.load(key, batch)?, Some(since)))
            }
            Loaded::Latest(_) => Ok((None, None)),
            Loaded::Collected(_) => {
                // The history is gone, but peers may still have changes of this node's Automerge actor. A new actor
                // avoids reusing their sequence numbers.
                self.renew_actor();
                Ok((None, None))
            }
        }
    }

    /// Two fast paths for a row of the same generation:
    /// - Timestamps that come without changes are merged without loading the history.
    /// - A short history is loaded and gets the peer's changes in one pass.
    ///
    /// Returns `None` if the caller must load the document and merge it normally.
    fn merge_into_row(
        &mut self,
        key: &Key,
        received: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Option<Merged>, ReplicaError> {
        if !received.changes.is_empty() && self.cache.has(key) {
            return Ok(None);
        }
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let Revision::Full { heads, lifecycle } = &view.revision else { return Ok(None) };
        let may_be_premature = view.revision.newest().is_expiry();
        let is_same_generation = lifecycle.generation == received.lifecycle.generation;
        if view.state == State::Collected || !is_same_generation || may_be_premature {
            return Ok(None);
        }
        if received.changes.is_empty() {
            if self.has_write_after_delete(key, &view, lifecycle.join(received.lifecycle), batch)? {
                return Ok(None);
            }
            return Ok(self.merge_timestamps(key, &view, heads, *lifecycle, received.lifecycle, batch));
        }
        if view.layout.saved > 0 || view.layout.appended > SHORT_HISTORY {
            return Ok(None);
        }
        let Some(saved) = batch.history(key, view.layout.records)? else { return Ok(None) };
        if self.memory.check_fits(StoredWeight::of(&saved).to_load()).is_err() {
            return Ok(None);
        }
        // An error is ignored here, because the caller then loads the document normally and reports the same error.
        let loaded = FullDoc::load_and_apply(&saved, self.actor, received.changes).ok().flatten();
        let merged = loaded.map(|(doc, before, applied)| {
            self.cache.missed();
            let full = Full { doc, lifecycle: *lifecycle, layout: view.layout };
            self.save_merged(key, full, before, received.lifecycle, applied, batch)
        });
        merged.transpose()
    }

    /// Merges timestamps that came without changes. Returns `None` if they restore a deleted document, because its text
    /// must then be rebuilt from the history.
    fn merge_timestamps(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        heads: &[ChangeHash],
        ours: Lifecycle,
        theirs: Lifecycle,
        batch: &mut PendingRows<'_>,
    ) -> Option<Merged> {
        let joined = ours.join(theirs);
        if joined.is_live() && !ours.is_live() {
            return None;
        }
        let is_changed = joined != ours;
        if is_changed {
            let revision = Revision::Full { heads: heads.to_vec(), lifecycle: joined };
            let text = if joined.is_live() { view.text().map(str::to_owned) } else { None };
            let visible = ours.is_live() != joined.is_live();
            self.save_timestamps(key, FullRow { revision, layout: view.layout, text, visible }, batch);
        }
        let changed = is_changed.then(|| Since::Heads(heads.to_vec()));
        Some(Merged { changed, ..Merged::default() })
    }

    /// Merges a payload with the loaded document.
    fn merge_into(
        &mut self,
        key: &Key,
        loaded: Option<Loaded>,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let newest = LastWrite::from(&payload).newest;
        let kind = payload.kind();
        let mut replaces_live = false;
        let loaded = match loaded {
            Some(loaded) if loaded.kind() == kind => Some(loaded),
            Some(loaded) if beats_other_kind(&loaded, newest, kind) => {
                self.put_back(key, loaded);
                return Ok(Merged { sender_behind: true, ..Merged::default() });
            }
            Some(loaded) => {
                replaces_live = loaded.is_live();
                self.drop_history_of(key, &loaded, batch);
                // Peers may still have the dropped history, so this node must not reuse its actor's sequence numbers.
                self.renew_actor();
                None
            }
            None => None,
        };
        match payload {
            Payload::Changes { lifecycle, changes } => {
                let received = Received { lifecycle, changes: &changes };
                match loaded {
                    Some(Loaded::Full(ours)) => match lifecycle.generation.cmp(&ours.lifecycle.generation) {
                        Ordering::Equal => self.merge_same_generation(key, ours, received, batch),
                        Ordering::Less => self.merge_older_generation(key, ours, received, batch),
                        Ordering::Greater => self.merge_newer_generation(key, ours, received, batch),
                    },
                    Some(Loaded::Collected(deleted)) => self.merge_into_collected(key, deleted, received, batch),
                    Some(Loaded::Latest(_)) | None => self.create(key, replaces_live, received, batch),
                }
            }
            Payload::Value { timestamp, writer, ttl, text } => {
                Ok(self.merge_latest(key, loaded, Latest { timestamp, writer, ttl, text }, batch))
            }
        }
    }

    fn merge_same_generation(
        &mut self,
        key: &Key,
        mut ours: Full,
        received: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let before = ours.doc.heads();
        let applied = ours.doc.apply(received.changes)?;
        if applied.gaps && applied.added.is_empty() {
            // No change could be applied, so the timestamps of the peer are not merged either. They would make the
            // older content here look newly written.
            self.cache.put(key, ours.doc);
            return Ok(Merged { gaps: true, ..Merged::default() });
        }
        self.save_merged(key, ours, before, received.lifecycle, applied, batch)
    }

    /// Finishes a merge after the peer's changes were applied to `full`: adds any corrections, and saves the document
    /// if anything is new. `before` has the heads from before the merge.
    fn save_merged(
        &mut self,
        key: &Key,
        mut full: Full,
        before: Vec<ChangeHash>,
        theirs: Lifecycle,
        mut applied: Applied,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        // Many small changes can together exceed the memory budget. On an error the merged document is dropped, and the
        // stored one stays as it was.
        self.memory.check_fits(full.doc.weight().to_edit())?;
        let rules = self.correction_rules(key, batch)?;
        let ours = full.lifecycle;
        let joined = ours.join(theirs);
        full.lifecycle = self.undo_earlier_delete(key, joined, || last_change(&full.doc, ours.generation), batch)?;
        let is_restored = full.lifecycle != joined;
        let new_heads: Vec<ChangeHash> = full.doc.heads().into_iter().filter(|head| !before.contains(head)).collect();
        // An earlier head remains if the changes of the peer do not build on it.
        let is_concurrent = new_heads.len() < full.doc.heads().len();
        let mut corrected = reconcile::within_generation(&mut full.doc, ours.generation, &mut applied, rules.as_ref())?;
        // One node may have expired the document and then created it again, which removes the old fields. If the
        // document stayed live on the other node all the time, those fields are still valid, so the merge restores
        // them.
        let is_recreated = full.lifecycle.is_live() && full.lifecycle.tombstone.is_some_and(Timestamp::is_expiry);
        if is_recreated && rules.is_some() && !new_heads.is_empty() {
            let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
            // The timestamps in `ours` show whether the document stayed live here. But a long history arrives in
            // several frames, and merging an earlier frame may have replaced those timestamps by the peer's. In that
            // case `ours` is no evidence.
            let has_own_timestamps = ours.edited != theirs.edited || ours.tombstone < theirs.tombstone;
            let evidence = has_own_timestamps.then_some(ours);
            let outlives = |expired| evidence.is_some_and(|ours| self.expiry.outlives(&policy, ours, expired));
            if reconcile::undo_lost_expiries(&mut full.doc, [&before, &new_heads], outlives, &mut applied)? {
                corrected = Some(new_heads);
            }
        }
        let Applied { added, document, gaps, is_rebased, .. } = applied;
        // Only concurrent or rebased changes can make the history too large. Otherwise the peer has the same history,
        // and limits its size itself.
        if (is_concurrent || is_rebased) && !added.is_empty() && self.compact_if_too_heavy(key, &mut full, batch)? {
            let saved = self.encode_history(&full.doc);
            self.save_full(key, full, saved, None, true, batch);
            return Ok(Merged { changed: Some(Since::Start), gaps, sender_behind: true, corrected: None });
        }
        let has_new_heads = full.doc.heads() != before;
        let is_changed = has_new_heads || full.lifecycle != ours;
        if is_changed {
            let is_live = full.lifecycle.is_live();
            let text = document.map(|document| document.to_json());
            // An unchanged text causes no change event. Otherwise an application that answers each event with a patch
            // would loop forever. A concurrent write does cause an event, because it may have left a conflict.
            let is_repeated = match &text {
                Some(text) if !is_concurrent => self.shows_text(key, text, batch)?,
                Some(_) | None => false,
            };
            let visible = ours.is_live() != is_live || (is_live && has_new_heads && !is_repeated);
            self.save_full(key, full, added, text, visible, batch);
        } else {
            self.cache.put(key, full.doc);
        }
        Ok(Merged {
            changed: is_changed.then_some(Since::Heads(before)),
            gaps,
            sender_behind: false,
            // The sender of a delete may have garbage-collected the history, so a restored document is sent whole.
            corrected: if is_restored { Some(Since::Start) } else { corrected.map(Since::Heads) },
        })
    }

    /// Rebases the changes of an older generation onto the local history.
    ///
    /// The older history stays cached for a while, because more of its changes may follow. A long history arrives in
    /// several frames. Also, a collection may replicate only from the peer to this node. That peer never receives the
    /// newer generation, so it goes on editing the older one.
    fn merge_older_generation(
        &mut self,
        key: &Key,
        mut ours: Full,
        received: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let Received { lifecycle, changes } = received;
        let joined = ours.lifecycle.join(lifecycle);
        let before = ours.doc.heads();
        let mut applied = Applied::default();
        let mut gaps = false;
        let last_received = last_of_encoded(changes.iter().map(Bytes::as_ref));
        if survives(lifecycle, joined) || may_hide_later_write(lifecycle, joined) || beats_delete(last_received, joined)
        {
            let older = (key.clone(), lifecycle.generation);
            let rules = self.correction_rules(key, batch)?;
            let mut theirs = self.older.take(&older).unwrap_or_else(|| FullDoc::new(self.actor));
            // Several peers may send branches of the older history.
            let mut received = theirs.apply(changes)?;
            reconcile::within_generation(&mut theirs, lifecycle.generation, &mut received, rules.as_ref())?;
            gaps = received.gaps;
            if history_survives(&theirs, lifecycle, joined) {
                applied = reconcile::across_generations(
                    &theirs,
                    lifecycle.generation,
                    &mut ours.doc,
                    joined.generation,
                    rules.as_ref(),
                )?;
            }
            self.older.put(&older, theirs);
        }
        if gaps && applied.added.is_empty() {
            self.put_back(key, Loaded::Full(ours));
            return Ok(Merged { gaps, sender_behind: true, ..Merged::default() });
        }
        let merged = self.save_merged(key, ours, before, joined, applied, batch)?;
        Ok(Merged { gaps, sender_behind: true, ..merged })
    }

    /// Switches to a newer generation of a peer, and rebases the local changes onto it.
    fn merge_newer_generation(
        &mut self,
        key: &Key,
        ours: Full,
        received: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let Received { lifecycle, changes } = received;
        let joined = ours.lifecycle.join(lifecycle);
        if !lifecycle.is_live() && changes.is_empty() {
            return self.merge_newer_timestamps(key, ours, joined, batch);
        }
        let mut doc = FullDoc::new(self.actor);
        if doc.apply(changes)?.gaps || is_incomplete(&doc, lifecycle) {
            self.put_back(key, Loaded::Full(ours));
            return Ok(Merged { gaps: true, ..Merged::default() });
        }
        let rules = self.correction_rules(key, batch)?;
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let outlives = |expired| self.expiry.outlives(&policy, ours.lifecycle, expired);
        // The peer may have expired the document while it stayed live here. The local fields must then be carried over.
        let has_outlived_expiry = rules.is_some() && joined.tombstone.is_some_and(outlives);
        let mut carry_over = || {
            reconcile::across_generations(
                &ours.doc,
                ours.lifecycle.generation,
                &mut doc,
                joined.generation,
                rules.as_ref(),
            )
        };
        let is_carried_over = history_survives(&ours.doc, ours.lifecycle, joined) || has_outlived_expiry;
        let mut sender_behind = is_carried_over && !carry_over()?.added.is_empty();
        if has_outlived_expiry {
            let lower = (&ours.doc, ours.lifecycle.generation);
            sender_behind |= reconcile::undo_compacted_expiries(lower, (&mut doc, joined.generation), outlives)?;
        }
        let corrected = self.undo_earlier_delete(key, joined, || last_change(&doc, joined.generation), batch)?;
        sender_behind |= corrected != joined;
        let before = ours.lifecycle.is_live().then(|| ours.doc.document());
        let visible = before != corrected.is_live().then(|| doc.document());
        let mut full = Full { doc, lifecycle: corrected, layout: ours.layout };
        if sender_behind {
            self.compact_if_too_heavy(key, &mut full, batch)?;
        }
        self.drop_history(key, &ours, false, batch);
        full.layout = HistoryLayout::default();
        // An empty document has no change, so nothing is stored of its history.
        let added = if full.doc.changes() > 0 { self.encode_history(&full.doc) } else { Vec::new() };
        self.save_full(key, full, added, None, visible, batch);
        Ok(Merged { changed: Some(Since::Start), sender_behind, ..Merged::default() })
    }

    /// Merges the timestamps of a newer generation that is deleted and came without its history.
    fn merge_newer_timestamps(
        &mut self,
        key: &Key,
        mut ours: Full,
        joined: Lifecycle,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let before = ours.lifecycle;
        let heads = ours.doc.heads();
        let corrected = self.undo_earlier_delete(key, joined, || last_change(&ours.doc, before.generation), batch)?;
        let merged = Merged { sender_behind: corrected.is_live(), ..Merged::default() };
        // The row keeps its generation, because it still has the history of that generation.
        ours.lifecycle = Lifecycle { generation: before.generation, ..corrected };
        if ours.lifecycle == before {
            self.put_back(key, Loaded::Full(ours));
            return Ok(merged);
        }
        let visible = ours.lifecycle.is_live() != before.is_live();
        self.save_full(key, ours, Vec::new(), None, visible, batch);
        Ok(Merged { changed: Some(Since::Heads(heads)), ..merged })
    }

    /// Merges with a collected tombstone. An edit that is later than the delete restores the document with the peer's
    /// history. A later delete is replicated like any other.
    fn merge_into_collected(
        &mut self,
        key: &Key,
        deleted: Lifecycle,
        received: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let theirs = received.lifecycle;
        let joined = deleted.join(theirs);
        let last_received = || last_of_encoded(received.changes.iter().map(Bytes::as_ref));
        let corrected = self.undo_earlier_delete(key, joined, last_received, batch)?;
        if corrected.is_live() || joined.tombstone > deleted.tombstone {
            // The local history is gone, so a new actor avoids reusing sequence numbers that peers may still have.
            self.renew_actor();
            let lifecycle = Lifecycle { generation: theirs.generation, ..corrected };
            let merged = self.create(key, false, Received { lifecycle, ..received }, batch)?;
            let is_restored = corrected != joined && !merged.gaps;
            return Ok(Merged { corrected: is_restored.then_some(Since::Start), ..merged });
        }
        let sender_behind = theirs.is_live() || theirs.tombstone < deleted.tombstone;
        Ok(Merged { sender_behind, ..Merged::default() })
    }

    /// Creates a document that a peer sent. `replaces_live` says whether readers saw a document of another kind until
    /// now.
    fn create(
        &mut self,
        key: &Key,
        replaces_live: bool,
        Received { lifecycle, changes }: Received<'_>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Merged, ReplicaError> {
        let merged = Merged { changed: Some(Since::Start), ..Merged::default() };
        if let [change] = changes
            && let Some((hash, document)) = initial_change::decode(change)
        {
            let change = InitialChange { hash, bytes: change.to_vec() };
            self.save_initial(key, change, lifecycle, document.to_json(), replaces_live, batch);
            return Ok(merged);
        }
        let mut full = Full::new(self.actor, lifecycle);
        let Applied { added, document, gaps, .. } = full.doc.apply(changes)?;
        if gaps || is_incomplete(&full.doc, lifecycle) {
            // Readers must never see half a document, so nothing is stored. `gaps` makes the caller request all of it.
            return Ok(Merged { changed: None, gaps: true, ..merged });
        }
        let text = document.map(|document| document.to_json());
        self.save_full(key, full, added, text, replaces_live || lifecycle.is_live(), batch);
        Ok(merged)
    }

    fn merge_latest(
        &mut self,
        key: &Key,
        loaded: Option<Loaded>,
        theirs: Latest,
        batch: &mut PendingRows<'_>,
    ) -> Merged {
        let ours = match &loaded {
            Some(Loaded::Latest(ours)) => Some(ours),
            Some(Loaded::Full(_) | Loaded::Collected(_)) | None => None,
        };
        if self.has_settings(key)
            && let Some(joined) = self.join_settings(key, ours, &theirs)
        {
            self.save_latest(key, joined, true, batch);
            return Merged { changed: Some(Since::Start), corrected: Some(Since::Start), ..Merged::default() };
        }
        let ours = ours.map(Latest::order);
        if ours >= Some(theirs.order()) {
            return Merged { sender_behind: ours > Some(theirs.order()), ..Merged::default() };
        }
        let visible = match &loaded {
            // A put that only extends the lifetime leaves the text as it is, and readers get no event.
            Some(Loaded::Latest(ours)) => ours.text != theirs.text,
            Some(loaded @ (Loaded::Full(_) | Loaded::Collected(_))) => theirs.text.is_some() || loaded.is_live(),
            None => theirs.text.is_some(),
        };
        self.save_latest(key, theirs, visible, batch);
        Merged { changed: Some(Since::Start), ..Merged::default() }
    }

    /// Whether `revision` is a premature expiry that `other` overrides, because `other` has the expired write or a
    /// later one.
    pub(crate) fn is_overridden_expiry(
        &mut self,
        key: &Key,
        revision: &Revision,
        other: &Revision,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        // A shortcut: most rows are no expiry.
        if !revision.newest().is_expiry() {
            return Ok(false);
        }
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        Ok(self.expiry.is_overridden_expiry(&policy, revision.into(), other.into()))
    }

    /// Whether this node needs nothing more of a peer's older generation, which has the lifecycle `theirs` and these
    /// `heads`. That holds if the changes up to `heads` were rebased here, or if a later delete has removed them.
    pub(crate) fn has_merged_older(&self, key: &Key, ours: Lifecycle, theirs: Lifecycle, heads: &[ChangeHash]) -> bool {
        let is_deleted = !survives(theirs, ours) && !may_hide_later_write(theirs, ours);
        is_deleted || self.older.knows(key, theirs.generation, heads)
    }

    /// Whether an older generation of `key` is cached, so that [`Replica::has_merged_older`] can tell exactly.
    pub(crate) fn has_older(&self, key: &Key) -> bool {
        self.index.version(key).is_some() && self.older.has_some(key)
    }
}

/// Whether `ours` stays against a peer's row of another `kind`, whose last write is `newest`. The two cannot be merged,
/// so the newer row wins as a whole, and at equal timestamps the `full` one.
fn beats_other_kind(ours: &Loaded, newest: Timestamp, kind: Kind) -> bool {
    (ours.last_write().newest.without_expiry(), ours.kind()) > (newest.without_expiry(), kind)
}

/// Checks that readers and the next start can read the text: a canonical document, or ciphertext.
fn check_text(payload: &Payload) -> Result<(), RowError> {
    let Payload::Value { text: Some(text), .. } = payload else { return Ok(()) };
    if std::str::from_utf8(text).is_ok_and(is_readable) { Ok(()) } else { Err(RowError::Field("text")) }
}

fn is_readable(text: &str) -> bool {
    // A leading space marks the text of an encrypted row, so no other text may begin with one.
    encrypted::envelope(text).is_some() || (!text.starts_with(' ') && Document::parse(text).is_ok())
}

/// Whether `doc` lacks the snapshot with which its generation begins. A deleted document may have no content at all.
fn is_incomplete(doc: &FullDoc, lifecycle: Lifecycle) -> bool {
    lifecycle.is_live() && lifecycle.generation.snapshot().is_some_and(|snapshot| !doc.knows(&[snapshot]))
}

/// Whether a document was edited after every known delete, so that its changes must be kept.
fn survives(lifecycle: Lifecycle, joined: Lifecycle) -> bool {
    lifecycle.edited > joined.tombstone
}

/// Like `survives`, but also checks the last change in `doc`, because a write that keeps the time to live does not
/// update `lifecycle.edited`.
fn history_survives(doc: &FullDoc, lifecycle: Lifecycle, joined: Lifecycle) -> bool {
    survives(lifecycle, joined) || beats_delete(last_change(doc, lifecycle.generation), joined)
}

/// Whether a change with the timestamp `written` is later than the last delete. Returns false if that delete is an
/// expiry, because a later change alone does not undo one.
fn beats_delete(written: Option<Timestamp>, joined: Lifecycle) -> bool {
    joined.tombstone.is_some_and(|deleted| !deleted.is_expiry() && written > Some(deleted))
}

/// Whether the local row `ours` is no tombstone, and was written after the newest timestamp of `theirs`.
fn is_written_after(ours: Indexed, theirs: Lifecycle) -> bool {
    !ours.is_tombstone && ours.written > theirs.newest().wall()
}
