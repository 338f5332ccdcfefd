//! Judges the wall clock of the machine, and keeps the time by which this node writes and expires documents.
//!
//! The node's time is that of the wall clock, unless the uptime or the last checkpoint contradicts that. Then the node
//! counts on by its uptime, until the kernel or a peer confirms the wall clock. In doubt it prefers the earlier time:
//! that destroys nothing, and timestamps can be raised later, but never lowered.
//!
//! Nothing on a machine shows how long it was off. So the node follows a plausible clock after a reboot, and records the
//! downtime as a [gap](Gaps), which adds to no document's age until it is confirmed.

mod checkpoint;
mod gaps;

pub use checkpoint::ClockCheckpoint;
pub use gaps::Gaps;

use crate::base::timestamp::{EARLIEST, Now, Timestamp, is_later, is_unset};
use gaps::OPEN;
use std::num::NonZeroU32;
use std::time::Duration;

/// After a reboot, a clock that is further ahead of the checkpoint counts as wrong until it is confirmed.
const MAX_DOWNTIME: Duration = Duration::from_secs(30 * 86_400);

/// The same for a store without a checkpoint, and its newest row. A backup may be much older than a last shutdown.
const MAX_STORE_AGE: Duration = Duration::from_secs(2 * 365 * 86_400);

/// A smaller correction is not worth rewriting documents.
const MIN_CORRECTION: Duration = Duration::from_secs(1);

/// The resolution of timestamps.
const INSTANT: Duration = Duration::from_millis(1);

/// What a node knows about the wall clock of its machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockState {
    /// Only the uptime confirms it.
    #[default]
    Steady = 0,
    /// The kernel reports that a time server keeps it.
    Synchronised = 1,
    /// A peer or the kernel has confirmed it, and it has not jumped since.
    Confirmed = 2,
    /// The node uses it, but delays expiry by its [`Gaps`].
    Unconfirmed = 3,
    /// It was never set, or it has jumped. The node does not use it.
    Wrong = 4,
}

/// What a node sends its neighbours about its clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReport {
    /// The time of the node.
    pub time: Duration,
    /// The wall clock of its machine.
    pub wall: Duration,
    /// Equal on nodes that read the same clock. None: unknown.
    pub machine: Option<NonZeroU32>,
    /// Whether a second source has confirmed `time`.
    pub is_confirmed: bool,
    /// Whether its wall clock has made a jump that nothing has confirmed, or was never set.
    pub has_doubts: bool,
    /// Whether the true time is later than `time` by an unknown amount.
    pub is_lower_bound: bool,
    /// Whether another node has had an earlier time.
    pub is_disputed: bool,
    /// Whether its kernel reports that a time server keeps `wall`.
    pub has_time_server: bool,
}

impl ClockReport {
    /// Earlier releases send only their time.
    pub(crate) fn of_earlier_release(time: Duration) -> Self {
        let is_unset = is_unset(time);
        Self {
            time,
            wall: time,
            machine: None,
            is_confirmed: false,
            has_doubts: is_unset,
            is_lower_bound: is_unset,
            is_disputed: false,
            has_time_server: false,
        }
    }
}

/// News about the age of stored rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Correction {
    /// What this node wrote from `since` to `until` is dated too early `by` this much.
    WasBehind {
        since: Duration,
        until: Duration,
        by: Duration,
        /// False if the earlier time was confirmed too. Either a peer had the same wrong time, or this is a virtual
        /// machine that was paused, and its writes have the right dates.
        is_certain: bool,
        /// A peer with another time may have built on the writes until then, even without acknowledging them.
        shared_until: Option<Duration>,
    },
    /// This node has accepted rows from peers whose times were behind `by` up to this much, and had reached `until`.
    PeerWasBehind { until: Duration, by: Duration },
    /// These gaps have ended. For a write after `confirmed_until`, they may be no downtime, but the error of its clock.
    GapsClosed { gaps: Gaps, confirmed_until: Option<Duration> },
}

