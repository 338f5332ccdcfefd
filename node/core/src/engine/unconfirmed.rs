//! Passes to [`Custody`](crate::custody) what only the state of the neighbours shows.

use super::MeshEngine;
use crate::base::ids::{Key, PeerId};
use crate::custody::{Findings, Unconfirmed};
use crate::event::{UnsentKind, UnsentPage, UnsentQuery};
use crate::neighbour::Neighbour;
use crate::neighbour::local::Local;
use crate::sync::frame::Stage;
use crate::sync::scope::Scope;
use crate::sync::unsent::Obstacle;
use std::time::Duration;

/// Shortest time between two searches of all unsent writes for a refused one.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

impl MeshEngine {
    /// Ends the doubts about the peers whose comparison has ended, or cannot go on.
    pub(super) fn review_doubts(&mut self) {
        for peer in self.local.custody.peers_in_doubt() {
            let Some(neighbour) = self.neighbours.get(&peer) else { continue };
            if neighbour.stage().is_some_and(|stage| stage != Stage::Done) {
                // A new node fetches everything by itself, and does not show what it lacks.
                self.local.custody.on_new_store(&peer);
                self.resolve_doubt(&peer, Findings::Incomplete);
            } else if neighbour.has_compared_everything() {
                self.resolve_doubt(&peer, Findings::Complete);
            } else if self.local.custody.has_gone_back(&peer) && (!self.sync_active || neighbour.obstacle().is_some()) {
                self.resolve_doubt(&peer, Findings::Incomplete);
            }
        }
    }

    pub(super) fn resolve_doubt(&mut self, peer: &PeerId, findings: Findings) {
        let Some(neighbour) = self.neighbours.get(peer) else { return };
        let Local { custody, replica, border, .. } = &mut self.local;
        custody.resolve_doubt(peer, findings, neighbour.flow(), replica, border);
        self.next_review = Duration::ZERO;
    }

    /// `peer` will not store `key`.
    pub(super) fn on_refusal(&mut self, peer: &PeerId, key: &Key) {
        let Local { custody, replica, border, .. } = &mut self.local;
        // A peer refuses by its policy only a state that it lacks.
        if let Some(neighbour) = self.neighbours.get(peer)
            && neighbour.has_refused_by_policy(key)
            && (!neighbour.is_hub() || border.sends(key.collection()))
        {
            custody.on_missing_rows(peer, std::slice::from_ref(key), replica);
        }
        self.review_refusals(Some(key));
    }

    /// Looks for a write that every neighbour refuses, or that the hub does: only at `changed` if that is given.
    pub(super) fn review_refusals(&mut self, changed: Option<&Key>) {
        if changed.is_none() {
            if self.local.uptime < self.next_review {
                return;
            }
            self.next_review = self.local.uptime + REVIEW_INTERVAL;
        }
        let custody = &self.local.custody;
        let by_all = find_refused(custody.unsent(), changed, self.custodians());
        let hubs = self.neighbours.values().filter(|neighbour| neighbour.is_hub());
        let by_hub = custody.not_at_hub().and_then(|not_at_hub| find_refused(not_at_hub, changed, hubs));
        self.local.custody.set_refused(by_all, by_hub);
    }

    pub(super) fn list_unsent(&self, query: &UnsentQuery) -> UnsentPage {
        let custody = &self.local.custody;
        let count = match query.which {
            UnsentKind::Unconfirmed => Some(custody.unsent()),
            UnsentKind::NotAtHub => custody.not_at_hub(),
            UnsentKind::Refused => Some(custody.not_accepted()),
        };
        let scope = query.collection.as_ref().map(|collection| Scope::of_collections([collection.as_str()].into()));
        let Some(count) = count else { return UnsentPage::default() };
        let mut page = count.page(scope.as_ref(), query.after.as_ref(), query.most);
        if query.which == UnsentKind::Refused {
            page.keys.retain(|key| self.is_refused(key));
        }
        page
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
