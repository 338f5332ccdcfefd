//! The writes of a site that its hub has not confirmed.
//!
//! Each node counts the changes that it has made or got from its site. Only receipts of the hub remove them, and only
//! some nodes have a connection to it. The others get those receipts at second hand, from their siblings.

use super::sweep::{Proof, Receipt, RowFilter, Work};
use super::waiting::Count;
use super::{Custody, Unconfirmed};
use crate::base::ids::{Key, PeerId};
use crate::policies::access::{Border, Place, Visibility};
use crate::replica::Replica;
use crate::sync::scope::Scope;
use crate::sync::unsent::MAX_HUB_LOSSES;
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct HubCount {
    /// A hash of the collections whose writes are counted. None: all of them.
    pub(super) collections: Option<NonZeroU64>,
    /// A number for each time that a node of this site found the hub to have lost rows, and could not send them again.
    /// A receipt at second hand counts only between nodes that know of the same losses.
    pub(super) losses: BTreeSet<u64>,
}

impl HubCount {
    /// Adds a loss with a higher number than all known ones. `run` keeps it apart from one of another node.
    pub(super) fn add_own_loss(&mut self, run: u32) {
        let highest = self.losses.last().map_or(0, |loss| loss >> 32);
        self.add_loss((highest + 1) << 32 | u64::from(run));
    }

    /// Returns whether the loss is news. The oldest ones are forgotten.
    fn add_loss(&mut self, loss: u64) -> bool {
        let is_new = self.losses.insert(loss);
        if self.losses.len() > MAX_HUB_LOSSES {
            self.losses.pop_first();
        }
        is_new && self.losses.contains(&loss)
    }
}

impl Custody {
    /// None unless this node belongs to a site.
    pub(crate) fn not_at_hub(&self) -> Option<Unconfirmed<'_>> {
        self.hub.as_ref().map(|_| self.unconfirmed(Count::NotAtHub))
    }

    /// The writes that wait for those who decide about this node's rights: the hub of a site, or else the peers.
    pub(crate) fn not_accepted(&self) -> Unconfirmed<'_> {
        self.not_at_hub().unwrap_or_else(|| self.unsent())
    }

    /// Whether this node may not read `key`, and it was accepted as it is here. No such row is confirmed again.
    pub(crate) fn is_hidden_copy(&self, key: &Key, visibility: &Visibility) -> bool {
        let writes = self.not_accepted();
        !visibility.shows(key) && writes.notes.unswept == 0 && !writes.has(key)
    }

    /// `key` has changed, and the hub may lack the change.
    pub(crate) fn record_for_hub(&mut self, key: &Key, written: Duration) {
        let mark = self.next_mark();
        if self.hub.is_some() {
            self.waiting.add(Count::NotAtHub, key, written, mark);
        }
    }

    /// Applies a new border. The hub may lack every row of a node that joins, and of a collection that is newly sent.
    pub(crate) fn set_border(&mut self, before: &Border, border: &Border, replica: &Replica) {
        if !matches!(border.place, Some(Place::Site(_))) || border.pod.is_some() {
            // Only a site has a hub. A restricted pod leaves the count to the pods that have all rows.
            if self.hub.take().is_some() {
                self.forget_for_hub(RowFilter::all(), replica);
            }
            return;
        }
        let has_counted = self.hub.is_some();
        let hub = self.hub.get_or_insert_default();
        let collections = NonZeroU64::new(border.sent_hash());
        let counted_before = std::mem::replace(&mut hub.collections, collections);
        if !border.sends_all() {
            // The hub need not have a collection that stays in the site.
            let border = border.clone();
            self.forget_for_hub(RowFilter::new(move |key, _| !border.sends(key.collection())), replica);
        }
        if has_counted && (counted_before.is_none() || counted_before == collections) {
            // All collections were counted, or the same ones, so none is new.
            return;
        }
        // The first border of a process replaces one that sends everything. Of the collections that the previous
        // process counted, only the hash is known, so any of them may be new.
        let counted = (has_counted && !before.sends_all()).then(|| before.clone());
        self.count_for_hub(border, counted, replica);
    }

    fn forget_for_hub(&mut self, rows: RowFilter, replica: &Replica) {
        self.sweep(Work::Forget { count: Count::NotAtHub, rows, as_of: self.mark }, replica);
    }

    /// Counts all rows of the collections that `border` sends, except those that are `counted` already.
    fn count_for_hub(&mut self, border: &Border, counted: Option<Border>, replica: &Replica) {
        let border = border.clone();
        let rows = RowFilter::new(move |key, _| {
            let was_counted = counted.as_ref().is_some_and(|counted| counted.sends(key.collection()));
            border.sends(key.collection()) && !was_counted
        });
        self.recount(Count::NotAtHub, rows, false, replica);
    }

    /// The hub has shown that it lacks the present state of these rows.
    pub(super) fn on_missing_at_hub(&mut self, keys: &[Key], now: Duration) {
        let mark = self.next_mark();
        if self.hub.is_none() {
            return;
        }
        self.cancel_receipts(|receipt| receipt.proof == Proof::HubReport);
        for key in keys {
            if !self.waiting.has(Count::NotAtHub, key) {
                self.waiting.add_loss(key, now, mark);
            }
        }
    }

    /// Whether the hub lacks rows that it had confirmed, while siblings may still rely on that receipt.
    pub(super) fn has_hub_lost_rows(&self) -> bool {
        self.hub.is_some() && (self.waiting.has_losses() || self.recounts().any(|recount| recount.is_loss))
    }

    /// The connection to the hub has ended. Until now, siblings have shown the count of this node.
    pub(super) fn announce_losses_of_hub(&mut self) {
        if self.has_hub_lost_rows()
            && let Some(hub) = &mut self.hub
        {
            self.waiting.forget_losses();
            hub.add_own_loss(self.history.present().run);
        }
    }

    /// See [`HubCount::losses`].
    pub(crate) fn hub_losses(&self) -> Vec<u64> {
        self.hub.iter().flat_map(|hub| hub.losses.iter().copied()).collect()
    }

    /// A sibling knows of these losses. If one is news, no earlier receipt of the hub counts.
    pub(crate) fn on_hub_losses(&mut self, losses: &[u64], border: &Border, replica: &Replica) {
        let Some(hub) = &mut self.hub else { return };
        let mut is_news = false;
        for loss in losses {
            is_news |= hub.add_loss(*loss);
        }
        if is_news {
            self.count_for_hub(border, None, replica);
        }
    }

    /// `sibling` has the same rows in `scope`, and a receipt of the hub for these `rows`.
    pub(crate) fn accept_from_sibling(
        &mut self,
        sibling: PeerId,
        scope: Option<Scope>,
        rows: RowFilter,
        replica: &Replica,
    ) {
        // The hub may have lost what it has confirmed to the sibling.
        if self.hub.is_none() || self.doubts.keys().any(|peer| self.has_gone_back(peer) && self.is_hub(peer)) {
            return;
        }
        self.sweep(
            Work::Confirm(Receipt { peer: sibling, proof: Proof::HubReport, scope, rows, as_of: self.mark }),
            replica,
        );
    }
}
