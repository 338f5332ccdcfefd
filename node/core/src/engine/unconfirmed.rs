//! Passes to [`Custody`](crate::custody) what only the state of the neighbours shows.

use super::neighbours::Neighbours;
use crate::base::ids::{Key, PeerId};
use crate::custody::{Findings, Unconfirmed};
use crate::neighbour::Neighbour;
use crate::neighbour::local::Local;
use crate::sync::frame::Stage;
use crate::sync::unsent::Obstacle;
use std::time::Duration;

/// Shortest time between two searches of all unsent writes for a refused one.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// Reviews the unconfirmed writes: whether a peer has lost some, and whether all neighbours refuse one.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedReview {
    /// The uptime before which the unsent writes are not searched again for a refused one.
    next_search: Duration,
}

impl UnconfirmedReview {
    /// Lets the next flush search, because the unsent writes or the rights of neighbours have changed.
    pub(super) const fn search_soon(&mut self) {
        self.next_search = Duration::ZERO;
    }

    /// Searches all unsent writes for a refused one, if that is due.
    pub(super) fn search_if_due(&mut self, local: &mut Local, neighbours: &Neighbours) {
        if local.uptime >= self.next_search {
            self.next_search = local.uptime + REVIEW_INTERVAL;
            review_refusals(None, local, neighbours);
        }
    }

    /// Ends the doubts about the peers whose comparison has ended, or cannot go on.
    pub(super) fn review_doubts(&mut self, local: &mut Local, neighbours: &Neighbours) {
        for peer in local.custody.peers_in_doubt() {
            let Some(neighbour) = neighbours.get(&peer) else { continue };
            let is_stalled = !neighbours.is_sync_active() || neighbour.obstacle().is_some();
            if neighbour.stage().is_some_and(|stage| stage != Stage::Done) {
                // A new node fetches everything by itself, and does not show what it lacks.
                local.custody.on_new_store(&peer);
                self.resolve_doubt(&peer, Findings::Incomplete, local, neighbours);
            } else if neighbour.has_compared_everything() {
                self.resolve_doubt(&peer, Findings::Complete, local, neighbours);
            } else if local.custody.has_gone_back(&peer) && is_stalled {
                self.resolve_doubt(&peer, Findings::Incomplete, local, neighbours);
            }
        }
    }

    /// Ends the doubt about the disk of `peer`, if that is connected.
    pub(super) fn resolve_doubt(
        &mut self,
        peer: &PeerId,
        findings: Findings,
        local: &mut Local,
        neighbours: &Neighbours,
    ) {
        let Some(neighbour) = neighbours.get(peer) else { return };
        let Local { custody, replica, border, .. } = local;
        custody.resolve_doubt(peer, findings, neighbour.flow(), replica, border);
        self.search_soon();
    }
}

/// `peer` will not store `key`.
pub(super) fn on_refusal(peer: &PeerId, key: &Key, local: &mut Local, neighbours: &Neighbours) {
    // A peer refuses by its policy only a state that it lacks.
    if let Some(neighbour) = neighbours.get(peer)
        && neighbour.has_refused_by_policy(key)
        && (!neighbour.is_hub() || local.border.sends(key.collection()))
    {
        local.custody.on_missing_rows(peer, std::slice::from_ref(key), &local.replica);
    }
    review_refusals(Some(key), local, neighbours);
}

/// Looks for a write that every neighbour refuses, or that the hub does: only at `changed` if that is given.
pub(super) fn review_refusals(changed: Option<&Key>, local: &mut Local, neighbours: &Neighbours) {
    let custody = &local.custody;
    let by_all = find_refused(custody.unsent(), changed, neighbours.custodians());
    let by_hub = custody.not_at_hub().and_then(|not_at_hub| find_refused(not_at_hub, changed, neighbours.hubs()));
    local.custody.set_refused(by_all, by_hub);
}

/// Looks for one of the `unconfirmed` writes that all of `peers` refuse: only at `changed` if that is given.
fn find_refused<'a>(
    unconfirmed: Unconfirmed<'_>,
    changed: Option<&Key>,
    peers: impl Iterator<Item = &'a Neighbour> + Clone,
) -> Option<(Key, Obstacle)> {
    if peers.clone().next().is_none() || peers.clone().any(Neighbour::accepts_all) {
        return None;
    }
    unconfirmed.find_refused(changed, |key| common_refusal(key, peers.clone()))
}

/// Why `peers` will not confirm `key`. None if one of them may.
fn common_refusal<'a>(key: &Key, peers: impl Iterator<Item = &'a Neighbour>) -> Option<Obstacle> {
    let mut reason = Obstacle::NotHeld;
    for peer in peers {
        let refusal = peer.refusal(key)?;
        // A peer that does not hold the document has the least interesting reason.
        if reason == Obstacle::NotHeld {
            reason = refusal;
        }
    }
    Some(reason)
}
