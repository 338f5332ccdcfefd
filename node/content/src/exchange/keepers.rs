//! Remembers which keepers have confirmed puts, and voids the confirmations when one of them may have lost its copies.
//!
//! Nothing records which put a keeper has confirmed, so all of them then need a new receipt.

use super::Exchange;
use peat_node_core::ids::{ConnId, PeerId};

/// Most keepers that are remembered. A node has a few, but pods get new identities.
const MAX_KEEPERS: usize = 64;

/// The neighbours that have confirmed puts while they kept all files, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Keepers {
    pub(crate) peers: Vec<PeerId>,
    /// For the shell, which saves them.
    pub(crate) has_changed: bool,
}

impl Keepers {
    pub(super) fn add(&mut self, peer: PeerId) {
        if self.peers.contains(&peer) {
            return;
        }
        if self.peers.len() >= MAX_KEEPERS {
            self.peers.remove(0);
        }
        self.peers.push(peer);
        self.has_changed = true;
    }

    /// Returns whether it was one.
    fn remove(&mut self, peer: PeerId) -> bool {
        let Some(index) = self.peers.iter().position(|other| *other == peer) else { return false };
        self.peers.remove(index);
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
        if self.neighbours.get(&conn).is_some_and(|it| it.keeps_all && it.conditions.has_lost_data) {
            self.reset_confirmations(conn);
        }
    }

    /// Voids the confirmations once for each connection.
    pub(super) fn reset_confirmations(&mut self, conn: ConnId) {
        let Some(neighbour) = self.neighbours.get_mut(&conn) else { return };
        if !std::mem::replace(&mut neighbour.has_reset_confirmations, true) {
            self.begin_pass(true);
        }
    }

    /// None while the confirmations of a former keeper are not void yet, so that a restart would notice it again.
    pub(crate) fn keepers_to_save(&self) -> Option<&[PeerId]> {
        self.pass.as_ref().is_none_or(|pass| !pass.unconfirms_puts).then_some(&self.keepers.peers)
    }
}