/// The time of one node.
#[derive(Debug)]
pub(crate) struct WallClock {
    machine: Option<NonZeroU32>,
    known: ClockCheckpoint,
    /// Whether `known` is from an earlier process.
    has_checkpoint: bool,
    /// Whether that process left a checkpoint that cannot be read.
    has_lost_checkpoint: bool,
    /// Whether another machine may have the writes of this boot, and may have edited them by a right clock.
    has_met_other_machine: bool,
    last_reading: Option<Now>,
    corrections: Vec<Correction>,
    /// Grows when the time jumps, or the judgement of the wall clock changes.
    changes: u64,
}

impl WallClock {
    pub(crate) fn new(machine: Option<NonZeroU32>, checkpoint: Option<ClockCheckpoint>) -> Self {
        let has_lost_checkpoint = checkpoint == Some(ClockCheckpoint::default());
        Self {
            machine,
            has_checkpoint: checkpoint.is_some() && !has_lost_checkpoint,
            has_lost_checkpoint,
            has_met_other_machine: checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.has_met_peer),
            known: checkpoint.unwrap_or_default(),
            last_reading: None,
            corrections: Vec::new(),
            changes: 0,
        }
    }

    /// Whether [`WallClock::restore`] takes a row that was written at `time` into account.
    pub(crate) fn believes(&self, time: Duration, wall: Duration) -> bool {
        if self.has_checkpoint {
            !is_later(time, self.known.time)
        } else {
            !is_unset(time) && (is_unset(wall) || !is_later(time, wall))
        }
    }

    /// Takes the times of the stored rows into account, before the first reading.
    pub(crate) fn restore(&mut self, stored: impl Iterator<Item = Duration>, wall: Duration) {
        let newest = stored.filter(|time| self.believes(*time, wall)).max();
        if self.has_checkpoint {
            if self.known.run_since.is_none() {
                // A power cut leaves a checkpoint that is some minutes older than the last writes.
                let checkpoint = self.known.time;
                self.known.time = checkpoint.max(newest.unwrap_or_default());
                if self.known.confirmed_until == Some(checkpoint) {
                    self.known.confirmed_until = Some(self.known.time);
                }
            }
            return;
        }
        // Without a checkpoint, as after a restore, the newest row stands for it.
        let Some(newest) = newest else { return };
        if is_unset(wall) || (!self.has_lost_checkpoint && wall > newest + MAX_STORE_AGE) {
            self.known = ClockCheckpoint::at(newest).after_reboot();
            self.has_checkpoint = true;
        } else if is_later(wall, newest) {
            self.known.gaps.add(wall, wall - newest);
        }
        if !self.has_lost_checkpoint {
            // The dates in a backup are believed, or a restore would bring expired documents back to the whole mesh.
            self.known.confirmed_until = Some(newest);
        }
    }

    /// Advances the time to a new reading of the machine's clocks.
    pub(crate) fn read(&mut self, now: Now) {
        let has_jumped = match self.last_reading.replace(now) {
            Some(last) => {
                let passed = now.uptime.saturating_sub(last.uptime);
                self.known.advance(passed);
                !agree(last.wall + passed, now.wall)
            }
            None => {
                self.begin(now.wall);
                true
            }
        };
        if has_jumped {
            self.judge_jump(now.wall);
        }
        if agree(self.known.time, now.wall) {
            self.known.time = now.wall;
        }
        if now.is_synchronised && !is_unset(now.wall) {
            self.confirm(now.wall);
            // No later correction concerns what was written until now. A peer cannot show that, because two machines
            // may resume from the same wrong time.
            self.known.run_since = Some(now.wall + INSTANT);
        }
    }

    fn begin(&mut self, wall: Duration) {
        if !self.has_checkpoint {
            self.known.time = wall;
        } else if self.known.run_since.is_none() {
            // The writes of this boot must be later than those of the last one.
            self.known.time += INSTANT;
        }
        self.known.run_since.get_or_insert(self.known.time);
        self.on_alone();
    }

    /// Decides whether to follow a wall clock that is new, or was set.
    fn judge_jump(&mut self, wall: Duration) {
        self.changes += 1;
        let wall = self.without_lead(wall);
        let time = self.known.time;
        if is_unset(wall) {
            self.known.is_lower_bound |= is_unset(time);
        } else if is_later(time, wall) {
            if !self.disproves(wall) {
                // Either clock may be the wrong one.
                self.move_to(wall, true);
                self.known.is_lower_bound = true;
            }
        } else if self.has_met_other_machine && !is_unset(time) && is_later(wall, time) {
            // If the clock is wrong, the corrected writes would undo those edits. So it needs a confirmation.
        } else if is_unset(time) || (self.known.is_lower_bound && wall <= time + MAX_DOWNTIME) {
            self.move_to(wall, true);
            self.known.is_lower_bound = false;
        }
    }

    /// Subtracts the known lead from the clock of a machine that has booted, but not behind the checkpoint.
    ///
    /// Setting the clock may not have reached the hardware, so only a boot shows whether the lead is gone. Until that is
    /// confirmed, the node prefers the earlier time, which a peer can correct.
    fn without_lead(&self, wall: Duration) -> Duration {
        match self.known.lead {
            Some(lead) if self.known.is_lower_bound && is_later(wall, self.known.time) => {
                wall.saturating_sub(lead).max(self.known.time)
            }
            Some(_) | None => wall,
        }
    }

    /// Measures the lead of a wall clock that is ahead of the time server of a peer.
    fn measure_lead(&mut self, theirs: &ClockReport) {
        let wall = self.wall();
        if !theirs.has_time_server || self.state() != ClockState::Wrong || !is_later(wall, theirs.time) {
            return;
        }
        // The lead has shrunk, so the node has subtracted too much. A delayed report only seems earlier.
        if self.known.lead.is_some() && theirs.time >= self.known.time + MIN_CORRECTION {
            self.confirm(theirs.time);
        }
        let lead = wall.saturating_sub(self.known.time);
        let is_new = self.known.lead.is_none_or(|known| known.abs_diff(lead) >= MIN_CORRECTION);
        if is_new && agree(self.known.time, theirs.time) {
            self.known.lead = Some(lead);
            self.changes += 1;
        }
    }

    /// Whether `time` is too early to be true: it was never set, or a later one was confirmed.
    fn disproves(&self, time: Duration) -> bool {
        is_unset(time) || self.known.confirmed_until.is_some_and(|confirmed| is_later(confirmed, time))
    }

    /// Compares the clock with that of a neighbour. `is_ephemeral`: whether its data ends with its pod.
    pub(crate) fn compare(&mut self, theirs: &ClockReport, is_ephemeral: bool) {
        self.judge_report(theirs, is_ephemeral);
        self.measure_lead(theirs);
        self.on_peer_met(theirs.machine);
        // One that is further behind dates its corrected edits with the same margin.
        if !agree(theirs.time, self.known.time) && self.known.shared_until != Some(OPEN) {
            self.known.shared_until = Some(OPEN);
            self.changes += 1;
        }
    }

    /// A peer may have the writes of this boot, with their present timestamps. `machine`: its clock, if that is known.
    pub(crate) fn on_peer_met(&mut self, machine: Option<NonZeroU32>) {
        self.has_met_other_machine |= machine.is_none() || machine != self.machine;
        if !self.known.has_met_peer {
            self.known.has_met_peer = true;
            self.changes += 1;
        }
    }

    fn judge_report(&mut self, theirs: &ClockReport, is_ephemeral: bool) {
        let wall = self.wall();
        if theirs.time > Timestamp::MAX.wall() || self.state() == ClockState::Synchronised {
            return;
        }
        let has_own_clock = matches!((self.machine, theirs.machine), (Some(ours), Some(theirs)) if ours != theirs);
        // A node on this machine shows only that the clock fits its own checkpoint, and a new pod has none.
        let is_witness = has_own_clock || (!theirs.has_doubts && (theirs.is_confirmed || !is_ephemeral));
        if is_witness
            && !is_unset(wall)
            && (agree(wall, theirs.wall) || (theirs.is_confirmed && agree(wall, theirs.time)))
        {
            self.confirm(wall);
            return;
        }
        if is_witness || is_unset(wall) {
            self.catch_up(theirs);
        }
        if self.known.is_confirmed || theirs.is_lower_bound {
            return;
        }
        if theirs.is_confirmed && agree(self.known.time, theirs.time) {
            self.confirm(self.known.time);
        } else if theirs.is_confirmed && is_unset(wall) && !is_unset(theirs.time) {
            // This node has its time from a neighbour that was ahead.
            self.confirm(theirs.time);
        } else if theirs.has_time_server && is_later(self.known.time, theirs.time) && !self.disproves(theirs.time) {
            // The clock of this machine is ahead. Its writes would win every conflict until somebody sets it.
            self.confirm(theirs.time);
        } else if is_later(self.known.time, theirs.time) && self.known.gaps.dispute(self.known.time - theirs.time) {
            self.changes += 1;
        }
    }

    /// A node that does not know the time takes the later one of a neighbour.
    fn catch_up(&mut self, theirs: &ClockReport) {
        let time = self.known.time;
        let has_no_clock = is_unset(self.wall());
        let is_behind = if self.known.is_lower_bound {
            theirs.time >= time + MIN_CORRECTION
        } else {
            // The neighbour from which it has the time may have been wrong.
            has_no_clock && !self.known.is_confirmed && is_later(theirs.time, time)
        };
        let is_plausible = is_unset(time) || theirs.is_confirmed || theirs.time <= time + MAX_DOWNTIME;
        let is_doubtful = (theirs.has_doubts || theirs.is_disputed) && !theirs.is_confirmed;
        if is_doubtful && self.state() != ClockState::Wrong {
            // Its time is no better than the clock of this machine.
            return;
        }
        // The next reading would undo a move to a time near the wall clock.
        if is_behind && is_plausible && !agree(theirs.time, self.wall()) {
            // Any date is better than one in 1970. Otherwise a doubtful time must move no write ahead of later ones.
            self.move_to(theirs.time, is_unset(time) || !is_doubtful || agree(time, theirs.time));
            if is_unset(time) && !is_unset(theirs.time) && is_doubtful {
                // Nothing shows how old the earlier documents are.
                self.known.gaps.add(self.known.run_since.unwrap_or(theirs.time), theirs.time - EARLIEST);
            }
            self.known.is_lower_bound = theirs.is_lower_bound;
        } else if self.known.is_lower_bound && has_no_clock && !is_doubtful && agree(time, theirs.time) {
            // The machine was off only briefly. So a later jump of its clock needs a confirmation, like any other.
            self.known.is_lower_bound = false;
            self.changes += 1;
        }
    }

    /// This node has accepted a write that was `written` then, and whose lifetime is over by the node's time.
    ///
    /// A peer that is further behind may have relayed it from a third clock, which no report shows. Both may lose their
    /// disks once this node has the write. So the end of the dispute must not expire it.
    pub(crate) fn on_overdue_write(&mut self, written: Duration) {
        if self.known.gaps.widen_dispute(self.known.time.saturating_sub(written)) {
            self.changes += 1;
        }
    }

    /// The last neighbour is gone. What is written from now on is dated by this node's time, which is its true age.
    pub(crate) fn on_alone(&mut self) {
        if self.known.shared_until == Some(OPEN) {
            self.known.shared_until = Some(self.known.time);
        }
        if self.known.gaps.end_dispute(self.known.time) {
            self.changes += 1;
        }
    }

    /// Two sources agree that it is `time`.
    fn confirm(&mut self, time: Duration) {
        if !agree(time, self.known.time) {
            // The lead was measured against the time that is now given up.
            self.known.lead = None;
        }
        self.move_to(time, true);
        if !self.known.gaps.is_empty() {
            let gaps = std::mem::take(&mut self.known.gaps);
            if let Some(dispute) = gaps.dispute {
                let by = dispute.length;
                let latest_of_peers = time.saturating_sub(by.saturating_sub(gaps.spread));
                self.corrections.push(Correction::PeerWasBehind { until: dispute.until.min(latest_of_peers), by });
            }
            let gaps = gaps.without_dispute();
            if !gaps.is_empty() {
                self.corrections.push(Correction::GapsClosed { gaps, confirmed_until: self.known.confirmed_until });
            }
        }
        if !self.known.is_confirmed {
            self.changes += 1;
        }
        self.known.is_confirmed = true;
        self.known.is_lower_bound = false;
        self.known.confirmed_until = Some(time);
    }

    /// `redates`: whether the new time is good enough for the earlier writes of this boot.
    fn move_to(&mut self, time: Duration, redates: bool) {
        let before = std::mem::replace(&mut self.known.time, time);
        if time >= before + MIN_CORRECTION {
            let by = time - before;
            let since = self.known.run_since.unwrap_or(before);
            self.corrections.push(Correction::WasBehind {
                since,
                until: before,
                by,
                // A peer may have built on the writes. Moving them by less than clocks differ could undo its edits.
                is_certain: redates && !self.known.is_confirmed && (is_later(time, before) || !self.known.has_met_peer),
                shared_until: self.known.shared_until.take(),
            });
            // The corrected writes move behind the gap, so that only older ones lie before it.
            let corrected_since = (since + by).min(time);
            self.known.run_since = Some(corrected_since);
            if is_later(time, before) && !is_unset(before) {
                self.known.gaps.add(corrected_since, by);
            }
        } else if is_later(before, time) {
            self.known.gaps.set_back(before - time);
            // Until then, a timestamp does not show whether it is from before this jump or after it.
            self.known.run_since = Some(before + INSTANT);
        } else {
            return;
        }
        self.known.is_confirmed = false;
        self.changes += 1;
    }

    /// The time of this node, since the Unix epoch.
    pub(crate) const fn time(&self) -> Duration {
        self.known.time
    }

    /// The wall clock at the last reading.
    pub(crate) fn wall(&self) -> Duration {
        self.last_reading.map_or(self.known.time, |now| now.wall)
    }

    pub(crate) const fn checkpoint(&self) -> &ClockCheckpoint {
        &self.known
    }

    /// See [`ClockReport::is_lower_bound`].
    pub(crate) const fn is_lower_bound(&self) -> bool {
        self.known.is_lower_bound
    }

    pub(crate) const fn has_met_peer(&self) -> bool {
        self.known.has_met_peer
    }

    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn take_corrections(&mut self) -> Vec<Correction> {
        std::mem::take(&mut self.corrections)
    }

    pub(crate) fn state(&self) -> ClockState {
        if is_unset(self.wall()) || !agree(self.known.time, self.wall()) {
            ClockState::Wrong
        } else if self.last_reading.is_some_and(|now| now.is_synchronised) {
            ClockState::Synchronised
        } else if self.known.is_confirmed {
            ClockState::Confirmed
        } else if self.known.is_lower_bound || !self.known.gaps.is_empty() {
            ClockState::Unconfirmed
        } else {
            ClockState::Steady
        }
    }

    pub(crate) fn report(&self) -> ClockReport {
        // A mere dispute is left out: it must not keep this node from confirming the peer that corrects its clock.
        let has_doubts = self.state() == ClockState::Wrong || self.known.is_lower_bound || self.known.gaps.has_jumps();
        ClockReport {
            time: self.known.time,
            wall: self.wall(),
            machine: self.machine,
            is_confirmed: self.known.is_confirmed,
            has_doubts,
            is_lower_bound: self.known.is_lower_bound,
            is_disputed: self.known.gaps.dispute.is_some(),
            has_time_server: self.state() == ClockState::Synchronised,
        }
    }
}

/// Whether two times differ by no more than clocks that are set do.
pub(crate) fn agree(one: Duration, other: Duration) -> bool {
    !is_later(one, other) && !is_later(other, one)
}
