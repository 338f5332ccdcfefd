//! Expires documents, and garbage-collects tombstones.
//!
//! A tombstone costs its history, and bytes in every comparison with a peer, for as long as it is replicated: for a time
//! that the policy of its collection sets. Then it is *collected*: the index forgets it, its history is dropped, and
//! only a short row stays in the store, with its key in the [set of deletes](crate::sync::digest::Deletes). A node that
//! still has the document, however long it was offline, learns of the delete when it shows the document to a node with
//! that row. So nothing comes back; and since the row rejects only edits from before the delete, no edit is lost that
//! the delete has not seen. That holds at any age, so a node whose disk runs short collects early.
//!
//! A node that joins later gets those rows too, except for [plain expiries](Timestamp::is_plain_expiry).

use super::expiry::{LastWrite, RETRY_AFTER, lifetime};
use super::loaded::Latest;
use super::save::FullRow;
use super::{Changed, Replica, ReplicaError};
use crate::base::ids::Key;
use crate::base::timestamp::{Timestamp, is_later};
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{self, Revision, RowView, State, Version};
use crate::event::{History, Write};
use crate::policies::collection::Policy;
use crate::replica::batch::PendingRows;
use crate::sync::digest::Indexed;
use crate::sync::frame::Payload;
use std::time::Duration;

/// Most documents with a time to live that expire in one batch.
const MAX_EXPIRED: usize = 256;

impl Replica {
    /// Expires the document of `key`, or collects its tombstone, if that is due.
    pub(crate) fn expire(&mut self, key: &Key, batch: &mut PendingRows<'_>) -> Result<(), ReplicaError> {
        self.correct_date(key, batch)?;
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let Some(row) = batch.read(key)? else { return Ok(()) };
        let view = RowView::parse(&row)?;
        let newest = view.revision.newest();
        // Where deletes are forbidden, the time to live stays until it is due, so that the setting can be undone.
        let in_force = lifetime(&policy, (&view.revision).into());
        let lifetime = in_force.or_else(|| view.revision.ttl().map(Ttl::duration));
        let lifetime = if view.is_live() { lifetime } else { None };
        let Some(lifetime) = lifetime else {
            if view.state == State::Deleted && self.expiry.is_tombstone_due(&policy, newest) {
                self.collect(key, &view, batch);
            }
            return Ok(());
        };
        if !self.expiry.is_due(newest, lifetime) {
            if let Some(deadline) = view.revision.deadline(true) {
                // Its deadline may have come by time that is not confirmed.
                let left = (newest.wall() + lifetime).saturating_sub(self.expiry.reached_since(newest));
                self.expiry.deadlines.postpone(deadline, self.expiry.now + left, self.expiry.now);
            }
            return Ok(());
        }
        if in_force.is_none() {
            self.cancel_expiry(key, &view, batch);
            return Ok(());
        }
        if self.expiry.is_of_unknown_age(newest) {
            return self.begin_lifetime(key, &view, lifetime, batch);
        }
        match view.revision {
            Revision::Latest { timestamp, writer, ttl } => {
                self.save_latest(key, Latest { timestamp: timestamp.expired(), writer, ttl, text: None }, true, batch);
            }
            Revision::Full { heads, lifecycle } => {
                let lifecycle = Lifecycle { tombstone: lifecycle.edited.map(Timestamp::expired), ..lifecycle };
                let revision = Revision::Full { heads, lifecycle };
                self.save_timestamps(key, FullRow { revision, layout: view.layout, text: None, visible: true }, batch);
            }
        }
        Ok(())
    }

    /// Whether a document with this last write would expire on its arrival.
    pub(crate) fn is_due_on_arrival(&mut self, key: &Key, last: impl Into<LastWrite>, batch: &PendingRows<'_>) -> bool {
        let last @ LastWrite { newest, .. } = last.into();
        let Ok(policy) = self.expiry.policy(key.collection(), &self.index, batch) else { return false };
        !newest.is_expiry() && lifetime(&policy, last).is_some_and(|lifetime| self.expiry.is_due(newest, lifetime))
    }

    /// Expires and collects the `full` document of `key` now if it is [outdated](super::expiry::Expiry::is_outdated).
    pub(super) fn collect_if_outdated(
        &mut self,
        key: &Key,
        policy: &Policy,
        batch: &mut PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        if !self.index.get(key).is_some_and(|row| may_be_outdated(row, policy)) {
            return Ok(());
        }
        let Some(Revision::Full { lifecycle, .. }) = self.revision(key, batch)? else { return Ok(()) };
        if self.expiry.is_outdated(policy, lifecycle) {
            self.expire(key, batch)?;
            self.collect_early(key, batch)?;
        }
        Ok(())
    }

