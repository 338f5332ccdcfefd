//! Rows that this site, or this pod, may not write or read.
//!
//! A *refused* write stays until the right is granted, or a user discards it. A *hidden* document is one that the site
//! may not read: see [`Visibility`]. If the hub has confirmed it, it is discarded after a day.
//!
//! To discard a row is no delete: it leaves no tombstone, and nothing of it reaches the hub. If the site may read the
//! document, it gets the hub's version again.

use super::MeshEngine;
use crate::base::ids::{FILE_COLLECTION, Key, PeerId};
use crate::docs::row::{RowView, Version};
use crate::neighbour::Neighbour;
use crate::policies::access::Visibility;
use crate::replica::batch::PendingRows;
use crate::storage::ledger::Table;
use rand::RngCore as _;

/// The name of the record in the ledger that changes whenever rows are discarded. The change log has no entry for that.
pub const DISCARD_RECORD: &[u8] = &[Table::Discards as u8];

impl MeshEngine {
    /// Which documents applications may see.
    pub const fn visibility(&self) -> &Visibility {
        self.hidden.visibility()
    }

    /// Grows when that changes, or when [`DISCARD_RECORD`] does.
    pub const fn visibility_changes(&self) -> u64 {
        self.hidden.changes()
    }

    /// Whether a write of `key` has not been accepted, and this node may not make it.
    pub(super) fn is_refused(&self, key: &Key) -> bool {
        let mut hubs = self.neighbours.hubs();
        // The hub may refuse more than the certificate does, by its access policy or its list of collections.
        let is_forbidden = self.local.border.check_write(key).is_err() || hubs.any(|hub| hub.forbids(key));
        is_forbidden && self.local.custody.not_accepted().has(key)
    }

    /// The description of a file may have been accepted before the right was lost. Without its content, the write was not.
    pub(super) fn on_content_refused(&mut self, key: &Key) {
        if self.local.replica.index.has(key) && !self.local.custody.not_accepted().has(key) {
            self.local.record_unconfirmed(key);
        }
    }

    /// A user discards refused writes. Returns how many of them still had these versions.
    pub(super) fn discard_refused(&mut self, rows: &[(Key, Version)], batch: &mut PendingRows<'_>) -> usize {
        let mut count = 0;
        for (key, version) in rows {
            if self.is_refused(key) && has_version(key, version, batch) && self.discard(key, *version, None, batch) {
                count += 1;
            }
        }
        self.finish_discards(count);
        count
    }

    /// The sibling `peer` has discarded rows. Perhaps only it is connected to the hub, and knows what that refuses.
    pub(super) fn on_discarded(&mut self, peer: PeerId, rows: &[(Key, Version)], batch: &mut PendingRows<'_>) {
        let mut count = 0;
        for (key, version) in rows {
            // A restricted pod does not know what the hub has.
            let is_not_at_hub =
                self.local.border.pod.is_some() || self.local.custody.not_at_hub().is_some_and(|it| it.has(key));
            let is_useless = is_not_at_hub || !self.visibility().shows(key);
            if is_useless && has_version(key, version, batch) && self.discard(key, *version, Some(peer), batch) {
                count += 1;
            }
        }
        self.finish_discards(count);
    }

    /// Continues the search for hidden documents that the hub has, if that is due.
    pub(super) fn drop_hidden(&mut self, batch: &mut PendingRows<'_>) {
        let keys = self.hidden.next_keys(&self.local, &self.neighbours);
        let mut count = 0;
        for key in &keys {
            // The hub may have the description of a file and lack its content.
            let may_go =
                key.collection() != FILE_COLLECTION && self.local.custody.is_hidden_copy(key, self.visibility());
            if may_go
                && let Some(version) = version_of(key, batch)
                && self.discard(key, version, None, batch)
            {
                count += 1;
            }
        }
        self.finish_discards(count);
    }

    /// Returns whether the row is gone. `source`: the sibling that has done the same.
    fn discard(&mut self, key: &Key, version: Version, source: Option<PeerId>, batch: &mut PendingRows<'_>) -> bool {
        if !self.local.replica.drop_row(key, batch).unwrap_or(false) {
            return false;
        }
        // The document may return without the changes of this process, so later ones need another actor.
        self.local.replica.discard(key);
        self.local.custody.forget(key);
        self.local.transactions.forget(key);
        for (peer, neighbour) in self.neighbours.iter_mut() {
            neighbour.on_row_discarded(key, version, source == Some(*peer));
        }
        true
    }

    fn finish_discards(&mut self, count: usize) {
        if count == 0 {
            return;
        }
        self.ledger.set(Table::Discards, &[], Some(&self.local.rng.next_u64().to_be_bytes()));
        self.hidden.on_rows_discarded();
        self.count_leftovers();
        // The questions about these rows would never get an answer.
        self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        self.review.search_soon();
    }
}

fn version_of(key: &Key, batch: &PendingRows<'_>) -> Option<Version> {
    Some(RowView::parse(&batch.read(key).ok()??).ok()?.version)
}

fn has_version(key: &Key, version: &Version, batch: &PendingRows<'_>) -> bool {
    version_of(key, batch).as_ref() == Some(version)
}
