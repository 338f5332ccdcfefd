//! What flows on a connection while one of its nodes has a full disk or a full memory, or the other is over its budget.
//!
//! The full node is sent only deletes, without their histories, settings, and documents that release space.
//! Nothing is queued for later: once it has space again, a comparison finds what it lacks. Its own documents go on
//! flowing.

use super::Neighbour;
use crate::base::ids::{Key, is_deferred, is_essential, releases_space};
use crate::docs::row::Revision;
use crate::event::StorageFault;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::frame::Payload;
use crate::sync::send_queue::Since;

/// What a full neighbour is sent of a document. So is one that cannot read its format.
pub(super) enum Share {
    /// All that is pending.
    All,
    /// Only the timestamps of the tombstone with these heads. No receipt follows, because its history is missing.
    Timestamps(Since),
    Nothing,
}

impl Neighbour {
    /// Why this node does not store the documents of the peer.
    pub(super) fn local_fault(&self, local: &Local) -> Option<StorageFault> {
        match local.disk_state() {
            None if self.is_over_budget(local) => Some(StorageFault::OverBudget),
            None if self.refuses_deferred => Some(StorageFault::NoDeferred),
            state => state,
        }
    }

    /// Whether this node has no space for a live document of the peer under `key`.
    pub(super) fn lacks_space_for(&self, local: &Local, key: &Key) -> bool {
        if !local.is_full() && !self.is_over_budget(local) {
            return self.refuses_deferred && is_deferred(key);
        }
        // A site could give any document such an id, and so fill the reserve of its hub.
        let may_release = releases_space(key) && self.site().is_none();
        !is_essential(key.collection()) && !may_release
    }

    /// What the peer is sent of the changes of `key` after `since`.
    pub(super) fn share(&self, local: &Local, key: &Key, since: &Since, batch: &PendingRows<'_>) -> Share {
        let lacks_space = if self.status.is_full() {
            let may_release = releases_space(key) && !self.is_hub();
            !is_essential(key.collection()) && !may_release
        } else {
            self.status.refuses_deferred() && is_deferred(key)
        };
        if lacks_space || self.connection.withholds(key, &local.replica, batch) {
            share_of_delete(local, key, since, batch)
        } else {
            Share::All
        }
    }

    fn is_over_budget(&self, local: &Local) -> bool {
        self.site().is_some_and(|site| local.site_budgets.is_over(site))
    }
}

/// What this node stores of a payload. Frames may be under way when its disk fills, and earlier releases do not pause.
pub(super) fn admit(lacks_space: bool, payload: Payload) -> Option<Payload> {
    match payload {
        payload if !lacks_space => Some(payload),
        payload if payload.is_live() => None,
        Payload::Changes { lifecycle, .. } => Some(Payload::Changes { lifecycle, changes: Vec::new() }),
        value @ Payload::Value { .. } => Some(value),
    }
}

/// Whether the peer would send nothing that `ours` lacks of `theirs`, because this node is full. Two full nodes would
/// otherwise ask each other for the same changes without end.
pub(super) fn is_request_in_vain(fault: Option<StorageFault>, key: &Key, ours: &Revision, theirs: &Revision) -> bool {
    let (Revision::Full { lifecycle: ours, .. }, Revision::Full { lifecycle: theirs, .. }) = (ours, theirs) else {
        return false;
    };
    let is_full = fault.is_some_and(StorageFault::is_full);
    let has_new_delete = !theirs.is_live() && theirs.tombstone > ours.tombstone;
    is_full && !is_essential(key.collection()) && !has_new_delete
}

fn share_of_delete(local: &Local, key: &Key, since: &Since, batch: &PendingRows<'_>) -> Share {
    if !local.replica.deletes.has(key) {
        return Share::Nothing;
    }
    match local.replica.revision(key, batch) {
        Ok(Some(Revision::Full { heads, .. })) => {
            let timestamps = Since::Heads(heads);
            // If the peer has all changes already, only the timestamps are pending.
            if timestamps == *since { Share::All } else { Share::Timestamps(timestamps) }
        }
        // These tombstones have no history.
        Ok(Some(Revision::Latest { .. }) | None) => Share::All,
        Err(_) => Share::Nothing,
    }
}