    /// Expires documents whose writers set a time to live, up to a limit for each batch.
    pub(crate) fn expire_due(&mut self, batch: &mut PendingRows<'_>) {
        if self.expiry.expired >= MAX_EXPIRED || self.ledger.has_failed() {
            return;
        }
        let now = self.expiry.now;
        for (deadline, key) in self.expiry.deadlines.take_due(now, MAX_EXPIRED - self.expiry.expired) {
            self.expiry.expired += 1;
            if self.expire(&key, batch).is_err() {
                self.expiry.deadlines.postpone(deadline, now + RETRY_AFTER, now);
            }
        }
    }

    /// Lets the next batch expire documents up to the limit again.
    pub(crate) const fn reset_expiry_limit(&mut self) {
        self.expiry.expired = 0;
    }

    /// The uptime at which [`Replica::expire_due`] has something to do.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        let after = self.expiry.deadlines.next()?.saturating_sub(self.expiry.now);
        Some(self.uptime.saturating_add(after))
    }

    /// Collects the tombstone of `key` whatever its age. Returns its version, if there was one.
    pub(crate) fn collect_early(
        &mut self,
        key: &Key,
        batch: &mut PendingRows<'_>,
    ) -> Result<Option<Version>, ReplicaError> {
        let Some(row) = batch.read(key)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        Ok((view.state == State::Deleted).then(|| {
            self.collect(key, &view, batch);
            view.version
        }))
    }

    /// Whether a peer with the same time would keep the tombstone of `key` that is collected here.
    pub(crate) fn is_collected_early(&mut self, key: &Key, batch: &PendingRows<'_>) -> bool {
        let Ok(Some(revision)) = self.stored_revision(key, batch) else { return false };
        !self.is_half_over(key, revision.newest(), batch).unwrap_or(true)
    }

    /// Whether a tombstone with this timestamp has had half of its lifetime.
    pub(super) fn is_half_over(
        &mut self,
        key: &Key,
        deleted: Timestamp,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        Ok(self.expiry.reached_since(deleted)
            >= deleted.wall() + policy.tombstone_lifetime(self.expiry.tombstone_ttl) / 2)
    }

    /// Collects a tombstone that a peer has collected in this version. Not long before its time, or a peer with a wrong
    /// clock would decide for all, unless the peer knows that it `is_early`.
    pub(crate) fn collect_with_peer(
        &mut self,
        key: &Key,
        version: Version,
        is_early: bool,
        batch: &mut PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        // A shortcut: most tombstones that peers name are not here.
        if self.index.version(key) != Some(version) {
            return Ok(());
        }
        let Some(row) = batch.read(key)? else { return Ok(()) };
        let view = RowView::parse(&row)?;
        // One that is dated ahead would keep the two nodes different until that date.
        let is_ahead = is_later(view.revision.newest().wall(), self.expiry.now);
        if view.state == State::Deleted
            && (is_early || is_ahead || self.is_half_over(key, view.revision.newest(), batch)?)
        {
            self.collect(key, &view, batch);
        }
        Ok(())
    }

    /// Merges a tombstone that a peer has collected. Unless the index has the document, it is collected here at once.
    /// Returns which changes neighbours lack.
    pub(crate) fn merge_collected(
        &mut self,
        key: &Key,
        payload: Payload,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let was_indexed = self.index.version(key).is_some();
        let changed = self.merge(key, payload, batch)?.changed;
        if let Some(row) = (!was_indexed && changed.is_some()).then(|| batch.read(key)).transpose()?.flatten() {
            let view = RowView::parse(&row)?;
            if view.state == State::Deleted {
                self.collect(key, &view, batch);
            }
        }
        Ok(changed)
    }

    fn collect(&mut self, key: &Key, view: &RowView<'_>, batch: &mut PendingRows<'_>) {
        self.cache.take(key);
        self.remove_from_index(key);
        replace_without_history(key, view, row::encode_collected(&view.revision), batch);
    }

    /// Removes a row that this node holds no longer, with its history. Returns whether there was one.
    pub(crate) fn drop_row(&mut self, key: &Key, batch: &mut PendingRows<'_>) -> Result<bool, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(false) };
        replace_without_history(key, &RowView::parse(&row)?, Vec::new(), batch);
        self.uncache(key);
        self.remove_row(key);
        Ok(true)
    }
}

/// Whether `row` is deleted or has a lifetime. The index knows that, so all other rows need no read of the store.
fn may_be_outdated(row: Indexed, policy: &Policy) -> bool {
    row.is_tombstone || row.deadline.is_some() || policy.document_lifetime().is_some()
}

/// Writes `row` in place of `before`, and removes the history of that.
fn replace_without_history(key: &Key, before: &RowView<'_>, row: Vec<u8>, batch: &mut PendingRows<'_>) {
    let pending = batch.outputs.writes.remove(key);
    let visible = !row.is_empty() && pending.as_ref().is_some_and(|write| write.visible);
    let count = match pending.and_then(|write| write.history) {
        Some(History::Replace { records, .. }) => records,
        Some(History::Append { .. }) | None => before.layout.records,
    };
    let history = (count > 0).then_some(History::Replace { saved: Vec::new(), records: count });
    batch.outputs.writes.insert(key.clone(), Write { row, history, visible, is_local: false, place: 0 });
}
