//! Hybrid logical clock (HLC): timestamps that respect causality and stay near wall time.
//!
//! They decide between concurrent writes, and between deletes and edits.
//!
//! Source: Kulkarni et al., "Logical Physical Clocks", OPODIS 2014.

use std::time::Duration;

/// The two clocks, read by the driver once for each input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Wall time since the Unix epoch according to the host; may jump. Timestamps come from it.
    pub wall: Duration,
    /// Time since some fixed moment; never goes back. Timers come from it.
    pub uptime: Duration,
}

/// No node ran before 2026. A clock that shows an earlier time was never set: many devices boot in 1970 or 2000.
const EARLIEST: Duration = Duration::from_secs(1_767_225_600);

/// Whether `wall` is the time of a clock that was never set.
pub fn is_unset(wall: Duration) -> bool {
    wall < EARLIEST
}

/// 48 bits of milliseconds since the Unix epoch, a 15-bit counter, and one bit that marks an expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Bits below the milliseconds: the counter and the expiry bit.
    const BELOW_MILLIS: u32 = 16;

    /// Set in the tombstone of an expired document, never in a write.
    const EXPIRY: u64 = 1;

    /// The highest timestamp that a document may have, in the year 6429. Higher ones leave no room for later writes.
    pub(crate) const MAX: Self = Self(u64::MAX >> 1);

    /// That of every default: before all writes of nodes that know the time.
    pub(crate) const DEFAULT: Self = Self((EARLIEST.as_secs() * 1000) << Self::BELOW_MILLIS);

    /// The first timestamp of a moment.
    pub(crate) fn at(wall: Duration) -> Self {
        let millis = u64::try_from(wall.as_millis()).unwrap_or(u64::MAX);
        Self(millis.min(u64::MAX >> Self::BELOW_MILLIS) << Self::BELOW_MILLIS)
    }

    /// The next timestamp for a write. A full counter carries into the milliseconds, which keeps the order.
    const fn next(self) -> Self {
        // With the expiry bit set, adding one clears it and raises the counter.
        Self(self.expired().0.saturating_add(1))
    }

    /// The tombstone timestamp of a document that expired after a write with this timestamp. It sorts above that write
    /// and below every other, even below a write of the same millisecond that the expiring node had not seen.
    #[must_use]
    pub const fn expired(self) -> Self {
        Self(self.0 | Self::EXPIRY)
    }

    /// Whether this timestamp marks an expiry, not a write or delete by an application.
    pub const fn is_expiry(self) -> bool {
        self.0 & Self::EXPIRY == Self::EXPIRY
    }

    /// The timestamp of the last write, with the expiry bit cleared.
    #[must_use]
    pub const fn without_expiry(self) -> Self {
        Self(self.0 & !Self::EXPIRY)
    }

    /// Wall time of the timestamp since the Unix epoch.
    pub const fn wall(self) -> Duration {
        Duration::from_millis(self.0 >> Self::BELOW_MILLIS)
    }
}

/// How far ahead of the wall clock a received timestamp may move the clock. A node whose clock is a year ahead must not
/// move the whole mesh.
const MAX_DRIFT: Duration = Duration::from_secs(300);

/// If the wall clock is set back by at most this, timestamps keep rising until it has caught up; a day covers every
/// time-zone error. A clock that is set back further was wrong before, and timestamps follow the corrected time.
const MAX_SET_BACK: Duration = Duration::from_secs(86_400);

/// Whether `wall` is later than `other` by more than clocks that are set differ.
pub(crate) fn is_later(wall: Duration, other: Duration) -> bool {
    wall > other.saturating_add(MAX_DRIFT)
}

/// The clock of one node.
#[derive(Debug, Default)]
pub struct Clock {
    /// The latest timestamp that was issued or observed.
    last: Timestamp,
    /// The latest timestamp that came from this node's wall clock.
    last_local: Timestamp,
    /// The latest timestamp that other nodes took from their own clocks.
    last_remote: Timestamp,
    /// Wall time trusted at the first reading, or confirmed by other nodes since, and the uptime at that moment.
    reference: Option<Now>,
    /// The [`checkpoint`](Self::checkpoint) of the previous process.
    previous_checkpoint: Option<Duration>,
    /// If the wall clock was never set: how far it is behind, as far as this is known.
    behind: Option<Duration>,
}

impl Clock {
    /// A clock that continues from the [`checkpoint`](Self::checkpoint) of the previous process, if there was one.
    pub fn from_checkpoint(checkpoint: Option<Duration>) -> Self {
        Self { previous_checkpoint: checkpoint, ..Self::default() }
    }

    /// The latest timestamp that was issued or observed.
    pub(crate) const fn last(&self) -> Timestamp {
        self.last
    }

    /// Replaces the time of a wall clock that was never set by the one that other nodes have shown, to this process or
    /// the previous one.
    pub(crate) fn correct(&mut self, now: Now) -> Now {
        if !is_unset(now.wall) {
            if self.behind.take().is_some() && self.reference.is_some_and(|reference| is_unset(reference.wall)) {
                // The time so far was wrong and confirms nothing.
                (self.reference, self.previous_checkpoint) = (None, None);
            }
            return now;
        }
        let previous = self.previous_checkpoint.unwrap_or_default();
        let behind = *self.behind.get_or_insert_with(|| previous.saturating_sub(now.wall));
        Now { wall: now.wall + behind, ..now }
    }

