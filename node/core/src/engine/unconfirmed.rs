//! Keeps the unconfirmed writes of [`Custody`](crate::custody) where several neighbours or processes are concerned.

use super::MeshEngine;
use crate::batch::PendingRows;
use crate::custody::Unconfirmed;
use crate::ids::{Key, PeerId};
use crate::local::Local;
use crate::neighbour::Neighbour;
use crate::replica::RowSummary;
use crate::sync::digest::Digest;
use crate::sync::frame::Stage;
use crate::unsent::Obstacle;
use std::time::Duration;

/// Shortest time between two searches of all unsent writes for a refused one.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// What the previous process knew: see the fields of [`Config`](super::Config) with these names.
#[derive(Debug)]
pub(super) struct Earlier {
    pub(super) replicated_digest: Option<Digest>,
    pub(super) unsent_since: Option<Duration>,
    pub(super) not_at_hub_since: Option<Duration>,
    pub(super) not_at_hub_basis: u128,
}

impl MeshEngine {
    /// Counts the stored rows for which the previous process may have had no receipt. Returns those that it took for
    /// stored at the hub.
    pub(super) fn restore_unconfirmed(&mut self, rows: &[RowSummary]) -> Vec<(Key, Duration)> {
        let unconfirmed = |since: Duration| {
            let mut unconfirmed = Unconfirmed::default();
            let later = rows.iter().filter_map(RowSummary::written).filter(|(_, written)| since <= *written);
            later.for_each(|(key, written)| unconfirmed.add(key, written, 0));
            unconfirmed
        };
        self.local.custody.not_at_hub = self.earlier.not_at_hub_since.map(unconfirmed);
        self.local.custody.unsent = unconfirmed(self.earlier.unsent_since.unwrap_or_default());
        let is_older = |(_, written): &(&Key, Duration)| self.earlier.not_at_hub_since > Some(*written);
        rows.iter().filter_map(RowSummary::written).filter(is_older).map(|(key, at)| (key.clone(), at)).collect()
    }

    /// If the rows have changed since the checkpoint, old ones may have come from a sibling meanwhile.
    pub(super) fn doubt_if_stale(&mut self, at_hub: Vec<(Key, Duration)>) {
        if !at_hub.is_empty() && self.not_at_hub_basis() != self.earlier.not_at_hub_basis {
            at_hub.iter().for_each(|(key, written)| self.local.custody.doubtful.add(key, *written, 0));
        }
    }

    /// A peer may have had exactly the stored documents. Their digest says nothing about collected deletes.
    pub(super) fn restore_replication(&mut self) {
        self.local.custody.restore(self.local.replica.wall_and_newest().1);
        let root = self.local.replica.index.root();
        let is_known = self.earlier.replicated_digest == Some(root);
        if is_known {
            self.local.custody.unsent.retain(|key| self.local.replica.is_collected(key));
        }
        let is_replicated = self.local.replica.is_empty() || is_known && self.local.custody.unsent.is_empty();
        if !is_replicated {
            self.local.custody.void_complete_copy();
        }
    }

    /// `peer` names the stage of its first sync. If its store is new, the receipts of the earlier one are void. Custody
    /// does not know which rows they covered, so all rows need a new one.
    pub(super) fn void_receipts_if_empty(&mut self, peer: PeerId, stage: Stage, is_first: bool) {
        let has_lost_store = self.local.custody.has_lost_store(peer, stage == Stage::Done);
        let is_new = |it: &&Neighbour| stage != Stage::Done && (has_lost_store || it.is_hub() && is_first);
        let Some(neighbour) = self.neighbours.get(&peer).filter(is_new) else { return };
        if neighbour.is_hub() {
            void_all_of_hub(&mut self.local, neighbour);
        }
        if has_lost_store && !self.local.replica.is_empty() && !self.has_full_copy() {
            void_all(&mut self.local, neighbour);
        }
        self.next_review = Duration::ZERO;
    }

