//! The rule by which a member judges a new release: it passes when it has been well for the soak time without a break,
//! and it fails if it is not well at the deadline.
//!
//! The caller decides what "well" means, such as ready pods or contact with the hub.

use std::time::Duration;

/// The two times of the rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How long it must be well.
    pub soak: Duration,
    /// How long after its start it may be unwell.
    pub deadline: Duration,
}

/// The state of a release at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observation {
    /// It has been well for this long, without a break.
    WellFor(Duration),
    /// It is not well, this long after its start.
    UnwellAfter(Duration),
}

/// What the rule says at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It has been well for the soak time, even if that ended after the deadline.
    Stable,
    /// It can still become stable.
    Open,
    /// It has missed the deadline.
    Missed,
}

impl Limits {
    /// Both times in seconds.
    pub const fn from_secs(soak: u64, deadline: u64) -> Self {
        Self { soak: Duration::from_secs(soak), deadline: Duration::from_secs(deadline) }
    }

    /// Applies the rule.
    pub fn verdict(self, observation: Observation) -> Verdict {
        match observation {
            Observation::WellFor(time) if time >= self.soak => Verdict::Stable,
            Observation::UnwellAfter(time) if time >= self.deadline => Verdict::Missed,
            Observation::WellFor(_) | Observation::UnwellAfter(_) => Verdict::Open,
        }
    }
}

/// The time at which the present state began. `earlier` is that time, if the last observation had the same state.
///
/// A clock that was set back starts the time again.
pub fn since<T: Ord + Copy>(earlier: Option<T>, now: T) -> T {
    earlier.map_or(now, |earlier| earlier.min(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_counts_from_its_own_second_and_only_for_its_own_state() {
        let limits = Limits::from_secs(60, 600);
        let well = [59, 60, 6000].map(|seconds| limits.verdict(Observation::WellFor(Duration::from_secs(seconds))));
        assert_eq!(well, [Verdict::Open, Verdict::Stable, Verdict::Stable]);
        let unwell =
            [60, 599, 600].map(|seconds| limits.verdict(Observation::UnwellAfter(Duration::from_secs(seconds))));
        assert_eq!(unwell, [Verdict::Open, Verdict::Open, Verdict::Missed]);
        assert_eq!([since(None, 5), since(Some(3), 5), since(Some(9), 5)], [5, 3, 5]);
    }
}
