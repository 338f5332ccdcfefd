//! Passes readings and the reports of neighbours to the [wall clock](crate::wall_clock), and acts on its judgement.

use super::neighbours::Neighbours;
use crate::base::ids::PeerId;
use crate::base::timestamp::Now;
use crate::neighbour::local::Local;

/// Acts once on each change of the wall clock.
#[derive(Debug, Default)]
pub(super) struct ClockFollower {
    /// The changes of the wall clock on which it has acted.
    changes: u64,
}

impl ClockFollower {
    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Sets the time for everything until the next call.
    pub(super) fn set_time(&mut self, now: Now, local: &mut Local, neighbours: &mut Neighbours) {
        local.uptime = now.uptime;
        let clock = local.replica.clock();
        if clock.is_lower_bound()
            && !clock.has_met_peer()
            && neighbours.values().any(|neighbour| neighbour.is_clock_overdue(now.uptime))
        {
            local.replica.on_peer_met();
        }
        local.replica.set_time(now);
        if self.is_behind(local) {
            // A neighbour may have had the new time all along.
            for neighbour in neighbours.values() {
                neighbour.compare_clocks(local);
            }
            self.follow(local, neighbours);
        }
    }

    /// `peer` has reported its clock.
    pub(super) fn on_report(&mut self, peer: &PeerId, local: &mut Local, neighbours: &mut Neighbours) {
        if let Some(neighbour) = neighbours.get(peer) {
            neighbour.compare_clocks(local);
        }
        if self.is_behind(local) {
            self.follow(local, neighbours);
        }
    }

    fn is_behind(&self, local: &Local) -> bool {
        local.replica.clock().changes() != self.changes
    }

    /// Begins the corrections that follow from a new judgement, and reports that to the neighbours.
    fn follow(&mut self, local: &mut Local, neighbours: &mut Neighbours) {
        self.changes = local.replica.clock().changes();
        local.replica.on_clock_change(|| local.custody.unconfirmed_keys());
        for neighbour in neighbours.values_mut() {
            neighbour.on_clock_change(local);
        }
    }
}