    /// `peer` lacks these rows. Its store may be an older one, from a backup or a snapshot, so the receipts that it may
    /// have given for them are void.
    pub(super) fn void_receipts_of_rows(&mut self, peer: PeerId, keys: &[Key], batch: &PendingRows<'_>) {
        let parted = self.local.custody.confirmable_until(&peer).filter(|_| !self.has_full_copy());
        let Some(neighbour) = self.neighbours.get_mut(&peer) else { return };
        let Local { custody, replica, .. } = &mut self.local;
        let (times, mark) = (replica.wall_and_newest(), custody.next_mark());
        if neighbour.is_hub()
            && let Some(not_at_hub) = &mut custody.not_at_hub
            && not_at_hub.void(keys, |_| true, times, mark)
        {
            neighbour.on_lost_rows();
        }
        let written = |key: &Key| Some(replica.stored_revision(key, batch).ok()??.written());
        let was_here = |key: &Key| written(key).is_some_and(|written| Some(written) <= parted);
        if parted.is_some() && custody.unsent.void(keys, was_here, times, mark) {
            neighbour.on_lost_rows();
            custody.void_complete_copy();
        }
    }

    /// The connection of `neighbour` has ended. If it was still catching up on lost rows, it may lack any other too.
    pub(super) fn void_receipts_if_behind(&mut self, neighbour: &Neighbour) {
        if !neighbour.has_lost_rows() {
            return;
        }
        if neighbour.is_hub() && self.local.custody.not_at_hub.as_ref().is_some_and(Unconfirmed::has_undated) {
            void_all_of_hub(&mut self.local, neighbour);
        }
        if self.local.custody.unsent.has_undated() && !self.has_full_copy() {
            void_all(&mut self.local, neighbour);
        }
    }

    /// Whether a neighbour that stays has had all rows on its present connection.
    fn has_full_copy(&self) -> bool {
        self.neighbours.iter().any(|(peer, it)| it.was_full_copy() && !self.local.custody.is_leaving(peer))
    }

    /// Looks for a write that every neighbour refuses, or that the hub does: only at `changed` if that is given.
    pub(super) fn review_refusals(&mut self, changed: Option<&Key>) {
        if changed.is_none() {
            if self.local.uptime < self.next_review {
                return;
            }
            self.next_review = self.local.uptime + REVIEW_INTERVAL;
        }
        let counts = [(Some(&mut self.local.custody.unsent), false), (self.local.custody.not_at_hub.as_mut(), true)];
        for (unconfirmed, is_for_hub) in counts.into_iter().filter_map(|(unconfirmed, flag)| Some((unconfirmed?, flag)))
        {
            let peers = || self.neighbours.values().filter(move |it| !is_for_hub || it.is_hub());
            if peers().next().is_none() || peers().any(Neighbour::accepts_all) {
                unconfirmed.forget_refused();
                continue;
            }
            // A peer that does not hold the document has the least interesting reason.
            let better = |known: Obstacle, other| if known == Obstacle::NotHeld { other } else { known };
            unconfirmed.find_refused(changed, |key| {
                peers().try_fold(Obstacle::NotHeld, |known, it| Some(better(known, it.refusal(key)?)))
            });
        }
    }

    /// What keeps all of `peers` from storing anything.
    pub(super) fn common_obstacle<'a>(&self, mut peers: impl Iterator<Item = &'a Neighbour>) -> Option<Obstacle> {
        if self.sync_active {
            peers.try_fold(Obstacle::Offline, |_, it| it.obstacle())
        } else {
            Some(Obstacle::SyncOff)
        }
    }
}

/// Counts all rows that `neighbour` holds as unsent.
fn void_all(local: &mut Local, neighbour: &Neighbour) {
    let mark = local.custody.next_mark();
    let held = local.replica.keys().filter(|key| neighbour.flow().theirs().hold.has(key));
    local.custody.unsent.add_undated(held, local.replica.wall_and_newest(), mark);
    local.custody.void_complete_copy();
}

/// Counts all rows that `hub` should have as not at the hub.
fn void_all_of_hub(local: &mut Local, hub: &Neighbour) {
    let mark = local.custody.next_mark();
    let is_sent = |key: &Key| hub.flow().theirs().hold.has(key) && local.border.sends(key.collection());
    if let Some(unconfirmed) = &mut local.custody.not_at_hub {
        unconfirmed.add_undated(local.replica.keys().filter(is_sent), local.replica.wall_and_newest(), mark);
    }
}
