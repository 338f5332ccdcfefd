//! Chooses which candidates to dial next.
//!
//! Silent peers, however many, must not keep this node from others. Configured peers are all dialled. Of discovered
//! ones a node needs only some: it dials any of them until it has [`ENOUGH`] neighbours. From then on it dials only its
//! successors in a ring of all ids, until [`SUCCESSORS`] of them are connected. The ring holds the mesh together, and
//! rejoins halves after a partition. Made-up peers take no place in it, because they never connect.
//!
//! Neither do partial nodes, since one of them between two full nodes would cut the mesh. They are dialled while a node
//! has fewer than [`ENOUGH`] neighbours of any kind, and themselves dial [`COVERS`] full ones.

use super::{Peer, PeerTable, State};
use crate::base::ids::PeerId;
use crate::event::NetworkAction;
use std::time::Duration;

/// Most dials in progress. Each takes some seconds if nobody answers; the others wait their turn.
const MAX_DIALS: usize = 32;

/// Neighbours that a node wants before it dials only for the ring, in a mesh of any size. As many more dial it.
pub(super) const ENOUGH: usize = 8;
/// Successors in the ring that a node wants among its neighbours.
pub(in crate::peers) const SUCCESSORS: usize = 4;
/// Full neighbours that a partial node wants.
const COVERS: usize = 2;

/// Peers that became due within the same window are dialled in the order of the ring. A retry is due later, so peers
/// that never answer do not delay the first dial of others. Peers that are needed only for the ring wait this long,
/// because a closer one may be discovered.
const RANK_WINDOW: Duration = Duration::from_secs(10);

/// Position in the ring as seen from this node: whether it comes after the wrap-around, and the id.
type RingPosition = (bool, PeerId);

/// How many more peers may be dialled now, and which.
#[derive(Debug, Clone, Copy)]
struct DialBudget {
    all: usize,
    /// The part for peers that were only discovered.
    discovered: usize,
    /// The same for those that hold only a part.
    partial: usize,
    /// Discovered peers after this position are not needed.
    end: Option<RingPosition>,
}

impl DialBudget {
    /// `position`: none for a partial peer.
    fn allows(self, position: Option<RingPosition>, entry: &Peer) -> bool {
        self.all > 0 && (!entry.is_only_discovered() || self.needs_discovered(position))
    }

    /// Whether a peer that was only discovered is worth a dial. Partial peers are not in the ring, and have a budget of
    /// their own.
    fn needs_discovered(self, position: Option<RingPosition>) -> bool {
        match position {
            None => self.partial > 0,
            Some(position) => self.discovered > 0 && self.end.is_none_or(|end| position < end),
        }
    }

    fn spend(&mut self, position: Option<RingPosition>, entry: &Peer) {
        self.all = self.all.saturating_sub(1);
        let part = if position.is_some() { &mut self.discovered } else { &mut self.partial };
        *part = part.saturating_sub(usize::from(entry.is_only_discovered()));
    }
}

impl PeerTable {
    /// The dials that are due, within the budget. The longest waiting peers come first, and among those of the same
    /// rank the next ones in the ring.
    pub(crate) fn due(&mut self, uptime: Duration) -> Vec<NetworkAction> {
        if self.deadline().is_none_or(|at| at > uptime) {
            return Vec::new();
        }
        let mut budget = self.budget();
        let mut due: Vec<(Duration, PeerId)> = self.waiting(budget).filter(|(at, _)| *at <= uptime).collect();
        due.sort_unstable_by_key(|(at, peer)| (at.as_secs() / RANK_WINDOW.as_secs(), self.position(*peer)));
        let mut dials = Vec::new();
        for (_, peer) in due {
            let position = self.position(peer);
            let entry = self.peers.get_mut(&peer).filter(|entry| budget.allows(position, entry));
            let Some(entry) = entry else { continue };
            let addresses = entry.addresses();
            if entry.banned || addresses.is_empty() {
                entry.state = State::Idle;
            } else {
                budget.spend(position, entry);
                entry.state = State::Dialing;
                entry.has_untried_address = false;
                let timeout = entry.backoff.dial_timeout(uptime);
                let is_configured = !entry.is_only_discovered();
                let repeats = !entry.backoff.is_quiet(uptime);
                dials.push(NetworkAction::Dial { peer, addresses, timeout, repeats, is_configured });
            }
        }
        dials
    }

    /// Uptime of the next dial. Peers outside the budget wait for the end of another dial instead.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        // A shortcut, because every turn of the engine calls this.
        if !self.peers.values().any(|entry| matches!(entry.state, State::Waiting(_))) {
            return None;
        }
        self.waiting(self.budget()).map(|(at, _)| at).min()
    }

    /// Peers within the budget that wait to be dialled, and when they are due.
    fn waiting(&self, budget: DialBudget) -> impl Iterator<Item = (Duration, PeerId)> {
        self.peers.iter().filter_map(move |(peer, entry)| match entry.state {
            State::Waiting(at) if budget.allows(self.position(*peer), entry) => {
                let is_for_ring = budget.end.is_some() && entry.is_only_discovered();
                Some((if is_for_ring { at + RANK_WINDOW } else { at }, *peer))
            }
            State::Waiting(_) | State::Idle | State::Dialing | State::Connected { .. } => None,
        })
    }

    fn budget(&self) -> DialBudget {
        let (connected, end) = self.ring();
        // Every dialled peer may answer, so no more are dialled than needed. This also keeps made-up peers from
        // blocking the configured ones.
        let discovered = if self.is_partial {
            COVERS.saturating_sub(connected)
        } else {
            ENOUGH.saturating_sub(connected).max(SUCCESSORS)
        };
        let others = self.partial.iter().filter(|peer| self.connection(peer).is_some()).take(ENOUGH).count();
        let mut budget =
            DialBudget { all: MAX_DIALS, discovered, partial: ENOUGH.saturating_sub(connected + others), end };
        for (peer, entry) in self.peers.iter().filter(|(_, entry)| entry.state == State::Dialing) {
            budget.spend(self.position(*peer), entry);
        }
        budget
    }

    fn position(&self, peer: PeerId) -> Option<RingPosition> {
        (!self.partial.contains(&peer)).then_some((peer < self.me, peer))
    }

    /// The number of connected full peers. If there are [`ENOUGH`], also the position of the last of the [`SUCCESSORS`]
    /// connected ones that follow this node.
    fn ring(&self) -> (usize, Option<RingPosition>) {
        let ring = self.peers.range(self.me..).chain(self.peers.range(..self.me));
        let mut connected = 0;
        let mut last = None;
        let ring = ring.filter(|(_, entry)| matches!(entry.state, State::Connected { .. }));
        for position in ring.filter_map(|(peer, _)| self.position(*peer)) {
            connected += 1;
            if connected == SUCCESSORS {
                last = Some(position);
            }
        }
        (connected, if connected >= ENOUGH { last } else { None })
    }
}