    /// Takes over the time of another node if the wall clock was never set and that node's is later. Returns the new
    /// value of `wall`.
    pub(crate) fn catch_up(&mut self, theirs: Duration, wall: Duration) -> Duration {
        let Some(behind) = &mut self.behind else { return wall };
        if !is_later(theirs, wall) || theirs > Timestamp::MAX.wall() {
            return wall;
        }
        *behind += theirs - wall;
        self.last_remote = Timestamp::at(theirs);
        theirs
    }

    /// Returns the timestamp of a write: above `floor`, which is that of the row that the write replaces, and above
    /// everything that this clock issued or observed, unless that is more than [`MAX_SET_BACK`] ahead. `floor` is not
    /// remembered, so a single row from the future does not move the clock.
    pub fn tick(&mut self, wall: Duration, floor: Option<Timestamp>) -> Timestamp {
        let is_continued = self.last.wall() <= wall.saturating_add(MAX_SET_BACK);
        self.last = if is_continued { self.last.next().max(Timestamp::at(wall)) } else { Timestamp::at(wall) };
        self.last_local = self.last_local.max(self.last);
        floor.map_or(self.last, |floor| self.last.max(floor.next()))
    }

    /// Wall time for expiry decisions. If the wall clock is set forward, this follows only as far as uptime has passed
    /// here, or as the timestamps of other nodes reach. Time during which this node was down does not count.
    pub fn trusted_time(&mut self, now: Now) -> Duration {
        self.limit_jump(now, MAX_DRIFT)
    }

    /// [`Self::trusted_time`] without the allowed drift, from which the next process continues. With the drift, every
    /// restart would trust a wrong clock a little more.
    pub fn checkpoint(&mut self, now: Now) -> Duration {
        self.limit_jump(now, Duration::ZERO)
    }

    /// The wall time, but at most `drift` ahead of what uptime or other nodes confirm.
    fn limit_jump(&mut self, now: Now, drift: Duration) -> Duration {
        let wall = self.previous_checkpoint.map_or(now.wall, |previous| previous.min(now.wall));
        let reference = self.reference.get_or_insert(Now { wall, ..now });
        let by_uptime = reference.wall + now.uptime.saturating_sub(reference.uptime);
        if self.last_remote.wall() <= by_uptime {
            return now.wall.min(by_uptime + drift);
        }
        // From now on, uptime is added to the time that other nodes confirmed.
        *reference = Now { wall: self.last_remote.wall(), ..now };
        now.wall.min(self.last_remote.wall() + drift)
    }

    /// Takes a timestamp into account that was stored before a restart.
    pub fn restore(&mut self, stored: Timestamp, wall: Duration) {
        if self.previous_checkpoint.is_none() {
            self.observe(stored, wall);
        } else if stored.wall() <= wall.saturating_add(MAX_DRIFT) {
            // It may be our own, from a time when our clock was already wrong.
            self.last_local = self.last_local.max(stored);
            self.last = self.last.max(stored);
        }
    }

