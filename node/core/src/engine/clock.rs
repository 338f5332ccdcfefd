//! Passes readings and the reports of neighbours to the [wall clock](crate::wall_clock), and acts on its judgement.

use super::MeshEngine;
use crate::base::ids::PeerId;
use crate::base::timestamp::Now;
use crate::base::wall_clock::ClockCheckpoint;
use crate::neighbour::Neighbour;
use crate::replica::batch::PendingRows;
use std::time::Duration;

impl MeshEngine {
    /// The time of this node at `uptime`, and how far it can be trusted.
    pub fn clock(&self, uptime: Duration) -> ClockCheckpoint {
        let mut clock = self.local.replica.clock().checkpoint().clone();
        clock.advance(uptime.saturating_sub(self.local.uptime));
        clock
    }

    /// See [`Stats::is_correcting_dates`](crate::Stats::is_correcting_dates).
    pub fn is_correcting_dates(&self) -> bool {
        self.local.replica.next_correction().is_some()
    }

    /// Sets the time for everything until the next call.
    pub(super) fn set_time(&mut self, now: Now) {
        self.local.uptime = now.uptime;
        let clock = self.local.replica.clock();
        if clock.is_lower_bound()
            && !clock.has_met_peer()
            && self.neighbours.values().any(|it| it.is_clock_overdue(now.uptime))
        {
            self.local.replica.on_peer_met();
        }
        self.local.replica.set_time(now);
        if self.local.replica.clock().changes() != self.clock_changes {
            // A neighbour may have had the new time all along.
            for neighbour in self.neighbours.values() {
                neighbour.compare_clocks(&mut self.local, self.has_operator);
            }
            self.follow_clock();
        }
    }

    /// `peer` has reported its clock.
    pub(super) fn on_clock_report(&mut self, peer: &PeerId) {
        if let Some(neighbour) = self.neighbours.get(peer) {
            neighbour.compare_clocks(&mut self.local, self.has_operator);
        }
        if self.local.replica.clock().changes() != self.clock_changes {
            self.follow_clock();
        }
    }

    /// Begins the corrections that follow from a new judgement, and reports that to the neighbours.
    fn follow_clock(&mut self) {
        self.clock_changes = self.local.replica.clock().changes();
        self.local.replica.on_clock_change(|| self.local.custody.unconfirmed_keys());
        for neighbour in self.neighbours.values_mut() {
            neighbour.on_clock_change(&self.local);
        }
    }

    /// Corrects some of the rows that were dated by a wrong clock. Each is a new write.
    pub(super) fn correct_dates(&mut self, batch: &mut PendingRows<'_>) {
        let mut has_changed_leftover = false;
        for (key, since) in self.local.replica.correct_some(batch) {
            has_changed_leftover |= !self.hold.has(&key);
            self.local.record_change(&key, None, batch);
            self.broadcast(&key, Some(since), None, None);
        }
        if has_changed_leftover {
            self.local.custody.restart_handoff();
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
    }
}
