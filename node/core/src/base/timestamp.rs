//! Hybrid logical clock (HLC): timestamps that respect causality and stay near wall time.
//!
//! They decide between concurrent writes, and between deletes and edits.
//!
//! Source: Kulkarni et al., "Logical Physical Clocks", OPODIS 2014.

use std::time::Duration;

/// The two clocks, read by the driver once for each input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Wall time since the Unix epoch according to the host; may jump. See [`crate::wall_clock`].
    pub wall: Duration,
    /// Time since some fixed moment; never goes back. Timers come from it.
    pub uptime: Duration,
    /// Whether the kernel reports that a time server keeps `wall`.
    pub is_synchronised: bool,
}

/// No node ran before 2026. A clock that shows an earlier time was never set: many devices boot in 1970 or 2000.
pub(crate) const EARLIEST: Duration = Duration::from_secs(1_767_225_600);

/// Whether `wall` is the time of a clock that was never set.
pub fn is_unset(wall: Duration) -> bool {
    wall < EARLIEST
}

/// 48 bits of milliseconds since the Unix epoch, a 15-bit counter, and one bit that marks an expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Bits below the milliseconds: the counter and the expiry bit.
    const BELOW_MILLIS: u32 = 16;

    /// Set in the tombstone of an expired document, never in a write.
    const EXPIRY: u64 = 1;

    /// The highest bit of the counter. A write sets it if an earlier version of its document would outlive it. It is
    /// part of the timestamp, so that every copy of the row has it, also on an earlier release. A counter that gets this
    /// high by itself does no harm.
    const SHORTENS_LIFE: u64 = 1 << 15;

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
    pub(crate) const fn next(self) -> Self {
        // With the expiry bit set, adding one clears it and raises the counter.
        Self(self.expired().0.saturating_add(1))
    }

    /// The same counter at another time.
    pub(crate) fn moved_to(self, wall: Duration) -> Self {
        Self(Self::at(wall).0 | (self.0 & ((1 << Self::BELOW_MILLIS) - 1)))
    }

    /// The timestamp for a write at `wall` on top of this one, which is from the future.
    ///
    /// It must be higher. But with [`Self::next`], the side with more edits would win each conflict until that future
    /// has come. So the low bits take the true time, in tenths of a second, and order such writes. That moves the
    /// document ahead once, by up to 131 seconds.
    fn next_in_true_order(self, wall: Duration) -> Self {
        const TICKS_PER_DAY: u32 = 864_000;
        // Both are cut to 32 bits, which last for 13 years. The lowest bit of a timestamp marks an expiry.
        let ticks = (wall.as_millis() / 100) as u32;
        let own_ticks = (self.0 >> 1) as u32;
        if own_ticks.wrapping_sub(ticks) < TICKS_PER_DAY {
            // The last write was such a one, in the same tick or by a clock that is a little ahead.
            return self.next();
        }
        Self(self.without_expiry().0.saturating_add(u64::from(ticks.wrapping_sub(own_ticks)) << 1))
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

    /// Whether it marks an expiry that hides only versions which expire by themselves, and no later. A node that never
    /// learns of it shows the same documents as one that does.
    pub const fn is_plain_expiry(self) -> bool {
        self.is_expiry() && !self.shortens_life()
    }

    /// Whether an earlier version of the document may outlive the write with this timestamp.
    pub(crate) const fn shortens_life(self) -> bool {
        self.0 & Self::SHORTENS_LIFE != 0
    }

    /// The same or a later timestamp of this millisecond, which says that.
    pub(crate) const fn shortening_life(self) -> Self {
        Self(self.0 | Self::SHORTENS_LIFE)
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

    /// The counter, which orders the writes that have the same wall time.
    pub const fn counter(self) -> u16 {
        self.0 as u16 >> 1
    }
}

/// How far ahead of the wall clock a received timestamp may move the clock. A node whose clock is a year ahead must not
/// move the whole mesh.
pub const MAX_DRIFT: Duration = Duration::from_secs(300);

/// If the wall clock is set back by at most this, timestamps keep rising until it has caught up; a day covers every
/// time-zone error. A clock that is set back further was wrong before, and timestamps follow the corrected time.
const MAX_SET_BACK: Duration = Duration::from_secs(86_400);

/// Whether `wall` is later than `other` by more than clocks that are set differ.
pub(crate) fn is_later(wall: Duration, other: Duration) -> bool {
    wall > other.saturating_add(MAX_DRIFT)
}

/// Issues the timestamps of one node.
#[derive(Debug, Default)]
pub struct Clock {
    /// The latest timestamp that was issued or observed.
    last: Timestamp,
}

impl Clock {
    /// The latest timestamp that was issued or observed.
    pub(crate) const fn last(&self) -> Timestamp {
        self.last
    }

    /// Returns the timestamp of a write: above `floor`, which is that of the row that the write replaces, and above
    /// everything that this clock issued or observed, unless that is more than [`MAX_SET_BACK`] ahead. `floor` is not
    /// remembered, so a single row from the future does not move the clock.
    pub fn tick(&mut self, wall: Duration, floor: Option<Timestamp>) -> Timestamp {
        let is_continued = self.last.wall() <= wall.saturating_add(MAX_SET_BACK);
        self.last = if is_continued { self.last.next().max(Timestamp::at(wall)) } else { Timestamp::at(wall) };
        match floor {
            Some(floor) if floor >= self.last && is_later(floor.wall(), wall) && !is_unset(wall) => {
                floor.next_in_true_order(wall)
            }
            Some(floor) => self.last.max(floor.next()),
            None => self.last,
        }
    }

    /// Takes a stored or received timestamp into account. Returns false if it is more than [`MAX_DRIFT`] ahead of the
    /// wall clock; then it is ignored.
    pub fn observe(&mut self, seen: Timestamp, wall: Duration) -> bool {
        let is_near = seen.wall() <= wall.saturating_add(MAX_DRIFT);
        if is_near {
            self.last = self.last.max(seen);
        }
        is_near
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: Duration = Duration::from_secs(1_800_000_000);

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
        let ahead = clock.tick(NOON + year, None);
        assert_eq!(clock.tick(NOON, None), Timestamp::at(NOON));
        assert!(clock.tick(NOON, None) > Timestamp::at(NOON));
        assert!(clock.tick(NOON, Some(ahead)) > ahead, "rows from the future must stay editable");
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
    fn writes_on_top_of_the_future_keep_their_true_order() {
        for days in [2, 365, 5 * 365, 100 * 365] {
            let future = Timestamp::at(NOON + Duration::from_secs(days * 86_400));
            let mut busy = future;
            for second in 0..1000 {
                let next = Clock::default().tick(NOON + Duration::from_secs(second / 3), Some(busy));
                assert!(next > busy && !next.is_expiry());
                busy = next;
            }
            let later = Clock::default().tick(NOON + Duration::from_secs(335), Some(future));
            assert!(later > busy, "{days} days");
            assert!(later.wall() < future.wall() + Duration::from_secs(132), "{days} days");
        }
    }

    #[test]
    fn local_write_beats_a_row_from_the_future() {
        let mut clock = Clock::default();
        let ahead = Timestamp::at(NOON + Duration::from_secs(86_400));
        assert!(clock.tick(NOON, Some(ahead)) > ahead);
        assert!(clock.tick(NOON, None).wall() <= NOON, "other rows must not move ahead");
    }
}
