//! Decides between a delete and a write that has kept the time to live.
//!
//! Such a write must not undo a concurrent extension, so it leaves the [`Lifecycle`] alone, and only its change shows
//! when it was made. A node that merges it with an earlier delete corrects the lifecycle: the last edit moves to just
//! after the delete, and the time to live is the rest from there. Every release merges that like any other lifecycle.
//! It beats no delete or extension that is later than this delete.

use super::expiry::lifetime;
use super::{Replica, ReplicaError};
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::docs::full::FullDoc;
use crate::docs::generation::Generation;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, RowView, State};
use crate::docs::weight::StoredWeight;
use crate::docs::{chunk, compaction};
use crate::replica::batch::PendingRows;

impl Replica {
    /// The `joined` lifecycle, corrected if its delete is earlier than the `last_change` of the document.
    pub(super) fn undo_earlier_delete(
        &mut self,
        key: &Key,
        joined: Lifecycle,
        last_change: impl FnOnce() -> Option<Timestamp>,
        batch: &PendingRows<'_>,
    ) -> Result<Lifecycle, ReplicaError> {
        if !self.corrects_merges || joined.deleted().is_none() {
            return Ok(joined);
        }
        let Some(restored) = last_change().and_then(|written| restored(joined, written)) else { return Ok(joined) };
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let has_expired =
            lifetime(&policy, restored.into()).is_some_and(|lifetime| self.expiry.is_due(restored.newest(), lifetime));
        Ok(if has_expired { joined } else { restored })
    }

    /// Whether the row has a change that is later than the delete in the `joined` lifecycle.
    pub(super) fn has_write_after_delete(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        joined: Lifecycle,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        if !self.corrects_merges || !view.is_live() {
            return Ok(false);
        }
        let Some(deleted) = joined.deleted() else { return Ok(false) };
        // Most deletes read no history. Without a time to live, a row has such a change only if a concurrent write has
        // cancelled the expiry. Then the peer corrects the row when it gets the change, unless it collects it first.
        if view.revision.ttl().is_none() && !self.is_half_over(key, deleted, batch)? {
            return Ok(false);
        }
        Ok(self.last_stored_change(key, view, batch)? > Some(deleted))
    }

    /// [`last_change`] of a row. None if its history is damaged or too large, because a delete must work without it.
    pub(super) fn last_stored_change(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        batch: &PendingRows<'_>,
    ) -> Result<Option<Timestamp>, ReplicaError> {
        let Revision::Full { lifecycle, .. } = view.revision else { return Ok(None) };
        if view.state == State::Collected {
            return Ok(None);
        }
        let Some(saved) = batch.history(key, view.layout.records)? else { return Ok(None) };
        if lifecycle.generation.compaction.is_none()
            && let Some(changes) = chunk::changes(&saved)
        {
            return Ok(last_of_encoded(changes.into_iter().map(|range| &saved[range])));
        }
        let weight = StoredWeight::of(&saved);
        if self.memory.check_fits(weight.to_load()).is_err() {
            return Ok(None);
        }
        let doc = FullDoc::load_weighed(&saved, weight, self.actor).ok();
        Ok(doc.and_then(|doc| last_change(&doc, lifecycle.generation)))
    }
}

/// Whether `theirs` may stand for a write after the delete in `ours`, although its timestamps do not show one.
pub(super) fn may_hide_later_write(theirs: Lifecycle, ours: Lifecycle) -> bool {
    theirs.is_live() && theirs.ttl.is_some() && ours.tombstone.is_some_and(|deleted| !deleted.is_expiry())
}

/// The timestamp of the latest write in a history.
pub(super) fn last_change(doc: &FullDoc, generation: Generation) -> Option<Timestamp> {
    let mut timestamps = doc.timestamps().ok()?;
    if generation.compaction.is_some() {
        // The snapshot may have replaced that change.
        timestamps.extend(compaction::write_times(doc, generation).into_values());
    }
    latest(timestamps)
}

/// The same of encoded changes, without the writes that a snapshot has replaced.
pub(super) fn last_of_encoded<'a>(changes: impl Iterator<Item = &'a [u8]>) -> Option<Timestamp> {
    latest(changes.filter_map(chunk::timestamp))
}

/// A faulty peer's change with too high a timestamp does not count, because no delete could be later.
fn latest(timestamps: impl IntoIterator<Item = Timestamp>) -> Option<Timestamp> {
    timestamps.into_iter().filter(|timestamp| *timestamp < Timestamp::MAX.without_expiry()).max()
}

/// The live lifecycle that expires in the same second as `joined`. None unless the document was `written` after its
/// delete, and had time left then.
fn restored(joined: Lifecycle, written: Timestamp) -> Option<Lifecycle> {
    let deleted = joined.deleted().filter(|deleted| deleted.next() <= written)?;
    // The delete may hide a version with any lifetime, so the expiry is no plain one.
    let edited = deleted.next().shortening_life().min(written.without_expiry());
    let ttl = match joined.ttl {
        None | Some(Ttl::LONGEST) => joined.ttl,
        Some(ttl) => {
            let deadline = joined.edited?.wall() + ttl.duration();
            Some(Ttl::from_secs(deadline.as_secs().checked_sub(edited.wall().as_secs())?)?)
        }
    };
    Some(Lifecycle { edited: Some(edited), ttl, ..joined })
}
