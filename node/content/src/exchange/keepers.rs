//! Remembers which keepers have confirmed puts, and voids the confirmations when one of them may have lost its copies.
//!
//! The engine's custody follows the history of each peer's disk, and counts its losses. A confirmation holds while that
//! number stays, and the peer keeps all files. Nothing records which put a keeper has confirmed, so all of them then
//! need a new receipt.

use super::Exchange;
use crate::disk::Keeper;
use peat_node_core::ids::{ConnId, PeerId};

/// Most keepers that are remembered. A node has a few, but pods get new identities.
const MAX_KEEPERS: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Keepers {
    /// The oldest first.
    pub(crate) known: Vec<Keeper>,
    /// For the shell, which saves them.
    pub(crate) has_changed: bool,
}

impl Keepers {
    fn get(&self, peer: PeerId) -> Option<&Keeper> {
        self.known.iter().find(|keeper| keeper.peer == peer)
    }

    /// Does nothing for a known peer.
    pub(super) fn add(&mut self, keeper: Keeper) {
        if self.get(keeper.peer).is_some() {
            return;
        }
        if self.known.len() >= MAX_KEEPERS {
            self.known.remove(0);
        }
        self.known.push(keeper);
        self.has_changed = true;
    }

    /// Returns whether it was one.
    fn remove(&mut self, peer: PeerId) -> bool {
        let Some(index) = self.known.iter().position(|keeper| keeper.peer == peer) else { return false };
        self.known.remove(index);
        self.has_changed = true;
        true
    }
}

impl Exchange {
    /// A neighbour does not keep all files. If it did before, it may have lost them together with its settings.
    pub(crate) fn on_neighbour_that_is_no_keeper(&mut self, peer: PeerId) {
        if self.keepers.remove(peer) {
            self.begin_pass(true);
        }
    }

    /// A keeper that has lost data may lack what it has confirmed, even if it has no space to fetch that again.
    pub(super) fn check_for_loss(&mut self, conn: ConnId) {
        let Some(keeper) = self.neighbours.get(&conn).filter(|it| it.keeps_all) else { return };
        let Some((peer, disk_losses)) = keeper.conditions.peer.zip(keeper.conditions.disk_losses) else { return };
        // One that is not listed may have confirmed puts too, to an earlier release.
        if disk_losses != self.keepers.get(peer).map_or(0, |known| known.disk_losses) {
            self.keepers.remove(peer);
            self.keepers.add(Keeper { peer, disk_losses });
            self.begin_pass(true);
        }
    }

    /// Voids the confirmations once for each connection.
    pub(super) fn reset_confirmations(&mut self, conn: ConnId) {
        let Some(neighbour) = self.neighbours.get_mut(&conn) else { return };
        if !std::mem::replace(&mut neighbour.has_reset_confirmations, true) {
            self.begin_pass(true);
        }
    }

    /// None while confirmations are being voided, so that a restart would notice the cause again.
    pub(crate) fn keepers_to_save(&self) -> Option<&[Keeper]> {
        self.pass.as_ref().is_none_or(|pass| !pass.unconfirms_puts).then_some(&self.keepers.known)
    }
}
