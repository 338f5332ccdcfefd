//! Time that has passed by the clock, but perhaps not in truth.

use crate::base::timestamp::is_later;
use std::time::Duration;

/// Most jumps that are kept apart. A lone machine that is off at night adds one each day.
pub(super) const MAX_JUMPS: usize = 32;

/// The end of a period that goes on: later than every timestamp.
pub(super) const OPEN: Duration = Duration::from_millis(1 << 48);

/// What was written before `until` may be younger by `length` than the clock says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) until: Duration,
    pub(super) length: Duration,
}

/// The time that does not count towards the age of documents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gaps {
    /// Jumps ahead, mostly over the downtime of the machine. The oldest is first.
    pub(super) jumps: Vec<Gap>,
    /// How far a peer's clock is behind, while nothing shows which of the two is right.
    pub(super) dispute: Option<Gap>,
    /// How much less another clock of that dispute is behind: that of a peer, or of a writer behind a peer.
    pub(super) spread: Duration,
}

impl Gaps {
    /// How much of the time since `written` may not have passed.
    pub(crate) fn since(&self, written: Duration) -> Duration {
        let jumped = self.jumped_since(written);
        match self.dispute {
            // A dispute includes the jumps, so the two do not add up.
            Some(gap) if written < gap.until => jumped.max(gap.length),
            Some(_) | None => jumped,
        }
    }

    /// The same without the dispute.
    pub(crate) fn jumped_since(&self, written: Duration) -> Duration {
        self.jumps.iter().filter(|gap| written < gap.until).map(|gap| gap.length).sum()
    }

    /// The time from which `age` has certainly passed until `now`.
    pub fn go_back(&self, now: Duration, age: Duration) -> Duration {
        let mut time = now.saturating_sub(age);
        // Each step back may reach further gaps.
        loop {
            let earlier = now.saturating_sub(age.saturating_add(self.since(time)));
            if earlier == time {
                return time;
            }
            time = earlier;
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        !self.has_jumps() && self.dispute.is_none()
    }

    pub(super) const fn has_jumps(&self) -> bool {
        !self.jumps.is_empty()
    }

    /// The time has jumped ahead by `length`, to `until`.
    pub(super) fn add(&mut self, until: Duration, length: Duration) {
        // Timestamps have whole milliseconds, and the first write after the jump must not seem to be before it.
        let until = until - Duration::from_nanos((until.subsec_nanos() % 1_000_000).into());
        self.jumps.push(Gap { until, length });
        if let Some(dispute) = &mut self.dispute {
            dispute.length += length;
        }
        if self.jumps.len() <= MAX_JUMPS {
            return;
        }
        // Joining two gaps delays the expiry of what was written between them. That matters least where the two are
        // short for their age.
        let mut best = 0;
        let mut least_share = u128::MAX;
        for (index, pair) in self.jumps.windows(2).enumerate() {
            let age = until.saturating_sub(pair[1].until).as_secs().max(1);
            let share = (pair[0].length + pair[1].length).as_micros() / u128::from(age);
            if share < least_share {
                best = index;
                least_share = share;
            }
        }
        let older = self.jumps.remove(best);
        let joined = &mut self.jumps[best];
        joined.length += older.length;
        joined.until = joined.until.max(older.until);
    }

    /// The time has jumped back, which undoes the last jumps ahead, and as much of a dispute.
    pub(super) fn set_back(&mut self, mut by: Duration) {
        if let Some(Gap { until, length }) = self.dispute.take()
            && is_later(length, by)
        {
            self.dispute = Some(Gap { until, length: length - by });
        }
        while let Some(last) = self.jumps.pop() {
            if last.length > by {
                self.jumps.push(Gap { until: last.until.saturating_sub(by), length: last.length - by });
                return;
            }
            by -= last.length;
        }
    }

    /// A connected peer's time is `behind` that of this node. Returns whether that begins a dispute.
    pub(super) fn dispute(&mut self, behind: Duration) -> bool {
        let before = self.dispute;
        let most = before.map_or(behind, |gap| gap.length.max(behind));
        let least = before.map_or(behind, |gap| gap.length.saturating_sub(self.spread).min(behind));
        self.dispute = Some(Gap { until: OPEN, length: most });
        // The reports of one peer differ a little too.
        self.spread = if is_later(most, least) { most - least } else { Duration::ZERO };
        before.is_none_or(|gap| gap.until != OPEN)
    }

    /// A dispute, if there is one, also concerns a clock that is only this much `behind`. Returns whether that is news.
    pub(super) fn widen_dispute(&mut self, behind: Duration) -> bool {
        let Some(gap) = self.dispute else { return false };
        let least = gap.length.saturating_sub(self.spread);
        if !is_later(least, behind) {
            return false;
        }
        self.spread = gap.length - behind;
        true
    }

    /// The dispute does not concern what is written from `time` on. Returns whether one was going on.
    pub(super) fn end_dispute(&mut self, time: Duration) -> bool {
        match &mut self.dispute {
            Some(gap) if gap.until == OPEN => {
                gap.until = time;
                true
            }
            Some(_) | None => false,
        }
    }

    pub(super) fn without_dispute(self) -> Self {
        Self { dispute: None, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn ten_years_of_nights_stay_few_gaps_that_delay_little() {
        let mut gaps = Gaps::default();
        for day in 1..=3650 {
            gaps.add(DAY * day, DAY / 2);
        }
        assert_eq!(gaps.jumps.len(), MAX_JUMPS);
        for nights in 0..3650 {
            let exact = DAY / 2 * nights;
            let counted = gaps.since(DAY * (3650 - nights));
            assert!(exact <= counted && counted <= exact * 3 / 2, "{nights} nights: {counted:?}");
        }
    }

    #[test]
    fn jump_back_undoes_the_last_jumps_ahead() {
        let mut gaps = Gaps::default();
        gaps.add(DAY * 10, DAY * 3);
        gaps.add(DAY * 20, DAY * 2);
        assert_eq!([1, 2, 10].map(|days| gaps.go_back(DAY * 21, DAY * days)), [DAY * 20, DAY * 17, DAY * 6]);
        gaps.set_back(DAY * 4);
        assert_eq!([gaps.since(DAY * 7), gaps.since(DAY * 8)], [DAY, Duration::ZERO]);
    }
}
