//! The pause of a connection while one of its two disks is full.
//!
//! The full node is sent only deletes, without their histories, and settings. Nothing is queued for later: once it has
//! space again, a comparison finds what it lacks. Its own documents go on flowing.

use super::Neighbour;
use crate::batch::PendingRows;
use crate::docs::row::Revision;
use crate::event::StorageFault;
use crate::ids::{Key, is_essential};
use crate::local::Local;
use crate::sync::frame::Payload;
use crate::sync::send_queue::Since;

/// Each comparison during a pause finds the same missing documents, so their interval doubles up to this many times.
const MAX_DOUBLINGS: u32 = 6;

/// What a full neighbour is sent of a document.
pub(super) enum Share {
    /// All that is pending.
    All,
    /// Only the timestamps of the tombstone with these heads. No receipt follows, because its history is missing.
    Timestamps(Since),
    Nothing,
}

/// What this node stores of a payload. Frames may be under way when its disk fills, and earlier releases do not pause.
pub(super) fn admit(local: &Local, key: &Key, payload: Payload) -> Option<Payload> {
    match payload {
        payload if !local.is_full || is_essential(key.collection()) => Some(payload),
        payload if payload.is_live() => None,
        Payload::Changes { lifecycle, .. } => Some(Payload::Changes { lifecycle, changes: Vec::new() }),
        value @ Payload::Value { .. } => Some(value),
    }
}

impl Neighbour {
    fn is_full(&self) -> bool {
        self.disk_fault() == Some(StorageFault::DiskFull)
    }

    fn is_paused(&self, local: &Local) -> bool {
        self.is_full() || local.disk_state() == Some(StorageFault::DiskFull)
    }

    /// What the neighbour is sent of the changes of `key` after `since`.
    pub(super) fn share(&mut self, local: &Local, key: &Key, since: &Since, batch: &PendingRows<'_>) -> Share {
        if !self.is_full() || is_essential(key.collection()) {
            return Share::All;
        }
        let share = match local.replica.deletes.has(key).then(|| local.replica.revision(key, batch)) {
            Some(Ok(Some(Revision::Full { heads, .. }))) => match Since::Heads(heads) {
                timestamps if timestamps == *since => return Share::All,
                timestamps => Share::Timestamps(timestamps),
            },
            Some(Ok(Some(Revision::Latest { .. }) | None)) => return Share::All,
            Some(Err(_)) | None => Share::Nothing,
        };
        self.was_equal = false;
        share
    }

    pub(super) fn count_paused_comparison(&mut self, local: &Local) {
        self.paused_comparisons = if self.is_paused(local) { self.paused_comparisons.saturating_add(1) } else { 0 };
    }

    /// How many times longer than usual the interval of comparisons is.
    pub(super) fn pause_factor(&self) -> u32 {
        1 << self.paused_comparisons.min(MAX_DOUBLINGS)
    }

    /// The peer does not name the documents that it skips, so only equal roots show that none is missing here.
    pub(crate) const fn on_local_disk_change(&mut self) {
        self.may_lack_documents = true;
    }

    /// Compares at once if a pause has ended.
    pub(crate) fn resume_unless_full(&mut self, local: &Local) {
        if !self.is_paused(local) && std::mem::take(&mut self.paused_comparisons) > 0 {
            self.next_root = local.uptime;
            self.compare_again();
        }
    }
}