    /// Takes the timestamp of another node into account. Returns false if it is more than [`MAX_DRIFT`] ahead of the
    /// wall clock; then it is ignored.
    pub fn observe(&mut self, seen: Timestamp, wall: Duration) -> bool {
        let is_near = seen.wall() <= wall.saturating_add(MAX_DRIFT);
        if is_near {
            // An earlier one may be our own, or that of a write on top of ours, and does not confirm our clock.
            if seen.wall() > self.last_local.wall() {
                self.last_remote = self.last_remote.max(seen);
            }
            self.last = self.last.max(seen);
        }
        is_near
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: Duration = Duration::from_secs(1_700_000_000);

    #[test]
    fn timestamps_rise_while_wall_clock_stands_or_goes_back() {
        let mut clock = Clock::default();
        let first = clock.tick(NOON, None);
        let second = clock.tick(NOON, None);
        let third = clock.tick(NOON - Duration::from_secs(3600), None);
        assert!(first < second && second < third);
    }

    #[test]
    fn clock_a_year_ahead_follows_wall_time_once_corrected() {
        let (mut clock, year) = (Clock::default(), Duration::from_secs(365 * 86_400));
        clock.trusted_time(Now { wall: NOON, uptime: Duration::ZERO });
        let ahead = clock.tick(NOON + year, None);
        assert_eq!(clock.tick(NOON, None), Timestamp::at(NOON));
        assert!(clock.tick(NOON, None) > Timestamp::at(NOON));
        assert!(clock.tick(NOON, Some(ahead)) > ahead, "rows from the future must stay editable");
        // The node still recognises its own timestamps of that time.
        clock.observe(ahead, NOON + year);
        let now = Now { wall: NOON + year, uptime: Duration::from_secs(1) };
        assert!(clock.trusted_time(now) <= NOON + Duration::from_secs(1) + MAX_DRIFT);
    }

    #[test]
    fn time_advances_from_what_other_nodes_confirmed() {
        let (mut clock, later) = (Clock::default(), NOON + Duration::from_secs(365 * 86_400));
        let now = |wall, seconds| Now { wall, uptime: Duration::from_secs(seconds) };
        clock.trusted_time(now(NOON, 0));
        assert!(clock.trusted_time(now(later, 1)) < later, "not confirmed by another node");
        clock.observe(Timestamp::at(later), later);
        assert_eq!(clock.trusted_time(now(later, 1)), later);
        let hour = Duration::from_secs(3600);
        assert_eq!(clock.trusted_time(now(later + hour, 3601)), later + hour);
        assert_eq!(clock.checkpoint(now(later + hour, 3601)), later + hour);
    }

    #[test]
    fn timestamp_a_year_ahead_does_not_move_the_clock() {
        let mut clock = Clock::default();
        let ahead = Timestamp::at(NOON + Duration::from_secs(365 * 86_400));
        assert!(!clock.observe(ahead, NOON));
        assert!(clock.tick(NOON, None).wall() <= NOON);
    }

    #[test]
    fn expiry_sorts_between_its_write_and_the_next() {
        let written = Timestamp::at(NOON);
        assert!(written < written.expired() && written.expired().is_expiry());
        assert!(written.expired() < written.next() && written.expired().next() == written.next());
        assert_eq!(written.expired().without_expiry(), written);
        assert!(Clock::default().tick(Duration::ZERO, Some(written.expired())) > written.expired());
        let mut last = Timestamp(written.0 | 0xfff0);
        for _ in 0..40 {
            let next = last.next();
            assert!(next > last && !next.is_expiry());
            last = next;
        }
    }

    #[test]
    fn forward_jump_is_trusted_only_after_uptime_or_confirmation() {
        let now = |wall, uptime| Now { wall, uptime: Duration::from_secs(uptime) };
        let year = Duration::from_secs(365 * 86_400);
        let mut clock = Clock::default();
        assert_eq!(clock.trusted_time(now(NOON, 5)), NOON);
        assert!(clock.trusted_time(now(NOON + year, 6)) <= NOON + Duration::from_secs(1) + MAX_DRIFT);
        assert_eq!(clock.trusted_time(now(NOON + Duration::from_secs(900), 905)), NOON + Duration::from_secs(900));
        clock.observe(Timestamp::at(NOON + year), NOON + year);
        assert_eq!(clock.trusted_time(now(NOON + year, 906)), NOON + year);
    }

    #[test]
    fn wrong_clock_is_not_trusted_after_any_number_of_restarts() {
        let year = Duration::from_secs(365 * 86_400);
        let now = |uptime| Now { wall: NOON + year, uptime: Duration::from_secs(uptime) };
        let mut known = NOON;
        for _ in 0..100 {
            let mut clock = Clock::from_checkpoint(Some(known));
            // Written here before the restart, by the same clock.
            clock.restore(Timestamp::at(NOON + year), NOON + year);
            assert!(clock.trusted_time(now(0)) <= known + MAX_DRIFT);
            assert!(clock.trusted_time(now(9)) <= known + Duration::from_secs(9) + MAX_DRIFT);
            known = clock.checkpoint(now(9));
        }
        assert_eq!(known, NOON + Duration::from_secs(900), "the checkpoint must advance with uptime only");
        let mut clock = Clock::from_checkpoint(Some(known));
        clock.restore(Timestamp::at(NOON), NOON + year);
        clock.observe(Timestamp::at(NOON + year), NOON + year);
        assert_eq!(clock.trusted_time(now(1)), NOON + year, "others agree");
        let early = Now { wall: NOON - year, uptime: Duration::ZERO };
        assert_eq!(Clock::from_checkpoint(Some(known)).trusted_time(early), early.wall, "set back");
    }

    #[test]
    fn own_timestamps_do_not_confirm_the_own_clock() {
        let year = NOON + Duration::from_secs(365 * 86_400);
        let mut clock = Clock::default();
        clock.trusted_time(Now { wall: NOON, uptime: Duration::ZERO });
        let own = clock.tick(year, None);
        clock.observe(own, year);
        // Another node, whose clock is right, edits that document.
        clock.observe(Clock::default().tick(NOON, Some(own)), year);
        let now = Now { wall: year, uptime: Duration::from_secs(1) };
        assert!(clock.trusted_time(now) <= NOON + Duration::from_secs(1) + MAX_DRIFT);
        clock.observe(Timestamp::at(year + Duration::from_secs(1)), year);
        assert_eq!(clock.trusted_time(now), year);
    }

    #[test]
    fn local_write_beats_a_row_from_the_future() {
        let mut clock = Clock::default();
        let ahead = Timestamp::at(NOON + Duration::from_secs(86_400));
        assert!(clock.tick(NOON, Some(ahead)) > ahead);
        assert!(clock.tick(NOON, None).wall() <= NOON, "other rows must not move ahead");
    }
}
